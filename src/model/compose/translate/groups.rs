//! Which services share a pod, and what each pod waits for.

use super::container::HealthCheck;
use super::setting::Setting;
use crate::names::object_name;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_records::compose::{Condition, Dependency, SERVICE};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A service, and those that join its network with `network_mode: service:NAME`.
pub struct Group<'a> {
    /// The Deployment's name.
    pub name: String,
    /// The service that owns the network.
    pub owner: Setting<'a>,
    /// In the order of starting, the owner first.
    pub services: Vec<Setting<'a>>,
    pub replicas: i32,
    /// Includes dependencies inside the group.
    pub dependencies: Vec<Dependency>,
    /// The other groups whose new pods restart this one.
    pub restarts_with: BTreeSet<String>,
}

impl Group<'_> {
    pub fn has(&self, name: &str) -> bool {
        self.services.iter().any(|service| service.key() == name)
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

    pub fn outside_dependencies(&self) -> impl Iterator<Item = &Dependency> {
        self.dependencies
            .iter()
            .filter(|dependency| dependency.deployment != self.name)
    }
}

pub fn of<'a>(services: &[Setting<'a>]) -> Vec<Group<'a>> {
    let owners: Vec<_> = services
        .iter()
        .map(|service| network_owner(service, services))
        .collect();
    let mut groups = Vec::new();
    for owner in services {
        let members = services
            .iter()
            .zip(&owners)
            .filter(|(_, its_owner)| its_owner.key() == owner.key());
        let members: Vec<_> = members.map(|(member, _)| member.clone()).collect();
        if !members.is_empty() {
            groups.push(group(owner, members));
        }
    }

    let lists: Vec<_> = groups
        .iter()
        .map(|group| (dependencies(group, &groups), restarts_with(group, &groups)))
        .collect();
    for (group, (dependencies, restarts_with)) in groups.iter_mut().zip(lists) {
        group.dependencies = dependencies;
        group.restarts_with = restarts_with;
    }
    in_starting_order(groups)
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

fn group<'a>(owner: &Setting<'a>, mut waiting: Vec<Setting<'a>>) -> Group<'a> {
    let count = replicas(owner);
    if waiting.len() > 1
        && waiting
            .iter()
            .any(|member| replicas(member) != count.min(1))
    {
        owner.refuse("services that share a network must each have one replica; leave out the others with --without");
    }

    waiting.sort_by_key(|member| member.key() != owner.key());
    let mut services = Vec::new();
    while !waiting.is_empty() {
        let can_start = |member: &Setting| {
            let needed = member.get("depends_on");
            !waiting
                .iter()
                .any(|other| needed.value.get(other.key()).is_some())
        };
        // The loader has refused cycles.
        let next = waiting.iter().position(can_start).unwrap_or_default();
        services.push(waiting.remove(next));
    }

    Group {
        name: object_name(owner.key()),
        owner: owner.clone(),
        services,
        replicas: count,
        dependencies: Vec::new(),
        restarts_with: BTreeSet::new(),
    }
}

fn replicas(service: &Setting) -> i32 {
    let count = service
        .get("scale")
        .or(service.get("deploy").get("replicas"));
    count.integer::<u8>().map_or(1, i32::from)
}

fn dependencies(group: &Group, groups: &[Group]) -> Vec<Dependency> {
    let mut list = Vec::new();
    for entry in group
        .services
        .iter()
        .flat_map(|service| service.get("depends_on").children())
    {
        let name = entry.key();
        let is_optional = entry.get("required").is_false();
        let Some(other) = groups
            .iter()
            .find(|other| other.has(name) && other.replicas > 0)
        else {
            if !is_optional && group.replicas > 0 {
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
        if is_optional && condition == Condition::Healthy && matches!(check, HealthCheck::Disabled)
        {
            condition = Condition::Started;
        }
        let is_optional = is_optional && condition != Condition::Started;

        let shares_pod = other.name == group.name;
        match (condition, check) {
            _ if is_optional && shares_pod => entry.refuse(format!(
                "services that share a network cannot stop waiting when {name} fails; remove `required: false`, or use service_started"
            )),
            (Condition::Healthy, HealthCheck::Disabled) => entry.refuse(format!("the health check of {name} is disabled; use service_started")),
            (Condition::Healthy, HealthCheck::OfImage) if shares_pod => entry.refuse(format!(
                "services that share a network can wait only for a health check of the file; \
                 copy the image's command to `healthcheck.test` of {name}"
            )),
            (Condition::Completed, _) if shares_pod => entry.refuse(format!(
                "a service cannot wait for the end of one that shares its network; give {name} its own network"
            )),
            _ => {}
        }

        list.push(Dependency {
            deployment: other.name.clone(),
            container: object_name(name),
            condition,
            is_optional,
        });
    }
    list
}

fn restarts_with(group: &Group, groups: &[Group]) -> BTreeSet<String> {
    let services = group.services.iter();
    services
        .flat_map(|service| service.get("depends_on").children())
        // The loader also sets `restart` for links and shared namespaces.
        .filter(|entry| entry.value.field("restart") == true)
        .filter_map(|entry| groups.iter().find(|other| other.has(entry.key())))
        .filter(|other| other.name != group.name)
        .map(|other| other.name.clone())
        .collect()
}

/// A pod waits for the dependencies of all its services, which can close a cycle that the file lacks.
fn in_starting_order(mut waiting: Vec<Group>) -> Vec<Group> {
    let mut started = BTreeSet::new();
    let mut ordered = Vec::new();
    while let Some(next) = waiting.iter().position(|group| {
        group
            .outside_dependencies()
            .all(|needed| started.contains(&needed.deployment))
    }) {
        let group = waiting.remove(next);
        started.insert(group.name.clone());
        ordered.push(group);
    }

    for group in waiting.iter().filter(|group| group.services.len() > 1) {
        group.owner.refuse(
            "the services that share this network start together, but one of them waits for a \
             service that waits for another of them; remove one `depends_on`",
        );
    }
    ordered.extend(waiting);
    ordered
}
