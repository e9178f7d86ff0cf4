//! Decides which objects an `up` applies and removes.

use super::context::is_declared;
use super::deployed::{label, name_of};
use anyhow::ensure;
use coracle_applications::workload::Workload;
use coracle_compose::Project;
use coracle_compose::translate::Translation;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_records::compose::SERVICE;
use coracle_records::compose_control::ONE_OFF;
use serde_json::Value;

pub struct Changes<'a> {
    /// The Deployments of the selected services.
    pub names: Vec<&'a str>,
    /// All objects to apply.
    pub objects: Vec<Value>,
    /// The Deployments among them.
    pub wanted: Vec<Workload>,
    /// Their services are left out, or have moved into the pod of another.
    pub replaced: Vec<&'a Workload>,
    /// Their services are no longer in the file.
    pub orphans: Vec<&'a Workload>,
}

impl<'a> Changes<'a> {
    pub fn new(
        project: &Project,
        translation: &'a Translation,
        selected: &[String],
        live: &'a [Workload],
    ) -> Result<Changes<'a>, anyhow::Error> {
        let deployment_of =
            |service: &String| translation.deployments.get(service).map(String::as_str);
        let mut names: Vec<&str> = selected.iter().filter_map(deployment_of).collect();
        // A service that leaves a shared pod must not go on running there.
        for workload in live.iter().filter(|workload| {
            workload
                .services()
                .any(|service| selected.contains(service))
        }) {
            for service in workload.services() {
                ensure!(
                    deployment_of(service).is_some()
                        || selected.contains(service)
                        || !is_declared(project, service),
                    "service {service} shares its pod and would be removed: name it or its profile too, \
                     and add `--without {service}` if it should go"
                );
                names.extend(deployment_of(service));
            }
        }
        names.sort_unstable();
        names.dedup();

        let is_selected = |object: &&Value| {
            label(object, SERVICE).is_empty() || names.contains(&label(object, SERVICE))
        };
        let mut objects: Vec<Value> = translation
            .objects
            .iter()
            .filter(is_selected)
            .cloned()
            .collect();

        // For `--no-deps`: a pod waits for a dependency that is missing, but not for one that is stopped.
        let selected_workloads = workloads(&objects)?;
        for mut other in workloads(&translation.objects)? {
            let is_needed = selected_workloads
                .iter()
                .flat_map(Workload::dependencies)
                .any(|name| name == other.name());
            let exists = selected_workloads
                .iter()
                .chain(live)
                .any(|workload| workload.name() == other.name());
            if is_needed && !exists {
                other.deployment.set(["spec", "replicas"], 0);
                objects.push(other.deployment);
            }
        }

        let others = || {
            live.iter()
                .filter(|workload| !names.contains(&workload.name()))
        };
        let replaced = others().filter(|workload| {
            workload
                .services()
                .any(|service| match deployment_of(service) {
                    Some(name) => names.contains(&name),
                    None => selected.contains(service),
                })
        });
        let orphans = others().filter(|workload| {
            !workload
                .services()
                .any(|service| is_declared(project, service))
        });
        Ok(Changes {
            replaced: replaced.collect(),
            orphans: orphans.collect(),
            wanted: workloads(&objects)?,
            objects,
            names,
        })
    }

    /// All pods of a project need the same node, so those that stay would keep the changed ones from starting.
    pub fn check_move(&self, live: &[Workload], node: &str) -> Result<(), anyhow::Error> {
        let removed = self.replaced.iter().chain(&self.orphans);
        let mut changed: Vec<&str> = removed.map(|workload| workload.name()).collect();
        changed.extend(&self.names);

        let is_here = |pod: &Value| ["", node].contains(&text(pod, "/spec/nodeName"));
        for workload in live
            .iter()
            .filter(|workload| !changed.contains(&workload.name()))
        {
            ensure!(
                workload.pods.iter().all(is_here),
                "the project would move to node {node} without service {}: name that too, stop it, or use --node",
                workload.title()
            );
        }
        Ok(())
    }

    /// Whether a live object is left over. `is_whole`: no other services are deployed, which may need shared objects.
    pub fn is_unused(&self, live: &Value, is_whole: bool) -> bool {
        let is_in_scope = is_whole || self.names.contains(&label(live, SERVICE));
        let is_same = |object: &Value| {
            text(object, "/kind") == text(live, "/kind") && name_of(object) == name_of(live)
        };
        is_in_scope && label(live, ONE_OFF).is_empty() && !self.objects.iter().any(is_same)
    }
}

pub fn is_deployment(object: &Value) -> bool {
    text(object, "/kind") == "Deployment"
}

pub fn workloads(objects: &[Value]) -> Result<Vec<Workload>, anyhow::Error> {
    let deployments = objects.iter().filter(|object| is_deployment(object));
    deployments
        .map(|deployment| Workload::new(deployment.clone(), &[]))
        .collect()
}
