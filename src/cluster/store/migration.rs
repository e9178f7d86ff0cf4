//! Converts a closed database between the layouts of data formats 3 and 4.

use super::database::Layout;
use super::digest_engine::{DigestEngine, Trust};
use super::disk::Disk;
use super::engine::{Engine, EngineError};
use super::sled_engine::{COPY_FREE_BYTES_MIN, finish_rewrite};
use super::{SledEngine, StdDisk};
use std::io;
use std::path::{Path, PathBuf};

/// Each row is read only once or twice.
const CACHE_BYTES: u64 = 1 << 20;

#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    #[error("it needs {} MiB of free space", .0.div_ceil(1 << 20))]
    NoSpace(u64),
    #[error("it cannot be read: {0}")]
    Unreadable(EngineError),
    #[error(transparent)]
    Failed(#[from] EngineError),
}

/// An empty file beside the database: the previous release may come back, so even a new database gets its layout.
fn pages_marker(dir: &Path) -> PathBuf {
    dir.with_extension("pages")
}

pub(super) fn layout_if_new(dir: &Path) -> io::Result<Layout> {
    let is_marked = pages_marker(dir).try_exists()?;
    Ok(if is_marked {
        Layout::Pages
    } else {
        Layout::ValueFiles
    })
}

/// Sets the layout of a database that a repair creates in `dir`. Does nothing if the node has no such store.
pub fn set_layout_if_new(dir: &Path, layout: Layout) -> io::Result<()> {
    let parent = dir.parent().unwrap_or(dir);
    if layout_if_new(dir)? == layout || !parent.try_exists()? {
        return Ok(());
    }

    match layout {
        Layout::Pages => drop(StdDisk.create(&pages_marker(dir))?),
        Layout::ValueFiles => StdDisk.remove(&pages_marker(dir))?,
    }
    StdDisk.sync_dir(parent)
}

/// Gives the database in `dir` this layout, if there is one. A complete copy replaces it, so that a failure or a power
/// cut leaves one of the two layouts, with all rows.
pub fn convert(dir: &Path, layout: Layout, trust: Trust) -> Result<(), ConversionError> {
    set_layout_if_new(dir, layout).map_err(EngineError::from)?;
    finish_rewrite(dir)?;
    if Layout::of(dir)?.is_none_or(|present| present == layout) {
        return Ok(());
    }

    let verified = DigestEngine::open(&StdDisk, dir, CACHE_BYTES, trust);
    let row_bytes = verified
        .map_err(ConversionError::Unreadable)?
        .digest()
        .bytes;
    let engine = SledEngine::open(dir, CACHE_BYTES)?;
    let needed = row_bytes + COPY_FREE_BYTES_MIN;
    if !engine.has_free_bytes(needed)? {
        return Err(ConversionError::NoSpace(needed));
    }

    engine.rewrite(layout)?;
    Ok(engine.flush()?)
}
