//! The Leases with which applications hold a release back.

use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{integer, text};
use coracle_object::time;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

const DURATION_SECONDS_MAX: i64 = 24 * 3600;
/// A Lease that has expired by its date gets this long to show a renewal, because its holder's clock may be wrong.
const EXPIRED_SECONDS_MAX: i64 = 20;

/// The namespaces whose Leases count for a release with these objects.
pub fn namespaces(objects: &[ObjectId]) -> BTreeSet<String> {
    let namespace = |id: &ObjectId| match id.namespace.as_str() {
        // Other objects without a namespace may be of kinds that have none.
        "" => (matches!(id.group(), "apps" | "batch")
            || matches!(id.kind.as_str(), "Pod" | "ReplicationController"))
        .then(|| "default".to_owned()),
        named => Some(named.to_owned()),
    };
    objects.iter().filter_map(namespace).collect()
}

/// Follows the Leases while one release waits.
#[derive(Default)]
pub struct Holds {
    /// By namespace and name.
    seen: BTreeMap<String, Renewal>,
}

struct Renewal {
    time: String,
    end: Instant,
}

impl Holds {
    /// Returns a Lease that holds now.
    pub fn observe(&mut self, leases: &[Value], now: Instant, date: i64) -> Option<String> {
        let mut before = std::mem::take(&mut self.seen);
        for lease in leases {
            let namespace = text(lease, "/metadata/namespace");
            let name = format!("{namespace}/{}", text(lease, "/metadata/name"));

            let renewed = text(lease, "/spec/renewTime");
            let seconds =
                integer(lease, "/spec/leaseDurationSeconds").clamp(0, DURATION_SECONDS_MAX);
            let has_expired = time::unix_seconds(renewed).is_some_and(|at| at + seconds < date);
            let after = |seconds: i64| now + Duration::from_secs(seconds.unsigned_abs());
            let end = match before.remove(&name) {
                Some(last) if last.time == renewed => last.end,
                None if has_expired => after(seconds.min(EXPIRED_SECONDS_MAX)),
                _ => after(seconds),
            };
            self.seen.insert(
                name,
                Renewal {
                    time: renewed.to_owned(),
                    end,
                },
            );
        }

        let holder = self.seen.iter().find(|(_, renewal)| now < renewal.end);
        holder.map(|(name, _)| name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_diagnosis::cluster::release::HoldLeases;
    use serde_json::json;

    /// Whether a Lease of an hour still holds after a minute in 2026, if it shows these two years.
    fn still_holds(namespace: &str, years: [u32; 2]) -> bool {
        let mut holds = Holds::default();
        let objects = [
            json!({"metadata": {"namespace": "shop"}}),
            json!({"kind": "ClusterRole"}),
        ];
        let namespaces = namespaces(&objects.each_ref().map(ObjectId::of));
        let labelled = [json!({"metadata": {"name": "till"}})];
        let date = time::unix_seconds("2026-01-01T00:10:00Z").unwrap();
        let mut observe = |year: u32, now| {
            let spec = json!({"leaseDurationSeconds": 3600, "renewTime": format!("{year}-01-01T00:00:00.000000Z")});
            let lease = json!({"metadata": {"namespace": namespace, "name": "sale"}, "spec": spec});
            let leases = HoldLeases::new(&[lease], &labelled, &namespaces);
            holds.observe(&leases.counted, now, date).is_some()
        };

        let start = Instant::now();
        observe(years[0], start);
        observe(years[1], start + Duration::from_mins(1))
    }

    #[test]
    fn only_living_leases_of_named_namespaces_hold() {
        assert!(still_holds("shop", [2026, 2026]));
        assert!(still_holds("till", [2026, 2026]));
        assert!(still_holds("shop", [2020, 2021]));
        assert!(!still_holds("shop", [2020, 2020]));
        assert!(!still_holds("default", [2026, 2026]));
        assert!(!still_holds("kube-node-lease", [2026, 2027]));
    }
}
