//! Reads the objects of a release as people and tools write them, and makes them fit for any site.

use super::checks::Findings;
use super::error::{PublishError, at};
use coracle_manifests::compose::release::{Declared, ProjectInputs};
use coracle_manifests::{Rendered, compose};
use coracle_object::data_holders::is_data_kind;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, map, present, text};
use coracle_paths::System;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read};
use std::path::Path;

const RESOURCE_POLICY: [&str; 3] = ["metadata", "annotations", "helm.sh/resource-policy"];
/// Bounds the search for skipped files.
const DEPTH_MAX: usize = 16;
/// Bounds the copy of a pipe. The reader of manifests refuses a file of this size.
const FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ObjectKey {
    pub group: String,
    pub kind: String,
    /// Also `default` for kinds without namespaces.
    pub namespace: String,
    pub name: String,
}

impl ObjectKey {
    pub fn of(object: &Value) -> ObjectKey {
        let group = text(object, "/apiVersion")
            .split_once('/')
            .map_or("", |(group, _)| group);
        let namespace = match text(object, "/metadata/namespace") {
            "" => "default",
            namespace => namespace,
        };
        ObjectKey {
            group: group.to_owned(),
            kind: text(object, "/kind").to_owned(),
            namespace: namespace.to_owned(),
            name: text(object, "/metadata/name").to_owned(),
        }
    }
}

impl std::fmt::Display for ObjectKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.namespace.as_str() {
            "default" => write!(formatter, "{} {}", self.kind, self.name),
            namespace => write!(formatter, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}

pub type Objects = BTreeMap<ObjectKey, Value>;

/// The ConfigMap that shows a site's release.
pub fn marker(number: u64) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "coracle-release", "namespace": "kube-system"},
        "data": {"number": number.to_string()},
    })
}

pub(super) fn serialize(objects: &[Value], number: u64) -> Vec<u8> {
    let marker = marker(number);
    let items: Vec<_> = objects.iter().chain([&marker]).collect();
    json!({"apiVersion": "v1", "kind": "List", "items": items})
        .to_string()
        .into_bytes()
}

pub fn is_kept(object: &Value) -> bool {
    object.field(RESOURCE_POLICY) == "keep"
}

/// `path` is a folder of manifests, a kustomization, a Compose project or one file.
pub fn read(
    path: &Path,
    scratch: &Path,
    declared: &Declared,
    findings: &mut Findings,
) -> Result<(Vec<Value>, ProjectInputs), PublishError> {
    let (rendered, inputs) = parse(path, scratch, declared, findings)?;
    findings.warnings.extend(rendered.warnings);

    let mut objects: Vec<Value> = Vec::new();
    let mut positions = BTreeMap::from([(ObjectKey::of(&marker(0)), usize::MAX)]);
    for mut object in rendered.objects {
        let key = ObjectKey::of(&object);
        if !is_installed(&key, &object, findings) {
            continue;
        }
        remove_server_fields(&mut object);
        protect_data(&key, &mut object)?;
        if System::CURRENT == System::Windows && has_windows_line_ends(&object) {
            findings.warn(format!(
                "{key} has Windows line ends (CRLF), so the release differs from one of a checkout with LF; \
                 add `* text=auto eol=lf` to .gitattributes"
            ));
        }

        match positions.get(&key) {
            Some(position) if objects.get(*position) == Some(&object) => {
                findings.warn(format!("{key} is defined twice"));
            }
            Some(_) => return Err(PublishError::Duplicate(key.to_string())),
            None => {
                positions.insert(key, objects.len());
                objects.push(object);
            }
        }
    }
    Ok((objects, inputs))
}

/// A kustomization puts files into ConfigMaps as they are, and Git for Windows checks text out with CRLF.
fn has_windows_line_ends(object: &Value) -> bool {
    let mut texts = map(object, "/data").values().filter_map(Value::as_str);
    text(object, "/kind") == "ConfigMap" && texts.any(|content| content.contains("\r\n"))
}

fn is_kustomization(path: &Path) -> bool {
    path.file_stem()
        .is_some_and(|stem| stem.eq_ignore_ascii_case("kustomization"))
        && path.is_file()
}

fn parse(
    path: &Path,
    scratch: &Path,
    declared: &Declared,
    findings: &mut Findings,
) -> Result<(Rendered, ProjectInputs), PublishError> {
    let folder = if fs::metadata(path).map_err(at(path))?.is_dir() {
        if path.join("Chart.yaml").is_file() {
            return Err(PublishError::Chart(path.display().to_string()));
        }
        find_skipped(path, DEPTH_MAX, findings)?;
        path.to_owned()
    } else if is_kustomization(path) {
        path.with_file_name(".")
    } else if compose::is_file(path) {
        path.to_owned()
    } else {
        let folder = scratch.join("manifests");
        let copy = folder
            .join(path.file_name().unwrap_or_default())
            .with_extension("yaml");
        fs::create_dir(&folder)
            .and_then(|()| {
                io::copy(
                    &mut fs::File::open(path)?.take(FILE_BYTES_MAX),
                    &mut fs::File::create(&copy)?,
                )
            })
            .map_err(at(path))?;
        return coracle_manifests::render(&folder, declared).map_err(|error| {
            let message = format!("{error:#}");
            let original = path.to_string_lossy();
            let message = message
                .replace(&*copy.to_string_lossy(), &original)
                .replace(&*folder.to_string_lossy(), &original);
            PublishError::Manifests(anyhow::Error::msg(message))
        });
    };
    coracle_manifests::render(&folder, declared).map_err(PublishError::Manifests)
}

/// Warns of files that look like manifests, but that a folder of manifests skips.
fn find_skipped(folder: &Path, depth: usize, findings: &mut Findings) -> Result<(), PublishError> {
    let entries: Vec<fs::DirEntry> = fs::read_dir(folder)
        .and_then(Iterator::collect)
        .map_err(at(folder))?;
    if depth == 0
        || compose::is_project(folder)
        || entries.iter().any(|entry| is_kustomization(&entry.path()))
    {
        return Ok(());
    }

    let is_ending = |part: &str| ["yaml", "yml", "json"].contains(&part);
    for entry in entries {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if name.starts_with('.') {
            continue;
        }

        if path.join("Chart.yaml").is_file() {
            findings.warn(format!(
                "the chart {} is left out; add the output of `helm template`",
                path.display()
            ));
        } else if entry.file_type().map_err(at(&path))?.is_dir() {
            find_skipped(&path, depth - 1, findings)?;
        } else if !path.is_dir()
            && !name.rsplit('.').next().is_some_and(is_ending)
            && !name.starts_with("readme")
        {
            findings.warn(format!(
                "{} is left out, because its name does not end in .yaml, .yml or .json",
                path.display()
            ));
        }
    }
    Ok(())
}

/// Whether Helm would create the object during an installation or an upgrade.
fn is_installed(key: &ObjectKey, object: &Value, findings: &mut Findings) -> bool {
    let Some(hooks) = object
        .field(["metadata", "annotations", "helm.sh/hook"])
        .as_str()
    else {
        return true;
    };
    let is_installed = hooks
        .to_lowercase()
        .split(',')
        .map(str::trim)
        .any(|hook| hook.ends_with("-install") || hook.ends_with("-upgrade"));

    findings.warn(if is_installed {
        format!("{key} is a Helm hook ({hooks}); sites apply it like any other object, without Helm's order")
    } else {
        format!("{key} is left out, because it is a Helm hook ({hooks})")
    });
    is_installed
}

fn remove(object: &mut Value, pointer: &str, names: &[&str]) {
    if let Some(Value::Object(fields)) = object.pointer_mut(pointer) {
        fields.retain(|name, _| !names.contains(&name.as_str()));
    }
}

/// Removes the fields that tie the output of `kubectl get` or `kubectl create` to the cluster that it came from.
fn remove_server_fields(object: &mut Value) {
    let is_exported = present(object, "/metadata/uid");
    remove(
        object,
        "/metadata",
        &[
            "uid",
            "resourceVersion",
            "generation",
            "creationTimestamp",
            "managedFields",
            "selfLink",
        ],
    );
    // That of a Secret has its former content.
    remove(
        object,
        "/metadata/annotations",
        &["kubectl.kubernetes.io/last-applied-configuration"],
    );
    if !is_exported {
        return;
    }

    remove(object, "", &["status"]);
    remove(object, "/metadata", &["ownerReferences"]);
    remove(
        object,
        "/metadata/annotations",
        &[
            "deployment.kubernetes.io/revision",
            "pv.kubernetes.io/bind-completed",
            "pv.kubernetes.io/bound-by-controller",
            "volume.kubernetes.io/selected-node",
        ],
    );
    match text(object, "/kind") {
        "Service" if text(object, "/spec/clusterIP") != "None" => {
            remove(object, "/spec", &["clusterIP", "clusterIPs"]);
        }
        "PersistentVolumeClaim" if text(object, "/spec/volumeName").starts_with("pvc-") => {
            remove(object, "/spec", &["volumeName"]);
        }
        "Job" if !boolean(object, "/spec/manualSelector") => {
            remove(object, "/spec", &["selector"]);
            for labels in ["/metadata/labels", "/spec/template/metadata/labels"] {
                remove(
                    object,
                    labels,
                    &["controller-uid", "batch.kubernetes.io/controller-uid"],
                );
            }
        }
        _ => {}
    }
}

/// Makes it safe to go back from an object.
fn protect_data(key: &ObjectKey, object: &mut Value) -> Result<(), PublishError> {
    if key.kind == "HelmChart" {
        return Err(PublishError::Chart(key.to_string()));
    }
    let policies = object.field(["spec", "persistentVolumeClaimRetentionPolicy"]);
    if ["whenDeleted", "whenScaled"]
        .iter()
        .any(|when| policies.field(*when) == "Delete")
    {
        return Err(PublishError::DeletesClaims(key.to_string()));
    }

    if is_data_kind(&key.kind) {
        object.set(RESOURCE_POLICY, "keep");
    }
    Ok(())
}
