//! The orders for an application: the workloads of a namespace, which may be a Compose project.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Verb {
    Start,
    Restart,
    /// Pulls the images, and replaces the pods whose image has changed.
    Update,
    /// Takes one workload back to its previous revision.
    Undo,
    Stop,
    /// Stops Compose services at once.
    Kill,
    /// Stops Compose services, and deletes their objects.
    Remove,
    /// Removes the Compose services that have ended.
    Prune,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Order {
    pub namespace: String,
    pub verb: Verb,
    /// Compose services, or workloads as `NAME` or `KIND/NAME`. Empty: all.
    #[serde(default)]
    pub names: Vec<String>,
    /// With this, Docker's rules apply: only the project's services count, and a start or restart repeats their one-shots.
    #[serde(default)]
    pub compose: Option<Compose>,
    /// In place of the Compose services' own.
    #[serde(default)]
    pub grace_seconds: Option<u32>,
    /// A stop also removes the containers of `coracle compose run`.
    #[serde(default)]
    pub removes_one_offs: bool,
}

impl Order {
    pub fn new(namespace: &str, verb: Verb, names: Vec<String>) -> Order {
        Order {
            namespace: namespace.to_owned(),
            verb,
            names,
            compose: None,
            grace_seconds: None,
            removes_one_offs: false,
        }
    }
}

/// What `coracle compose` knows from its flags and files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Compose {
    pub project: String,
    pub file: Option<File>,
    /// A removal also takes the services that are no longer in the file.
    pub removes_orphans: bool,
    /// [`Verb::Prune`] also takes the services that run.
    pub prunes_running: bool,
    pub deletion: Option<Deletion>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct File {
    pub enabled: BTreeSet<String>,
    /// The services of other profiles.
    pub disabled: BTreeSet<String>,
    /// Each service's dependencies with `restart: true`.
    pub restarts_with: BTreeMap<String, BTreeSet<String>>,
    /// The paths in the claim of the named volumes that belong to the project, or only to the services that the order names.
    pub volumes: Vec<String>,
    /// The paths in the claim whose source is a file in the project's directory. Only a deletion needs them.
    pub sources: BTreeSet<String>,
}

/// The data that a removal deletes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Deletion {
    /// The claim goes too, unless it has other data, or the order names services. [`Verb::Prune`] deletes only its services' volumes without a name.
    Volumes,
    Claim,
}
