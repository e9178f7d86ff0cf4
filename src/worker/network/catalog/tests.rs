use super::builder::ViewBuilder;
use super::*;
use coracle_client::informer::Event;
use serde_json::{Value, json};
use std::time::Duration;

fn service(name: &str, spec: Value) -> Service {
    serde_json::from_value(json!({"metadata": {"namespace": "n", "name": name}, "spec": spec}))
        .unwrap()
}

fn slice(name: &str, of: &str, addresses: &[&str]) -> Slice {
    let endpoints: Vec<Value> = addresses
        .iter()
        .map(|address| json!({"addresses": [address]}))
        .collect();
    let labels = json!({"kubernetes.io/service-name": of});
    serde_json::from_value(json!({
        "metadata": {"namespace": "n", "name": name, "labels": labels, "resourceVersion": "1"},
        "addressType": "IPv4", "endpoints": endpoints,
        "ports": [{"name": "", "port": 80, "protocol": "TCP"}],
    }))
    .unwrap()
}

#[test]
fn parses_services() {
    let balanced: Service = serde_json::from_value(json!({
        "metadata": {"namespace": "n", "name": "s"},
        "spec": {
            "type": "LoadBalancer", "clusterIP": "10.43.0.7", "clusterIPs": ["10.43.0.7", "fd00::7"],
            "ports": [
                {"name": "a", "port": 80, "nodePort": 30080, "targetPort": "http"},
                {"name": "b", "port": 53, "protocol": "UDP"},
                {"name": "bad", "port": -1},
            ],
            "loadBalancerSourceRanges": ["10.0.0.0/8", " fd00::/8 ", "10.0.0.0/33"],
            "sessionAffinity": "ClientIP", "externalTrafficPolicy": "Local", "healthCheckNodePort": 31000,
        },
        "status": {"loadBalancer": {"ingress": [
            {"ip": "192.168.1.9"}, {"ip": "192.168.1.8", "ipMode": "Proxy"}, {"hostname": "h"},
        ]}},
    }))
    .unwrap();
    assert_eq!(balanced.kind, Kind::LoadBalancer);
    assert_eq!(balanced.cluster_ips.len(), 2);
    assert_eq!(balanced.ports.len(), 2);
    assert_eq!(balanced.ports[0].node_port, Some(30080));
    assert_eq!(balanced.ports[1].protocol, Protocol::Udp);
    let ranges = format!("{:?}", balanced.source_ranges);
    assert_eq!(ranges, "[10.0.0.0/8, fd00::/8, 0.0.0.0/32]");
    assert_eq!(
        *balanced.load_balancer_ips,
        ["192.168.1.9".parse::<std::net::IpAddr>().unwrap()]
    );
    assert_eq!(balanced.affinity, Some(Duration::from_hours(3)));
    assert!(balanced.external_local && !balanced.internal_local);
    assert_eq!(balanced.health_check_node_port, Some(31000));

    assert!(service("h", json!({"clusterIP": "None"})).is_headless());
    let elsewhere = service("e", json!({"type": "ExternalName", "externalName": "a.b"}));
    assert_eq!(elsewhere.kind, Kind::ExternalName("a.b".into()));
    assert!(!elsewhere.is_headless());
}

#[test]
fn missing_conditions_have_upstream_defaults() {
    let slice: Slice = serde_json::from_value(json!({
        "metadata": {"name": "x"}, "ports": null,
        "endpoints": [
            {"addresses": ["10.0.0.1"]},
            {"addresses": ["10.0.0.2"], "conditions": {"ready": false, "serving": true, "terminating": true}},
            {"addresses": ["name.example"]},
            {"addresses": []},
        ],
    }))
    .unwrap();
    let states = slice
        .endpoints
        .iter()
        .map(|e| (e.ready, e.serving, e.terminating));
    assert_eq!(
        states.collect::<Vec<_>>(),
        [(true, true, false), (false, true, true)]
    );
}

#[test]
fn views_share_unchanged_services() {
    let mut gathered = ViewBuilder::default();
    let address = |n| json!({"clusterIP": format!("10.43.0.{n}")});
    let services = vec![service("a", address(1)), service("b", address(2))];
    gathered.service(Event::Restarted(services.clone()));
    assert!(gathered.view().is_none(), "slices are not known yet");
    let slices = vec![
        slice("a-1", "a", &["10.0.0.1"]),
        slice("b-1", "b", &["10.0.0.2"]),
    ];
    gathered.slice(Event::Restarted(slices.clone()));
    let first = gathered.view().unwrap();
    assert!(first.is_complete());
    assert!(gathered.view().is_none(), "nothing new");

    gathered.service(Event::Restarted(services.clone()));
    gathered.slice(Event::Restarted(slices));
    gathered.slice(Event::Applied(slice("a-1", "a", &["10.0.0.1"])));
    assert!(gathered.view().is_none(), "the same again");

    gathered.slice(Event::Applied(slice("a-2", "a", &["10.0.0.3"])));
    let second = gathered.view().unwrap();
    let of = |view: &View, name: &str| view.service("n", name).unwrap().clone();
    assert_eq!(of(&second, "a").endpoints().count(), 2);
    assert!(Arc::ptr_eq(&of(&first, "b"), &of(&second, "b")));
    assert!(Arc::ptr_eq(
        &of(&second, "a"),
        second.by_address("10.43.0.1".parse().unwrap()).unwrap()
    ));

    // A slice that moves to another Service leaves the old one.
    gathered.slice(Event::Applied(slice("a-2", "b", &["10.0.0.3"])));
    gathered.slice(Event::Deleted(slice("a-1", "a", &["10.0.0.1"])));
    let third = gathered.view().unwrap();
    assert_eq!(of(&third, "a").endpoints().count(), 0);
    assert_eq!(of(&third, "b").endpoints().count(), 2);

    gathered.service(Event::Deleted(services[0].clone()));
    let last = gathered.view().unwrap();
    assert!(
        last.service("n", "a").is_none() && last.by_address("10.43.0.1".parse().unwrap()).is_none()
    );
    // Slices may outlive their Service; a new Service of that name uses them again.
    gathered.slice(Event::Applied(slice("a-3", "a", &["10.0.0.9"])));
    assert!(gathered.view().is_none());
    gathered.service(Event::Applied(services[0].clone()));
    assert_eq!(of(&gathered.view().unwrap(), "a").endpoints().count(), 1);
}

#[test]
fn a_cluster_without_services_has_a_complete_view() {
    let mut gathered = ViewBuilder::default();
    gathered.service(Event::Restarted(Vec::new()));
    gathered.slice(Event::Restarted(Vec::new()));
    assert!(gathered.view().unwrap().services().is_empty());
    assert!(gathered.view().is_none());
}
