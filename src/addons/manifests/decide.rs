//! Decides what a server does about an entry: a pure function of what the server finds on its disk and what the cluster
//! knows.
//!
//! Several servers may have the same entry. The last edit wins, on whichever server it happened: a server applies its
//! content when that differs from what the same server had before, not because it differs from another's. So servers
//! with different files do not fight, and no clock is needed.

use crate::manifest::{Source, Status};

/// The state of an entry's path on a server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found<'a> {
    /// The checksum of its objects.
    Valid(&'a str),
    /// Why it cannot be used.
    Invalid(&'a str),
    /// The folder cannot be read or is not the one that had it, so nobody knows whether it still exists.
    Unknown(&'a str),
    Gone,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    Nothing,
    /// Write the status with this source.
    Record(Source),
    /// Apply the objects, and write that this source has them.
    Apply(Source),
    /// Write the status without this source.
    Forget,
    /// Remove the objects, then the Manifest.
    Remove,
}

/// A location on this node.
#[derive(Debug, Clone, Copy)]
pub struct Location<'a> {
    pub node: &'a str,
    pub path: &'a str,
    pub mount_point: &'a str,
}

/// `is_new`: this process has not applied the entry yet. It then applies the objects again, which repairs them and
/// writes nothing if they are as they should be. `is_member`: whether a node still belongs to the cluster.
pub fn decide(
    location: Location<'_>,
    found: Found<'_>,
    status: Option<&Status>,
    is_new: bool,
    is_member: impl Fn(&str) -> bool,
) -> Step {
    let own = status.and_then(|status| status.source(location.node, location.path));
    let source = |checksum: &str, problem: &str| Source {
        node: location.node.to_owned(),
        path: location.path.to_owned(),
        checksum: checksum.to_owned(),
        mount_point: location.mount_point.to_owned(),
        problem: problem.to_owned(),
    };
    let record = |new: Source| {
        if own == Some(&new) {
            Step::Nothing
        } else {
            Step::Record(new)
        }
    };
    let mut others = status
        .iter()
        .flat_map(|status| &status.sources)
        .filter(|source| !source.is_at(location.node, location.path) && is_member(&source.node));
    let before = own.map_or("", |own| own.checksum.as_str());
    match (found, status) {
        (Found::Valid(checksum), None) => Step::Apply(source(checksum, "")),
        (Found::Valid(checksum), Some(status)) => {
            let new = source(checksum, "");
            if status.checksum == checksum {
                // Another server continues its own work, if it still has the entry.
                let is_theirs =
                    status.node != location.node && others.any(|source| source.node == status.node);
                if is_new || !status.is_applied() && !is_theirs {
                    return Step::Apply(new);
                }
                return record(new);
            }
            let is_edited = !before.is_empty() && before != checksum;
            if is_edited || !others.any(|source| source.checksum == status.checksum) {
                return Step::Apply(new);
            }
            record(new)
        }
        (Found::Invalid(problem), _) => record(source(before, problem)),
        (Found::Unknown(problem), _) => match own {
            // Keeps the mount point, by which the folder is recognised later.
            Some(own) => record(Source {
                problem: problem.to_owned(),
                ..own.clone()
            }),
            None => Step::Nothing,
        },
        (Found::Gone, _) if own.is_none() => Step::Nothing,
        (Found::Gone, _) if others.next().is_some() => Step::Forget,
        (Found::Gone, _) => Step::Remove,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::Progress;

    const A: Location<'_> = Location {
        node: "a",
        path: "/m/web.yaml",
        mount_point: "/",
    };
    const B: Location<'_> = Location { node: "b", ..A };

    /// The new status if nothing else happens, and whether the objects are applied.
    fn run(location: Location<'_>, found: Found<'_>, status: &mut Option<Status>) -> &'static str {
        let step = decide(location, found, status.as_ref(), false, |node| {
            node != "lost"
        });
        let state = status.get_or_insert_default();
        match step {
            Step::Nothing => "nothing",
            Step::Record(source) => {
                state.set_source(source);
                "record"
            }
            Step::Apply(source) => {
                state.checksum.clone_from(&source.checksum);
                state.node.clone_from(&source.node);
                state.set_source(source);
                "apply"
            }
            Step::Forget => {
                state
                    .sources
                    .retain(|source| !source.is_at(location.node, location.path));
                "forget"
            }
            Step::Remove => {
                *status = None;
                "remove"
            }
        }
    }

    #[test]
    fn the_last_edit_wins_and_nobody_fights() {
        let mut status = None;
        for (location, found, want) in [
            (A, Found::Valid("1"), "apply"),
            (A, Found::Valid("1"), "nothing"),
            // A second server has the same file, then an edit.
            (B, Found::Valid("1"), "record"),
            (B, Found::Valid("2"), "apply"),
            (A, Found::Valid("1"), "nothing"),
            (B, Found::Valid("2"), "nothing"),
            // The first one gets the same edit, then a broken one, and is mended.
            (A, Found::Valid("2"), "record"),
            (A, Found::Invalid("line 1"), "record"),
            (A, Found::Invalid("line 1"), "nothing"),
            (A, Found::Valid("2"), "record"),
            (A, Found::Valid("3"), "apply"),
            // Without the latest content, the other one's counts.
            (A, Found::Gone, "forget"),
            (B, Found::Valid("2"), "apply"),
            (B, Found::Unknown("no folder"), "record"),
            (B, Found::Unknown("no folder"), "nothing"),
            (B, Found::Gone, "remove"),
            (B, Found::Gone, "nothing"),
        ] {
            let before = status.clone();
            assert_eq!(
                run(location, found, &mut status),
                want,
                "{found:?} {before:?}"
            );
        }
    }

    #[test]
    fn a_new_server_with_an_old_file_changes_nothing() {
        let mut status = None;
        run(A, Found::Valid("2"), &mut status);
        assert_eq!(run(B, Found::Valid("1"), &mut status), "record");
        assert_eq!(run(B, Found::Valid("1"), &mut status), "nothing");
        // A node that was removed from the cluster has no say.
        let lost = Location { node: "lost", ..A };
        let mut status = None;
        run(lost, Found::Valid("2"), &mut status);
        assert_eq!(run(B, Found::Valid("1"), &mut status), "apply");
        assert_eq!(run(B, Found::Gone, &mut status), "remove");
    }

    #[test]
    fn interrupted_work_continues() {
        let mut status = None;
        run(A, Found::Valid("1"), &mut status);
        let mut status = status.unwrap_or_default();
        let step = |location, status: &Status, is_new| {
            let step = decide(location, Found::Valid("1"), Some(status), is_new, |_| true);
            matches!(step, Step::Apply(_))
        };
        assert!(!step(A, &status, false) && step(A, &status, true));
        status.progress = Progress::Applying;
        assert!(step(A, &status, false) && !step(B, &status, false));
        status.progress = Progress::Done;
        status.errors.push("Pod x: no".to_owned());
        assert!(step(A, &status, false));
    }
}
