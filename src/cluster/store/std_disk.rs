//! [`Disk`] for the operating system's files.

use super::SledEngine;
use super::disk::{Disk, DiskFile, IncomingFile, Lock};
use super::engine::{Engine, EngineError};
use coracle_host::pacing::AsyncPacedFile;
use nix::errno::Errno;
use nix::fcntl::{FallocateFlags, Flock, FlockArg, fallocate};
use nix::sys::statfs::{EXT4_SUPER_MAGIC, statfs};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// ext4 counts these as free, but keeps them for its own metadata.
const EXT4_OWN_BLOCKS_MAX: u64 = 4096;

static MAY_USE_ROOT_BLOCKS: AtomicBool = AtomicBool::new(false);

/// The operating system's files, with sled as the storage engine.
#[derive(Debug, Clone, Copy, Default)]
pub struct StdDisk;

impl StdDisk {
    /// Sets whether the blocks that ext4 reserves for root count as free, in the whole process. A start on a full disk
    /// needs that, because freed space refills that reserve first.
    pub fn use_root_blocks(may_use: bool) {
        MAY_USE_ROOT_BLOCKS.store(may_use, Ordering::Relaxed);
    }
}

impl Disk for StdDisk {
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = dir.ancestors().take_while(|dir| !dir.is_dir()).collect();
        std::fs::create_dir_all(dir)?;
        for dir in missing {
            match dir.parent() {
                Some(above) if above.as_os_str().is_empty() => self.sync_dir(Path::new("."))?,
                Some(above) => self.sync_dir(above)?,
                None => {}
            }
        }
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        std::fs::read_dir(dir)?
            .map(|entry| Ok(entry?.path()))
            .collect()
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        path.try_exists()
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(create(path)?))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(File::options().read(true).write(true).open(path)?))
    }

    fn receive(&self, path: &Path) -> io::Result<Box<dyn IncomingFile>> {
        Ok(Box::new(AsyncPacedFile::new(create(path)?)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        std::fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        std::fs::remove_file(path)
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        File::open(dir)?.sync_all()
    }

    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        let stat = nix::sys::statvfs::statvfs(dir)?;
        if is_out_of_inodes(&stat) {
            return Ok(0);
        }
        #[allow(clippy::useless_conversion)] // 32 bits wide on some targets
        let free =
            u64::from(stat.blocks_available()).saturating_mul(u64::from(stat.fragment_size()));
        if MAY_USE_ROOT_BLOCKS.load(Ordering::Relaxed)
            && statfs(dir)?.filesystem_type() == EXT4_SUPER_MAGIC
        {
            #[allow(clippy::useless_conversion)] // 32 bits wide on some targets
            let for_root = u64::from(stat.blocks_free()).saturating_sub(EXT4_OWN_BLOCKS_MAX)
                * u64::from(stat.fragment_size());
            return Ok(free.max(for_root));
        }
        Ok(free)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        let file = File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .open(path)?;
        match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
            Ok(lock) => Ok(Box::new(lock)),
            Err((_, Errno::EWOULDBLOCK)) => Err(io::ErrorKind::WouldBlock.into()),
            Err((_, e)) => Err(e.into()),
        }
    }

    fn engine(&self, dir: &Path, cache_bytes: u64) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(SledEngine::open(dir, cache_bytes)?))
    }

    fn set_engine_aside(&self, dir: &Path, aside: &Path) -> Result<(), EngineError> {
        if !dir.try_exists()? {
            return Ok(());
        }
        super::sled_database::wait_until_unlocked(dir)?;
        coracle_host::remove_if_present(aside)?;
        std::fs::rename(dir, aside)?;
        Ok(self.sync_dir(dir.parent().unwrap_or(dir))?)
    }
}

/// A flush needs a file for each large value, at most 128 for a full buffer, and sled does not recover if it gets none for a
/// large page. Some file systems have no fixed number.
pub fn is_out_of_inodes(stat: &nix::sys::statvfs::Statvfs) -> bool {
    stat.files() > 0 && stat.files_available() < 128
}

pub(super) fn create(path: &Path) -> io::Result<File> {
    File::options()
        .create(true)
        .truncate(true)
        .read(true)
        .write(true)
        .mode(0o600)
        .open(path)
}

impl Lock for Flock<File> {}
impl IncomingFile for AsyncPacedFile {}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }
    fn read_at(&self, into: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, into, offset)
    }
    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }
    fn set_len(&self, length: u64) -> io::Result<()> {
        File::set_len(self, length)
    }
    fn reserve(&self, bytes: u64) -> io::Result<()> {
        let length = |length: u64| libc::off_t::try_from(length).map_err(io::Error::other);
        let (end, bytes) = (length(self.metadata()?.len())?, length(bytes)?);
        let keep = FallocateFlags::FALLOC_FL_KEEP_SIZE;
        match fallocate(self, keep, end, bytes) {
            Err(Errno::EOPNOTSUPP | Errno::ENOSYS) => Ok(()),
            done => Ok(done?),
        }
    }
    fn drop_cached_pages(&self) {
        coracle_host::drop_cached_pages(self);
    }

    fn sync_data(&self) -> io::Result<()> {
        File::sync_data(self)
    }
    fn sync_all(&self) -> io::Result<()> {
        File::sync_all(self)
    }
}
