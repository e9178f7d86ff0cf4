//! The format of the data directory: the file `format` has its number and the version that wrote it.

use anyhow::Context;
use coracle_host::mirror;
use std::io::ErrorKind;
use std::path::Path;

pub const FORMAT: u32 = 4;
/// The newest that 0.4.0 reads. It differs only in the layout of sled's databases, so a witness keeps it.
pub const PREVIOUS_FORMAT: u32 = 3;
pub(super) const FILE: &str = "format";

struct Recorded {
    number: u32,
    writer: String,
}

/// `None`: the directory is new or older than this file, or both its copies are damaged.
fn read(data_dir: &Path) -> Result<Option<Recorded>, anyhow::Error> {
    let path = data_dir.join(FILE);
    let text = match mirror::read(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        text => text.with_context(|| path.display().to_string())?,
    };
    let text = String::from_utf8_lossy(&text);
    let (number, writer) = text
        .trim()
        .split_once(char::is_whitespace)
        .unwrap_or((text.trim(), "a newer coracle"));
    let writer = writer.to_owned();
    Ok(number
        .parse()
        .ok()
        .map(|number| Recorded { number, writer }))
}

/// Refuses a directory that a newer version has changed.
pub fn check(data_dir: &Path) -> Result<(), anyhow::Error> {
    match read(data_dir)? {
        Some(Recorded { number, writer }) if number > FORMAT => anyhow::bail!(
            "{}: the data has format {number}, and this version reads formats up to {FORMAT}. Nothing was changed; start it with {writer} or a later version",
            data_dir.display()
        ),
        _ => Ok(()),
    }
}

/// Whether the previous release would start on this directory.
pub fn is_previous(data_dir: &Path) -> Result<bool, anyhow::Error> {
    Ok(read(data_dir)?.is_some_and(|recorded| recorded.number == PREVIOUS_FORMAT))
}

/// Keeps versions away that do not read format `number`. Call it before data gets that format.
pub fn raise(data_dir: &Path, number: u32) -> Result<(), anyhow::Error> {
    if read(data_dir)?.is_some_and(|recorded| recorded.number >= number) {
        return Ok(());
    }
    write(data_dir, number)
}

pub fn write(data_dir: &Path, number: u32) -> Result<(), anyhow::Error> {
    let path = data_dir.join(FILE);
    let text = format!("{number} coracle {}\n", env!("CARGO_PKG_VERSION"));
    mirror::write(&path, text.as_bytes()).with_context(|| path.display().to_string())
}
