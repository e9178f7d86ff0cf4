//! Takes over from 0.1.0, which kept a site's state on one server's disk and applied releases through a folder.

use crate::site::state::{Attempt, Nodes, Retry, State};
use crate::site::store::Stored;
use crate::site::{Site, SiteError, inventory};
use coracle_channel::channel::{Channel, Release};
use coracle_channel::pod_specs::{is_job, job_outline};
use coracle_channel::site_objects::{CONFIG_MAPS, get};
use coracle_host::mirror;
use coracle_manifests::manifest::{Manifest, ObjectId, Progress};
use coracle_object::json_fields::{Fields, list};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::io;
use std::path::Path;

const STATE_FILE: &str = "releases/state.json";
const FOLDERS: [&str; 3] = ["releases/manifests", "releases/images", "releases/upgrades"];
/// With this as the last serial that was tried, 0.2.0 to 0.4.0 have marked the file as outdated.
const FENCE_SERIAL: u64 = u64::MAX;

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

/// What 0.1.0 has left.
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

/// Removes the Manifest's sources, which name the server that has the state on its disk.
pub async fn claim(site: &Site, manifest: &Manifest) -> Result<(), SiteError> {
    Ok(inventory::write(
        &site.client,
        &site.node,
        &manifest.status.objects,
        Progress::Done,
    )
    .await?)
}

/// Fails until the server with the state on its disk has stored it in the cluster. Takes over from one that is lost.
pub async fn await_former_follower(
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
        return Err(SiteError::FormerFollower(source.node.clone()));
    }

    let inheritance = Inheritance {
        file: None,
        ..Inheritance::read(site).await?
    };
    stored.update(|state| inheritance.apply(state)).await?;
    claim(site, &manifest).await
}

/// Finds the inherited releases in the channel, when that is read for the first time.
pub fn complete(state: &mut State, channel: &Channel) {
    let Some(number) = state.inherited_number.take() else {
        return;
    };

    let listed = |number: u64| {
        channel
            .releases
            .iter()
            .rfind(|release| release.number == number)
    };
    // 0.1.0 has read a view of the channel that has serials of its own.
    for failure in &mut state.failures {
        failure.serial = listed(failure.number).map_or(failure.serial, |release| release.serial);
    }
    match &mut state.running {
        Some(Attempt { release, .. }) => {
            if let Some(original) = original(channel, release) {
                release.serial = original.serial;
                release.number = original.number;
            }
        }
        None => state.running = listed(number).cloned().map(Attempt::inherited),
    }

    // Any of the older ones may have run.
    let running = state.running_serial();
    state.kept.extend(
        channel
            .releases
            .iter()
            .map(|release| release.serial)
            .filter(|serial| *serial <= running),
    );
}

/// The release of which that view has made this copy.
fn original<'a>(channel: &'a Channel, copy: &Release) -> Option<&'a Release> {
    let objects = &copy.objects().ok()?.content;
    channel.releases.iter().find(|release| {
        release.number == copy.number
            && release.objects().is_ok_and(|file| file.content == *objects)
    })
}

/// For a site that has kept another release. The inherited one needs its images until then.
pub fn remove_files(data_dir: &Path) -> io::Result<()> {
    for folder in FOLDERS {
        coracle_host::remove_if_present(data_dir.join(folder))?;
    }
    mirror::remove(&data_dir.join(STATE_FILE))
}
