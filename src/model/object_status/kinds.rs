//! The rule of each kind that the API serves.

use crate::{Assessment, Context, conditions, jobs, pod, single, workload};
use serde_json::Value;

type Rule = fn(&Value, &Context<'_>, i64) -> Assessment;

/// By group and kind.
#[rustfmt::skip]
const RULES: &[(&str, &str, Rule)] = &[
    ("", "Namespace", conditions::assess),
    ("", "Node", single::node),
    ("", "PersistentVolume", conditions::assess),
    ("", "PersistentVolumeClaim", single::claim),
    ("", "Pod", pod::assess),
    ("", "ReplicationController", workload::replica_set),
    ("", "Service", single::service),
    ("apiextensions.k8s.io", "CustomResourceDefinition", conditions::assess),
    ("apiregistration.k8s.io", "APIService", conditions::assess),
    ("apps", "DaemonSet", workload::daemon_set),
    ("apps", "Deployment", workload::deployment),
    ("apps", "ReplicaSet", workload::replica_set),
    ("apps", "StatefulSet", workload::stateful_set),
    ("autoscaling", "HorizontalPodAutoscaler", conditions::assess),
    ("batch", "CronJob", jobs::cron_job),
    ("batch", "Job", jobs::job),
    ("coracle.dev", "Manifest", single::manifest),
    ("helm.cattle.io", "HelmChart", single::helm_chart),
    ("networking.k8s.io", "Ingress", single::address),
    ("networking.k8s.io", "ServiceCIDR", conditions::assess),
    ("storagemigration.k8s.io", "StorageVersionMigration", conditions::assess),
];

/// Kinds that are current as soon as they exist, by group. A request for a device, an attachment or a certificate is
/// judged through the pod or the person that waits for it.
#[rustfmt::skip]
const PASSIVE: &[(&str, &[&str])] = &[
    ("", &["Binding", "ComponentStatus", "ConfigMap", "Endpoints", "Event", "LimitRange", "PodTemplate"]),
    ("", &["ResourceQuota", "Secret", "ServiceAccount"]),
    ("admissionregistration.k8s.io", &["MutatingAdmissionPolicy", "MutatingAdmissionPolicyBinding"]),
    ("admissionregistration.k8s.io", &["ValidatingAdmissionPolicy", "ValidatingAdmissionPolicyBinding"]),
    ("admissionregistration.k8s.io", &["MutatingWebhookConfiguration", "ValidatingWebhookConfiguration"]),
    ("apps", &["ControllerRevision"]),
    ("authentication.k8s.io", &["SelfSubjectReview", "TokenReview"]),
    ("authorization.k8s.io", &["LocalSubjectAccessReview", "SubjectAccessReview"]),
    ("authorization.k8s.io", &["SelfSubjectAccessReview", "SelfSubjectRulesReview"]),
    ("certificates.k8s.io", &["CertificateSigningRequest", "ClusterTrustBundle", "PodCertificateRequest"]),
    ("coordination.k8s.io", &["Lease"]),
    ("discovery.k8s.io", &["EndpointSlice"]),
    ("events.k8s.io", &["Event"]),
    ("flowcontrol.apiserver.k8s.io", &["FlowSchema", "PriorityLevelConfiguration"]),
    ("helm.cattle.io", &["HelmChartConfig"]),
    ("metrics.k8s.io", &["NodeMetrics", "PodMetrics"]),
    ("networking.k8s.io", &["IPAddress", "IngressClass", "NetworkPolicy"]),
    ("node.k8s.io", &["RuntimeClass"]),
    ("policy", &["PodDisruptionBudget"]),
    ("rbac.authorization.k8s.io", &["ClusterRole", "ClusterRoleBinding", "Role", "RoleBinding"]),
    ("resource.k8s.io", &["DeviceClass", "DeviceTaintRule", "ResourceClaim", "ResourceClaimTemplate", "ResourceSlice"]),
    ("scheduling.k8s.io", &["PriorityClass"]),
    ("storage.k8s.io", &["CSIDriver", "CSINode", "CSIStorageCapacity", "StorageClass"]),
    ("storage.k8s.io", &["VolumeAttachment", "VolumeAttributesClass"]),
];

/// Whether the kind has a rule of its own or is listed as passive.
pub fn is_known(api_version: &str, kind: &str) -> bool {
    listed(api_version, kind).is_some()
}

pub(crate) fn rule(api_version: &str, kind: &str) -> Rule {
    listed(api_version, kind).unwrap_or(conditions::assess)
}

/// A custom kind may have the name of a built-in one. Only built-in objects come without their `apiVersion`.
fn listed(api_version: &str, kind: &str) -> Option<Rule> {
    let own_group = api_version.split_once('/').map_or("", |(group, _)| group);
    let is_in = |group: &str| api_version.is_empty() || group == own_group;

    if let Some((_, _, rule)) = RULES
        .iter()
        .find(|(group, name, _)| *name == kind && is_in(group))
    {
        return Some(*rule);
    }

    let is_passive = PASSIVE
        .iter()
        .any(|(group, names)| is_in(group) && names.contains(&kind));
    is_passive.then_some(|_, _, _| Assessment::current())
}
