//! Marks the directory of a local claim that was lost and made again, so that backups can tell it from the original.
//!
//! The mark is an extended attribute of the namespace `trusted`. It moves with the directory, and ordinary containers neither see
//! nor copy it.

use super::provisioner::is_claim_directory;
use coracle_image::xattr;
use nix::errno::Errno;
use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

const ATTRIBUTE: &CStr = c"trusted.coracle.recreated";

/// The file beside a claim's directory that keeps its loss in `coracle status`, until a person removes it.
pub fn loss_note(directory: &Path) -> Option<PathBuf> {
    let (volume, _) = directory.file_name()?.to_str()?.split_once('_')?;
    is_claim_directory(directory).then(|| directory.with_file_name(format!(".lost-{volume}")))
}

/// Call it before the directory is made again, so that a crash cannot hide the loss.
pub fn note_loss(directory: &Path) -> io::Result<()> {
    let Some(note) = loss_note(directory) else {
        return Ok(());
    };
    std::fs::create_dir_all(directory.with_file_name(""))?;
    coracle_host::replace_durably(&note, b"")
}

/// The pod starts also without the mark. Backups then notice only that the directory is empty.
pub fn mark(directory: &Path) {
    let token = format!("{:08x}", rand::random::<u32>());
    let marked =
        File::open(directory).and_then(|file| Ok(xattr::set(&file, ATTRIBUTE, token.as_bytes())?));

    if let Err(error) = marked {
        tracing::warn!(directory = %directory.display(), %error, "not marked as new for backups");
    }
}

/// Differs each time that the directory was made again. `None`: it is the original, or no local claim.
pub fn token(directory: &Path) -> io::Result<Option<String>> {
    if !is_claim_directory(directory) {
        return Ok(None);
    }

    match xattr::get(&File::open(directory)?, ATTRIBUTE) {
        Ok(token) => Ok(Some(String::from_utf8_lossy(&token).into_owned())),
        Err(Errno::ENODATA | Errno::EOPNOTSUPP) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
