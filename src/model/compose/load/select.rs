//! Narrows the model to the active profiles and the named services, and to the resources that these use.

use super::LoadOptions;
use super::context::Scope;
use super::discover::setting;
use super::fields::Fields;
use super::schema::RESOURCES;
use crate::Error;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

pub type Services = BTreeMap<String, Value>;

/// Removes and returns the services whose profiles are all inactive. Naming a service activates its profiles.
pub fn apply_profiles(model: &mut Value, scope: &Scope) -> Result<Services, Error> {
    let options = scope.context.options;
    let mut active: BTreeSet<String> = options.profiles.iter().cloned().collect();
    if active.is_empty()
        && let Some(list) = setting(scope.variables, "COMPOSE_PROFILES")
    {
        active.extend(list.split(',').map(|profile| profile.trim().to_owned()));
    }
    for name in &options.services {
        let service = model.field("services").get(name);
        let service = service.ok_or_else(|| Error::new(format!("no such service: {name}")))?;
        active.extend(service.field("profiles").texts().map(str::to_owned));
    }

    Ok(keep_services(model, |_, service| {
        let mut profiles = service.field("profiles").texts();
        !service.has("profiles")
            || active.contains("*")
            || profiles.any(|profile| active.contains(profile))
    }))
}

/// Removes and returns the services that are neither named nor needed by a named one.
pub fn apply_names(model: &mut Value, options: &LoadOptions) -> Services {
    if options.services.is_empty() {
        return Services::new();
    }

    let mut selected = BTreeSet::new();
    let mut pending: Vec<&str> = options.services.iter().map(String::as_str).collect();
    while let Some(name) = pending.pop() {
        if let Some(service) = model.field("services").get(name)
            && selected.insert(name.to_owned())
        {
            pending.extend(references(service, "depends_on"));
        }
    }

    let removed = keep_services(model, |name, _| selected.contains(name));
    for (_, service) in model.entries_mut("services") {
        keep_entries(service, "depends_on", &selected);
    }
    removed
}

pub fn remove_unused_resources(model: &mut Value) {
    for section in RESOURCES {
        let services = model.field("services").entries();
        let used = services
            .flat_map(|(_, service)| references(service, section))
            .map(str::to_owned)
            .collect();
        keep_entries(model, section, &used);
    }
}

/// The names that a service refers to under `key`: services for `depends_on`, else entries of that top-level key.
pub fn references<'a>(service: &'a Value, key: &str) -> Vec<&'a str> {
    let named = service.field(key).entries().map(|(name, _)| name);
    let mounts = [service, service.field("build")]
        .into_iter()
        .flat_map(|owner| owner.field(key).items());
    let mounts = mounts.filter(|mount| {
        key != "volumes" || (mount.text("type") == "volume" && mount.has("source"))
    });
    named
        .chain(mounts.map(|mount| mount.text("source")))
        .collect()
}

fn keep_services(model: &mut Value, keep: impl Fn(&str, &Value) -> bool) -> Services {
    let services = model
        .entries_mut("services")
        .map(|(name, service)| (name.clone(), service.take()));
    let (kept, removed): (Services, Services) =
        services.partition(|(name, service)| keep(name, service));
    model.set("services", Value::from_iter(kept));
    removed
}

/// Also removes the mapping itself if it ends up empty.
fn keep_entries(parent: &mut Value, key: &str, names: &BTreeSet<String>) {
    if let Some(Value::Object(map)) = parent.get_mut(key) {
        map.retain(|name, _| names.contains(name));
        if map.is_empty() {
            parent.remove(key);
        }
    }
}
