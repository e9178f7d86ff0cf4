//! The site's side: visits the channel, gets a new release, tries it, and keeps or undoes it.

use crate::channel::{Channel, PublicKey, Release, Role};
use crate::download::{Download, Window};
use crate::holds::Holds;
use crate::judge::{ENTRY, judge};
use crate::prepare::{PrepareError, prepare};
use crate::source::Source;
use crate::upgrade::upgrade_nodes;
use anyhow::{Context, ensure};
use coracle_client::Client;
use coracle_client::outside::Trust;
use coracle_containment::host_problems::{self, HostProblem};
use coracle_containment::spawn_blocking;
use coracle_host::back_off::exponential;
use coracle_image::Keyring;
use coracle_image_archives::ImageArchives;
use coracle_upgrade::cluster::Upgrader;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::watch;
use tokio::time::sleep;

/// The code of the problem that a site has after it went back.
pub const UNDONE: &str = "ReleaseUndone";
const REFUSED: &str = "ReleaseRefused";
const WAITS: &str = "ReleaseWaits";
const HELD: &str = "ReleaseHeld";
const HOLD_POLL_SECONDS: u64 = 2;
/// How often the length of a hold is saved, so that a site which is off each night reaches the alarm too.
const HOLD_SAVE_SECONDS: u64 = 600;
const RETRY_MIN: Duration = Duration::from_secs(2);
/// A release during whose trial the node starts this often may be the cause.
const STARTS_MAX: u32 = 3;
/// Each import that fails on a full disk wears the SD card.
const IMPORT_RETRY_MAX: Duration = Duration::from_mins(30);

#[derive(Debug, Clone)]
pub struct Settings {
    pub source: Source,
    /// For a web server.
    pub trust: Trust,
    /// A hold of this length is an alarm.
    pub hold_alarm: Duration,
    pub keys: Vec<PublicKey>,
    /// From 0 to 99: the site takes releases with a higher share. `None`: chosen at random, once.
    pub place: Option<u8>,
    pub interval: Duration,
    pub bytes_per_second: Option<u64>,
    pub window: Option<Window>,
}

#[derive(Debug, Clone)]
pub struct Folders {
    pub manifests: PathBuf,
    /// Named by their content.
    files: PathBuf,
    state: PathBuf,
}

/// The directory of the downloaded files.
pub fn files_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("releases/files")
}

impl Folders {
    pub fn create(data_dir: &Path) -> io::Result<Folders> {
        let folders = Folders {
            manifests: data_dir.join("releases/manifests"),
            files: files_dir(data_dir),
            state: data_dir.join("releases/state.json"),
        };
        fs::create_dir_all(&folders.manifests)?;
        fs::create_dir_all(&folders.files)?;
        Ok(folders)
    }

    /// Earlier versions have two folders of symbolic links to the files. They make them again from the state.
    fn remove_links(&self) -> io::Result<()> {
        for name in ["images", "upgrades"] {
            let folder = self.files.with_file_name(name);
            if folder.try_exists()? {
                retain(&folder, |_| false)?;
                fs::remove_dir(folder)?;
            }
        }
        Ok(())
    }

    fn paths<'r>(
        &self,
        releases: impl IntoIterator<Item = &'r Release>,
        is_wanted: fn(&Role) -> bool,
    ) -> BTreeSet<PathBuf> {
        let files = releases.into_iter().flat_map(|release| &release.files);
        files
            .filter(|file| is_wanted(&file.role))
            .map(|file| self.files.join(file.content.name()))
            .collect()
    }

    /// Returns the checksum of the objects.
    fn apply(&self, release: Option<&Release>) -> Result<String, anyhow::Error> {
        let path = self.manifests.join(ENTRY);
        let Some(release) = release else {
            coracle_host::remove_if_present(path)?;
            return Ok(String::new());
        };
        let blob = &release.objects()?.content;
        if crate::files::describe(&path).ok().as_ref() != Some(blob) {
            ensure!(
                crate::files::is_intact(&self.files, blob),
                "the objects of release {} are damaged",
                release.number
            );
            coracle_host::replace_durably(&path, &fs::read(self.files.join(blob.name()))?)?;
        }
        coracle_manifests::checksum_of(&path)
    }
}

fn retain(folder: &Path, keep: impl Fn(&PathBuf) -> bool) -> io::Result<()> {
    fs::read_dir(folder)?.try_for_each(|entry| {
        entry.map(|entry| entry.path()).and_then(|path| {
            if keep(&path) {
                Ok(())
            } else {
                fs::remove_file(path)
            }
        })
    })
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct State {
    place: u8,
    /// Of the newest channel that was seen, and of the newest release that was tried.
    channel_serial: u64,
    tried_serial: u64,
    good: Option<Release>,
    /// With the number of starts since it began.
    trial: Option<(Release, u32)>,
    /// The number of the last release, if it was undone, and why.
    undone: Option<(u64, String)>,
    /// How long Leases have held releases back since the last trial.
    held_seconds: u64,
}

struct Follower {
    settings: Settings,
    folders: Folders,
    client: Client,
    archives: Arc<ImageArchives>,
    /// Those of the good release.
    binaries: watch::Sender<Vec<PathBuf>>,
    is_new: bool,
}

pub fn report(code: &'static str, predicate: String, remedy: &str) {
    host_problems::set(
        code,
        HostProblem {
            predicate,
            remedy: remedy.to_owned(),
            is_urgent: code != WAITS,
        },
    );
}

/// Never returns.
pub async fn follow(
    settings: Settings,
    folders: Folders,
    client: Client,
    archives: Arc<ImageArchives>,
    upgrader: Arc<Upgrader>,
) {
    if let Err(error) = folders.remove_links() {
        tracing::warn!(
            "cannot remove the links that an earlier version made for releases: {error}"
        );
    }

    let (binaries, to_install) = watch::channel(Vec::new());
    let follower = Follower {
        settings,
        folders,
        client,
        archives,
        binaries,
        is_new: true,
    };
    tokio::join!(
        Box::pin(follow_channel(follower)),
        Box::pin(upgrade_nodes(&upgrader, to_install))
    );
}

async fn follow_channel(mut follower: Follower) {
    let mut failures = 0;
    loop {
        let interval = follower.settings.interval;
        match follower.step().await {
            Ok(has_more) => {
                host_problems::clear(WAITS);
                host_problems::clear(HELD);
                failures = 0;
                sleep(if has_more { Duration::ZERO } else { interval }).await;
            }
            Err(error) => {
                report(
                    WAITS,
                    format!("cannot follow its release channel: {error:#}"),
                    "it runs the release that it has, and tries again",
                );
                let longest = if error.is::<PrepareError>() {
                    interval.max(IMPORT_RETRY_MAX)
                } else {
                    interval
                };
                sleep(exponential(RETRY_MIN, failures, longest)).await;
                failures += 1;
            }
        }
    }
}

impl Follower {
    fn save(&self, state: &State) -> io::Result<()> {
        coracle_host::mirror::write(&self.folders.state, &serde_json::to_vec(state)?)
    }

    async fn apply(&self, state: &State) -> Result<String, anyhow::Error> {
        let (folders, state) = (self.folders.clone(), state.clone());
        spawn_blocking(move || {
            folders.apply(
                state
                    .trial
                    .as_ref()
                    .map(|(release, _)| release)
                    .or(state.good.as_ref()),
            )
        })
        .await?
    }

    /// Returns whether the next step is due at once.
    async fn step(&mut self) -> Result<bool, anyhow::Error> {
        let mut state: State = match coracle_host::mirror::read(&self.folders.state) {
            Err(error)
                if error.kind() == io::ErrorKind::NotFound
                    && !self.folders.manifests.join(ENTRY).try_exists()? =>
            {
                let random: [u8; 4] = ring::rand::generate(&ring::rand::SystemRandom::new())
                    .ok()
                    .context("there are no random numbers")?
                    .expose();
                State {
                    place: (u32::from_le_bytes(random) % 100) as u8,
                    ..State::default()
                }
            }
            text => serde_json::from_slice(
                &text.with_context(|| self.folders.state.display().to_string())?,
            )?,
        };
        let is_new = std::mem::take(&mut self.is_new);
        if is_new {
            let binaries = self
                .folders
                .paths(&state.good, |role| matches!(role, Role::Binary(_)));
            self.binaries.send_replace(binaries.into_iter().collect());
            self.keep_images(&state, state.trial.as_ref().map(|(release, _)| release))
                .await?;
        }

        if let Some((release, starts)) = &mut state.trial {
            *starts += u32::from(is_new);
            let (release, starts) = (release.clone(), *starts);
            self.save(&state)?;
            let verdict = match self.apply(&state).await {
                Ok(_) if starts >= STARTS_MAX => Err(format!(
                    "this node has started {starts} times during its trial"
                )),
                Ok(checksum) => judge(&self.client, &release, &checksum).await,
                Err(error) => Err(format!("{error:#}")),
            };
            self.end_trial(state, release, verdict.err())?;
            return Ok(true);
        }
        let checksum = self.apply(&state).await?;
        match &state.undone {
            Some((number, why)) => {
                let back = state.good.as_ref().map_or_else(
                    || "no release".to_owned(),
                    |good| format!("release {}", good.number),
                );
                report(
                    UNDONE,
                    format!("has undone release {number} and is back at {back}, because {why}"),
                    "publish a mended release",
                );
                // Judging also replaces the pods that would not go back by themselves.
                if let Some(good) = state.good.as_ref().filter(|_| is_new) {
                    let _ = judge(
                        &self.client,
                        &Release {
                            stable_for_seconds: 0,
                            ..good.clone()
                        },
                        &checksum,
                    )
                    .await;
                }
            }
            None => host_problems::clear(UNDONE),
        }
        self.get_next(state).await
    }

    /// Keeps the images of the good release and of `next`, and leaves those of other releases to garbage collection.
    async fn keep_images(
        &self,
        state: &State,
        next: Option<&Release>,
    ) -> Result<(), tokio::task::JoinError> {
        let paths = self.folders.paths(state.good.iter().chain(next), |role| {
            matches!(role, Role::Image(_))
        });
        let archives = self.archives.clone();
        spawn_blocking(move || archives.set_requested(paths)).await
    }

    /// Makes `release` the good one, or records why it is undone. The next step acts on that.
    fn end_trial(
        &mut self,
        mut state: State,
        release: Release,
        failure: Option<String>,
    ) -> io::Result<()> {
        state.trial = None;
        state.tried_serial = release.serial;
        state.undone = failure.map(|why| (release.number, why));
        if state.undone.is_none() {
            tracing::info!("release {} is ready", release.number);
            state.good = Some(release);
        }
        self.save(&state)?;
        self.is_new = true;

        let needed = self.folders.paths(&state.good, |_| true);
        retain(&self.folders.files, |path| needed.contains(path))
    }

    /// Waits until no Lease holds `release` back.
    async fn await_holds(&self, state: &mut State, release: &Release) -> Result<(), anyhow::Error> {
        let objects = |release: &Release| -> Result<serde_json::Value, anyhow::Error> {
            let path = self.folders.files.join(release.objects()?.content.name());
            Ok(serde_json::from_slice(&fs::read(path)?)?)
        };
        let lists: Result<Vec<_>, _> = state.good.iter().chain([release]).map(objects).collect();
        let mut holds = Holds::new(&lists?);

        while let Some(lease) = holds.holder(&self.client).await? {
            let predicate = format!(
                "holds back release {} for the Lease {lease}",
                release.number
            );
            if state.held_seconds < self.settings.hold_alarm.as_secs() {
                report(WAITS, predicate, "wait, or delete the Lease");
            } else {
                host_problems::clear(WAITS);
                report(
                    HELD,
                    predicate,
                    "this has lasted longer than --release-hold-alarm: stop its holder, and delete the Lease",
                );
            }

            sleep(Duration::from_secs(HOLD_POLL_SECONDS)).await;
            state.held_seconds += HOLD_POLL_SECONDS;
            if state.held_seconds.is_multiple_of(HOLD_SAVE_SECONDS) {
                self.save(state)?;
            }
        }
        Ok(())
    }

    /// Returns whether the next step is due at once.
    async fn get_next(&mut self, mut state: State) -> Result<bool, anyhow::Error> {
        let Settings {
            source,
            trust,
            keys,
            place,
            bytes_per_second,
            window,
            ..
        } = &self.settings.clone();
        let images = self.archives.images().clone();
        let Some((visit, index)) = source.visit(&images, trust).await? else {
            host_problems::clear(REFUSED);
            return Ok(false);
        };
        let Some(channel) = Channel::verify(&index, keys)? else {
            report(
                REFUSED,
                "refuses its release channel, because none of its keys has signed it".to_owned(),
                "check who has changed the channel, and --release-key",
            );
            return Ok(false);
        };
        host_problems::clear(REFUSED);
        ensure!(
            channel.serial >= state.channel_serial,
            "it is older than one that this site has seen"
        );
        if std::mem::replace(&mut state.channel_serial, channel.serial) < channel.serial {
            self.save(&state)?;
        }
        let Some(release) = channel
            .release_for(place.unwrap_or(state.place))
            .filter(|release| release.serial > state.tried_serial)
        else {
            return Ok(false);
        };
        let download = Download {
            visit: &visit,
            directory: &self.folders.files,
            bytes_per_second: *bytes_per_second,
            window: *window,
        };
        for file in release
            .files
            .iter()
            .chain(state.good.as_ref().map(Release::objects).transpose()?)
        {
            download
                .ensure(file)
                .await
                .with_context(|| format!("release {}", release.number))?;
        }

        match prepare(release, &self.folders.files, &self.archives).await {
            Err(error) if error.is_permanent() => {
                self.end_trial(state, release.clone(), Some(error.to_string()))?;
                return Ok(true);
            }
            result => result?,
        }
        self.keep_images(&state, Some(release)).await?;

        for name in &release.pulled_images {
            if images.find(name)?.is_none() {
                download.await_window().await;
                Box::pin(images.pull(name, &Keyring::default(), &|_| {})).await?;
            }
        }
        self.await_holds(&mut state, release).await?;
        // All of that may have taken days.
        if source
            .visit(&images, trust)
            .await?
            .is_none_or(|(_, now)| now != index)
        {
            return Ok(true);
        }
        tracing::info!("trying release {}", release.number);
        state.held_seconds = 0;
        (state.tried_serial, state.trial) = (release.serial, Some((release.clone(), 0)));
        self.save(&state)?;
        Ok(true)
    }
}
