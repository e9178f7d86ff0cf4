//! Protects the ConfigMaps whose orders the leader carries out with all rights. Charts often get the right to write ConfigMaps
//! in `kube-system`, for their elections.

use super::AdmissionResult;
use crate::Api;
use crate::server::authz::rbac::ADMINISTRATORS;
use crate::server::authz::rbac::rules::{Attributes, Resource};
use crate::server::request::call::Call;
use coracle_object::json_fields::{Fields, text};
use coracle_records::cluster_backup::NAMESPACE;
use coracle_records::{cluster_backup, cluster_restore, maintenance, replacement};
use serde_json::Value;

/// What the writer of an order must be allowed to do anyway.
#[derive(Debug, PartialEq)]
enum Requirement {
    Administrator,
    /// A Job in this namespace can read and delete the same data.
    CreateJobs(String),
}

fn requirement(config_map: &Value) -> Option<Requirement> {
    if text(config_map, "/metadata/namespace") != NAMESPACE {
        return None;
    }
    match text(config_map, "/metadata/name") {
        maintenance::NAME => return Some(Requirement::Administrator),
        cluster_backup::NAME | cluster_restore::NAME => {
            return Some(Requirement::CreateJobs(NAMESPACE.to_owned()));
        }
        _ => {}
    }

    config_map
        .field(["metadata", "labels", replacement::LABEL])
        .as_str()?;
    let request = text(config_map.field(["data", replacement::REQUEST]), "");
    let request = serde_json::from_str::<replacement::Request>(request);
    let namespace = request
        .as_ref()
        .map_or(NAMESPACE, |request| request.job().0);
    Some(Requirement::CreateJobs(namespace.to_owned()))
}

impl Api {
    /// `before` is null for a new ConfigMap.
    pub(super) fn check_order(
        &self,
        call: &Call<'_>,
        before: &Value,
        config_map: &Value,
    ) -> AdmissionResult {
        let (old, new) = (requirement(before), requirement(config_map));
        let is_unchanged = old == new && before.field("data") == config_map.field("data");
        let Some(user) = call.user.filter(|_| !is_unchanged) else {
            return Ok(Ok(()));
        };

        // The progress of a replacement names volumes, and the leader binds them.
        let progress = |object: &Value| object.field(["data", replacement::PROGRESS]).clone();
        let sets_progress = new.is_some()
            && (old.is_none() || progress(before) != progress(config_map))
            && !progress(config_map).is_null();
        let of_progress = sets_progress.then(|| Requirement::CreateJobs(NAMESPACE.to_owned()));

        for requirement in [old, new, of_progress].into_iter().flatten() {
            let refusal = match requirement {
                Requirement::Administrator => {
                    (!user.groups.iter().any(|group| group == ADMINISTRATORS)).then(|| {
                        "only `coracle node maintenance` and `coracle node reboot` change this record".to_owned()
                    })
                }
                Requirement::CreateJobs(namespace) => {
                    (!self.decide(user, &job_creation(&namespace))?.allowed).then(|| {
                        format!("only a user who may create Jobs in namespace {namespace} can change this record")
                    })
                }
            };
            if let Some(refusal) = refusal {
                return Ok(Err(refusal));
            }
        }
        Ok(Ok(()))
    }
}

fn job_creation(namespace: &str) -> Attributes {
    Attributes {
        verb: "create".to_owned(),
        resource: Some(Resource {
            group: "batch".to_owned(),
            namespace: namespace.to_owned(),
            resource: "jobs".to_owned(),
            subresource: String::new(),
            name: String::new(),
        }),
        path: String::new(),
    }
}
