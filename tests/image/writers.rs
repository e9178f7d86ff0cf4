//! Unusual layers and archives that other programs write. `tests/containerd` compares many more with containerd.

use crate::archives::{Form, Layer, Oci, arch, digest};
use crate::store::{Store, attribute, names};
use coracle_oci::ImageError;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// Imports the layer, and returns its tree.
fn unpack(store: &Store, layer: Vec<u8>) -> PathBuf {
    let archive = Oci::default().image(Some("a:1"), arch(), Form::Zstd, &[layer]);
    let image = store.import(&archive.tar()).unwrap().remove(0);
    store
        .dir
        .path()
        .join(image.layers[0].replace("sha256:", "layers/"))
        .join("fs")
}

#[test]
fn pax_records_may_contain_newlines() {
    let store = Store::new();
    let records = [("SCHILY.xattr.user.a", "1\n\n2"), ("path", "new\nline")];
    let tree = unpack(&store, Layer::new().records(&records).file("x", b"").tar());
    assert_eq!(
        attribute(&tree.join("new\nline"), c"user.a").unwrap(),
        b"1\n\n2"
    );
}

#[test]
fn times_come_from_pax_records() {
    for (text, expected) in [
        ("7.25", (7, 250_000_000)),
        ("-7", (0, 0)),
        ("9999999999", (0, 0)),
    ] {
        let store = Store::new();
        let layer = Layer::new()
            .dir("x", 0o755)
            .records(&[("mtime", text)])
            .dir("x", 0o755);
        let found = unpack(&store, layer.tar()).join("x").metadata().unwrap();
        assert_eq!((found.mtime(), found.mtime_nsec()), expected);
    }
}

#[test]
fn the_last_file_needs_no_padding() {
    let store = Store::new();
    let tree = unpack(
        &store,
        Layer::new().file("x", b"hello").tar()[..517].to_vec(),
    );
    assert_eq!(std::fs::read(tree.join("x")).unwrap(), b"hello");
}

#[test]
fn a_layer_may_grow_by_any_ratio() {
    let store = Store::new();
    let records = [
        ("GNU.sparse.size", "10000000000"),
        ("GNU.sparse.map", "0,1"),
    ];
    let tree = unpack(&store, Layer::new().records(&records).file("x", b"1").tar());
    assert_eq!(tree.join("x").metadata().unwrap().len(), 10_000_000_000);
}

#[test]
fn paths_are_cleaned() {
    let store = Store::new();
    let layer = Layer::new().file(".", b"").file("a/../b", b"");
    assert_eq!(names(&unpack(&store, layer.tar())), ["b"]);
}

#[test]
fn the_last_link_decides_the_mode() {
    let store = Store::new();
    let layer = Layer::new().program("x", 0o600, b"").hard_link("y", "x");
    assert_eq!(
        unpack(&store, layer.tar())
            .join("x")
            .metadata()
            .unwrap()
            .mode(),
        0o100_644
    );
}

#[test]
fn an_archive_of_another_platform_says_how_to_save_this_one() {
    // This machine's image lacks its layer, then also its configuration, then also its manifest.
    for missing in 1..=3 {
        let mut oci = Oci::default();
        for arch in [arch(), "s390x"] {
            oci = oci.image(
                Some("a:1"),
                arch,
                Form::Plain,
                &[Layer::new().file(arch, b"").tar()],
            );
        }
        oci.members.drain(..missing);

        for archive in [oci.tar(), oci.nested("a:1").tar()] {
            let error = Store::new().import(&archive).unwrap_err();
            assert!(matches!(error, ImageError::Platform { .. }), "{error}");
            let text = error.to_string();
            assert!(text.contains("platforms: linux/s390x in"), "{text}");
            assert!(
                text.contains(&format!("--platform linux/{}", arch())),
                "{text}"
            );
        }
    }
}

#[test]
fn a_saved_image_is_preferred_to_one_that_is_only_listed() {
    let layers = ["listed", "saved"].map(|name| [Layer::new().file(name, b"").tar()]);
    let mut oci = Oci::default().image(None, arch(), Form::Plain, &layers[0]);
    oci.members.clear();
    let oci = oci
        .image(None, arch(), Form::Plain, &layers[1])
        .nested("a:1");
    assert_eq!(
        Store::new().import(&oci.tar()).unwrap()[0].layers,
        [digest(&layers[1][0])]
    );
}
