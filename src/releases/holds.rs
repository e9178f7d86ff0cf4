//! The Leases with which applications hold a release back.

use coracle_client::{Client, ClientError};
use coracle_object::json_fields::{integer, list, present, text};
use coracle_object::{clock, time};
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// On a Lease: it holds. On a Namespace: its Leases count, although no release has objects there.
const LABEL: &str = "coracle.dev/hold-releases";
const DURATION_SECONDS_MAX: i64 = 24 * 3600;
/// A Lease that has expired by its date gets this long to show a renewal, because its holder's clock may be wrong.
const EXPIRED_SECONDS_MAX: i64 = 20;

/// A pod or a workload has one of these.
const POD_FIELDS: [&str; 3] = ["/spec/containers", "/spec/jobTemplate", "/spec/template"];

/// Follows the Leases while one release waits.
pub struct Holds {
    /// Those of the releases' objects.
    namespaces: BTreeSet<String>,
    /// By namespace and name.
    seen: BTreeMap<String, Renewal>,
}

struct Renewal {
    time: String,
    end: Instant,
}

impl Holds {
    /// `lists`: the objects of the running release and of the next.
    pub fn new(lists: &[Value]) -> Holds {
        let objects = lists.iter().flat_map(|objects| list(objects, "/items"));
        let namespaces = objects.filter_map(|object| match text(object, "/metadata/namespace") {
            // Other objects without a namespace may be of kinds that have none.
            "" => POD_FIELDS
                .iter()
                .any(|field| present(object, field))
                .then(|| "default".to_owned()),
            named => Some(named.to_owned()),
        });
        Holds {
            namespaces: namespaces.collect(),
            seen: BTreeMap::new(),
        }
    }

    /// A Lease that holds now.
    pub async fn holder(&mut self, client: &Client) -> Result<Option<String>, ClientError> {
        let labelled = async |path: &str| {
            let path = format!("{path}?labelSelector={LABEL}");
            client.send_value(Method::GET, &path, None).await
        };
        let leases = labelled("/apis/coordination.k8s.io/v1/leases").await?;
        let namespaces = labelled("/api/v1/namespaces").await?;

        let (leases, namespaces) = (list(&leases, "/items"), list(&namespaces, "/items"));
        Ok(self.observe(leases, namespaces, Instant::now(), clock::now().as_second()))
    }

    fn observe(
        &mut self,
        leases: &[Value],
        labelled: &[Value],
        now: Instant,
        date: i64,
    ) -> Option<String> {
        let mut before = std::mem::take(&mut self.seen);
        for lease in leases {
            let namespace = text(lease, "/metadata/namespace");
            let name = format!("{namespace}/{}", text(lease, "/metadata/name"));
            let is_labelled = labelled
                .iter()
                .any(|known| text(known, "/metadata/name") == namespace);
            if !is_labelled && !self.namespaces.contains(namespace) {
                tracing::warn!(
                    "the Lease {name} holds no release back, because its namespace lacks the label {LABEL}"
                );
                continue;
            }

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
    use serde_json::json;

    /// Whether a Lease of an hour still holds after a minute in 2026, if it shows these two years.
    fn still_holds(namespace: &str, years: [u32; 2]) -> bool {
        let mut holds = Holds::new(&[
            json!({"items": [{"metadata": {"namespace": "shop"}}, {"kind": "ClusterRole"}]}),
        ]);
        let labelled = [json!({"metadata": {"name": "till"}})];
        let date = time::unix_seconds("2026-01-01T00:10:00Z").unwrap();
        let mut observe = |year: u32, now| {
            let spec = json!({"leaseDurationSeconds": 3600, "renewTime": format!("{year}-01-01T00:00:00.000000Z")});
            let lease = json!({"metadata": {"namespace": namespace, "name": "sale"}, "spec": spec});
            holds.observe(&[lease], &labelled, now, date).is_some()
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
