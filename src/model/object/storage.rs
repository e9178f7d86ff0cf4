//! Names, annotations and finalizers of persistent volumes.

use crate::json_fields::{Fields, list, text};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;

/// The built-in provisioner, which creates directories on the node's disk.
/// - On: StorageClass (provisioner)
/// - Set by: Administrator
/// - Section: Field values
pub const LOCAL_PATH_PROVISIONER: &str = "coracle.dev/local-path";
/// The StorageClass that every cluster starts with.
pub const LOCAL_PATH_CLASS: &str = "coracle-local-path";
/// Name of that class in k3s.
pub const LOCAL_PATH_ALIAS: &str = "local-path";
/// Provisioner of classes whose volumes are created by hand.
pub const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// Marks the default StorageClass. <https://kubernetes.io/docs/reference/labels-annotations-taints/>
pub const DEFAULT_CLASS: &str = "storageclass.kubernetes.io/is-default-class";
/// On a claim: the node to create its volume on.
pub const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// On a claim: the provisioner that should create its volume.
pub const STORAGE_PROVISIONER: &str = "volume.kubernetes.io/storage-provisioner";
/// The same for older provisioners.
pub const STORAGE_PROVISIONER_BETA: &str = "volume.beta.kubernetes.io/storage-provisioner";
/// On a volume: the provisioner that created it.
pub const PROVISIONED_BY: &str = "pv.kubernetes.io/provisioned-by";
/// On a claim: the binding is complete on both sides.
pub const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// The controller set `claimRef` or `volumeName`, not a user.
pub const BOUND_BY_CONTROLLER: &str = "pv.kubernetes.io/bound-by-controller";
/// While the claim gets a new volume, the scheduler lets only the named Job's pods use it.
/// - On: Claim
/// - Set by: The leader; editor
/// - Section: Names that Coracle sets
pub const RESERVED_FOR_JOB: &str = "coracle.dev/reserved-for-job";
/// The pod lists backups, or compares a claim with them. Like a backup's pod, it gets the node's binary, and is told whether a
/// local claim's directory was recreated.
/// - On: Pod
/// - Set by: `volume backups`, `volume restore`; editor
/// - Section: Names that Coracle sets
pub const INSPECTS_VOLUME: &str = "coracle.dev/inspects-volume";
/// The pod's claims are in the named namespace. So a backup reads a claim without bringing its credentials there.
/// - On: Pod, Job or backup CronJob in `kube-system`
/// - Set by: The leader, `volume restore`; administrator
/// - Section: Names that Coracle sets
pub const CLAIM_NAMESPACE: &str = "coracle.dev/claim-namespace";
pub const CLAIM_FINALIZER: &str = "kubernetes.io/pvc-protection";
pub const VOLUME_FINALIZER: &str = "kubernetes.io/pv-protection";

/// A node that obeys [`CLAIM_NAMESPACE`] declares this feature.
pub const CLAIM_NAMESPACE_FEATURE: &str = "CoracleClaimNamespace";
const SYSTEM_NAMESPACE: &str = "kube-system";

/// The namespace of the claims that a pod, a Job or a backup's CronJob names. Only those in `kube-system` can choose it.
pub fn claim_namespace(metadata: &ObjectMeta) -> &str {
    let own = metadata.namespace.as_deref().unwrap_or_default();
    let annotations = metadata.annotations.as_ref();
    let chosen = annotations.and_then(|annotations| annotations.get(CLAIM_NAMESPACE));
    choose_namespace(own, chosen.map(String::as_str))
}

/// [`claim_namespace`] of an object as JSON.
pub fn claim_namespace_of(object: &Value) -> &str {
    template_claim_namespace(text(object, "/metadata/namespace"), object)
}

/// [`claim_namespace`] of the pods that a template makes in a namespace.
pub fn template_claim_namespace<'a>(namespace: &'a str, template: &'a Value) -> &'a str {
    let chosen = template.field(["metadata", "annotations", CLAIM_NAMESPACE]);
    choose_namespace(namespace, chosen.as_str())
}

fn choose_namespace<'a>(own: &'a str, chosen: Option<&'a str>) -> &'a str {
    chosen.filter(|_| own == SYSTEM_NAMESPACE).unwrap_or(own)
}

/// The namespaces whose pods may use the claims of this one. [`claim_namespace`] says which of them do.
pub fn namespaces_of_users(namespace: &str) -> impl Iterator<Item = &str> {
    let system = (namespace != SYSTEM_NAMESPACE).then_some(SYSTEM_NAMESPACE);
    std::iter::once(namespace).chain(system)
}

/// Whether the built-in provisioners can serve a claim. Their volumes are mounted on one node only.
pub fn check_supported(claim: &PersistentVolumeClaim) -> Result<(), String> {
    let spec = claim.spec.clone().unwrap_or_default();
    for mode in spec.access_modes.iter().flatten() {
        if !matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod") {
            return Err(format!(
                "a volume on a node's disk supports ReadWriteOnce and ReadWriteOncePod only, not {mode}"
            ));
        }
    }
    if spec.volume_mode.as_deref() == Some("Block") {
        return Err("a volume on a node's disk supports volumeMode Filesystem only".to_string());
    }
    if spec.data_source_ref.is_some() {
        return Err("a volume on a node's disk starts empty: remove dataSource".to_string());
    }
    if spec.selector.is_some() {
        return Err("claim.spec.selector is not supported for dynamic provisioning".to_string());
    }
    Ok(())
}

/// The size that a claim asks for. The API has validated it.
pub fn requested_bytes(claim: &PersistentVolumeClaim) -> i64 {
    let size = claim
        .spec
        .as_ref()
        .and_then(|spec| spec.resources.as_ref()?.requests.as_ref()?.get("storage"));
    size.map_or(0, bytes_of)
}

pub fn bytes_of(size: &k8s_openapi::apimachinery::pkg::api::resource::Quantity) -> i64 {
    crate::quantity::Quantity::parse(&size.0).map_or(0, crate::quantity::Quantity::value)
}

/// The claims of the workload's pod that has this claim, or `None` if no pod has it.
pub fn claims_of_pod(workload: &Value, claim: &str) -> Option<Vec<String>> {
    let prefixes: Vec<String> = list(workload, "/spec/volumeClaimTemplates")
        .iter()
        .map(|template| text(template, "/metadata/name"))
        .map(|template| format!("{template}-{}-", text(workload, "/metadata/name")))
        .collect();
    let ordinal = prefixes
        .iter()
        .find_map(|prefix| claim.strip_prefix(prefix)?.parse::<u32>().ok());

    let named = list(workload, "/spec/template/spec/volumes")
        .iter()
        .map(|volume| text(volume, "/persistentVolumeClaim/claimName").to_owned())
        .filter(|name| !name.is_empty());
    let from_templates = prefixes
        .iter()
        .map(|prefix| format!("{prefix}{}", ordinal.unwrap_or_default()));
    let claims: Vec<String> = named.chain(from_templates).collect();
    claims.iter().any(|name| name == claim).then_some(claims)
}
