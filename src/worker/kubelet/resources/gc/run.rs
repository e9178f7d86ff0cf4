//! The garbage collector's loop.

use super::directories::orphans;
use super::images::{bytes_to_free, removable};
use super::in_use;
use super::needs::{Need, Needs};
use crate::host::dirs::Dirs;
use crate::host::settings::ImageGc;
use crate::host::usage::filesystem;
use crate::inventory::Pods;
use crate::inventory::events::{Kind, RecordEvents, Recorder};
use crate::pod::clock::now_ms;
use crate::resources::imported_images::ImportedImages;
use crate::resources::stats::counters::Counters;
use crate::volumes;
use coracle_client::Client;
use coracle_image::Images;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_oci::Image;
use coracle_runtime::Runtime;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Time between two rounds (upstream's image garbage collection period).
const INTERVAL: Duration = Duration::from_mins(5);
/// Polling interval until this node's pods are listed.
const POD_LIST_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Time for all questions to registries in one round. Evictions wait for them.
const REGISTRIES_TIMEOUT: Duration = Duration::from_secs(10);
/// A full disk asks for a round every few seconds. A registry that could not replace an image is not asked again for this long.
const REGISTRY_PAUSE: Duration = Duration::from_mins(5);

const COLLECTION: Duty = Duty {
    code: HostCode::DutyOverdue,
    subject: Cow::Borrowed("garbage"),
    task: Cow::Borrowed("remove unused images and the directories of deleted pods"),
    remedy: "check its disk, and look for mounts below that path",
    is_urgent: true,
    timeout: Duration::from_hours(1),
    retry_time: Duration::from_mins(12),
};

/// Removes unused images and directories. Shared with the eviction manager.
pub struct Collector {
    pub images: Arc<Images>,
    pub imported: Arc<ImportedImages>,
    pub client: Client,
    pub runtime: Arc<Runtime>,
    pub pods: Arc<Pods>,
    pub dirs: Dirs,
    pub settings: ImageGc,
    pub counters: Arc<Counters>,
    pub recorder: Recorder,
    pub node_name: String,
    /// Notified when the node's list of images changes.
    pub node_changed: Arc<Notify>,
    pub images_dir: PathBuf,
    pub deleted_claims: Arc<coracle_volumes::deleted::DeletedClaims>,
    /// Locked during a round.
    pub state: Mutex<State>,
    /// The size of the unused images after the last round.
    pub removable_bytes: parking_lot::Mutex<u64>,
}

/// State kept between rounds.
#[derive(Debug, Default)]
pub struct State {
    suspects: BTreeSet<String>,
    /// The unused images that the cluster needed when it was last asked.
    needed: BTreeSet<String>,
    /// When registries last failed to confirm an image, by its ID.
    unconfirmed: BTreeMap<String, Instant>,
    /// The last failure in this round.
    failure: Option<String>,
}

impl State {
    fn fail(&mut self, what: &str, error: &dyn std::fmt::Display) {
        tracing::warn!("cannot remove {what}: {error}");
        self.failure = Some(format!("{what}: {error}"));
    }
}

impl Collector {
    /// Runs a round every five minutes until `stop`.
    pub async fn run(&self, stop: CancellationToken) {
        while !self.pods.is_listed() {
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(POD_LIST_POLL_INTERVAL) => {}
            }
        }
        COLLECTION.begin();
        loop {
            if stop.run_until_cancelled(self.round()).await.is_none() {
                return;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(INTERVAL) => {}
            }
        }
    }

    pub fn removable_bytes(&self) -> u64 {
        *self.removable_bytes.lock()
    }

    async fn round(&self) {
        let disk = filesystem(&self.images_dir).unwrap_or_default();
        let spare = self.deleted_claims.space_on(&self.images_dir);
        let needed = bytes_to_free(
            disk.capacity_bytes,
            disk.available_bytes.saturating_add(spare.bytes),
            self.settings.high_percent,
            self.settings.low_percent,
        );
        let mut state = self.state.lock().await;
        let freed = self.remove_images(needed, &mut state).await;
        if freed < needed {
            self.recorder.node_named(
                &self.node_name,
                Kind::Warning,
                "FreeDiskSpaceFailed",
                format!(
                    "Failed to garbage collect required amount of images. Attempted to free {needed} bytes, but only found {freed} bytes eligible to free."
                ),
            );
        }
        self.remove_directories(&mut state).await;

        COLLECTION.record(&state.failure.take().map_or(Ok(()), Err));
        COLLECTION.due_in(INTERVAL);
    }

    /// Removes all unused images, whatever the thresholds.
    pub async fn remove_unused(&self) {
        // Until then, every image looks unused.
        if !self.pods.is_listed() {
            return;
        }
        let mut state = self.state.lock().await;
        self.remove_images(u64::MAX, &mut state).await;
    }

    /// Removes images until `wanted` bytes are freed or none are left. Returns the bytes freed.
    async fn remove_images(&self, bytes: u64, state: &mut State) -> u64 {
        let (in_use, now_ms) = (self.in_use(), now_ms());
        // Called even if nothing has to be removed, because it records which images are in use now.
        let stock = self.images.inventory(&|id| in_use.contains(id), now_ms);
        let unused = removable(stock, self.settings.age_min_ms, now_ms);
        let mut unused: Vec<Image> = unused.into_iter().map(|unused| unused.image).collect();

        let mut freed: u64 = 0;
        if bytes > 0 && !unused.is_empty() {
            let needs = Needs::ask(&self.client, &self.imported).await;
            let deadline = Instant::now() + REGISTRIES_TIMEOUT;
            state.needed.clear();
            (state.unconfirmed).retain(|_, asked| asked.elapsed() < REGISTRY_PAUSE);

            // What nobody wants goes first.
            unused.sort_by_cached_key(|image| needs.of(image) != Need::None);
            for image in std::mem::take(&mut unused) {
                if freed >= bytes {
                    unused.push(image);
                } else if !self.may_go(&image, &needs, deadline, state).await {
                    state.needed.insert(image.id);
                } else if self.remove_image(&image, state).await {
                    freed = freed.saturating_add(image.size_bytes);
                }
            }
        }

        unused.retain(|image| !state.needed.contains(&image.id));
        *self.removable_bytes.lock() = unused.iter().map(|image| image.size_bytes).sum();
        freed
    }

    async fn may_go(
        &self,
        image: &Image,
        needs: &Needs,
        deadline: Instant,
        state: &mut State,
    ) -> bool {
        let references = match needs.of(image) {
            Need::None => return true,
            Need::Kept => return false,
            Need::Wanted(references) => references,
        };
        if state.unconfirmed.contains_key(&image.id) || Instant::now() >= deadline {
            return false;
        }

        let asking = self.images.can_pull_again(&image.id, &references);
        let is_confirmed = timeout_at(deadline, Box::pin(asking)).await == Ok(true);
        if !is_confirmed {
            state.unconfirmed.insert(image.id.clone(), Instant::now());
        }
        is_confirmed
    }

    async fn remove_image(&self, image: &Image, state: &mut State) -> bool {
        // Deleted claims go before any image.
        let (deleted, path) = (self.deleted_claims.clone(), self.images_dir.clone());
        let _ = coracle_containment::spawn_blocking(move || deleted.remove_all_on(&path)).await;

        let (id, size) = (&image.id, image.size_bytes);
        let (images, pods_use, id_removed) = (self.images.clone(), self.in_use(), id.clone());
        // A pod may have started to use the image meanwhile, so the store checks again under its own lock.
        let removing = coracle_containment::spawn_blocking(move || {
            images.remove_unpinned(&id_removed, &|id| pods_use.contains(id))
        });
        match removing.await {
            Ok(Ok(())) => {
                tracing::info!(image = id, size, "unused image removed");
                self.counters.count_removed_image();
                self.node_changed.notify_one();
                return true;
            }
            Ok(Err(error)) => state.fail(&format!("the unused image {id}"), &error),
            Err(error) => state.fail(&format!("the unused image {id}"), &error),
        }
        false
    }

    fn in_use(&self) -> BTreeSet<String> {
        in_use(&self.pods.views(), &self.images)
    }

    async fn remove_directories(&self, state: &mut State) {
        let roots = self.dirs.roots();
        let present: BTreeSet<String> = roots
            .iter()
            .flat_map(|root| std::fs::read_dir(root).into_iter().flatten().flatten())
            .filter_map(|entry| entry.file_name().into_string().ok())
            .collect();
        for uid in orphans(present, &self.pods.uids(), &mut state.suspects) {
            // Containers may run without a worker, for example after its panic.
            if self.runtime.has_sandbox(&uid) {
                continue;
            }
            let (dirs, orphan) = (self.dirs.clone(), uid.clone());
            let removing =
                coracle_containment::spawn_blocking(move || volumes::remove_pod(&dirs, &orphan));
            match removing.await {
                Ok(Ok(())) => tracing::info!(uid, "removed the directory of a deleted pod"),
                Ok(Err(error)) => state.fail(&format!("the directory of pod {uid}"), &error),
                Err(error) => state.fail(&format!("the directory of pod {uid}"), &error),
            }
        }
    }
}
