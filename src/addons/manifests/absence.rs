//! Decides whether an entry that is not in its folder was deleted, or only cannot be seen now.
//!
//! A card that is not mounted yet looks like an empty folder, or like none. What tells the difference is the mount: a
//! deleted entry is missing from the same file system that had it, or beside other entries that were there before.

use crate::folder::Folder;
use std::collections::BTreeSet;
use std::path::Path;

/// `mount_point`: where the file system with the entry was mounted. `known`: all entries of this node that the cluster
/// knows. The error says why the entry may still exist.
pub fn check_deleted(
    folder: &Folder,
    mount_point: &str,
    known: &BTreeSet<&Path>,
) -> Result<(), String> {
    let path = folder.path.display();
    let entries = folder.entries.as_ref();
    let entries = entries
        .map_err(|problem| format!("cannot read {path}: {problem}; the objects are kept"))?;
    let has_known = entries
        .iter()
        .any(|entry| known.contains(entry.path.as_path()));
    if has_known {
        return Ok(());
    }
    if folder.mount_point.is_empty() {
        return Err(format!(
            "cannot find the file system of {path}; the objects are kept"
        ));
    }
    // Releases stored it with the kernel's escapes.
    if folder.mount_point.as_bytes() == coracle_host::mounts::unescape(mount_point.as_bytes()) {
        return Ok(());
    }
    Err(format!(
        "{path} was on the file system at {mount_point}, which is not mounted; the objects are kept"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::folder::Entry;

    #[test]
    fn only_the_folder_that_had_an_entry_can_lose_it() {
        let folder = |mount_point: &str, entries: Result<&[&str], &str>| Folder {
            path: "/m".into(),
            mount_point: mount_point.to_owned(),
            entries: match entries {
                Ok(names) => Ok(names
                    .iter()
                    .map(|name| Entry {
                        name: (*name).to_owned(),
                        path: Path::new("/m").join(name),
                        content: Ok(String::new()),
                        is_project_file: false,
                    })
                    .collect()),
                Err(problem) => Err(problem.to_owned()),
            },
        };
        let known = BTreeSet::from([Path::new("/m/a.yaml"), Path::new("/m/b.yaml")]);
        for (folder, is_deleted) in [
            // The card is mounted at /m.
            (folder("/m", Ok(&[])), true),
            (folder("/m", Ok(&["new.yaml"])), true),
            // It is not mounted.
            (folder("/", Ok(&[])), false),
            (folder("/", Ok(&["new.yaml"])), false),
            (folder("", Err("No such file or directory")), false),
            (folder("/m", Err("Input/output error")), false),
            // The folder has moved to another file system.
            (folder("/", Ok(&["a.yaml"])), true),
        ] {
            let found = check_deleted(&folder, "/m", &known);
            assert_eq!(found.is_ok(), is_deleted, "{folder:?} {found:?}");
        }
    }

    #[test]
    fn an_unknown_mount_proves_nothing() {
        let folder = Folder {
            path: "/m".into(),
            mount_point: String::new(),
            entries: Ok(Vec::new()),
        };
        assert!(check_deleted(&folder, "", &BTreeSet::new()).is_err());
    }
}
