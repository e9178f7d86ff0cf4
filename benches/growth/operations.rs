//! The operations, each for a size.

use crate::fleet::Fleet;
use crate::meter::Meter;
use crate::{busybox, objects};
use serde_json::{Value, json};

const PODS_PER_NODE: usize = 100;
const PODS_PER_DEPLOYMENT: usize = 10;
const MB: usize = 1_000_000;

fn create(meter: &Meter, objects: impl IntoIterator<Item = Value>) {
    let client = meter.client();
    meter.runtime.block_on(objects::create(&client, objects));
}

pub fn config_maps(meter: &mut Meter, count: usize) {
    create(meter, [objects::namespace("many")]);
    meter.measure("created", |meter| {
        let names = (0..count).map(|number| format!("map-{number}"));
        create(meter, names.map(|name| objects::config_map("many", &name)));
    });
    meter.measure("listed by kubectl", |meter| {
        let listed = meter.node.kubectl(&["get", "configmaps", "-n", "many"]);
        assert!(listed.must().stdout.lines().count() > count);
    });
    meter.measure("the node starts again", |meter| {
        meter.node.kill_hard();
        meter.node.up();
    });
    meter.measure("their namespace is deleted", delete_namespace);
}

fn delete_namespace(meter: &mut Meter) {
    meter
        .node
        .coracle(&["delete", "namespace", "many", "--wait=false"])
        .must();
    meter.await_output(&["namespace", "many", "-o=name"], "");
}

/// A Service with one endpoint.
fn service(number: usize) -> [Value; 2] {
    let name = format!("service-{number}");
    let address = format!("10.100.{}.{}", number / 250, number % 250 + 1);
    [
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name, "namespace": "default"},
            "spec": {"ports": [{"port": 80}]}}),
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": name}},
            "ports": [{"name": "", "port": 80}], "endpoints": [{"addresses": [address]}]}),
    ]
}

pub fn services(meter: &mut Meter, count: usize) {
    meter.measure("created", |meter| {
        create(meter, (0..count).flat_map(service));
    });
    meter.measure("the node starts again", |meter| {
        meter.node.kill_hard();
        meter.node.up();
    });
    meter.measure("one more is created", |meter| create(meter, service(count)));
}

/// Deployments with a Service each, in one namespace, on simulated nodes.
pub fn pods(meter: &mut Meter, count: usize) {
    let client = meter.client();
    let _fleet = meter
        .runtime
        .block_on(Fleet::start(&client, count / PODS_PER_NODE));
    create(meter, [objects::namespace("many")]);
    let apps = (0..count / PODS_PER_DEPLOYMENT).map(|number| format!("app-{number}"));
    meter.measure("until all are available", |meter| {
        let app = |name: String| {
            [
                objects::deployment("many", &name, PODS_PER_DEPLOYMENT),
                objects::service("many", &name),
            ]
        };
        create(meter, apps.clone().flat_map(app));
        let available = PODS_PER_DEPLOYMENT.to_string();
        for name in apps {
            meter.node.wait_for(
                "many",
                &format!("deployment/{name}"),
                "{.status.availableReplicas}",
                &available,
            );
        }
    });
    meter.measure("listed by kubectl", |meter| {
        let listed = meter.node.kubectl(&["get", "pods", "-n", "many"]);
        assert!(listed.must().stdout.lines().count() > count);
    });
    meter.measure("the node starts again", |meter| {
        meter.node.kill_hard();
        meter.node.up();
    });
    meter.measure("their namespace is deleted", delete_namespace);
}

/// Writes the test image with this much ballast. The folder has it as `image.tar`.
fn archive(ballast_bytes: usize) -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    busybox::write_archive_sized(&folder.path().join("image.tar"), "", ballast_bytes);
    folder
}

fn import(meter: &Meter, folder: &tempfile::TempDir) {
    let path = folder.path().join("image.tar");
    meter
        .node
        .coracle(&["image", "import", &path.to_string_lossy()])
        .must();
}

/// Runs a script to its end in the pod `script`.
fn run_script(meter: &Meter, script: &str) {
    let container =
        json!({"name": "main", "image": busybox::IMAGE, "command": ["sh", "-c", script]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "script", "namespace": "default"},
        "spec": {"restartPolicy": "Never", "containers": [container]}});
    create(meter, [pod]);
    meter.await_output(
        &["pod", "script", "-o=jsonpath={.status.phase}"],
        "Succeeded",
    );
}

pub fn image(meter: &mut Meter, megabytes: usize) {
    let folder = archive(megabytes * MB);
    meter.measure("imported", |meter| import(meter, &folder));
    meter.measure("a pod runs", |meter| run_script(meter, "true"));
}

/// The node keeps only the newest files of a log.
pub fn logs(meter: &mut Meter, megabytes: usize) {
    import(meter, &archive(0));
    let script = format!("yes {} | head -c {}", "x".repeat(99), megabytes * MB);
    meter.measure("written", |meter| run_script(meter, &script));
    meter.measure("read", |meter| {
        let read = meter.node.kubectl(&["logs", "script"]).must();
        assert!(read.stdout.len() > MB);
    });
    meter.measure("its last lines are read", |meter| {
        let read = meter.node.kubectl(&["logs", "script", "--tail=10"]).must();
        assert_eq!(read.stdout.lines().count(), 10);
    });
}
