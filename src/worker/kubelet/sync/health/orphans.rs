//! Finds directories of local claims that no volume owns, as after the restore of an older snapshot.

use crate::volumes::claim_directory::claim_of_directory;
use crate::volumes::recreation::loss_note;
use coracle_node_health::host_problems::HostProblem;
use std::collections::HashSet;
use std::ffi::OsStr;
use std::io;
use std::path::{Path, PathBuf};

const NAMED_MAX: usize = 5;

/// Blocks. Leaves out empty directories, because a directory is made before its volume.
pub fn find(storage: &Path, owned: &[PathBuf]) -> io::Result<Vec<PathBuf>> {
    let entries = match storage.read_dir() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    // By name, because a volume's path may lead here through a link.
    let owned_names: HashSet<&OsStr> = owned.iter().flatten().collect();
    let mut orphans = Vec::new();
    for entry in entries {
        let entry = entry?;
        let path = entry.path();
        if !owned_names.contains(entry.file_name().as_os_str())
            && claim_of_directory(&path).is_some()
            && entry.file_type()?.is_dir()
            && path.read_dir()?.next().is_some()
        {
            orphans.push(path);
        }
    }
    orphans.sort();
    Ok(orphans)
}

fn list(directories: &[PathBuf]) -> String {
    let mut names: Vec<String> = directories
        .iter()
        .take(NAMED_MAX)
        .map(|path| path.display().to_string())
        .collect();
    names.extend((directories.len() > NAMED_MAX).then(|| "and more".to_owned()));
    names.join(", ")
}

/// Moves the orphans that belonged to a claim of the same name into the problem of the `lost` directory.
pub fn offer(lost: &Path, orphans: &mut Vec<PathBuf>, problem: HostProblem) -> HostProblem {
    let candidates: Vec<PathBuf> = orphans
        .extract_if(.., |orphan| {
            claim_of_directory(orphan) == claim_of_directory(lost)
        })
        .collect();
    let Some((first, note)) = candidates.first().zip(loss_note(lost)) else {
        return problem;
    };

    let lost = lost.display();
    HostProblem {
        predicate: format!(
            "{}; but a claim of the same name has left data in {}",
            problem.predicate,
            list(&candidates)
        ),
        remedy: format!(
            "to use that data, run `d={lost}; (test ! -e $d || mv -T $d $d.old) && mv -T {} $d && rm -f {}` as root on that \
             node, and delete the claim's pods; or {}",
            first.display(),
            note.display(),
            problem.remedy
        ),
        ..problem
    }
}

pub fn problem(orphans: &[PathBuf]) -> Option<HostProblem> {
    (!orphans.is_empty()).then(|| HostProblem {
        predicate: format!(
            "has data of local claims that no volume owns: {}",
            list(orphans)
        ),
        remedy: "copy what you need, and remove these directories".to_owned(),
        is_urgent: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_of_a_claim_with_the_same_name_is_offered() {
        let root = tempfile::tempdir().unwrap();
        let at = |name: &str| root.path().join("storage").join(name);
        for name in [
            "pvc-2_n_next-volume-c/db",
            "pvc-3_n_other/db",
            "pvc-4_n_c/db",
            "pvc-5_n_c",
            "lost+found/x",
        ] {
            std::fs::create_dir_all(at(name)).unwrap();
        }

        let mut orphans = find(&at(""), &[at("pvc-4_n_c")]).unwrap();
        let offered = offer(&at("pvc-1_n_c"), &mut orphans, HostProblem::default());
        assert!(offered.predicate.ends_with("pvc-2_n_next-volume-c"));
        assert_eq!(orphans, [at("pvc-3_n_other")]);
    }
}
