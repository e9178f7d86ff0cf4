//! Services of type `LoadBalancer`: allocates their addresses and selects the node that announces each.
//!
//! Addresses come from the cluster's pool (a ConfigMap, see [`POOL`]). Without a pool, Services use the nodes' own
//! addresses, as in k3s. The result is written to `status.loadBalancer` and to the annotation [`ANNOUNCED_BY`], from
//! which nodes know what to announce.
//!
//! Invariants: an address belongs to one Service, or to several that agree to share it; if two got it at once, the older one keeps it.
//! A port of the nodes' addresses stays with the Service that has it in [`HELD_PORTS`], or with the built-in ingress.
//! The announcing node stays the same while it is able, so that connections survive. Services with a `loadBalancerClass` are left to other
//! controllers, and all Services if the pool is `none`.
//! When another load balancer writes a Service's address, this one gives way and stores that in [`OTHER_LOAD_BALANCER`].

mod addresses;
mod announcer;
mod rivals;
mod sharing;
#[cfg(test)]
mod tests;

use super::action::{Action, Plan, Target};
use super::cluster_state::{Change, ClusterState, Diff, Key, ObjectId, key};
use super::endpoints::SERVICE_NAME;
use super::runner::Controller;
use addresses::Allocation;
use coracle_client::recorder;
use coracle_records::annotations::{
    ANNOUNCED_BY, API_ADDRESS_CLASS, OTHER_LOAD_BALANCER, STANDBYS,
};
use coracle_records::held_ports::{HELD_PORTS, IngressPorts, ON_LOOPBACK, Port};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Namespace, Node, Service};
use serde_json::{Value, json};
use std::net::IpAddr;

pub use coracle_object::address_pool::{POOL, POOL_KEY};
pub use rivals::Rivals;

const POD_SECURITY_LEVEL: &str = "pod-security.kubernetes.io/enforce";

pub struct LoadBalancers;

impl Controller for LoadBalancers {
    fn name(&self) -> &'static str {
        "load-balancer-controller"
    }

    fn object(&self, state: &ClusterState, key: &Key) -> ObjectId {
        state.services.identify(key)
    }

    fn affected_keys(&self, state: &ClusterState, change: &Change) -> Vec<Key> {
        match change {
            // Other Services may be waiting for an address or a port that is now free, or follow this one's announcer.
            Change::Service(diff)
                if allocated_addresses(diff.old.as_deref())
                    != allocated_addresses(diff.new.as_deref())
                    || port_claim(diff.old.as_deref()) != port_claim(diff.new.as_deref())
                    || [&diff.old, &diff.new]
                        .into_iter()
                        .flatten()
                        .any(|service| sharing::key(service).is_some()) =>
            {
                let own = diff.key().into_iter();
                own.chain(all_services(state)).collect()
            }
            Change::Service(diff) => diff.key().into_iter().collect(),
            Change::Pool(_) => all_services(state).collect(),
            Change::Node(diff) if has_changed(diff) => all_services(state).collect(),
            Change::Namespace(diff)
                if allows_host_network(diff.old.as_deref())
                    != allows_host_network(diff.new.as_deref()) =>
            {
                all_services(state).collect()
            }
            Change::Slice(diff) => {
                let slices = [&diff.old, &diff.new].into_iter().flatten();
                let names = slices.filter_map(|slice| {
                    let labels = slice.metadata.labels.as_ref()?;
                    let namespace = slice.metadata.namespace.clone()?;
                    Some((namespace, labels.get(SERVICE_NAME)?.clone()))
                });
                let named = names.filter(|key| state.services.get(key).is_some_and(|s| is_ours(s)));
                let named: Vec<Key> = named.collect();
                // Another Service of a Compose project may decide about the announcer.
                let mut services = named.iter().filter_map(|key| state.services.get(key));
                if services.any(|service| announcer::is_published(service)) {
                    return all_services(state).collect();
                }
                named
            }
            _ => Vec::new(),
        }
    }

    fn reconcile(&self, state: &ClusterState, key: &Key, _: Timestamp) -> Plan {
        let Some(service) = state.services.get(key) else {
            return Plan::default();
        };
        if service.metadata.deletion_timestamp.is_some() {
            return Plan::default();
        }
        if is_load_balancer(service)
            && !is_api_address(service)
            && addresses::are_left_to_others(state)
        {
            return Plan::of(
                annotations_patch(state, service, &[], None, None)
                    .into_iter()
                    .collect(),
            );
        }
        if is_left_to_rival(service) {
            let rival = annotation(service, OTHER_LOAD_BALANCER);
            return Plan::of(
                annotations_patch(state, service, &[], None, rival)
                    .into_iter()
                    .collect(),
            );
        }
        if rivals::may_give_way(service)
            && let Some(rival) = state.rivals.of(key)
        {
            return give_way(state, service, rival);
        }

        let mut actions = Vec::new();
        let (addresses, nodes, held_ports) = if is_ours(service) {
            let allocation = addresses::allocate(state, service);
            let Allocation {
                addresses,
                needs_announcer,
                held_ports,
                failure: refusal,
            } = allocation;
            if let Some((reason, why)) = refusal {
                let target = Target::of::<Service>(&service.metadata);
                actions.push(Action::event(&target, recorder::Kind::Warning, reason, why));
            }
            let nodes = needs_announcer.then(|| {
                announcer::choose(
                    state,
                    addresses::first_holder(state, service, &addresses),
                    &addresses,
                )
            });
            (addresses, nodes.unwrap_or_default(), held_ports)
        } else if is_load_balancer(service) {
            return Plan::default();
        } else {
            // The Service is no longer of this type: remove its addresses.
            (Vec::new(), Vec::new(), None)
        };
        actions.extend(annotations_patch(
            state,
            service,
            &nodes,
            held_ports.as_deref(),
            None,
        ));
        actions.extend(status_patch(service, &addresses));

        // Another load balancer may have written its address meanwhile.
        if let Some(Action::Patch {
            resource_version, ..
        }) = actions.first_mut()
        {
            resource_version.clone_from(&service.metadata.resource_version);
        }
        Plan::of(actions)
    }
}

fn is_load_balancer(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    spec.and_then(|s| s.type_.as_deref()) == Some("LoadBalancer")
}

/// Whether the Service has no other load balancer class.
fn is_ours(service: &Service) -> bool {
    let class = service
        .spec
        .as_ref()
        .and_then(|s| s.load_balancer_class.as_deref());
    is_load_balancer(service)
        && class.is_none_or(|class| class.is_empty() || class == API_ADDRESS_CLASS)
}

/// Whether the Service stands for the address of `--api-address`.
fn is_api_address(service: &Service) -> bool {
    service
        .spec
        .as_ref()
        .and_then(|spec| spec.load_balancer_class.as_deref())
        == Some(API_ADDRESS_CLASS)
}

fn all_services(state: &ClusterState) -> impl Iterator<Item = Key> {
    let ours = state.services.iter().filter(|service| is_ours(service));
    ours.map(|service| key(&service.metadata))
}

/// Addresses allocated to a Service.
fn allocated_addresses(service: Option<&Service>) -> Vec<IpAddr> {
    let status = service.and_then(|s| s.status.as_ref()?.load_balancer.as_ref());
    let ingress = status.into_iter().flat_map(|b| b.ingress.iter().flatten());
    ingress
        .filter_map(|ingress| ingress.ip.as_ref()?.parse().ok())
        .collect()
}

/// The ports that a Service asks for, and those that it holds.
fn port_claim(service: Option<&Service>) -> Option<(Vec<Port<'_>>, Option<&str>)> {
    let service = service.filter(|service| is_ours(service))?;
    let wanted = addresses::ports(service).collect();
    Some((wanted, annotation(service, HELD_PORTS)))
}

/// Whether a change of a node may affect its addresses, its ports or its eligibility as announcer.
fn has_changed(diff: &Diff<Node>) -> bool {
    let relevant = |node: &Option<std::sync::Arc<Node>>| {
        node.as_ref().map(|node| {
            (
                announcer::is_eligible(node),
                announcer::is_ready(node),
                announcer::api_address(node).cloned(),
                addresses::node_addresses(node),
                IngressPorts::of_node(node),
            )
        })
    };
    relevant(&diff.old) != relevant(&diff.new)
}

fn annotation<'a>(service: &'a Service, name: &str) -> Option<&'a str> {
    Some(service.metadata.annotations.as_ref()?.get(name)?)
}

fn is_left_to_rival(service: &Service) -> bool {
    is_ours(service)
        && !is_api_address(service)
        && annotation(service, OTHER_LOAD_BALANCER).is_some()
}

fn give_way(state: &ClusterState, service: &Service, rival: &str) -> Plan {
    let target = Target::of::<Service>(&service.metadata);
    let message = format!(
        "Another load balancer ({rival}) manages the address, so the built-in one gives way"
    );
    let event = Action::event(
        &target,
        recorder::Kind::Normal,
        "OtherLoadBalancer",
        message,
    );
    let patch = annotations_patch(state, service, &[], None, Some(rival));
    Plan::of(patch.into_iter().chain([event]).collect())
}

fn allows_host_network(namespace: Option<&Namespace>) -> bool {
    namespace.is_some_and(|namespace| {
        let labels = namespace.metadata.labels.as_ref();
        let level = labels.and_then(|labels| labels.get(POD_SECURITY_LEVEL));
        level.is_none_or(|level| level == "privileged")
    })
}

/// A host's program that is down leaves its loopback port free, and its clients would send their passwords there. Compose's
/// Services have this rule in an annotation of their own.
fn may_use_loopback(state: &ClusterState, service: &Service) -> bool {
    let name = service.metadata.namespace.clone().unwrap_or_default();
    let namespace = state.namespaces.get(&(String::new(), name));
    !announcer::is_published(service) && allows_host_network(namespace.map(|found| &**found))
}

/// `nodes` are the announcer and its standbys.
fn annotations_patch(
    state: &ClusterState,
    service: &Service,
    nodes: &[String],
    held_ports: Option<&str>,
    rival: Option<&str>,
) -> Option<Action> {
    let standbys = nodes
        .get(1..)
        .filter(|rest| !rest.is_empty())
        .map(|rest| rest.join(","));
    let is_on_loopback = held_ports.is_some() && may_use_loopback(state, service);
    let desired = [
        (ANNOUNCED_BY, nodes.first().map(String::as_str)),
        (STANDBYS, standbys.as_deref()),
        (HELD_PORTS, held_ports),
        (ON_LOOPBACK, is_on_loopback.then_some("true")),
        (OTHER_LOAD_BALANCER, rival),
    ];

    let differs = desired
        .iter()
        .any(|(name, value)| annotation(service, name) != *value);
    differs.then(|| Action::Patch {
        target: Target::of::<Service>(&service.metadata),
        subresource: None,
        resource_version: None,
        patch: json!({"metadata": {"annotations": Value::from_iter(desired)}}),
    })
}

fn status_patch(service: &Service, addresses: &[IpAddr]) -> Option<Action> {
    let ingress = || -> Value {
        let each = addresses
            .iter()
            .map(|ip| json!({"ip": ip, "ipMode": "VIP"}));
        if addresses.is_empty() {
            Value::Null
        } else {
            each.collect()
        }
    };
    (allocated_addresses(Some(service)) != addresses).then(|| Action::Patch {
        target: Target::of::<Service>(&service.metadata),
        subresource: Some("status"),
        resource_version: None,
        patch: json!({"status": {"loadBalancer": {"ingress": ingress()}}}),
    })
}
