//! The stream of imports and exports: a tar archive with numeric owners, whose last entry says that it is complete.

#[cfg(target_os = "linux")]
use super::attributes;
use super::system::{self, is_socket_or_device};
use crate::error::{Error, disk};
use coracle_host::deep_walk::walk;
use coracle_paths::{LocalNames, System, posix};
use std::collections::HashMap;
use std::fs::Metadata;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tar::{EntryType, Header};

/// The name of the tree in the archive, and in the directory where it is unpacked.
pub const CONTENT: &str = "content";
/// A tar archive that is cut between two entries looks whole.
const COMPLETE: &str = "complete";
const ATTRIBUTE: &str = "attribute";

/// A directory or file to send, as it was before the transfer.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tree {
    root: PathBuf,
    pub files: u64,
    pub bytes: u64,
    /// Sockets and devices, which hold no data.
    pub skipped: u64,
    /// Changes with any file.
    fingerprint: u64,
}

impl Tree {
    pub fn scan(root: &Path) -> Result<Tree, Error> {
        let root = root.canonicalize().map_err(disk("read", root))?;
        let mut tree = Tree::default();
        visit(&root, |path, found| {
            let mut hasher = DefaultHasher::new();
            (path, found.len(), system::change_time(found)).hash(&mut hasher);
            tree.fingerprint ^= hasher.finish();
            tree.skipped += u64::from(is_socket_or_device(found));
            if found.is_file() {
                tree.files += 1;
                tree.bytes = tree.bytes.saturating_add(found.len());
            }
            Ok(())
        })?;
        Ok(Tree { root, ..tree })
    }

    pub fn pack(&self, output: impl Write) -> Result<(), Error> {
        let mut archive = tar::Builder::new(output);
        archive.follow_symlinks(false);
        let mut first_names = HashMap::new();
        visit(&self.root, |path, found| {
            let name = self.name_of(path);
            let mut header = Header::new_gnu();
            header.set_metadata(found);
            header.set_size(0);

            if let Some(id) = system::hard_link_id(found) {
                let first = first_names.entry(id).or_insert_with(|| name.clone());
                if *first != name {
                    header.set_entry_type(EntryType::Link);
                    return archive.append_link(&mut header, name, first);
                }
            }
            if is_socket_or_device(found) {
                Ok(())
            } else if system::is_pipe(found) {
                archive.append_data(&mut header, name, io::empty())
            } else {
                coracle_paths::archive::append(&mut archive, System::CURRENT, path, &name)
            }
        })?;

        // They come last, because new files would inherit their directory's default ACL.
        #[cfg(target_os = "linux")]
        visit(&self.root, |path, found| {
            if is_socket_or_device(found) {
                return Ok(());
            }
            for record in attributes::records(path, &self.name_of(path))? {
                let mut header = Header::new_gnu();
                header.set_size(record.len() as u64);
                archive.append_data(&mut header, ATTRIBUTE, record.as_slice())?;
            }
            Ok(())
        })?;

        // The copy of a running database would be torn.
        if Tree::scan(&self.root)? != *self {
            return Err(Error::SourceChanged(self.root.clone()));
        }
        let mut header = Header::new_gnu();
        header.set_size(0);
        archive
            .append_data(&mut header, COMPLETE, io::empty())
            .and_then(|()| archive.into_inner()?.flush())
            .map_err(disk("send", &self.root))?;
        Ok(())
    }

    fn name_of(&self, path: &Path) -> PathBuf {
        let mut name = PathBuf::from(CONTENT);
        name.extend(path.strip_prefix(&self.root).unwrap_or(path));
        name
    }
}

/// Calls `each` for `root` and everything below it, parents first.
pub fn visit(
    root: &Path,
    mut each: impl FnMut(&Path, &Metadata) -> io::Result<()>,
) -> Result<(), Error> {
    let mut visit_one = |path: &Path| {
        let found = path.symlink_metadata();
        found
            .and_then(|found| each(path, &found))
            .map_err(disk("copy", path))
    };
    visit_one(root)?;
    if !root.is_dir() {
        return Ok(());
    }

    let mut path = root.to_owned();
    for entry in walk(root, |_| true) {
        // A directory that cannot be opened was the previous entry.
        path = entry.map_err(disk("read", &path))?.path();
        visit_one(&path)?;
    }
    Ok(())
}

/// Where [`unpack`] puts the tree.
pub fn unpacked(directory: &Path) -> PathBuf {
    directory.join(CONTENT)
}

/// Returns whether the archive was complete. Only root can keep the files' owners.
pub fn unpack(input: impl Read, directory: &Path) -> io::Result<bool> {
    unpack_on(System::CURRENT, input, directory)
}

fn unpack_on(system: System, input: impl Read, directory: &Path) -> io::Result<bool> {
    let mut names = LocalNames::new(system);
    let mut archive = tar::Archive::new(input);
    archive.set_preserve_ownerships(system::keeps_owners());
    archive.set_preserve_permissions(true);
    for entry in archive.entries()? {
        let mut entry = entry?;
        let name = entry.path()?.into_owned();
        if name == Path::new(COMPLETE) {
            return Ok(true);
        }
        if name == Path::new(ATTRIBUTE) {
            #[cfg(target_os = "linux")]
            attributes::apply(entry, directory)?;
            continue;
        }

        check_storable(system, &entry, &mut names)?;
        if !name.starts_with(CONTENT) || !entry.unpack_in(directory).map_err(root_cause)? {
            return Err(io::ErrorKind::InvalidFilename.into());
        }
        #[cfg(unix)]
        if entry.header().entry_type().is_fifo() {
            system::replace_by_pipe(&directory.join(name))?;
        }
    }
    Ok(false)
}

fn check_storable(
    system: System,
    entry: &tar::Entry<impl Read>,
    names: &mut LocalNames,
) -> io::Result<()> {
    let name = posix::clean(&String::from_utf8_lossy(&entry.path_bytes()));
    let name = posix::strip_prefix(&name, CONTENT).ok_or(io::ErrorKind::InvalidFilename)?;
    names.admit(&name)?;

    // Windows's links need a privilege, and do not follow a target with slashes.
    let kind = match entry.header().entry_type() {
        EntryType::Symlink if system == System::Windows => "symbolic link",
        EntryType::Fifo if system == System::Windows => "named pipe",
        _ => return Ok(()),
    };
    Err(io::Error::other(format!(
        "Windows cannot store the {kind} {name:?}; export it to a Linux or macOS computer"
    )))
}

/// The tar crate's own messages leave out the reason, such as a full disk.
fn root_cause(error: io::Error) -> io::Error {
    let mut cause: &dyn std::error::Error = &error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    io::Error::new(error.kind(), cause.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn a_tree_arrives_on_the_system_that_has_packed_it() {
        let [source, target] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let long = format!("{}/ü", "directory".repeat(20));
        let file = source.path().join(&long);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, "data").unwrap();

        let mut stream = Vec::new();
        Tree::scan(source.path())
            .unwrap()
            .pack(&mut stream)
            .unwrap();
        let mut archive = tar::Archive::new(stream.as_slice());
        let mut entries = archive.entries().unwrap();
        let expected = format!("{CONTENT}/{long}");
        assert!(entries.any(|entry| &*entry.unwrap().path_bytes() == expected.as_bytes()));

        assert!(unpack(stream.as_slice(), target.path()).unwrap());
        assert_eq!(
            fs::read(unpacked(target.path()).join(long)).unwrap(),
            b"data"
        );
    }

    #[test]
    fn a_laptop_names_what_it_cannot_store() {
        for (system, name, kind, cause) in [
            (
                System::MacOs,
                "Photo",
                EntryType::Regular,
                "differ only in case",
            ),
            (
                System::Windows,
                "12:30",
                EntryType::Regular,
                "a file named \"12:30\"",
            ),
            (
                System::Windows,
                "latest",
                EntryType::Symlink,
                "symbolic link \"latest\"",
            ),
            (
                System::Windows,
                "queue",
                EntryType::Fifo,
                "named pipe \"queue\"",
            ),
        ] {
            let mut archive = tar::Builder::new(Vec::new());
            for (name, kind) in [("photo", EntryType::Regular), (name, kind)] {
                let mut header = Header::new_gnu();
                header.set_entry_type(kind);
                header.set_size(0);
                header.set_mode(0o644);
                header.set_uid(0);
                header.set_gid(0);
                archive
                    .append_data(&mut header, format!("{CONTENT}/{name}"), io::empty())
                    .unwrap();
            }

            let (stream, target) = (archive.into_inner().unwrap(), tempfile::tempdir().unwrap());
            let error = unpack_on(system, stream.as_slice(), target.path()).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}
