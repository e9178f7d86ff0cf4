//! Makes reads reach the disk.

use std::fs::File;

/// Asks the kernel to forget the file's pages. It keeps those that are mapped or not written yet. Only Linux takes this advice.
#[cfg_attr(not(target_os = "linux"), expect(unused_variables))]
pub fn drop_cached_pages(file: &File) {
    #[cfg(target_os = "linux")]
    {
        use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

        // If it refuses, the next read is merely answered from memory.
        let _ = posix_fadvise(file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
}
