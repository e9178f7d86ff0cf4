//! Decides what one server writes for the Gateways' Services. Pure.
//!
//! A Service stores the target port of each of its ports. Each port has a slice for each address family, in which a server
//! lists itself while it listens. Its readiness there is that in the ingress's own Service.

use super::Wanted;
use crate::service::state::{is_ready, node_of};
use crate::service::write::{SLICES, Write, has_fields};
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::gateway::{
    Assignment, SERVICE_PREFIX, TARGET_PORTS, WantedService, service_name,
};
use coracle_object::json_fields::{Fields, FieldsMut, boolean, integer, list, text};
use coracle_records::annotations::ingress::{
    CHOSEN_ADDRESSES, MANAGER, MANAGER_LABEL, NAME_LABEL, NAMESPACE, SERVICE,
};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// The Gateway that it serves, as `NAMESPACE/NAME`.
/// - On: Service of a Gateway
/// - Set by: A server with the ingress
/// - Section: Names that Coracle sets
const GATEWAY: &str = "coracle.dev/gateway";
/// The generation of that Gateway.
/// - On: Service of a Gateway
/// - Set by: A server with the ingress
/// - Section: Names that Coracle sets
const GENERATION: &str = "coracle.dev/gateway-generation";
const SERVICE_LABEL: &str = "kubernetes.io/service-name";
const SLICE_MANAGER_LABEL: &str = "endpointslice.kubernetes.io/managed-by";

#[derive(Debug)]
pub enum Change {
    /// Applies or deletes a Gateway's Service.
    Service {
        gateway: Name,
        body: Option<Value>,
    },
    Slice(Write),
    DeleteSlice(String),
}

pub fn is_own_service(service: &Value) -> bool {
    text(service, "/metadata/name").starts_with(SERVICE_PREFIX)
        && service.field(["metadata", "labels", MANAGER_LABEL]) == MANAGER
}

/// One of a Gateway's Service, or of the ingress's.
pub fn is_own_slice(slice: &Value) -> bool {
    slice.field(["metadata", "labels", SLICE_MANAGER_LABEL]) == SERVICE
}

/// Our objects in the ingress's namespace.
pub struct Stored<'a> {
    services: &'a BTreeMap<Name, Value>,
    slices: &'a BTreeMap<Name, Value>,
    /// By the Service's name and port. If two have the same, it belongs to the older.
    targets: BTreeMap<(&'a str, u16), u16>,
}

impl<'a> Stored<'a> {
    pub fn new(
        services: &'a BTreeMap<Name, Value>,
        slices: &'a BTreeMap<Name, Value>,
    ) -> Stored<'a> {
        let mut by_age: Vec<&Value> = services.values().collect();
        by_age.sort_by_key(|service| text(service, "/metadata/creationTimestamp"));

        let mut targets = BTreeMap::new();
        let mut taken = BTreeSet::new();
        for service in by_age {
            for port in list(service, "/spec/ports") {
                let number = |field| u16::try_from(integer(port, field)).unwrap_or_default();
                let target = number("/targetPort");
                if TARGET_PORTS.contains(&target) && taken.insert(target) {
                    targets.insert((text(service, "/metadata/name"), number("/port")), target);
                }
            }
        }
        Stored {
            services,
            slices,
            targets,
        }
    }

    fn ingress_slices(&self) -> impl Iterator<Item = &'a Value> {
        self.slices
            .values()
            .filter(|slice| node_of(slice).is_some())
    }

    /// The first server that is ready writes the Services and each status. If none is, all do.
    pub fn is_writer(&self, node: &str) -> bool {
        let ready = self.ingress_slices().filter(|slice| is_ready(slice));
        ready
            .filter_map(node_of)
            .min()
            .is_none_or(|first| first == node)
    }

    pub fn assignments(&self) -> BTreeMap<String, Assignment> {
        let assignment = |name: &str, service: &Value| {
            let addresses = list(service, "/status/loadBalancer/ingress").iter();
            let is_ready = |endpoint| boolean(endpoint, "/conditions/ready");
            let slices = self.slices.values().filter(|slice| {
                slice.field(["metadata", "labels", SERVICE_LABEL]) == name
                    && list(slice, "/endpoints").iter().any(is_ready)
            });
            let number = |slice| {
                text(slice, "/ports/0/name")
                    .strip_prefix("port-")?
                    .parse()
                    .ok()
            };
            Assignment {
                addresses: addresses
                    .filter_map(|entry| text(entry, "/ip").parse().ok())
                    .collect(),
                ready_ports: slices.filter_map(number).collect(),
            }
        };
        let services = self.services.iter();
        services
            .map(|(own, service)| (own.name.clone(), assignment(&own.name, service)))
            .collect()
    }

    /// The ports to serve, by their target ports.
    pub fn sockets(&self, wanted: &Wanted) -> BTreeMap<u16, GatewayPort> {
        let ports = wanted.ports.iter().filter_map(|port| {
            let target = self.targets.get(&(port.service.as_deref()?, port.number))?;
            Some((*target, port.clone()))
        });
        ports.collect()
    }

    pub fn service_changes(&self, wanted: &Wanted) -> Vec<Change> {
        let mut free =
            TARGET_PORTS.filter(|number| !self.targets.values().any(|own| own == number));
        let mut changes = Vec::new();
        let mut names = BTreeSet::new();
        for (gateway, service) in &wanted.services {
            let name = service_name(gateway);
            if let Some(service) = service {
                let port = |number: &u16| {
                    let target = self
                        .targets
                        .get(&(name.as_str(), *number))
                        .copied()
                        .or_else(|| free.next())?;
                    Some(
                        json!({"name": port_name(*number), "port": number, "targetPort": target, "protocol": "TCP"}),
                    )
                };
                let body = service_body(
                    gateway,
                    wanted,
                    service,
                    service.ports.iter().filter_map(port).collect(),
                );
                let stored = self.services.get(&Name::new(NAMESPACE, &name));
                if !stored.is_some_and(|stored| has_fields(stored, &body)) {
                    changes.push(Change::Service {
                        gateway: gateway.clone(),
                        body: Some(body),
                    });
                }
            }
            names.insert(name);
        }

        for (own, service) in self
            .services
            .iter()
            .filter(|(own, _)| !names.contains(&own.name))
        {
            let gateway = service.field(["metadata", "annotations", GATEWAY]).as_str();
            let gateway = gateway.and_then(|text| text.split_once('/'));
            let gateway = gateway.map(|(namespace, name)| Name::new(namespace, name));
            let gateway = gateway.filter(|gateway| service_name(gateway) == own.name);
            changes.extend(gateway.map(|gateway| Change::Service {
                gateway,
                body: None,
            }));
        }
        changes
    }

    /// `listening` are this server's sockets.
    pub fn slice_changes(&self, node: &str, listening: &BTreeSet<SocketAddr>) -> Vec<Change> {
        let families: BTreeSet<&str> = self
            .ingress_slices()
            .map(|slice| text(slice, "/addressType"))
            .collect();
        let mut changes = Vec::new();
        let mut names = BTreeSet::new();
        for ((service, number), target) in &self.targets {
            for family in &families {
                let name = Name::new(
                    NAMESPACE,
                    &format!("{service}-{number}-{}", family.to_lowercase()),
                );
                let stored = self.slices.get(&name);
                let endpoints = self.endpoints(stored, family, *target, node, listening);
                if stored.is_some() || !endpoints.is_empty() {
                    let mut slice = self.slice_body(&name.name, service, family);
                    slice.set(
                        "ports",
                        json!([{"name": port_name(*number), "port": target, "protocol": "TCP"}]),
                    );
                    slice.set("endpoints", endpoints);
                    changes.extend(Write::ensuring(SLICES, stored, slice).map(Change::Slice));
                }
                names.insert(name);
            }
        }

        // Those of a deleted Service go with it. Another server may know a newer port than this one.
        let is_unused = |(name, slice): &(&Name, &Value)| {
            let service = slice.field(["metadata", "labels", SERVICE_LABEL]).as_str();
            !names.contains(name)
                && self
                    .services
                    .contains_key(&Name::new(NAMESPACE, service.unwrap_or_default()))
        };
        let unused = self
            .slices
            .iter()
            .filter(is_unused)
            .filter(|_| self.is_writer(node));
        changes.extend(unused.map(|(own, _)| Change::DeleteSlice(own.name.clone())));
        changes
    }

    fn endpoints(
        &self,
        stored: Option<&Value>,
        family: &str,
        target: u16,
        node: &str,
        listening: &BTreeSet<SocketAddr>,
    ) -> Vec<Value> {
        let stored = stored.filter(|slice| integer(slice, "/ports/0/port") == i64::from(target));
        let listed = stored.map_or(&[][..], |slice| list(slice, "/endpoints"));
        let listens = |endpoint: &&Value| match text(endpoint, "/nodeName") {
            own if own == node => {
                let address = text(endpoint, "/addresses/0").parse();
                address.is_ok_and(|address| listening.contains(&SocketAddr::new(address, target)))
            }
            other => listed
                .iter()
                .any(|endpoint| text(endpoint, "/nodeName") == other),
        };

        let slices = self
            .ingress_slices()
            .filter(|slice| text(slice, "/addressType") == family);
        slices
            .flat_map(|slice| list(slice, "/endpoints"))
            .filter(listens)
            .cloned()
            .collect()
    }

    fn slice_body(&self, name: &str, service: &str, family: &str) -> Value {
        let owner = self.services.get(&Name::new(NAMESPACE, service));
        let uid = owner.map(|owner| text(owner, "/metadata/uid"));
        json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {
                "name": name,
                "labels": {SERVICE_LABEL: service, SLICE_MANAGER_LABEL: SERVICE},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Service", "name": service, "uid": uid}],
            },
            "addressType": family,
        })
    }
}

fn port_name(number: u16) -> String {
    format!("port-{number}")
}

/// A Gateway cannot own an object of another namespace, so its definition does.
fn service_body(
    gateway: &Name,
    wanted: &Wanted,
    service: &WantedService,
    ports: Vec<Value>,
) -> Value {
    let mut labels = service.labels.clone();
    labels.extend(
        [(NAME_LABEL, SERVICE), (MANAGER_LABEL, MANAGER)]
            .map(|(key, value)| (key.to_owned(), value.to_owned())),
    );

    let mut annotations = service.annotations.clone();
    let generation = wanted.generations.get(gateway).copied().unwrap_or_default();
    annotations.insert(GATEWAY.to_owned(), gateway.to_string());
    annotations.insert(GENERATION.to_owned(), generation.to_string());
    if !service.addresses.is_empty() {
        let addresses: Vec<String> = service.addresses.iter().map(ToString::to_string).collect();
        annotations.insert(CHOSEN_ADDRESSES.to_owned(), addresses.join(","));
    }

    let ranges: Vec<String> = service
        .source_ranges
        .iter()
        .map(ToString::to_string)
        .collect();
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {
            "name": service_name(gateway),
            "labels": labels,
            "annotations": annotations,
            "ownerReferences": wanted.owner.as_slice(),
        },
        "spec": {
            "type": "LoadBalancer",
            "ports": ports,
            "loadBalancerSourceRanges": ranges,
            "allocateLoadBalancerNodePorts": false,
            "externalTrafficPolicy": "Local",
            "ipFamilyPolicy": "PreferDualStack",
        },
    })
}
