//! Finds out whether a file is open for writing, so that half of a file that is still being copied is not taken for all
//! of it: that would remove the objects of the other half.
#![allow(unsafe_code)] // fcntl(2) with commands that `nix` does not have.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::Path;

/// `F_SETSIG` of Linux (asm-generic/fcntl.h): the signal in place of SIGIO.
const SET_SIGNAL: libc::c_int = 10;

/// Fails if a program has the file open for writing. Only then the kernel refuses a read lease with this error; some
/// file systems have no leases, and say nothing.
pub fn check_none(path: &Path) -> io::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    let file = File::open(path)?;
    let set = |command, argument: libc::c_int| {
        // SAFETY: the descriptor is open, and these commands take a number.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, argument) } {
            -1 => Err(io::Error::last_os_error()),
            _ => Ok(()),
        }
    };
    // The kernel tells the owner of a lease when a writer comes. The default signal would end the process; this one is
    // ignored.
    set(SET_SIGNAL, libc::SIGURG)?;
    match set(libc::F_SETLEASE, libc::F_RDLCK) {
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(io::Error::other("is still being written"))
        }
        _ => Ok(()),
    }
    // Closing the file ends the lease.
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;

    #[test]
    fn writers_are_noticed_and_do_no_harm() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("web.yaml");
        let mut file = File::create(&path).unwrap();
        file.write_all(b"a").unwrap();
        assert!(check_none(&path).is_err());
        drop(file);
        check_none(&path).unwrap();

        let writer = std::thread::spawn({
            let path = path.clone();
            move || (0..1000).for_each(|_| std::fs::write(&path, "b").unwrap())
        });
        while !writer.is_finished() {
            let _ = check_none(&path);
        }
        writer.join().unwrap();
        assert_eq!(std::fs::read(&path).unwrap(), b"b");
    }
}
