//! Puts the direct binds of a Compose project into the backups of its claim, at the paths that copies would have.

use crate::schedule::annotation;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_records::compose;
use coracle_records::compose_binds::{DIRECT_BINDS, DirectBinds};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

pub const BIND_VOLUME_PREFIX: &str = "bind-";
const HOST_LABEL: &str = "kubernetes.io/hostname";

/// The claim with the binds that its Namespace records. An editor can change the claim, and must not choose what a pod in
/// `kube-system` mounts.
pub fn with_trusted_binds(
    claim: &PersistentVolumeClaim,
    namespace: Option<&ObjectMeta>,
) -> PersistentVolumeClaim {
    let mut claim = claim.clone();
    let is_of_project = claim.metadata.name.as_deref() == Some(compose::CLAIM);
    let annotations = claim.metadata.annotations.as_mut();
    if let Some(binds) = annotations.and_then(|all| all.get_mut(DIRECT_BINDS)) {
        let trusted = namespace.and_then(|namespace| annotation(namespace, DIRECT_BINDS));
        trusted
            .filter(|_| is_of_project)
            .unwrap_or("{}")
            .clone_into(binds);
    }
    claim
}

/// Changes nothing in the `spec` of a claim that has never had direct binds. A damaged annotation leaves the mounts as they are.
pub fn mount(job_spec: &mut Value, claim: &PersistentVolumeClaim) {
    let record = annotation(&claim.metadata, DIRECT_BINDS).map(serde_json::from_str::<DirectBinds>);
    let (Some(Ok(record)), Some(pod)) = (record, job_spec.pointer_mut("/template/spec")) else {
        return;
    };
    let binds: Vec<_> = record.outermost().collect();
    let others = |list: &[Value]| -> Vec<Value> {
        let others = list
            .iter()
            .filter(|item| !text(item, "/name").starts_with(BIND_VOLUME_PREFIX));
        others.cloned().collect()
    };

    let mut volumes = others(list(pod, "/volumes"));
    if binds.is_empty() && volumes.len() == list(pod, "/volumes").len() {
        return;
    }
    // The runtime creates the mount points in the claim.
    for claim in volumes
        .iter_mut()
        .filter_map(|volume| volume.get_mut("persistentVolumeClaim"))
    {
        *claim = json!({"claimName": text(claim, "/claimName")});
    }

    let mut mounts = Vec::new();
    for (number, bind) in binds.iter().enumerate() {
        let name = format!("{BIND_VOLUME_PREFIX}{number}");
        // It must exist, so that a disk that is not mounted fails the backup.
        let kind = if bind.is_file { "File" } else { "Directory" };
        volumes.push(json!({"name": name, "hostPath": {"path": bind.source, "type": kind}}));
        mounts.push(json!({"name": name, "mountPath": format!("/data/{}", bind.claim_path), "readOnly": true}));
    }
    pod.set("volumes", volumes);

    for group in ["initContainers", "containers"] {
        let containers = pod.get_mut(group).and_then(Value::as_array_mut);
        for container in containers.into_iter().flatten() {
            let all = [others(list(container, "/volumeMounts")), mounts.clone()].concat();
            container.set("volumeMounts", all);
        }
    }
    if !binds.is_empty() {
        pod.set(["nodeSelector", HOST_LABEL], record.node.as_str());
    } else if let Some(selector) = pod.get_mut("nodeSelector").and_then(Value::as_object_mut) {
        selector.remove(HOST_LABEL);
        if selector.is_empty() {
            pod.as_object_mut().map(|pod| pod.remove("nodeSelector"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::Repository;

    fn with(spec: &Value, binds: &Value) -> Value {
        let record = json!({"node": "pi", "binds": binds}).to_string();
        let claim = json!({"metadata": {"annotations": {DIRECT_BINDS: record}}});
        let mut spec = spec.clone();
        mount(&mut spec, &serde_json::from_value(claim).unwrap());
        spec
    }

    #[test]
    fn binds_come_and_go() {
        let repository = Repository {
            image: "restic".to_owned(),
            directory: None,
        };
        let plain = repository.backup_job("data", &[], 60);
        let binds = json!([{"source": "/srv/a/db", "claimPath": "project/db", "isFile": false}]);

        let direct = with(&plain, &binds);
        assert_eq!(with(&direct, &binds), direct);
        let pod = &direct["template"]["spec"];
        assert_eq!(pod["nodeSelector"][HOST_LABEL], "pi");
        assert_eq!(
            pod["volumes"][2]["hostPath"],
            json!({"path": "/srv/a/db", "type": "Directory"})
        );
        assert_eq!(
            pod["initContainers"][1]["volumeMounts"][2]["mountPath"],
            "/data/project/db"
        );

        assert_eq!(with(&plain, &json!([])), plain);
        let moved = with(&direct, &json!([])).to_string();
        assert!(
            !moved.contains(BIND_VOLUME_PREFIX) && !moved.contains("nodeSelector"),
            "{moved}"
        );
    }
}
