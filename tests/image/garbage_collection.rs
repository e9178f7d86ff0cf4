//! Garbage collection of images, and repair of damaged ones.

use crate::archives::{Form, Layer, Oci, arch, one_layer};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::Store;
use coracle_image::ImageUsage;
use coracle_image::archive_folders::ImageArchives;
use coracle_oci::ImageError;

fn stock(store: &Store, name: &str, in_use: bool, now_ms: i64) -> ImageUsage {
    let id = store.images.find(name).unwrap().unwrap().id;
    let all = store
        .images
        .inventory(&|other| in_use && other == id, now_ms);
    all.into_iter().find(|stock| stock.image.id == id).unwrap()
}

#[test]
fn garbage_collection_sees_uses_and_keeps_pinned_images() {
    let store = Store::new();
    for name in ["r.lan/base/a:1", "r.lan/other:1"] {
        let layer = Layer::new().file("name", name.as_bytes()).file("x", b"1");
        let archive = one_layer(name, layer);
        store
            .images
            .import_replaceable(&mut &archive[..], &|_| {})
            .unwrap();
    }
    store.configure("pinned: ['r.lan/base/*']\n");
    let hello = stock(&store, "coracle.local/hello", false, 5);
    assert!(hello.is_pinned && !hello.is_in_use && hello.used_ms == 0);
    let other = stock(&store, "r.lan/other:1", true, 7);
    assert_eq!(
        (
            other.found_ms,
            other.used_ms,
            other.is_in_use,
            other.is_pinned
        ),
        (5, 7, true, false)
    );
    assert_eq!(stock(&store, "r.lan/other:1", false, 9).used_ms, 7);
    let base = stock(&store, "r.lan/base/a:1", false, 9);
    assert!(base.is_pinned && base.image.size_bytes > 0);

    // With an error in the file, all images count as pinned, because none could be pulled again.
    store.configure("pinned: [");
    assert!(stock(&store, "r.lan/other:1", false, 9).is_pinned);
    store.configure("pinned: ['r.lan/base/*']\n");

    let collect = |id: &str, in_use: bool| store.images.remove_unpinned(id, &|_| in_use);
    for pinned in [&hello.image.id, &base.image.id] {
        let error = collect(pinned, false).unwrap_err();
        assert!(matches!(error, ImageError::Pinned { .. }), "{error}");
    }
    let error = collect(&other.image.id, true).unwrap_err();
    assert!(matches!(error, ImageError::InUse { .. }), "{error}");
    collect(&other.image.id, false).unwrap();
    assert!(store.images.find("r.lan/other:1").unwrap().is_none());
    assert_eq!(
        store.leftovers().len(),
        1,
        "only the pinned image's layer is left"
    );
}

#[test]
fn an_image_that_a_person_has_imported_stays_while_it_has_a_tag() {
    let store = Store::new();
    let archive = |content: &[u8]| one_layer("r.lan/own:1", Layer::new().file("x", content));
    let first = store.import(&archive(b"1")).unwrap().remove(0);
    // A release may bring the same image.
    store
        .images
        .import_keeping_tags(&mut &archive(b"1")[..])
        .unwrap();
    assert!(stock(&store, "r.lan/own:1", false, 1).may_be_only_copy);
    let collect = || store.images.remove_unpinned(&first.id, &|_| false);
    collect().unwrap_err();

    store.import(&archive(b"2")).unwrap();
    collect().unwrap();
    store.images.remove("r.lan/own:1", &|_| false).unwrap();
}

#[test]
fn an_import_of_an_earlier_version_stays_unless_a_release_has_it() {
    let store = Store::new();
    let archive = |name: &str| one_layer(name, Layer::new().file("x", name.as_bytes()));
    let [own, released, again] = ["r.lan/own:1", "r.lan/app:1", "r.lan/app:2"]
        .map(|name| store.import(&archive(name)).unwrap().remove(0).id);
    let root = store.dir.path();
    for offer in std::fs::read_dir(root.join("offers")).unwrap() {
        std::fs::write(
            offer.unwrap().path(),
            r#"{"isPublic": true, "isImported": true}"#,
        )
        .unwrap();
    }

    let files = root.join("releases");
    let known = serde_json::json!({"size": 1, "modified_seconds": 1, "images": [released]});
    let table = serde_json::json!({files.join("a").to_str().unwrap(): known});
    std::fs::write(root.join("image-archives.json"), table.to_string()).unwrap();
    ImageArchives::new(Vec::new(), &files, store.images.clone(), root);
    store
        .images
        .import_keeping_tags(&mut &archive("r.lan/app:2")[..])
        .unwrap();

    let is_collected = |id: String| store.images.remove_unpinned(&id, &|_| false).is_ok();
    assert_eq!(
        [own, released, again].map(is_collected),
        [false, true, true]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_layer_that_vanished_is_noticed_and_fetched_again_alone() {
    coracle_tls::install_default();
    let layers = [
        Layer::new().file("kept", b"1").tar(),
        Layer::new().file("lost", b"2").file("half", b"3").tar(),
    ];
    let oci = Oci::default().image(Some("a:1"), arch(), Form::Gzip, &layers);
    let fake = FakeRegistry::start(&oci, Authentication::Open).await;
    let mut store = Store::new();
    let name = fake.name("team/a:1");
    let image = store.pull(&name).await.unwrap();
    assert_eq!(store.images.damaged_layer(&image), None);
    let hex = image.layers[1].strip_prefix("sha256:").unwrap();
    let directory = store.dir.path().join("layers").join(hex);
    let damages: [&dyn Fn(); 3] = [
        &|| coracle_host::remove_dir_all(&directory).unwrap(),
        &|| std::fs::remove_file(directory.join("fs/half")).unwrap(),
        &|| std::fs::remove_file(directory.join("bytes")).unwrap(),
    ];
    for damage in damages {
        damage();
        assert_eq!(
            store.images.damaged_layer(&image).as_ref(),
            Some(&image.layers[1])
        );
        let before = fake.count("/blobs/");
        assert_eq!(store.pull(&name).await.unwrap().id, image.id);
        assert_eq!(store.images.damaged_layer(&image), None);
        // One request for the configuration and one for the layer.
        assert_eq!(fake.count("/blobs/") - before, 2);
        assert_eq!(std::fs::read(directory.join("fs/lost")).unwrap(), b"2");
    }
    // At the next start an image without all its layers is removed, with its other layer.
    coracle_host::remove_dir_all(&directory).unwrap();
    store.reopen();
    assert!(store.images.find(&name).unwrap().is_none());
    assert!(store.leftovers().is_empty(), "{:?}", store.leftovers());
}

#[test]
fn the_built_in_image_is_mended() {
    let store = Store::new();
    let hello = store.images.find("coracle.local/hello").unwrap().unwrap();
    let hex = hello.layers[0].strip_prefix("sha256:").unwrap();
    let directory = store.dir.path().join("layers").join(hex);
    std::fs::remove_file(directory.join("fs/coracle")).unwrap();
    assert!(store.images.damaged_layer(&hello).is_some());
    store.images.repair_built_in().unwrap();
    assert!(store.images.damaged_layer(&hello).is_none());
    assert!(directory.join("fs/coracle").is_file());
}
