//! Decides which new and removed objects must be durable before the kubelet acts on them.

use coracle_object::json_text;
use coracle_object::pod::is_finished;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Urgency {
    /// The change decides which pods start without a server.
    Now,
    NextFlush,
}

impl Urgency {
    /// For a new pod and its tokens. Pods of Jobs are many, and one that a power cut takes from the replica only waits
    /// for a server.
    pub fn of_new_pod(pod: &[u8]) -> Urgency {
        match &*json_text::text(pod, "/spec/restartPolicy") {
            "Never" | "OnFailure" => Urgency::NextFlush,
            _ => Urgency::Now,
        }
    }

    /// A finished pod does not start again once its status is on the disk, which takes until the next flush at most.
    pub fn of_deleted_pod(pod: &[u8]) -> Urgency {
        if is_finished(&json_text::text(pod, "/status/phase")) {
            Urgency::of_new_pod(pod)
        } else {
            Urgency::Now
        }
    }
}
