//! The rules that involve several keys: references, contradictions and cycles.

use super::context::too_large;
use super::fields::Fields;
use super::node::Node;
use super::schema::RESOURCES;
use super::select::{Services, references};
use crate::Error;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// More than a board runs. It bounds the search for cycles.
const SERVICES_MAX: usize = 500;

/// Keys of a service, each with the key below `deploy` that means the same.
const SYNONYMS: [(&str, &str); 5] = [
    ("scale", "replicas"),
    ("cpus", "resources.limits.cpus"),
    ("mem_limit", "resources.limits.memory"),
    ("pids_limit", "resources.limits.pids"),
    ("mem_reservation", "resources.reservations.memory"),
];

/// Makes an error about a key of one service.
type Refuse<'a> = &'a dyn Fn(&[&str], &str) -> Result<(), Error>;

pub fn check(model: &Value, disabled: &Services, source: &Node) -> Result<(), Error> {
    let services = model.field("services");
    if services.entries().count() > SERVICES_MAX {
        return Err(source.locate(
            &["services"],
            too_large(format!("more than {SERVICES_MAX} services")),
        ));
    }
    check_resources(model, source)?;

    let mut container_names = BTreeMap::new();
    let mut acyclic = BTreeSet::new();
    for (name, service) in services.entries() {
        let refuse = |keys: &[&str], message: &str| {
            Err(source.locate(&[&["services", name], keys].concat(), Error::new(message)))
        };
        check_service(service, &refuse)?;
        check_references(service, model, disabled, &refuse)?;
        if let Some(container) = service.field("container_name").as_str()
            && let Some(other) = container_names.insert(container, name)
        {
            return refuse(
                &["container_name"],
                &format!("the service {other} has the same one"),
            );
        }

        let mut chain = Vec::new();
        if reaches_cycle(name, services, &mut chain, &mut acyclic) {
            return refuse(&["depends_on"], &format!("cycle: {}", chain.join(" -> ")));
        }
    }
    Ok(())
}

fn check_resources(model: &Value, source: &Node) -> Result<(), Error> {
    for (name, volume) in model.field("volumes").entries() {
        let other = volume
            .entries()
            .find(|(key, _)| !["name", "external"].contains(key));
        if volume.has("external")
            && let Some((key, _)) = other
        {
            return Err(source.locate(
                &["volumes", name, key],
                Error::new("cannot be set for an external volume"),
            ));
        }
    }

    for (section, origins) in [
        ("secrets", "file, environment"),
        ("configs", "file, environment, content"),
    ] {
        for (name, resource) in model.field(section).entries() {
            // An empty `content` counts, and the model leaves it out.
            let count = origins
                .split(", ")
                .filter_map(|key| source.find(&[section, name, key]))
                .count();
            if count > 1 || (count == 0 && !resource.has("external")) {
                return Err(source.locate(
                    &[section, name],
                    Error::new(format!("needs exactly one of {origins}")),
                ));
            }
        }
    }
    Ok(())
}

fn check_service(service: &Value, refuse: Refuse) -> Result<(), Error> {
    if !["image", "build", "provider"]
        .iter()
        .any(|key| service.has(key))
    {
        return refuse(&[], "needs an `image`");
    }
    if service.has("network_mode") && service.has("networks") {
        return refuse(&["networks"], "cannot be combined with `network_mode`");
    }
    let test = service.field("healthcheck").field("test").texts().next();
    if !matches!(test, None | Some("CMD" | "CMD-SHELL" | "NONE")) {
        return refuse(
            &["healthcheck", "test"],
            "must start with CMD, CMD-SHELL or NONE",
        );
    }

    let deploy = service.field("deploy");
    for (key, synonym) in SYNONYMS {
        let other = synonym.split('.').fold(deploy, Value::field);
        if service.has(key) && !other.is_null() && other != service.field(key) {
            return refuse(
                &[key],
                &format!("differs from `deploy.{synonym}`; keep only one"),
            );
        }
    }
    let replicas = service.get("scale").unwrap_or(deploy.field("replicas"));
    if service.has("container_name") && replicas.as_u64() > Some(1) {
        return refuse(&["container_name"], "cannot be shared by several replicas");
    }

    let volumes = service.field("volumes").items().iter();
    let mut targets: BTreeSet<&str> = volumes.map(|mount| mount.text("target")).collect();
    for target in service
        .field("tmpfs")
        .texts()
        .filter_map(|mount| mount.split(':').next())
    {
        if !targets.insert(target) {
            return refuse(&["tmpfs"], &format!("{target:?} is mounted twice"));
        }
    }
    Ok(())
}

fn check_references(
    service: &Value,
    model: &Value,
    disabled: &Services,
    refuse: Refuse,
) -> Result<(), Error> {
    for section in RESOURCES {
        for name in references(service, section) {
            if !model.field(section).has(name) {
                let hint = if section == "volumes" {
                    "; a path must start with ./ or /"
                } else {
                    ""
                };
                return refuse(
                    &[section],
                    &format!("{name:?} is not defined under the top-level `{section}`{hint}"),
                );
            }
        }
    }

    for (name, dependency) in service.field("depends_on").entries() {
        let key = ["depends_on", name];
        match disabled.get(name) {
            Some(other) if dependency.field("required") == true => {
                let profile = other.field("profiles").texts().next().unwrap_or_default();
                return refuse(
                    &key,
                    &format!("that service is disabled; enable its profile {profile:?}"),
                );
            }
            None if !model.field("services").has(name) => return refuse(&key, "no such service"),
            _ => {}
        }
    }
    Ok(())
}

/// A depth-first search. If it finds a cycle, `chain` has the services that lead into it and around it.
fn reaches_cycle<'a>(
    name: &'a str,
    services: &'a Value,
    chain: &mut Vec<&'a str>,
    acyclic: &mut BTreeSet<&'a str>,
) -> bool {
    if acyclic.contains(name) {
        return false;
    }

    let is_repeated = chain.contains(&name);
    chain.push(name);
    let mut dependencies = references(services.field(name), "depends_on").into_iter();
    if is_repeated || dependencies.any(|next| reaches_cycle(next, services, chain, acyclic)) {
        return true;
    }
    chain.pop();
    acyclic.insert(name);
    false
}
