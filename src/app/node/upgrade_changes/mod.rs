//! Names the changes since 0.4.0 that a cluster's objects will meet.
//!
//! The command that upgrades is that of 0.4.0, which reports only a refusal. So a server's first trial refuses for the objects
//! that would stop working, and `coracle upgrade --dry-run` of this version names all changes.

mod blockers;
mod notices;
mod objects;
mod refusals;

use crate::NodeConfig;
use coracle_client::Client;
use coracle_object::json_fields::{list, text};
use coracle_records::annotations::RUNS_INGRESS;
use coracle_records::compose::CHECKS_FEATURE;
use coracle_records::held_ports::{INGRESS_LISTENERS, IngressPorts};
use coracle_store::Store;
use objects::{Listed, Objects};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub use refusals::check_confirmed;

/// The reason must fit into a pod's termination message of 4 KiB.
const NAMED_MAX: usize = 6;

/// Each entry names an object, its change and the upgrade step.
#[derive(Debug, Default)]
pub struct UpgradeChanges {
    /// The upgrade's trial refuses for these.
    pub blockers: BTreeSet<String>,
    pub notices: BTreeSet<String>,
}

impl UpgradeChanges {
    /// `None`: all nodes already run this version.
    pub async fn of_cluster(client: &Client) -> Result<Option<UpgradeChanges>, anyhow::Error> {
        UpgradeChanges::of(&Listed::fetch(client).await?)
    }

    fn of(objects: &dyn Objects) -> Result<Option<UpgradeChanges>, anyhow::Error> {
        let mut nodes: Vec<Value> = objects.scan("nodes/").collect::<Result<_, _>>()?;
        nodes.retain(runs_previous_release);
        if nodes.is_empty() {
            return Ok(None);
        }

        let refusals = refusals::find(objects)?;
        let mut blockers: BTreeSet<String> = refusals.iter().map(ToString::to_string).collect();
        for node in &nodes {
            let name = text(node, "/metadata/name");
            blockers.extend(blockers::find(objects, name, &IngressPorts::of_json(node))?);
        }
        let notices = notices::find(objects)?;
        Ok(Some(UpgradeChanges { blockers, notices }))
    }
}

/// Fails if this version would lock a node out, or stop serving the cluster or an object on this server.
pub fn check(config: &NodeConfig, store: &Store) -> Result<(), anyhow::Error> {
    if let Some(refusal) = refusals::find(store)?.into_iter().next() {
        return Err(refusal);
    }

    // The Node describes the outgoing binary until the kubelet reports again.
    let node = store.read(&format!("nodes/{}", config.node_name))?;
    if node.is_null() || !runs_previous_release(&node) {
        return Ok(());
    }

    let held = config.ingress.as_ref().map(|ingress| {
        let listeners = IngressPorts::annotation([ingress.listeners.http, ingress.listeners.https]);
        let annotations = json!({RUNS_INGRESS: "true", INGRESS_LISTENERS: listeners});
        IngressPorts::of_json(&json!({"metadata": {"annotations": annotations}}))
    });
    let blockers = blockers::find(store, &config.node_name, &held.unwrap_or_default())?;

    let named: Vec<&str> = blockers
        .iter()
        .take(NAMED_MAX)
        .map(String::as_str)
        .collect();
    anyhow::ensure!(
        named.is_empty(),
        "the new version would stop serving some objects. Correct them, and upgrade again ({} of {}; `upgrade --dry-run` of the new binary lists all changes):\n- {}",
        named.len(),
        blockers.len(),
        named.join("\n- ")
    );
    Ok(())
}

fn runs_previous_release(node: &Value) -> bool {
    let mut features = list(node, "/status/declaredFeatures").iter();
    !features.any(|feature| feature == CHECKS_FEATURE)
}

fn name_of(object: &Value) -> String {
    match (
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name"),
    ) {
        ("", name) => name.to_owned(),
        (namespace, name) => format!("{namespace}/{name}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_nodes_of_the_previous_release_have_changes() {
        let changes = |features: Value, runs_ingress: &str| {
            let node = json!({"metadata": {"name": "pi", "annotations": {RUNS_INGRESS: runs_ingress}},
                "status": {"declaredFeatures": features}});
            let container = json!({"name": "c", "ports": [{"containerPort": 80, "hostPort": 80}]});
            let pod = json!({"metadata": {"namespace": "a", "name": "web"},
                "spec": {"nodeName": "pi", "containers": [container]}});

            let mut objects = Listed::default();
            objects.add("nodes", vec![node]);
            objects.add("pods", vec![pod]);
            let changes = UpgradeChanges::of(&objects).unwrap();
            changes.map(|changes| changes.blockers.len())
        };

        assert_eq!(changes(json!([]), "true"), Some(1));
        assert_eq!(changes(json!([]), "false"), Some(0));
        assert_eq!(changes(json!([CHECKS_FEATURE]), "true"), None);
    }

    #[test]
    fn a_node_that_is_too_old_is_a_blocker() {
        let node = json!({"metadata": {"name": "pi"}, "status": {"conditions": [{"type": "Ready", "status": "True"}],
            "nodeInfo": {"containerRuntimeVersion": "coracle://0.3.0"}}});
        let mut objects = Listed::default();
        objects.add("nodes", vec![node]);

        let blockers = UpgradeChanges::of(&objects).unwrap().unwrap().blockers;
        assert!(blockers.first().unwrap().starts_with("pi "), "{blockers:?}");
    }
}
