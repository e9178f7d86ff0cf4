//! Describes pods.

use super::containers;
use super::page::{self, Page, date, entries, name_and_namespace, or_none};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{integer, list, present, text};
use coracle_object::time;
use serde_json::Value;

pub fn write(page: &mut Page, pod: &Value, now: i64) {
    identity(page, pod);
    status(page, pod, now);
    page.field(0, "IP", text(pod, "/status/podIP"));
    let addresses = list(pod, "/status/podIPs");
    if addresses.is_empty() {
        page.field(0, "IPs", "<none>");
    } else {
        page.line(0, "IPs:");
        for address in addresses {
            page.field(1, "IP", text(address, "/ip"));
        }
    }
    page::controller(page, pod);
    if !text(pod, "/status/nominatedNodeName").is_empty() {
        let node = text(pod, "/status/nominatedNodeName");
        page.field(0, "NominatedNodeName", node);
    }
    containers::write(page, pod, 0);
    let gates = list(pod, "/spec/readinessGates");
    if !gates.is_empty() {
        page.line(0, "Readiness Gates:");
        page.row(1, ["Type", "Status"]);
    }
    for gate in gates {
        let kind = text(gate, "/conditionType");
        let status = text(condition(pod, kind), "/status");
        page.row(1, [&format!("{kind} "), or_none(status)]);
    }
    let columns = [("Type", "/type"), ("Status", "/status")];
    page::conditions(page, pod, false, 1, columns);
    super::volumes::write(page, pod, 0);
    page.field(0, "QoS Class", text(pod, "/status/qosClass"));
    placement(page, pod, 0);
}

fn identity(page: &mut Page, pod: &Value) {
    name_and_namespace(page, pod);
    page.field(0, "Priority", &integer(pod, "/spec/priority").to_string());
    for (label, pointer) in [
        ("Priority Class Name", "/spec/priorityClassName"),
        ("Runtime Class Name", "/spec/runtimeClassName"),
        ("Service Account", "/spec/serviceAccountName"),
    ] {
        if !text(pod, pointer).is_empty() {
            page.field(0, label, text(pod, pointer));
        }
    }
    let node = match (text(pod, "/spec/nodeName"), text(pod, "/status/hostIP")) {
        ("", _) => "<none>".to_owned(),
        (node, address) => format!("{node}/{address}"),
    };
    page.field(0, "Node", &node);
    if present(pod, "/status/startTime") {
        page.field(0, "Start Time", &date(text(pod, "/status/startTime")));
    }
    page::labels(page, pod);
}

fn status(page: &mut Page, pod: &Value, now: i64) {
    let phase = text(pod, "/status/phase");
    let deleted = text(pod, "/metadata/deletionTimestamp");
    if deleted.is_empty() || coracle_object::pod::is_finished(phase) {
        page.field(0, "Status", phase);
    } else {
        let status = format!("Terminating (lasts {})", time::age(deleted, now));
        page.field(0, "Status", &status);
        let grace = integer(pod, "/metadata/deletionGracePeriodSeconds");
        page.field(0, "Termination Grace Period", &format!("{grace}s"));
    }
    for (label, pointer) in [
        ("Reason", "/status/reason"),
        ("Message", "/status/message"),
        (
            "SeccompProfile",
            "/spec/securityContext/seccompProfile/type",
        ),
        (
            "LocalhostProfile",
            "/spec/securityContext/seccompProfile/localhostProfile",
        ),
    ] {
        if !text(pod, pointer).is_empty() {
            page.field(0, label, text(pod, pointer));
        }
    }
}

/// Node selectors and tolerations of a pod or a pod template.
pub fn placement(page: &mut Page, pod: &Value, depth: usize) {
    let selectors = entries(pod, "/spec/nodeSelector");
    page.field(depth, "Node-Selectors", &selectors);
    let tolerations: Vec<String> = list(pod, "/spec/tolerations")
        .iter()
        .map(toleration)
        .collect();
    page.field(depth, "Tolerations", or_none(&tolerations.join("\n")));
}

/// `key=value:effect op=Exists for 300s`
fn toleration(toleration: &Value) -> String {
    let mut line = text(toleration, "/key").to_owned();
    if !text(toleration, "/value").is_empty() {
        line.push('=');
        line.push_str(text(toleration, "/value"));
    }
    if !text(toleration, "/effect").is_empty() {
        line.push(':');
        line.push_str(text(toleration, "/effect"));
    }
    if text(toleration, "/operator") == "Exists" && text(toleration, "/value").is_empty() {
        if !line.is_empty() {
            line.push(' ');
        }
        line.push_str("op=Exists");
    }
    if present(toleration, "/tolerationSeconds") {
        line.push_str(" for ");
        line.push_str(&integer(toleration, "/tolerationSeconds").to_string());
        line.push('s');
    }
    line
}
