//! The objects that keep working after the upgrade, but differently. The changelog has the same changes.

use super::name_of;
use super::objects::Objects;
use coracle_backup_jobs::jobs::Repository;
use coracle_object::json_fields::{Fields, at, boolean, list, text};
use coracle_object::storage::{LOCAL_PATH_PROVISIONER, PROVISIONED_BY};
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::compose::{CLAIM, PROJECT};
use serde_json::Value;
use std::collections::BTreeSet;

struct Rule {
    prefix: &'static str,
    kind: &'static str,
    applies: fn(&Value) -> bool,
    change: &'static str,
}

const RULES: [Rule; 8] = [
    Rule {
        prefix: "services/",
        kind: "Service",
        applies: |service| {
            let ranges = "service.beta.kubernetes.io/load-balancer-source-ranges";
            text(service, "/spec/type") == "LoadBalancer"
                && list(service, "/spec/loadBalancerSourceRanges").is_empty()
                && !annotation(service, ranges).trim().is_empty()
        },
        change: "will admit only the clients in its annotation load-balancer-source-ranges; check that it lists yours",
    },
    Rule {
        prefix: "ingresses.networking.k8s.io/",
        kind: "Ingress",
        applies: |ingress| annotation(ingress, "coracle.dev/keep-source-address") == "true",
        change: "will reach a hostNetwork backend from the pod network; add that network to the backend's trusted proxies",
    },
    Rule {
        prefix: "ingressclasses.networking.k8s.io/",
        kind: "IngressClass",
        applies: |class| annotation(class, "coracle.dev/satisfy-covers-class") == "true",
        change: "will enforce its guards in spite of an Ingress's `satisfy: any`; put `satisfy: any` on the class to waive them",
    },
    Rule {
        prefix: "deployments.apps/",
        kind: "Compose service",
        applies: |deployment| {
            // A service that another one waits for is a sidecar.
            let pod = deployment.field(["spec", "template", "spec"]);
            let mut first = list(pod, "/initContainers").iter();
            let has_sidecar = first.any(|container| text(container, "/restartPolicy") == "Always");
            is_compose(deployment) && (has_sidecar || list(pod, "/containers").len() > 1)
        },
        change: "shares its pod by `network_mode`, and gets new pods at the next `up`, release or start of the manifests folder; save its files outside volumes",
    },
    Rule {
        prefix: "deployments.apps/",
        kind: "Compose service",
        applies: |deployment| {
            is_compose(deployment)
                && boolean(deployment, "/spec/template/spec/shareProcessNamespace")
        },
        change: "has `init: true`, and gets a new pod at the next `up`; save its files outside volumes",
    },
    Rule {
        prefix: "cronjobs.batch/",
        kind: "The backup",
        applies: |cron_job| {
            let job = cron_job.field(["spec", "jobTemplate", "spec"]);
            is_backup(cron_job) && Repository::of_job(job).directory.is_some()
        },
        change: "will fail as BackupOnSameDisk if its directory is on the claim's disk; move the repository, or run `volume backup CLAIM --same-disk`",
    },
    Rule {
        prefix: "cronjobs.batch/",
        kind: "The backup",
        applies: |cron_job| annotation(cron_job, BACKUP_OF) == CLAIM,
        change: "will fail as BackupIncomplete if it lacks a writable mount of a Compose project; list that in `claim_paths` or `host_paths`",
    },
    Rule {
        prefix: "helmcharts.helm.cattle.io/",
        kind: "HelmChart",
        applies: |chart| text(chart, "/spec/jobImage").is_empty(),
        change: "will not fall back to the image of Helm 3; import the current image on an offline site",
    },
];

/// A workload may have no pod at the moment.
const POD_SPECS: [(&str, &str); 3] = [
    ("pods/", "/spec"),
    ("deployments.apps/", "/spec/template/spec"),
    ("cronjobs.batch/", "/spec/jobTemplate/spec/template/spec"),
];

pub fn find(objects: &dyn Objects) -> Result<BTreeSet<String>, anyhow::Error> {
    let mut notices = BTreeSet::new();
    for rule in &RULES {
        for object in objects.scan(rule.prefix) {
            let object = object?;
            if (rule.applies)(&object) {
                let name = name_of(&object);
                notices.insert(format!("{} {name} {}", rule.kind, rule.change));
            }
        }
    }

    for (prefix, pointer) in POD_SPECS {
        for object in objects.scan(prefix) {
            let object = object?;
            let pod = at(&object, pointer).unwrap_or(&Value::Null);
            let namespace = text(&object, "/metadata/namespace");
            notices.extend(of_fs_group(objects, namespace, pod)?);
        }
    }
    Ok(notices)
}

fn of_fs_group(
    objects: &dyn Objects,
    namespace: &str,
    pod: &Value,
) -> Result<Vec<String>, anyhow::Error> {
    let group = pod.field(["securityContext", "fsGroup"]);
    if group.is_null() {
        return Ok(Vec::new());
    }

    let mut notices = Vec::new();
    for volume in list(pod, "/volumes") {
        let name = text(volume, "/persistentVolumeClaim/claimName");
        let claim = objects.read(&format!("persistentvolumeclaims/{namespace}/{name}"))?;
        let bound = text(&claim, "/spec/volumeName");
        let persistent = objects.read(&format!("persistentvolumes/{bound}"))?;

        let is_local = annotation(&persistent, PROVISIONED_BY) == LOCAL_PATH_PROVISIONER;
        let is_exempt = is_compose(&claim)
            || boolean(volume, "/persistentVolumeClaim/readOnly")
            || annotation(&claim, "volumeType").eq_ignore_ascii_case("hostPath");
        if is_local && !is_exempt {
            notices.push(format!(
                "The files of claim {namespace}/{name} will get the fsGroup {group} at its pod's next start; \
                 annotate the claim with volumeType=hostPath to keep their group"
            ));
        }
    }
    Ok(notices)
}

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    let value = object.field(["metadata", "annotations", name]);
    value.as_str().unwrap_or_default()
}

fn is_compose(object: &Value) -> bool {
    !object.field(["metadata", "labels", PROJECT]).is_null()
}

fn is_backup(cron_job: &Value) -> bool {
    !annotation(cron_job, BACKUP_OF).is_empty()
}

#[cfg(test)]
mod tests {
    use super::super::objects::Listed;
    use super::*;
    use coracle_object::json_fields::FieldsMut;
    use serde_json::json;

    #[test]
    #[rustfmt::skip]
    fn only_objects_that_meet_a_change_are_named() {
        let ranges = json!({"annotations": {"service.beta.kubernetes.io/load-balancer-source-ranges": "192.0.2.0/24"}});
        let compose = json!({"labels": {PROJECT: "shop"}});
        let template = |pod: Value| json!({"template": {"spec": pod}});
        let backup = |claim| json!({"annotations": {BACKUP_OF: claim}});
        let directory = json!({"jobTemplate": {"spec": template(json!({"volumes": [{"name": "repository", "hostPath": {"path": "/mnt"}}]}))}});

        for (kind, metadata, spec, expected) in [
            ("services", ranges.clone(), json!({"type": "LoadBalancer"}), "will admit only"),
            ("services", ranges.clone(), json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"]}), ""),
            ("services", ranges, json!({"type": "ClusterIP"}), ""),
            ("ingresses.networking.k8s.io", json!({"annotations": {"coracle.dev/keep-source-address": "true"}}), json!({}), "trusted proxies"),
            ("ingresses.networking.k8s.io", json!({}), json!({}), ""),
            ("ingressclasses.networking.k8s.io", json!({"annotations": {"coracle.dev/satisfy-covers-class": "true"}}), json!({}), "satisfy"),
            ("deployments.apps", compose.clone(), template(json!({"containers": [{}, {}]})), "network_mode"),
            ("deployments.apps", compose.clone(), template(json!({"containers": [{}], "initContainers": [{"restartPolicy": "Always"}]})), "network_mode"),
            ("deployments.apps", compose.clone(), template(json!({"containers": [{}], "shareProcessNamespace": true})), "init: true"),
            ("deployments.apps", compose, template(json!({"containers": [{}]})), ""),
            ("deployments.apps", json!({}), template(json!({"containers": [{}, {}], "shareProcessNamespace": true})), ""),
            ("cronjobs.batch", backup("db"), directory.clone(), "BackupOnSameDisk"),
            ("cronjobs.batch", backup("db"), json!({}), ""),
            ("cronjobs.batch", backup("data"), json!({}), "BackupIncomplete"),
            ("cronjobs.batch", json!({}), directory, ""),
            ("helmcharts.helm.cattle.io", json!({}), json!({}), "Helm 3"),
            ("helmcharts.helm.cattle.io", json!({}), json!({"jobImage": "helm:4"}), ""),
        ] {
            let mut object = json!({"metadata": metadata, "spec": spec});
            object.set(["metadata", "name"], "web");
            let mut objects = Listed::default();
            objects.add(kind, vec![object.clone()]);

            let notices = find(&objects).unwrap();
            assert_eq!(notices.len(), usize::from(!expected.is_empty()), "{object}");
            assert!(notices.iter().all(|notice| notice.contains(expected)), "{notices:?}");
        }
    }

    #[test]
    #[rustfmt::skip]
    fn only_local_claims_get_the_fs_group() {
        for (group, volume_type, provisioner, count) in [
            (json!(999), "", LOCAL_PATH_PROVISIONER, 1),
            (json!(null), "", LOCAL_PATH_PROVISIONER, 0),
            (json!(999), "hostPath", LOCAL_PATH_PROVISIONER, 0),
            (json!(999), "", "nfs.csi.k8s.io", 0),
        ] {
            let mut objects = Listed::default();
            objects.add("pods", vec![json!({"metadata": {"namespace": "a", "name": "db-0"}, "spec": {"securityContext": {"fsGroup": group},
                "volumes": [{"emptyDir": {}}, {"persistentVolumeClaim": {"claimName": "db"}}]}})]);
            objects.add("persistentvolumeclaims", vec![json!({"spec": {"volumeName": "pv"},
                "metadata": {"namespace": "a", "name": "db", "annotations": {"volumeType": volume_type}}})]);
            objects.add("persistentvolumes", vec![json!({"metadata": {"name": "pv", "annotations": {PROVISIONED_BY: provisioner}}})]);

            assert_eq!(find(&objects).unwrap().len(), count, "{group} {volume_type} {provisioner}");
        }
    }
}
