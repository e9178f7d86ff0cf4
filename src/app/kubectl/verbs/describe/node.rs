//! Describes nodes.

use super::RelatedObjects;
use super::page::{Page, conditions, date, labels, or_none, scalar};
use coracle_object::json_fields::{boolean, list, map, text};
use serde_json::Value;

pub fn write(page: &mut Page, node: &Value, related: &RelatedObjects) {
    page.field(0, "Name", text(node, "/metadata/name"));
    let mut roles: Vec<&str> = map(node, "/metadata/labels")
        .keys()
        .filter_map(|key| key.strip_prefix("node-role.kubernetes.io/"))
        .collect();
    roles.sort_unstable();
    page.field(0, "Roles", or_none(&roles.join(",")));
    labels(page, node);
    let created = date(text(node, "/metadata/creationTimestamp"));
    page.field(0, "CreationTimestamp", &created);
    let taints: Vec<String> = list(node, "/spec/taints")
        .iter()
        .map(|taint| match text(taint, "/value") {
            "" => format!("{}:{}", text(taint, "/key"), text(taint, "/effect")),
            value => format!("{}={value}:{}", text(taint, "/key"), text(taint, "/effect")),
        })
        .collect();
    page.field(0, "Taints", or_none(&taints.join("\n")));
    page.field(
        0,
        "Unschedulable",
        &boolean(node, "/spec/unschedulable").to_string(),
    );
    if let Some(lease) = &related.lease {
        self::lease(page, lease);
    }
    let columns = [
        ("Type", "/type"),
        ("Status", "/status"),
        ("LastHeartbeatTime", "/lastHeartbeatTime"),
        ("LastTransitionTime", "/lastTransitionTime"),
        ("Reason", "/reason"),
        ("Message", "/message"),
    ];
    conditions(page, node, true, 5, columns);
    page.line(0, "Addresses:");
    for address in list(node, "/status/addresses") {
        page.field(1, text(address, "/type"), text(address, "/address"));
    }
    for (title, pointer) in [
        ("Capacity:", "/status/capacity"),
        ("Allocatable:", "/status/allocatable"),
    ] {
        page.line(0, title);
        for (name, amount) in map(node, pointer) {
            page.field(1, name, &scalar(amount));
        }
    }
    page.line(0, "System Info:");
    for (label, field) in [
        ("Machine ID", "machineID"),
        ("System UUID", "systemUUID"),
        ("Boot ID", "bootID"),
        ("Kernel Version", "kernelVersion"),
        ("OS Image", "osImage"),
        ("Operating System", "operatingSystem"),
        ("Architecture", "architecture"),
        ("Container Runtime Version", "containerRuntimeVersion"),
        ("Kubelet Version", "kubeletVersion"),
    ] {
        page.field(1, label, text(node, &format!("/status/nodeInfo/{field}")));
    }
    let ranges: Vec<String> = list(node, "/spec/podCIDRs").iter().map(scalar).collect();
    for (label, value) in [
        ("PodCIDR", text(node, "/spec/podCIDR")),
        ("PodCIDRs", &ranges.join(",")),
        ("ProviderID", text(node, "/spec/providerID")),
    ] {
        if !value.is_empty() {
            page.field(0, label, value);
        }
    }
}

/// The node's Lease: its holder and the last renewal.
fn lease(page: &mut Page, lease: &Value) {
    page.line(0, "Lease:");
    let holder = text(lease, "/spec/holderIdentity");
    let holder = if holder.is_empty() { "<unset>" } else { holder };
    page.field(1, "HolderIdentity", holder);
    page.field(1, "AcquireTime", &date(text(lease, "/spec/acquireTime")));
    page.field(1, "RenewTime", &date(text(lease, "/spec/renewTime")));
}
