//! The file in memory that outlives the process: the record of notes, followed by the history of faults as JSON.
#![allow(unsafe_code)] // Mapping a file has no safe interface.

use crate::notes::Record;
use nix::sys::mman::{MapFlags, ProtFlags, mmap};
use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::num::NonZero;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;

/// In the run directory. If that is on a disk, which the notes would wear, this is a link to a file in [`SHARED_MEMORY`].
const NAME: &str = "faults";
const SHARED_MEMORY: &str = "/dev/shm";
const RECORD_BYTES: usize = size_of::<Record>();

pub struct RecordFile(File);

impl RecordFile {
    /// Opens or creates it, and locks it.
    pub fn open(run_dir: &Path) -> io::Result<(RecordFile, &'static Record)> {
        let mut path = run_dir.join(NAME);
        if statfs(run_dir)?.filesystem_type() != TMPFS_MAGIC {
            if !path.is_symlink() {
                let unique =
                    std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), run_dir);
                std::os::unix::fs::symlink(format!("{SHARED_MEMORY}/coracle-{unique:x}"), &path)?;
            }
            path = fs::read_link(path)?;
        }
        let mut options = File::options();
        options.read(true).write(true).create(true).mode(0o600);
        let file = options.custom_flags(libc::O_NOFOLLOW).open(&path)?;
        let found = file.metadata()?;
        if found.uid() != nix::unistd::geteuid().as_raw() {
            return Err(io::Error::other(format!(
                "{} belongs to another user",
                path.display()
            )));
        }
        file.try_lock()?;
        if found.len() < RECORD_BYTES as u64 {
            // Not sparse: on a full file system the first use of a hole would end the process.
            file.write_all_at(&vec![0; RECORD_BYTES], 0)?;
        }
        let length = NonZero::new(RECORD_BYTES).ok_or(io::ErrorKind::InvalidInput)?;
        let access = ProtFlags::PROT_READ | ProtFlags::PROT_WRITE;
        // SAFETY: the mapping is aligned to a page, is never removed, and covers a record, for which any bytes are valid.
        let record = unsafe {
            mmap(None, length, access, MapFlags::MAP_SHARED, &file, 0)?
                .cast()
                .as_ref()
        };
        Ok((RecordFile(file), record))
    }

    pub fn read_history(&mut self) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        self.0.seek(SeekFrom::Start(RECORD_BYTES as u64))?;
        self.0.read_to_end(&mut text)?;
        Ok(text)
    }

    pub fn write_history(&self, text: &[u8]) -> io::Result<()> {
        self.0.write_all_at(text, RECORD_BYTES as u64)?;
        self.0.set_len((RECORD_BYTES + text.len()) as u64)
    }
}

/// Removes the file that a run directory on a disk links to.
pub fn remove(run_dir: &Path) -> io::Result<()> {
    match fs::read_link(run_dir.join(NAME)) {
        Ok(target) if target.starts_with(SHARED_MEMORY) && target.try_exists()? => {
            fs::remove_file(target)
        }
        _ => Ok(()),
    }
}
