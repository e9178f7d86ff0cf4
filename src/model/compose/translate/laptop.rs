//! Names what would make a project from a laptop differ from the same project on Linux.

use super::Context;
use super::container::Container;
use super::file_tree::FileTree;
use super::mounts::{Mount, relative_to};
use super::options::Placement;
use crate::{FileKind, Project};
use coracle_object::json_fields::Fields;
use coracle_paths::{System, posix};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

/// The home directories and the external disks of a Mac.
const MAC_DIRECTORIES: [&str; 2] = ["/Users", "/Volumes"];
const READABLE_BY_ALL: u32 = 0o004;
const EXECUTABLE: u32 = 0o111;

/// Returns the refusal for a bind that would use a path of the laptop on the board.
pub fn check_source(
    project: &Project,
    source: &str,
    is_relative: bool,
    placement: Option<Placement>,
) -> Option<String> {
    let system = project.system;
    let path = project.resolve(source);
    if system == System::Linux {
        return None;
    }

    if is_relative && placement != Some(Placement::Host) {
        // `include` and `extends` can lead to another drive.
        return (path.iter().next() != project.directory.iter().next()).then(|| {
            format!("{source} is not on the drive of the project's directory; move it there")
        });
    }

    let home = project.environment.get(system.home_variable());
    let is_local = match system {
        System::Windows => is_relative || !source.starts_with('/'),
        // An option confirms that the board has an absolute path too.
        _ if placement.is_some() => is_relative,
        _ => {
            path.starts_with(&project.directory)
                || home.is_some_and(|home| home.len() > 1 && path.starts_with(home))
                || MAC_DIRECTORIES.iter().any(|known| path.starts_with(known))
        }
    };
    let advice = if is_relative {
        "write the board's absolute path, or remove it from the host paths to send a copy"
    } else {
        "write a relative path such as ./data to send a copy, or the board's absolute path"
    };
    is_local.then(|| {
        format!("{source} is a path of this {system} computer, not of the board; {advice}")
    })
}

/// `./Data` and `./data` are one source on a laptop, but would be two places in the claim.
pub fn check_case(context: &Context, mount: &Mount, source: &Path) {
    let project = context.project;
    if !project.system.ignores_case() {
        return;
    }

    let written = |path: &Path| relative_to(&project.directory, path);
    let own_part = source
        .ancestors()
        .take_while(|path| !project.directory.starts_with(path));
    for path in own_part {
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            continue;
        };
        // Reading the source reports a missing or unreadable directory.
        let siblings = context.files.list(parent).unwrap_or_default();
        if siblings.iter().any(|sibling| sibling == path) {
            continue;
        }

        let fold = |name: &OsStr| name.to_string_lossy().to_lowercase();
        let is_same = |sibling: &&PathBuf| sibling.file_name().map(fold) == Some(fold(name));
        if let Some(actual) = siblings.iter().find(is_same) {
            mount.entry.refuse(format!(
                "{} is named {} on the disk, and a board tells upper from lower case; correct the path",
                written(path).display(),
                written(actual).display()
            ));
        }
    }
}

/// Files are sent as they are, and Git for Windows checks text out with CRLF.
pub fn warn_of_line_ends(context: &Context, mount: &Mount, tree: &FileTree) {
    let is_release =
        context.options.forbids_host_paths && context.project.system == System::Windows;
    let (mut script, mut text) = (None, None);
    for (path, file) in tree.entries(FileKind::File) {
        let first_line = file.content.split_inclusive(|byte| *byte == b'\n').next();
        if !first_line.is_some_and(|line| line.ends_with(b"\r\n")) {
            continue;
        }

        if file.content.starts_with(b"#!") && file.metadata.mode & EXECUTABLE != 0 {
            script.get_or_insert(path);
        } else if is_release && str::from_utf8(&file.content).is_ok() {
            text.get_or_insert(path);
        }
    }

    let (path, consequence) = match (script, text) {
        (Some(path), _) => (path, "Linux cannot run it by its `#!` line"),
        (None, Some(path)) => (path, "the release differs from one of a checkout with LF"),
        (None, None) => return,
    };
    mount.entry.warn(format!(
        "{} has Windows line ends (CRLF), so {consequence}; save it with LF, and add `* text=auto eol=lf` to .gitattributes",
        posix::join(&mount.target, path)
    ));
}

/// Docker Desktop lets any user of a container write to a bind. A copy in the claim needs an owner for that.
pub fn assign_copy(mount: &Mount, tree: &mut FileTree, container: &Container) {
    if mount.entry.project().system == System::Linux {
        return;
    }
    let Some(uid) = security_id(container, "runAsUser") else {
        return assign_private_files(mount, tree, container);
    };

    let gid = security_id(container, "runAsGroup").unwrap_or_default();
    for entry in tree.0.values_mut() {
        entry.metadata.uid = uid;
        entry.metadata.gid = gid;
    }
}

fn security_id(container: &Container, field: &str) -> Option<u32> {
    let id = container.spec.field(["securityContext", field]).as_u64()?;
    id.try_into().ok()
}

/// Docker Desktop lets any user of a container read a Mac's private file. A read-only copy needs an owner for that.
pub fn assign_private_files(mount: &Mount, tree: &mut FileTree, container: &Container) {
    if mount.entry.project().system != System::MacOs {
        return;
    }

    let user = security_id(container, "runAsUser");
    let private = tree.0.iter_mut().filter(|(_, entry)| {
        entry.metadata.kind == FileKind::File && entry.metadata.mode & READABLE_BY_ALL == 0
    });
    for (path, file) in private {
        let Some(uid) = user else {
            return mount.entry.warn(format!(
                "only root can read {}, because its mode is {:04o} and a Mac's owners are not sent; \
                 a numeric `user` of the service gets the file",
                posix::join(&mount.target, path),
                file.metadata.mode
            ));
        };
        file.metadata.uid = uid;
    }
}
