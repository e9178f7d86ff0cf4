//! The operations, each for a size.

use crate::meter::Meter;
use crate::objects;
use serde_json::{Value, json};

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
    meter.measure("their namespace is deleted", |meter| {
        let node = &meter.node;
        node.coracle(&["delete", "namespace", "many", "--wait=false"])
            .must();
        meter.await_output(&["namespace", "many", "-o=name"], "");
    });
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
