//! The fields that hold labels, annotations and numbers of replicas, by kind: kustomize's defaults.

use crate::field_path::Missing::{self, Create, Skip};
use crate::resource::Resource;

/// A field of a kind. An empty group, version or kind matches all.
#[derive(Debug, Clone, Copy)]
pub struct FieldSpec<'a> {
    pub group: &'a str,
    pub version: &'a str,
    pub kind: &'a str,
    pub path: &'a str,
    pub missing: Missing,
}

impl FieldSpec<'_> {
    pub fn is_in(&self, resource: &Resource) -> bool {
        resource.id().is_kind(self.group, self.version, self.kind)
    }
}

const fn spec(
    group: &'static str,
    kind: &'static str,
    path: &'static str,
    missing: Missing,
) -> FieldSpec<'static> {
    FieldSpec {
        group,
        version: "",
        kind,
        path,
        missing,
    }
}

/// Labels of the object itself.
pub const METADATA_LABELS: FieldSpec = spec("", "", "metadata/labels", Create);

/// Labels of the pods and claims that an object describes.
pub const TEMPLATE_LABELS: &[FieldSpec] = &[
    spec(
        "",
        "ReplicationController",
        "spec/template/metadata/labels",
        Create,
    ),
    spec("", "Deployment", "spec/template/metadata/labels", Create),
    spec("", "ReplicaSet", "spec/template/metadata/labels", Create),
    spec("", "DaemonSet", "spec/template/metadata/labels", Create),
    spec(
        "apps",
        "StatefulSet",
        "spec/template/metadata/labels",
        Create,
    ),
    spec(
        "apps",
        "StatefulSet",
        "spec/volumeClaimTemplates[]/metadata/labels",
        Create,
    ),
    spec("batch", "Job", "spec/template/metadata/labels", Create),
    spec(
        "batch",
        "CronJob",
        "spec/jobTemplate/metadata/labels",
        Create,
    ),
    spec(
        "batch",
        "CronJob",
        "spec/jobTemplate/spec/template/metadata/labels",
        Create,
    ),
];

const PREFERRED_AFFINITY: &str = "spec/template/spec/affinity/podAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels";
const REQUIRED_AFFINITY: &str = "spec/template/spec/affinity/podAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels";
const PREFERRED_ANTI_AFFINITY: &str = "spec/template/spec/affinity/podAntiAffinity/preferredDuringSchedulingIgnoredDuringExecution/podAffinityTerm/labelSelector/matchLabels";
const REQUIRED_ANTI_AFFINITY: &str = "spec/template/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/labelSelector/matchLabels";
const SPREAD: &str = "spec/template/spec/topologySpreadConstraints/labelSelector/matchLabels";

/// Labels that select pods.
pub const SELECTORS: &[FieldSpec] = &[
    FieldSpec {
        version: "v1",
        ..spec("", "Service", "spec/selector", Create)
    },
    FieldSpec {
        version: "v1",
        ..spec("", "ReplicationController", "spec/selector", Create)
    },
    spec("", "Deployment", "spec/selector/matchLabels", Create),
    spec("", "ReplicaSet", "spec/selector/matchLabels", Create),
    spec("", "DaemonSet", "spec/selector/matchLabels", Create),
    spec("apps", "StatefulSet", "spec/selector/matchLabels", Create),
    spec("apps", "Deployment", PREFERRED_AFFINITY, Skip),
    spec("apps", "Deployment", REQUIRED_AFFINITY, Skip),
    spec("apps", "Deployment", PREFERRED_ANTI_AFFINITY, Skip),
    spec("apps", "Deployment", REQUIRED_ANTI_AFFINITY, Skip),
    spec("apps", "Deployment", SPREAD, Skip),
    spec("apps", "StatefulSet", PREFERRED_AFFINITY, Skip),
    spec("apps", "StatefulSet", REQUIRED_AFFINITY, Skip),
    spec("apps", "StatefulSet", PREFERRED_ANTI_AFFINITY, Skip),
    spec("apps", "StatefulSet", REQUIRED_ANTI_AFFINITY, Skip),
    spec("apps", "StatefulSet", SPREAD, Skip),
    spec("batch", "Job", "spec/selector/matchLabels", Skip),
    spec(
        "batch",
        "CronJob",
        "spec/jobTemplate/spec/selector/matchLabels",
        Skip,
    ),
    spec(
        "policy",
        "PodDisruptionBudget",
        "spec/selector/matchLabels",
        Skip,
    ),
    spec(
        "networking.k8s.io",
        "NetworkPolicy",
        "spec/podSelector/matchLabels",
        Skip,
    ),
    spec(
        "networking.k8s.io",
        "NetworkPolicy",
        "spec/ingress/from/podSelector/matchLabels",
        Skip,
    ),
    spec(
        "networking.k8s.io",
        "NetworkPolicy",
        "spec/egress/to/podSelector/matchLabels",
        Skip,
    ),
];

pub const ANNOTATIONS: &[FieldSpec] = &[
    spec("", "", "metadata/annotations", Create),
    FieldSpec {
        version: "v1",
        ..spec(
            "",
            "ReplicationController",
            "spec/template/metadata/annotations",
            Create,
        )
    },
    spec(
        "",
        "Deployment",
        "spec/template/metadata/annotations",
        Create,
    ),
    spec(
        "",
        "ReplicaSet",
        "spec/template/metadata/annotations",
        Create,
    ),
    spec(
        "",
        "DaemonSet",
        "spec/template/metadata/annotations",
        Create,
    ),
    spec(
        "",
        "StatefulSet",
        "spec/template/metadata/annotations",
        Create,
    ),
    spec("batch", "Job", "spec/template/metadata/annotations", Create),
    spec(
        "batch",
        "CronJob",
        "spec/jobTemplate/metadata/annotations",
        Create,
    ),
    spec(
        "batch",
        "CronJob",
        "spec/jobTemplate/spec/template/metadata/annotations",
        Create,
    ),
];

/// The kinds with `spec.replicas`.
pub const REPLICATED_KINDS: &[&str] = &[
    "Deployment",
    "ReplicationController",
    "ReplicaSet",
    "StatefulSet",
];
