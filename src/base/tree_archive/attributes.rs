//! Extended attributes, which include ACLs and capabilities, in the stream of `coracle compose import` and `export`.
//!
//! Each is an entry of its own. A receiver that does not know such entries refuses the stream, whereas it would skip PAX records.

use super::archive::visit;
use crate::error::{Error, disk};
use rustix::fs::{XattrFlags, lgetxattr, llistxattr, lsetxattr};
use rustix::io::Errno;
use std::ffi::OsStr;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The helper's step for `coracle volume replicate`; after it come the old volume's directory and that of its copy.
pub const COPY: &str = "copy-attributes";
/// Linux's limit for a value and for a list of names (xattr(7)).
const BYTES_MAX: usize = 64 * 1024;
/// A value, with its name and its file's path.
const RECORD_BYTES_MAX: u64 = 2 * BYTES_MAX as u64;
/// They belong to the host's security modules or to its overlayfs, and not to the data.
const HOST_PREFIXES: [&str; 5] = [
    "security.selinux",
    "security.SMACK64",
    "security.ima",
    "security.evm",
    "trusted.overlay.",
];

/// One record for each attribute of the file at `path`: `name_in_archive`, the attribute's name and its value, separated by NUL.
pub fn records(path: &Path, name_in_archive: &Path) -> io::Result<Vec<Vec<u8>>> {
    let mut names = vec![0_u8; BYTES_MAX];
    let length = match llistxattr(path, names.as_mut_slice()) {
        Err(Errno::OPNOTSUPP) => 0,
        length => length?,
    };
    names.truncate(length);

    let mut records = Vec::new();
    for name in names.split(|byte| *byte == 0) {
        let is_of_host = HOST_PREFIXES
            .iter()
            .any(|prefix| name.starts_with(prefix.as_bytes()));
        if name.is_empty() || is_of_host {
            continue;
        }
        let mut value = vec![0_u8; BYTES_MAX];
        let length = lgetxattr(path, name, value.as_mut_slice())?;
        value.truncate(length);
        records.push([name_in_archive.as_os_str().as_bytes(), name, &value].join(&0));
    }
    Ok(records)
}

/// Sets the attribute of one record, on a file that was unpacked in `directory`.
pub fn apply(record: impl Read, directory: &Path) -> io::Result<()> {
    let mut bytes = Vec::new();
    record.take(RECORD_BYTES_MAX).read_to_end(&mut bytes)?;
    let parts: Vec<&[u8]> = bytes.splitn(3, |byte| *byte == 0).collect();
    let [file, name, value] = *parts.as_slice() else {
        return Err(io::ErrorKind::InvalidData.into());
    };

    // No link may lead out of the directory.
    let file = Path::new(OsStr::from_bytes(file));
    let (above, last) = file
        .parent()
        .zip(file.file_name())
        .ok_or(io::ErrorKind::InvalidFilename)?;
    let above = directory.join(above).canonicalize()?;
    if !above.starts_with(directory.canonicalize()?) {
        return Err(io::ErrorKind::InvalidFilename.into());
    }

    lsetxattr(above.join(last), name, value, XattrFlags::empty()).map_err(|error| {
        let in_tree: PathBuf = file.iter().skip(1).collect();
        io::Error::other(format!(
            "cannot keep the extended attribute {} of ./{}: {error}; that may need root, or another file system",
            String::from_utf8_lossy(name),
            in_tree.display()
        ))
    })
}

/// Gives a copy of a tree the attributes that `cp` has left out.
pub fn copy(from: &Path, to: &Path) -> Result<(), Error> {
    let (Some(directory), Some(name)) = (to.parent(), to.file_name()) else {
        return Err(disk("copy to", to)(io::ErrorKind::InvalidFilename.into()));
    };
    visit(from, |path, _| {
        let mut twin = PathBuf::from(name);
        twin.extend(path.strip_prefix(from).unwrap_or(path));
        let records = records(path, &twin)?;
        records
            .iter()
            .try_for_each(|record| apply(record.as_slice(), directory))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Tree, unpack, unpacked};

    /// Besides the mode, it lets the user 10 read and write. That number is a line break.
    const ACL: &[u8] = b"\x02\0\0\0\
        \x01\0\x07\0\xff\xff\xff\xff\x02\0\x06\0\x0a\0\0\0\x04\0\0\0\xff\xff\xff\xff\
        \x10\0\x06\0\xff\xff\xff\xff\x20\0\0\0\xff\xff\xff\xff";

    #[test]
    fn each_file_keeps_its_own_attributes_and_inherits_none() {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        for file in ["shared", "private"] {
            std::fs::write(source.path().join(file), "data").unwrap();
        }
        for (file, name, value) in [
            ("shared", "system.posix_acl_access", ACL),
            ("shared", "user.empty", b""),
            ("", "system.posix_acl_default", ACL),
        ] {
            lsetxattr(source.path().join(file), name, value, XattrFlags::empty()).unwrap();
        }

        let mut stream = Vec::new();
        Tree::scan(source.path())
            .unwrap()
            .pack(&mut stream)
            .unwrap();
        assert!(unpack(stream.as_slice(), target.path()).unwrap());

        for (file, count) in [("shared", 2), ("private", 0), ("", 1)] {
            let [before, after] = [source.path().to_owned(), unpacked(target.path())].map(|root| {
                let mut found = records(&root.join(file), Path::new(file)).unwrap();
                found.sort();
                found
            });
            assert_eq!((after.len(), after), (count, before), "{file}");
        }
    }

    #[test]
    fn a_record_stays_inside_the_directory() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("staging");
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(root.path().join("other"), "").unwrap();
        std::os::unix::fs::symlink("..", directory.join("link")).unwrap();

        for file in ["../other", "link/other", ".."] {
            let record = format!("{file}\0user.a\0b");
            let error = apply(record.as_bytes(), &directory).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidFilename, "{file}");
        }
    }
}
