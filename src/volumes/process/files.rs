//! The files of a copy: `data` is the volume's image, `checksums` its table, and `state.json` the rest.

use crate::protocol::{Disk, File, State, initial_entry};
use coracle_object::replication::REGION_BYTES;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use std::fs;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The longest request of FUSE by default.
pub const CHUNK_BYTES: usize = 128 << 10;
pub const BLOCK_BYTES: usize = 4096;
const STATE: &str = "state.json";

pub fn read_state(directory: &Path) -> io::Result<State> {
    let text = coracle_host::mirror::read(&directory.join(STATE))?;
    serde_json::from_slice(&text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

pub fn write_state(directory: &Path, state: &State) -> io::Result<()> {
    coracle_host::mirror::write(&directory.join(STATE), &serde_json::to_vec(state)?)
}

pub struct Files {
    directory: PathBuf,
    data: fs::File,
    table: fs::File,
    /// Has room for a chunk at an aligned address.
    buffer: Box<[u8]>,
    /// Up to here, a full disk does not affect the volume.
    pub reserved_bytes: u64,
}

impl Files {
    /// Creates what is missing. A copy that has lost data is no longer complete.
    pub fn open(directory: &Path) -> io::Result<(Files, State)> {
        let open = |name: &str| {
            fs::File::options()
                .read(true)
                .write(true)
                .create(true)
                .truncate(false)
                .mode(0o600)
                .open(directory.join(name))
        };
        let (data, table) = (open("data")?, open("checksums")?);
        // Waits for an earlier process to end.
        data.lock()?;
        // The volume's own file system caches the data already. Some file systems refuse this, and cache it again.
        let _ = fcntl(data.as_raw_fd(), FcntlArg::F_SETFL(OFlag::O_DIRECT));
        let (mut state, found) = (read_state(directory)?, data.metadata()?);
        if found.len() < state.record.bytes {
            state.is_complete = false;
            write_state(directory, &state)?;
            table.set_len(0)?;
        }
        let buffer = vec![0; CHUNK_BYTES + BLOCK_BYTES].into();
        let mut files = Files {
            directory: directory.to_owned(),
            data,
            table,
            buffer,
            reserved_bytes: found.len().min(found.blocks() * 512),
        };
        files.grow(state.record.bytes)?;
        fs::File::open(directory)?.sync_all()?;
        Ok((files, state))
    }

    /// Allocates the space of the whole volume.
    pub fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        super::space::allocate(&self.directory, &self.data, self.reserved_bytes, bytes)?;
        self.reserved_bytes = bytes;
        Ok(())
    }
}

fn aligned(buffer: &mut [u8], length: usize) -> io::Result<&mut [u8]> {
    let start = buffer.as_ptr().align_offset(BLOCK_BYTES);
    Ok(buffer
        .get_mut(start..start + length)
        .ok_or(io::ErrorKind::InvalidInput)?)
}

impl Disk for Files {
    const REGION_BYTES: u64 = REGION_BYTES;
    const CHUNK_BYTES: usize = CHUNK_BYTES;
    const BLOCK_BYTES: u64 = BLOCK_BYTES as u64;

    fn read(&mut self, file: File, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        if file == File::Table {
            return self.table.read_exact_at(buffer, offset);
        }
        let aligned = aligned(&mut self.buffer, buffer.len())?;
        self.data.read_exact_at(aligned, offset)?;
        buffer.copy_from_slice(aligned);
        Ok(())
    }

    fn write(&mut self, file: File, offset: u64, data: &[u8]) -> io::Result<()> {
        if file == File::Table {
            return self.table.write_all_at(data, offset);
        }
        let aligned = aligned(&mut self.buffer, data.len())?;
        aligned.copy_from_slice(data);
        self.data.write_all_at(aligned, offset)
    }

    fn sync(&mut self, file: File) -> io::Result<()> {
        match file {
            File::Data => self.data.sync_data(),
            File::Table => self.table.sync_data(),
        }
    }

    fn grow(&mut self, bytes: u64) -> io::Result<()> {
        let (entry, old) = (initial_entry(), self.data.metadata()?.len());
        // A copy that exists goes on without the new space. The file system does not grow into it while the primary lacks it.
        if let Err(error) = self.reserve(bytes)
            && old == 0
        {
            return Err(error);
        }
        let (first, end) = (
            old.div_ceil(REGION_BYTES),
            bytes.max(old).div_ceil(REGION_BYTES),
        );
        self.table.set_len(end * entry.len() as u64)?;
        let block = entry.repeat(BLOCK_BYTES / entry.len());
        for region in (first..end).step_by(BLOCK_BYTES / entry.len()) {
            let length = (end - region)
                .saturating_mul(entry.len() as u64)
                .min(BLOCK_BYTES as u64);
            self.table.write_all_at(
                block.split_at(length as usize).0,
                region * entry.len() as u64,
            )?;
        }
        self.table.sync_data()?;
        self.data.set_len(bytes.max(old))?;
        self.data.sync_data()
    }

    fn save(&mut self, state: &State) -> io::Result<()> {
        // The file system has grown while this copy was behind. Catching up would fill the disk.
        let record = &state.record;
        if record.is_held_by(&state.node)
            && !record.is_current(&state.node)
            && self.reserved_bytes < record.formatted_bytes
        {
            self.reserve(record.formatted_bytes)?;
        }
        write_state(&self.directory, state)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_object::replication::Record;

    #[test]
    fn a_copy_that_has_lost_files_claims_nothing() {
        let directory = tempfile::tempdir().unwrap();
        let (path, record) = (directory.path(), Record::new("a", 16 << 20, 2));
        let reopen = || {
            write_state(
                path,
                &State {
                    node: "a".to_owned(),
                    record: record.clone(),
                    is_complete: true,
                    has_unreported_loss: false,
                },
            )
            .unwrap();
            let is_complete = Files::open(path).unwrap().1.is_complete;
            (is_complete, fs::read(path.join("checksums")).unwrap())
        };
        let empty = initial_entry().repeat(16);
        assert_eq!(
            [reopen(), reopen()],
            [(false, empty.clone()), (true, empty.clone())]
        );
        fs::remove_file(path.join("checksums")).unwrap();
        assert_eq!(reopen(), (true, vec![0; 128]));
        fs::write(path.join("checksums"), [7; 128]).unwrap();
        fs::write(path.join("data"), "cut off").unwrap();
        assert_eq!(reopen(), (false, [&[0; 8], &empty[8..]].concat()));
    }
}
