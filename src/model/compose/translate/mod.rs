//! Turns a loaded project into ordinary objects.
//!
//! A project is one Namespace and one claim. Each service is a Deployment with its
//! Secrets, Services and NetworkPolicy. Every step continues after a refusal, so that the user
//! sees all of them at once. Equal input gives equal objects.

pub(crate) mod commands;
mod container;
mod file_tree;
mod hooks;
mod hosts;
mod keys;
mod laptop;
#[cfg(test)]
mod laptop_tests;
mod mount_checks;
mod mount_options;
#[cfg(test)]
mod mount_tests;
mod mounts;
mod networks;
mod options;
mod pod;
mod ports;
mod resolver;
mod security;
mod setting;
mod subnets;
#[cfg(test)]
mod tests;
mod volumes;
mod workloads;

pub use mount_checks::has_bind_near;
pub use mounts::{RelativeBind, Storage, StorageSource, is_portable, relative_to};
pub use options::{BindMode, TranslateOptions};
pub(crate) use pod::ARCHITECTURE;
pub use pod::CHECKSUM;

use crate::{Error, Files, Project, names};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::names::check_label;
use coracle_object::storage::LOCAL_PATH_CLASS;
use coracle_records::compose::{CLAIM, PROJECT};
use coracle_records::compose_binds::HOST_PATHS;
use mounts::Mount;
use serde_json::{Value, json};
use setting::{Report, Setting};
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use workloads::Workload;

/// A claim must name a size, which a local one does not enforce.
const LOCAL_CLAIM_SIZE: &str = "1Gi";
/// All pods of a project run on one node, which has a /24.
const SERVICES_MAX: usize = 250;

#[derive(Debug, Clone, PartialEq)]
pub struct Translation {
    pub namespace: String,
    /// In the order of applying.
    pub objects: Vec<Value>,
    pub warnings: Vec<String>,
    /// The host's path, device or address that keeps the project on its node.
    pub pinned_by: Option<String>,
    /// The node that the options name, or the default node of a pinned project.
    pub node: Option<String>,
    /// The name of each service's Deployment.
    pub deployments: BTreeMap<String, String>,
}

/// Everything that cannot be translated. Prints one refusal a line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusals(pub Vec<Error>);

impl fmt::Display for Refusals {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(Error::to_string).collect();
        formatter.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Refusals {}

/// What the translation of one workload needs to know of the whole project.
struct Context<'a> {
    project: &'a Project,
    options: &'a TranslateOptions,
    files: &'a dyn Files,
    workloads: &'a [Workload<'a>],
    mounts: &'a [Mount<'a>],
    addresses: subnets::Addresses,
    pinned_by: Option<String>,
    node: Option<String>,
    /// The size of all files read so far.
    file_bytes: Cell<u64>,
}

pub fn translate(
    project: &Project,
    options: &TranslateOptions,
    files: &dyn Files,
) -> Result<Translation, Refusals> {
    let report = Report::new(project);
    let root = report.root();
    let options = read_options(&root, options);
    let services = services(&root, &options);
    keys::check(&root, "");
    for service in &services {
        keys::check(service, "services.*");
    }

    let workloads = workloads::of(&services);
    let mounts = mounts::of(&services, &options);
    mount_checks::check(&root.get(options::EXTENSION), &mounts);
    let ports = ports::of(&workloads);

    let pinned_by = mounts
        .iter()
        .find_map(Mount::pin)
        .or_else(|| ports.iter().flatten().find_map(ports::Port::pin));
    let default_node = pinned_by.as_ref().and(options.default_node.clone());
    if let (Some(cause), Some(_)) = (&pinned_by, &options.replicated) {
        root.get(options::EXTENSION).get("replicated").warn(format!(
            "the project cannot fail over while it uses {cause} of its board; \
             --claim-path moves a directory into the claim"
        ));
    }
    let context = Context {
        project,
        options: &options,
        files,
        workloads: &workloads,
        mounts: &mounts,
        addresses: subnets::assign(&root, &workloads),
        pinned_by,
        node: options.node.clone().or(default_node),
        file_bytes: Cell::new(0),
    };

    let mut objects = namespace_and_claim(&root, &options);
    volumes::annotate_claim(&mounts, &mut objects);
    let mut deployments = BTreeMap::new();
    for (workload, ports) in workloads.iter().zip(&ports) {
        objects.extend(networks::objects(&context, workload, ports));
        objects.extend(ports::services(workload, ports));
        objects.extend(pod::objects(&context, workload, ports));
        deployments.insert(workload.service.key().to_owned(), workload.name.clone());
    }
    // Names must resolve, and policies hold, before the first pod starts.
    objects.sort_by_key(|object| object.field("kind") == "Deployment");
    refuse_equal_names(&root, &objects);

    Ok(Translation {
        namespace: names::namespace(&project.name),
        objects,
        warnings: report.finish()?,
        pinned_by: context.pinned_by,
        node: context.node,
        deployments,
    })
}

/// The mounts that have a place in the claim. Reads no files.
pub fn storage(project: &Project, options: &TranslateOptions) -> Result<Vec<Storage>, Refusals> {
    let report = Report::new(project);
    let storage = read_mounts(&report.root(), options)
        .iter()
        .filter_map(Mount::storage)
        .collect();
    report.finish()?;
    Ok(storage)
}

/// The binds that `options.binds` applies to, each outer one before those inside it. Reads no files, and refuses nothing.
pub fn relative_binds(project: &Project, options: &TranslateOptions) -> Vec<RelativeBind> {
    let report = Report::new(project);
    let mounts = read_mounts(&report.root(), options);
    let binds: BTreeSet<RelativeBind> = mounts.iter().filter_map(Mount::relative_bind).collect();
    binds.into_iter().collect()
}

/// The sources of the binds that have data in the claim. A copy that no service can change has none.
pub fn claim_binds(project: &Project, options: &TranslateOptions) -> BTreeSet<std::path::PathBuf> {
    let report = Report::new(project);
    let mounts = read_mounts(&report.root(), options);
    let has_data = |mount: &&Mount| {
        mount.claim_path().is_some() && (!mount.read_only || mount.relative_bind().is_none())
    };
    mounts
        .iter()
        .filter(has_data)
        .filter_map(|mount| Some(mount.bind_path()?.to_owned()))
        .collect()
}

fn read_mounts<'a>(root: &Setting<'a>, flags: &TranslateOptions) -> Vec<Mount<'a>> {
    let options = read_options(root, flags);
    mounts::of(&services(root, &options), &options)
}

fn read_options(root: &Setting, flags: &TranslateOptions) -> TranslateOptions {
    let extension = root.get(options::EXTENSION);
    keys::check(&extension, options::EXTENSION);
    flags.merged_with(&extension)
}

fn services<'a>(root: &Setting<'a>, options: &TranslateOptions) -> Vec<Setting<'a>> {
    let section = root.get("services");
    let mut services = section.children();
    services.retain(|service| !options.without.iter().any(|name| name == service.key()));
    if services.len() > SERVICES_MAX {
        section.refuse(format!(
            "more than {SERVICES_MAX} services; split the project"
        ));
        services.clear();
    }
    services
}

fn namespace_and_claim(root: &Setting, options: &TranslateOptions) -> Vec<Value> {
    let project = root.project();
    let name = names::namespace(&project.name);
    if check_label(&name).is_err() || name == "default" || name.starts_with("kube-") {
        root.get("name").refuse(format!(
            "a project cannot have the namespace {name:?}; choose another name with `name:` or -p"
        ));
    }

    let keep = json!({"helm.sh/resource-policy": "keep"});
    let namespace = json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": name, "labels": {PROJECT: project.name}, "annotations": keep},
    });

    let (class, size) = match &options.replicated {
        Some(size) => (coracle_replication::CLASS, size.as_str()),
        None => (LOCAL_PATH_CLASS, LOCAL_CLAIM_SIZE),
    };
    let spec = json!({
        "storageClassName": class,
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": size}},
    });
    let mut claim = object(project, "v1", "PersistentVolumeClaim", CLAIM);
    claim.set(["metadata", "annotations"], keep);
    if !options.host_paths.is_empty() {
        let in_full = |path: &String| project.resolve(path).display().to_string();
        let paths: Value = options.host_paths.iter().map(in_full).collect();
        claim.set(["metadata", "annotations", HOST_PATHS], paths.to_string());
    }
    claim.set("spec", spec);
    vec![namespace, claim]
}

fn object(project: &Project, api_version: &str, kind: &str, name: &str) -> Value {
    json!({
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {
            "name": name,
            "namespace": names::namespace(&project.name),
            "labels": {PROJECT: project.name},
        },
    })
}

/// A service `web-ports` would replace the load balancer of `web`.
fn refuse_equal_names(root: &Setting, objects: &[Value]) {
    let mut seen = BTreeSet::new();
    for object in objects {
        let kind = object.field("kind").as_str().unwrap_or_default();
        let name = object
            .field(["metadata", "name"])
            .as_str()
            .unwrap_or_default();
        if !seen.insert((kind, name)) {
            root.definition("services", name).refuse(format!(
                "two services need a {kind} named {name}; rename one"
            ));
        }
    }
}

/// Appends to a list that may be missing, unless it has the item.
fn add(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) if items.contains(&item) => {}
        Value::Array(items) => items.push(item),
        _ => *list = Value::Array(vec![item]),
    }
}

/// The same as [`add`] for each item, in linear time. Without items, the field stays absent.
fn add_all<const N: usize>(
    object: &mut Value,
    path: [&str; N],
    items: impl IntoIterator<Item = Value>,
) {
    let old = object.field(path).as_array().cloned().unwrap_or_default();
    let mut seen = std::collections::HashSet::new();
    let all = old.into_iter().chain(items);
    let distinct: Vec<Value> = all.filter(|item| seen.insert(item.to_string())).collect();
    if !distinct.is_empty() {
        object.set(path, distinct);
    }
}
