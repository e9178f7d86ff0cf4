//! Allocation of Services' cluster IPs and node ports.

use super::{Server, server};
use coracle_store::{Body, Expect, Key, ListOptions, Op, Txn};
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/namespaces/default/services";

fn service(name: &str, address: Option<&str>) -> Value {
    let mut spec = json!({"ports": [{"port": 80}]});
    if let Some(address) = address {
        spec["clusterIP"] = address.into();
    }
    json!({"metadata": {"name": name}, "spec": spec})
}

/// Every cluster has the claims of the API's and of DNS' Service.
const BUILT_IN_CLAIMS: usize = 2;

/// The number of cluster IPs of other Services.
fn claims(server: &Server) -> usize {
    let all = ListOptions {
        prefix: CLAIMS.into(),
        ..Default::default()
    };
    server.raft.store.list(&all).unwrap().items.len() - BUILT_IN_CLAIMS
}

/// Where claimed addresses are stored.
const CLAIMS: &str = "claims.clusterip/";
const ADDRESSES: &str = "/apis/networking.k8s.io/v1/ipaddresses";
const RANGES: &str = "/apis/networking.k8s.io/v1/servicecidrs";

/// The names of all objects of a collection.
async fn names(server: &Server, collection: &str) -> Vec<String> {
    let (_, list) = server.get(collection).await;
    let items = list["items"].as_array().unwrap().iter();
    let names = items.map(|item| item["metadata"]["name"].as_str().unwrap().to_owned());
    names.collect()
}

#[tokio::test]
async fn each_cluster_ip_has_an_object() {
    let server = server().await;
    assert_eq!(names(&server, ADDRESSES).await, ["10.43.0.1", "10.43.0.10"]);
    let create = format!("POST {SERVICES}");
    server
        .request_ok(&create, service("a", Some("10.43.7.7")))
        .await;
    let address = format!("{ADDRESSES}/10.43.7.7");
    let (_, object) = server.get(&address).await;
    assert_eq!(
        object["spec"],
        json!({"parentRef": {"resource": "services", "namespace": "default", "name": "a"}})
    );
    assert_eq!(object["kind"], "IPAddress");
    let why = server
        .request_error(&format!("DELETE {address}"), Value::Null, 403)
        .await;
    assert!(
        why.contains("delete the Service default/a instead"),
        "{why}"
    );
    server
        .request_ok(&format!("DELETE {SERVICES}/a"), Value::Null)
        .await;
    assert_eq!(server.get(&address).await.0, 404);

    // A user may reserve an address.
    let parent = json!({"group": "example.com", "resource": "gateways", "name": "b"});
    let mine = json!({"metadata": {"name": "10.43.7.7", "labels": {"a": "b"}}, "spec": {"parentRef": parent}});
    server.request_ok(&format!("POST {ADDRESSES}"), mine).await;
    let taken = service("a", Some("10.43.7.7"));
    let why = server.request_error(&create, taken, 422).await;
    assert!(why.contains("provided IP is already allocated"), "{why}");
    let mine = format!("DELETE {ADDRESSES}?labelSelector=a%3Db");
    server.request_ok(&mine, Value::Null).await;
    assert_eq!(names(&server, ADDRESSES).await.len(), BUILT_IN_CLAIMS);
    server.raft.close().await;
}

#[tokio::test]
async fn addresses_of_earlier_versions_become_objects() {
    let server = server().await;
    server
        .request_ok(&format!("POST {SERVICES}"), service("a", Some("10.43.7.7")))
        .await;
    let put = |address: &str| {
        let key = Key(format!("{CLAIMS}{address}"));
        let present = server.raft.store.get(&key).unwrap();
        let json = r#"{"service":"a","resourceVersion":""}"#;
        Op::Put {
            key,
            body: Body {
                json: json.into(),
                revision_at: json.len() as u32 - 2,
            },
            expect: present.map_or(Expect::Absent, |claim| Expect::Revision(claim.revision)),
        }
    };
    let ops = vec![put("10.43.7.7"), put("10.43.7.8")];
    server.raft.writer.commit(Txn { ops }).await.unwrap();
    crate::server::bootstrap::bootstrap(&server.api)
        .await
        .unwrap();
    let (_, object) = server.get(&format!("{ADDRESSES}/10.43.7.7")).await;
    assert_eq!(object["spec"]["parentRef"]["name"], "a");
    assert_eq!(claims(&server), 1);
    server.raft.close().await;
}

#[tokio::test]
async fn another_range_lasts_as_long_as_its_addresses() {
    let server = server().await;
    let (_, own) = server.get(&format!("{RANGES}/kubernetes")).await;
    assert_eq!(own["spec"]["cidrs"], json!(["10.43.0.0/16"]));
    assert_eq!(own["status"]["conditions"][0]["status"], "True");
    let create = format!("POST {SERVICES}");
    let outside = || service("a", Some("10.96.0.5"));
    let why = server.request_error(&create, outside(), 422).await;
    let expected =
        "failed to allocate IP 10.96.0.5: the provided network does not match the current range";
    assert!(why.contains(expected), "{why}");
    let range = json!({"metadata": {"name": "more"}, "spec": {"cidrs": ["10.96.0.0/24"]}});
    server.request_ok(&format!("POST {RANGES}"), range).await;
    let created = server.request_ok(&create, outside()).await;
    assert_eq!(created["spec"]["clusterIPs"], json!(["10.96.0.5"]));
    for edge in ["10.96.0.0", "10.96.0.255"] {
        let at_edge = service("b", Some(edge));
        server.request_error(&create, at_edge, 422).await;
    }

    let more = format!("{RANGES}/more");
    server
        .request_ok(&format!("DELETE {more}"), Value::Null)
        .await;
    let (_, held) = server.get(&more).await;
    assert_eq!(held["status"]["conditions"][0]["reason"], "Terminating");
    let late = service("b", Some("10.96.0.6"));
    server.request_error(&create, late, 422).await;
    server
        .request_ok(&format!("DELETE {SERVICES}/a"), Value::Null)
        .await;
    assert_eq!(names(&server, RANGES).await, ["kubernetes"]);
    let own = format!("DELETE {RANGES}/kubernetes");
    server.request_error(&own, Value::Null, 403).await;
    server.raft.close().await;
}

#[tokio::test]
async fn an_address_belongs_to_one_service_at_a_time() {
    let server = server().await;
    assert_eq!(claims(&server), 0);
    let create = format!("POST {SERVICES}");
    server
        .request_ok(&create, service("a", Some("10.43.7.7")))
        .await;
    let message = server
        .request_error(&create, service("b", Some("10.43.7.7")), 422)
        .await;
    assert!(
        message.contains("provided IP is already allocated"),
        "{message}"
    );
    server
        .request_error(&create, service("b", Some("192.0.2.1")), 422)
        .await;
    // Go clients send zero for a port that is not set.
    let mut from_go = service("b", None);
    from_go["spec"]["ports"][0]["targetPort"] = 0.into();
    let created = server.request_ok(&create, from_go).await;
    assert_eq!(created["spec"]["ports"][0]["targetPort"], 80);
    assert!(
        created["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .starts_with("10.43.")
    );
    server
        .request_ok(&format!("{create}?dryRun=All"), service("c", None))
        .await;
    assert_eq!(claims(&server), 2);
    // Applying the original manifest again keeps the address.
    let again = server
        .request_ok(&format!("PUT {SERVICES}/b"), service("b", None))
        .await;
    assert_eq!(again["spec"]["clusterIP"], created["spec"]["clusterIP"]);
    server
        .request_ok(&format!("DELETE {SERVICES}/a"), Value::Null)
        .await;
    server
        .request_ok(&create, service("c", Some("10.43.7.7")))
        .await;
    assert_eq!(claims(&server), 2);
    server.raft.close().await;
}

#[tokio::test]
async fn the_service_type_determines_the_address() {
    let server = server().await;
    server
        .request_ok(&format!("POST {SERVICES}"), service("a", None))
        .await;
    let away = json!({"spec": {"type": "ExternalName", "externalName": "example.com", "clusterIP": null, "clusterIPs": null, "ipFamilies": null, "ipFamilyPolicy": null, "internalTrafficPolicy": null}});
    let outside = server
        .request_ok(&format!("PATCH {SERVICES}/a"), away)
        .await;
    assert_eq!(outside["spec"].get("clusterIP"), None);
    assert_eq!(claims(&server), 0);
    let back = json!({"spec": {"type": "ClusterIP", "externalName": null}});
    let inside = server
        .request_ok(&format!("PATCH {SERVICES}/a"), back)
        .await;
    assert!(
        inside["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .starts_with("10.43.")
    );
    assert_eq!(claims(&server), 1);
    server.raft.close().await;
}

#[tokio::test]
async fn a_node_port_belongs_to_one_service_at_a_time() {
    let server = server().await;
    let create = format!("POST {SERVICES}");
    let spec = |kind: &str, ports: Value| json!({"spec": {"type": kind, "ports": ports}});
    let named = |name: &str, mut service: Value| {
        service["metadata"] = json!({"name": name});
        service
    };
    // As for DNS: one port number with two protocols gets one node port.
    let both = json!([
        {"name": "a", "port": 53}, {"name": "b", "port": 53, "protocol": "UDP"}, {"name": "c", "port": 80},
    ]);
    let created = server
        .request_ok(&create, named("a", spec("NodePort", both.clone())))
        .await;
    let port = |service: &Value, n: usize| service["spec"]["ports"][n]["nodePort"].as_u64();
    assert_eq!(port(&created, 0), port(&created, 1));
    assert_ne!(port(&created, 0), port(&created, 2));
    assert!((30000..32768).contains(&port(&created, 2).unwrap()));

    let conflicting = json!([{"port": 1, "nodePort": port(&created, 2)}]);
    let taken = || named("b", spec("NodePort", conflicting.clone()));
    let why = server.request_error(&create, taken(), 422).await;
    assert!(why.contains("provided port is already allocated"), "{why}");
    let low = named("b", spec("NodePort", json!([{"port": 1, "nodePort": 80}])));
    let why = server.request_error(&create, low, 422).await;
    assert!(why.contains("30000-32767"), "{why}");

    // Applying the original manifest again keeps the ports; another type releases them.
    let again = server
        .request_ok(
            &format!("PUT {SERVICES}/a"),
            named("a", spec("NodePort", both)),
        )
        .await;
    assert_eq!(again["spec"]["ports"], created["spec"]["ports"]);
    let inside = json!({"spec": {"type": "ClusterIP"}});
    let inside = server
        .request_ok(&format!("PATCH {SERVICES}/a"), inside)
        .await;
    assert_eq!(port(&inside, 2), None);
    server.request_ok(&create, taken()).await;
    server
        .request_ok(&format!("DELETE {SERVICES}/b"), Value::Null)
        .await;

    let mut balanced = named("b", spec("LoadBalancer", json!([{"port": 1}])));
    balanced["spec"]["externalTrafficPolicy"] = "Local".into();
    let balanced = server.request_ok(&create, balanced).await;
    assert!(balanced["spec"]["healthCheckNodePort"].as_u64().unwrap() >= 30000);
    server.raft.close().await;
}

#[tokio::test]
async fn unsupported_ip_families_are_rejected() {
    let server = server().await;
    let create = format!("POST {SERVICES}");
    let with = |policy: &str, families: Value| {
        let spec =
            json!({"ipFamilyPolicy": policy, "ipFamilies": families, "ports": [{"port": 80}]});
        json!({"metadata": {"name": "a"}, "spec": spec})
    };
    for (policy, families, field) in [
        ("SingleStack", json!(["IPv6"]), "spec.ipFamilies[0]"),
        ("RequireDualStack", Value::Null, "spec.ipFamilyPolicy"),
    ] {
        let why = server
            .request_error(&create, with(policy, families), 422)
            .await;
        assert!(why.contains(field), "{why}");
    }
    let both = json!(["IPv4", "IPv6"]);
    let created = server
        .request_ok(&create, with("PreferDualStack", both))
        .await;
    assert_eq!(created["spec"]["ipFamilies"], json!(["IPv4"]));
    server.raft.close().await;
}

#[tokio::test]
async fn the_ip_family_policy_adds_and_removes_the_second_address() {
    let server = server().await;
    server.api.enable_dual_stack();
    let created = server
        .request_ok(&format!("POST {SERVICES}"), service("a", Some("10.43.7.9")))
        .await;
    assert_eq!(created["spec"]["clusterIPs"], json!(["10.43.7.9"]));
    let policy = |name: &str| json!({"spec": {"ipFamilyPolicy": name}});
    let both = server
        .request_ok(&format!("PATCH {SERVICES}/a"), policy("PreferDualStack"))
        .await;
    assert_eq!(
        both["spec"]["clusterIPs"],
        json!(["10.43.7.9", "fd00:43::709"])
    );
    assert_eq!(claims(&server), 2);
    let one = server
        .request_ok(&format!("PATCH {SERVICES}/a"), policy("SingleStack"))
        .await;
    assert_eq!(one["spec"]["clusterIPs"], created["spec"]["clusterIPs"]);
    let mut six = service("b", None);
    six["spec"]["ipFamilies"] = json!(["IPv6"]);
    let six = server.request_ok(&format!("POST {SERVICES}"), six).await;
    assert!(
        six["spec"]["clusterIP"]
            .as_str()
            .unwrap()
            .starts_with("fd00:43::")
    );
    server
        .request_ok(&format!("DELETE {SERVICES}/b"), Value::Null)
        .await;
    assert_eq!(claims(&server), 1);
    server.raft.close().await;
}

#[tokio::test]
async fn newcomers_do_not_get_the_ports_of_the_ingress() {
    let server = server().await;
    let services = "/api/v1/namespaces/default/services";
    let create = format!("POST {services}");
    let external = |name: &str, address: &str, port: u16| {
        json!({"metadata": {"name": name, "annotations": {"coracle.dev/held-ports": "80/TCP", "coracle.dev/on-loopback": "true"}},
            "spec": {"externalIPs": [address], "ports": [{"port": port}]}})
    };
    let earlier = server
        .request_ok(&create, external("earlier", "192.0.2.1", 80))
        .await;
    assert!(
        earlier["metadata"]["annotations"]
            .as_object()
            .is_none_or(serde_json::Map::is_empty),
        "{earlier}"
    );

    let node = json!({"metadata": {"name": "n", "annotations": {"coracle.dev/ingress": "true"}},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
    server.request_ok("POST /api/v1/nodes", node).await;
    let pod = |port: u16| {
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n",
            "containers": [{"name": "c", "image": "i:1", "ports": [{"containerPort": 80, "hostPort": port}]}]}})
    };
    let change = format!("PATCH {services}/earlier");
    let pods = "POST /api/v1/namespaces/default/pods".to_owned();
    for (request, body, expected) in [
        (&create, external("a", "192.0.2.1", 443), 403),
        (&create, external("b", "192.0.2.1", 81), 201),
        (&create, external("c", "192.0.2.2", 443), 201),
        (&change, json!({"metadata": {"labels": {"a": "b"}}}), 200),
        (&change, json!({"spec": {"ports": [{"port": 443}]}}), 403),
        (&pods, pod(80), 403),
        (&pods, pod(81), 201),
    ] {
        let (code, answer) = server.request(request, body).await;
        assert_eq!(code, expected, "{answer}");
    }
}

#[tokio::test]
async fn no_rollout_stops_a_pod_for_one_that_needs_a_port_of_the_ingress() {
    let server = server().await;
    let deployments = "/apis/apps/v1/namespaces/default/deployments";
    let labels = json!({"app": "web"});
    let containers = |image: &str, port: u16| json!([{"name": "c", "image": image, "ports": [{"containerPort": 80, "hostPort": port}]}]);
    let deployment = json!({"metadata": {"name": "web"}, "spec": {"selector": {"matchLabels": labels},
        "template": {"metadata": {"labels": labels}, "spec": {"containers": containers("i:1", 80)}}}});
    let pod = json!({"metadata": {"name": "p", "labels": labels}, "spec": {"nodeName": "n", "containers": containers("i:1", 80)}});
    let node = json!({"metadata": {"name": "n", "annotations": {"coracle.dev/ingress": "true"}}});
    for (path, object) in [
        (deployments, deployment),
        ("/api/v1/namespaces/default/pods", pod),
        ("/api/v1/nodes", node),
    ] {
        server.request_ok(&format!("POST {path}"), object).await;
    }

    let change = format!("PATCH {deployments}/web?dryRun=All");
    for (spec, expected) in [
        (json!({"containers": containers("i:1", 80)}), 200),
        (json!({"containers": containers("i:2", 80)}), 403),
        (json!({"containers": containers("i:2", 81)}), 200),
        (json!({"nodeSelector": {"role": "proxy"}}), 200),
    ] {
        let patch = json!({"spec": {"template": {"spec": spec}}});
        let (code, answer) = server.request(&change, patch).await;
        assert_eq!(code, expected, "{answer}");
    }
}
