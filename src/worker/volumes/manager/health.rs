//! Watches a mounted file system, and tells its claim when it is full, has errors or was repaired.

use super::Volumes;
use super::copy::LocalCopy;
use crate::helper::device;
use coracle_client::ClientError;
use coracle_client::claim_conditions::{Finding, condition, set_condition};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use nix::sys::statvfs::{FsFlags, statvfs};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Conditions of claims, which `diagnosis/claims/claim_conditions.rs` explains.
const FULL: &str = "FileSystemFull";
const ERRORS: &str = "FileSystemErrors";
const REPAIRED: &str = "FileSystemRepaired";

const INTERVAL: Duration = Duration::from_secs(10);
/// A mount waits this long for its report, and goes on without a quorum.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// Of the repairs in a condition.
const MESSAGE_CHARS_MAX: usize = 1000;
/// The free percent below which a file system is full, and nearly full.
const FULL_PERCENT: u64 = 2;
const LOW_PERCENT: u64 = 10;
/// A level ends when this much more is free, so that a file system at its edge does not keep rewriting the claim.
const HYSTERESIS_PERCENT: u64 = 3;
/// These free blocks (2 MiB) do not count: ext4 refuses a large write as a whole, so it leaves some.
const SLACK_BLOCKS: u64 = 512;
/// The percentages are of this many blocks (16 GiB) or inodes at most: a large volume with gigabytes left is not full.
const COUNTED_MAX: u64 = 4 << 20;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Level {
    #[default]
    Enough,
    Low,
    Full,
}

impl Level {
    /// The level after this one, with `free` of `all` blocks or inodes.
    fn next(self, free: u64, all: u64) -> Level {
        let is_below = |percent: u64, applies: bool| {
            let percent = percent + if applies { HYSTERESIS_PERCENT } else { 0 };
            free.saturating_mul(100) < all.min(COUNTED_MAX) * percent
        };
        if is_below(FULL_PERCENT, self == Level::Full) {
            Level::Full
        } else if is_below(LOW_PERCENT, self != Level::Enough) {
            Level::Low
        } else {
            Level::Enough
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Health {
    space: Level,
    inodes: Level,
    pub has_errors: bool,
}

impl Health {
    /// The health after this one. It reads only counters in the kernel's memory, so it never waits for the device.
    #[allow(clippy::useless_conversion)] // The counters are narrower on some architectures.
    pub fn measure(self, point: &Path) -> io::Result<Health> {
        let usage = statvfs(point)?;
        let counters = Path::new("/sys/fs/ext4").join(device::name_at(point)?);
        let errors = std::fs::read_to_string(counters.join("errors_count"))?;
        let blocks = u64::from(usage.blocks());
        let usable =
            u64::from(usage.blocks_available()).saturating_sub(SLACK_BLOCKS.min(blocks / 10));
        Ok(Health {
            space: self.space.next(usable, blocks),
            inodes: self
                .inodes
                .next(usage.files_free().into(), usage.files().into()),
            // Newer kernels refuse writes after an error without setting this flag.
            has_errors: errors.trim() != "0" || usage.flags().contains(FsFlags::ST_RDONLY),
        })
    }

    fn fullness(self) -> Option<Finding> {
        let (reason, message) = match (self.space, self.inodes) {
            (Level::Full, _) => ("NoSpace", "so little space is left that writes may fail"),
            (_, Level::Full) => ("NoInodes", "almost no inodes are left for new files"),
            (Level::Low, _) => ("LowSpace", "little space is left"),
            (_, Level::Low) => ("LowInodes", "few inodes are left for new files"),
            (Level::Enough, Level::Enough) => return None,
        };
        let message = message.to_owned();
        Some(Finding { reason, message })
    }

    fn errors(self, node: &str) -> Option<Finding> {
        self.has_errors.then(|| Finding {
            reason: "ReadOnly",
            message: format!("ext4 has found an error and refuses writes; the kernel's log on node {node} names it"),
        })
    }
}

#[derive(Debug, thiserror::Error)]
enum ReportError {
    #[error(transparent)]
    Api(#[from] ClientError),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the volume has no claim")]
    NoClaim,
}

impl LocalCopy {
    /// Where the helper notes what e2fsck has repaired. The file goes when the claim has the report.
    pub(super) fn repairs_file(&self) -> PathBuf {
        self.directory.join("repairs")
    }
}

impl Volumes {
    /// Never returns.
    pub(super) async fn follow_health(&self, copy: &LocalCopy) {
        let mut statuses = copy.status.subscribe();
        let mut reported: Option<(u64, Health)> = None;
        loop {
            let _ = statuses
                .wait_for(|status| status.as_ref().is_some_and(|status| status.has_device))
                .await
                .map(drop);
            sleep(INTERVAL).await;

            // Another node may have changed the conditions between two mounts.
            let mount = statuses
                .borrow()
                .as_ref()
                .map_or(0, |status| status.attached.0);
            let known = reported
                .filter(|(of, _)| *of == mount)
                .map(|(_, health)| health);
            reported = self.report(copy, known).await.map(|health| (mount, health));
        }
    }

    /// Updates the claim, which says `known`. Returns what it says then. After a failure the next call repeats the report.
    pub(super) async fn report(&self, copy: &LocalCopy, known: Option<Health>) -> Option<Health> {
        let reporting = async {
            self.report_repairs(copy).await?;
            self.report_health(copy, known).await
        };
        let reported = timeout(REPORT_TIMEOUT, reporting).await.ok()?;
        reported
            .inspect_err(|error| {
                tracing::warn!(
                    volume = copy.name,
                    "the state of its file system is not reported yet: {error}"
                );
            })
            .ok()?
    }

    /// `None`: the file system is not mounted.
    async fn report_health(
        &self,
        copy: &LocalCopy,
        known: Option<Health>,
    ) -> Result<Option<Health>, ReportError> {
        let health = {
            let Ok(_no_operation) = copy.operation.try_lock() else {
                return Ok(known);
            };
            if known.is_none() && copy.mounts()?.is_empty() {
                return Ok(None);
            }
            match known.unwrap_or_default().measure(&copy.mount_point()) {
                Err(_) if copy.mounts()?.is_empty() => return Ok(None),
                health => health?,
            }
        };
        if known == Some(health) {
            return Ok(known);
        }

        let client = &self.config.client;
        let claim = self.claim_of(copy).await?;
        set_condition(client, &claim, FULL, health.fullness().as_ref()).await?;
        set_condition(
            client,
            &claim,
            ERRORS,
            health.errors(&self.config.node).as_ref(),
        )
        .await?;
        Ok(Some(health))
    }

    async fn report_repairs(&self, copy: &LocalCopy) -> Result<(), ReportError> {
        let read = || match std::fs::read(copy.repairs_file()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            notes => notes.map(|notes| Some(String::from_utf8_lossy(&notes).into_owned())),
        };
        let Some(notes) = read()? else {
            return Ok(());
        };

        let claim = self.claim_of(copy).await?;
        let earlier = condition(&claim, REPAIRED).and_then(|old| old.message.as_deref());
        let finding = Finding {
            reason: "Repaired",
            message: repair_message(&notes, earlier.unwrap_or_default()),
        };
        set_condition(&self.config.client, &claim, REPAIRED, Some(&finding)).await?;
        tracing::warn!(
            volume = copy.name,
            "e2fsck has repaired its file system: {notes}"
        );

        // A check may be running, and have added notes.
        if read()? == Some(notes) {
            coracle_host::remove_if_present(copy.repairs_file())?;
        }
        Ok(())
    }

    async fn claim_of(&self, copy: &LocalCopy) -> Result<PersistentVolumeClaim, ReportError> {
        let client = &self.config.client;
        let volume: PersistentVolume = client.get(None, &copy.name).await?;
        let reference = volume.spec.and_then(|spec| spec.claim_ref);
        let reference = reference.ok_or(ReportError::NoClaim)?;

        let name = reference.name.unwrap_or_default();
        let claim: PersistentVolumeClaim =
            client.get(reference.namespace.as_deref(), &name).await?;
        let is_bound = claim.metadata.uid == reference.uid;
        is_bound.then_some(claim).ok_or(ReportError::NoClaim)
    }
}

/// The new repairs come first, and those that nobody has accepted yet stay behind them.
fn repair_message(notes: &str, earlier: &str) -> String {
    let words = notes.split_whitespace().chain(earlier.split_whitespace());
    let message = words.collect::<Vec<_>>().join(" ");
    message.chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use Level::{Enough, Full, Low};

    #[test]
    fn levels_begin_sooner_than_they_end() {
        let mut level = Enough;
        let levels = [10, 9, 12, 2, 1, 4, 5, 13].map(|free| {
            level = level.next(free, 100);
            level
        });
        assert_eq!(levels, [Enough, Low, Low, Low, Full, Full, Low, Enough]);
    }

    #[test]
    fn a_terabyte_with_ten_gigabytes_left_has_enough() {
        assert_eq!(Enough.next(10 << 18, 1 << 28), Enough);
    }

    #[test]
    fn full_inodes_come_before_low_space() {
        let health = Health {
            space: Low,
            inodes: Full,
            has_errors: false,
        };
        assert_eq!(health.fullness().unwrap().reason, "NoInodes");
        assert_eq!(Health::default().fullness(), None);
    }
}
