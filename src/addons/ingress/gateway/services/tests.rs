//! Servers apply their plans to one set of objects until nobody writes.

use super::*;
use coracle_object::json_fields::{list, text};
use serde_json::json;
use std::net::SocketAddr;

const SERVERS: [(&str, &str); 2] = [("a", "10.42.0.1"), ("b", "10.42.1.1")];

#[derive(Default)]
struct Cluster {
    services: BTreeMap<Name, Value>,
    slices: BTreeMap<Name, Value>,
}

fn key(name: &str) -> Name {
    Name::new("kube-system", name)
}

fn wanted(gateways: &[(&str, &[u16])]) -> Wanted {
    let mut wanted = Wanted::default();
    for (name, ports) in gateways {
        let gateway = Name::new("n", name);
        wanted.ports.extend(ports.iter().map(|number| GatewayPort {
            service: Some(service_name(&gateway).into()),
            number: *number,
            is_tls: false,
        }));
        let service = WantedService {
            ports: ports.iter().copied().collect(),
            ..WantedService::default()
        };
        wanted.services.insert(gateway, Some(service));
    }
    wanted
}

impl Cluster {
    fn set_ready(&mut self, (node, address): (&str, &str), is_ready: bool) {
        let name = format!("coracle-ingress-{node}-ipv4");
        let endpoint =
            json!({"nodeName": node, "addresses": [address], "conditions": {"ready": is_ready}});
        let slice =
            json!({"metadata": {"name": name}, "addressType": "IPv4", "endpoints": [endpoint]});
        self.slices.insert(key(&name), slice);
    }

    fn settle(&mut self, wanted: &Wanted, servers: &[(&str, &str)]) {
        for _ in 0..5 {
            let writes: usize = servers
                .iter()
                .map(|server| self.step(wanted, *server))
                .sum();
            if writes == 0 {
                return;
            }
        }
        panic!("the servers keep writing");
    }

    fn step(&mut self, wanted: &Wanted, (node, address): (&str, &str)) -> usize {
        let stored = Stored::new(&self.services, &self.slices);
        let targets = stored.sockets(wanted).into_keys();
        let listening = targets.map(|port| SocketAddr::new(address.parse().unwrap(), port));
        let mut changes = stored.slice_changes(node, &listening.collect());
        changes.extend(stored.service_changes(wanted));

        for change in &changes {
            match change {
                Change::Service { gateway, body } => {
                    let name = key(&service_name(gateway));
                    self.services.remove(&name);
                    self.services.extend(body.clone().map(|body| (name, body)));
                }
                Change::Slice(write) => {
                    let name = key(text(&write.body, "/metadata/name"));
                    self.slices.insert(name, write.body.clone());
                }
                Change::DeleteSlice(name) => drop(self.slices.remove(&key(name))),
            }
        }
        changes.len()
    }

    /// The target port, and the servers that are ready.
    fn endpoints(&self, gateway: &str, port: u16) -> Option<String> {
        let service = service_name(&Name::new("n", gateway));
        let slice = self.slices.get(&key(&format!("{service}-{port}-ipv4")))?;
        let ready = list(slice, "/endpoints")
            .iter()
            .filter(|own| own["conditions"]["ready"] == true);
        let nodes: String = ready.map(|own| text(own, "/nodeName")).collect();
        Some(format!("{} {nodes}", slice["ports"][0]["port"]))
    }
}

#[test]
fn a_port_keeps_its_target_and_follows_the_servers() {
    let mut cluster = Cluster::default();
    for server in SERVERS {
        cluster.set_ready(server, true);
    }

    // A server that has not opened the port yet gets no connections.
    cluster.settle(&wanted(&[("x", &[443])]), &SERVERS[..1]);
    assert_eq!(cluster.endpoints("x", 443).unwrap(), "61000 a");

    let more = wanted(&[("w", &[443]), ("x", &[80, 443])]);
    cluster.settle(&more, &SERVERS);
    assert_eq!(cluster.endpoints("x", 443).unwrap(), "61000 ab");
    assert_eq!(cluster.endpoints("w", 443).unwrap(), "61001 ab");

    cluster.set_ready(SERVERS[0], false);
    cluster.settle(&more, &SERVERS[1..]);
    assert_eq!(cluster.endpoints("x", 80).unwrap(), "61002 b");

    cluster.settle(&wanted(&[("x", &[443])]), &SERVERS);
    assert_eq!(cluster.endpoints("x", 80), None);
    assert_eq!(cluster.services.len(), 1);
}

#[test]
fn two_gateways_never_share_a_target_port() {
    let mut cluster = Cluster::default();
    cluster.set_ready(SERVERS[0], true);
    let both = wanted(&[("w", &[80]), ("x", &[80])]);
    cluster.settle(&both, &SERVERS[..1]);

    for (service, created) in cluster.services.values_mut().zip(["2", "1"]) {
        service["metadata"]["creationTimestamp"] = created.into();
        service["spec"]["ports"][0]["targetPort"] = 61001.into();
    }
    let sockets = Stored::new(&cluster.services, &cluster.slices).sockets(&both);
    assert_eq!(sockets, [(61001, both.ports[1].clone())].into());
}
