use super::script::update;
use super::*;
use crate::catalog::{Service, Slice, View};
use crate::conntrack::{Flow, UDP};
use coracle_records::compose_network::PUBLISHED;
use coracle_records::held_ports::{HELD_PORTS, ON_LOOPBACK};
use serde_json::{Value, json};
use std::sync::Arc;

pub fn config() -> ProxyConfig {
    ProxyConfig {
        host_loopback_ports: std::collections::BTreeSet::new(),
        dns_address: [10, 43, 0, 10].into(),
        node: "here".to_owned(),
        zone: None,
        table: "t".to_owned(),
        pod_link_group: 7,
        bridge: "b0".to_owned(),
        gateways: vec!["10.42.0.1".parse().unwrap()],
        pods: vec!["10.42.0.0/16".parse().unwrap()],
        services: vec!["10.43.0.0/16".parse().unwrap()],
    }
}

/// A Service `n/web` and its endpoints: address, node, and conditions as letters of `rst` (ready, serving,
/// terminating).
pub fn service(spec: Value, endpoints: &[(&str, &str, &str)]) -> Arc<ServiceEndpoints> {
    let service: Service = serde_json::from_value(json!({
        "metadata": {"namespace": "n", "name": "web"},
        "spec": spec,
        "status": {"loadBalancer": {"ingress": [{"ip": "192.168.7.7"}]}},
    }))
    .unwrap();
    let endpoints: Vec<Value> = endpoints
        .iter()
        .map(|(address, node, is)| {
            let conditions = json!({
                "ready": is.contains('r'), "serving": is.contains('s'), "terminating": is.contains('t'),
            });
            json!({"addresses": [address], "nodeName": node, "conditions": conditions})
        })
        .collect();
    let slice: Slice = serde_json::from_value(json!({
        "metadata": {"name": "web-1", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "", "port": 8080, "protocol": "TCP"}, {"name": "", "port": 5353, "protocol": "UDP"}],
        "endpoints": endpoints,
    }))
    .unwrap();
    Arc::new(ServiceEndpoints {
        service: Arc::new(service),
        slices: [Arc::new(slice)].into(),
    })
}

/// The commands of `update` for the first Service on a node.
fn first(spec: Value, endpoints: &[(&str, &str, &str)]) -> Vec<String> {
    let view = View::new([service(spec, endpoints)]);
    let script = update(&View::default(), &view, &config()).unwrap_or_default();
    script
        .lines()
        .map(|line| line.replace(" inet t", ""))
        .collect()
}

#[test]
fn balances_randomly_between_endpoints() {
    let lines = first(
        json!({"clusterIP": "10.43.0.9", "ports": [{"port": 80}]}),
        &[
            ("10.42.0.5", "here", "rs"),
            ("10.42.1.5", "there", "rs"),
            ("10.42.1.6", "there", ""),
        ],
    );
    assert_eq!(
        lines,
        [
            "add chain svc-all4-n/web/80/tcp",
            "add rule svc-all4-n/web/80/tcp ip saddr != 10.42.0.0/16 meta mark set meta mark | 0x4000",
            "add rule svc-all4-n/web/80/tcp numgen random mod 2 == 0 meta l4proto tcp dnat ip to 10.42.0.5:8080",
            "add rule svc-all4-n/web/80/tcp meta l4proto tcp dnat ip to 10.42.1.5:8080",
            "add element svc-ways4 { 10.43.0.9 . tcp . 80 : goto svc-all4-n/web/80/tcp }",
        ]
    );
}

#[test]
fn only_many_endpoints_need_a_map_of_their_own() {
    let mut config = config();
    config.pods.push("10.9.0.0/24".parse().unwrap());
    let endpoints = [
        "10.42.0.1",
        "10.42.0.2",
        "10.42.0.3",
        "10.42.0.4",
        "10.42.0.5",
    ]
    .map(|address| (address, "here", "rs"));
    let rules_with_braces = |count: usize| {
        let spec = json!({"type": "NodePort", "clusterIP": "10.43.0.9", "externalTrafficPolicy": "Local", "ports": [{"port": 80}]});
        let view = View::new([service(spec, &endpoints[..count])]);
        let script = update(&View::default(), &view, &config).unwrap();
        let rules = script.lines().filter(|line| line.starts_with("add rule"));
        rules.filter(|rule| rule.contains('{')).count()
    };
    assert_eq!([1, 4, 5].map(rules_with_braces), [0, 0, 2]);
}

#[test]
fn traffic_policies_select_chains() {
    const BOTH: &[(&str, &str, &str)] =
        &[("10.42.0.5", "here", "rs"), ("10.42.1.5", "there", "rs")];
    const THERE: &[(&str, &str, &str)] = &[("10.42.1.5", "there", "rs")];
    const ENDING: &[(&str, &str, &str)] =
        &[("10.42.0.5", "here", "st"), ("10.42.1.5", "there", "")];
    let (all, local) = ("goto svc-all4-n/web/80/tcp", "goto svc-local4-n/web/80/tcp");
    let (outside, reject) = ("goto svc-outside4-n/web/80/tcp", "goto svc-reject");
    for (internal, external, endpoints, expected) in [
        ("Cluster", "Cluster", BOTH, [all, all, all]),
        ("Cluster", "Cluster", ENDING, [all, all, all]),
        ("Cluster", "Cluster", &[][..], [reject, reject, reject]),
        ("Local", "Local", BOTH, [local, outside, outside]),
        ("Local", "Local", THERE, ["drop", outside, outside]),
        ("Local", "Local", &[], [reject, reject, reject]),
    ] {
        let spec = json!({
            "type": "LoadBalancer", "clusterIP": "10.43.0.9", "externalIPs": ["1.2.3.4"],
            "ports": [{"port": 80, "nodePort": 30080}],
            "internalTrafficPolicy": internal, "externalTrafficPolicy": external,
        });
        let view = View::new([service(spec, endpoints)]);
        let found = map_elements::map_elements(&view, &config());
        let find = |set: &str, key: &str| found[&(set.to_owned(), key.to_owned())].clone();
        let found = [
            find("svc-ways4", "10.43.0.9 . tcp . 80"),
            find("svc-ways4", "1.2.3.4 . tcp . 80"),
            find("svc-nodes4", "tcp . 30080"),
        ];
        assert_eq!(found, expected, "{internal} {external} {endpoints:?}");
    }
}

/// A published Compose service with the ports 80/TCP and 81/UDP.
fn holding(held: &str, class: Option<&str>) -> View {
    let endpoints = service(json!({}), &[("10.42.0.5", "here", "rs")]);
    let service: Service = serde_json::from_value(json!({
        "metadata": {"namespace": "n", "name": "web", "annotations": {HELD_PORTS: held, PUBLISHED: "true"}},
        "spec": {"type": "LoadBalancer", "clusterIP": "10.43.0.9", "loadBalancerClass": class,
            "ports": [{"port": 80}, {"port": 81, "protocol": "UDP"}], "loadBalancerSourceRanges": ["192.168.7.0/24"]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.168.7.7"}]}},
    }))
    .unwrap();
    View::new([Arc::new(ServiceEndpoints {
        service: Arc::new(service),
        slices: endpoints.slices.clone(),
    })])
}

#[test]
fn a_grant_ends_the_flows_that_came_before_it() {
    let targets = |held| stale_flows::UdpTargets::of(&holding(held, None));
    let (waiting, granted) = (targets("80/TCP"), targets("80/TCP,81/UDP"));
    let address = ("192.168.7.7".parse().unwrap(), 81);
    let early = Flow::of(UDP, address, address);
    let own = std::collections::BTreeSet::new();
    assert!(!waiting.is_stale(&waiting, &early, &own));
    assert!(granted.may_have_stale(&waiting) && granted.is_stale(&waiting, &early, &own));
}

#[test]
fn another_load_balancer_needs_no_grant() {
    let elements = map_elements::map_elements(&holding("", Some("example.com/vip")), &config());
    assert!(
        elements
            .keys()
            .any(|(_, key)| key == "192.168.7.7 . udp . 81")
    );
}

#[test]
fn a_port_that_the_service_does_not_hold_is_left_to_its_holder() {
    let elements = map_elements::map_elements(&holding("80/TCP", None), &config());
    let keys: Vec<&str> = elements.keys().map(|(_, key)| key.as_str()).collect();
    assert!(
        keys.contains(&"192.168.7.7 . tcp . 80") && keys.contains(&"127.0.0.1 . tcp . 80"),
        "{keys:?}"
    );
    let added: Vec<&str> = keys
        .into_iter()
        .filter(|key| key.contains(" . 81"))
        .collect();
    assert_eq!(added, ["10.43.0.9 . udp . 81"]);
}

#[test]
fn updates_only_differences() {
    let spec = || json!({"clusterIP": "10.43.0.9", "ports": [{"port": 80}]});
    let one = [("10.42.1.5", "there", "rs")];
    let (old, same) = (service(spec(), &one), service(spec(), &one));
    let old = View::new([old]);
    assert_eq!(update(&old, &View::new([same]), &config()), None);
    let none = View::new([]);
    assert_eq!(
        update(&old, &none, &config()).unwrap(),
        "delete element inet t svc-ways4 { 10.43.0.9 . tcp . 80 : goto svc-all4-n/web/80/tcp }\n\
         flush chain inet t svc-all4-n/web/80/tcp\ndelete chain inet t svc-all4-n/web/80/tcp\n"
    );
}

#[test]
fn a_published_port_keeps_its_client_and_leaves_the_hosts_loopback_ports_alone() {
    let script = |node: &str, port: u16, taken: &[u16]| {
        let spec =
            json!({"type": "LoadBalancer", "clusterIP": "10.43.0.9", "ports": [{"port": port}]});
        let mut published = ServiceEndpoints::clone(&service(spec, &[("10.42.0.5", node, "rs")]));
        let settings = Arc::make_mut(&mut published.service);
        (settings.is_published, settings.has_loopback) = (true, true);
        let config = ProxyConfig {
            host_loopback_ports: taken
                .iter()
                .map(|port| (crate::catalog::Protocol::Tcp, *port))
                .collect(),
            ..config()
        };
        update(&View::default(), &View::new([Arc::new(published)]), &config).unwrap()
    };

    let here = script("here", 80, &[]);
    assert!(
        here.contains("192.168.7.7 . tcp . 80 : goto svc-outside"),
        "{here}"
    );
    assert!(
        here.contains("127.0.0.1 . tcp . 80 : goto svc-local"),
        "{here}"
    );
    assert!(script("there", 80, &[]).contains("192.168.7.7 . tcp . 80 : goto svc-all"));
    for script in [
        script("there", 80, &[]),
        script("here", 80, &[80]),
        script("here", 6443, &[]),
    ] {
        assert!(!script.contains("127.0.0.1"), "{script}");
    }
}

#[test]
fn node_ports_and_granted_ports_answer_on_loopback() {
    let (pod, local_host, remote_host) = (
        ("10.42.1.5", "there", "rs"),
        ("192.168.7.1", "here", "rs"),
        ("192.168.7.2", "there", "rs"),
    );
    let held = json!({HELD_PORTS: "80/TCP"});
    let granted = json!({HELD_PORTS: "80/TCP", ON_LOOPBACK: "true"});

    for (annotations, endpoints, expected) in [
        (&granted, &[pod][..], "30080 svc-all4, 80 svc-all4"),
        (&held, &[pod], "30080 svc-all4"),
        (&json!({ON_LOOPBACK: "true"}), &[pod], "30080 svc-all4"),
        (&held, &[local_host, remote_host], "30080 svc-local4"),
        (&granted, &[remote_host], ""),
        (&granted, &[], ""),
    ] {
        let settings = json!({
            "metadata": {"namespace": "n", "name": "web", "annotations": annotations},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.43.0.9", "ports": [{"port": 80, "nodePort": 30080}]},
        });
        let view = View::new([Arc::new(ServiceEndpoints {
            service: Arc::new(serde_json::from_value(settings).unwrap()),
            slices: service(json!({}), endpoints).slices.clone(),
        })]);

        let script = update(&View::default(), &view, &config()).unwrap();
        let mut found = Vec::new();
        for ((_, key), verdict) in map_elements::map_elements(&view, &config()) {
            if let Some(number) = key.strip_prefix("127.0.0.1 . tcp . ") {
                let chain = verdict.strip_prefix("goto ").unwrap();
                assert!(script.contains(&format!("add chain inet t {chain}")));
                found.push(format!("{number} {}", chain.replace("-n/web/80/tcp", "")));
            }
        }
        assert_eq!(found.join(", "), expected, "{annotations} {endpoints:?}");
    }
}
