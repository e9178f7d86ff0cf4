//! Describes the volumes of a pod.

use super::page::{Page, or_none, scalar};
use coracle_object::json_fields::{at, boolean, integer, list, present, text};
use serde_json::Value;

/// Field of the volume, description of its type, and the function that writes its details.
type VolumeFormat = (&'static str, &'static str, fn(&mut Page, &Value));

/// `depth`: 0 for a pod, 1 for a pod template.
pub fn write(page: &mut Page, pod: &Value, depth: usize) {
    let volumes = list(pod, "/spec/volumes");
    if volumes.is_empty() {
        page.field(depth, "Volumes", "<none>");
        return;
    }
    page.line(depth, "Volumes:");
    for volume in volumes {
        let space = " ".repeat(depth);
        page.line(1, &format!("{space}{}:", text(volume, "/name")));
        let formats: [VolumeFormat; 10] = [
            (
                "emptyDir",
                "EmptyDir (a temporary directory that shares a pod's lifetime)",
                empty_dir,
            ),
            (
                "hostPath",
                "HostPath (bare host directory volume)",
                host_path,
            ),
            (
                "configMap",
                "ConfigMap (a volume populated by a ConfigMap)",
                config_map,
            ),
            ("secret", "Secret (a volume populated by a Secret)", secret),
            (
                "projected",
                "Projected (a volume that contains injected data from multiple sources)",
                projected,
            ),
            (
                "downwardAPI",
                "DownwardAPI (a volume populated by information about the pod)",
                downward,
            ),
            (
                "persistentVolumeClaim",
                "PersistentVolumeClaim (a reference to a PersistentVolumeClaim in the same namespace)",
                claim,
            ),
            (
                "ephemeral",
                "EphemeralVolume (an inline specification for a volume that gets created and deleted with the pod)",
                ephemeral,
            ),
            (
                "nfs",
                "NFS (an NFS mount that lasts the lifetime of a pod)",
                nfs,
            ),
            ("image", "Image (a container image or OCI artifact)", image),
        ];
        match formats
            .iter()
            .find(|(field, _, _)| present(volume, &format!("/{field}")))
        {
            Some((field, kind, write)) => {
                page.field(2, "Type", kind);
                write(page, &volume[*field]);
            }
            None => page.line(2, "<unknown>"),
        }
    }
}

fn optional(page: &mut Page, source: &Value) {
    page.field(2, "Optional", &boolean(source, "/optional").to_string());
}

fn empty_dir(page: &mut Page, source: &Value) {
    page.field(2, "Medium", text(source, "/medium"));
    let limit = scalar(&source["sizeLimit"]);
    page.field(
        2,
        "SizeLimit",
        if limit.is_empty() { "<unset>" } else { &limit },
    );
}

pub fn host_path(page: &mut Page, source: &Value) {
    page.field(2, "Path", text(source, "/path"));
    page.field(2, "HostPathType", text(source, "/type"));
}

fn config_map(page: &mut Page, source: &Value) {
    page.field(2, "Name", text(source, "/name"));
    optional(page, source);
}

fn secret(page: &mut Page, source: &Value) {
    page.field(2, "SecretName", text(source, "/secretName"));
    optional(page, source);
}

fn projected(page: &mut Page, source: &Value) {
    for part in list(source, "/sources") {
        if present(part, "/serviceAccountToken") {
            let seconds = integer(part, "/serviceAccountToken/expirationSeconds").to_string();
            page.field(2, "TokenExpirationSeconds", &seconds);
        } else if present(part, "/configMap") {
            page.field(2, "ConfigMapName", text(part, "/configMap/name"));
            optional(page, &part["configMap"]);
        } else if present(part, "/secret") {
            page.field(2, "SecretName", text(part, "/secret/name"));
            optional(page, &part["secret"]);
        } else if present(part, "/downwardAPI") {
            page.field(2, "DownwardAPI", "true");
        }
    }
}

fn downward(page: &mut Page, source: &Value) {
    page.line(2, "Items:");
    for item in list(source, "/items") {
        let from = match text(item, "/fieldRef/fieldPath") {
            "" => text(item, "/resourceFieldRef/resource"),
            field => field,
        };
        page.line(3, &format!("{from} -> {}", text(item, "/path")));
    }
}

fn claim(page: &mut Page, source: &Value) {
    page.field(2, "ClaimName", text(source, "/claimName"));
    page.field(2, "ReadOnly", &boolean(source, "/readOnly").to_string());
}

fn ephemeral(page: &mut Page, source: &Value) {
    let spec = at(source, "/volumeClaimTemplate/spec").unwrap_or_default();
    page.field(2, "StorageClass", text(spec, "/storageClassName"));
    let size = scalar(at(spec, "/resources/requests/storage").unwrap_or_default());
    page.field(2, "Capacity", or_none(&size));
    let modes: Vec<String> = list(spec, "/accessModes").iter().map(scalar).collect();
    page.field(2, "Access Modes", or_none(&modes.join(",")));
}

fn image(page: &mut Page, source: &Value) {
    page.field(2, "Reference", text(source, "/reference"));
    page.field(2, "PullPolicy", text(source, "/pullPolicy"));
}

pub fn nfs(page: &mut Page, source: &Value) {
    page.field(2, "Server", text(source, "/server"));
    page.field(2, "Path", text(source, "/path"));
    page.field(2, "ReadOnly", &boolean(source, "/readOnly").to_string());
}
