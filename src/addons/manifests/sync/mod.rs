//! Keeps the cluster as the folders say. Each round compares everything, so it does not matter what was missed.

mod admission;
mod guards;
mod projects;
mod removal;
#[cfg(test)]
mod tests;

use crate::absence::check_deleted;
use crate::decide::{Found, Location, Step, decide};
use crate::folder::{Entry, Folder, Reader};
use crate::guard_handover::GuardHandover;
use crate::manifest::{self, COLLECTION, Manifest, ObjectId, Progress, Source, Status};
use crate::objects::{ObjectError, Objects};
use crate::order::is_route;
use admission::Admitted;
use coracle_client::back_off::BackOff;
use coracle_client::informer::{self, Event, Scope};
use coracle_client::{Client, ClientError, ListParams, encode_segment};
use coracle_compose::plan::is_planned;
use coracle_host::folder_watch::Watch;
use futures::StreamExt;
use futures::stream::BoxStream;
use http::Method;
use serde::de::IgnoredAny;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const JSON: &str = "application/json";
/// Programs often write several files, or one file in several steps.
const SETTLE: Duration = Duration::from_millis(300);
/// Longest wait for a folder in which files keep changing.
const SETTLE_MAX: Duration = Duration::from_secs(10);
/// For so long nothing may have changed in the folders before objects are removed, because some programs replace files
/// by removing them first.
const QUIET_BEFORE_REMOVAL: Duration = Duration::from_secs(2);
/// Pause after the first failure of an entry; it doubles each time.
const RETRY: Duration = Duration::from_millis(250);
/// Longest pause: how long an entry waits for a webhook that has become available.
const RETRY_MAX: Duration = Duration::from_mins(1);
/// Failures that are not reported, because objects of other entries may still be on their way.
const QUIET_FAILURES: u32 = 3;

#[derive(Debug, Clone)]
pub struct Settings {
    pub folders: Vec<PathBuf>,
    /// This node's name.
    pub node: String,
}

/// Runs until `stop`. Work that is interrupted continues at the next start.
pub async fn run(settings: Settings, client: Client, stop: CancellationToken) {
    let sync = Sync::new(settings, client);
    stop.run_until_cancelled(sync.run()).await;
}

pub struct Sync {
    settings: Settings,
    client: Client,
    /// All Manifests, by name.
    manifests: BTreeMap<String, Manifest>,
    /// Whether the API has the kind.
    has_kind: bool,
    /// The checksums that this process has applied.
    applied: BTreeMap<PathBuf, String>,
    failures: BTreeMap<String, Failure>,
    /// The checksums of the valid entries in the folders.
    found: BTreeMap<PathBuf, String>,
    /// When the next round is due even if nothing changes.
    next: Option<Instant>,
}

/// An entry that could not be applied or removed completely.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Failure {
    checksum: String,
    count: u32,
    retry_at: Instant,
}

/// An entry without some objects or guards that it had before. They are removed after all entries are applied, because
/// they may have moved to another one.
struct Outdated {
    name: String,
    path: PathBuf,
    status: Status,
    ids: Vec<ObjectId>,
    /// The objects that still have old guards, in their final form.
    partial: Vec<Value>,
    errors: Vec<ObjectError>,
}

/// An entry of a folder, or one that was there before.
struct Item<'a> {
    name: String,
    path: PathBuf,
    mount_point: &'a str,
    found: OwnedFound,
}

enum OwnedFound {
    Entry(Result<String, String>),
    Unknown(String),
    Gone,
}

impl Sync {
    pub fn new(settings: Settings, client: Client) -> Sync {
        Sync {
            settings,
            client,
            manifests: BTreeMap::new(),
            has_kind: false,
            applied: BTreeMap::new(),
            failures: BTreeMap::new(),
            found: BTreeMap::new(),
            next: None,
        }
    }

    pub async fn run(mut self) {
        let mut watch = Watch::new();
        let mut back_off = BackOff::default();
        let mut changes: Option<BoxStream<'static, Event<IgnoredAny>>> = None;
        let mut folders = self.read_folders(&mut watch).await;
        let mut changed_at = Instant::now();
        loop {
            let quiet_at = changed_at + QUIET_BEFORE_REMOVAL;
            let next = match self.reconcile(&folders, quiet_at).await {
                Ok(next) => {
                    back_off.reset();
                    next
                }
                Err(error) => {
                    if back_off.has_failed() {
                        tracing::debug!("manifests: {error}; retrying");
                    } else {
                        tracing::warn!("manifests: {error}; retrying");
                    }
                    Some(Instant::now() + back_off.next_pause())
                }
            };
            // Other servers' edits matter only to those that have entries too.
            let is_concerned = self.has_kind && self.is_concerned(&folders);
            if is_concerned && changes.is_none() {
                let client = self.client.clone().with_metadata_only();
                let scope = Scope::default();
                changes = Some(informer::informer_at(&client, COLLECTION.to_owned(), scope));
            } else if !is_concerned {
                changes = None;
            }
            let other_change = async {
                match &mut changes {
                    Some(changes) => drop(changes.next().await),
                    None => std::future::pending().await,
                }
            };
            let retry = async {
                match next {
                    Some(next) => tokio::time::sleep_until(next).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = watch.changed() => {}
                () = other_change => continue,
                () = retry => continue,
            }
            watch.settled(SETTLE, SETTLE_MAX).await;
            folders = self.read_folders(&mut watch).await;
            changed_at = Instant::now();
        }
    }

    async fn read_folders(&self, watch: &mut Watch) -> Vec<Folder> {
        loop {
            let paths = self.settings.folders.clone();
            let reading = coracle_containment::spawn_blocking(move || {
                let reader = Reader::default();
                let folders = paths.iter().map(|path| reader.read_folder(path));
                (folders.collect(), reader.into_directories())
            });
            let Ok((folders, directories)) = reading.await else {
                // It has panicked, which does not mean that the folders are empty.
                tokio::time::sleep(RETRY_MAX).await;
                continue;
            };
            if watch.set(directories) {
                return folders;
            }
        }
    }

    fn is_concerned(&self, folders: &[Folder]) -> bool {
        let mut sources = self
            .manifests
            .values()
            .flat_map(|manifest| &manifest.status.sources);
        sources.any(|source| source.node == self.settings.node)
            || folders.iter().any(|folder| !entries(folder).is_empty())
    }

    /// One round. Returns when the next one is due even if nothing changes.
    async fn reconcile(
        &mut self,
        folders: &[Folder],
        quiet_at: Instant,
    ) -> Result<Option<Instant>, ClientError> {
        self.next = None;
        tracing::debug!("comparing the folders with the cluster");
        self.load_manifests().await?;
        let items = self.items(folders);
        if items.is_empty() {
            self.sweep().await?;
            return Ok(self.next);
        }
        if !self.has_kind {
            let created = Objects::new(&self.client, manifest::PLURAL)
                .apply(manifest::definition())
                .await;
            created.map_err(|error| ClientError::Request(error.message))?;
            self.has_kind = true;
        }
        let valid = items.iter().filter_map(|item| match &item.found {
            OwnedFound::Entry(Ok(checksum)) => Some((item.path.clone(), checksum.clone())),
            _ => None,
        });
        self.found = valid.collect();
        let members = self.members().await?;
        let node = self.settings.node.clone();
        let mut guards = Box::pin(self.plan_guards(&items, &members)).await;
        let (mut outdated, mut removed) = (Vec::new(), Vec::new());
        for item in &items {
            let path = item.path.display().to_string();
            let manifest = self.manifests.get(&item.name);
            let status = manifest.map(|known| known.status.clone());
            let status = status.unwrap_or_default();
            match self.step(item, &members) {
                Step::Nothing => {}
                Step::Record(source) => {
                    if matches!(item.found, OwnedFound::Entry(Err(_))) {
                        self.record_refusals(&status.objects, &[]).await?;
                    }
                    let mut status = status;
                    status.set_source(source);
                    self.write(&item.name, status).await?;
                }
                Step::Forget => {
                    let mut status = status;
                    status.sources.retain(|source| !source.is_at(&node, &path));
                    self.write(&item.name, status).await?;
                }
                Step::Apply(source) => {
                    if self.is_due(&item.name, &source.checksum) {
                        let applying = self.apply(item, source, status, quiet_at, &mut guards);
                        outdated.extend(applying.await?);
                    }
                }
                Step::Remove => removed.push(item),
            }
        }
        for one in outdated {
            if one.ids.is_empty() || !one.errors.is_empty() || quiet_at <= Instant::now() {
                self.finish(one, &mut guards).await?;
            } else {
                // Until then the entry counts as not applied, and is applied again.
                self.wake_at(quiet_at);
            }
        }
        for item in removed {
            if quiet_at > Instant::now() {
                self.wake_at(quiet_at);
            } else if self.is_due(&item.name, "") {
                self.remove(&item.name).await?;
            }
        }
        let names: BTreeSet<&str> = items.iter().map(|item| item.name.as_str()).collect();
        self.failures
            .retain(|name, _| names.contains(name.as_str()));
        self.sweep().await?;
        Ok(self.next)
    }

    fn step(&self, item: &Item<'_>, members: &BTreeSet<String>) -> Step {
        let path = item.path.display().to_string();
        let location = Location {
            node: &self.settings.node,
            path: &path,
            mount_point: item.mount_point,
        };
        let found = match &item.found {
            OwnedFound::Entry(Ok(checksum)) => Found::Valid(checksum),
            OwnedFound::Entry(Err(problem)) => Found::Invalid(problem),
            OwnedFound::Unknown(problem) => Found::Unknown(problem),
            OwnedFound::Gone => Found::Gone,
        };
        let status = self
            .manifests
            .get(&item.name)
            .map(|manifest| &manifest.status);
        let applied = self.applied.get(&item.path);
        let is_new =
            matches!(found, Found::Valid(now) if applied.is_none_or(|before| before != now));
        decide(location, found, status, is_new, |node| {
            members.contains(node)
        })
    }

    async fn load_manifests(&mut self) -> Result<(), ClientError> {
        let all = ListParams::default();
        let (list, _) = match self.client.list_at::<Manifest>(COLLECTION, &all).await {
            Ok(found) => found,
            Err(error) if error.is_not_found() => {
                self.has_kind = false;
                self.manifests.clear();
                return Ok(());
            }
            Err(error) => return Err(error),
        };
        self.has_kind = true;
        let named = list
            .into_iter()
            .map(|manifest| (manifest.metadata.name.clone(), manifest));
        self.manifests = named.collect();
        Ok(())
    }

    /// The entries of all folders, and those that are not there any more.
    fn items<'a>(&self, folders: &'a [Folder]) -> Vec<Item<'a>> {
        let mut items = Vec::new();
        // A manifest with an error keeps its objects, even if a project mounts it.
        let counts = |entry: &&Entry| {
            let manifest = self.manifests.get(&entry.name);
            !entry.is_project_file || manifest.is_some_and(|known| !known.status.objects.is_empty())
        };
        for folder in folders {
            items.extend(entries(folder).iter().filter(counts).map(|entry| Item {
                name: entry.name.clone(),
                path: entry.path.clone(),
                mount_point: &folder.mount_point,
                found: OwnedFound::Entry(entry.content.clone()),
            }));
        }
        let present: BTreeSet<PathBuf> = items.iter().map(|item| item.path.clone()).collect();
        let own = |one: &&Source| one.node == self.settings.node;
        let known = self
            .manifests
            .values()
            .flat_map(|manifest| &manifest.status.sources);
        let known = known
            .filter(own)
            .map(|source| Path::new(&source.path))
            .collect();
        for manifest in self
            .manifests
            .values()
            .filter(|manifest| manifest.metadata.name != manifest::RELEASE)
        {
            for source in manifest.status.sources.iter().filter(own) {
                let path = PathBuf::from(&source.path);
                if present.contains(&path) {
                    continue;
                }
                let folder = folders
                    .iter()
                    .find(|folder| path.parent() == Some(&folder.path));
                let has_moved = || {
                    let mut sources = manifest.status.sources.iter();
                    sources.any(|source| present.contains(Path::new(&source.path)))
                };
                let found = match folder {
                    Some(folder) => match check_deleted(folder, &source.mount_point, &known) {
                        Ok(()) => OwnedFound::Gone,
                        Err(problem) => OwnedFound::Unknown(problem),
                    },
                    None if has_moved() => OwnedFound::Gone,
                    None => OwnedFound::Unknown(format!(
                        "{} is in none of the folders that this server reads",
                        source.path
                    )),
                };
                items.push(Item {
                    name: manifest.metadata.name.clone(),
                    path,
                    mount_point: folder.map_or("", |folder| &folder.mount_point),
                    found,
                });
            }
        }
        items
    }

    /// The nodes of the cluster. Only needed if another one has entries.
    async fn members(&self) -> Result<BTreeSet<String>, ClientError> {
        let own = self.settings.node.clone();
        let mut sources = self
            .manifests
            .values()
            .flat_map(|manifest| &manifest.status.sources);
        let mut members = BTreeSet::from([own]);
        if sources.any(|source| !members.contains(&source.node)) {
            let client = self.client.clone().with_metadata_only();
            let all = ListParams::default();
            let (nodes, _) = client.list_at::<Manifest>("/api/v1/nodes", &all).await?;
            members.extend(nodes.into_iter().map(|node| node.metadata.name));
        }
        Ok(members)
    }

    /// Whether to try now. If not, a later round does.
    fn is_due(&mut self, name: &str, checksum: &str) -> bool {
        let failure = self.failures.get(name);
        let failure = failure.filter(|failure| failure.checksum == checksum);
        let later = failure.map(|failure| failure.retry_at);
        let later = later.filter(|at| *at > Instant::now());
        later.inspect(|at| self.wake_at(*at)).is_none()
    }

    /// Brings the next round forward.
    fn wake_at(&mut self, at: Instant) {
        self.next = Some(self.next.map_or(at, |next| next.min(at)));
    }

    /// Counts a failure. Returns whether it should be reported.
    fn failed(&mut self, name: &str, checksum: &str, errors: &[ObjectError]) -> bool {
        let before = self.failures.get(name);
        let before = before.filter(|failure| failure.checksum == checksum);
        let count = before.map_or(0, |failure| failure.count);
        let pause = RETRY.saturating_mul(1_u32.checked_shl(count).unwrap_or(u32::MAX));
        let failure = Failure {
            checksum: checksum.to_owned(),
            count: (count + 1).min(31),
            retry_at: Instant::now() + pause.min(RETRY_MAX),
        };
        self.wake_at(failure.retry_at);
        // Somebody may have deleted what another entry has.
        for needed in errors.iter().filter_map(|error| error.needs.as_ref()) {
            for manifest in self.manifests.values() {
                if manifest.status.objects.iter().any(|id| needed.is(id)) {
                    let sources = manifest.status.sources.iter();
                    let paths = sources.map(|source| Path::new(&source.path));
                    paths.for_each(|path| drop(self.applied.remove(path)));
                }
            }
        }
        self.failures.insert(name.to_owned(), failure);
        count >= QUIET_FAILURES || errors.iter().any(|error| error.is_final)
    }

    /// Applies an entry. The Manifest first lists all objects that are about to exist, so that none is forgotten if the
    /// power fails.
    async fn apply(
        &mut self,
        item: &Item<'_>,
        source: Source,
        mut status: Status,
        quiet_at: Instant,
        guards: &mut GuardHandover,
    ) -> Result<Option<Outdated>, ClientError> {
        let path = item.path.clone();
        let reading = coracle_containment::spawn_blocking(move || Reader::default().render(&path));
        let rendered = match reading.await {
            // Otherwise it has just changed, and is read again.
            Ok(Ok(rendered)) if rendered.checksum() == source.checksum => rendered,
            _ => return Ok(None),
        };

        let is_unchanged = status.checksum == source.checksum && status.errors.is_empty();
        let admitted = self.admit(&item.name, rendered.objects, is_unchanged).await;
        let outdated = admitted.outdated(&status.objects);
        let Admitted {
            ids,
            mut accepted,
            mut errors,
            warnings,
        } = admitted;

        let mut planned = Box::pin(self.plan_projects(&item.name, &accepted, &outdated)).await?;
        if !planned.errors.is_empty() {
            errors.append(&mut planned.errors);
            planned.steps.clear();
            accepted.clear();
        } else if planned.is_pending {
            self.failed(&item.name, &source.checksum, &[]);
            status.progress = Progress::Applying;
            status.errors.clear();
            self.write(&item.name, status).await?;
            return Ok(None);
        } else if planned.has_deletions() && quiet_at > Instant::now() {
            self.wake_at(quiet_at);
            return Ok(None);
        }
        accepted.retain(|object| !is_planned(object));

        let all: Vec<ObjectId> = ids.iter().chain(&outdated).cloned().collect();
        let checksum = source.checksum.clone();
        let is_known = status.checksum == checksum && status.objects == all;
        if !is_known || status.progress == Progress::Removing {
            status.progress = Progress::Applying;
            status.errors.clear();
        }
        // Of several servers with the same content, one stays responsible.
        if !is_known || !status.is_applied() {
            status.node.clone_from(&source.node);
        }
        status.checksum.clone_from(&checksum);
        status.set_source(source);
        status.objects = all;
        if status.progress == Progress::Applying {
            self.write(&item.name, status.clone()).await?;
        }
        let mut api = Objects::new(&self.client, &item.name);
        let mut partial = Vec::new();
        for object in accepted {
            let result = match guards.first_write(&object) {
                Ok(first) => api.apply(first).await,
                Err(error) => Err(error),
            };
            guards.record_write(&object, result.as_ref().err());
            errors.extend(result.err());
            partial.extend(guards.is_partial(&object).then_some(object));
        }
        if errors.is_empty() {
            errors.extend(api.execute(&planned.steps).await.err());
        }
        status
            .set_warnings(&[warnings, rendered.warnings, planned.warnings, api.warnings].concat());
        let outdated = Outdated {
            name: item.name.clone(),
            path: item.path.clone(),
            status,
            ids: outdated,
            partial,
            errors,
        };
        // An error does not delay the last write of a guard that has moved.
        if outdated.errors.is_empty() || !outdated.partial.is_empty() {
            return Ok(Some(outdated));
        }
        self.report(outdated).await?;
        Ok(None)
    }

    /// Removes the selected ones of the outdated objects, unless the entry has an error.
    async fn prune(
        &self,
        outdated: &mut Outdated,
        guards: &mut GuardHandover,
        is_selected: fn(&ObjectId) -> bool,
    ) {
        if !outdated.errors.is_empty() {
            return;
        }

        let ids: Vec<ObjectId> = outdated.ids.extract_if(.., |id| is_selected(id)).collect();
        let left = self.remove_objects(&outdated.name, ids.clone()).await;
        let error_of = |id: &ObjectId| {
            let found = left.iter().find(|(other, _)| other == id);
            found.map(|(_, error)| error)
        };
        for id in &ids {
            guards.record_removal(id, error_of(id));
        }

        let objects = &mut outdated.status.objects;
        objects.retain(|id| !ids.contains(id) || error_of(id).is_some());
        outdated.errors = left.into_iter().map(|(_, error)| error).collect();
    }

    /// Removes what an entry does not have any more, and writes that it is complete.
    async fn finish(
        &mut self,
        mut outdated: Outdated,
        guards: &mut GuardHandover,
    ) -> Result<(), ClientError> {
        // An outdated route may need an old guard, and an old guard may need an outdated Secret.
        if !outdated.partial.is_empty() {
            self.prune(&mut outdated, guards, is_route).await;
            let errors = self.remove_old_guards(&outdated, guards).await;
            outdated.errors.extend(errors);
        }
        self.prune(&mut outdated, guards, |_| true).await;
        if !outdated.errors.is_empty() {
            return self.report(outdated).await;
        }

        let Outdated {
            name,
            path,
            mut status,
            ..
        } = outdated;
        status.progress = Progress::Done;
        status.errors.clear();
        let (checksum, objects) = (status.checksum.clone(), status.objects.len());
        if self.write(&name, status).await? {
            tracing::info!(objects, "applied {}", path.display());
        }
        self.failures.remove(&name);
        self.applied.insert(path, checksum);
        Ok(())
    }

    async fn report(&mut self, outdated: Outdated) -> Result<(), ClientError> {
        let Outdated {
            name,
            path,
            mut status,
            errors,
            ..
        } = outdated;
        if self.failed(&name, &status.checksum, &errors) {
            status.progress = Progress::Done;
            status.errors = errors.into_iter().map(|error| error.message).collect();
            let why = status.errors.join("; ");
            if self.write(&name, status).await? {
                tracing::warn!("{}: {why}; retrying", path.display());
            }
        }
        Ok(())
    }

    /// Writes the status if it differs from the cluster's. Returns whether it did.
    async fn write(&mut self, name: &str, mut status: Status) -> Result<bool, ClientError> {
        let now = coracle_object::clock::now().as_second();
        let now = jiff::Timestamp::from_second(now).unwrap_or_default();
        status.summarize(&now.to_string());
        let present = self.manifests.get(name);
        if present.is_some_and(|present| present.status == status) {
            return Ok(false);
        }
        let version = present.map(|present| present.metadata.resource_version.as_str());
        let object = manifest::to_object(name, version, &status);
        let (method, path) = match version {
            Some(_) => (
                Method::PUT,
                format!("{COLLECTION}/{}", encode_segment(name)),
            ),
            None => (Method::POST, COLLECTION.to_owned()),
        };
        let content: Option<(&str, &Value)> = Some((JSON, &object));
        let written = self.client.send_value(method, &path, content).await?;
        let written = serde_json::from_value(written);
        let written = written.map_err(|error| ClientError::Decode(error.to_string()))?;
        self.manifests.insert(name.to_owned(), written);
        Ok(true)
    }
}

fn entries(folder: &Folder) -> &[Entry] {
    folder.entries.as_deref().unwrap_or_default()
}
