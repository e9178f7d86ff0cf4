//! The object `Manifest`: what the cluster knows of an entry of a folder.
//!
//! It is a custom resource, like k3s's Addon, because its columns show errors in `kubectl get`, `kubectl wait` and
//! `kubectl describe` work, and clients cannot mistake it for configuration. The kind is created with the first object,
//! so clusters without a folder pay nothing for it. Unlike an Addon it lists the applied objects: after a power cut, and
//! on any server, it is known what has to be removed.
//!
//! All fields are in `status`, which is no subresource, so that one write changes everything at once.

use coracle_object::json_fields::{Fields, FieldsMut};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt::Write;

pub const GROUP: &str = "coracle.dev";
pub const VERSION: &str = "v1";
pub const KIND: &str = "Manifest";
pub const PLURAL: &str = "manifests";
/// Path of the collection.
pub const COLLECTION: &str = "/apis/coracle.dev/v1/manifests";
/// The Manifest that lists the objects of a site's release. No folder has it.
pub const RELEASE: &str = "coracle-release.json";

/// The type of the condition with the warnings of the last apply.
const WARNED: &str = "Warned";

/// Longest message. Each error is about one object, and a chart may have hundreds.
const MESSAGE_BYTES_MAX: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(default)]
pub struct Manifest {
    pub metadata: Metadata,
    pub status: Status,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub name: String,
    pub resource_version: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Status {
    /// Of the objects that were applied last.
    pub checksum: String,
    /// The node that applied them.
    pub node: String,
    pub progress: Progress,
    /// Why objects could not be applied or removed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub errors: Vec<String>,
    /// The places that have this entry.
    pub sources: Vec<Source>,
    /// The objects that exist because of it. While it is being applied, also those that are about to exist.
    pub objects: Vec<ObjectId>,
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Progress {
    Applying,
    Removing,
    /// Also after errors, and for anything else that somebody writes.
    #[default]
    #[serde(other)]
    Done,
}

/// A file or directory on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Source {
    pub node: String,
    pub path: String,
    /// Of the last valid content.
    pub checksum: String,
    /// Where the file system with the folder is mounted. An empty folder elsewhere is a mount point without its disk.
    pub mount_point: String,
    /// Why it cannot be used at present.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub problem: String,
}

impl Source {
    pub fn is_at(&self, node: &str, path: &str) -> bool {
        self.node == node && self.path == path
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ObjectId {
    pub api_version: String,
    pub kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
}

impl ObjectId {
    /// The object of a manifest. Without a namespace it is in `default`, if its kind has namespaces.
    pub fn of(object: &Value) -> ObjectId {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        ObjectId {
            api_version: text(&object["apiVersion"]),
            kind: text(&object["kind"]),
            namespace: text(object.field(["metadata", "namespace"])),
            name: text(object.field(["metadata", "name"])),
        }
    }

    pub fn group(&self) -> &str {
        let parts = self.api_version.split_once('/');
        parts.map_or("", |(group, _)| group)
    }

    /// Whether it is the same object, perhaps in another version.
    pub fn is_same(&self, other: &ObjectId) -> bool {
        let namespace = |id: &ObjectId| match id.namespace.as_str() {
            "" => "default".to_owned(),
            other => other.to_owned(),
        };
        (self.group(), &self.kind, &self.name) == (other.group(), &other.kind, &other.name)
            && namespace(self) == namespace(other)
    }
}

impl std::fmt::Display for ObjectId {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{} ", self.kind)?;
        if !self.namespace.is_empty() {
            write!(formatter, "{}/", self.namespace)?;
        }
        formatter.write_str(&self.name)
    }
}

/// <https://kubernetes.io/docs/reference/kubernetes-api/common-definitions/condition/>
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Condition {
    #[serde(rename = "type")]
    pub kind: String,
    pub status: String,
    pub reason: String,
    pub message: String,
    pub last_transition_time: String,
}

impl Status {
    pub fn source(&self, node: &str, path: &str) -> Option<&Source> {
        self.sources.iter().find(|source| source.is_at(node, path))
    }

    /// Adds the source, or replaces the one of the same place.
    pub fn set_source(&mut self, new: Source) {
        match self
            .sources
            .iter_mut()
            .find(|source| source.is_at(&new.node, &new.path))
        {
            Some(present) => *present = new,
            None => self.sources.push(new),
        }
    }

    pub fn is_applied(&self) -> bool {
        self.progress == Progress::Done && self.errors.is_empty() && !self.checksum.is_empty()
    }

    pub(crate) fn set_warnings(&mut self, warnings: &[String]) {
        self.conditions.retain(|condition| condition.kind != WARNED);
        if !warnings.is_empty() {
            self.conditions.push(Condition {
                kind: WARNED.to_owned(),
                status: "True".to_owned(),
                reason: WARNED.to_owned(),
                message: shorten(warnings.join("; ")),
                last_transition_time: String::new(),
            });
        }
    }

    fn warned(&self) -> Option<&Condition> {
        self.conditions
            .iter()
            .find(|condition| condition.kind == WARNED)
    }

    /// Sets the condition `Applied` by the other fields. `now`: the time of a change.
    pub fn summarize(&mut self, now: &str) {
        let (status, reason, message) = self.summary();
        let before = self.conditions.first().filter(|first| first.kind != WARNED);
        let same = before.filter(|before| before.status == status);
        let since = same.map_or(now, |before| &before.last_transition_time);
        let warned = self.warned().map(|warned| Condition {
            last_transition_time: since.to_owned(),
            ..warned.clone()
        });

        self.conditions = vec![Condition {
            kind: "Applied".to_owned(),
            status: status.to_owned(),
            reason: reason.to_owned(),
            message: shorten(message),
            last_transition_time: since.to_owned(),
        }];
        self.conditions.extend(warned);
    }

    fn summary(&self) -> (&'static str, &'static str, String) {
        let errors = || self.errors.join("; ");
        let because = |what: &str| match errors() {
            errors if errors.is_empty() => what.to_owned(),
            errors => format!("{what}: {errors}"),
        };
        if self.progress == Progress::Removing {
            return ("False", "Removing", because("removing the objects"));
        }
        let mut unusable = self
            .sources
            .iter()
            .filter(|source| !source.problem.is_empty());
        if let Some(source) = unusable.next() {
            let message = format!("{}: {}", source.node, source.problem);
            return ("False", "InvalidSource", message);
        }
        if !self.errors.is_empty() {
            return ("False", "Failed", errors());
        }
        if self.progress == Progress::Applying {
            return ("False", "Applying", "applying the objects".to_owned());
        }
        let mut message = match self.objects.len() {
            1 => "1 object".to_owned(),
            count => format!("{count} objects"),
        };
        let others = self.sources.iter();
        let others = others.filter(|source| source.checksum != self.checksum);
        for other in others {
            let _ = write!(message, "; {} on {} differs", other.path, other.node);
        }
        if let Some(warned) = self.warned() {
            let _ = write!(message, "; warning: {}", warned.message);
        }
        ("True", "Applied", message)
    }
}

fn shorten(mut message: String) -> String {
    if message.len() > MESSAGE_BYTES_MAX {
        message.truncate(message.floor_char_boundary(MESSAGE_BYTES_MAX));
        message.push('…');
    }
    message
}

/// The object to write. `resource_version`: the version that it replaces.
pub fn to_object(name: &str, resource_version: Option<&str>, status: &Status) -> Value {
    let mut object = json!({
        "apiVersion": format!("{GROUP}/{VERSION}"), "kind": KIND, "metadata": {"name": name}, "status": status,
    });
    if let Some(version) = resource_version {
        object.set(["metadata", "resourceVersion"], version);
    }
    object
}

/// The CustomResourceDefinition.
pub fn definition() -> Value {
    let text = |description: &str| json!({"type": "string", "description": description});
    let list = |description: &str, fields: Value| {
        json!({
            "type": "array", "description": description,
            "items": {"type": "object", "properties": fields},
        })
    };
    let status = json!({
        "checksum": text("Checksum of the objects that were applied last."),
        "node": text("Node that applied them."),
        "progress": text("Applying, Removing or Done."),
        "errors": {"type": "array", "items": {"type": "string"}, "description": "Why objects could not be applied or removed."},
        "sources": list("Files or directories with these objects.", json!({
            "node": text("Node that has it."),
            "path": text("Path on the node."),
            "checksum": text("Checksum of its last valid content."),
            "mountPoint": text("Where its file system is mounted."),
            "problem": text("Why it cannot be used."),
        })),
        "objects": list("Objects that are removed with the file.", json!({
            "apiVersion": text("Group and version."),
            "kind": text("Kind."),
            "namespace": text("Namespace."),
            "name": text("Name."),
        })),
        "conditions": list("The conditions Applied and Warned.", json!({
            "type": text("Applied or Warned."),
            "status": text("True or False."),
            "reason": text("Reason as one word."),
            "message": text("Reason as a sentence."),
            "lastTransitionTime": text("When the status changed."),
        })),
    });
    let column =
        |name: &str, kind: &str, path: &str| json!({"name": name, "type": kind, "jsonPath": path});
    json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": format!("{PLURAL}.{GROUP}")},
        "spec": {
            "group": GROUP, "scope": "Cluster",
            "names": {"kind": KIND, "listKind": "ManifestList", "plural": PLURAL, "singular": "manifest"},
            "versions": [{
                "name": VERSION, "served": true, "storage": true,
                "additionalPrinterColumns": [
                    column("Applied", "string", ".status.conditions[?(@.type==\"Applied\")].status"),
                    column("Message", "string", ".status.conditions[?(@.type==\"Applied\")].message"),
                    column("Age", "date", ".metadata.creationTimestamp"),
                ],
                "schema": {"openAPIV3Schema": {
                    "type": "object",
                    "description": "A file or directory of manifests on a server, whose objects the cluster has.",
                    "properties": {"status": {"type": "object", "properties": status}},
                }},
            }],
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_stay_until_an_apply_has_none() {
        let mut status = Status::default();
        status.set_warnings(&["no effect".to_owned()]);
        status.summarize("first");
        assert_eq!(
            status.conditions[0].message,
            "0 objects; warning: no effect"
        );

        let before = status.clone();
        status.summarize("later");
        assert_eq!(status, before);

        status.set_warnings(&[]);
        status.summarize("last");
        assert_eq!(status.conditions[0].message, "0 objects");
    }

    #[test]
    fn the_condition_says_what_matters_most() {
        let source = |node: &str, checksum: &str| Source {
            node: node.to_owned(),
            path: "/m/web.yaml".to_owned(),
            checksum: checksum.to_owned(),
            ..Source::default()
        };
        let mut status = Status {
            checksum: "1".to_owned(),
            sources: vec![source("a", "1")],
            objects: vec![ObjectId::default()],
            ..Status::default()
        };
        let check = |status: &mut Status, now: &str, want: [&str; 4]| {
            status.summarize(now);
            let found = &status.conditions[0];
            let found = [
                &found.status,
                &found.reason,
                &found.message,
                &found.last_transition_time,
            ];
            assert_eq!(found, want);
        };
        check(&mut status, "t1", ["True", "Applied", "1 object", "t1"]);
        status.sources.push(source("b", "2"));
        let message = "1 object; /m/web.yaml on b differs";
        check(&mut status, "t2", ["True", "Applied", message, "t1"]);
        status.errors = vec!["Pod x: no".to_owned(), "é".repeat(2000)];
        status.summarize("t3");
        let found = &status.conditions[0];
        assert!(found.message.starts_with("Pod x: no; é") && found.message.ends_with('…'));
        status.errors.truncate(1);
        check(&mut status, "t4", ["False", "Failed", "Pod x: no", "t3"]);
        status.sources[1].problem = "line 3".to_owned();
        check(
            &mut status,
            "t5",
            ["False", "InvalidSource", "b: line 3", "t3"],
        );
        status.progress = Progress::Removing;
        let message = "removing the objects: Pod x: no";
        check(&mut status, "t6", ["False", "Removing", message, "t3"]);

        let object = to_object("web.yaml", Some("7"), &status);
        let read: Manifest = serde_json::from_value(object).unwrap();
        assert_eq!(
            (read.status, read.metadata.resource_version.as_str()),
            (status, "7")
        );
    }
}
