//! Decides which pods of a node a drain removes, skips, or refuses to remove without an explicit flag.
//! <https://kubernetes.io/docs/tasks/administer-cluster/safely-drain-node/>

use coracle_object::json_fields::{boolean, list, present, text};
use coracle_object::time;
use serde_json::Value;

/// The flags that affect the decision.
#[derive(Debug, Clone, Copy, Default)]
pub struct DrainFlags {
    pub ignore_daemon_sets: bool,
    pub delete_empty_dir_data: bool,
    pub force: bool,
    /// Skip pods that were deleted more than this many seconds ago; 0: skip none.
    pub skip_deleted_seconds: i64,
}

/// The decision about a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Decision {
    Remove,
    /// Remove it and print this warning.
    RemoveWithWarning(&'static str),
    Skip,
    /// Skip it and print this warning.
    SkipWithWarning(&'static str),
    Refuse(&'static str),
}

/// `owner_exists`: whether the DaemonSet that owns the pod exists.
pub fn decide(pod: &Value, allowed: DrainFlags, owner_exists: bool, now: i64) -> Decision {
    let finished = coracle_object::pod::is_finished(text(pod, "/status/phase"));
    let owner = list(pod, "/metadata/ownerReferences")
        .iter()
        .find(|owner| boolean(owner, "/controller"));
    if allowed.skip_deleted_seconds > 0
        && time::unix_seconds(text(pod, "/metadata/deletionTimestamp"))
            .is_some_and(|deleted| now - deleted > allowed.skip_deleted_seconds)
    {
        return Decision::Skip;
    }
    let of_daemon_set = owner.is_some_and(|owner| text(owner, "/kind") == "DaemonSet");
    if of_daemon_set && !finished {
        if !owner_exists {
            return if allowed.force {
                Decision::RemoveWithWarning("deleting Pods whose DaemonSet is gone")
            } else {
                Decision::Refuse(
                    "cannot delete Pods whose DaemonSet is gone (use --force to override)",
                )
            };
        }
        return if allowed.ignore_daemon_sets {
            Decision::SkipWithWarning("ignoring DaemonSet-managed Pods")
        } else {
            Decision::Refuse(
                "cannot delete DaemonSet-managed Pods (use --ignore-daemonsets to ignore)",
            )
        };
    }
    if present(pod, "/metadata/annotations/kubernetes.io~1config.mirror") {
        return Decision::Skip;
    }
    if finished {
        return Decision::Remove;
    }
    let local = list(pod, "/spec/volumes")
        .iter()
        .any(|volume| present(volume, "/emptyDir"));
    if local && !allowed.delete_empty_dir_data {
        return Decision::Refuse(
            "cannot delete Pods with local storage (use --delete-emptydir-data to override)",
        );
    }
    match owner {
        Some(_) => Decision::Remove,
        None if allowed.force => {
            Decision::RemoveWithWarning("deleting Pods that declare no controller")
        }
        None => Decision::Refuse(
            "cannot delete Pods that declare no controller (use --force to override)",
        ),
    }
}

/// Groups pods by reason: `reason: ns/a, ns/b; other: ns/c`.
pub fn group_by_reason(found: &[(&'static str, String)], separator: &str) -> String {
    let mut reasons: Vec<&str> = found.iter().map(|(reason, _)| *reason).collect();
    reasons.sort_unstable();
    reasons.dedup();
    let sentences: Vec<String> = reasons
        .into_iter()
        .map(|reason| {
            let pods: Vec<&str> = found
                .iter()
                .filter(|(other, _)| *other == reason)
                .map(|(_, pod)| pod.as_str())
                .collect();
            format!("{reason}: {}", pods.join(", "))
        })
        .collect();
    sentences.join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn decisions_match_kubectl() {
        let pod = |patch: Value| {
            let mut pod = json!({"metadata": {"ownerReferences": [{"kind": "ReplicaSet", "controller": true}]}, "status": {"phase": "Running"}});
            json_patch::merge(&mut pod, &patch);
            pod
        };
        let daemon =
            json!({"metadata": {"ownerReferences": [{"kind": "DaemonSet", "controller": true}]}});
        let bare = json!({"metadata": {"ownerReferences": null}});
        let scratch = json!({"spec": {"volumes": [{"name": "a", "emptyDir": {}}]}});
        let none = DrainFlags::default();
        let all = DrainFlags {
            ignore_daemon_sets: true,
            delete_empty_dir_data: true,
            force: true,
            skip_deleted_seconds: 0,
        };
        let kind = |verdict: Decision| match verdict {
            Decision::Remove => "take",
            Decision::RemoveWithWarning(_) => "take!",
            Decision::Skip => "leave",
            Decision::SkipWithWarning(_) => "leave!",
            Decision::Refuse(_) => "refuse",
        };
        for (patch, exists, strict, lenient) in [
            (json!({}), true, "take", "take"),
            (daemon.clone(), true, "refuse", "leave!"),
            (daemon, false, "refuse", "take!"),
            (bare.clone(), true, "refuse", "take!"),
            (scratch, true, "refuse", "take"),
            (
                json!({"metadata": {"ownerReferences": null, "annotations": {"kubernetes.io/config.mirror": "x"}}}),
                true,
                "leave",
                "leave",
            ),
            (
                json!({"metadata": {"ownerReferences": null}, "status": {"phase": "Failed"}}),
                true,
                "take",
                "take",
            ),
        ] {
            let pod = pod(patch);
            assert_eq!(kind(decide(&pod, none, exists, 0)), strict, "{pod}");
            assert_eq!(kind(decide(&pod, all, exists, 0)), lenient, "{pod}");
        }
        let going = pod(json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:10Z"}}));
        let skip = DrainFlags {
            skip_deleted_seconds: 5,
            ..none
        };
        assert_eq!(decide(&going, skip, true, 14), Decision::Remove);
        assert_eq!(decide(&going, skip, true, 16), Decision::Skip);
    }

    #[test]
    fn pods_are_grouped_by_reason() {
        let found = [
            ("b", "x/1".to_owned()),
            ("a", "x/2".to_owned()),
            ("b", "y/3".to_owned()),
        ];
        assert_eq!(group_by_reason(&found, "; "), "a: x/2; b: x/1, y/3");
    }
}
