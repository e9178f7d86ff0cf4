//! Converts a closed database between the layouts of data formats 3 and 4.

use super::database::Layout;
use super::digest_engine::{DigestEngine, Trust};
use super::engine::{Engine, EngineError};
use super::sled_engine::{COPY_FREE_BYTES_MIN, finish_rewrite};
use super::{SledEngine, StdDisk};
use std::path::Path;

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

/// Gives the database in `dir` this layout, if there is one. A complete copy replaces it, so that a failure or a power
/// cut leaves one of the two layouts, with all rows.
pub fn convert(dir: &Path, layout: Layout) -> Result<(), ConversionError> {
    finish_rewrite(dir)?;
    if Layout::of(dir)?.is_none_or(|present| present == layout) {
        return Ok(());
    }

    let verified = DigestEngine::open(&StdDisk, dir, CACHE_BYTES, Trust::Never);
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
