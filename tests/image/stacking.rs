//! Directories that several layers contain: modes, owners and attributes.

use crate::archives::{Form, Layer, Oci, arch};
use crate::store::{Mounted, Store, attribute, names};
use coracle_oci::Image;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

fn image(store: &Store, layers: [Layer; 3]) -> Image {
    let layers = layers.map(Layer::tar);
    let archive = Oci::default().image(Some("a:1"), arch(), Form::Gzip, &layers);
    store.import(&archive.tar()).unwrap().remove(0)
}

/// Mode and owner.
fn mode_and_owner(path: &Path) -> (u32, u32) {
    let found = path.metadata().unwrap();
    (found.mode() & 0o7777, found.uid())
}

#[test]
#[ignore = "needs containers"]
fn directories_inherit_attributes_of_lower_layers() {
    let store = Store::new();
    let lower = Layer::new()
        .dir("tmp/", 0o1777)
        .dir("srv/", 0o711)
        .attribute("user.note", "hi")
        .owned_dir("srv/data/", 0o750, 7)
        .file("srv/data/old", b"1")
        .dir("emptied/", 0o700)
        .file("emptied/old", b"1")
        .dir("replaced/", 0o700)
        .dir("replaced/inner/", 0o700)
        .dir("changed/", 0o700)
        .dir("real/", 0o700)
        .symlink("link", "real");
    let middle = Layer::new()
        .file("tmp/a", b"2")
        .file("srv/data/new", b"2")
        .file("emptied/.wh..wh..opq", b"")
        .file("emptied/new", b"2")
        .file(".wh.replaced", b"")
        .file("replaced/inner/new", b"2")
        .dir("changed/", 0o500);
    let upper = Layer::new()
        .file("tmp/b", b"3")
        .file("changed/new", b"3")
        .file("own/new", b"3")
        .file("link/new", b"3");
    let mounted = Mounted::new(&store, &image(&store, [lower, middle, upper]));
    for (path, expected) in [
        ("", (0o755, 0)),
        ("tmp", (0o1777, 0)),
        ("srv", (0o711, 0)),
        ("srv/data", (0o750, 7)),
        // The opaque marker hides the content, but keeps the directory's attributes.
        ("emptied", (0o700, 0)),
        ("replaced", (0o755, 0)),
        ("replaced/inner", (0o755, 0)),
        ("changed", (0o500, 0)),
        ("own", (0o755, 0)),
        // As in containerd, the link is replaced by a directory.
        ("link", (0o755, 0)),
    ] {
        assert_eq!(mode_and_owner(&mounted.path(path)), expected, "/{path}");
    }
    for (path, expected) in [
        ("tmp", &["a", "b"][..]),
        ("srv/data", &["new", "old"]),
        ("emptied", &["new"]),
        ("replaced/inner", &["new"]),
    ] {
        assert_eq!(names(&mounted.path(path)), expected, "/{path}");
    }
    assert_eq!(
        mounted.path("srv").metadata().unwrap().mtime(),
        1_000_000_000
    );
    let note = attribute(&mounted.path("srv/data"), c"user.note");
    assert_eq!(note.as_deref(), Some(&b"hi"[..]));
}

#[test]
#[ignore = "needs containers"]
fn the_root_is_open_to_every_user() {
    // Such an entry results from running `tar` in a directory of mktemp(1).
    let store = Store::new();
    let layer = || Layer::new().owned_dir("./", 0o700, 1000).file("x", b"1");
    let mounted = Mounted::new(&store, &image(&store, [layer(), layer(), layer()]));
    assert_eq!(mode_and_owner(&mounted.path("")), (0o755, 0));
}

#[test]
#[ignore = "needs namespaces"]
fn links_are_resolved_within_the_layer() {
    let store = Store::new();
    let layer = Layer::new()
        .symlink("lib", "usr/lib")
        .file("lib/x", b"1")
        .file("etc/.wh.old", b"")
        .file("etc/old/new", b"2");
    let image = image(&store, [Layer::new(), Layer::new(), layer]);
    let hex = image.layers[2].strip_prefix("sha256:").unwrap();
    let tree = store.dir.path().join("layers").join(hex).join("fs");
    assert_eq!(std::fs::read(tree.join("usr/lib/x")).unwrap(), b"1");
    assert_eq!(std::fs::read(tree.join("etc/old/new")).unwrap(), b"2");
}

#[test]
#[ignore = "needs containers"]
fn devices_and_their_links_are_omitted() {
    let store = Store::new();
    let lower = Layer::new().file("replaced", b"1");
    let upper = Layer::new()
        .block_device("replaced")
        .block_device("jail/disk")
        .hard_link("links/disk", "jail/disk");
    let mounted = Mounted::new(&store, &image(&store, [Layer::new(), lower, upper]));
    assert_eq!(names(&mounted.path("")), ["jail", "links"]);
    for directory in ["jail", "links"] {
        assert!(names(&mounted.path(directory)).is_empty(), "{directory}");
    }
}

#[test]
#[ignore = "needs containers"]
fn a_directory_without_entries_inherits_only_a_group_and_only_if_new() {
    let store = Store::new();
    let lower = Layer::new().file("a/b/old", b"1");
    let upper = Layer::new()
        .owned_dir("a", 0o2755, 7)
        .file("a/c/new", b"2")
        .file("a/b/new", b"2");
    let mounted = Mounted::new(&store, &image(&store, [Layer::new(), lower, upper]));
    for (path, gid) in [("a/b", 0), ("a/c", 7)] {
        let found = mounted.path(path).metadata().unwrap();
        assert_eq!((found.mode(), found.gid()), (0o40755, gid), "{path}");
    }
}
