//! Everything before a trial: download, checks, images on the nodes, holds, and the plan. No object is changed.

use super::choice::Situation;
use super::delivery::{self, NodeImages};
use super::error::SiteError;
use super::holds::{self, Holds};
use super::plan::Plan;
use super::report::{self, DelayReason};
use super::settings::Settings;
use super::state::State;
use super::upgrade::Binaries;
use super::{Site, dry_run, files_dir, inventory, nodes, observe, projects, visits};
use crate::download::Download;
use crate::source::Visit;
use coracle_channel::channel::{File, Release, Role};
use coracle_channel::migration::images::images_of;
use coracle_channel::sealing::SiteKey;
use coracle_channel::{pod_specs, render};
use coracle_containment::spawn_blocking;
use coracle_diagnosis::cluster::release::HoldLeases;
use coracle_image::Keyring;
use coracle_manifests::manifest::ObjectId;
use coracle_object::clock;
use coracle_oci::ImageError;
use coracle_upgrade::check_binary;
use coracle_upgrade::stamp::own_version;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

const HOLD_POLL: Duration = Duration::from_secs(2);
/// An attempt that lasts this long has got past the error of the one before.
const PROGRESS_AFTER: Duration = Duration::from_mins(2);

pub struct Preparation<'a> {
    pub site: &'a Site,
    pub settings: &'a Settings,
    pub state: &'a State,
    pub situation: &'a Situation,
    pub values: &'a BTreeMap<String, String>,
    /// Those to which the nodes are upgraded.
    pub binaries: &'a watch::Sender<Binaries>,
}

pub struct Prepared {
    /// With the digests of its images.
    pub release: Release,
    pub plan: Plan,
}

fn files_of(release: &Release, is_wanted: fn(&Role) -> bool) -> Vec<&File> {
    release
        .files
        .iter()
        .filter(|file| is_wanted(&file.role))
        .collect()
}

impl Preparation<'_> {
    /// `None`: the release has failed before, and its amended values change nothing for this site.
    pub async fn run(&self, mut release: Release) -> Result<Option<Prepared>, SiteError> {
        let client = &self.site.client;
        let number = release.number;
        let working = || DelayReason::working(format!("is still fetching release {number}"));
        report::update(self.site, |status| {
            if status.delay.is_none() {
                working().record(status);
            }
        })
        .await?;

        let objects = {
            let mut fetching = Box::pin(self.fetch_making_room(&mut release));
            if let Ok(result) = timeout(PROGRESS_AFTER, &mut fetching).await {
                result?
            } else {
                report::update(self.site, |status| working().record(status)).await?;
                fetching.await?
            }
        };
        let checksum = pod_specs::checksum(&json!([self.state.site_key, objects]));
        if self
            .state
            .has_failed_with(&release, self.situation, &checksum)
        {
            return Ok(None);
        }

        // Nodes may have come during a hold, and images may have been collected.
        let mut holds = Holds::default();
        while self.await_holds(&mut holds, number, &objects).await? {
            delivery::deliver(self.site, &release, &objects).await?;
        }

        let mut survey =
            dry_run::survey(client, self.state, &release, self.values, objects).await?;
        let is_rollback = self.state.kept.contains(&release.serial)
            && self.state.running_serial() != release.serial;
        let surveys = std::mem::take(&mut survey.projects);
        Box::pin(projects::preflight(
            client,
            surveys,
            &survey.dropped,
            is_rollback,
        ))
        .await?;

        let mut plan = Plan::new(self.state, &release, survey);
        plan.checksum = checksum;
        // Going back may take away what the running release has mended.
        if !is_rollback {
            let known: BTreeSet<&ObjectId> =
                plan.listed_before.iter().chain(&plan.listed).collect();
            let known: Vec<ObjectId> = known.into_iter().cloned().collect();
            plan.answered = Box::pin(visits::before(self.site, &known)).await?;
        }
        let mut before = observe::observe(self.site, &plan.objects, &plan.baseline).await?;
        if self.state.is_unverified {
            before
                .faults
                .retain(|fault| !plan.baseline.objects.contains(&fault.object));
            before.workloads.clear();
        }
        plan.baseline.record(before);
        plan.baseline.began = clock::now().as_second();
        Ok(Some(Prepared { release, plan }))
    }

    async fn fetch_making_room(&self, release: &mut Release) -> Result<Vec<Value>, SiteError> {
        loop {
            let error = match self.fetch(release).await {
                Ok(objects) => return Ok(objects),
                Err(error) => error,
            };
            let node = match &error {
                SiteError::Delivery { node, .. } => node,
                _ if error.is_disk_full() => &self.site.node,
                _ => return Err(error),
            };
            // Before the first release, any image may be needed for the way back.
            let Some(running) = &self.state.running else {
                return Err(error);
            };

            let kept = [&running.release, &*release];
            let has_cleaned = clean(self.site, kept.to_vec()).await?;
            let images = NodeImages {
                site: self.site,
                node,
            };
            if !images.make_room(kept).await? && !has_cleaned {
                return Err(error);
            }
        }
    }

    /// Returns the release's objects once the nodes have its images.
    async fn fetch(&self, release: &mut Release) -> Result<Vec<Value>, SiteError> {
        if !release.is_supported(&own_version()) {
            if let Some(channel) = &self.situation.channel {
                let place = self.state.wave().saturating_sub(1);
                self.install(&channel.binaries_to_apply(release, place), None)
                    .await?;
            }
            return Err(SiteError::Unsupported(
                release.min_version.clone().unwrap_or_default(),
            ));
        }

        // The small files come first, so that a refused release costs little traffic.
        self.download(&files_of(release, |role| {
            matches!(role, Role::Objects | Role::Sites)
        }))
        .await?;
        let objects = self.render(release).await?;
        delivery::needs(release, &objects, &nodes::list(&self.site.client).await?)?;
        dry_run::survey(&self.site.client, self.state, release, self.values, objects).await?;

        let files = self.for_nodes(files_of(release, |_| true)).await?;
        self.download(&files).await?;
        for file in files {
            self.unpack(release, file).await?;
        }
        self.pull(&release.pulled_images).await?;

        // Adding digests to the running release would restart its pods.
        let is_running = self
            .state
            .running
            .as_ref()
            .is_some_and(|running| running.release.serial == release.serial);
        if release.images.is_empty() && !is_running {
            let copy = release.clone();
            let directory = files_dir(&self.site.data_dir);
            release.images = spawn_blocking(move || images_of(&copy, &directory)).await??;
        }

        let objects = self.render(release).await?;
        delivery::deliver(self.site, release, &objects).await?;
        Ok(objects)
    }

    /// Leaves out the binaries that no node can run.
    async fn for_nodes<'f>(&self, mut files: Vec<&'f File>) -> Result<Vec<&'f File>, SiteError> {
        let all = nodes::list(&self.site.client).await?;
        files.retain(|file| {
            all.iter()
                .any(|node| file.is_for(nodes::architecture(node)))
                || all.is_empty()
        });
        Ok(files)
    }

    /// Needs the channel only if a file is missing or damaged.
    async fn download(&self, files: &[&File]) -> Result<(), SiteError> {
        let directory = files_dir(&self.site.data_dir);
        let mut missing = Vec::new();
        for file in files {
            let directory = directory.clone();
            let blob = file.content.clone();
            if !spawn_blocking(move || coracle_channel::files::is_intact(&directory, &blob)).await?
            {
                missing.push(*file);
            }
        }
        if missing.is_empty() {
            return Ok(());
        }

        let access = self.settings.access()?;
        let visit = if let Some(hub) = self.site.hub(self.settings) {
            Visit::Hub(hub.clone())
        } else {
            let found = access
                .source
                .visit(Some(self.site.archives.images()), &access.trust)
                .await
                .map_err(SiteError::Source)?;
            found
                .ok_or_else(|| SiteError::NoChannel(self.site.node.clone()))?
                .0
        };
        let download = Download {
            visit: &visit,
            directory: &directory,
            bytes_per_second: self.settings.bytes_per_second,
            window: access.window,
        };
        for file in missing {
            Box::pin(download.ensure(file)).await?;
        }
        Ok(())
    }

    async fn render(&self, release: &Release) -> Result<Vec<Value>, SiteError> {
        let release = release.clone();
        let directory = files_dir(&self.site.data_dir);
        let values = self.values.clone();
        let key = self.state.site_key;

        spawn_blocking(move || {
            let mut objects = render::render(
                &release,
                &directory,
                &render::Site {
                    version: &own_version(),
                    key: Some(&SiteKey::from_bytes(key)),
                    values: &values,
                },
            )?;
            objects
                .iter_mut()
                .for_each(coracle_channel::values::encode_string_data);
            objects
                .iter_mut()
                .for_each(super::adoption::claim_account_alias);
            pod_specs::add_checksums(&mut objects, &key);
            Ok(coracle_manifests::sort_objects(objects))
        })
        .await?
    }

    /// Imports an archive, or checks a binary.
    async fn unpack(&self, release: &Release, file: &File) -> Result<(), SiteError> {
        let path = self.site.path(file);
        match &file.role {
            Role::Binary(name) => check_binary(&path)
                .await
                .map_err(|cause| SiteError::Binary {
                    name: name.clone(),
                    cause,
                }),
            Role::Image(names) => {
                let archives = self.site.archives.clone();
                match spawn_blocking(move || archives.import(&path)).await? {
                    // It is for other nodes, whose architectures were checked.
                    Err(ImageError::Platform { .. })
                        if release
                            .images
                            .iter()
                            .any(|image| !image.platforms.is_empty()) =>
                    {
                        Ok(())
                    }
                    result => result.map_err(|cause| SiteError::Import {
                        name: names.first().cloned().unwrap_or_default(),
                        cause: Box::new(cause),
                    }),
                }
            }
            _ => Ok(()),
        }
    }

    async fn pull(&self, names: &[String]) -> Result<(), SiteError> {
        let images = self.site.archives.images();
        for name in names {
            if images
                .find_synced(name)
                .await
                .map_err(|error| SiteError::Pull(Box::new(error)))?
                .is_some()
            {
                continue;
            }

            crate::download::await_window(self.settings.access()?.window).await;
            match Box::pin(images.pull(name, &Keyring::default(), &|_| {})).await {
                Ok(_) | Err(ImageError::Platform { .. }) => {}
                Err(error) => return Err(SiteError::Pull(Box::new(error))),
            }
        }
        Ok(())
    }

    /// Waits until no Lease holds the release back. Returns whether one did.
    async fn await_holds(
        &self,
        holds: &mut Holds,
        number: u64,
        objects: &[Value],
    ) -> Result<bool, SiteError> {
        let client = &self.site.client;
        let mut ids = inventory::read(client).await?.status.objects;
        ids.extend(objects.iter().map(ObjectId::of));
        let namespaces = holds::namespaces(&ids);

        let mut was_held = false;
        loop {
            let leases = HoldLeases::fetch(client, &namespaces).await?.counted;
            let Some(lease) = holds.observe(&leases, Instant::now(), clock::now().as_second())
            else {
                return Ok(was_held);
            };

            report::update(self.site, |status| {
                status.namespaces.clone_from(&namespaces);
                DelayReason::held(number, &lease, self.settings).record(status);
            })
            .await?;
            was_held = true;
            sleep(HOLD_POLL).await;
        }
    }

    async fn install(&self, binaries: &[&File], awaited_for: Option<u64>) -> Result<(), SiteError> {
        let binaries = self.for_nodes(binaries.to_vec()).await?;
        self.download(&binaries).await?;

        let paths = binaries.iter().map(|file| self.site.path(file)).collect();
        let wanted = Binaries { paths, awaited_for };
        self.binaries
            .send_if_modified(|known| std::mem::replace(known, wanted.clone()) != wanted);
        Ok(())
    }

    /// Brings the running release's binaries and images to nodes that were off, are new or have a new card.
    pub async fn supply(&self, release: &Release) -> Result<(), SiteError> {
        let binaries = release.binaries();
        let is_awaited = self.settings.follows_hub() && !binaries.is_empty();
        self.install(&binaries, is_awaited.then_some(release.serial))
            .await?;

        let all = nodes::list(&self.site.client).await?;
        let is_mixed = all
            .iter()
            .map(nodes::architecture)
            .collect::<BTreeSet<_>>()
            .len()
            > 1;
        let images = self.site.archives.images();
        for file in &release.files {
            let Role::Image(names) = &file.role else {
                continue;
            };
            let is_here = match names.last() {
                Some(name) => matches!(images.find_synced(name).await, Ok(Some(_))),
                None => false,
            };
            if is_mixed || !is_here {
                self.download(&[file]).await?;
                self.unpack(release, file).await?;
            }
        }

        // Nodes of the follower's architecture pull from it by themselves.
        if is_mixed {
            self.download(&files_of(release, |role| {
                matches!(role, Role::Objects | Role::Sites)
            }))
            .await?;
            delivery::deliver(self.site, release, &self.render(release).await?).await?;
        }
        Ok(())
    }
}

/// Removes the files of all other releases, and leaves their images to garbage collection. Returns whether there were any.
pub async fn clean(site: &Site, kept: Vec<&Release>) -> Result<bool, SiteError> {
    let directory = files_dir(&site.data_dir);
    let mut paths = BTreeSet::new();
    for file in kept.into_iter().flat_map(|release| &release.files) {
        paths.insert(site.path(file));
        // Unfinished downloads.
        paths.extend(
            file.encodings
                .iter()
                .map(|encoding| directory.join(encoding.blob.name())),
        );
    }

    let archives = site.archives.clone();
    spawn_blocking(move || {
        archives.retain_requested(&paths);
        let mut has_removed = false;
        if directory.try_exists()? {
            for entry in std::fs::read_dir(&directory)? {
                let path = entry?.path();
                if !paths.contains(&path.with_extension("")) {
                    coracle_host::remove_if_present(path)?;
                    has_removed = true;
                }
            }
        }
        Ok(has_removed)
    })
    .await?
}
