//! The worker's actions. Each stores its result in the pod's state; a failure is stored with the time of the next try.

mod compose;
mod compose_claim;
mod compose_copy;
mod compose_files;
mod compose_pause;
mod compose_start;
mod container;
mod devices;
mod disks;
mod env_files;
mod eviction;
mod fs_group;
mod history;
pub mod hooks;
mod image;
mod logs;
mod mirror;
mod resize;
mod sandbox;
pub mod shared_network;
mod sources;
mod started_images;
mod stop;
mod termination_message;
mod volume_files;
mod volumes;

use crate::sync::worker::Worker;

/// Back-off for volumes and sandboxes: half a second, doubling to about two minutes (upstream's
/// `exponentialbackoff` for volume operations).
const RETRY_MS_FIRST: i64 = 500;
const RETRY_MS_MAX: i64 = 122_000;
/// After about ten minutes of failures they wait as long as a crashed container, because an attempt may write as much.
const LASTING_FAILURES: u32 = 12;
const LASTING_RETRY_MS: i64 = 300_000;
/// Wait before configuring a container again whose ConfigMap or Secret is missing (upstream's sync after an error).
const CONFIG_RETRY_MS: i64 = 10_000;
/// The same for a container above a limit, because finding that out takes long.
const TOO_LARGE_RETRY_MS: i64 = 60_000;
/// Limits of the messages in a pod's status: each, and all together. Messages may quote expanded variables.
const MESSAGE_BYTES_MAX: usize = 16 * 1024;
const MESSAGES_BYTES_MAX: usize = 256 * 1024;

fn retry_ms(failures: u32) -> i64 {
    if failures >= LASTING_FAILURES {
        return LASTING_RETRY_MS;
    }
    RETRY_MS_FIRST
        .saturating_mul(1 << failures.min(10))
        .min(RETRY_MS_MAX)
}

impl Worker {
    /// Cuts a message to one container's share of the status.
    fn status_message(&self, message: &str) -> String {
        let share = MESSAGES_BYTES_MAX / self.state.containers.len().max(1);
        let end = message.floor_char_boundary(share.min(MESSAGE_BYTES_MAX));
        message.get(..end).unwrap_or(message).to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_grow_to_two_minutes_and_later_to_five() {
        assert_eq!(
            (retry_ms(0), retry_ms(1), retry_ms(11), retry_ms(30)),
            (500, 1000, 122_000, 300_000)
        );
    }
}
