//! The objects that simulated users create: at least one for each kind with a controller, and some that conflict.

use serde_json::{Value, json};

/// Namespaces for the objects. The second one may be deleted at any time.
pub const NAMESPACES: [&str; 2] = ["sim", "side"];
pub const NAMES: [&str; 2] = ["a", "b"];
/// An image that can never be pulled.
pub const UNPULLABLE_IMAGE: &str = "i:0";

/// A kind of object, and a template for it.
pub struct Manifest {
    /// `/apis/apps/v1`
    pub group: &'static str,
    pub plural: &'static str,
    /// Prefix of the object's name. `-0` is appended instead.
    prefix: &'static str,
    make: fn(&str) -> Value,
}

impl Manifest {
    pub fn object(&self, name: &str) -> Value {
        let mut object = (self.make)(name);
        object["metadata"]["name"] = match self.prefix {
            FIRST => format!("{name}{FIRST}"),
            prefix => format!("{prefix}{name}"),
        }
        .into();
        object
    }

    /// The collection's path; without a namespace for cluster-scoped kinds.
    pub fn path(&self, namespace: &str) -> String {
        collection(self.group, self.plural, namespace)
    }
}

/// Suffix of a StatefulSet's first pod.
const FIRST: &str = "-0";
const CLUSTER_WIDE: [&str; 2] = ["persistentvolumes", "clusterroles"];

pub fn collection(group: &str, plural: &str, namespace: &str) -> String {
    if CLUSTER_WIDE.contains(&plural) {
        return format!("{group}/{plural}");
    }
    format!("{group}/namespaces/{namespace}/{plural}")
}

const fn of(
    group: &'static str,
    plural: &'static str,
    prefix: &'static str,
    make: fn(&str) -> Value,
) -> Manifest {
    Manifest {
        group,
        plural,
        prefix,
        make,
    }
}

const CORE: &str = "/api/v1";
const APPS: &str = "/apis/apps/v1";
const BATCH: &str = "/apis/batch/v1";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub const MANIFESTS: &[Manifest] = &[
    of(CORE, "configmaps", "", config_map),
    of(CORE, "secrets", "", secret),
    of(APPS, "deployments", "", deployment),
    of(APPS, "deployments", "eph-", with_ephemeral),
    of(APPS, "replicasets", "", replica_set),
    of(
        APPS,
        "replicasets",
        "twin-",
        replica_set_with_shared_selector,
    ),
    of(APPS, "replicasets", "all-", replica_set_selecting_all),
    of(CORE, "replicationcontrollers", "", replication_controller),
    of(APPS, "statefulsets", "", stateful_set),
    of(APPS, "daemonsets", "", daemon_set),
    of(BATCH, "jobs", "", job),
    of(BATCH, "cronjobs", "", cron_job),
    of(CORE, "pods", "", pod),
    of(CORE, "pods", FIRST, conflicting_pod),
    of(CORE, "services", "", service),
    of(CORE, "services", "free-", service_without_selector),
    of(CORE, "services", "lb-", balanced_service),
    of(CORE, "endpoints", "free-", user_endpoints),
    of("/apis/policy/v1", "poddisruptionbudgets", "", budget),
    of(
        "/apis/autoscaling/v2",
        "horizontalpodautoscalers",
        "",
        autoscaler,
    ),
    of(CORE, "resourcequotas", "", quota),
    of(CORE, "persistentvolumeclaims", "", claim),
    of(CORE, "persistentvolumes", "", volume),
    of(CORE, "serviceaccounts", "", account),
    of(CORE, "secrets", "token-", token_secret),
    of(RBAC, "clusterroles", "sim-", role),
];

/// Kinds that controllers create and users may delete.
pub const CONTROLLER_CREATED: &[(&str, &str)] = &[
    ("/apis/discovery.k8s.io/v1", "endpointslices"),
    (APPS, "controllerrevisions"),
];

fn deployment(name: &str) -> Value {
    let app = format!("d-{name}");
    json!({"apiVersion": "apps/v1", "kind": "Deployment",
        "spec": {"replicas": 2, "progressDeadlineSeconds": 60, "selector": {"matchLabels": {"app": app}},
            "template": template(&app, "Always")}})
}

/// Each pod has an ephemeral volume with its own claim.
fn with_ephemeral(name: &str) -> Value {
    let mut deployment = deployment(&format!("eph-{name}"));
    deployment["spec"]["template"]["spec"]["volumes"] = json!([{"name": "v", "ephemeral": {"volumeClaimTemplate":
        {"spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}}}}]);
    deployment
}

fn replica_set(name: &str) -> Value {
    let app = format!("r-{name}");
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "spec": {"replicas": 2, "selector": {"matchLabels": {"app": app}}, "template": template(&app, "Always")}})
}

/// Two of these select the same pods.
fn replica_set_with_shared_selector(_: &str) -> Value {
    let mut set = replica_set("twin");
    set["spec"]["template"]["metadata"]["labels"]["other"] = "yes".into();
    set
}

/// It selects every pod.
fn replica_set_selecting_all(_: &str) -> Value {
    json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "spec": {"replicas": 1, "selector": {"matchExpressions": [{"key": "app", "operator": "Exists"}]},
            "template": template("all", "Always")}})
}

fn replication_controller(name: &str) -> Value {
    let app = format!("c-{name}");
    json!({"apiVersion": "v1", "kind": "ReplicationController",
        "spec": {"replicas": 2, "selector": {"app": app}, "template": template(&app, "Always")}})
}

/// For the pods of the Deployment of the same name.
fn service(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service",
        "spec": {"selector": {"app": format!("d-{name}")}, "ports": [{"port": 80}]}})
}

/// For the pods of a Deployment, with external addresses.
fn balanced_service(name: &str) -> Value {
    let mut service = service(name);
    service["spec"]["type"] = "LoadBalancer".into();
    service
}

/// Without a selector: users write its endpoints.
fn service_without_selector(_: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "spec": {"ports": [{"port": 80}]}})
}

fn user_endpoints(name: &str) -> Value {
    let ready = json!([{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}]);
    let waiting = json!([{"ip": "192.0.2.2"}]);
    let subset = match name {
        "a" => json!({"addresses": ready, "ports": [{"port": 8080}]}),
        _ => {
            json!({"addresses": ready, "notReadyAddresses": waiting, "ports": [{"name": "x", "port": 1}]})
        }
    };
    json!({"apiVersion": "v1", "kind": "Endpoints", "subsets": [subset]})
}

/// One for a Deployment's pods, and one for all pods, including some without a known controller.
fn budget(name: &str) -> Value {
    let spec = match name {
        "a" => json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "d-a"}}}),
        _ => json!({"maxUnavailable": "50%", "selector": {}}),
    };
    json!({"apiVersion": "policy/v1", "kind": "PodDisruptionBudget", "spec": spec})
}

/// One is ordered and retains its claims, the other is parallel and deletes them.
fn stateful_set(name: &str) -> Value {
    let app = format!("s-{name}");
    let (policy, retention) = match name {
        "a" => ("OrderedReady", "Retain"),
        _ => ("Parallel", "Delete"),
    };
    json!({"apiVersion": "apps/v1", "kind": "StatefulSet",
        "spec": {"replicas": 2, "serviceName": name, "podManagementPolicy": policy,
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": retention, "whenScaled": retention},
            "selector": {"matchLabels": {"app": app}}, "template": template(&app, "Always"),
            "volumeClaimTemplates": [{"metadata": {"name": "v"}, "spec": {"accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Mi"}}}}]}})
}

/// One of the two names uses surge.
fn daemon_set(name: &str) -> Value {
    let app = format!("n-{name}");
    let surge = i64::from(name != "a");
    json!({"apiVersion": "apps/v1", "kind": "DaemonSet",
        "spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}},
            "selector": {"matchLabels": {"app": app}}, "template": template(&app, "Always")}})
}

/// One has a TTL, the other is indexed.
fn job(name: &str) -> Value {
    let template = template("j", "Never");
    let spec = match name {
        "a" => {
            json!({"completions": 3, "parallelism": 2, "backoffLimit": 2, "ttlSecondsAfterFinished": 30})
        }
        _ => {
            json!({"completions": 2, "parallelism": 2, "completionMode": "Indexed", "backoffLimitPerIndex": 1})
        }
    };
    let mut job = json!({"apiVersion": "batch/v1", "kind": "Job", "spec": spec});
    job["spec"]["template"] = template;
    job
}

fn cron_job(name: &str) -> Value {
    let policy = match name {
        "a" => "Forbid",
        _ => "Replace",
    };
    json!({"apiVersion": "batch/v1", "kind": "CronJob",
        "spec": {"schedule": "* * * * *", "concurrencyPolicy": policy, "successfulJobsHistoryLimit": 2,
            "jobTemplate": {"spec": {"template": template("k", "Never")}}}})
}

/// One uses claims, the other looks like a ReplicaSet's pod.
fn pod(name: &str) -> Value {
    let mut pod = template(if name == "a" { "p" } else { "r-b" }, "Always");
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    if name == "a" {
        pod["spec"]["volumes"] = json!([{"name": "v", "persistentVolumeClaim": {"claimName": "a"}},
            {"name": "w", "persistentVolumeClaim": {"claimName": "b"}}]);
    }
    pod
}

/// These pods have the name of a StatefulSet's first pod: one can be adopted, the other is in the way.
fn conflicting_pod(name: &str) -> Value {
    let mut pod = template(if name == "a" { "s-a" } else { "other" }, "Always");
    pod["apiVersion"] = "v1".into();
    pod["kind"] = "Pod".into();
    pod
}

/// For a Deployment, or for a StatefulSet.
fn autoscaler(name: &str) -> Value {
    let kind = if name == "a" {
        "Deployment"
    } else {
        "StatefulSet"
    };
    json!({"apiVersion": "autoscaling/v2", "kind": "HorizontalPodAutoscaler",
        "spec": {"scaleTargetRef": {"apiVersion": "apps/v1", "kind": kind, "name": name},
            "minReplicas": 1, "maxReplicas": 4, "behavior": {"scaleDown": {"stabilizationWindowSeconds": 30}},
            "metrics": [{"type": "Resource", "resource": {"name": "cpu",
                "target": {"type": "Utilization", "averageUtilization": 50}}}]}})
}

/// One is never reached, the other refuses most objects.
fn quota(name: &str) -> Value {
    let hard = match name {
        "a" => {
            json!({"pods": "200", "services": "20", "requests.cpu": "100", "count/configmaps": "9"})
        }
        _ => json!({"pods": "5", "persistentvolumeclaims": "2"}),
    };
    json!({"apiVersion": "v1", "kind": "ResourceQuota", "spec": {"hard": hard}})
}

/// One has the default class, which waits for a pod; the other has none and uses an existing volume.
fn claim(name: &str) -> Value {
    let mut claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}});
    if name != "a" {
        claim["spec"]["storageClassName"] = "".into();
    }
    claim
}

/// One must be attached to the node that uses it.
fn volume(name: &str) -> Value {
    let mut volume = json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "spec": {"accessModes": ["ReadWriteOnce"], "capacity": {"storage": "2Mi"}, "storageClassName": ""}});
    if name == "a" {
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        volume["spec"]["csi"] = json!({"driver": "disks.example", "volumeHandle": "7"});
    } else {
        volume["spec"]["persistentVolumeReclaimPolicy"] = "Delete".into();
        volume["spec"]["hostPath"] = json!({"path": "/tmp/x"});
    }
    volume
}

/// One aggregates roles like the other.
fn role(name: &str) -> Value {
    match name {
        "a" => json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"sim": "yes"}}]}, "rules": []}),
        _ => json!({"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole",
            "metadata": {"labels": {"sim": "yes"}},
            "rules": [{"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}]}),
    }
}

fn config_map(_: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap", "data": {"a": "b"}})
}

/// Its owner never existed.
fn secret(_: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"ownerReferences": [
        {"apiVersion": "v1", "kind": "ConfigMap", "name": "a", "uid": "00000000-0000-4000-8000-000000000000"}]}})
}

fn account(_: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ServiceAccount"})
}

/// For the account of the same name, if it exists.
fn token_secret(name: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/service-account-token",
        "metadata": {"annotations": {"kubernetes.io/service-account.name": name}}})
}

/// A pod template with the label `app: name`. Most owners select only their own pods.
fn template(name: &str, restart: &str) -> Value {
    json!({"metadata": {"labels": {"app": name}},
        "spec": {"restartPolicy": restart, "containers": [container(1)]}})
}

/// With an image of this version.
pub fn container(version: u8) -> Value {
    json!({"name": "c", "image": format!("i:{version}"), "resources": {"requests": {"cpu": "100m"}}})
}
