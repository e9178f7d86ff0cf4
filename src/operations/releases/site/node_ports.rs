//! Lets node ports move between the Services of a release, also in a cycle.

use coracle_channel::pod_specs::name_of;
use coracle_channel::site_objects::send;
use coracle_client::{Client, ClientError, object_path};
use coracle_diagnosis::gather::{fetch, items};
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::FIELD_MANAGER;
use coracle_object::json_fields::{FieldsMut, integer, list, text};
use http::Method;
use serde_json::Value;
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

const RANGE: RangeInclusive<i64> = 30000..=32767;

pub fn of(object: &Value) -> impl Iterator<Item = i64> {
    list(object, "/spec/ports")
        .iter()
        .map(|port| integer(port, "/nodePort"))
        .filter(|port| *port != 0 && text(object, "/kind") == "Service")
}

/// The ports that `live` has, that its next version does not name, and that another Service requests.
pub fn moving(live: &Value, next: &Value, requested: &BTreeSet<i64>) -> BTreeSet<i64> {
    of(live)
        .filter(|port| requested.contains(port) && !of(next).any(|own| own == *port))
        .collect()
}

/// Gives spare ports to the Services among `objects` that hold each other's ports. Their cluster IPs stay.
pub async fn vacate(client: &Client, objects: &[Value]) -> Result<(), ClientError> {
    if objects.iter().flat_map(of).next().is_none() {
        return Ok(());
    }

    let services = items(fetch(client, "/api/v1/services", &[]).await?);
    for service in with_spare_ports(services, objects) {
        let id = ObjectId::of(&service);
        let path = object_path(
            "",
            "v1",
            "services",
            Some(&id.namespace),
            Some(&id.name),
            None,
        );
        send(
            client,
            Method::PUT,
            &format!("{path}?fieldManager={FIELD_MANAGER}"),
            &service,
        )
        .await?;
    }
    Ok(())
}

/// Returns only the Services that change.
fn with_spare_ports(mut services: Vec<Value>, objects: &[Value]) -> Vec<Value> {
    let requested: BTreeSet<i64> = objects.iter().flat_map(of).collect();
    let mut taken = requested.clone();
    for service in &mut services {
        service.set("apiVersion", "v1");
        service.set("kind", "Service");
        taken.extend(of(service));
        taken.insert(integer(service, "/spec/healthCheckNodePort"));
    }

    let mut spare = RANGE.rev().filter(|port| !taken.contains(port));
    services.retain_mut(|service| {
        let name = name_of(&ObjectId::of(service));
        let Some(next) = objects
            .iter()
            .find(|object| name_of(&ObjectId::of(object)) == name)
        else {
            return false;
        };

        let moving = moving(service, next, &requested);
        for port in service
            .pointer_mut("/spec/ports")
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
        {
            if moving.contains(&integer(port, "/nodePort"))
                && let Some(number) = spare.next()
            {
                port.set("nodePort", number);
            }
        }
        !moving.is_empty()
    });
    services
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn service(name: &str, port: i64) -> Value {
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": {"ports": [{"nodePort": port}]}})
    }

    #[test]
    fn only_ports_that_move_within_the_release_are_vacated() {
        let live = vec![
            service("a", 30001),
            service("b", 30002),
            service("foreign", 32767),
        ];
        for ([a, b], expected) in [
            (
                [30002, 30001],
                vec![service("a", 32766), service("b", 32765)],
            ),
            ([32766, 30001], vec![service("a", 32765)]),
            ([30001, 30002], vec![]),
            ([30001, 30001], vec![]),
            ([32767, 30002], vec![]),
        ] {
            assert_eq!(
                with_spare_ports(live.clone(), &[service("a", a), service("b", b)]),
                expected
            );
        }
    }
}
