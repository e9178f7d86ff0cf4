//! The files of a copy.
//!
//! `data` is the volume's image, `checksums` has the regions' entries, `blocks` the blocks' entries, `position` the count of
//! flushes, and `state.json` the rest. `checksums` has an extra entry at its end, which marks this format.

use super::holes::HoleFiller;
use super::migration;
use crate::protocol::{Disk, File, State, initial_entry};
use coracle_replication::{History, REGION_BYTES};
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, FcntlArg, OFlag, fallocate, fcntl};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, fstatfs};
use std::fs;
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

/// The longest request of FUSE by default.
pub const CHUNK_BYTES: usize = 128 << 10;
pub const BLOCK_BYTES: usize = 4096;
pub const DATA: &str = "data";
const STATE: &str = "state.json";
pub const ENTRY_BYTES: u64 = 8;

pub fn read_state(directory: &Path) -> io::Result<State> {
    let text = coracle_host::mirror::read(&directory.join(STATE))?;
    serde_json::from_slice(&text).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

pub fn write_state(directory: &Path, state: &State) -> io::Result<()> {
    coracle_host::mirror::write(&directory.join(STATE), &serde_json::to_vec(state)?)
}

pub struct Files {
    pub directory: PathBuf,
    data: fs::File,
    regions: fs::File,
    blocks: fs::File,
    position: fs::File,
    /// On ext4 a sync of one file flushes the whole card, and overwriting another needs no more than that.
    shares_flushes: bool,
    holes: HoleFiller,
    /// Has room for a chunk at an aligned address.
    buffer: Box<[u8]>,
    reserved_bytes: u64,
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
        let data = open(DATA)?;
        // Waits for an earlier process to end.
        data.lock()?;
        // The volume's own file system caches the data already. Some file systems refuse this, and cache it again.
        let _ = fcntl(&data, FcntlArg::F_SETFL(OFlag::O_DIRECT));
        let found = data.metadata()?;
        let mut files = Files {
            directory: directory.to_owned(),
            shares_flushes: fstatfs(&data)?.filesystem_type() == EXT4_SUPER_MAGIC,
            data,
            regions: open("checksums")?,
            blocks: open("blocks")?,
            position: open("position")?,
            holes: HoleFiller::default(),
            buffer: vec![0; CHUNK_BYTES + BLOCK_BYTES].into(),
            reserved_bytes: found.len().min(found.blocks() * 512),
        };

        let mut state = read_state(directory)?;
        if found.len() < state.record.bytes {
            state.is_complete = false;
            state.history = Some(History::default());
            write_state(directory, &state)?;
            files.regions.set_len(0)?;
            files.forget_blocks()?;
        } else {
            migration::upgrade_copy(&files, &mut state)?;
        }

        if files.position.metadata()?.len() < BLOCK_BYTES as u64 {
            files.position.write_all_at(&[0; BLOCK_BYTES], 0)?;
            files.position.sync_data()?;
        }
        files.grow(state.record.bytes)?;
        fs::File::open(directory)?.sync_all()?;
        Ok((files, state))
    }

    pub fn forget_blocks(&self) -> io::Result<()> {
        for file in [&self.blocks, &self.position] {
            if file.metadata()?.len() > 0 {
                file.set_len(0)?;
                file.sync_all()?;
            }
        }
        Ok(())
    }

    /// Allocates the space of the whole volume.
    pub fn reserve(&mut self, bytes: u64) -> io::Result<()> {
        super::space::allocate(&self.directory, &self.data, self.reserved_bytes, bytes)?;
        let length = slots_length(bytes).try_into().map_err(io::Error::other)?;
        let keep_size = FallocateFlags::FALLOC_FL_KEEP_SIZE;
        match fallocate(&self.blocks, keep_size, 0, length) {
            Ok(()) | Err(Errno::EOPNOTSUPP) => self.reserved_bytes = bytes,
            Err(error) => return Err(error.into()),
        }
        Ok(())
    }

    /// Whether somebody has deleted or replaced the data. It then exists only while this process runs.
    pub fn is_unlinked(&self) -> bool {
        self.data.metadata().is_ok_and(|found| found.nlink() == 0)
    }

    fn grow(&mut self, bytes: u64) -> io::Result<()> {
        let old = self.data.metadata()?.len();
        // A copy that exists goes on without the new space. The file system does not grow into it while a copy lacks it.
        if let Err(error) = self.reserve(bytes)
            && old == 0
        {
            return Err(error);
        }

        let bytes = bytes.max(old);
        self.write_initial_entries(old.div_ceil(REGION_BYTES), bytes.div_ceil(REGION_BYTES))?;
        self.set_lengths(bytes)
    }

    fn shrink(&mut self, bytes: u64) -> io::Result<()> {
        self.set_lengths(bytes)?;
        self.reserved_bytes = self.reserved_bytes.min(bytes);
        self.write_initial_entries(bytes / REGION_BYTES, bytes / REGION_BYTES)
    }

    /// Those of the regions from `first` to `end`, and the extra one after them.
    fn write_initial_entries(&self, first: u64, end: u64) -> io::Result<()> {
        const PER_BLOCK: u64 = BLOCK_BYTES as u64 / ENTRY_BYTES;
        self.regions.set_len((end + 1) * ENTRY_BYTES)?;
        let block = initial_entry().repeat(PER_BLOCK as usize);
        for region in (first..=end).step_by(PER_BLOCK as usize) {
            let length = (end + 1 - region).min(PER_BLOCK) * ENTRY_BYTES;
            let entries = block.split_at(length as usize).0;
            self.regions.write_all_at(entries, region * ENTRY_BYTES)?;
        }
        self.regions.sync_data()
    }

    fn set_lengths(&self, bytes: u64) -> io::Result<()> {
        for (file, length) in [(&self.blocks, slots_length(bytes)), (&self.data, bytes)] {
            if file.metadata()?.len() != length {
                file.set_len(length)?;
                file.sync_data()?;
            }
        }
        Ok(())
    }

    pub fn file(&self, file: File) -> &fs::File {
        match file {
            File::Data => &self.data,
            File::Regions => &self.regions,
            File::Blocks => &self.blocks,
            File::Position => &self.position,
        }
    }

    fn sync_data_and_blocks(&mut self) -> io::Result<()> {
        let zeros = aligned(&mut self.buffer, CHUNK_BYTES)?;
        self.holes.fill(&self.data, zeros)?;

        if self.shares_flushes {
            coracle_host::write_back(&self.blocks)?;
        } else {
            self.blocks.sync_data()?;
        }
        self.data.sync_data()
    }
}

fn slots_length(bytes: u64) -> u64 {
    bytes.div_ceil(REGION_BYTES) * Files::SLOT_BYTES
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
        if file == File::Data {
            let aligned = aligned(&mut self.buffer, buffer.len())?;
            self.data.read_exact_at(aligned, offset)?;
            buffer.copy_from_slice(aligned);
            return Ok(());
        }
        match self.file(file).read_exact_at(buffer, offset) {
            // Zeros claim nothing, so the data is then checked in another way.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                buffer.fill(0);
                Ok(())
            }
            result => result,
        }
    }

    fn write(&mut self, file: File, offset: u64, data: &[u8]) -> io::Result<()> {
        if file != File::Data {
            return self.file(file).write_all_at(data, offset);
        }
        self.holes.note_write(offset / REGION_BYTES);
        let aligned = aligned(&mut self.buffer, data.len())?;
        aligned.copy_from_slice(data);
        self.data.write_all_at(aligned, offset)
    }

    fn sync(&mut self, file: File) -> io::Result<()> {
        match file {
            File::Data => self.sync_data_and_blocks(),
            file => self.file(file).sync_data(),
        }
    }

    fn resize(&mut self, bytes: u64) -> io::Result<()> {
        if bytes < self.data.metadata()?.len() {
            return self.shrink(bytes);
        }
        self.grow(bytes)
    }

    fn reserved_bytes(&self) -> u64 {
        self.reserved_bytes
    }

    fn save(&mut self, state: &State) -> io::Result<()> {
        // The file system has grown while this copy was behind. Catching up would fill the disk.
        let record = &state.record;
        if record.is_held_by(&state.node)
            && !state.is_diverged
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
    use coracle_replication::Record;

    fn counted() -> History {
        History {
            generations: vec![(7, 1, 5).into()],
            acknowledged: 5,
            ..History::default()
        }
    }

    /// Opens the files with a state that claims everything. Returns what is left of that, and the regions' entries.
    fn reopen(path: &Path) -> (bool, Option<History>, Vec<u8>) {
        let mut state = State::new("a", Record::new("a", 16 << 20, 2));
        state.is_complete = true;
        state.history = Some(counted());
        write_state(path, &state).unwrap();
        let state = Files::open(path).unwrap().1;
        let entries = fs::read(path.join("checksums")).unwrap();
        (state.is_complete, state.history, entries)
    }

    fn directory() -> (tempfile::TempDir, PathBuf) {
        let volumes = tempfile::tempdir().unwrap();
        super::super::space::set_threshold(volumes.path(), |_| 0).unwrap();
        let path = volumes.path().join("v");
        fs::create_dir(&path).unwrap();
        (volumes, path)
    }

    #[test]
    fn a_copy_that_has_lost_files_claims_nothing() {
        let (_volumes, path) = directory();
        let empty = initial_entry().repeat(17);
        let nothing = Some(History::default());
        assert_eq!(reopen(&path), (false, nothing.clone(), empty.clone()));
        assert_eq!(reopen(&path), (true, Some(counted()), empty.clone()));

        fs::remove_file(path.join("checksums")).unwrap();
        let all_open = [&[0; 128], &empty[..8]].concat();
        assert_eq!(reopen(&path), (true, Some(counted()), all_open));

        fs::write(path.join("checksums"), [7; 136]).unwrap();
        fs::write(path.join("data"), "cut off").unwrap();
        let first_open = [&[0; 8], &empty[8..]].concat();
        assert_eq!(reopen(&path), (false, nothing, first_open));
    }

    #[test]
    fn what_format_3_has_not_kept_up_is_forgotten() {
        let (_volumes, path) = directory();
        reopen(&path);
        fs::write(path.join("blocks"), [7; 4096]).unwrap();
        fs::write(path.join("checksums"), [9; 128]).unwrap();

        let (is_complete, history, entries) = reopen(&path);
        assert_eq!(
            (is_complete, history, &entries[..128]),
            (true, None, &[9; 128][..])
        );
        assert_eq!(fs::read(path.join("blocks")).unwrap(), vec![0; 16 * 4096]);
    }
}
