//! A disk whose storage engine is one small file, for nodes that store only a few rows.

use super::disk::{Disk, DiskFile, DiskPool, IncomingFile, Lock};
use super::engine::{Engine, EngineError};
use super::file_engine::FileEngine;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// `inner` with [`FileEngine`] as its storage engine. Generic instead of `dyn`, so that a program with only this disk
/// does not contain another engine.
#[derive(Debug, Clone)]
pub struct SmallDisk<D> {
    inner: D,
}

impl<D: Disk> SmallDisk<D> {
    pub fn new(inner: D) -> SmallDisk<D> {
        SmallDisk { inner }
    }
}

impl<D: Disk + Clone + 'static> Disk for SmallDisk<D> {
    fn make_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.make_dir(dir)
    }
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.list(dir)
    }
    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.inner.create(path)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.inner.open(path)
    }
    fn receive(&self, path: &Path) -> io::Result<Box<dyn IncomingFile>> {
        self.inner.receive(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.inner.remove(path)
    }
    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.inner.sync_dir(dir)
    }
    fn free_bytes(&self, dir: &Path) -> io::Result<u64> {
        self.inner.free_bytes(dir)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Lock>> {
        self.inner.lock(path)
    }
    /// Ignores the cache size: all rows are in memory.
    fn engine(&self, dir: &Path, _cache_bytes: u64) -> Result<Arc<dyn Engine>, EngineError> {
        Ok(Arc::new(FileEngine::open(Arc::new(self.clone()), dir)?))
    }
    fn set_engine_aside(&self, dir: &Path, aside: &Path) -> Result<(), EngineError> {
        self.inner.set_engine_aside(dir, aside)
    }

    fn pool(&self) -> DiskPool {
        self.inner.pool()
    }
}
