//! Table tests: Services and pods, and the objects written for them.
use super::{EndpointSlices, EndpointsMirror, ServiceEndpoints};
use crate::action::{Action, Plan};
use crate::cluster_state::ClusterState;
use crate::runner::Controller;
use jiff::Timestamp;
use serde_json::{Value, json};

fn service(change: &Value) -> Value {
    let mut service = json!({"apiVersion": "v1", "kind": "Service",
        "metadata": {"namespace": "a", "name": "s", "uid": "su", "labels": {"team": "x"}},
        "spec": {"selector": {"app": "s"}, "clusterIP": "10.43.0.9",
            "ports": [{"name": "web", "port": 80, "targetPort": "http", "protocol": "TCP"}]}});
    json_patch::merge(&mut service, change);
    service
}

fn pod(name: &str, ip: &str, ready: bool, change: &Value) -> Value {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {"namespace": "a", "name": name, "uid": name, "labels": {"app": "s"}},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"phase": "Running", "podIP": ip,
            "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}]}});
    json_patch::merge(&mut pod, change);
    pod
}

fn plan(controller: &dyn Controller, objects: &[Value]) -> Plan {
    let key = ("a".to_owned(), "s".to_owned());
    controller.reconcile(&ClusterState::of(objects), &key, Timestamp::UNIX_EPOCH)
}

/// The writes of a plan, with their verb.
fn writes(plan: &Plan) -> Vec<(&'static str, Value)> {
    let steps = plan.actions.iter().filter_map(|action| match action {
        Action::Create { object, .. } => Some(("create", object.clone())),
        Action::Patch { patch, .. } => Some(("patch", patch.clone())),
        Action::Delete { target, .. } => Some(("delete", target.name.clone().into())),
        _ => None,
    });
    steps.collect()
}

/// The written object as the API would store it.
fn stored(written: &Value, kind: &str, name: &str) -> Value {
    let version = if kind == "Endpoints" {
        "v1"
    } else {
        "discovery.k8s.io/v1"
    };
    let mut object = written.clone();
    json_patch::merge(
        &mut object,
        &json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "uid": name}}),
    );
    object
}

#[test]
fn slices_contain_pod_conditions() {
    let ended = json!({"status": {"phase": "Succeeded"}});
    let ending = json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}});
    let named = json!({"spec": {"hostname": "h", "subdomain": "s"}});
    let objects = [
        service(&json!({})),
        pod("ready", "10.42.0.2", true, &named),
        pod("waiting", "10.42.0.3", false, &json!({})),
        pod("ending", "10.42.0.4", true, &ending),
        pod("ended", "10.42.0.5", false, &ended),
        pod("unplaced", "", false, &json!({})),
        pod(
            "stranger",
            "10.42.0.6",
            true,
            &json!({"metadata": {"labels": {"app": "t"}}}),
        ),
    ];
    let first = plan(&EndpointSlices, &objects);
    let written = writes(&first);
    let [("create", slice)] = written.as_slice() else {
        panic!("{written:?}");
    };
    assert_eq!(slice["metadata"]["generateName"], "s-");
    assert_eq!(
        slice["metadata"]["labels"],
        json!({"team": "x", "kubernetes.io/service-name": "s",
        "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io"})
    );
    assert_eq!(slice["metadata"]["ownerReferences"][0]["uid"], "su");
    assert_eq!(
        slice["ports"],
        json!([{"name": "web", "port": 8080, "protocol": "TCP"}])
    );
    let summary: Vec<String> = slice["endpoints"]
        .as_array()
        .unwrap()
        .iter()
        .map(|e| {
            let c = &e["conditions"];
            format!(
                "{} {} {} {}",
                e["addresses"][0], c["ready"], c["serving"], c["terminating"]
            )
        })
        .collect();
    assert_eq!(
        summary,
        [
            "\"10.42.0.4\" false true true",
            "\"10.42.0.2\" true true false",
            "\"10.42.0.3\" false false false"
        ]
    );
    assert_eq!(slice["endpoints"][1]["hostname"], "h");
    assert_eq!(slice["endpoints"][1]["targetRef"]["name"], "ready");
    let mut again = objects.to_vec();
    again.push(stored(slice, "EndpointSlice", "s-1"));
    assert_eq!(plan(&EndpointSlices, &again), Plan::default());
    // One pod is deleted and one becomes ready: one write, to their slice.
    again.remove(3);
    again[2] = pod("waiting", "10.42.0.3", true, &json!({}));
    let next = plan(&EndpointSlices, &again);
    let written = writes(&next);
    let [("patch", patch)] = written.as_slice() else {
        panic!("{written:?}");
    };
    assert_eq!(patch["endpoints"].as_array().unwrap().len(), 2);
}

#[test]
fn slices_are_split_at_a_hundred_and_deleted_when_empty() {
    let mut objects = vec![service(&json!({"spec": {"clusterIP": "None"}}))];
    for index in 0..150 {
        let ip = format!("10.42.1.{index}");
        objects.push(pod(&format!("p{index}"), &ip, true, &json!({})));
    }
    let first = plan(&EndpointSlices, &objects);
    let created = writes(&first);
    let sizes: Vec<usize> = created
        .iter()
        .map(|(_, slice)| slice["endpoints"].as_array().unwrap().len())
        .collect();
    assert_eq!(sizes, [100, 50]);
    assert_eq!(
        created[0].1["metadata"]["labels"]["service.kubernetes.io/headless"],
        ""
    );
    let mut bare = vec![objects[0].clone()];
    for (index, (_, slice)) in created.iter().enumerate() {
        bare.push(stored(slice, "EndpointSlice", &format!("s-{index}")));
    }
    let last = plan(&EndpointSlices, &bare);
    let left = writes(&last);
    assert_eq!(left.len(), 3, "{left:?}");
    assert_eq!(left[0].1["endpoints"], json!([]));
    assert_eq!([left[1].0, left[2].0], ["delete", "delete"]);
}

#[test]
fn services_without_a_selector_are_left_alone() {
    for change in [
        json!({"spec": {"selector": null}}),
        json!({"spec": {"type": "ExternalName"}}),
        json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}),
    ] {
        let objects = [service(&change), pod("p", "10.42.0.2", true, &json!({}))];
        assert_eq!(plan(&EndpointSlices, &objects), Plan::default(), "{change}");
        assert_eq!(
            plan(&ServiceEndpoints, &objects),
            Plan::default(),
            "{change}"
        );
    }
}

#[test]
fn endpoints_group_addresses_with_equal_ports() {
    let ports = json!({"spec": {"ports": [
        {"name": "web", "port": 80, "targetPort": "http", "protocol": "TCP"},
        {"name": "raw", "port": 81, "targetPort": 81, "protocol": "TCP"}]}});
    let other = json!({"spec": {"containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 9090}]}]}});
    let mut objects = vec![
        service(&ports),
        pod("p", "10.42.0.10", true, &json!({})),
        pod("q", "10.42.0.9", false, &other),
    ];
    let first = plan(&ServiceEndpoints, &objects);
    let written = writes(&first);
    let [("create", endpoints)] = written.as_slice() else {
        panic!("{written:?}");
    };
    let summary: Vec<(i64, usize, usize)> = endpoints["subsets"]
        .as_array()
        .unwrap()
        .iter()
        .map(|s| {
            let count = |field: &str| s[field].as_array().map_or(0, Vec::len);
            let port = s["ports"][0]["port"].as_i64().unwrap();
            (port, count("addresses"), count("notReadyAddresses"))
        })
        .collect();
    assert_eq!(summary, [(81, 1, 1), (8080, 1, 0), (9090, 0, 1)]);
    objects.push(stored(endpoints, "Endpoints", "s"));
    assert_eq!(plan(&ServiceEndpoints, &objects), Plan::default());
    objects.drain(1..3);
    let emptied = plan(&ServiceEndpoints, &objects);
    assert_eq!(writes(&emptied)[0].1["subsets"], Value::Null);
    // Endpoints are deleted with their Service.
    let deletion = plan(&ServiceEndpoints, &objects[1..]);
    assert_eq!(writes(&deletion), [("delete", json!("s"))]);
}

#[test]
fn endpoints_of_users_are_mirrored() {
    let own = json!({"apiVersion": "v1", "kind": "Endpoints",
        "metadata": {"namespace": "a", "name": "s", "uid": "e", "labels": {"l": "m"}},
        "subsets": [{"addresses": [{"ip": "192.0.2.1"}, {"ip": "2001:db8::1"}],
            "notReadyAddresses": [{"ip": "192.0.2.2"}], "ports": [{"port": 53, "protocol": "UDP"}]}]});
    let free = service(&json!({"spec": {"selector": null}}));
    let mirrored = plan(&EndpointsMirror, &[free.clone(), own.clone()]);
    let slices = writes(&mirrored);
    let summary: Vec<(&Value, usize)> = slices
        .iter()
        .map(|(_, s)| (&s["addressType"], s["endpoints"].as_array().unwrap().len()))
        .collect();
    assert_eq!(summary, [(&json!("IPv4"), 2), (&json!("IPv6"), 1)]);
    assert_eq!(
        slices[0].1["metadata"]["ownerReferences"][0]["kind"],
        "Endpoints"
    );
    let slice = stored(&slices[0].1, "EndpointSlice", "s-1");
    let six = stored(&slices[1].1, "EndpointSlice", "s-2");
    let settled = [free.clone(), own.clone(), slice.clone(), six];
    assert_eq!(plan(&EndpointsMirror, &settled), Plan::default());
    // A selector, a missing Service or the label disables mirroring.
    let mut skipped = own.clone();
    skipped["metadata"]["labels"]["endpointslice.kubernetes.io/skip-mirror"] = "true".into();
    for objects in [
        vec![service(&json!({})), own.clone(), slice.clone()],
        vec![own, slice.clone()],
        vec![free, skipped, slice],
    ] {
        assert_eq!(
            writes(&plan(&EndpointsMirror, &objects)),
            [("delete", json!("s-1"))]
        );
    }
}

#[test]
fn a_slice_has_pods_of_one_family() {
    let both = json!({"spec": {"ipFamilies": ["IPv6", "IPv4"]}});
    let addresses = json!({"status": {"podIPs": [{"ip": "10.42.0.2"}, {"ip": "fd42::a2a:2"}]}});
    let objects = [
        service(&both),
        pod("two", "10.42.0.2", true, &addresses),
        pod("one", "10.42.0.3", true, &json!({})),
    ];
    let slices = writes(&plan(&EndpointSlices, &objects));
    let found: Vec<_> = slices
        .iter()
        .map(|(_, slice)| {
            (
                &slice["addressType"],
                slice["endpoints"].as_array().map(Vec::len),
            )
        })
        .collect();
    assert_eq!(
        found,
        [(&json!("IPv6"), Some(1)), (&json!("IPv4"), Some(2))]
    );
    // Endpoints contain the primary family only.
    let (_, listed) = &writes(&plan(&ServiceEndpoints, &objects))[0];
    assert_eq!(listed["subsets"][0]["addresses"][0]["ip"], "fd42::a2a:2");
}

#[test]
fn ready_endpoints_have_topology_hints() {
    let node = json!({"apiVersion": "v1", "kind": "Node",
        "metadata": {"name": "n", "labels": {"topology.kubernetes.io/zone": "z"}}});
    let (here, bare) = (
        json!({"spec": {"nodeName": "n"}}),
        json!({"spec": {"nodeName": "m"}}),
    );
    let objects = |distribution: Value| {
        vec![
            service(&json!({"spec": {"trafficDistribution": distribution}})),
            node.clone(),
            pod("here", "10.42.0.2", true, &here),
            pod("waiting", "10.42.0.3", false, &here),
            pod("zoneless", "10.42.0.4", true, &bare),
        ]
    };
    let (zone, own) = (json!([{"name": "z"}]), |name| json!([{"name": name}]));
    let by_zone = [json!({"forZones": zone}), Value::Null, Value::Null];
    let by_node = [
        json!({"forNodes": own("n"), "forZones": zone}),
        Value::Null,
        json!({"forNodes": own("m")}),
    ];
    for (distribution, expected) in [
        (Value::Null, [Value::Null, Value::Null, Value::Null]),
        (json!("PreferClose"), by_zone.clone()),
        (json!("PreferSameZone"), by_zone),
        (json!("PreferSameNode"), by_node),
    ] {
        let written = &writes(&plan(&EndpointSlices, &objects(distribution.clone())))[0].1;
        let mut found = written["endpoints"].as_array().unwrap().clone();
        found.sort_by_key(|endpoint| endpoint["addresses"][0].to_string());
        let found: Vec<Value> = found
            .iter()
            .map(|endpoint| endpoint["hints"].clone())
            .collect();
        assert_eq!(found, expected, "{distribution}");
    }
    // Hints are removed when no longer wanted.
    let mut all = objects(json!("PreferClose"));
    let slice = stored(
        &writes(&plan(&EndpointSlices, &all))[0].1,
        "EndpointSlice",
        "s-1",
    );
    all[0] = service(&json!({}));
    all.push(slice);
    let change = &writes(&plan(&EndpointSlices, &all))[0];
    assert_eq!(
        (change.0, &change.1["endpoints"][0]["hints"]),
        ("patch", &Value::Null)
    );
}

#[test]
fn the_pause_after_a_write_grows_with_what_nodes_receive() {
    for (nodes, pods, milliseconds) in
        [(3, 50, 0), (50, 20, 0), (50, 100, 1250), (250, 600, 10_000)]
    {
        let node =
            |n| json!({"apiVersion": "v1", "kind": "Node", "metadata": {"name": format!("n{n}")}});
        let address = |n| format!("10.42.{}.{}", n / 200, n % 200 + 2);
        let pod = |n| pod(&format!("p{n}"), &address(n), true, &json!({}));
        let objects = (0..nodes).map(node).chain((0..pods).map(pod));
        let objects: Vec<Value> = objects.chain([service(&json!({}))]).collect();
        let (state, key) = (ClusterState::of(&objects), ("a".into(), "s".into()));
        let pause = EndpointSlices.pause_after(&state, &key, &plan(&EndpointSlices, &objects));
        assert_eq!(
            pause.as_millis(),
            milliseconds,
            "{nodes} nodes, {pods} pods"
        );
    }
}
