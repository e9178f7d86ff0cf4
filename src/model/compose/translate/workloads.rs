//! Whose network each service uses, and what its pods wait for.

use super::container::HealthCheck;
use super::setting::Setting;
use crate::names::object_name;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_records::compose::{Condition, Dependency, SERVICE};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A service as a Deployment.
pub struct Workload<'a> {
    /// The name of the Deployment and of its container.
    pub name: String,
    pub service: Setting<'a>,
    /// The service that `network_mode: service:NAME` leads to, or else itself.
    pub owner: Setting<'a>,
    /// The owner, and the services that use its network.
    pub network_users: Vec<Setting<'a>>,
    pub replicas: i32,
    pub dependencies: Vec<Dependency>,
    /// The other workloads whose new pods restart this one.
    pub restarts_with: BTreeSet<String>,
}

impl Workload<'_> {
    pub fn owns_network(&self) -> bool {
        self.service.key() == self.owner.key()
    }

    /// The Deployment whose network namespace its pods enter.
    pub fn joined(&self) -> Option<String> {
        (!self.owns_network() && !self.uses_host_network()).then(|| object_name(self.owner.key()))
    }

    /// Whether its Service and its ports also stand for the service `name`.
    pub fn answers_for(&self, name: &str) -> bool {
        self.owns_network() && self.network_users.iter().any(|user| user.key() == name)
    }

    pub fn uses_host_network(&self) -> bool {
        self.owner.get("network_mode").text() == "host"
    }

    pub fn selector(&self) -> Value {
        json!({SERVICE: self.name})
    }

    pub fn object(&self, api_version: &str, kind: &str, name: &str) -> Value {
        let mut object = super::object(self.owner.project(), api_version, kind, name);
        object.set(["metadata", "labels", SERVICE], self.name.as_str());
        object
    }
}

/// Each comes after its dependencies.
pub fn of<'a>(services: &[Setting<'a>]) -> Vec<Workload<'a>> {
    let owners: Vec<_> = services
        .iter()
        .map(|service| network_owner(service, services))
        .collect();
    let mut workloads = Vec::new();
    for (service, &owner) in services.iter().zip(&owners) {
        let others = services.iter().zip(&owners).filter(|(other, its_owner)| {
            its_owner.key() == owner.key() && other.key() != owner.key()
        });
        let users = [owner].into_iter().chain(others.map(|(other, _)| other));
        workloads.push(Workload {
            name: object_name(service.key()),
            service: service.clone(),
            owner: owner.clone(),
            network_users: users.cloned().collect(),
            replicas: replicas(service),
            dependencies: Vec::new(),
            restarts_with: BTreeSet::new(),
        });
    }

    let lists: Vec<_> = workloads
        .iter()
        .map(|workload| {
            (
                dependencies(workload, &workloads),
                restarts_with(workload, &workloads),
            )
        })
        .collect();
    for (workload, (dependencies, restarts_with)) in workloads.iter_mut().zip(lists) {
        workload.dependencies = dependencies;
        workload.restarts_with = restarts_with;
        follow_owner(workload);
    }
    in_starting_order(workloads)
}

/// The owner's next pod has another network namespace, whatever `depends_on` says.
fn follow_owner(workload: &mut Workload) {
    let Some(owner) = workload.joined() else {
        return;
    };
    if workload.replicas > 0 && replicas(&workload.owner) != 1 {
        workload.service.get("network_mode").refuse(format!(
            "{} must have one replica; or leave this service out with --without",
            workload.owner.key()
        ));
    }

    if !workload
        .dependencies
        .iter()
        .any(|needed| needed.deployment == owner)
    {
        workload.dependencies.push(Dependency {
            deployment: owner.clone(),
            container: owner.clone(),
            condition: Condition::Started,
            is_optional: false,
        });
    }
    workload.restarts_with.insert(owner);
}

/// The service that `service:NAME` or `container:NAME` refers to.
pub fn referenced<'s, 'a>(reference: &str, services: &'s [Setting<'a>]) -> Option<&'s Setting<'a>> {
    let (kind, name) = reference.split_once(':')?;
    services.iter().find(|service| match kind {
        "service" => service.key() == name,
        "container" => !name.is_empty() && service.get("container_name").text() == name,
        _ => false,
    })
}

fn network_owner<'s, 'a>(service: &'s Setting<'a>, services: &'s [Setting<'a>]) -> &'s Setting<'a> {
    let mut owner = service;
    for _ in services {
        let mode = owner.get("network_mode");
        if !mode.text().contains(':') {
            return owner;
        }
        let Some(next) = referenced(mode.text(), services) else {
            mode.refuse(format!(
                "{} does not run in this project; add it, or leave both out",
                mode.text()
            ));
            return owner;
        };
        owner = next;
    }
    service
        .get("network_mode")
        .refuse("the services use each other's networks in a cycle");
    service
}

fn replicas(service: &Setting) -> i32 {
    let count = service
        .get("scale")
        .or(service.get("deploy").get("replicas"));
    count.integer::<u8>().map_or(1, i32::from)
}

fn dependencies(workload: &Workload, workloads: &[Workload]) -> Vec<Dependency> {
    let mut list = Vec::new();
    for entry in workload.service.get("depends_on").children() {
        let name = entry.key();
        let is_optional = entry.get("required").is_false();
        let Some(other) = workloads
            .iter()
            .find(|other| other.service.key() == name && other.replicas > 0)
        else {
            if !is_optional && workload.replicas > 0 {
                entry.warn(format!(
                    "{name} does not run, so the service does not wait for it"
                ));
            }
            continue;
        };

        let mut condition = match entry.get("condition").text() {
            "service_healthy" => Condition::Healthy,
            "service_completed_successfully" => Condition::Completed,
            _ => Condition::Started,
        };
        let check = HealthCheck::of(&entry.definition("services", name));
        if condition == Condition::Healthy && matches!(check, HealthCheck::Disabled) {
            if !is_optional {
                entry.refuse(format!(
                    "the health check of {name} is disabled; use service_started"
                ));
            }
            condition = Condition::Started;
        }
        let is_optional = is_optional && condition != Condition::Started;

        list.push(Dependency {
            deployment: other.name.clone(),
            container: object_name(name),
            condition,
            is_optional,
        });
    }
    list
}

fn restarts_with(workload: &Workload, workloads: &[Workload]) -> BTreeSet<String> {
    let entries = workload.service.get("depends_on").children().into_iter();
    entries
        // The loader also sets `restart` for links and shared namespaces.
        .filter(|entry| entry.value.field("restart") == true)
        .filter_map(|entry| {
            workloads
                .iter()
                .find(|other| other.service.key() == entry.key())
        })
        .map(|other| other.name.clone())
        .collect()
}

/// The loader has refused cycles, but `network_mode: container:NAME` can close one.
fn in_starting_order(mut waiting: Vec<Workload>) -> Vec<Workload> {
    let mut started = BTreeSet::new();
    let mut ordered = Vec::new();
    while let Some(next) = waiting.iter().position(|workload| {
        let mut needed = workload.dependencies.iter();
        needed.all(|needed| started.contains(&needed.deployment))
    }) {
        let workload = waiting.remove(next);
        started.insert(workload.name.clone());
        ordered.push(workload);
    }

    for workload in waiting
        .iter()
        .filter(|workload| workload.joined().is_some())
    {
        workload.service.get("network_mode").refuse(format!(
            "{} cannot start first, because the services wait for each other; remove one `depends_on`",
            workload.owner.key()
        ));
    }
    ordered.extend(waiting);
    ordered
}
