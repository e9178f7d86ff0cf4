//! Compares the owners and modes of a volume's files with the users of a pod's processes: path_resolution(7).

use nix::dir::Dir;
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

/// CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH: capabilities(7).
const OVERRIDING_CAPABILITIES: u64 = 0b110;
/// A directory with more entries is judged by its own mode.
const ENTRIES_MAX: usize = 64;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Access {
    #[default]
    None,
    Read,
    Write,
}

pub struct Credentials {
    pub user: u32,
    groups: Vec<u32>,
    is_privileged: bool,
}

impl Credentials {
    /// Reads proc_pid_status(5).
    pub fn parse(status: &str) -> Option<Credentials> {
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name));
        let ids = |name| {
            Some(
                field(name)?
                    .split_whitespace()
                    .filter_map(|id| id.parse::<u32>().ok()),
            )
        };
        let capabilities = u64::from_str_radix(field("CapPrm:")?.trim(), 16).ok()?;
        Some(Credentials {
            user: ids("Uid:")?.next_back()?,
            groups: ids("Gid:")?.chain(ids("Groups:")?).collect(),
            is_privileged: capabilities & OVERRIDING_CAPABILITIES != 0,
        })
    }

    fn access(&self, file: &Metadata) -> Access {
        let bits = if file.uid() == self.user {
            file.mode() >> 6
        } else if self.groups.contains(&file.gid()) {
            file.mode() >> 3
        } else {
            file.mode()
        };

        let usable = if file.is_dir() { 0o1 } else { 0o7 };
        match (bits & usable, bits & 0o2) {
            (0, _) => Access::None,
            (_, 0) => Access::Read,
            _ => Access::Write,
        }
    }
}

/// The most that any of `users` may do, with a directory and with any of its entries.
#[derive(Debug, PartialEq, Eq)]
pub struct Rights {
    pub directory: Access,
    pub entries: Access,
}

/// `None`: a capability or an ACL decides.
pub fn rights(path: &Path, users: &[Credentials]) -> io::Result<Option<Rights>> {
    if users.iter().any(|user| user.is_privileged) {
        return Ok(None);
    }
    let opened = File::options()
        .read(true)
        .custom_flags(libc::O_DIRECTORY | libc::O_NOATIME)
        .open(path)?;
    if coracle_image::xattr::get(&opened, c"system.posix_acl_access").is_ok() {
        return Ok(None);
    }

    let best = |file: Metadata| users.iter().map(|user| user.access(&file)).max();
    let directory = best(opened.metadata()?).unwrap_or_default();
    let mut entries = None;
    for (count, entry) in Dir::from(opened)?.into_iter().enumerate() {
        if count == ENTRIES_MAX || entries >= Some(directory) {
            entries = Some(directory);
            break;
        }

        let entry = entry?;
        let name = entry.file_name().to_bytes();
        if !name.starts_with(b".") && name != b"lost+found" {
            entries = entries.max(best(path.join(OsStr::from_bytes(name)).symlink_metadata()?));
        }
    }
    Ok(Some(Rights {
        directory,
        entries: entries.unwrap_or(directory).min(directory),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    fn user(user: u32, group: u32, capabilities: u64) -> Credentials {
        let status = format!(
            "Uid:\t1\t1\t1\t{user}\nGid:\t54321\nGroups:\t{group} \nCapPrm:\t{capabilities:016x}\n"
        );
        Credentials::parse(&status).unwrap()
    }

    #[test]
    fn the_directory_and_its_files_both_count() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("db");
        let owner = File::create(&file).unwrap().metadata().unwrap();
        let stranger = || user(54321, 54321, 0);

        for (modes, user, want) in [
            ([0o700, 0o666], stranger(), Some(Access::None)),
            ([0o777, 0o600], stranger(), Some(Access::None)),
            ([0o777, 0o644], stranger(), Some(Access::Read)),
            (
                [0o770, 0o660],
                user(54321, owner.gid(), 0),
                Some(Access::Write),
            ),
            (
                [0o700, 0o600],
                user(owner.uid(), 54321, 0),
                Some(Access::Write),
            ),
            ([0o700, 0o600], user(54321, 54321, 2), None),
        ] {
            fs::set_permissions(&directory, fs::Permissions::from_mode(modes[0])).unwrap();
            fs::set_permissions(&file, fs::Permissions::from_mode(modes[1])).unwrap();
            let found = rights(directory.path(), &[user]).unwrap();
            assert_eq!(found.map(|rights| rights.entries), want, "{modes:?}");
        }
    }

    proptest! {
        #[test]
        fn printed_credentials_are_read_back(id: u32, group: u32) {
            let read = user(id, group, 0);
            prop_assert_eq!((read.user, read.groups), (id, vec![54321, group]));
        }
    }
}
