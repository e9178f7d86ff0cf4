//! Finds settings that keep a workload's new pods from running. A trial would prove nothing then.

use super::pod_specs::{add_checksums, template};
use crate::pod_specs::name_of;
use coracle_diagnosis::cluster::is_ignored;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{at, boolean, integer, text};
use coracle_object_status::rollout::replicas;
use serde_json::Value;

const PARTITION: &str = "/spec/updateStrategy/rollingUpdate/partition";

fn is_paused(workload: &Value) -> bool {
    boolean(workload, "/spec/paused")
}

fn is_on_delete(workload: &Value) -> bool {
    text(workload, "/spec/updateStrategy/type") == "OnDelete"
}

fn has_full_partition(workload: &Value) -> bool {
    integer(workload, PARTITION) >= replicas(workload).max(1)
}

/// For the publisher: a message for each workload whose pods change, and whose own settings stop the rollout.
pub fn untried_changes(mut previous: Vec<Value>, mut objects: Vec<Value>) -> Vec<String> {
    add_checksums(&mut previous, b"");
    add_checksums(&mut objects, b"");

    let check = |object: &Value| {
        let id = ObjectId::of(object);
        let before = previous
            .iter()
            .find(|old| name_of(&ObjectId::of(old)) == name_of(&id));
        let setting = match before {
            Some(before) if template(before) == template(object) => return None,
            _ if is_paused(object) => "paused: true",
            Some(_) if is_on_delete(object) => "the update strategy OnDelete",
            Some(_) if has_full_partition(object) => "a partition that covers all replicas",
            _ => return None,
        };
        Some(format!(
            "{id} has {setting}, so sites would keep its new pods untried, and could not roll them back later; remove that setting"
        ))
    };
    objects
        .iter()
        .filter(|object| text(object, "/apiVersion") == "apps/v1")
        .filter_map(check)
        .collect()
}

/// The cause and its remedy, unless the release's own object `wanted` asks for that setting.
pub fn cause(live: &Value, wanted: &Value) -> Option<&'static str> {
    let is_local = |has_setting: fn(&Value) -> bool| has_setting(live) && !has_setting(wanted);

    if text(wanted, "/apiVersion") != "apps/v1" {
        None
    } else if is_local(is_paused) {
        Some("its rollout is paused, so its new pods cannot be tried; use `coracle rollout resume`")
    } else if is_local(is_on_delete) {
        Some(
            "its update strategy is OnDelete, so its new pods cannot be tried; set it to RollingUpdate",
        )
    } else if is_local(has_full_partition) && integer(wanted, PARTITION) == 0 {
        Some("its partition covers all replicas, so its new pods cannot be tried; lower it")
    } else if is_local(|object| at(object, "/spec/replicas").and_then(Value::as_i64) == Some(0))
        && !is_ignored(live)
    {
        Some(
            "it is scaled to 0, so its new pods cannot be tried; scale it up, or annotate it with coracle.dev/ignore-health=true",
        )
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_publisher_objects_to_pods_that_no_site_would_try() {
        let partition = |first: u8| json!({"replicas": 2, "updateStrategy": {"rollingUpdate": {"partition": first}}});
        for (spec, objections) in [
            (json!({"paused": true}), 1),
            (json!({"updateStrategy": {"type": "OnDelete"}}), 1),
            (partition(2), 1),
            (partition(1), 0),
        ] {
            let mut set = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "spec": spec});
            set["spec"]["template"] = json!({"spec": {"volumes": [{"configMap": {"name": "a"}}]}});
            let release = |mode: &str| {
                vec![
                    set.clone(),
                    json!({"kind": "ConfigMap", "metadata": {"name": "a"}, "data": {"mode": mode}}),
                ]
            };

            assert_eq!(
                untried_changes(release("1"), release("2")).len(),
                objections
            );
            assert_eq!(untried_changes(release("1"), release("1")).len(), 0);
        }
    }

    #[test]
    fn only_settings_from_outside_the_release_stop_it() {
        let partition = |first: u8| json!({"replicas": 2, "updateStrategy": {"rollingUpdate": {"partition": first}}});
        for (spec, is_stopped) in [
            (json!({"paused": true}), true),
            (json!({"replicas": 0}), true),
            (json!({"updateStrategy": {"type": "OnDelete"}}), true),
            (partition(2), true),
            (partition(1), false),
            (json!({}), false),
        ] {
            let live = json!({"apiVersion": "apps/v1", "spec": spec});
            assert_eq!(
                cause(&live, &json!({"apiVersion": "apps/v1"})).is_some(),
                is_stopped,
                "{live}"
            );
            assert_eq!(cause(&live, &live), None);
        }
    }
}
