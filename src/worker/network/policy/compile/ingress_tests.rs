//! The built-in ingress as a peer.

use super::super::script::change;
use super::*;
use coracle_object::network_policy::fields::NamespaceFields;
use serde_json::{Value, json};

/// The script for a pod of the namespace `shop`, with a server that listens on 8080.
fn script(spec: &Value) -> String {
    let policy = Policy::parse(&json!({"metadata": {"namespace": "shop"}, "spec": spec}));
    let pod = PodFields {
        namespace: "shop".into(),
        addresses: vec!["10.42.3.2".parse().unwrap()],
        ..PodFields::default()
    };
    let listener = Listener {
        address: "10.42.0.1".parse().unwrap(),
        port: 8080,
        service_port: 80,
        name: "http".into(),
    };
    let system = NamespaceFields {
        labels: [("name".into(), "system".into())].into(),
        vni: vni::DEFAULT,
    };

    let rules = compile(
        &[&policy],
        &[&pod],
        &[],
        &[listener],
        &[("kube-system".into(), system)].into(),
    );
    change("t", &Rules::default(), &rules)
}

#[test]
fn selectors_admit_tagged_packets() {
    let in_namespace = |name| json!({"namespaceSelector": {"matchLabels": {"name": name}}});
    let named = |name| json!({"namespaceSelector": {}, "podSelector": {"matchLabels": {"app.kubernetes.io/name": name}}});
    for (peer, is_admitted) in [
        (in_namespace("system"), true),
        (in_namespace("other"), false),
        (named("coracle-ingress"), true),
        (named("traefik"), false),
        (json!({"podSelector": {}}), false),
    ] {
        let script = script(&json!({"ingress": [{"from": [peer]}]}));
        assert_eq!(script.contains("{ 10.42.0.1 }"), is_admitted, "{peer}");
        assert_eq!(script.contains("ip dscp 11 accept"), is_admitted, "{peer}");
    }
}

#[test]
fn egress_rules_open_only_its_ports() {
    for (ports, is_allowed) in [
        (json!([]), true),
        (json!([{"port": 80}]), true),
        (json!([{"port": "http"}]), true),
        (json!([{"port": 80, "protocol": "UDP"}]), false),
        (json!([{"port": 53}, {"port": 6443}]), false),
    ] {
        let script =
            script(&json!({"egress": [{"to": [{"namespaceSelector": {}}], "ports": ports}]}));
        assert_eq!(
            script.contains("10.42.0.1 . tcp . 8080"),
            is_allowed,
            "{ports}"
        );
        assert_eq!(script.matches("10.42.0.1").count(), usize::from(is_allowed));
    }
}
