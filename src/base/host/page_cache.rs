//! Makes reads and writes reach the disk.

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

/// Hands a file's changed pages to the card, without a flush.
#[cfg(target_os = "linux")]
pub fn write_back(file: &File) -> std::io::Result<()> {
    write_back_range(file, 0, 0)
}

/// [`write_back`] for a part of the file. No `bytes` mean all up to its end.
#[cfg(target_os = "linux")]
pub fn write_back_range(file: &File, offset: u64, bytes: u32) -> std::io::Result<()> {
    use std::os::fd::AsRawFd;

    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    #[allow(unsafe_code)]
    // SAFETY: the call takes only numbers.
    let result = unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset.cast_signed(), bytes.into(), flags)
    };
    Ok(nix::errno::Errno::result(result).map(drop)?)
}
