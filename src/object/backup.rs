//! What the command line, the kubelet and `status` share about backups of claims. A CronJob makes them with restic.

use sha2::{Digest, Sha256};

/// On a CronJob: the claim that it saves.
pub const BACKUP_OF: &str = "coracle.dev/backup-of";
/// On a pod: while this container of it runs, the other pods that use its claims are paused.
pub const PAUSING_CONTAINER: &str = "coracle.dev/pausing-container";
/// On the same pod: after this many seconds the container is killed, and the others go on.
pub const PAUSE_SECONDS: &str = "coracle.dev/pause-seconds";
pub const PAUSE_SECONDS_DEFAULT: u64 = 120;
pub const PAUSE_SECONDS_MAX: u64 = 3600;
/// On the other pods: a command that runs in them, as a JSON array or as a line for `sh`.
pub const BEFORE_HOOK: &str = "coracle.dev/before-backup";
pub const AFTER_HOOK: &str = "coracle.dev/after-backup";

/// The limit for the name of a CronJob.
const NAME_BYTES_MAX: usize = 52;

/// The name of a claim's CronJob and of its Secret.
pub fn schedule_name(claim: &str) -> String {
    object_name("backup", claim)
}

/// A name for an object that serves a claim. Any kind accepts it.
pub fn object_name(purpose: &str, claim: &str) -> String {
    let name = format!("{purpose}-{claim}");
    if name.len() <= NAME_BYTES_MAX && !name.contains('.') {
        return name;
    }
    let hash = Sha256::digest(claim)
        .into_iter()
        .take(4)
        .fold(0_u32, |hash, byte| hash << 8 | u32::from(byte));
    let start: String = name
        .replace('.', "-")
        .chars()
        .take(NAME_BYTES_MAX - 9)
        .collect();
    format!("{start}-{hash:08x}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_and_distinct() {
        assert_eq!(schedule_name("data-db-0"), "backup-data-db-0");
        assert_ne!(schedule_name("a.b"), schedule_name("a-b"));
        let [one, other] = ["1", "2"].map(|end| schedule_name(&("x".repeat(200) + end)));
        assert!(one != other && one.len() == NAME_BYTES_MAX, "{one} {other}");
    }
}
