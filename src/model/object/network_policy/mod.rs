//! A parsed NetworkPolicy. Absent and empty fields, which differ in meaning, are distinguished here.
//! <https://kubernetes.io/docs/reference/kubernetes-api/policy-resources/network-policy-v1/>

pub mod fields;
pub mod ranges;

use crate::json_fields::{list, present, text};
use crate::selector::LabelSelector;
use fields::{Labels, NamespaceFields, PodFields, Protocol};
use ranges::Block;
use serde_json::Value;
use std::collections::BTreeMap;

/// By name.
pub type Namespaces = BTreeMap<String, NamespaceFields>;

#[derive(Debug, Clone, PartialEq)]
pub struct Policy {
    pub namespace: String,
    pub name: String,
    /// Selects the pods that it isolates, in its namespace.
    pub selects: LabelSelector,
    /// Allowed incoming traffic; `None`: the policy does not apply to this direction.
    pub ingress: Option<Vec<Rule>>,
    pub egress: Option<Vec<Rule>>,
}

/// Allows any of `peers` on any of `ports`.
#[derive(Debug, Clone, PartialEq)]
pub struct Rule {
    /// `None`: all peers.
    pub peers: Option<Vec<Peer>>,
    /// `None`: all traffic, including protocols without ports.
    pub ports: Option<Vec<Ports>>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum Peer {
    Pods(PodSelector),
    Block { whole: Block, except: Vec<Block> },
}

/// Selects pods by their labels and namespace.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PodSelector {
    pub home: NamespaceMatch,
    pub pods: LabelSelector,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum NamespaceMatch {
    Named(String),
    Labelled(LabelSelector),
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ports {
    Numbers(Protocol, u16, u16),
    /// The port number that the receiving pod defines for the name.
    Named(Protocol, String),
}

impl Rule {
    /// `has_name` tells whether the receiver gives this port a name.
    pub fn allows_port(
        &self,
        protocol: Protocol,
        number: u16,
        has_name: impl Fn(&str) -> bool,
    ) -> bool {
        let matches = |ports: &Ports| match ports {
            Ports::Numbers(of, first, last) => {
                *of == protocol && (*first..=*last).contains(&number)
            }
            Ports::Named(of, name) => *of == protocol && has_name(name),
        };
        self.ports
            .as_ref()
            .is_none_or(|all| all.iter().any(matches))
    }
}

impl NamespaceMatch {
    /// `None`: it depends on the namespace's labels, which are unknown.
    pub fn matches(&self, namespace: &str, labels: Option<&Labels>) -> Option<bool> {
        match self {
            NamespaceMatch::Named(name) => Some(name == namespace),
            NamespaceMatch::Labelled(any) if any.is_empty() => Some(true),
            NamespaceMatch::Labelled(selector) => labels.map(|labels| selector.matches(labels)),
        }
    }
}

impl PodSelector {
    /// A pod matches only once its namespace's labels are known.
    pub fn matches(&self, pod: &PodFields, namespaces: &Namespaces) -> bool {
        let labels = namespaces.get(&pod.namespace).map(|space| &space.labels);
        self.home.matches(&pod.namespace, labels) == Some(true) && self.pods.matches(&pod.labels)
    }
}

impl Policy {
    /// Parses an object that the API has validated. Invalid fields make the policy select more pods and allow less.
    pub fn parse(object: &Value) -> Policy {
        let namespace = text(object, "/metadata/namespace").to_owned();
        let spec = &object["spec"];
        let types = list(spec, "/policyTypes");
        let is_named = |direction: &str| types.iter().any(|listed| listed == direction);
        let rules = |direction: &str, peers: &str| {
            let rules = list(spec, &format!("/{direction}")).iter();
            rules
                .map(|rule| parse_rule(rule, peers, &namespace))
                .collect()
        };
        // Without `policyTypes`, a policy applies to ingress, and to egress if it has egress rules.
        let (unnamed, has_egress) = (types.is_empty(), !list(spec, "/egress").is_empty());
        Policy {
            ingress: (unnamed || is_named("Ingress")).then(|| rules("ingress", "from")),
            egress: (is_named("Egress") || unnamed && has_egress).then(|| rules("egress", "to")),
            name: text(object, "/metadata/name").to_owned(),
            selects: selector(&spec["podSelector"]).unwrap_or_default(),
            namespace,
        }
    }

    pub fn selects(&self, pod: &PodFields) -> bool {
        self.namespace == pod.namespace && self.selects.matches(&pod.labels)
    }

    /// Rules for both directions.
    pub fn rules(&self) -> impl Iterator<Item = &Rule> {
        self.ingress.iter().chain(&self.egress).flatten()
    }
}

fn selector(value: &Value) -> Option<LabelSelector> {
    LabelSelector::from_json(value).ok()
}

fn parse_rule(rule: &Value, peers: &str, namespace: &str) -> Rule {
    let (peers, ports) = (list(rule, &format!("/{peers}")), list(rule, "/ports"));
    let read = |peer| parse_peer(peer, namespace);
    Rule {
        peers: (!peers.is_empty()).then(|| peers.iter().filter_map(read).collect()),
        ports: (!ports.is_empty()).then(|| ports.iter().filter_map(parse_ports).collect()),
    }
}

fn parse_peer(peer: &Value, namespace: &str) -> Option<Peer> {
    if present(peer, "/ipBlock") {
        let block = &peer["ipBlock"];
        let except = list(block, "/except").iter();
        return Some(Peer::Block {
            whole: Block::parse(text(block, "/cidr"))?,
            except: except
                .map(|excepted| excepted.as_str().and_then(Block::parse))
                .collect::<Option<_>>()?,
        });
    }
    let home = match &peer["namespaceSelector"] {
        Value::Null => NamespaceMatch::Named(namespace.to_owned()),
        labelled => NamespaceMatch::Labelled(selector(labelled)?),
    };
    let pods = selector(&peer["podSelector"])?;
    Some(Peer::Pods(PodSelector { home, pods }))
}

fn parse_ports(port: &Value) -> Option<Ports> {
    let protocol = Protocol::parse(text(port, "/protocol"))?;
    let number = |value: &Value| value.as_u64().and_then(|number| u16::try_from(number).ok());
    Some(match &port["port"] {
        Value::Null => Ports::Numbers(protocol, 0, u16::MAX),
        Value::String(name) => Ports::Named(protocol, name.clone()),
        first => {
            let first = number(first)?;
            let last = match &port["endPort"] {
                Value::Null => first,
                last => number(last)?,
            };
            Ports::Numbers(protocol, first, last)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn read(spec: Value) -> Policy {
        Policy::parse(&json!({"metadata": {"namespace": "n", "name": "p"}, "spec": spec}))
    }

    #[test]
    fn policy_types_select_directions() {
        for (spec, ingress, egress) in [
            (json!({}), true, false),
            (json!({"egress": [{}]}), true, true),
            (json!({"egress": []}), true, false),
            (json!({"policyTypes": ["Egress"]}), false, true),
            (
                json!({"policyTypes": ["Egress"], "ingress": [{}]}),
                false,
                true,
            ),
            (
                json!({"policyTypes": ["Ingress"], "egress": [{}]}),
                true,
                false,
            ),
            (json!({"policyTypes": ["Ingress", "Egress"]}), true, true),
        ] {
            let policy = read(spec.clone());
            let found = (policy.ingress.is_some(), policy.egress.is_some());
            assert_eq!(found, (ingress, egress), "{spec}");
        }
    }

    #[test]
    fn absent_fields_and_empty_selectors_match_all() {
        let rule = |rule: Value| read(json!({"ingress": [rule]})).ingress.unwrap().remove(0);
        let everything = Rule {
            peers: None,
            ports: None,
        };
        assert_eq!(rule(json!({})), everything);
        assert_eq!(rule(json!({"from": [], "ports": []})), everything);
        let namespace = |peer: Value| match rule(json!({"from": [peer]})).peers.unwrap().remove(0) {
            Peer::Pods(selected) => selected.home,
            Peer::Block { .. } => panic!("a block"),
        };
        assert_eq!(
            namespace(json!({"podSelector": {}})),
            NamespaceMatch::Named("n".into())
        );
        let any = NamespaceMatch::Labelled(LabelSelector::default());
        assert_eq!(namespace(json!({"namespaceSelector": {}})), any);
        let ports = rule(
            json!({"ports": [{"protocol": "UDP"}, {"port": 80, "endPort": 90}, {"port": 7}, {"port": "web"}]}),
        );
        assert_eq!(
            ports.ports.unwrap(),
            [
                Ports::Numbers(Protocol::Udp, 0, 65535),
                Ports::Numbers(Protocol::Tcp, 80, 90),
                Ports::Numbers(Protocol::Tcp, 7, 7),
                Ports::Named(Protocol::Tcp, "web".into()),
            ]
        );
    }

    #[test]
    fn invalid_fields_allow_nothing() {
        let policy = read(
            json!({"ingress": [{"from": [{"ipBlock": {"cidr": "x"}}], "ports": [{"port": 70000}]}]}),
        );
        let rule = &policy.ingress.unwrap()[0];
        assert_eq!(rule.peers, Some(Vec::new()));
        assert_eq!(rule.ports, Some(Vec::new()));
    }
}
