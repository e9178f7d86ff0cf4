//! Runs the scrub each day, repeats one that has failed, and reports both as duties.

use super::scrub::{Scrub, ScrubError};
use coracle_host::back_off::doubled;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use std::borrow::Cow;
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

/// Boards that are switched off every night get a scrub too.
const FIRST_AFTER: Duration = Duration::from_hours(1);
pub const INTERVAL: Duration = Duration::from_hours(24);
/// Images are most of the bytes, and each start verifies those in use.
const IMAGES_EVERY: u32 = 7;
/// After a failure, and on a board that never runs for an hour.
const SOON: Duration = Duration::from_mins(5);
/// Has a byte for each start since the last scrub.
const STARTS_FILE: &str = "starts-since-scrub";
/// After this many the first scrub comes soon, and after many more that has failed too.
const STARTS_USUAL: u64 = 5;
const STARTS_MAX: u64 = 50;

const STORE: Duty = duty("store", "verify its store");
const IMAGES: Duty = duty("images", "verify its images");

const fn duty(subject: &'static str, task: &'static str) -> Duty {
    Duty {
        code: HostCode::ScrubOverdue,
        subject: Cow::Borrowed(subject),
        task: Cow::Borrowed(task),
        remedy: "check its disk and its power supply, and run `sudo coracle doctor --verify` on it",
        is_urgent: true,
        // Enough for 160 GiB of images.
        timeout: Duration::from_hours(48),
        retry_time: Duration::from_mins(30),
    }
}

fn count_start(data_dir: &Path) -> io::Result<u64> {
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(data_dir.join(STARTS_FILE))?;
    let earlier = file.metadata()?.len();
    if earlier < STARTS_MAX {
        file.write_all(b".")?;
    }
    Ok(earlier + 1)
}

/// Reports the end of a pass, also of one that a person has asked for. Blocks.
pub fn report(data_dir: &Path, with_images: bool, result: &Result<(), ScrubError>) {
    if let Err(error @ (ScrubError::Store(_) | ScrubError::Thread(_))) = result {
        return STORE.failed(error);
    }

    STORE.succeeded();
    STORE.due_in(INTERVAL);
    if with_images {
        IMAGES.record(result);
        IMAGES.due_in(INTERVAL * IMAGES_EVERY);
    }
    if let Err(error) = coracle_host::remove_if_present(data_dir.join(STARTS_FILE)) {
        tracing::warn!("cannot remove {STARTS_FILE}: {error}");
    }
}

pub async fn run(scrub: Scrub) {
    STORE.due_in(FIRST_AFTER);
    IMAGES.due_in(FIRST_AFTER);
    let starts = count_start(&scrub.data_dir).unwrap_or_else(|error| {
        tracing::warn!("cannot write {STARTS_FILE}: {error}");
        1
    });
    if starts > STARTS_MAX {
        STORE.failed(&"it keeps restarting before the check ends");
    }
    tokio::time::sleep(if starts > STARTS_USUAL {
        SOON
    } else {
        FIRST_AFTER
    })
    .await;

    for day in (0..IMAGES_EVERY).cycle() {
        let mut pause = SOON;
        while !scrub.run_slowly(day == 0).await {
            tokio::time::sleep(pause).await;
            pause = doubled(pause, INTERVAL);
        }
        tokio::time::sleep(INTERVAL).await;
    }
}
