//! Packs local files into the tar archive for a container, and unpacks archives from containers.
//!
//! Archives from a container are untrusted: nothing is written outside the destination, and links and special files are
//! skipped (as in kubectl since CVE-2019-11251).

use super::Destination;
use coracle_paths::{LocalNames, System, posix, set_mode};
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

/// Packs `source` under `name`; does not follow links inside it.
pub fn pack(source: &Path, name: &str, output: impl Write, system: System) -> io::Result<()> {
    let mut archive = tar::Builder::new(output);
    archive.follow_symlinks(false);
    // BusyBox cannot read GNU's sparse entries.
    archive.sparse(false);

    // The source itself may be a link.
    let root = if source.is_symlink() {
        source.canonicalize()?
    } else {
        source.to_owned()
    };
    for entry in walkdir::WalkDir::new(&root) {
        let path = entry?.into_path();
        let mut name = PathBuf::from(name);
        name.extend(path.strip_prefix(&root).map_err(io::Error::other)?);
        coracle_paths::archive::append(&mut archive, system, &path, &name)?;
    }
    archive.into_inner()?.flush()
}

/// The path that the copy of `source` gets.
pub fn place(source: &str, destination: Destination<&Path>, system: System) -> io::Result<PathBuf> {
    match (destination, posix::file_name(&normalize(source))) {
        (Destination::AtOrIn(path), Some(name)) if path.is_dir() => {
            LocalNames::new(system).admit(name)?;
            Ok(path.join(name))
        }
        (Destination::At(path) | Destination::AtOrIn(path), _) => Ok(path.to_owned()),
    }
}

/// Unpacks `source` to `base`. Returns the number of links and special files that it has skipped.
pub fn unpack(input: impl Read, source: &str, base: &Path, system: System) -> io::Result<usize> {
    let prefix = normalize(source);
    let limit = coracle_host::tar_entries::HeaderLimit::default();
    let mut archive = tar::Archive::new(limit.reader(input));
    let mut names = LocalNames::new(system);
    let mut found = false;
    let mut skipped = 0;
    let mut entries = archive.entries()?;
    while let Some(entry) = limit.next(&mut entries) {
        let mut entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).into_owned();
        let Some(relative) = posix::strip_prefix(&normalize(&path), &prefix) else {
            return Err(io::Error::other(format!(
                "tar contents corrupted: {path} is not in {source}"
            )));
        };
        found = true;
        names.admit(&relative)?;
        let at = if relative.is_empty() {
            base.to_owned()
        } else {
            base.join(relative)
        };

        let kind = entry.header().entry_type();
        let mode = entry.header().mode().unwrap_or(0o644);
        if kind.is_dir() {
            fs::create_dir_all(&at)?;
            // Keep directories writable for us, so that their files can be created.
            set_mode(&at, mode & 0o777 | 0o700)?;
        } else if kind.is_file() {
            if let Some(parent) = at.parent() {
                fs::create_dir_all(parent)?;
            }
            // Remove an existing link: writing through it could leave the destination.
            match fs::symlink_metadata(&at) {
                Ok(found) if found.is_symlink() => fs::remove_file(&at)?,
                _ => {}
            }
            let mut file = fs::File::create(&at)?;
            io::copy(&mut entry, &mut file)?;
            set_mode(&at, mode & 0o777)?;
        } else if kind.is_symlink() || kind.is_hard_link() {
            skipped += 1;
            let target = entry.link_name()?.unwrap_or_default().into_owned();
            eprintln!(
                "warning: skipping symlink: {:?} -> {:?}",
                at.display(),
                target.display()
            );
        } else {
            skipped += 1;
            eprintln!("warning: skipping special file: {:?}", at.display());
        }
    }
    if found {
        Ok(skipped)
    } else {
        Err(io::Error::new(
            io::ErrorKind::NotFound,
            format!("{source}: no such file or directory in the container"),
        ))
    }
}

/// Removes a leading `/`, `.` and `..`; the result never leaves the root.
fn normalize(path: &str) -> String {
    let absolute = posix::join("/", path);
    absolute.trim_start_matches('/').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trees_round_trip_without_links() {
        let directory = tempfile::tempdir().unwrap();
        let tree = directory.path().join("tree");
        fs::create_dir_all(tree.join("deep/empty")).unwrap();
        fs::write(tree.join("deep/file"), "text").unwrap();
        #[cfg(unix)]
        std::os::unix::fs::symlink("file", tree.join("deep/link")).unwrap();
        let mut bytes = Vec::new();
        pack(&tree, "srv/tree", &mut bytes, System::CURRENT).unwrap();
        let out = directory.path().join("out");
        unpack(bytes.as_slice(), "/srv/tree", &out, System::CURRENT).unwrap();
        assert_eq!(fs::read_to_string(out.join("deep/file")).unwrap(), "text");
        assert!(out.join("deep/empty").is_dir());
        assert!(out.join("deep/link").symlink_metadata().is_err());
        // An existing directory gets the copy under the source's name.
        unpack(
            bytes.as_slice(),
            "/srv/tree",
            &place("/srv/tree", Destination::AtOrIn(&out), System::CURRENT).unwrap(),
            System::CURRENT,
        )
        .unwrap();
        assert!(out.join("tree/deep/file").exists());
    }

    #[test]
    fn a_sparse_file_is_packed_as_a_regular_one() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        let mut file = fs::File::create(&path).unwrap();
        file.write_all(b"a").unwrap();
        file.set_len(1 << 20).unwrap();

        for source in [path.as_path(), directory.path()] {
            let mut bytes = Vec::new();
            pack(source, "name", &mut bytes, System::CURRENT).unwrap();
            let mut archive = tar::Archive::new(bytes.as_slice());
            let entry = archive.entries().unwrap().last().unwrap().unwrap();
            assert!(entry.header().entry_type().is_file());
            assert_eq!(entry.size(), 1 << 20);
        }
    }

    /// Unlike `append_data`, it takes any name as it is.
    fn archive_of(names: &[&str]) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for name in names {
            let mut header = tar::Header::new_gnu();
            let field = &mut header.as_gnu_mut().unwrap().name;
            field[..name.len()].copy_from_slice(name.as_bytes());
            header.set_size(name.len() as u64);
            header.set_mode(0o644);
            header.set_cksum();
            archive.append(&header, name.as_bytes()).unwrap();
        }
        archive.into_inner().unwrap()
    }

    #[test]
    fn a_laptop_names_the_files_that_it_cannot_store() {
        for (system, name, cause) in [
            (System::MacOs, "srv/README", "differ only in case"),
            (System::Windows, "srv/readme:old", "Windows cannot store"),
            (System::Windows, r"srv/a\..\readme", "Windows cannot store"),
        ] {
            let out = tempfile::tempdir().unwrap();
            let bytes = archive_of(&["srv/readme", name]);
            let error = unpack(bytes.as_slice(), "/srv", out.path(), system).unwrap_err();
            assert!(error.to_string().contains(cause), "{error}");
            assert_eq!(fs::read(out.path().join("readme")).unwrap(), b"srv/readme");
        }

        let out = tempfile::tempdir().unwrap();
        assert!(
            place(
                "/log/12:30",
                Destination::AtOrIn(out.path()),
                System::Windows
            )
            .is_err()
        );
    }

    #[test]
    fn nothing_leaves_the_destination() {
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path().join("out");
        for name in ["srv/../../escape", "other/file"] {
            let bytes = archive_of(&[name]);
            assert!(
                unpack(bytes.as_slice(), "srv", &out, System::CURRENT).is_err(),
                "{name}"
            );
        }
        assert!(!directory.path().join("escape").exists());
        assert!(unpack(&[][..], "srv", &out, System::CURRENT).is_err());
    }
}
