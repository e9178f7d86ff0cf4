//! Table tests: Services, nodes and a pool, and the allocated addresses.
use super::{LoadBalancers, POOL, POOL_KEY};
use crate::action::Action;
use crate::cluster_state::ClusterState;
use crate::runner::Controller;
use coracle_records::annotations::{ANNOUNCED_BY, STANDBYS};
use coracle_records::held_ports::{HELD_PORTS, INGRESS_LISTENERS, ON_LOOPBACK};
use jiff::Timestamp;
use serde_json::{Value, json};

fn service(name: &str, second: u8, change: &Value) -> Value {
    let created = format!("2026-01-01T00:00:{second:02}Z");
    let mut service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "a", "name": name, "uid": name, "creationTimestamp": created},
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"], "ports": [{"port": 80, "protocol": "TCP"}]}});
    json_patch::merge(&mut service, change);
    service
}

fn with(address: &str) -> Value {
    json!({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
}

fn pool(addresses: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"namespace": POOL.0, "name": POOL.1}, "data": {POOL_KEY: addresses}})
}

fn node(name: &str, address: &str, ready: &str) -> Value {
    json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": name},
        "status": {"addresses": [{"type": "InternalIP", "address": address}, {"type": "Hostname", "address": name}],
            "conditions": [{"type": "Ready", "status": ready}]}})
}

/// The result for the Service `s`: its addresses (`None`: unchanged), the announcing node, and the event.
fn allocated(objects: &[Value]) -> (Option<Vec<String>>, Option<Value>, String) {
    let key = ("a".to_owned(), "s".to_owned());
    let plan = LoadBalancers.reconcile(&ClusterState::of(objects), &key, Timestamp::UNIX_EPOCH);
    let (mut addresses, mut node, mut event) = (None, None, String::new());
    for action in plan.actions {
        match action {
            Action::Patch {
                subresource: Some("status"),
                patch,
                ..
            } => {
                let ingress = &patch["status"]["loadBalancer"]["ingress"];
                let all = ingress.as_array().into_iter().flatten();
                addresses = Some(
                    all.map(|ingress| ingress["ip"].as_str().unwrap().to_owned())
                        .collect(),
                );
            }
            Action::Patch { patch, .. } => {
                node = Some(patch["metadata"]["annotations"][ANNOUNCED_BY].clone());
            }
            Action::Event { message, .. } => event = message,
            other => panic!("{other:?}"),
        }
    }
    (addresses, node, event)
}

#[test]
fn pool_addresses_are_allocated_once_each() {
    let one = |change: &Value| service("s", 5, change);
    let request = |address: &str| json!({"spec": {"loadBalancerIP": address}});
    let older = service("older", 1, &with("10.9.0.1"));
    let younger = service("younger", 9, &with("10.9.0.1"));
    for (name, objects, expected, text) in [
        (
            "first",
            vec![pool("10.9.0.1"), one(&json!({}))],
            Some(vec!["10.9.0.1"]),
            "",
        ),
        (
            "stays",
            vec![pool("10.9.0.0-10.9.0.9"), one(&with("10.9.0.7"))],
            None,
            "",
        ),
        (
            "its address is no longer in the pool",
            vec![pool("10.9.1.1"), one(&with("10.9.0.7"))],
            Some(vec!["10.9.1.1"]),
            "",
        ),
        (
            "asked for",
            vec![pool("10.9.0.0-10.9.0.9"), one(&request("10.9.0.3"))],
            Some(vec!["10.9.0.3"]),
            "",
        ),
        (
            "a requested address outside the pool",
            vec![pool("10.9.0.1"), one(&request("10.8.0.1"))],
            None,
            "10.8.0.1 is not in the pool 10.9.0.1",
        ),
        (
            "a requested address that is taken",
            vec![pool("10.9.0.1"), older.clone(), one(&request("10.9.0.1"))],
            None,
            "belongs to another",
        ),
        (
            "taken",
            vec![pool("10.9.0.1"), older.clone(), one(&json!({}))],
            None,
            "no address is free",
        ),
        (
            "two have the same address, older one",
            vec![pool("10.9.0.1-10.9.0.2"), older, one(&with("10.9.0.1"))],
            Some(vec!["10.9.0.2"]),
            "",
        ),
        (
            "two have the same address, younger one",
            vec![pool("10.9.0.1-10.9.0.2"), younger, one(&with("10.9.0.1"))],
            None,
            "",
        ),
        (
            "no pool",
            vec![pool("what?"), one(&json!({}))],
            None,
            "has no valid address pool",
        ),
        (
            "another's",
            vec![
                pool("10.9.0.1"),
                one(&json!({"spec": {"loadBalancerClass": "x/y"}})),
            ],
            None,
            "",
        ),
        (
            "all are another's",
            vec![pool("none"), one(&with("10.8.0.1"))],
            None,
            "",
        ),
        (
            "no longer a load balancer",
            vec![
                pool("10.9.0.1"),
                one(&json!({"spec": {"type": "ClusterIP"}, "status": with("10.9.0.1")["status"]})),
            ],
            Some(vec![]),
            "",
        ),
    ] {
        let (addresses, _, message) = allocated(&objects);
        let expected = expected.map(|all| all.into_iter().map(str::to_owned).collect());
        assert_eq!(addresses, expected, "{name}: {message}");
        assert!(
            message.contains(text) && message.is_empty() == text.is_empty(),
            "{name}: {message}"
        );
    }
}

#[test]
fn the_announcing_node_stays_while_it_is_able() {
    let by = |node: &str| {
        let mut change = with("10.9.0.1");
        change["metadata"] = json!({"annotations": {ANNOUNCED_BY: node}});
        change
    };
    let (well, ill) = ("True", "Unknown");
    let objects = |a: &str, b: &str, change: &Value| {
        vec![
            pool("10.9.0.1"),
            node("a", "10.0.0.1", a),
            node("b", "10.0.0.2", b),
            service("s", 1, change),
        ]
    };
    for (node, standby) in [("a", "b"), ("b", "a")] {
        let mut change = by(node);
        assert_eq!(
            allocated(&objects(well, well, &change)).1,
            Some(node.into())
        );
        change["metadata"]["annotations"][STANDBYS] = standby.into();
        assert_eq!(allocated(&objects(well, well, &change)).1, None);
    }
    assert_eq!(allocated(&objects(ill, well, &by("a"))).1, Some("b".into()));
    assert_eq!(allocated(&objects(ill, ill, &by("a"))).1, Some(Value::Null));
    assert!(allocated(&objects(well, well, &json!({}))).1.is_some());

    let local = json!({"spec": {"externalTrafficPolicy": "Local"}});
    let mut objects = objects(well, well, &by("a"));
    json_patch::merge(&mut objects[3], &local);
    assert_eq!(allocated(&objects).1, Some(Value::Null));
    objects.push(json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"namespace": "a", "name": "s-1", "labels": {"kubernetes.io/service-name": "s"}},
        "addressType": "IPv4", "endpoints": [{"addresses": ["10.42.1.2"], "nodeName": "b"}]}));
    assert_eq!(allocated(&objects).1, Some("b".into()));
}

#[test]
fn without_a_pool_services_use_node_addresses() {
    let nodes = [
        node("a", "10.0.0.1", "True"),
        node("b", "10.0.0.2", "Unknown"),
        node("c", "10.0.0.3", "True"),
    ];
    let with_nodes = |more: Vec<Value>| [nodes.to_vec(), more].concat();
    let (addresses, node, message) = allocated(&with_nodes(vec![service("s", 5, &json!({}))]));
    assert_eq!(addresses.unwrap(), ["10.0.0.1", "10.0.0.3"]);
    assert_eq!((node, message), (Some(Value::Null), String::new()));

    let others = vec![service("older", 1, &json!({})), service("s", 5, &json!({}))];
    let (addresses, _, message) = allocated(&with_nodes(others));
    assert_eq!(addresses, None);
    assert!(
        message.contains("80/TCP of the nodes' addresses belongs to Service a/older"),
        "{message}"
    );

    let ssh = service("s", 5, &json!({"spec": {"ports": [{"port": 22}]}}));
    let (_, _, message) = allocated(&with_nodes(vec![ssh]));
    assert!(message.contains("is reserved"), "{message}");
}

#[test]
fn the_ingress_keeps_its_ports_from_newcomers() {
    let holding = |ports: &str| json!({"metadata": {"annotations": {HELD_PORTS: ports}}});
    let runs = json!({"coracle.dev/ingress": "true"});
    let elsewhere =
        json!({"coracle.dev/ingress": "true", INGRESS_LISTENERS: "[::]:8080,[::]:8443"});
    for (case, annotations, own, waits) in [
        ("new", &runs, json!({}), true),
        ("added", &runs, holding("81/TCP"), true),
        ("its pool is gone", &runs, with("10.9.0.1"), true),
        ("held", &runs, holding("80/TCP"), false),
        ("held without a record", &runs, with("10.0.0.1"), false),
        ("other ports", &elsewhere, json!({}), false),
        (
            "off",
            &json!({"coracle.dev/ingress": "false"}),
            json!({}),
            false,
        ),
    ] {
        let mut server = node("a", "10.0.0.1", "True");
        server["metadata"]["annotations"] = annotations.clone();
        let (addresses, _, message) = allocated(&[server, service("s", 5, &own)]);
        assert_eq!(
            message.contains("built-in ingress on node a"),
            waits,
            "{case}"
        );
        assert!(!waits || addresses.unwrap_or_default().is_empty(), "{case}");
    }

    let mut server = node("a", "10.0.0.1", "True");
    server["metadata"]["annotations"] = runs;
    for (addresses, expected) in [
        ("10.0.0.1", None),
        ("10.0.0.1-10.0.0.2", Some(vec!["10.0.0.2".to_owned()])),
    ] {
        let objects = [server.clone(), pool(addresses), service("s", 5, &json!({}))];
        assert_eq!(allocated(&objects).0, expected);
    }
}

#[test]
fn a_port_of_the_nodes_stays_with_its_holder() {
    let holding = |ports: &str| json!({"metadata": {"annotations": {HELD_PORTS: ports}}});
    let (new, upgraded) = (json!({}), with("10.0.0.1"));
    // The name "t" sorts after "s", so it is the younger one in the same second.
    for (case, own, second, theirs, is_refused) in [
        (
            "held since the same second",
            &new,
            5,
            &holding("80/TCP"),
            true,
        ),
        (
            "held by a younger one",
            &holding("81/TCP"),
            9,
            &holding("80/TCP"),
            true,
        ),
        ("held without a record", &new, 9, &upgraded, true),
        ("an older one is new", &holding("80/TCP"), 1, &new, false),
        (
            "an older one has changed",
            &upgraded,
            1,
            &holding("8080/TCP,80/UDP"),
            false,
        ),
        (
            "an older one was replaced",
            &holding("80/TCP"),
            1,
            &upgraded,
            false,
        ),
        (
            "both got it at once",
            &holding("80/TCP"),
            1,
            &holding("80/TCP"),
            true,
        ),
    ] {
        let objects = [
            node("a", "10.0.0.1", "True"),
            service("s", 5, own),
            service("t", second, theirs),
        ];
        let (_, _, message) = allocated(&objects);
        assert_eq!(
            message.contains("belongs to Service a/t"),
            is_refused,
            "{case}"
        );
    }
}

#[test]
fn annotations_choose_and_share_addresses() {
    let annotated = |annotations: Value, protocol: &str| json!({"metadata": {"annotations": annotations}, "spec": {"ports": [{"port": 53, "protocol": protocol}]}});
    let mut tcp = annotated(
        json!({"metallb.universe.tf/allow-shared-ip": "dns", ANNOUNCED_BY: "b"}),
        "TCP",
    );
    json_patch::merge(&mut tcp, &with("10.9.0.7"));
    let wish = |key: &str, address: &str| json!({"metallb.io/allow-shared-ip": key, "metallb.io/loadBalancerIPs": address});
    for (annotations, protocol, expected, event) in [
        (wish("dns", "10.9.0.7"), "UDP", "10.9.0.7", ""),
        (wish("dns", ""), "UDP", "10.9.0.7", ""),
        (wish("", "10.9.0.3"), "TCP", "10.9.0.3", ""),
        (
            wish("dns", "10.9.0.7"),
            "TCP",
            "",
            "a/tcp: both use port 53/TCP",
        ),
        (
            wish("web", "10.9.0.7"),
            "UDP",
            "",
            "give both the same annotation",
        ),
        (wish("", "10.9.1.3"), "UDP", "", "not in the pool"),
    ] {
        let nodes = ["a", "b", "c", "d"].map(|name| node(name, "10.0.0.1", "True"));
        let services = [
            pool("10.9.0.0/24"),
            service("tcp", 1, &tcp),
            service("s", 5, &annotated(annotations, protocol)),
        ];
        let (addresses, announcer, message) = allocated(&[&nodes[..], &services].concat());
        assert_eq!(addresses.unwrap_or_default().join(","), expected);
        assert!(
            message.contains(event) && message.is_empty() == event.is_empty(),
            "{message}"
        );
        assert!(
            expected != "10.9.0.7" || announcer == Some(json!("b")),
            "{announcer:?}"
        );
    }
}

#[test]
fn ports_of_the_nodes_answer_on_loopback_if_the_namespace_allows_the_hosts_network() {
    for (level, addresses, expected) in [
        (None, None, true),
        (Some("privileged"), None, true),
        (Some("baseline"), None, false),
        (None, Some("192.0.2.1/32"), false),
    ] {
        let labels = level.map(|level| json!({super::POD_SECURITY_LEVEL: level}));
        let mut objects = vec![
            json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "a", "labels": labels}}),
            node("n", "192.0.2.9", "True"),
            service("s", 0, &json!({})),
        ];
        objects.extend(addresses.map(pool));
        let state = ClusterState::of(&objects);

        let key = ("a".to_owned(), "s".to_owned());
        let plan = LoadBalancers.reconcile(&state, &key, Timestamp::UNIX_EPOCH);
        let is_granted = plan.actions.iter().any(|action| {
            matches!(action, Action::Patch { patch, .. } if patch["metadata"]["annotations"][ON_LOOPBACK] == "true")
        });
        assert_eq!(is_granted, expected, "{level:?} {addresses:?}");
    }
}
