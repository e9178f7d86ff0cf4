//! What a move has left for a person to look at. `coracle status` reports it until the files are removed.

use crate::if_found;
use coracle_node_health::host_problems::HostProblem;
use std::io;
use std::path::Path;

/// In the data directory: a file for each case, which completes the sentence "The node …".
const NOTES: &str = "move-notes";
/// In the data directory: the copies of claims that newer ones have replaced.
pub(crate) const OUTDATED: &str = "outdated";

pub fn add(data_dir: &Path, subject: &str, predicate: &str) -> io::Result<()> {
    tracing::warn!("this node {predicate}");
    let directory = data_dir.join(NOTES);
    std::fs::create_dir_all(&directory)?;
    coracle_host::replace_durably(&directory.join(subject), predicate.as_bytes())
}

/// Two places that may each have data which the other lacks.
pub fn conflict(data_dir: &Path) -> io::Result<Option<HostProblem>> {
    let directory = data_dir.join(NOTES);
    let entries = if_found(directory.read_dir())?.into_iter().flatten();
    let notes = entries.map(|entry| Ok(entry?.path()));
    let Some(first) = notes.collect::<io::Result<Vec<_>>>()?.into_iter().min() else {
        return Ok(None);
    };

    Ok(Some(HostProblem {
        predicate: String::from_utf8_lossy(&std::fs::read(&first)?).into_owned(),
        remedy: format!(
            "nothing was deleted; take what you need from the place that is not in use, and then remove {} on that node",
            first.display()
        ),
        is_urgent: true,
    }))
}

pub fn outdated_copies(data_dir: &Path) -> io::Result<Option<HostProblem>> {
    let directory = data_dir.join(OUTDATED);
    let first = if_found(directory.read_dir())?.and_then(|mut entries| entries.next());
    Ok(first.map(|_| HostProblem {
        predicate: "has taken newer data of claims from its previous data directory, and keeps their older copies".to_owned(),
        remedy: format!("if the applications have their data, remove {} on that node", directory.display()),
        is_urgent: false,
    }))
}
