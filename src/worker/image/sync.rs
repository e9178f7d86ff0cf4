//! Makes the images durable that were pulled for pods. Their containers have started from the page cache.

use super::Images;
use super::pull::digests;
use coracle_host::back_off;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_oci::digest::Digest;
use coracle_oci::{Image, ImageError};
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// Leaves the disk to the start of the container, and to the writes of its pod's status.
const START_DELAY: Duration = Duration::from_secs(3);
const RETRY_DELAY_MAX: Duration = Duration::from_mins(1);

const SYNC: Duty = Duty {
    code: HostCode::DutyOverdue,
    subject: Cow::Borrowed("pulled-images"),
    task: Cow::Borrowed("write a pulled image to its disk"),
    remedy: "check its disk, then use `coracle image pull` or `coracle image rm` for that image",
    is_urgent: true,
    // A worn card writes 3 GB in this time.
    timeout: Duration::from_hours(1),
    retry_time: Duration::ZERO,
};

impl Images {
    /// Syncs each image soon after its pull, also those of the previous process. Never returns.
    pub async fn run_sync_loop(self: Arc<Self>) {
        loop {
            while self.state().records.unsynced().is_empty() {
                self.unsynced_added.notified().await;
            }

            let mut delay = START_DELAY;
            tokio::time::sleep(delay).await;
            while !self.sync().await {
                delay = back_off::doubled(delay, RETRY_DELAY_MAX);
                tokio::time::sleep(delay).await;
            }
        }
    }

    /// Syncs all images now, and returns whether that has succeeded. `coracle status` shows a failure.
    pub async fn sync(self: &Arc<Self>) -> bool {
        SYNC.begin();
        let mut failure = None;
        let unsynced = self.state().records.unsynced();
        for image in unsynced {
            let name = image.tags.first().or(image.digests.first());
            let name = name.unwrap_or(&image.id).clone();
            if let Err(error) = self.sync_one(image).await {
                tracing::warn!(image = name, %error, "a pulled image is not on the disk, and will not survive a reboot");
                failure = Some(format!("{name}: {error}"));
            }
        }

        let result = failure.map_or(Ok(()), Err);
        SYNC.record(&result);
        result.is_ok()
    }

    pub fn is_synced(&self, image: &Image) -> bool {
        !self.state().records.is_unsynced(&image.id)
    }

    /// Makes one image durable now.
    pub async fn sync_one(self: &Arc<Self>, image: Image) -> Result<(), ImageError> {
        let images = Arc::clone(self);
        let syncing = coracle_containment::spawn_blocking(move || images.sync_image(&image));
        let result = syncing.await;
        result.map_err(|error| ImageError::Aborted(error.to_string()))?
    }

    /// Like [`Images::find`], but the image survives a power cut. One that cannot be synced counts as absent.
    pub async fn find_synced(
        self: &Arc<Self>,
        reference: &str,
    ) -> Result<Option<Image>, ImageError> {
        let Some(image) = self.find(reference)? else {
            return Ok(None);
        };
        let synced = self.sync_one(image.clone()).await;
        Ok(synced.is_ok().then_some(image))
    }

    fn sync_image(&self, image: &Image) -> Result<(), ImageError> {
        let diff_ids = digests(&image.layers, &image.id)?;
        let pin = self.pin(&diff_ids);
        if !self.state().records.is_unsynced(&image.id) {
            return Ok(());
        }

        // A pod that waits for this sync must not count as stalled.
        *self.last_pull_progress.lock() = Some(std::time::Instant::now());
        if let Err(error) = self.sync_files(&image.id, &diff_ids) {
            if diff_ids
                .iter()
                .any(|layer| matches!(self.layers.check(layer), Ok(false)))
            {
                self.state().records.withdraw_tags(&image.id)?;
            }
            return Err(error);
        }
        self.state().records.sync(&image.id)?;
        self.changed.notify_one();

        // If the image was removed meanwhile, only the pin has kept its layers.
        drop(pin);
        if self.state().records.get(&image.id).is_none() {
            drop(self.remove_unused_layers_or_warn());
        }
        Ok(())
    }

    /// Syncs what must be on the disk before the image's record. Blocks.
    pub(super) fn sync_files(&self, id: &str, diff_ids: &[Digest]) -> Result<(), ImageError> {
        self.layers.sync(diff_ids)?;
        if self.state().records.is_unsynced(id) {
            self.offers.sync(id)?;
        }
        Ok(())
    }
}
