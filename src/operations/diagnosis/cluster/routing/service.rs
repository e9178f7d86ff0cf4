//! The fields of a Service that the checks need, with its endpoints.

use super::index::{Pod, Workload};
use super::last_edit;
use crate::cluster::objects::{is_ignored, name_of};
use crate::problem::ObjectName;
use coracle_ingress_rules::annotations::ServiceOptions;
use coracle_ingress_rules::gateway::SERVICE_PREFIX;
use coracle_object::json_fields::{Fields, at, integer, list, map, text};
use coracle_records::annotations::{ANNOUNCED_BY, API_ADDRESS_CLASS, OTHER_LOAD_BALANCER, ingress};
use coracle_records::held_ports::{self, HELD_PORTS};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

pub type Labels = BTreeMap<String, String>;

#[derive(Debug)]
pub struct Service {
    pub name: ObjectName,
    pub selector: Labels,
    pub ports: Vec<Port>,
    pub external_name: Option<String>,
    pub balancer_addresses: Vec<IpAddr>,
    pub external_addresses: Vec<IpAddr>,
    /// The whole object, if it is a LoadBalancer without an address.
    pub pending: Option<Box<Value>>,
    /// A port that nodes do not serve at the load balancer's addresses, because the leader has not recorded it.
    pub ungranted_port: Option<String>,
    /// Why the built-in ingress does not serve it.
    pub refusal: Option<String>,
    pub balancer_class: String,
    /// The controller to which the built-in load balancer has given way.
    pub other_balancer: Option<String>,
    /// It stands for the built-in ingress, or for one of its Gateways.
    pub is_ingress: bool,
    /// It asks for a certain address, but is no load balancer.
    pub has_unused_address: bool,
    pub has_announcer: bool,
    pub is_node_port: bool,
    /// Clients outside the cluster can reach it without an Ingress.
    pub is_exposed: bool,
    /// Operators and monitoring charts create Services for pods that may never exist, such as a database's replicas.
    pub is_optional: bool,
    pub is_ignored: bool,
    pub is_internally_local: bool,
    pub is_externally_local: bool,
    pub edited: i64,
    /// Those that its selector matches.
    pub pods: Vec<Arc<Pod>>,
    pub workloads: Vec<Workload>,
}

#[derive(Debug)]
pub struct Port {
    pub number: i64,
    pub name: String,
    /// In lower case.
    pub protocol: String,
    pub target_name: Option<String>,
    /// The ready ones.
    pub endpoints: BTreeSet<SocketAddr>,
    /// An Ingress or a route leads here.
    pub is_backend: bool,
}

pub fn labels_at(object: &Value, pointer: &str) -> Labels {
    let labels = map(object, pointer).iter();
    labels
        .filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())))
        .collect()
}

/// In lower case, as nodes report it.
pub fn protocol_of(port: &Value) -> String {
    match text(port, "/protocol") {
        "" => "tcp".to_owned(),
        protocol => protocol.to_lowercase(),
    }
}

/// The first port that a load balancer with addresses still waits for, such as `80/TCP`.
pub fn ungranted_port(service: &Value) -> Option<String> {
    if text(service, "/spec/type") != "LoadBalancer"
        || list(service, "/status/loadBalancer/ingress").is_empty()
        || !text(service, "/spec/loadBalancerClass").is_empty()
    {
        return None;
    }

    let record = map(service, "/metadata/annotations").get(HELD_PORTS)?;
    let held = held_ports::parse(record.as_str()?);
    list(service, "/spec/ports").iter().find_map(|port| {
        let number = i32::try_from(integer(port, "/port")).ok()?;
        let protocol = text(port, "/protocol");
        (!held.contains(&(protocol, number))).then(|| format!("{number}/{protocol}"))
    })
}

impl Service {
    pub fn new(service: &Value) -> Service {
        let kind = text(service, "/spec/type");
        let is_alias = kind == "ExternalName";
        let balancers = list(service, "/status/loadBalancer/ingress");
        let external = list(service, "/spec/externalIPs");
        let is_exposed = matches!(kind, "NodePort" | "LoadBalancer") || !external.is_empty();
        let is_owned = !list(service, "/metadata/ownerReferences").is_empty();
        let ports = list(service, "/spec/ports").iter().map(|port| Port {
            number: integer(port, "/port"),
            name: text(port, "/name").to_owned(),
            protocol: protocol_of(port),
            target_name: at(port, "/targetPort")
                .and_then(Value::as_str)
                .map(str::to_owned),
            endpoints: BTreeSet::new(),
            is_backend: false,
        });

        let name = name_of("Service", service);
        let has_chosen_address = !text(service, "/spec/loadBalancerIP").is_empty()
            || map(service, "/metadata/annotations").contains_key(ingress::CHOSEN_ADDRESSES);
        Service {
            is_ingress: name.namespace == ingress::NAMESPACE
                && (name.name == ingress::SERVICE || name.name.starts_with(SERVICE_PREFIX))
                && service.field(["metadata", "labels", ingress::MANAGER_LABEL])
                    == ingress::MANAGER,
            has_unused_address: has_chosen_address && kind != "LoadBalancer",
            name,
            selector: if is_alias {
                Labels::new()
            } else {
                labels_at(service, "/spec/selector")
            },
            ports: ports.collect(),
            external_name: is_alias.then(|| text(service, "/spec/externalName").to_owned()),
            balancer_addresses: balancers
                .iter()
                .filter_map(|entry| text(entry, "/ip").parse().ok())
                .collect(),
            external_addresses: external
                .iter()
                .filter_map(|address| address.as_str()?.parse().ok())
                .collect(),
            pending: (kind == "LoadBalancer" && balancers.is_empty())
                .then(|| Box::new(service.clone())),
            ungranted_port: ungranted_port(service),
            refusal: ServiceOptions::of(service).refusal,
            balancer_class: text(service, "/spec/loadBalancerClass").to_owned(),
            other_balancer: service
                .field(["metadata", "annotations", OTHER_LOAD_BALANCER])
                .as_str()
                .map(str::to_owned),
            has_announcer: map(service, "/metadata/annotations").contains_key(ANNOUNCED_BY),
            is_node_port: kind == "NodePort",
            is_exposed,
            is_optional: text(service, "/spec/clusterIP") == "None" || is_owned,
            is_ignored: is_ignored(service),
            is_internally_local: text(service, "/spec/internalTrafficPolicy") == "Local",
            is_externally_local: text(service, "/spec/externalTrafficPolicy") == "Local",
            edited: last_edit(service),
            pods: Vec::new(),
            workloads: Vec::new(),
        }
    }

    pub fn add_slice(&mut self, slice: &Value) {
        let ready = list(slice, "/endpoints")
            .iter()
            .filter(|endpoint| at(endpoint, "/conditions/ready") != Some(&Value::Bool(false)))
            .filter_map(|endpoint| text(endpoint, "/addresses/0").parse().ok());

        let targets: BTreeMap<_, _> = list(slice, "/ports")
            .iter()
            .map(|target| ((text(target, "/name"), protocol_of(target)), target))
            .collect();

        for port in &mut self.ports {
            let target = targets.get(&(port.name.as_str(), port.protocol.clone()));
            if let Some(number) =
                target.and_then(|target| u16::try_from(integer(target, "/port")).ok())
            {
                port.endpoints.extend(
                    ready
                        .clone()
                        .map(|address| SocketAddr::new(address, number)),
                );
            }
        }
    }

    /// The API and DNS, which the nodes serve and check themselves.
    pub fn is_built_in(&self) -> bool {
        let name = (self.name.namespace.as_str(), self.name.name.as_str());
        matches!(
            name,
            ("default", "kubernetes") | ("kube-system", "kube-dns")
        ) || self.balancer_class == API_ADDRESS_CLASS
    }

    /// Whether somebody probably needs it.
    pub fn is_needed(&self) -> bool {
        !self.is_optional || self.ports.iter().any(|port| port.is_backend)
    }

    pub fn ready_pods(&self) -> impl Iterator<Item = &Arc<Pod>> {
        self.pods.iter().filter(|pod| pod.is_ready)
    }

    /// Its workloads want no pods now.
    pub fn is_scaled_to_zero(&self) -> bool {
        self.pods.is_empty()
            && !self.workloads.is_empty()
            && !self.workloads.iter().any(|workload| workload.wants_pods)
    }

    /// It has no ready pod, for which its workload answers.
    pub fn waits_for_pods(&self) -> bool {
        let expects_pods =
            !self.pods.is_empty() || self.workloads.iter().any(|workload| workload.wants_pods);
        expects_pods && self.ready_pods().next().is_none()
    }

    /// Whether a container has started after `time`, which makes the failures until then stale.
    pub fn has_started_since(&self, time: i64) -> bool {
        self.pods.iter().any(|pod| pod.started > time)
    }

    pub fn workload_names(&self) -> BTreeSet<ObjectName> {
        let of_pods = self.pods.iter().map(|pod| &pod.workload);
        of_pods
            .chain(self.workloads.iter().map(|workload| &workload.name))
            .cloned()
            .collect()
    }

    pub fn command(&self, arguments: &str) -> String {
        format!("coracle -n {} {arguments}", self.name.namespace)
    }
}

impl Port {
    /// `reference`: a number or name, as an Ingress has it.
    pub fn is_named_by(&self, reference: &str) -> bool {
        self.protocol == "tcp" && (self.name == reference || reference.parse() == Ok(self.number))
    }
}

impl std::fmt::Display for Port {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}
