//! Matches taints of nodes with tolerations of pods.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/taint-and-toleration/>

use super::pod_and_node_info::{NodeInfo, PodInfo};
use coracle_object::taint::is_tolerated;
use k8s_openapi::api::core::v1::Taint;

const CORDON: &str = "node.kubernetes.io/unschedulable";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";

/// Whether the node is cordoned and the pod does not tolerate that.
pub fn is_cordoned(pod: &PodInfo, node: &NodeInfo) -> bool {
    node.unschedulable && {
        let cordon = Taint {
            key: CORDON.to_owned(),
            effect: "NoSchedule".to_owned(),
            ..Taint::default()
        };
        !is_tolerated(&cordon, &pod.tolerations)
    }
}

/// The index of the first untolerated `NoSchedule` or `NoExecute` taint.
pub fn untolerated(pod: &PodInfo, node: &NodeInfo) -> Option<usize> {
    node.taints.iter().position(|taint| {
        // A backup tolerates every taint to follow its volume, and a toleration cannot leave one out.
        let is_futile = pod.is_backup && taint.key == UNREACHABLE;
        matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute")
            && (is_futile || !is_tolerated(taint, &pod.tolerations))
    })
}

/// The number of untolerated `PreferNoSchedule` taints.
pub fn untolerated_soft(pod: &PodInfo, node: &NodeInfo) -> usize {
    let soft = |taint: &&Taint| taint.effect == "PreferNoSchedule";
    let taints = node.taints.iter().filter(soft);
    taints
        .filter(|taint| !is_tolerated(taint, &pod.tolerations))
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tolerations_match_as_documented() {
        let taint: Taint =
            serde_json::from_value(json!({"key": "k", "value": "v", "effect": "NoSchedule"}))
                .unwrap();
        for (toleration, expected) in [
            (json!({"operator": "Exists"}), true),
            (json!({"key": "k", "operator": "Exists"}), true),
            (json!({"key": "k", "value": "v"}), true),
            (
                json!({"key": "k", "value": "v", "effect": "NoExecute"}),
                false,
            ),
            (json!({"key": "k", "value": "w"}), false),
            (json!({"key": "j", "operator": "Exists"}), false),
            (json!({"key": "k", "value": "v", "operator": "Odd"}), false),
        ] {
            let list = [serde_json::from_value(toleration.clone()).unwrap()];
            assert_eq!(is_tolerated(&taint, &list), expected, "{toleration}");
        }
    }

    #[test]
    fn prefer_no_schedule_does_not_exclude_nodes() {
        let node = NodeInfo {
            taints: serde_json::from_value(json!([
                {"key": "a", "effect": "PreferNoSchedule"}, {"key": "b", "effect": "PreferNoSchedule"}]))
            .unwrap(),
            ..NodeInfo::default()
        };
        let pod = PodInfo::default();
        assert_eq!(
            (untolerated(&pod, &node), untolerated_soft(&pod, &node)),
            (None, 2)
        );
        let spec = json!({"containers": [], "tolerations": [{"key": "a", "operator": "Exists"}]});
        let pod = PodInfo::read(serde_json::from_value(json!({"spec": spec})).unwrap());
        assert_eq!(untolerated_soft(&pod, &node), 1);
    }
}
