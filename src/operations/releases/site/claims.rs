//! Protects claims from releases, and releases from claims that have grown.

use super::Site;
use super::error::SiteError;
use super::observe::observe;
use super::plan::Plan;
use coracle_channel::pod_specs::name_of;
use coracle_channel::site_objects::send;
use coracle_client::{Client, ClientError, object_path};
use coracle_diagnosis::gather::{fetch, items};
use coracle_manifests::kept::owners_of_data;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_object::quantity::Quantity;
use coracle_object::time::unix_seconds;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const REQUEST: &str = "/spec/resources/requests/storage";

/// A volume cannot shrink, so the API would refuse every release from before its growth.
pub fn keep_size(claim: &mut Value, live: &Value) {
    let sizes = [
        text(claim, REQUEST),
        text(live, REQUEST),
        text(live, "/status/capacity/storage"),
    ];
    if text(claim, "/kind") == "PersistentVolumeClaim"
        && let [Ok(wanted), Ok(requested), Ok(capacity)] = sizes.map(Quantity::parse)
        && wanted.value() < requested.value()
        && wanted.value() <= capacity.value()
    {
        claim.set(
            ["spec", "resources", "requests", "storage"],
            text(live, REQUEST),
        );
    }
}

/// Takes the owners of data out of `dropped`, because the garbage collector would delete their data.
pub async fn spare_owners(client: &Client, dropped: &mut Vec<Value>) -> Result<(), ClientError> {
    if !dropped.is_empty() {
        remove_owners(dropped, &owners_of_data(client).await?);
    }
    Ok(())
}

fn remove_owners(dropped: &mut Vec<Value>, owners: &BTreeSet<String>) {
    for owner in dropped.extract_if(.., |object| owners.contains(text(object, "/metadata/uid"))) {
        tracing::warn!(
            "{} stays without a release, because it owns data",
            ObjectId::of(&owner)
        );
    }
}

/// Deletes the claims that the trial has created and that cannot get a volume. They hold no data, and their immutable
/// spec would block a corrected release.
pub async fn remove_unbound(site: &Site, plan: &Plan) -> Result<(), SiteError> {
    let client = &site.client;
    let faults = observe(site, &[], &plan.baseline).await?.faults;
    let claims = items(fetch(client, "/api/v1/persistentvolumeclaims", &[]).await?);
    let volumes = items(fetch(client, "/api/v1/persistentvolumes", &[]).await?);

    for claim in &claims {
        let id = ObjectId {
            kind: "PersistentVolumeClaim".to_owned(),
            ..ObjectId::of(claim)
        };
        let is_failing = || faults.iter().any(|fault| fault.object == name_of(&id));
        if is_from_trial(claim, plan) && is_unbound(claim, &volumes) && is_failing() {
            let path = object_path(
                "",
                "v1",
                "persistentvolumeclaims",
                Some(&id.namespace),
                Some(&id.name),
                None,
            );
            let options = json!({"preconditions": {"resourceVersion": text(claim, "/metadata/resourceVersion")}});
            send(client, Method::DELETE, &path, &options).await?;
        }
    }
    Ok(())
}

fn is_unbound(claim: &Value, volumes: &[Value]) -> bool {
    // A volume is bound before its claim.
    let is_its_volume = |volume: &Value| {
        text(volume, "/spec/claimRef/name") == text(claim, "/metadata/name")
            && text(volume, "/spec/claimRef/namespace") == text(claim, "/metadata/namespace")
    };
    text(claim, "/status/phase") == "Pending" && !volumes.iter().any(is_its_volume)
}

fn is_from_trial(claim: &Value, plan: &Plan) -> bool {
    let name = text(claim, "/metadata/name");
    let creates_it = |object: &Value| {
        let source = name_of(&ObjectId::of(object));
        let is_its_template = |template: &Value| {
            let prefix = format!("{}-{}-", text(template, "/metadata/name"), source.name);
            name.strip_prefix(&prefix)
                .is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
        };
        source.namespace == text(claim, "/metadata/namespace")
            && plan.baseline.changed.contains(&source)
            && (source.kind == "PersistentVolumeClaim" && source.name == name
                || list(object, "/spec/volumeClaimTemplates")
                    .iter()
                    .any(is_its_template))
    };

    unix_seconds(text(claim, "/metadata/creationTimestamp"))
        .is_some_and(|time| time >= plan.baseline.began)
        && plan.objects.iter().any(creates_it)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rollback_deletes_only_its_own_claims_without_a_volume() {
        let claim = |name: &str, phase: &str| {
            json!({
                "kind": "PersistentVolumeClaim", "status": {"phase": phase},
                "metadata": {"name": name, "namespace": "default", "creationTimestamp": "1970-01-01T00:00:10Z"},
            })
        };
        let pending = claim("pics", "Pending");
        let spec = json!({"volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
        let mut plan = Plan::default();
        for object in [
            pending.clone(),
            json!({"kind": "StatefulSet", "metadata": {"name": "db"}, "spec": spec}),
        ] {
            plan.baseline
                .changed
                .insert(name_of(&ObjectId::of(&object)));
            plan.objects.push(object);
        }

        for (name, expected) in [
            ("pics", true),
            ("data-db-0", true),
            ("data-db-x-0", false),
            ("db", false),
        ] {
            assert_eq!(
                is_from_trial(&claim(name, "Pending"), &plan),
                expected,
                "{name}"
            );
        }
        plan.baseline.began = 11;
        assert!(!is_from_trial(&pending, &plan));

        assert!(is_unbound(&pending, &[]));
        assert!(!is_unbound(
            &pending,
            &[json!({"spec": {"claimRef": pending["metadata"]}})]
        ));
        assert!(!is_unbound(&claim("pics", "Bound"), &[]));
        assert!(!is_unbound(&claim("pics", "Lost"), &[]));
    }

    #[test]
    fn a_claim_never_asks_to_shrink() {
        let claim = |size: &str| json!({"kind": "PersistentVolumeClaim", "spec": {"resources": {"requests": {"storage": size}}}});
        let mut live = claim("4Gi");
        live["status"] = json!({"capacity": {"storage": "2Gi"}});

        for (wanted, expected) in [("1Gi", "4Gi"), ("3Gi", "3Gi"), ("5Gi", "5Gi")] {
            let mut wanted = claim(wanted);
            keep_size(&mut wanted, &live);
            assert_eq!(wanted, claim(expected));
        }
    }

    #[test]
    fn the_owner_of_a_claim_is_not_deleted() {
        let object = |uid: &str| json!({"metadata": {"uid": uid}});
        let mut dropped = vec![object("database"), object("web")];
        remove_owners(&mut dropped, &["database".to_owned()].into());
        assert_eq!(dropped, [object("web")]);
    }
}
