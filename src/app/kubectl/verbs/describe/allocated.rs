//! The resources that a node's pods request, relative to what the node can allocate.

use super::page::Page;
use coracle_object::json_fields::{map, text};
use coracle_object::pod::pod_resource;
use coracle_object::quantity::Quantity;
use coracle_object::time;
use serde_json::Value;

const RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];

/// `pods`: the node's pods that have not ended.
pub fn write(page: &mut Page, node: &Value, pods: &[Value], now: i64) {
    let count = format!("({} in total)", pods.len());
    page.field(0, "Non-terminated Pods", &count);
    page.row(
        1,
        [
            "Namespace",
            "Name",
            "",
            "CPU Requests",
            "CPU Limits",
            "Memory Requests",
            "Memory Limits",
            "Age",
        ],
    );
    page.row(
        1,
        [
            "---------",
            "----",
            "",
            "------------",
            "----------",
            "---------------",
            "-------------",
            "---",
        ],
    );
    for pod in pods {
        let cell = |resource: &str, kind: &str| {
            with_percentage(node, resource, pod_resource(pod, kind, resource))
        };
        page.row(
            1,
            [
                text(pod, "/metadata/namespace"),
                text(pod, "/metadata/name"),
                "",
                &cell("cpu", "requests"),
                &cell("cpu", "limits"),
                &cell("memory", "requests"),
                &cell("memory", "limits"),
                &time::age(text(pod, "/metadata/creationTimestamp"), now),
            ],
        );
    }
    page.line(0, "Allocated resources:");
    page.line(
        1,
        "(Total limits may be over 100 percent, i.e., overcommitted.)",
    );
    page.row(1, ["Resource", "Requests", "Limits"]);
    page.row(1, ["--------", "--------", "------"]);
    for resource in RESOURCES {
        let total = |kind: &str| {
            let nano = pods.iter().fold(0_i128, |total, pod| {
                total.saturating_add(pod_resource(pod, kind, resource).nano)
            });
            with_percentage(node, resource, Quantity { nano })
        };
        page.row(1, [resource, &total("requests"), &total("limits")]);
    }
}

fn with_percentage(node: &Value, resource: &str, amount: Quantity) -> String {
    const MIB: i64 = 1 << 20;
    let available = map(node, "/status/allocatable")
        .get(resource)
        .and_then(Value::as_str)
        .and_then(|whole| Quantity::parse(whole).ok())
        .map_or(0, |whole| whole.nano);
    let share = if available > 0 {
        amount.nano.saturating_mul(100) / available
    } else {
        0
    };
    let value = match amount.value() {
        0 => "0".to_owned(),
        _ if resource == "cpu" && amount.milli() % 1000 != 0 => format!("{}m", amount.milli()),
        bytes if bytes % MIB == 0 => format!("{}Mi", bytes / MIB),
        bytes => bytes.to_string(),
    };
    format!("{value} ({share}%)")
}
