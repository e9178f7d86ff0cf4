//! Describes PersistentVolumeClaims and PersistentVolumes.

use super::page::{Page, annotations, entries, name_and_namespace, or_none, scalar};
use super::{RelatedObjects, volumes};
use coracle_object::json_fields::{at, list, present, text};
use coracle_object::time;
use serde_json::Value;

/// <https://kubernetes.io/docs/concepts/storage/persistent-volumes/#access-modes>
const MODES: [(&str, &str); 4] = [
    ("ReadWriteOnce", "RWO"),
    ("ReadOnlyMany", "ROX"),
    ("ReadWriteMany", "RWX"),
    ("ReadWriteOncePod", "RWOP"),
];

fn access_modes(object: &Value, pointer: &str) -> String {
    let has = |mode: &str| list(object, pointer).iter().any(|listed| listed == mode);
    let modes: Vec<&str> = MODES
        .iter()
        .filter(|(mode, _)| has(mode))
        .map(|(_, short)| *short)
        .collect();
    modes.join(",")
}

fn status(page: &mut Page, object: &Value, now: i64) {
    let status = match text(object, "/metadata/deletionTimestamp") {
        "" => text(object, "/status/phase").to_owned(),
        deleted => format!("Terminating (lasts {})", time::age(deleted, now)),
    };
    page.field(0, "Status", &status);
}

fn finalizers(page: &mut Page, object: &Value) {
    let all: Vec<String> = list(object, "/metadata/finalizers")
        .iter()
        .map(scalar)
        .collect();
    page.field(0, "Finalizers", &format!("[{}]", all.join(" ")));
}

pub fn claim(page: &mut Page, claim: &Value, related: &RelatedObjects, now: i64) {
    name_and_namespace(page, claim);
    page.field(0, "StorageClass", text(claim, "/spec/storageClassName"));
    status(page, claim, now);
    let volume = text(claim, "/spec/volumeName");
    page.field(0, "Volume", volume);
    super::page::labels(page, claim);
    finalizers(page, claim);
    let (capacity, modes) = if volume.is_empty() {
        (String::new(), String::new())
    } else {
        (
            scalar(at(claim, "/status/capacity/storage").unwrap_or_default()),
            access_modes(claim, "/status/accessModes"),
        )
    };
    page.field(0, "Capacity", &capacity);
    page.field(0, "Access Modes", &modes);
    if present(claim, "/spec/volumeMode") {
        page.field(0, "VolumeMode", text(claim, "/spec/volumeMode"));
    }
    let mut users: Vec<&str> = related
        .pods
        .iter()
        .map(|pod| text(pod, "/metadata/name"))
        .collect();
    users.sort_unstable();
    page.field(0, "Used By", or_none(&users.join("\n")));
    let columns = [
        ("Type", "/type"),
        ("Status", "/status"),
        ("LastProbeTime", "/lastProbeTime"),
        ("LastTransitionTime", "/lastTransitionTime"),
        ("Reason", "/reason"),
        ("Message", "/message"),
    ];
    super::page::conditions(page, claim, true, 5, columns);
}

pub fn volume(page: &mut Page, volume: &Value, now: i64) {
    page.field(0, "Name", text(volume, "/metadata/name"));
    page.field(0, "Labels", &entries(volume, "/metadata/labels"));
    page.field(
        0,
        "Annotations",
        &annotations(volume, "/metadata/annotations"),
    );
    finalizers(page, volume);
    page.field(0, "StorageClass", text(volume, "/spec/storageClassName"));
    status(page, volume, now);
    let claim = match text(volume, "/spec/claimRef/name") {
        "" => String::new(),
        name => format!("{}/{name}", text(volume, "/spec/claimRef/namespace")),
    };
    page.field(0, "Claim", &claim);
    let policy = text(volume, "/spec/persistentVolumeReclaimPolicy");
    page.field(0, "Reclaim Policy", policy);
    let modes = access_modes(volume, "/spec/accessModes");
    page.field(0, "Access Modes", &modes);
    if present(volume, "/spec/volumeMode") {
        page.field(0, "VolumeMode", text(volume, "/spec/volumeMode"));
    }
    page.field(
        0,
        "Capacity",
        &scalar(at(volume, "/spec/capacity/storage").unwrap_or_default()),
    );
    node_affinity(page, volume);
    page.field(0, "Message", text(volume, "/status/message"));
    page.line(0, "Source:");
    let spec = &volume["spec"];
    if present(spec, "/hostPath") {
        page.field(2, "Type", "HostPath (bare host directory volume)");
        volumes::host_path(page, &spec["hostPath"]);
    } else if present(spec, "/nfs") {
        page.field(
            2,
            "Type",
            "NFS (an NFS mount that lasts the lifetime of a pod)",
        );
        volumes::nfs(page, &spec["nfs"]);
    } else if present(spec, "/local") {
        let kind = "LocalVolume (a persistent volume backed by local storage on a node)";
        page.field(2, "Type", kind);
        page.field(2, "Path", text(spec, "/local/path"));
    } else {
        page.line(1, "<unknown>");
    }
}

fn node_affinity(page: &mut Page, volume: &Value) {
    let terms = list(volume, "/spec/nodeAffinity/required/nodeSelectorTerms");
    if terms.is_empty() {
        page.field(0, "Node Affinity", "<none>");
        return;
    }
    page.field(0, "Node Affinity", "");
    page.field(1, "Required Terms", "");
    for (number, term) in terms.iter().enumerate() {
        let rules: Vec<String> = list(term, "/matchExpressions")
            .iter()
            .map(|rule| {
                let (key, test) = (text(rule, "/key"), text(rule, "/operator").to_lowercase());
                let values: Vec<String> = list(rule, "/values").iter().map(scalar).collect();
                if values.is_empty() {
                    format!("{key} {test}")
                } else {
                    format!("{key} {test} [{}]", values.join(", "))
                }
            })
            .collect();
        page.field(2, &format!("Term {number}"), or_none(&rules.join("\n")));
    }
}
