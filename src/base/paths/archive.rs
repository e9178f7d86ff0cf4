//! Adds local files to a tar archive for a board.

use crate::{Permissions, System};
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

/// Adds one entry with its [permissions on a board](Permissions::on_board). A link is not followed, and `archive` must
/// be set up the same way.
pub fn append(
    archive: &mut tar::Builder<impl Write>,
    system: System,
    path: &Path,
    name: &Path,
) -> io::Result<()> {
    if system == System::Linux {
        return archive.append_path_with_name(path, name);
    }

    let metadata = path.symlink_metadata()?;
    let mut start = Vec::new();
    if metadata.is_file() {
        File::open(path)?
            .take(Permissions::START_BYTES)
            .read_to_end(&mut start)?;
    }

    let permissions = Permissions::of(&metadata).on_board(system, &start);
    let mut header = tar::Header::new_gnu();
    header.set_metadata(&metadata);
    header.set_mode(permissions.mode);
    header.set_uid(permissions.uid.into());
    header.set_gid(permissions.gid.into());

    if metadata.is_file() {
        archive.append_data(&mut header, name, File::open(path)?.take(metadata.len()))
    } else if metadata.is_symlink() {
        archive.append_link(&mut header, name, fs::read_link(path)?)
    } else {
        archive.append_data(&mut header, name, io::empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_from_windows_can_run() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");

        for (content, is_executable) in [("#!/bin/sh\n", true), ("# text\n", false)] {
            fs::write(&path, content).unwrap();
            let mut archive = tar::Builder::new(Vec::new());
            let name = Path::new("a").join("b");
            append(&mut archive, System::Windows, &path, &name).unwrap();

            let bytes = archive.into_inner().unwrap();
            let mut archive = tar::Archive::new(bytes.as_slice());
            let entry = archive.entries().unwrap().next().unwrap().unwrap();
            assert_eq!(&*entry.path_bytes(), b"a/b");
            assert_eq!(entry.header().mode().unwrap() & 0o111 != 0, is_executable);
            assert_eq!(io::read_to_string(entry).unwrap(), content);
        }
    }
}
