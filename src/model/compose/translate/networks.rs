//! The networks of a workload, its names in them, and their isolation.

use super::ports::Port;
use super::setting::Setting;
use super::workloads::Workload;
use super::{Context, add, keys, security};
use crate::names::object_name;
use coracle_object::json_fields::FieldsMut;
use coracle_records::annotations::ingress;
use coracle_records::compose::{ALIASES, PROJECT, PodOptions};
use coracle_records::compose_network::{Membership, Memberships, NETWORKS, SharedNetwork};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The DNS server's limit for one Service.
const ALIASES_MAX: usize = 64;
/// The options of Docker's bridge that hold for every network here, each with its value.
const BRIDGE_OPTIONS: [(&str, &str); 5] = [
    ("enable_icc", "true"),
    ("enable_ip_masquerade", "true"),
    ("gateway_mode_ipv4", "nat"),
    ("gateway_mode_ipv6", "nat"),
    ("host_binding_ipv4", "0.0.0.0"),
];

struct Network {
    /// In the file.
    key: String,
    /// The label of the pods in the network.
    label: String,
    /// Other projects can join it.
    is_shared: bool,
    is_internal: bool,
    has_ipv6: bool,
}

impl Network {
    fn named(name: &str) -> Network {
        Network {
            key: String::new(),
            label: format!("compose-network/{}", object_name(name)),
            is_shared: false,
            is_internal: false,
            has_ipv6: false,
        }
    }

    fn defined_by(definition: &Setting) -> Network {
        keys::check(definition, "networks.*");
        if !matches!(definition.get("driver").text(), "" | "bridge" | "overlay") {
            definition.get("driver").refuse(
                "only bridge and overlay are supported; use `ports` or `network_mode: host`",
            );
        }
        if definition.get("enable_ipv4").is_false() {
            let ipv4 = definition.get("enable_ipv4");
            ipv4.refuse("every pod has an IPv4 address; remove this key");
        }
        let options = definition.get("driver_opts").children();
        options.iter().for_each(check_driver_option);

        let external = definition.get("external");
        let name = definition.get("name").text();
        let default_name = format!("{}_{}", definition.project().name, definition.key());
        Network {
            key: definition.key().to_owned(),
            is_shared: external.is_set() || name != default_name,
            is_internal: definition.get("internal").is_set(),
            has_ipv6: definition.get("enable_ipv6").is_set(),
            ..Network::named(name)
        }
    }

    fn peer(&self) -> Value {
        let mut peer = json!({"podSelector": {"matchLabels": {&self.label: "true"}}});
        if self.is_shared {
            peer.set(
                ["namespaceSelector", "matchExpressions"],
                json!([{"key": PROJECT, "operator": "Exists"}]),
            );
        }
        peer
    }
}

fn check_driver_option(option: &Setting) {
    let name = option
        .key()
        .trim_start_matches("com.docker.network.bridge.");
    if name == "host_binding_ipv4" && option.text() != "0.0.0.0" {
        option.refuse("remove it, and write the address before each port, as in 127.0.0.1:8080:80");
    } else if name == "com.docker.network.driver.mtu" {
        option.warn("has no effect; the node fits the MTU of its pods to its own link");
    } else if !BRIDGE_OPTIONS.contains(&(name, option.text())) {
        option.refuse(
            "a network has no bridge of its own; remove it, and isolate services with `internal` or separate networks",
        );
    }
}

pub fn set_options(context: &Context, workload: &Workload, options: &mut PodOptions) {
    options.has_no_network = workload.owner.get("network_mode").text() == "none";
    if let Some(owner) = workload.joined() {
        let shares_ipc = security::shares_ipc(workload);
        options.shared_network = Some(SharedNetwork { owner, shares_ipc });
        return;
    }

    options.subnet_addresses = context.addresses.of_service(&workload.name).collect();
    options.needs_ipv6 = networks(workload).iter().any(|network| network.has_ipv6);
}

fn networks(workload: &Workload) -> Vec<Network> {
    let mode = workload.service.get("network_mode");
    match mode.text() {
        // An unset variable in `network_mode` leaves the model without either key.
        "" if !workload.service.get("networks").is_set() => {
            let default = mode.definition("networks", "default");
            if default.is_set() {
                vec![Network::defined_by(&default)]
            } else {
                vec![Network::named(&format!("{}_default", mode.project().name))]
            }
        }
        "" => {
            let entries = workload.service.get("networks").children();
            entries
                .iter()
                .map(|entry| Network::defined_by(&entry.definition("networks", entry.key())))
                .collect()
        }
        "bridge" | "default" => vec![Network::named("bridge")],
        "host" | "none" => Vec::new(),
        // The owner has the networks. A missing one is already refused.
        other if other.contains(':') => Vec::new(),
        other => {
            mode.refuse(format!("list {other} under `networks` instead"));
            Vec::new()
        }
    }
}

/// Whether the workload has a network that is not internal. Docker publishes ports only through such a one.
pub fn has_gateway(workload: &Workload) -> bool {
    networks(workload)
        .iter()
        .any(|network| !network.is_internal)
}

pub fn labels(workload: &Workload) -> Vec<String> {
    networks(workload)
        .into_iter()
        .map(|network| network.label)
        .collect()
}

/// The workload's headless Service and its NetworkPolicy.
pub fn objects(context: &Context, workload: &Workload, ports: &[Port]) -> Vec<Value> {
    let labels = workload.service.get("labels");
    let is_for_proxy =
        |label: &Setting| label.key().starts_with("traefik.") || label.key().starts_with("caddy");
    if labels.children().iter().any(is_for_proxy) {
        labels.warn(
            "no proxy reads these labels, so they route and protect nothing; write an Ingress",
        );
    }
    if !workload.owns_network() {
        return Vec::new();
    }

    let mut service = workload.object("v1", "Service", &workload.name);
    service.set("spec", json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": workload.selector()}));
    service.set(
        ["metadata", "annotations", NETWORKS],
        json!(memberships(context, workload)).to_string(),
    );
    let aliases = aliases(context, workload);
    if !aliases.is_empty() {
        service.set(["metadata", "annotations", ALIASES], aliases.join(","));
    }

    if workload.uses_host_network() {
        vec![service]
    } else {
        vec![service, policy(workload, ports)]
    }
}

/// Those for whom Docker resolves a name.
enum Scope {
    AllNetworks,
    /// The members of the network with this label.
    Network(String),
    /// The service that has the link.
    Link,
}

struct Name<'a> {
    text: String,
    origin: Setting<'a>,
    scope: Scope,
}

/// All names that lead to `workload`.
fn names<'a>(workload: &Workload<'a>, workloads: &[Workload<'a>]) -> Vec<Name<'a>> {
    let mut names = Vec::new();
    let mut insert = |origin: &Setting<'a>, text: &str, scope: Scope| {
        names.push(Name {
            text: text.trim_end_matches('.').to_lowercase(),
            origin: origin.clone(),
            scope,
        });
    };

    for service in &workload.network_users {
        insert(service, service.key(), Scope::AllNetworks);
        let container_name = service.get("container_name");
        if !container_name.is_set() {
            let name = format!("{}-{}-1", service.project().name, service.key());
            insert(service, &name, Scope::AllNetworks);
        }
        for name in [container_name, service.get("hostname")] {
            insert(&name, name.text(), Scope::AllNetworks);
        }
        for entry in service.get("networks").children() {
            let network = Network::defined_by(&entry.definition("networks", entry.key()));
            for alias in entry.get("aliases").children() {
                insert(&alias, alias.text(), Scope::Network(network.label.clone()));
            }
        }
    }

    for client in workloads.iter().map(|other| &other.service) {
        for link in client.get("links").children() {
            let (target, alias) = link
                .text()
                .split_once(':')
                .unwrap_or((link.text(), link.text()));
            if workload.answers_for(target) {
                insert(&link, alias, Scope::Link);
            }
        }
    }

    names.retain(|name| !name.text.is_empty());
    names
}

/// What the DNS server needs to answer each service by its own networks.
fn memberships(context: &Context, workload: &Workload) -> Memberships {
    let mut memberships = Memberships::default();
    for client in &workload.network_users {
        for link in client.get("links").children() {
            let (target, alias) = link
                .text()
                .split_once(':')
                .unwrap_or((link.text(), link.text()));
            if let Some(other) = context
                .workloads
                .iter()
                .find(|other| other.answers_for(target))
            {
                memberships
                    .links
                    .insert(alias.to_lowercase(), other.name.clone());
            }
        }
    }
    // Docker has no names on its default bridge, so any answer will do.
    if workload.owner.get("network_mode").is_set() {
        return memberships;
    }

    let names = names(workload, context.workloads);
    for network in networks(workload) {
        let own = names.iter().filter(|name| match &name.scope {
            Scope::AllNetworks => true,
            Scope::Network(label) => *label == network.label,
            Scope::Link => false,
        });
        let in_subnet = context.addresses.get(&workload.name, &network.key);
        let membership = Membership {
            is_shared: network.is_shared,
            is_internal: network.is_internal,
            names: own
                .map(|name| name.text.clone())
                .chain([workload.name.clone()])
                .collect(),
            has_subnet: in_subnet.is_some(),
            address: in_subnet.filter(|own| own.is_fixed).map(|own| own.address),
        };
        memberships.networks.insert(network.label, membership);
    }
    memberships
}

fn aliases(context: &Context, workload: &Workload) -> Vec<String> {
    let mut aliases = BTreeSet::new();
    for Name { text, origin, .. } in names(workload, context.workloads) {
        if !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        {
            origin.warn(format!("{text:?} is no DNS name, and does not resolve"));
        } else if !context
            .workloads
            .iter()
            .any(|other| other.owns_network() && other.name == text)
        {
            aliases.insert(text);
        }
    }

    if aliases.len() > ALIASES_MAX {
        workload.owner.refuse(format!(
            "has more than {ALIASES_MAX} names; remove some aliases"
        ));
    }
    aliases.into_iter().collect()
}

/// A rule with an empty list allows everything, so such a rule is left out.
fn policy(workload: &Workload, ports: &[Port]) -> Value {
    let networks = networks(workload);
    let mut peers: Vec<Value> = networks.iter().map(Network::peer).collect();
    let mut spec =
        json!({"podSelector": {"matchLabels": workload.selector()}, "policyTypes": ["Ingress"]});

    if !has_gateway(workload) {
        add(spec.field_mut("policyTypes"), json!("Egress"));
        if !peers.is_empty() {
            spec.set("egress", json!([{"to": peers}]));
        }
    }

    if !peers.is_empty() {
        // Ingresses and pods that the user adds to the namespace reach the project.
        peers.push(json!({"podSelector": {"matchExpressions": [{"key": PROJECT, "operator": "DoesNotExist"}]}}));
        peers.push(json!({
            "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": ingress::NAMESPACE}},
            "podSelector": {"matchLabels": {ingress::NAME_LABEL: ingress::SERVICE}},
        }));
        add(spec.field_mut("ingress"), json!({"from": peers}));
    }

    let public = ports.iter().filter(|port| port.is_public());
    let open: Vec<Value> = public
        .map(|port| json!({"protocol": port.protocol, "port": port.target}))
        .collect();
    if !open.is_empty() {
        add(spec.field_mut("ingress"), json!({"ports": open}));
    }

    let mut policy = workload.object("networking.k8s.io/v1", "NetworkPolicy", &workload.name);
    policy.set("spec", spec);
    policy
}
