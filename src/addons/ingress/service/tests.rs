//! Servers apply their plans to one set of objects until nobody writes.

use super::write::Write;
use super::*;
use coracle_client::informer::Event;
use serde_json::{Value, json};

const OURS: &str = "coracle-ingress";

/// Objects by name.
struct Cluster(Value);

fn server(node: &str) -> Server {
    Server {
        node: node.to_owned(),
        gateways: vec!["10.42.0.1".parse().unwrap()],
        endpoints: ["10.42.0.1:8080", "10.42.0.1:8443"]
            .map(|address| vec![address.parse().unwrap()]),
        listens_everywhere: true,
        is_on_pool_lan: true,
        ..Server::default()
    }
}

fn balancer(address: &str, requested: &str) -> Value {
    json!({
        "kind": "Service",
        "spec": {"type": "LoadBalancer", "ipFamilies": ["IPv4"], "loadBalancerIP": requested},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}},
    })
}

impl Cluster {
    fn new(pool: Option<&str>) -> Cluster {
        Cluster(json!({"pool": {"kind": "ConfigMap", "data": {"addresses": pool}}}))
    }

    fn patch(&mut self, name: &str, patch: &Value) {
        let metadata = json!({"metadata": {"namespace": "kube-system", "name": name}});
        json_patch::merge(&mut self.0[name], patch);
        json_patch::merge(&mut self.0[name], &metadata);
    }

    fn state(&self, node: &str) -> State {
        let listed = |kind: &str| {
            let objects = self.0.as_object().unwrap().values();
            Event::Restarted(
                objects
                    .filter(|object| object["kind"] == kind)
                    .cloned()
                    .collect(),
            )
        };
        let node = json!({"metadata": {"name": node, "uid": node}});

        let mut state = State::default();
        state.services.apply(listed("Service"), state::key, Some);
        state
            .slices
            .apply(listed("EndpointSlice"), state::key, Some);
        state.pools.apply(listed("ConfigMap"), state::key, Some);
        state
            .nodes
            .apply(Event::Restarted(vec![node]), state::key, Some);
        state
    }

    fn apply(&mut self, writes: Vec<Write>) {
        for Write { body, .. } in writes {
            self.patch(body["metadata"]["name"].as_str().unwrap(), &body);
        }
    }

    /// Returns the Service.
    #[track_caller]
    fn settle(&mut self, servers: &mut [Server]) -> Value {
        for _ in 0..5 {
            for server in &mut *servers {
                self.apply(plan::writes(&self.state(&server.node), server));
                server.has_stored_choice = true;
            }
        }
        for server in servers {
            let writes = plan::writes(&self.state(&server.node), server);
            assert!(writes.is_empty(), "{writes:?}");
        }
        self.0[OURS].clone()
    }

    fn ready(&self) -> String {
        Vec::from_iter(self.state("a").ready_nodes()).join(" ")
    }
}

#[test]
fn other_services_come_first() {
    let one = Some("10.9.0.1");
    let two = Some("10.9.0.1-10.9.0.2");
    for (pool, own, other, expected) in [
        (None, "", Value::Null, "ClusterIP"),
        (Some("none"), "", Value::Null, "ClusterIP"),
        (Some("nonsense"), "", Value::Null, "ClusterIP"),
        (one, "", Value::Null, "LoadBalancer"),
        (one, "", balancer("10.9.0.1", ""), "ClusterIP"),
        (one, "10.9.0.1", balancer("", ""), "ClusterIP"),
        (one, "10.9.0.1", balancer("", "10.8.0.1"), "LoadBalancer"),
        (two, "10.9.0.1", balancer("", ""), "LoadBalancer"),
        (two, "10.9.0.1", balancer("", "10.9.0.2"), "LoadBalancer"),
        (two, "10.9.0.1", balancer("", "10.9.0.1"), "ClusterIP"),
        (two, "", balancer("", "10.9.0.1"), "ClusterIP"),
        (two, "", balancer("10.9.0.1", "10.9.0.1"), "LoadBalancer"),
    ] {
        let mut cluster = Cluster::new(pool);
        cluster.settle(&mut [server("a")]);
        cluster.patch(OURS, &balancer(own, ""));
        cluster.patch("other", &other);

        assert_eq!(
            cluster.settle(&mut [server("a")])["spec"]["type"],
            expected,
            "{pool:?} {own} {other}"
        );
    }
}

#[test]
fn servers_with_different_flags_agree() {
    let with = |node, address: &str| Server {
        address: Some(address.parse().unwrap()),
        ..server(node)
    };
    let private = || Server {
        listens_everywhere: false,
        ..server("b")
    };
    let pool = Some("10.9.0.0/28");
    for (pool, mut servers, kind, address) in [
        (pool, [server("a"), private()], "ClusterIP", None),
        (pool, [server("a"), with("b", "none")], "ClusterIP", None),
        (
            pool,
            [with("a", "10.9.0.1"), private()],
            "LoadBalancer",
            Some("10.9.0.1"),
        ),
        (
            pool,
            [with("a", "10.9.0.1"), with("b", "10.9.0.2")],
            "LoadBalancer",
            Some("10.9.0.2"),
        ),
        (
            pool,
            [with("a", "10.9.0.1"), with("b", "auto")],
            "LoadBalancer",
            Some("10.9.0.1"),
        ),
        (
            None,
            [with("a", "10.9.0.1"), server("b")],
            "ClusterIP",
            Some("10.9.0.1"),
        ),
    ] {
        let service = Cluster::new(pool).settle(&mut servers);
        assert_eq!(service["spec"]["type"], kind);
        assert_eq!(address::requested(&service), address);
    }
}

#[test]
fn repairs_its_own_service_only() {
    let mut cluster = Cluster::new(Some("10.9.0.1"));
    let before = cluster.settle(&mut [server("a")]);
    let edit = json!({"kind": "Service", "metadata": {"labels": null},
        "spec": {"externalTrafficPolicy": "Cluster", "selector": {"a": "b"}, "ports": [{"port": 81}]}});
    cluster.patch(OURS, &edit);
    assert_eq!(cluster.settle(&mut [server("a")])["spec"], before["spec"]);

    let mut foreign = Cluster::new(None);
    foreign.patch(OURS, &edit);
    assert!(plan::writes(&foreign.state("a"), &server("a")).is_empty());
}

#[test]
fn only_serving_servers_are_ready() {
    let mut cluster = Cluster::new(None);
    let mut servers = ["a", "b", "c"].map(server);
    servers[2].endpoints[1].clear();
    cluster.settle(&mut servers);
    assert_eq!(cluster.ready(), "a b");

    cluster.apply(plan::departure(&cluster.state("a"), "a"));
    cluster.apply(plan::departure(&cluster.state("b"), "b"));
    assert_eq!(cluster.ready(), "b");

    servers[2].stopped.insert("b".to_owned());
    cluster.settle(&mut servers[2..]);
    assert_eq!(cluster.ready(), "c");
}

#[test]
fn a_fight_slows_down() {
    let mut pacing = Pacing::default();
    let mut now = Instant::now();
    for _ in 0..50 {
        now += pacing.pause_after_writes(now);
    }
    assert!(pacing.pause_after_writes(now) >= PAUSE_MAX / 2);
    assert_eq!(pacing.pause_after_writes(now + QUIET_TIME), BATCH_DELAY);
}

#[test]
fn an_address_with_sites_is_not_given_up() {
    let mut servers = [Server {
        has_sites: true,
        ..server("a")
    }];
    let mut cluster = Cluster::new(Some("10.9.0.1"));
    cluster.settle(&mut servers);
    let allocated = json!({"status": {"loadBalancer": {"ingress": [{"ip": "10.9.0.1"}]}}});
    cluster.patch(OURS, &allocated);

    cluster.patch("other", &balancer("", ""));
    assert_eq!(cluster.settle(&mut servers)["spec"]["type"], "LoadBalancer");
}
