//! Finds the volumes without a name that a service takes from others. Those have started before it, so their directories exist.

use super::claim::Claim;
use super::{ClaimMount, Error};
use crate::volumes::{disk, if_found};
use coracle_records::compose_volumes::VolumesFrom;
use coracle_runtime::{is_in_kernel_file_system, normalize};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Far more than any image declares. A pod that mounts the whole claim could create any number.
const ENTRIES_MAX: usize = 1000;

/// Leaves out the paths at which the container has `mounted` something else.
pub fn mounts(
    claim: &Claim,
    sources: &[VolumesFrom],
    mounted: &[PathBuf],
) -> Result<Vec<ClaimMount>, Error> {
    let mut taken: BTreeSet<PathBuf> = mounted.iter().map(|target| normalize(target)).collect();
    let mut mounts = Vec::new();
    for source in sources {
        for name in directories(claim, Path::new(&source.directory))? {
            let Some(target) = source.target(&name).map(PathBuf::from) else {
                continue;
            };
            if !is_in_kernel_file_system(&target) && taken.insert(target.clone()) {
                mounts.push(ClaimMount {
                    sub_path: format!("{}/{name}", source.directory),
                    target,
                    is_read_only: source.is_read_only,
                });
            }
        }
    }
    Ok(mounts)
}

fn directories(claim: &Claim, path: &Path) -> Result<BTreeSet<String>, Error> {
    let full = claim.locate(path)?;
    let entries = if_found(fs::read_dir(&full)).map_err(disk("read", &full))?;

    let mut names = BTreeSet::new();
    for entry in entries.into_iter().flatten().take(ENTRIES_MAX) {
        let entry = entry.map_err(disk("read", &full))?;
        if entry.file_type().map_err(disk("read", &full))?.is_dir() {
            names.extend(entry.file_name().into_string());
        }
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_records::compose::anonymous_volume;

    #[test]
    fn the_first_volume_of_each_free_path_is_mounted() {
        let root = tempfile::tempdir().unwrap();
        for (directory, target) in [
            ("a", "/var/my-db/100%2D"),
            ("a", "/own"),
            ("a", "/../up"),
            ("b", "/var/my-db/100%2D"),
            ("b", "/log"),
        ] {
            fs::create_dir_all(root.path().join(anonymous_volume(directory, target))).unwrap();
        }
        let sources = ["a", "b", "none"].map(|directory| VolumesFrom {
            directory: directory.to_owned(),
            is_read_only: directory == "b",
        });

        let claim = Claim::lock(root.path()).unwrap();
        let found = mounts(&claim, &sources, &["/own/".into()]).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|mount| {
                (
                    &*mount.sub_path,
                    mount.target.to_str().unwrap(),
                    mount.is_read_only,
                )
            })
            .collect();
        assert_eq!(
            found,
            [
                ("a/var-my%2Ddb-100%252D", "/var/my-db/100%2D", false),
                ("b/log", "/log", true)
            ]
        );
    }
}
