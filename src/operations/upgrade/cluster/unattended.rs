//! Upgrades the cluster to newer binaries that somebody puts into a folder of a server, or that a release brings.

use super::progress::{NodeState, Progress, State};
use super::{ClusterError, ClusterUpgrade};
use crate::stamp::own_version;
use coracle_binary::Binary;
use coracle_binary::ReadError;
use coracle_client::Client;
use coracle_host::folder_watch::Watch;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, sleep_until};

/// A node on trial with a new binary stops soon after it became Ready, and must not start anything.
const TRIAL: Duration = Duration::from_secs(20);
/// No file may change for so long: a large one takes a while to copy.
const SETTLE: Duration = Duration::from_secs(2);
const SETTLE_MAX: Duration = Duration::from_mins(10);
/// Pause before nodes that were offline are looked for, or after an error.
pub const RETRY: Duration = Duration::from_mins(5);
/// Time for a node to become Ready: as for the command.
const READY_TIMEOUT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone)]
pub struct UpgraderSettings {
    pub folders: Vec<PathBuf>,
    pub data_dir: PathBuf,
    /// This server's name.
    pub node: String,
}

#[derive(Debug, thiserror::Error)]
pub enum UnattendedError {
    /// The binary is not tried on this node again. `message` is the node's line in the progress.
    #[error("{node}: {message}")]
    Failed {
        node: String,
        message: String,
        others_wait: bool,
    },
    #[error("some nodes are offline, or the servers need them")]
    NodesWait,
    #[error(transparent)]
    Binary(#[from] ReadError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
}

/// Runs one upgrade at a time, to the newest binaries of all sources. One that is interrupted continues at the next start.
pub struct Upgrader {
    settings: UpgraderSettings,
    client: Client,
    not_before: Instant,
    sources: Mutex<Sources>,
}

#[derive(Default)]
struct Sources {
    in_folders: Files,
    offered: Vec<Binary>,
}

impl Upgrader {
    pub fn new(settings: UpgraderSettings, client: Client) -> Upgrader {
        Upgrader {
            settings,
            client,
            not_before: Instant::now() + TRIAL,
            sources: Mutex::default(),
        }
    }

    /// Upgrades all nodes to these binaries, unless they or the folders have newer ones. They replace those of the last call. After an error,
    /// call it again to continue.
    pub async fn upgrade_to(&self, paths: &[PathBuf]) -> Result<(), UnattendedError> {
        // Locked first, so that after a start the folders' binaries are not taken for the only ones.
        let mut sources = self.sources.lock().await;
        sources
            .offered
            .retain(|binary| paths.contains(&binary.path));
        if paths.is_empty() {
            return Ok(());
        }
        sleep_until(self.not_before).await;

        for path in paths {
            if !sources.offered.iter().any(|binary| binary.path == *path) {
                sources.offered.push(Binary::load(path).await?);
            }
        }
        self.upgrade(&mut sources).await
    }

    /// Never returns.
    pub async fn follow_folders(&self) {
        sleep_until(self.not_before).await;
        let mut watch = Watch::new();
        loop {
            let is_watched = watch.set(directories(&self.settings.folders));
            let result = self.upgrade(&mut *self.sources.lock().await).await;
            let is_done = match result {
                Ok(()) => true,
                Err(UnattendedError::Failed { others_wait, .. }) => !others_wait,
                Err(UnattendedError::NodesWait) => false,
                Err(error) => {
                    tracing::warn!("cannot upgrade the cluster: {error}; trying again later");
                    false
                }
            };

            if !is_watched {
                continue;
            }
            tokio::select! {
                () = watch.changed() => watch.settled(SETTLE, SETTLE_MAX).await,
                () = sleep(RETRY), if !is_done => {}
            }
        }
    }

    async fn upgrade(&self, sources: &mut Sources) -> Result<(), UnattendedError> {
        let known = std::mem::take(&mut sources.in_folders);
        sources.in_folders = read_folders(&self.settings.folders, known).await;
        let binaries = newest(
            sources
                .in_folders
                .values()
                .flatten()
                .chain(&sources.offered),
        );
        if binaries.is_empty() {
            return Ok(());
        }

        let upgrade = ClusterUpgrade {
            client: self.client.clone(),
            data_dir: self.settings.data_dir.clone(),
            node: self.settings.node.clone(),
            installed: own_version(),
            binaries,
            timeout: READY_TIMEOUT,
            keep_results: true,
            report: &|line| tracing::info!("upgrade of the cluster: {line}"),
        };
        Box::pin(run_if_due(&upgrade))
            .await?
            .map_or(Ok(()), result_of)
    }
}

/// Each folder, or the directory above that it will appear in.
fn directories(folders: &[PathBuf]) -> BTreeSet<PathBuf> {
    let existing = |folder: &PathBuf| {
        let above = folder.ancestors().find(|directory| directory.is_dir());
        above.map(Path::to_owned)
    };
    folders.iter().filter_map(existing).collect()
}

/// A file's identity, which changes with its content.
type FileStamp = (PathBuf, u64, u64, i64, i64);
/// The binaries in the folders; `None`: the file is no coracle.
type Files = BTreeMap<FileStamp, Option<Binary>>;

/// Reads new files only.
async fn read_folders(folders: &[PathBuf], known: Files) -> Files {
    let folders = folders.to_vec();
    let reading = move || {
        let entries = folders.iter().filter_map(|folder| folder.read_dir().ok());
        let paths = entries.flatten().flatten().map(|entry| entry.path());
        let files = paths.filter_map(|path| {
            let data = path.metadata().ok()?;
            let hidden = path.file_name()?.as_encoded_bytes().starts_with(b".");
            (data.is_file() && !hidden).then(|| stamp(path, &data))
        });
        let binaries = files.map(|file| {
            let binary = known.get(&file).cloned().unwrap_or_else(|| {
                let read = Binary::read(&file.0);
                read.inspect_err(|error| tracing::warn!("cannot upgrade to it: {error:#}"))
                    .ok()
            });
            (file, binary)
        });
        binaries.collect()
    };
    tokio::task::spawn_blocking(reading)
        .await
        .unwrap_or_default()
}

fn stamp(path: PathBuf, data: &Metadata) -> FileStamp {
    (
        path,
        data.ino(),
        data.len(),
        data.mtime(),
        data.mtime_nsec(),
    )
}

/// The newest binary for each architecture. Of the two builds for `arm`, that for ARMv6 runs on more nodes.
fn newest<'b>(binaries: impl Iterator<Item = &'b Binary>) -> Vec<Binary> {
    let mut newest: BTreeMap<&str, &Binary> = BTreeMap::new();
    for binary in binaries {
        let best = newest.entry(binary.architecture).or_insert(binary);
        if (&binary.version, binary.is_armv6) > (&best.version, best.is_armv6) {
            *best = binary;
        }
    }
    newest.into_values().cloned().collect()
}

/// Upgrades the cluster if necessary. Returns the progress with these binaries, if there is any.
async fn run_if_due(upgrade: &ClusterUpgrade<'_>) -> Result<Option<Progress>, ClusterError> {
    let stored = upgrade.read_progress().await?;
    let new = Progress::new(&upgrade.binaries, false);
    let is_newer = upgrade
        .binaries
        .iter()
        .any(|binary| binary.version > upgrade.installed);

    let is_due = match next_action(&new, is_newer, stored.as_ref()) {
        Action::Nothing => false,
        Action::Upgrade => true,
        Action::UpgradeReturned(offline) => {
            let nodes = upgrade.nodes().await?;
            nodes
                .iter()
                .any(|node| node.ready && offline.contains(&node.name))
        }
    };
    if !is_due {
        return Ok(stored.filter(|stored| stored.binaries == new.binaries));
    }

    let progress = upgrade.run().await?;
    if !progress.why.is_empty() {
        tracing::warn!("stopped the upgrade of the cluster: {}", progress.why);
    }
    Ok(Some(progress))
}

fn result_of(progress: Progress) -> Result<(), UnattendedError> {
    let others_wait = next_action(&progress, false, Some(&progress)) != Action::Nothing;
    let mut nodes = progress.nodes.into_iter();
    match nodes.find(|(_, result)| result.state == NodeState::Failed) {
        Some((node, result)) => Err(UnattendedError::Failed {
            node,
            message: result.message,
            others_wait,
        }),
        None if others_wait => Err(UnattendedError::NodesWait),
        None => Ok(()),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum Action {
    Nothing,
    Upgrade,
    /// If one of these nodes is back.
    UpgradeReturned(Vec<String>),
}

/// The decision about the binaries of `new`. Those that were tried are not tried again, also if somebody went back to an
/// older one.
fn next_action(new: &Progress, is_newer: bool, stored: Option<&Progress>) -> Action {
    match stored {
        Some(stored) if stored.binaries == new.binaries => match stored.state {
            State::Running => Action::Upgrade,
            // A server was away, which says nothing about the binary.
            State::Stopped if stored.count(NodeState::Needed) > 0 => Action::Upgrade,
            State::Stopped => Action::Nothing,
            State::Finished => {
                let nodes = stored.nodes.iter();
                let offline = nodes.filter(|(_, node)| node.state == NodeState::Offline);
                let offline: Vec<String> = offline.map(|(name, _)| name.clone()).collect();
                if offline.is_empty() {
                    Action::Nothing
                } else {
                    Action::UpgradeReturned(offline)
                }
            }
        },
        stored => {
            let is_tried = |digest| stored.is_some_and(|stored| stored.tried.contains(digest));
            if is_newer && !new.tried.iter().all(is_tried) {
                Action::Upgrade
            } else {
                Action::Nothing
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_binary::Version;

    fn binary(architecture: &'static str, version: &str, digest: &str) -> Binary {
        Binary {
            path: PathBuf::new(),
            architecture,
            is_armv6: false,
            version: Version::parse(version).unwrap(),
            digest: digest.to_owned(),
            bytes: 1,
        }
    }

    #[test]
    fn the_newest_binary_of_each_architecture_counts() {
        let all = [
            binary("arm", "1.1.0+2", "a"),
            binary("arm", "1.1.0+3", "armv7"),
            Binary {
                is_armv6: true,
                ..binary("arm", "1.1.0+3", "b")
            },
            binary("arm", "1.1.0+1", "c"),
            binary("arm64", "1.1.0+1", "d"),
        ];
        let newest = newest(all.iter());
        let digests: Vec<&str> = newest.iter().map(|binary| binary.digest.as_str()).collect();
        assert_eq!(digests, ["b", "d"]);
    }

    #[test]
    fn a_binary_is_tried_once() {
        let new = Progress::new(&[binary("arm", "1.2.0+", "a")], false);
        let stored = |digest: &str, state, node: Option<NodeState>| {
            let mut stored = Progress::new(&[binary("arm", "1.2.0+", digest)], false);
            stored.state = state;
            if let Some(state) = node {
                stored.set("n", state, "");
            }
            Some(stored)
        };
        let mut went_back = stored("b", State::Finished, None);
        let tried = went_back.iter_mut().map(|stored| &mut stored.tried);
        tried.for_each(|tried| tried.push("a".to_owned()));
        let returned = || Action::UpgradeReturned(vec!["n".to_owned()]);
        for (is_newer, stored, expected) in [
            (true, None, Action::Upgrade),
            (false, None, Action::Nothing),
            (true, stored("b", State::Stopped, None), Action::Upgrade),
            (true, stored("a", State::Stopped, None), Action::Nothing),
            (true, went_back, Action::Nothing),
            (
                true,
                stored("a", State::Stopped, Some(NodeState::Needed)),
                Action::Upgrade,
            ),
            // This server was upgraded before the others.
            (false, stored("a", State::Running, None), Action::Upgrade),
            (
                true,
                stored("a", State::Finished, Some(NodeState::Failed)),
                Action::Nothing,
            ),
            (
                true,
                stored("a", State::Finished, Some(NodeState::Offline)),
                returned(),
            ),
        ] {
            let action = next_action(&new, is_newer, stored.as_ref());
            assert_eq!(action, expected, "{is_newer} {stored:?}");
        }
    }

    #[tokio::test]
    async fn files_that_are_no_coracle_are_left_out() {
        let dir = tempfile::tempdir().unwrap();
        let folder = dir.path().join("upgrades");
        assert_eq!(
            directories(std::slice::from_ref(&folder)),
            [dir.path().to_owned()].into()
        );
        std::fs::create_dir(&folder).unwrap();
        assert_eq!(
            directories(std::slice::from_ref(&folder)),
            [folder.clone()].into()
        );
        std::fs::write(folder.join("README"), "x").unwrap();
        std::fs::write(folder.join(".coracle.tmp"), "x").unwrap();
        let files = read_folders(&[folder], BTreeMap::new()).await;
        assert!(files.len() == 1 && files.values().all(Option::is_none));
    }
}
