//! The objects that the demo applies: one of each kind of workload.

use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};

/// Built from the binary itself, so that no registry is needed.
const IMAGE: &str = "coracle.local/hello";
pub const PORT: u16 = 8080;
pub const NODE_PORT: u16 = 30080;
pub const NAMESPACE: &str = "default";
/// Label of every object and pod of the demo.
pub const LABEL: (&str, &str) = ("app.kubernetes.io/part-of", "coracle-demo");
/// First word of the web page, before and after the update.
pub const GREETINGS: [&str; 2] = ["Hello", "Ahoy"];
/// Seconds that a terminating web server still answers, until clients have removed its endpoint. Boards in software
/// emulation need more than one second.
const PRE_STOP_SECONDS: u8 = 3;

pub const DEPLOYMENT: &str = "hello";
pub const STATEFUL_SET: &str = "store";
pub const DAEMON_SET: &str = "agent";
pub const CRON_JOB: &str = "backup";
/// The Job created from the CronJob.
pub const JOB: &str = "backup-now";

/// Label `app` and number of the pods that must be ready.
pub const SERVERS: [(&str, usize); 3] = [(DEPLOYMENT, 3), (STATEFUL_SET, 2), (DAEMON_SET, 1)];

/// All objects, in the order to apply them.
pub fn all() -> Vec<Value> {
    vec![
        service(DEPLOYMENT, &json!({})),
        deployment(GREETINGS[0]),
        service(STATEFUL_SET, &json!({"clusterIP": "None"})),
        stateful_set(),
        daemon_set(),
        cron_job(),
    ]
}

/// The Deployment of web servers; a different greeting makes a new revision.
pub fn deployment(greeting: &str) -> Value {
    let mut container = container(DEPLOYMENT, &[]);
    container.set("env", json!([{"name": "GREETING", "value": greeting}]));
    container.set(
        "lifecycle",
        json!({"preStop": {"sleep": {"seconds": PRE_STOP_SECONDS}}}),
    );
    let mut template = pod_template(DEPLOYMENT, container);
    template.set(
        ["spec", "terminationGracePeriodSeconds"],
        2 * PRE_STOP_SECONDS,
    );
    object(
        "apps/v1",
        "Deployment",
        DEPLOYMENT,
        &json!({
            "replicas": SERVERS[0].1,
            "selector": {"matchLabels": {"app": DEPLOYMENT}},
            "strategy": {"rollingUpdate": {"maxSurge": 1, "maxUnavailable": 0}},
            "template": template,
        }),
    )
}

/// The application of a site: one web server with these arguments, behind a node port.
pub fn shop(args: &[&str]) -> Value {
    const APP: &str = "shop";

    let spec = json!({"selector": {"matchLabels": {"app": APP}}, "template": pod_template(APP, container(APP, args))});
    let exposure = json!({"type": "NodePort", "ports": [{"port": PORT, "nodePort": NODE_PORT}]});
    let items = [
        object("apps/v1", "Deployment", APP, &spec),
        service(APP, &exposure),
    ];
    json!({"apiVersion": "v1", "kind": "List", "items": items})
}

fn stateful_set() -> Value {
    let mut container = container(STATEFUL_SET, &["--count-starts", "/data/starts"]);
    container.set(
        "volumeMounts",
        json!([{"name": "data", "mountPath": "/data"}]),
    );
    let template = pod_template(STATEFUL_SET, container);
    object(
        "apps/v1",
        "StatefulSet",
        STATEFUL_SET,
        &json!({
            "serviceName": STATEFUL_SET,
            "replicas": SERVERS[1].1,
            "selector": {"matchLabels": {"app": STATEFUL_SET}},
            "template": template,
            "volumeClaimTemplates": [{
                "metadata": {"name": "data"},
                "spec": {
                    "storageClassName": "local-path",
                    "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": "1Mi"}},
                },
            }],
        }),
    )
}

fn daemon_set() -> Value {
    object(
        "apps/v1",
        "DaemonSet",
        DAEMON_SET,
        &json!({
            "selector": {"matchLabels": {"app": DAEMON_SET}},
            "template": pod_template(DAEMON_SET, container(DAEMON_SET, &[])),
        }),
    )
}

fn cron_job() -> Value {
    let say = |name: &str, text: &str| container(name, &["--say", text]);
    object(
        "batch/v1",
        "CronJob",
        CRON_JOB,
        &json!({
            "schedule": "* * * * *",
            "jobTemplate": {
                "metadata": {"labels": labels(CRON_JOB)},
                "spec": {"template": {
                    "metadata": {"labels": labels(CRON_JOB)},
                    "spec": {
                        "restartPolicy": "Never",
                        "terminationGracePeriodSeconds": 1,
                        "initContainers": [say("prepare", "the init container came first")],
                        "containers": [say("save", "the backup is done")],
                    },
                }},
            },
        }),
    )
}

fn service(app: &str, more: &Value) -> Value {
    let mut spec = json!({
        "selector": {"app": app},
        "ports": [{"name": "http", "port": 80, "targetPort": "http"}],
    });
    json_patch::merge(&mut spec, more);
    object("v1", "Service", app, &spec)
}

fn object(api_version: &str, kind: &str, name: &str, spec: &Value) -> Value {
    json!({
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": name, "namespace": NAMESPACE, "labels": labels(name)},
        "spec": spec,
    })
}

fn labels(app: &str) -> Value {
    json!({LABEL.0: LABEL.1, "app": app})
}

/// The pod template of a web server.
fn pod_template(app: &str, mut container: Value) -> Value {
    container.set("ports", json!([{"name": "http", "containerPort": PORT}]));
    // A slow board may answer late; probe again after a second.
    container.set(
        "readinessProbe",
        json!({"httpGet": {"path": "/", "port": "http"}, "periodSeconds": 1, "timeoutSeconds": 5}),
    );
    json!({
        "metadata": {"labels": labels(app)},
        "spec": {"terminationGracePeriodSeconds": 1, "containers": [container]},
    })
}

fn container(name: &str, args: &[&str]) -> Value {
    let mut container = json!({
        "name": name,
        "image": IMAGE,
        "imagePullPolicy": "Never",
        "resources": {"requests": {"cpu": "10m", "memory": "8Mi"}, "limits": {"memory": "32Mi"}},
    });
    if !args.is_empty() {
        container.set("args", json!(args));
    }
    container
}
