//! What the leader records about a Compose project: its images, its node, and why a pod waits.

use crate::compose::Condition;
use crate::compose_runs::FinishedRun;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;

/// The image digests that the Compose project runs, the node that it is pinned to, and its finished one-shots, as JSON.
/// - On: Namespace
/// - Set by: The leader and `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const RECORD: &str = "coracle.dev/compose-record";
/// Why the pod of a Compose service still has its scheduling gate, as JSON.
/// - On: Pod
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const WAIT: &str = "coracle.dev/compose-wait";
/// The type of a pod's condition, which is false while a Compose service is unhealthy. Its message has `CONTAINER=HEALTH` for each
/// one whose check runs, with Docker's words.
pub const HEALTH_CONDITION: &str = "ComposeServicesHealthy";
/// The type of a pod's condition while a Compose service is paused. Its message has those containers' names, with spaces between them.
pub const PAUSED_CONDITION: &str = "ComposeServicesPaused";

/// Half of what an object's annotations may hold: about 600 images.
const RECORD_BYTES_MAX: usize = 128 << 10;
/// The names and punctuation of one entry.
const ENTRY_BYTES: usize = 48;
/// Such an image is the node's own binary, and changes with it.
const BUILT_IN_PREFIX: &str = "coracle.local/";

/// The value of [`RECORD`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProjectRecord {
    /// Where the project last ran with paths or devices of the host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// The oldest first.
    pub images: Vec<PinnedImage>,
    /// The oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub finished: Vec<FinishedRun>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PinnedImage {
    pub container: String,
    /// As in the Compose file.
    pub reference: String,
    /// `REPOSITORY@DIGEST`.
    pub pinned: String,
}

impl PinnedImage {
    /// `image_id` is as in a container's status. `None`: the reference needs no pin, or the container has not run.
    pub fn new(container: &str, reference: &str, image_id: &str) -> Option<PinnedImage> {
        if !can_move(reference) {
            return None;
        }

        let pinned = if image_id.contains('@') {
            image_id.to_owned()
        } else if image_id.starts_with("sha256:") {
            // An image of a Docker archive has no manifest. Nodes accept its ID as the digest.
            format!("{}@{image_id}", repository(reference))
        } else {
            return None;
        };
        Some(PinnedImage {
            container: container.to_owned(),
            reference: reference.to_owned(),
            pinned,
        })
    }

    fn bytes(&self) -> usize {
        ENTRY_BYTES + self.container.len() + self.reference.len() + self.pinned.len()
    }
}

/// Whether a pull or an import can give the reference another image.
pub fn can_move(reference: &str) -> bool {
    !reference.contains('@')
        && !reference.starts_with("sha256:")
        && !reference.starts_with(BUILT_IN_PREFIX)
}

fn repository(reference: &str) -> &str {
    match reference.rsplit_once(':') {
        // A colon before a slash separates the registry's port.
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => reference,
    }
}

impl ProjectRecord {
    /// A Namespace without the annotation has an empty record.
    pub fn parse(annotation: Option<&str>) -> Result<ProjectRecord, serde_json::Error> {
        annotation.map_or_else(|| Ok(ProjectRecord::default()), serde_json::from_str)
    }

    /// The merge patch that stores it in a Namespace.
    pub fn patch(&self) -> Value {
        let text = serde_json::json!(self).to_string();
        serde_json::json!({"metadata": {"annotations": {RECORD: text}}})
    }

    pub fn image(&self, container: &str, reference: &str) -> Option<&PinnedImage> {
        self.images
            .iter()
            .find(|image| image.container == container && image.reference == reference)
    }

    /// Adds or replaces an entry, and drops the container's unused ones. A full record also drops its oldest unused
    /// entries. Returns whether there was room.
    pub fn insert(&mut self, new: PinnedImage, is_used: impl Fn(&PinnedImage) -> bool) -> bool {
        let mut images = self.images.clone();
        images.retain(|old| {
            old.container != new.container || (old.reference != new.reference && is_used(old))
        });

        while images.iter().map(PinnedImage::bytes).sum::<usize>() + new.bytes() > RECORD_BYTES_MAX
        {
            let Some(unused) = images.iter().position(|old| !is_used(old)) else {
                return false;
            };
            images.remove(unused);
        }

        images.push(new);
        self.images = images;
        true
    }
}

/// The value of [`WAIT`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "for", rename_all = "camelCase")]
pub enum Wait {
    Dependency {
        deployment: String,
        container: String,
        condition: Condition,
    },
    MissingDependency {
        deployment: String,
    },
    /// Two pods of one service must not write its data at once.
    PreviousPod {
        pod: String,
        node: String,
    },
    /// The Namespace lacks the project's label.
    ForeignNamespace,
    Unreadable {
        annotation: String,
    },
}

impl Wait {
    /// `None`: the leader has given no reason that this version knows.
    pub fn of(pod: &Value) -> Option<Wait> {
        let annotation = pod.get("metadata")?.get("annotations")?.get(WAIT)?;
        serde_json::from_str(annotation.as_str()?).ok()
    }

    /// Whether it waits for another pod, which has its own deadlines.
    pub fn is_for_pod(&self) -> bool {
        matches!(self, Wait::Dependency { .. } | Wait::PreviousPod { .. })
    }
}

/// A predicate, such as "waits for service db to be healthy".
impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Wait::Dependency {
                container,
                condition,
                ..
            } => {
                let goal = match condition {
                    Condition::Started => "start",
                    Condition::Healthy => "be healthy",
                    Condition::Completed => "complete successfully",
                };
                write!(f, "waits for service {container} to {goal}")
            }
            Wait::MissingDependency { deployment } => {
                write!(f, "waits for service {deployment}, which does not exist")
            }
            Wait::PreviousPod { pod, node } => {
                write!(f, "waits for its previous pod {pod} on node {node} to stop")
            }
            Wait::ForeignNamespace => f.write_str("is not in a Compose project's namespace"),
            Wait::Unreadable { annotation } => {
                write!(
                    f,
                    "cannot start, because the annotation {annotation} is damaged"
                )
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tags_are_pinned() {
        for (reference, image_id, expected) in [
            ("db:16", "r/db@sha256:1", Some("r/db@sha256:1")),
            ("db:16", "sha256:1", Some("db@sha256:1")),
            ("r:5000/db", "sha256:1", Some("r:5000/db@sha256:1")),
            ("r:5000/db:16", "sha256:1", Some("r:5000/db@sha256:1")),
            ("db:16", "", None),
            ("db:16@sha256:2", "db@sha256:2", None),
            ("sha256:1", "sha256:1", None),
            ("coracle.local/hello", "sha256:1", None),
        ] {
            let pinned = PinnedImage::new("db", reference, image_id).map(|image| image.pinned);
            assert_eq!(pinned.as_deref(), expected, "{reference}");
        }
    }

    #[test]
    fn a_full_record_drops_only_unused_entries() {
        let reference = "a".repeat(1000);
        let image =
            |number: usize| PinnedImage::new(&number.to_string(), &reference, "sha256:1").unwrap();
        let mut record = ProjectRecord::default();
        for number in 0..100 {
            assert!(record.insert(image(number), |old| old.container == "0"));
        }

        assert!(serde_json::to_vec(&record).unwrap().len() <= RECORD_BYTES_MAX);
        let is_kept = ["0", "1", "99"].map(|name| record.image(name, &reference).is_some());
        assert_eq!(is_kept, [true, false, true]);
        assert!(!record.insert(image(100), |_| true));
    }
}
