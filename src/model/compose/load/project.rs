//! A loaded project.

use super::fields::Fields;
use super::node::Node;
use crate::Error;
use coracle_object::yaml;
use coracle_paths::System;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::path::PathBuf;

/// A project after merging, interpolation and normalisation.
#[derive(Debug, Clone)]
pub struct Project {
    pub name: String,
    /// The system that has the project's files.
    pub system: System,
    /// The absolute path that relative paths start from.
    pub directory: PathBuf,
    /// What `docker compose config --format json` prints, except that `$` is not doubled.
    pub model: Value,
    /// The services that profiles or the selection leave out, in the form of the model.
    pub disabled_services: BTreeMap<String, Value>,
    /// The variables of the process and the `.env` files.
    pub environment: BTreeMap<String, String>,
    pub warnings: Vec<Error>,
    pub usage: super::VariableUsage,
    /// The merged files, which know where each value was written.
    pub(super) source: Node,
}

impl Project {
    /// The absolute form of a bind's source, or of a path that names one.
    pub fn resolve(&self, path: &str) -> PathBuf {
        // This is a path of the board, even if Windows would take it for a network share.
        if path.starts_with('/') {
            return coracle_paths::posix::clean(path).into();
        }
        self.system.resolve(&self.directory, path)
    }

    /// An error about a key of the model; an item of a list is named by its index. It has the line of that key, or of
    /// the nearest parent that a file names.
    pub fn error(&self, path: &[&str], message: impl Display) -> Error {
        self.source.locate(path, Error::new(message))
    }

    /// Whether a file has this key of the model, which also has implied ones.
    pub(crate) fn is_written(&self, path: &[&str]) -> bool {
        self.source.find(path).is_some()
    }

    /// Whether a file has this very text at a key of the model, without any variable.
    pub(crate) fn is_literal(&self, path: &[&str], text: &str) -> bool {
        self.source.find(path).is_some_and(|node| {
            !node.had_variable && node.scalar().is_ok_and(|written| written == text)
        })
    }

    /// Whether the source of the bind at `target` was written as a relative path.
    pub fn is_relative_bind(&self, service: &str, target: &str) -> bool {
        let mounts = self.source.find(&["services", service, "volumes"]);
        let mut mounts = mounts.into_iter().flat_map(Node::items);
        let mount = mounts.find(|mount| mount.text_of("target") == Some(target));
        mount
            .and_then(|mount| mount.get("source"))
            .is_some_and(|source| source.was_relative)
    }

    /// The profiles that any service names, sorted.
    pub fn profiles(&self) -> Vec<String> {
        let enabled = self
            .model
            .field("services")
            .entries()
            .map(|(_, service)| service);
        let services = enabled.chain(self.disabled_services.values());
        let profiles: BTreeSet<_> = services
            .flat_map(|service| service.field("profiles").texts())
            .collect();
        profiles.into_iter().map(str::to_owned).collect()
    }

    /// The model as a Compose file in JSON.
    pub fn to_json(&self) -> String {
        format!("{:#}\n", yaml::sorted(&self.model)).replace('$', "$$")
    }

    /// The model as a Compose file in YAML.
    pub fn to_yaml(&self) -> String {
        super::print::to_yaml(&self.model).replace('$', "$$")
    }
}
