//! Media types, device files, sparse files and decompression bombs.

use crate::archives::{Form, Layer, Oci, arch, compressed, one_layer};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::Store;
use coracle_image::{LayerScrub, formats};
use coracle_oci::ImageError;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

#[tokio::test(flavor = "multi_thread")]
async fn layers_of_other_types_are_refused_by_name() {
    coracle_tls::install_default();
    for (layer_type, why) in [
        (
            "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
            "foreign layer",
        ),
        ("application/vnd.example.something", "not a tar archive"),
    ] {
        let layer = Layer::new().file("x", b"1").tar();
        let oci =
            Oci::default().image_of_type(Some("a:1"), arch(), Form::Gzip, layer_type, &[layer]);
        let fake = FakeRegistry::start(&oci, Authentication::Open).await;
        let error = Store::new().pull(&fake.name("team/a:1")).await.unwrap_err();
        assert!(matches!(error, ImageError::MediaType { .. }), "{error}");
        let text = error.to_string();
        assert!(text.contains(layer_type) && text.contains(why), "{text}");
        assert_eq!(
            fake.count("/blobs/"),
            0,
            "refused before anything is fetched"
        );
    }
}

#[test]
#[ignore = "needs root"]
fn devices_and_holes() {
    let store = Store::new();
    let sound = Layer::new()
        .device("jail/dev/null")
        .block_device("dev/sda")
        .records(&[
            ("GNU.sparse.major", "1"),
            ("GNU.sparse.minor", "0"),
            ("GNU.sparse.name", "holes"),
            ("GNU.sparse.realsize", "1000000"),
        ])
        .file("GNUSparseFile.0/holes", &{
            let mut data = b"2\n0\n3\n999997\n3\n".to_vec();
            data.resize(512, 0);
            data.extend(b"abcxyz");
            data
        })
        .file("zeros", &vec![0; 1_000_000]);
    let image = store
        .import(&one_layer("sound:1", sound))
        .unwrap()
        .remove(0);
    let dir = tempfile::tempdir().unwrap();
    let root = store
        .images
        .root_fs(&image, dir.path())
        .unwrap()
        .lower
        .remove(0);
    let null = std::fs::symlink_metadata(root.join("jail/dev/null")).unwrap();
    assert!(null.file_type().is_char_device());
    let disk = root.join("dev/sda").metadata().unwrap();
    assert_eq!(disk.rdev(), 0, "a whiteout");
    let holes = std::fs::read(root.join("holes")).unwrap();
    assert_eq!(
        (holes.len(), &holes[..4], &holes[999_996..]),
        (1_000_000, &b"abc\0"[..], &b"\0xyz"[..])
    );
    let zeros = std::fs::metadata(root.join("zeros")).unwrap();
    assert_eq!(zeros.len(), 1_000_000);
    assert!(zeros.blocks() * 512 < 500_000, "zeros are not written out");
}

#[test]
fn a_scrub_agrees_with_the_checksums_taken_while_unpacking() {
    let mut sparse = b"1\n9000\n3\n".to_vec();
    sparse.resize(512, 0);
    sparse.extend(b"abc");
    let layer = Layer::new()
        .file("empty", b"")
        .file("ends-in-a-hole", &[vec![1; 100], vec![0; 500_000]].concat())
        .file("replaced", b"old")
        .hard_link("kept", "replaced")
        .program("replaced", 0o666, b"new")
        // These may get the inodes of the files that they replace.
        .file("was-a-directory/inner/file", b"gone")
        .symlink("was-a-directory", "elsewhere")
        .file("was-a-directory/inner/file", b"moved")
        .file("sparse", b"gone")
        .records(&[
            ("GNU.sparse.major", "1"),
            ("GNU.sparse.minor", "0"),
            ("GNU.sparse.name", "sparse"),
            ("GNU.sparse.realsize", "20000"),
        ])
        .file("GNUSparseFile.0/sparse", &sparse);
    let store = Store::new();
    let image = store.import(&one_layer("a:1", layer)).unwrap().remove(0);

    let hex = image.layers[0].strip_prefix("sha256:").unwrap();
    let root = store.dir.path().join("layers").join(hex).join("fs");
    for (path, text) in [
        ("kept", "old"),
        ("replaced", "new"),
        ("elsewhere/inner/file", "moved"),
    ] {
        assert_eq!(std::fs::read_to_string(root.join(path)).unwrap(), text);
    }
    assert_eq!(root.join("replaced").metadata().unwrap().mode(), 0o100_666);
    assert!(root.with_file_name("checksum").exists());

    let scrub = || LayerScrub::new(store.dir.path()).run(&|_| {}).unwrap();
    assert_eq!(scrub(), Vec::<String>::new());
    std::fs::write(root.join("kept"), "odd").unwrap();
    assert_eq!(scrub().len(), 1);
}

#[test]
fn a_decompression_bomb_is_stopped() {
    // 8 MiB of zeros compress to a few KiB. The limit on the unpacked size stops the import.
    let tar = Layer::new().file("bomb", &vec![0; 8 * 1024 * 1024]).tar();
    let gzip = compressed(Form::Gzip, &tar);
    assert!(gzip.len() * 100 < tar.len());
    let error = formats::check_blob(&gzip[..], 1024 * 1024).unwrap_err();
    assert!(error.to_string().contains("larger than 1048576"), "{error}");
    let contents = formats::check_blob(&gzip[..], 8 * 1024 * 1024).unwrap();
    assert_eq!((contents.entries, contents.bytes), (1, 8 * 1024 * 1024));
}

#[test]
fn documents_are_read_without_a_store() {
    let sound = Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[Layer::new().tar()]);
    formats::check_manifest(&sound.index()).unwrap();
    for (_, bytes) in &sound.members {
        // The blobs are a layer, a configuration and a manifest. Neither parser may panic on the wrong kind.
        let _ = formats::check_manifest(bytes);
        let _ = formats::check_configuration(bytes, 1);
    }
    for bad in [
        &b""[..],
        b"{",
        b"{\"schemaVersion\":1}",
        b"{\"schemaVersion\":2,\"manifests\":[]}",
        b"{\"schemaVersion\":2,\"config\":{\"digest\":\"sha256:x\"},\"layers\":[]}",
    ] {
        assert!(formats::check_manifest(bad).is_err());
    }
}
