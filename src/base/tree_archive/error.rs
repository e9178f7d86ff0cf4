//! Why a tree cannot be sent or copied.

use std::io;
use std::path::{Path, PathBuf};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("cannot {action} {path}: {cause}")]
    Disk {
        action: &'static str,
        path: PathBuf,
        cause: io::Error,
    },
    #[error("{0} changed during the transfer; stop the programs that write to it")]
    SourceChanged(PathBuf),
}

pub fn disk(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Error {
    move |cause| Error::Disk {
        action,
        path: path.to_owned(),
        cause,
    }
}
