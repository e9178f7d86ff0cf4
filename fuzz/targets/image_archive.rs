//! Image archives for import: the tar file, its indexes, manifests and configurations. No temporary file may be left
//! behind.

use coracle_image::formats::check_archive;
use std::path::PathBuf;
use std::sync::LazyLock;

/// Directory for temporary files; empty between two inputs.
static TMP: LazyLock<PathBuf> = LazyLock::new(|| {
    let path = std::env::temp_dir().join(format!("coracle-fuzz-{}", std::process::id()));
    std::fs::create_dir_all(&path).expect("a directory for the spool");
    path
});

pub fn run(bytes: &[u8]) {
    let _ = check_archive(&TMP, &mut &bytes[..]);
    let left = std::fs::read_dir(&*TMP).map(Iterator::count);
    assert_eq!(left.ok(), Some(0), "a temporary file is left");
}
