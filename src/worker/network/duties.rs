//! The network's duties: each change must reach the kernel in time.

use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use std::borrow::Cow;
use std::time::Duration;

pub const SERVICES: Duty = rules("services", "update its rules for Services");
pub const POLICIES: Duty = rules("policies", "update its rules for NetworkPolicies");
pub const ROUTES: Duty = rules("routes", "update its routes to other nodes' pods");

const fn rules(subject: &'static str, task: &'static str) -> Duty {
    Duty {
        code: HostCode::NetworkRulesOutdated,
        subject: Cow::Borrowed(subject),
        task: Cow::Borrowed(task),
        remedy: "run `sudo coracle doctor` on it; the node keeps trying",
        is_urgent: true,
        // A small board loads thousands of Services in less.
        timeout: Duration::from_mins(2),
        retry_time: Duration::from_secs(20),
    }
}
