//! Describes namespaces.

use super::page::{Page, conditions, identity};
use coracle_object::json_fields::text;
use serde_json::Value;

pub fn write(page: &mut Page, namespace: &Value) {
    identity(page, namespace);
    page.field(0, "Status", text(namespace, "/status/phase"));
    let columns = [
        ("Type", "/type"),
        ("Status", "/status"),
        ("LastTransitionTime", "/lastTransitionTime"),
        ("Reason", "/reason"),
        ("Message", "/message"),
    ];
    conditions(page, namespace, true, 0, columns);
}
