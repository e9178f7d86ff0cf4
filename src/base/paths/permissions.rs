//! The owner and mode that a local file has on a board.

use crate::System;
use std::fs::Metadata;
use std::io;
use std::path::Path;

const EXECUTABLE: u32 = 0o755;
/// A script and a Linux program begin with these.
const PROGRAM_STARTS: [&[u8]; 2] = [b"#!", b"\x7fELF"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Permissions {
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
}

impl Permissions {
    /// How much of a file's content [`Permissions::on_board`] looks at.
    pub const START_BYTES: u64 = 4;

    #[cfg(unix)]
    pub fn of(metadata: &Metadata) -> Permissions {
        use std::os::unix::fs::MetadataExt;

        Permissions {
            mode: metadata.mode() & 0o7777,
            uid: metadata.uid(),
            gid: metadata.gid(),
        }
    }

    /// Windows has neither modes nor numeric owners. These are the usual ones on Linux.
    #[cfg(windows)]
    pub fn of(metadata: &Metadata) -> Permissions {
        Permissions {
            mode: if metadata.is_dir() { EXECUTABLE } else { 0o644 },
            uid: 0,
            gid: 0,
        }
    }

    /// For a file of `system` whose content begins with `start`. Only Linux's users mean anything on a board, so
    /// other files belong to root.
    pub fn on_board(self, system: System, start: &[u8]) -> Permissions {
        let is_program = PROGRAM_STARTS.iter().any(|magic| start.starts_with(magic));
        let mode = match system {
            System::Linux => return self,
            System::Windows if is_program => EXECUTABLE,
            System::Windows | System::MacOs => self.mode,
        };
        Permissions {
            mode,
            uid: 0,
            gid: 0,
        }
    }
}

/// Gives a local copy the mode that its source has on a board.
#[cfg(unix)]
pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode))
}

/// Windows has no modes, so a copy inherits the access to its directory.
#[cfg(windows)]
pub fn set_mode(_path: &Path, _mode: u32) -> io::Result<()> {
    Ok(())
}
