//! Takes over from the versions that kept a site's state on one server's disk and applied releases through a folder.
//!
//! Their files stay until another release is kept, so that an upgrade can still be rolled back. Then a fence takes
//! their place.

use super::error::SiteError;
use super::pod_specs::{is_job, job_outline};
use super::state::{Attempt, Nodes, Retry, State};
use super::store::{CONFIG_MAPS, Stored, get};
use super::{Site, inventory};
use crate::channel::Release;
use coracle_host::mirror;
use coracle_manifests::manifest::{Manifest, ObjectId, Progress};
use coracle_object::json_fields::{Fields, list};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::io;
use std::path::Path;

const STATE_FILE: &str = "releases/state.json";
const FOLDERS: [&str; 3] = ["releases/manifests", "releases/images", "releases/upgrades"];
/// As the serial of the last release that was tried, it makes an earlier version ignore all releases.
const FENCE_SERIAL: u64 = u64::MAX;
const FENCE_REASON: &str = "a newer version of Coracle has installed the site's release. The application is untouched, but this node takes no release until you upgrade it again";

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct StateFile {
    place: u8,
    channel_serial: u64,
    tried_serial: u64,
    good: Option<Release>,
    trial: Option<IgnoredAny>,
    undone: Option<(u64, String)>,
}

impl StateFile {
    /// `None`: it is missing or damaged.
    fn read(data_dir: &Path) -> io::Result<Option<StateFile>> {
        match mirror::read(&data_dir.join(STATE_FILE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound || mirror::is_damage(&error) => {
                Ok(None)
            }
            bytes => Ok(serde_json::from_slice(&bytes?)
                .inspect_err(|error| tracing::warn!("{STATE_FILE} is damaged: {error}"))
                .ok()),
        }
    }

    fn is_fence(&self) -> bool {
        self.tried_serial == FENCE_SERIAL
    }
}

/// What an earlier version has left.
pub struct Inheritance {
    file: Option<StateFile>,
    /// Of the release whose objects were applied last.
    number: u64,
    jobs: Vec<String>,
}

impl Inheritance {
    pub async fn read(site: &Site) -> Result<Inheritance, SiteError> {
        let file = StateFile::read(&site.data_dir)?.filter(|file| !file.is_fence());

        // Without this file, only the Jobs that still exist are recognised.
        let objects = file
            .as_ref()
            .and_then(|file| file.good.as_ref()?.objects().ok());
        let objects = objects.and_then(|file| std::fs::read(site.path(file)).ok());
        let objects: Value = objects
            .and_then(|bytes| serde_json::from_slice(&bytes).ok())
            .unwrap_or_default();
        let jobs = list(&objects, "/items")
            .iter()
            .filter(|object| is_job(&ObjectId::of(object)))
            .map(|job| job_outline(job, &[]))
            .collect();

        let marker = get(&site.client, &format!("{CONFIG_MAPS}/coracle-release"))
            .await?
            .unwrap_or_default();
        let number = marker
            .field(["data", "number"])
            .as_str()
            .and_then(|number| number.parse().ok());
        Ok(Inheritance {
            file,
            number: number.unwrap_or(0),
            jobs,
        })
    }

    pub fn apply(self, state: &mut State) {
        state.trial = None;
        state.remember_jobs(&self.jobs);
        let Some(file) = self.file else {
            state.running = None;
            state.inherited_number = Some(self.number);
            return;
        };

        state.has_kept_release = false;
        state.inherited_number = Some(0);
        state.random_wave = file.place.min(99) + 1;
        state.seen.serial = state.seen.serial.max(file.channel_serial);
        // Release 0 has only brought a binary.
        state.running = file
            .good
            .filter(|good| good.number > 0)
            .map(Attempt::inherited);
        state
            .kept
            .extend(state.running.as_ref().map(|running| running.release.serial));

        if file.trial.is_some() {
            state.distrust_objects();
        } else if let Some((number, reason)) = file.undone {
            state.fail(
                &Attempt::inherited(Release {
                    number,
                    serial: file.tried_serial,
                    ..Release::default()
                }),
                &reason,
                Retry::Never,
            );
        }
    }
}

pub fn was_follower(manifest: &Manifest, node: &str) -> bool {
    manifest
        .status
        .sources
        .iter()
        .any(|source| source.node == node)
}

/// Removes the Manifest's sources, which say that an earlier version follows.
pub async fn claim(site: &Site, manifest: &Manifest) -> Result<(), SiteError> {
    Ok(inventory::write(
        &site.client,
        &site.node,
        &manifest.status.objects,
        Progress::Done,
    )
    .await?)
}

/// Fails while a server of an earlier version follows the channel. Takes over from one that is lost.
pub async fn await_older_follower(
    site: &Site,
    stored: &mut Stored,
    nodes: &Nodes,
) -> Result<(), SiteError> {
    let manifest = inventory::read(&site.client).await?;
    let sources = &manifest.status.sources;
    if sources.is_empty() {
        return Ok(());
    }
    if let Some(source) = sources
        .iter()
        .find(|source| source.node != site.node && nodes.get(&source.node) == Some(&true))
    {
        return Err(SiteError::OlderFollower(source.node.clone()));
    }

    let inheritance = Inheritance {
        file: None,
        ..Inheritance::read(site).await?
    };
    stored.update(|state| inheritance.apply(state)).await?;
    claim(site, &manifest).await
}

/// Whether an earlier version on this server would be wrong about the release that runs.
pub fn needs_fence(state: &State, data_dir: &Path) -> io::Result<bool> {
    Ok(state.has_kept_release
        || state.running.is_some() && !data_dir.join(STATE_FILE).try_exists()?)
}

/// Makes an earlier version leave the application alone after a downgrade, and raise an alarm.
///
/// With its old state it would delete all newer workloads. Without a state it would try a release as
/// its first, and delete the application if that fails.
pub fn fence(data_dir: &Path) -> io::Result<()> {
    if StateFile::read(data_dir)?.is_some_and(|file| file.is_fence()) {
        return Ok(());
    }

    // The folders go first, because it would apply their objects and then delete them.
    for folder in FOLDERS {
        coracle_host::remove_if_present(data_dir.join(folder))?;
    }
    let directory = data_dir.join("releases");
    std::fs::create_dir_all(&directory)?;
    std::fs::File::open(directory)?.sync_all()?;

    let file = json!({"triedSerial": FENCE_SERIAL, "undone": [0, FENCE_REASON]});
    mirror::write(&data_dir.join(STATE_FILE), file.to_string().as_bytes())
}
