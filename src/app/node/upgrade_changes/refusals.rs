//! The reasons for which any trial of this version ends, from whichever release.

use super::objects::Objects;
use crate::generation::config_map;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::text;
use coracle_records::generation::{CONFIRM_COMMAND, serves_unconfirmed};
use coracle_records::skew;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::Value;

pub fn find(objects: &dyn Objects) -> Result<Vec<anyhow::Error>, anyhow::Error> {
    let mut refusals = Vec::new();
    let record = objects.read(&config_map::store_key())?;
    if !record.is_null() {
        refusals.extend(check_confirmed(&serde_json::from_value(record)?).err());
    }
    for node in objects.scan("nodes/") {
        refusals.extend(check_release(&node?).err());
    }
    Ok(refusals)
}

/// The upgrade would lock out a node that is too old. One that is not Ready may have been gone for long, and does not count.
fn check_release(node: &Value) -> Result<(), anyhow::Error> {
    let runtime = text(node, "/status/nodeInfo/containerRuntimeVersion");

    if has_condition(node, "Ready")
        && let Some(release) = runtime.strip_prefix("coracle://")
        && let Err(cause) = skew::check(release)
    {
        anyhow::bail!("{} {cause}", text(node, "/metadata/name"));
    }
    Ok(())
}

pub fn check_confirmed(record: &ConfigMap) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        !serves_unconfirmed(record),
        "nobody has confirmed this cluster's restore, so the new version would make it a rehearsal, without addresses, alerts or backups. If it \
         replaces the original, run `sudo {CONFIRM_COMMAND}` on a server, and upgrade again"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_ready_node_of_an_old_release_ends_a_trial() {
        for (runtime, ready, is_refused) in [
            ("coracle://0.0.1", "True", true),
            ("coracle://0.0.1", "Unknown", false),
            ("coracle://0.4.0", "True", false),
            ("", "True", false),
        ] {
            let node = json!({"status": {
                "conditions": [{"type": "Ready", "status": ready}],
                "nodeInfo": {"containerRuntimeVersion": runtime},
            }});
            assert_eq!(check_release(&node).is_err(), is_refused, "{node}");
        }
    }
}
