//! Keeps outgoing pods under their NetworkPolicies until they are gone.
//!
//! Before a trial or a rollback deletes a policy or changes its selector, it makes a copy that selects only those pods.
//! They own the copy, so the garbage collector deletes it after the last of them.

use super::plan::Plan;
use super::store::delete;
use coracle_channel::pod_specs::{checksum, name, name_of, template};
use coracle_channel::site_objects::{get, send};
use coracle_client::{Client, ClientError, object_path};
use coracle_diagnosis::problem::ObjectName;
use coracle_manifests::manifest::ObjectId;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use coracle_object::selector::LabelSelector;
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// It marks a copy of a NetworkPolicy for the pods that a `trial` or a `rollback` replaces. The copy ends with them.
/// - On: NetworkPolicy
/// - Set by: A release
/// - Section: Names that Coracle sets
const OUTGOING_PODS: &str = "coracle.dev/outgoing-pods";
const GROUP: &str = "networking.k8s.io";
const KIND: &str = "NetworkPolicy";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    Trial,
    Rollback,
}

impl Direction {
    fn label(self) -> &'static str {
        match self {
            Direction::Trial => "trial",
            Direction::Rollback => "rollback",
        }
    }
}

fn is_policy_id(id: &ObjectId) -> bool {
    id.kind == KIND && id.group() == GROUP
}

pub fn is_policy(object: &Value) -> bool {
    is_policy_id(&ObjectId::of(object))
}

/// `pod` may be a template. Namespaces are not compared.
pub fn selects(selector: &Value, pod: &Value) -> bool {
    LabelSelector::from_json(selector).is_ok_and(|selector| selector.matches_object(pod))
}

fn path(namespace: Option<&str>, name: Option<&str>) -> String {
    object_path(GROUP, "v1", "networkpolicies", namespace, name, None)
}

/// The policies among `objects` that may take over from a deleted one, and so must be written before it goes.
pub fn replacements<'a>(objects: &'a [Value], deleted: &[ObjectId]) -> Vec<&'a Value> {
    let deleted = deleted.iter().filter(|id| is_policy_id(id));
    let namespaces: Vec<String> = deleted.map(|id| name_of(id).namespace).collect();
    objects
        .iter()
        .filter(|object| is_policy(object))
        .filter(|policy| namespaces.contains(&name_of(&ObjectId::of(policy)).namespace))
        .collect()
}

/// The workloads that a pod may belong to.
fn workloads_of(pod: &Value) -> Vec<ObjectName> {
    let namespace = text(pod, "/metadata/namespace");
    let kind = text(pod, "/metadata/ownerReferences/0/kind");
    let owner = text(pod, "/metadata/ownerReferences/0/name");
    let stem = owner.rsplit_once('-').map_or("", |(stem, _)| stem);

    let mut workloads = vec![name(kind, namespace, owner)];
    match kind {
        "" => workloads = vec![name("Pod", namespace, text(pod, "/metadata/name"))],
        "ReplicaSet" => workloads.push(name("Deployment", namespace, stem)),
        "Job" => workloads.push(name("CronJob", namespace, stem)),
        _ => {}
    }
    workloads
}

/// The step of a plan that is about to begin.
pub struct Transition<'a> {
    pub plan: &'a Plan,
    pub direction: Direction,
    /// The objects that it deletes.
    pub deleted: &'a [ObjectId],
}

impl Transition<'_> {
    fn written(&self) -> &[Value] {
        match self.direction {
            Direction::Trial => &self.plan.objects,
            Direction::Rollback => &self.plan.saved,
        }
    }

    fn successor(&self, object: &ObjectName) -> Option<&Value> {
        let mut written = self.written().iter();
        written.find(|written| name_of(&ObjectId::of(written)) == *object)
    }

    /// The objects for whose lifetime the pod needs a copy. There are none if it stays.
    fn owners(&self, pod: &Value) -> Vec<Value> {
        let reference = |version: &str, kind: &str, named: &Value| json!({"apiVersion": version, "kind": kind, "name": named.field("name"), "uid": named.field("uid")});
        let own = reference("v1", "Pod", pod.field("metadata"));
        let workloads = workloads_of(pod);

        let dropped = match self.direction {
            Direction::Trial => &self.plan.removed,
            Direction::Rollback => &self.plan.created,
        };
        if dropped.iter().any(|id| workloads.contains(&name_of(id))) {
            // Its controller replaces it if it dies during the first stage.
            let controllers = list(pod, "/metadata/ownerReferences").iter();
            let controllers = controllers
                .map(|owner| reference(text(owner, "/apiVersion"), text(owner, "/kind"), owner));
            return controllers.chain([own]).collect();
        }

        // A rollback keeps the pods of the restored template.
        let may_stay = |workload: &ObjectName| {
            let restored = self.successor(workload).and_then(template);
            self.direction == Direction::Rollback
                && restored.is_none_or(|restored| {
                    let labels = map(restored, "/metadata/labels");
                    selects(&json!({"matchLabels": labels}), pod)
                })
        };
        let is_replaced = workloads
            .iter()
            .any(|workload| self.plan.baseline.restarted.contains(workload) && !may_stay(workload));
        Vec::from_iter(is_replaced.then_some(own))
    }

    /// The copies that a live policy needs: one for each set of labels, which include the hash of the pod's template.
    pub fn copies(&self, policy: &Value, pods: &[Value]) -> Vec<Value> {
        let policy_name = name_of(&ObjectId::of(policy));
        let successor = self.successor(&policy_name);
        let covers = |policy: &Value, pod| selects(policy.field(["spec", "podSelector"]), pod);

        let mut copies = BTreeMap::new();
        for pod in pods {
            let owners = self.owners(pod);
            if owners.is_empty()
                || !covers(policy, pod)
                || successor.is_some_and(|successor| covers(successor, pod))
                || coracle_object::pod::is_finished(text(pod, "/status/phase"))
            {
                continue;
            }

            let mut spec = policy.field("spec").clone();
            spec.set(
                "podSelector",
                json!({"matchLabels": map(pod, "/metadata/labels")}),
            );
            let direction = self.direction.label();
            let name = format!("outgoing-pods-{}", checksum(&json!([direction, spec])));
            let (_, all_owners) = copies.entry(name).or_insert((spec, Vec::new()));
            for owner in owners {
                if !all_owners.contains(&owner) {
                    all_owners.push(owner);
                }
            }
        }

        let copies = copies.into_iter().map(|(name, (spec, owners))| {
            let labels = json!({OUTGOING_PODS: self.direction.label()});
            let metadata = json!({"name": name, "labels": labels, "ownerReferences": owners});
            json!({"apiVersion": "networking.k8s.io/v1", "kind": KIND, "metadata": metadata, "spec": spec})
        });
        copies.collect()
    }

    /// Creates the copies. It can be repeated, because policies change before the workloads do.
    pub async fn protect_outgoing_pods(&self, client: &Client) -> Result<(), ClientError> {
        let written = self.written().iter().map(ObjectId::of);
        for id in written
            .chain(self.deleted.iter().cloned())
            .filter(is_policy_id)
        {
            let policy_name = name_of(&id);
            let namespace = Some(policy_name.namespace.as_str());
            let Some(policy) = get(client, &path(namespace, Some(&id.name))).await? else {
                continue;
            };
            let selector = |policy: &Value| policy.field(["spec", "podSelector"]).clone();
            if self.successor(&policy_name).map(selector) == Some(selector(&policy)) {
                continue;
            }

            let pods = object_path("", "v1", "pods", namespace, None, None);
            let pods = client.send_value(Method::GET, &pods, None).await?;
            for copy in self.copies(&policy, list(&pods, "/items")) {
                match send(client, Method::POST, &path(namespace, None), &copy).await {
                    Err(error) if !error.is_conflict() => return Err(error),
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// After a rollback the old pods stay, and have their own policies again.
pub async fn remove_copies_of_trial(client: &Client) -> Result<(), ClientError> {
    let label = Direction::Trial.label();
    let selected = format!(
        "{}?labelSelector={OUTGOING_PODS}%3D{label}",
        path(None, None)
    );
    let copies = client.send_value(Method::GET, &selected, None).await?;
    for copy in list(&copies, "/items") {
        let namespace = text(copy, "/metadata/namespace");
        let name = text(copy, "/metadata/name");
        delete(client, &path(Some(namespace), Some(name))).await?;
    }
    Ok(())
}
