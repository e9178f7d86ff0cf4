//! Names, name resolution and the isolation of networks.

use super::groups::Group;
use super::ports::Port;
use super::setting::Setting;
use super::{Context, add, add_all, keys};
use crate::names::object_name;
use coracle_object::json_fields::FieldsMut;
use coracle_object::names::{check_label, check_subdomain};
use coracle_records::annotations::ingress;
use coracle_records::compose::{ALIASES, PROJECT, PodOptions};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The DNS server's limit for one Service.
const ALIASES_MAX: usize = 64;
/// Linux's `HOST_NAME_MAX`.
const HOSTNAME_BYTES_MAX: usize = 64;
/// The C library's limit.
const NAMESERVERS_MAX: usize = 3;

struct Network {
    /// The label of the pods in the network.
    label: String,
    /// Other projects can join it.
    is_shared: bool,
    is_internal: bool,
}

impl Network {
    fn named(name: &str) -> Network {
        Network {
            label: format!("compose-network/{}", object_name(name)),
            is_shared: false,
            is_internal: false,
        }
    }

    fn defined_by(definition: &Setting) -> Network {
        keys::check(definition, "networks.*");
        if !matches!(definition.get("driver").text(), "" | "bridge" | "overlay") {
            definition.get("driver").refuse(
                "only bridge and overlay are supported; use `ports` or `network_mode: host`",
            );
        }
        let external = definition.get("external");
        if external.is_set() {
            external.warn(
                "services of other projects are named SERVICE.PROJECT, and their files must \
                 also declare the network as external or give it a `name` of its own",
            );
        }

        let name = definition.get("name").text();
        let default_name = format!("{}_{}", definition.project().name, definition.key());
        Network {
            is_shared: external.is_set() || name != default_name,
            is_internal: definition.get("internal").is_set(),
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

fn networks(group: &Group) -> Vec<Network> {
    let mode = group.owner.get("network_mode");
    match mode.text() {
        // An unset variable in `network_mode` leaves the model without either key.
        "" if !group.owner.get("networks").is_set() => {
            let default = mode.definition("networks", "default");
            if default.is_set() {
                vec![Network::defined_by(&default)]
            } else {
                vec![Network::named(&format!("{}_default", mode.project().name))]
            }
        }
        "" => {
            let entries = group.owner.get("networks").children();
            entries
                .iter()
                .map(|entry| Network::defined_by(&entry.definition("networks", entry.key())))
                .collect()
        }
        "bridge" | "default" => vec![Network::named("bridge")],
        "host" | "none" => Vec::new(),
        // A missing service is already refused.
        other if other.contains(':') => Vec::new(),
        other => {
            mode.refuse(format!("list {other} under `networks` instead"));
            Vec::new()
        }
    }
}

/// Whether the group has a network that is not internal. Docker publishes ports only through such a one.
pub fn has_gateway(group: &Group) -> bool {
    networks(group).iter().any(|network| !network.is_internal)
}

pub fn labels(group: &Group) -> Vec<String> {
    networks(group)
        .into_iter()
        .map(|network| network.label)
        .collect()
}

/// The group's headless Service and its NetworkPolicy.
pub fn objects(context: &Context, group: &Group, ports: &[Port]) -> Vec<Value> {
    for labels in group.services.iter().map(|service| service.get("labels")) {
        let is_for_proxy = |label: &Setting| {
            label.key().starts_with("traefik.") || label.key().starts_with("caddy")
        };
        if labels.children().iter().any(is_for_proxy) {
            labels.warn(
                "no proxy reads these labels, so they route and protect nothing; write an Ingress",
            );
        }
    }

    let mut service = group.object("v1", "Service", &group.name);
    service.set("spec", json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": group.selector()}));
    let aliases = aliases(context, group);
    if !aliases.is_empty() {
        service.set(["metadata", "annotations", ALIASES], aliases.join(","));
    }

    if group.uses_host_network() {
        vec![service]
    } else {
        vec![service, policy(group, ports)]
    }
}

/// Those for whom Docker resolves a name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// The members of the network with this label.
    Network(String),
    /// The service that has the link.
    Client(String),
}

struct Name<'a> {
    text: String,
    origin: Setting<'a>,
    scopes: Vec<Scope>,
}

/// All names that lead to `group`.
fn names<'a>(group: &Group<'a>, groups: &[Group<'a>]) -> Vec<Name<'a>> {
    let mut names = Vec::new();
    let mut insert = |origin: &Setting<'a>, text: &str, scopes: &[Scope]| {
        names.push(Name {
            text: text.trim_end_matches('.').to_lowercase(),
            origin: origin.clone(),
            scopes: scopes.to_vec(),
        });
    };

    for service in &group.services {
        // With a `network_mode`, Docker resolves only links to the service.
        let mut scopes = Vec::new();
        if !service.get("network_mode").is_set() {
            scopes.extend(labels(group).into_iter().map(Scope::Network));
        }

        insert(service, service.key(), &scopes);
        let container_name = service.get("container_name");
        if !container_name.is_set() {
            let name = format!("{}-{}-1", service.project().name, service.key());
            insert(service, &name, &scopes);
        }
        for name in [container_name, service.get("hostname")] {
            insert(&name, name.text(), &scopes);
        }
        for entry in service.get("networks").children() {
            let network = Network::defined_by(&entry.definition("networks", entry.key()));
            let scopes = [Scope::Network(network.label)];
            for alias in entry.get("aliases").children() {
                insert(&alias, alias.text(), &scopes);
            }
        }
    }

    for client in groups.iter().flat_map(|other| &other.services) {
        for link in client.get("links").children() {
            let (target, alias) = link
                .text()
                .split_once(':')
                .unwrap_or((link.text(), link.text()));
            if group.has(target) {
                insert(&link, alias, &[Scope::Client(client.key().to_owned())]);
            }
        }
    }

    names.retain(|name| !name.text.is_empty());
    names
}

/// The cluster's DNS gives the whole project one answer, which must be Docker's answer in each [`Scope`].
pub fn refuse_ambiguous_names(groups: &[Group]) {
    let mut uses_by_name: BTreeMap<String, Vec<(&str, Name)>> = BTreeMap::new();
    for group in groups {
        for name in names(group, groups) {
            let uses = uses_by_name.entry(name.text.clone()).or_default();
            uses.push((group.owner.key(), name));
        }
    }

    let listed = |services: &BTreeSet<&str>| Vec::from_iter(services.clone()).join(" and ");
    for (text, uses) in &uses_by_name {
        // A Service's own name wins over aliases.
        let here: BTreeSet<&str> = match groups.iter().find(|group| group.name == *text) {
            Some(group) => [group.owner.key()].into(),
            None => uses.iter().map(|(service, _)| *service).collect(),
        };
        let mut docker: BTreeMap<&Scope, BTreeSet<&str>> = BTreeMap::new();
        for (service, name) in uses {
            for scope in &name.scopes {
                docker.entry(scope).or_default().insert(service);
            }
        }

        for (service, name) in uses
            .iter()
            .filter(|(service, _)| object_name(service) != *text)
        {
            let mut answers = name.scopes.iter().filter_map(|scope| docker.get(scope));
            if let Some(answer) = answers.find(|answer| **answer != here) {
                name.origin.refuse(format!(
                    "{text} would lead to {} in the whole project, but under Docker to {}; \
                     give {service} a name that no other service has, and use that in its clients",
                    listed(&here),
                    listed(answer)
                ));
            }
        }
    }
}

fn aliases(context: &Context, group: &Group) -> Vec<String> {
    let mut aliases = BTreeSet::new();
    for Name { text, origin, .. } in names(group, context.groups) {
        if !text
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        {
            origin.warn(format!("{text:?} is no DNS name, and does not resolve"));
        } else if !context.groups.iter().any(|other| other.name == text) {
            aliases.insert(text);
        }
    }

    if aliases.len() > ALIASES_MAX {
        group.owner.refuse(format!(
            "has more than {ALIASES_MAX} names; remove some aliases"
        ));
    }
    aliases.into_iter().collect()
}

/// A rule with an empty list allows everything, so such a rule is left out.
fn policy(group: &Group, ports: &[Port]) -> Value {
    let networks = networks(group);
    let mut peers: Vec<Value> = networks.iter().map(Network::peer).collect();
    let mut spec =
        json!({"podSelector": {"matchLabels": group.selector()}, "policyTypes": ["Ingress"]});

    if !has_gateway(group) {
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

    let mut policy = group.object("networking.k8s.io/v1", "NetworkPolicy", &group.name);
    policy.set("spec", spec);
    policy
}

/// Sets the host name and the entries of `/etc/hosts`.
pub fn set_hosts(group: &Group, spec: &mut Value, options: &mut PodOptions) {
    set_hostname(group, spec);

    // Server-side apply allows each address only once.
    let mut names_by_address = json!({});
    for entry in group
        .services
        .iter()
        .flat_map(|service| service.get("extra_hosts").children())
    {
        let (name, address) = entry.text().split_once('=').unwrap_or_default();
        let name = name.to_lowercase();
        match address.parse::<IpAddr>() {
            _ if check_subdomain(&name).is_err() => {
                entry.refuse("the name may have only letters, digits, `-` and `.`");
            }
            Ok(address) => match names_by_address.field_mut(&address.to_string()) {
                Value::Array(names) => names.push(name.into()),
                names => *names = json!([name]),
            },
            Err(_) if address == "host-gateway" => options.node_aliases.push(name),
            Err(_) => entry.refuse("needs an IP address or host-gateway"),
        }
    }

    let aliases = names_by_address
        .as_object()
        .into_iter()
        .flatten()
        .map(|(address, names)| {
            let mut alias = json!({"ip": address});
            add_all(
                &mut alias,
                ["hostnames"],
                names.as_array().into_iter().flatten().cloned(),
            );
            alias
        });
    add_all(spec, ["hostAliases"], aliases);
}

fn set_hostname(group: &Group, spec: &mut Value) {
    for service in &group.services {
        let hostname = service.get("hostname");
        if hostname.is_set() && (group.uses_host_network() || service.key() != group.owner.key()) {
            hostname.warn(
                "the service has the host name of the board or service whose network it uses",
            );
        }
    }

    let hostname = group.owner.get("hostname");
    match hostname.text().to_lowercase().as_str() {
        _ if group.uses_host_network() => spec.set("hostNetwork", true),
        "" if group.replicas > 1 => {}
        // Programs such as RabbitMQ name their data after the host, so it must outlast the pod.
        "" => spec.set("hostname", group.name.as_str()),
        name if check_label(name).is_ok() => spec.set("hostname", name),
        name if check_subdomain(name).is_ok() && name.len() <= HOSTNAME_BYTES_MAX => {
            spec.set("hostnameOverride", name);
        }
        name => {
            hostname.warn(format!(
                "is not a valid host name, so the service has the name {}",
                object_name(name)
            ));
            spec.set("hostname", object_name(name));
        }
    }
}

pub fn set_resolver(context: &Context, group: &Group, spec: &mut Value) {
    let entries = |key: &'static str| {
        group
            .services
            .iter()
            .flat_map(move |service| service.get(key).children())
            .filter(Setting::is_set)
    };

    // Docker answers the project's names and forwards the rest; a pod's resolver has only a list.
    let needs_names = !group.uses_host_network()
        && (context.groups.len() > 1 || networks(group).iter().any(|network| network.is_shared));
    for (index, server) in entries("dns").enumerate() {
        if server.text().parse::<IpAddr>().is_err() {
            server.refuse("must be an IP address");
        } else if needs_names {
            server.warn("is not used, because the cluster's DNS must answer the project's names; add a `forward` to coredns-custom");
        } else if index >= NAMESERVERS_MAX {
            server.warn(format!("only the first {NAMESERVERS_MAX} servers are used"));
        } else {
            spec.set("dnsPolicy", "None");
            add(
                spec.field_mut(["dnsConfig", "nameservers"]),
                server.text().into(),
            );
        }
    }

    let domains = entries("dns_search").map(|domain| domain.text().to_lowercase().into());
    add_all(spec, ["dnsConfig", "searches"], domains);
    let options = entries("dns_opt").map(|option| match option.text().split_once(':') {
        Some((name, value)) => json!({"name": name, "value": value}),
        None => json!({"name": option.text()}),
    });
    add_all(spec, ["dnsConfig", "options"], options);
}
