//! Adds what the files imply to the model: the default network, dependencies, names, and the content of `env_file`.

use super::context::{Context, Scope, Variables};
use super::dotenv::{self, Format};
use super::fields::Fields;
use super::node::Node;
use super::schema::RESOURCES;
use crate::Error;
use serde_json::{Value, json};
use std::path::Path;

pub fn add_defaults(model: &mut Value, project: &str, context: &Context) -> Result<(), Error> {
    for (_, service) in model.entries_mut("services") {
        // Each hook gets a copy of the image's name.
        let hooks = service.field("pre_start").items().len();
        context.charge(service.text("image").len().saturating_mul(hooks))?;
        add_service_defaults(service);
        add_implied_dependencies(service);
    }

    // It is removed later if no service uses it.
    model
        .or_insert("networks", json!({}))
        .or_insert("default", json!({}));
    for section in RESOURCES {
        for (key, resource) in model.entries_mut(section) {
            let name = if resource.has("external") {
                key.clone()
            } else {
                format!("{project}_{key}")
            };
            context.charge(name.len())?;
            default_text(resource, "name", &name);
            if section == "networks" {
                resource.or_insert("ipam", json!({}));
            }
        }
    }
    Ok(())
}

/// A value that a file sets to the empty string gets no default, and is left out.
fn default_text(parent: &mut Value, key: &str, default: &str) {
    if parent.or_insert(key, default) == "" {
        parent.remove(key);
    }
}

fn add_service_defaults(service: &mut Value) {
    if !service.has("network_mode") && !service.has("provider") {
        service.or_insert("networks", json!({"default": null}));
    }
    if service.text("network_mode").is_empty() {
        service.remove("network_mode");
    }
    if let Some(build) = service.get_mut("build")
        && !build.has("dockerfile_inline")
    {
        default_text(build, "dockerfile", "Dockerfile");
    }
    if let Some(scale) = service.get("scale").cloned()
        && let Some(deploy) = service.get_mut("deploy")
    {
        deploy.or_insert("replicas", scale);
    }
    if let Some(image) = service.get("image").cloned()
        && let Some(Value::Array(hooks)) = service.get_mut("pre_start")
    {
        for hook in hooks {
            hook.or_insert("image", image.clone());
        }
    }
}

fn add_implied_dependencies(service: &mut Value) {
    for key in ["links", "network_mode", "ipc", "pid", "uts", "volumes_from"] {
        let value = service.field(key).clone();
        let shared = value
            .as_str()
            .and_then(|mode| mode.strip_prefix("service:"));
        let listed = value.texts().filter(|text| !text.starts_with("container:"));
        for name in listed
            .filter_map(|text| text.split(':').next())
            .chain(shared)
        {
            let mut dependency = json!({"condition": "service_started", "required": true});
            if key != "volumes_from" {
                dependency.set("restart", true);
            }
            service
                .or_insert("depends_on", json!({}))
                .or_insert(name, dependency);
        }
    }
}

/// Replaces `env_file` and `label_file` by their content. A service's own values win.
pub fn read_variable_files(model: &mut Value, source: &Node, scope: &Scope) -> Result<(), Error> {
    for (name, service) in model.entries_mut("services") {
        let blame = |key, error: Error| match error.location {
            Some(_) => error,
            None => source.locate(&["services", name, key], error),
        };

        let environment =
            read_env_files(service, scope).map_err(|error| blame("env_file", error))?;
        let mut labels = Variables::new();
        for path in service.field("label_file").texts() {
            dotenv::read(
                Path::new(path),
                Format::Dotenv,
                &[],
                &mut labels,
                scope.context,
            )
            .map_err(|error| blame("label_file", error))?;
        }

        for (key, variables) in [("environment", environment), ("labels", labels)] {
            for (name, value) in variables {
                service.or_insert(key, json!({})).or_insert(&name, value);
            }
        }
        service.remove("env_file");
        service.remove("label_file");
    }
    Ok(())
}

fn read_env_files(service: &Value, scope: &Scope) -> Result<Variables, Error> {
    let own = service.field("environment").entries();
    let own: Variables = own
        .filter_map(|(name, value)| Some((name.to_owned(), value.as_str()?.to_owned())))
        .collect();

    let mut variables = Variables::new();
    for file in service.field("env_file").items() {
        let path = Path::new(file.text("path"));
        let format = if file.has("format") {
            Format::Raw
        } else {
            Format::Dotenv
        };
        if file.field("required") == true || scope.context.has_file(path)? {
            dotenv::read(
                path,
                format,
                &[scope.variables, &own],
                &mut variables,
                scope.context,
            )?;
        }
    }

    let placeholders = &scope.context.options.placeholders;
    for (name, value) in &mut variables {
        if let Some(placeholder) = placeholders.get(name) {
            value.clone_from(placeholder);
        } else if !own.contains_key(name) && !placeholders.values().any(|known| known == value) {
            scope.context.usage.borrow_mut().record(name, Some(value));
        }
    }
    Ok(variables)
}
