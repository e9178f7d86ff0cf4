//! Compiles policies, pods and namespaces into the rules of one node. Pure.
//!
//! Only policies that select a pod of this node produce rules. Their peers may be on any node.

use super::built_in_ingress::{self, Listener};
use super::rules::{Chain, Direction, Elements, PeerMatch, PortMatch, Rules, Set, Step, name_of};
use coracle_object::ip_family::IpFamily;
use coracle_object::network_policy::fields::{PodFields, Protocol};
use coracle_object::network_policy::ranges::Ranges;
use coracle_object::network_policy::{
    NamespaceMatch, Namespaces, Peer, PodSelector, Policy, Ports, Rule,
};
use coracle_object::vni;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Policies that isolate a pod in `own`.
pub fn relevant<'a>(
    policies: impl IntoIterator<Item = &'a Policy>,
    own: &[&PodFields],
) -> Vec<&'a Policy> {
    let policies = policies.into_iter();
    policies
        .filter(|policy| own.iter().any(|pod| policy.selects(pod)))
        .collect()
}

/// Whether the rules for the pods in `own` depend on pods of other nodes.
pub fn needs_others(policies: &[&Policy], own: &[&PodFields], namespaces: &Namespaces) -> bool {
    let rules = policies.iter().flat_map(|policy| policy.rules());
    let mut peers = rules.flat_map(|rule| rule.peers.iter().flatten());
    // In egress rules, the receiving pod defines the number of a named port.
    let egress = policies.iter().flat_map(|policy| &policy.egress).flatten();
    let mut ports = egress.flat_map(|rule| rule.ports.iter().flatten());
    peers.any(|peer| matches!(peer, Peer::Pods(_)))
        || ports.any(|port| matches!(port, Ports::Named(..)))
        || own
            .iter()
            .any(|pod| vni_of(pod, namespaces) != vni::DEFAULT)
}

/// Number of the pod's virtual network.
pub fn vni_of(pod: &PodFields, namespaces: &Namespaces) -> u32 {
    let space = namespaces.get(&pod.namespace);
    space.map_or(vni::DEFAULT, |space| space.vni)
}

/// Builds the rules of a node with the pods `own`; `others` are the pods of other nodes.
pub fn compile(
    policies: &[&Policy],
    own: &[&PodFields],
    others: &[&PodFields],
    ingress: &[Listener],
    namespaces: &Namespaces,
) -> Rules {
    let mut pods: BTreeMap<&str, Vec<&PodFields>> = BTreeMap::new();
    for pod in own.iter().chain(others) {
        pods.entry(&pod.namespace).or_default().push(pod);
    }
    let mut work = Compiler {
        own,
        pods,
        ingress,
        namespaces,
        families: BTreeSet::new(),
        rules: Rules::default(),
    };
    let mut isolated = Vec::new();
    for pod in own {
        let vni = vni_of(pod, namespaces);
        for direction in Direction::BOTH {
            let judges: Vec<&Policy> = policies
                .iter()
                .filter(|policy| rules_of(policy, direction).is_some() && policy.selects(pod))
                .copied()
                .collect();
            // Pods of the common network without policies need no chain: the chains of the other networks' pods reject
            // them.
            if !judges.is_empty() || vni != vni::DEFAULT {
                let families = pod.addresses.iter().copied().map(IpFamily::of);
                work.families.extend(families);
                isolated.push((direction, *pod, judges, vni));
            }
        }
    }
    for (direction, pod, judges, vni) in isolated {
        let chain = work.pod_chain(direction, &judges, vni);
        for address in &pod.addresses {
            let key = (direction, *address);
            work.rules.pod_chains.insert(key, chain.clone());
        }
    }
    work.rules
}

fn rules_of(policy: &Policy, direction: Direction) -> Option<&Vec<Rule>> {
    match direction {
        Direction::Ingress => policy.ingress.as_ref(),
        Direction::Egress => policy.egress.as_ref(),
    }
}

struct Compiler<'a> {
    own: &'a [&'a PodFields],
    /// All pods by namespace.
    pods: BTreeMap<&'a str, Vec<&'a PodFields>>,
    ingress: &'a [Listener],
    namespaces: &'a Namespaces,
    /// Address families of isolated pods on this node. Rules for the other family would never match.
    families: BTreeSet<IpFamily>,
    rules: Rules,
}

impl Compiler<'_> {
    /// Returns the chain for pods of one virtual network that exactly these policies isolate.
    fn pod_chain(&mut self, direction: Direction, judges: &[&Policy], vni: u32) -> String {
        let names: Vec<_> = judges
            .iter()
            .map(|judge| (&judge.namespace, &judge.name))
            .collect();
        let chain = name_of(&format!("pod-{}", direction.prefix()), &(vni, &names));
        if self.rules.chains.contains_key(&chain) {
            return chain;
        }
        let mut steps = self.reject_other_networks(vni);
        for policy in judges {
            steps.push(Step::Jump(self.policy_chain(direction, policy)));
        }
        if !judges.is_empty() {
            steps.push(Step::Drop(PeerMatch::Any));
        }
        self.rules
            .chains
            .insert(chain.clone(), Chain { direction, steps });
        chain
    }

    /// Rejects pods of other virtual networks, regardless of policies. Nodes and external hosts belong to no network.
    fn reject_other_networks(&mut self, vni: u32) -> Vec<Step> {
        if vni == vni::DEFAULT {
            return Vec::new();
        }
        let mut steps = Vec::new();
        for family in self.families.clone() {
            let name = name_of("apart", &(family, vni));
            let pods = self.pods.values().flatten().copied();
            let strangers = pods.filter(|pod| vni_of(pod, self.namespaces) != vni);
            let elements = Elements::Addresses(addresses(family, strangers));
            let set = Set { family, elements };
            self.rules.sets.insert(name.clone(), set);
            steps.push(Step::Drop(PeerMatch::Set(family, name)));
        }
        steps
    }

    /// Returns the chain with what one policy allows.
    fn policy_chain(&mut self, direction: Direction, policy: &Policy) -> String {
        let chain = name_of(direction.prefix(), &(&policy.namespace, &policy.name));
        if self.rules.chains.contains_key(&chain) {
            return chain;
        }
        let mut steps = Vec::new();
        for rule in rules_of(policy, direction).into_iter().flatten() {
            let whats = self.port_matches(direction, rule, &policy.namespace);
            let mut whos = self.peer_matches(rule);
            if !self.ingress.is_empty() && built_in_ingress::is_selected(rule, self.namespaces) {
                for family in self.families.clone() {
                    match direction {
                        Direction::Ingress => whos.push(self.ingress_as_source(family)),
                        Direction::Egress => steps.push(self.ingress_as_destination(family, rule)),
                    }
                }
            }

            for who in &whos {
                let fits = |port: &&PortMatch| match (who, port) {
                    (
                        PeerMatch::Set(one, _)
                        | PeerMatch::Tagged(one, _)
                        | PeerMatch::Ranges(one, _),
                        PortMatch::Named(other, _),
                    ) => one == other,
                    _ => true,
                };
                let allow = |what: &PortMatch| Step::Allow(who.clone(), what.clone());
                steps.extend(whats.iter().filter(fits).map(allow));
            }
            if direction == Direction::Egress {
                steps.extend(self.named_peer_ports(rule));
            }
        }
        self.rules
            .chains
            .insert(chain.clone(), Chain { direction, steps });
        chain
    }

    fn listeners(&self, family: IpFamily) -> impl Iterator<Item = &Listener> {
        self.ingress
            .iter()
            .filter(move |listener| IpFamily::of(listener.address) == family)
    }

    fn ingress_as_source(&mut self, family: IpFamily) -> PeerMatch {
        let servers = self.listeners(family).map(|listener| listener.address);
        let elements = Elements::Addresses(servers.collect());

        let name = name_of("ingress", &family);
        self.rules
            .sets
            .insert(name.clone(), Set { family, elements });
        PeerMatch::Tagged(family, name)
    }

    /// Allows only the ingress's own ports, because the server's other programs have the same address.
    fn ingress_as_destination(&mut self, family: IpFamily, rule: &Rule) -> Step {
        let allowed = self
            .listeners(family)
            .filter(|listener| listener.is_allowed_by(rule));
        let ports = allowed.map(|listener| (listener.address, Protocol::Tcp, listener.port));
        let elements = Elements::Ports(ports.collect());

        let name = name_of("ingress", &(family, &rule.ports));
        self.rules
            .sets
            .insert(name.clone(), Set { family, elements });
        Step::Allow(PeerMatch::Any, PortMatch::Named(family, name))
    }

    fn peer_matches(&mut self, rule: &Rule) -> Vec<PeerMatch> {
        let Some(peers) = &rule.peers else {
            return vec![PeerMatch::Any];
        };
        let mut whos = Vec::new();
        for family in self.families.clone() {
            let mut ranges = Ranges::none(family);
            for peer in peers {
                match peer {
                    Peer::Pods(selected) => {
                        whos.push(PeerMatch::Set(family, self.address_set(family, selected)));
                    }
                    Peer::Block {
                        whole: block,
                        except,
                    } if block.family == family => {
                        ranges.add(Ranges::without(*block, except));
                    }
                    Peer::Block { .. } => {}
                }
            }
            if !ranges.is_empty() {
                whos.push(PeerMatch::Ranges(family, ranges));
            }
        }
        whos
    }

    /// Returns the set with the addresses of the selected pods.
    fn address_set(&mut self, family: IpFamily, selected: &PodSelector) -> String {
        let name = name_of("pods", &(family, selected));
        if !self.rules.sets.contains_key(&name) {
            let elements = Elements::Addresses(addresses(family, self.selected(selected)));
            self.rules
                .sets
                .insert(name.clone(), Set { family, elements });
        }
        name
    }

    fn selected<'s>(&'s self, selected: &'s PodSelector) -> impl Iterator<Item = &'s PodFields> {
        let only = match &selected.home {
            NamespaceMatch::Named(name) => Some(name.as_str()),
            NamespaceMatch::Labelled(_) => None,
        };
        let spaces = self.pods.iter();
        spaces
            .filter(move |(space, _)| only.is_none_or(|only| only == **space))
            .flat_map(|(_, pods)| pods.iter().copied())
            .filter(|pod| selected.matches(pod, self.namespaces))
    }

    /// Ports that a rule allows by number, and named ports that this node's pods define.
    fn port_matches(
        &mut self,
        direction: Direction,
        rule: &Rule,
        namespace: &str,
    ) -> Vec<PortMatch> {
        let Some(ports) = &rule.ports else {
            return vec![PortMatch::Anything];
        };
        let mut whats = Vec::new();
        for protocol in Protocol::ALL {
            let numbers = ports.iter().filter_map(|port| match port {
                Ports::Numbers(of, first, last) if *of == protocol => Some((*first, *last)),
                _ => None,
            });
            match merged(numbers.collect()).as_slice() {
                [] => {}
                [(0, u16::MAX)] => whats.push(PortMatch::Protocol(protocol)),
                ranges => whats.push(PortMatch::Ports(protocol, ranges.to_vec())),
            }
        }
        if direction == Direction::Ingress {
            for (protocol, name) in names(ports) {
                for family in self.families.clone() {
                    let set = name_of("ports", &(family, namespace, protocol, name));
                    let here = self.own.iter().copied();
                    let here = here.filter(|pod| pod.namespace == namespace);
                    let elements = named_ports(here, family, protocol, name, |_, _| true);
                    self.rules
                        .sets
                        .insert(set.clone(), Set { family, elements });
                    whats.push(PortMatch::Named(family, set));
                }
            }
        }
        whats
    }

    /// Steps for named ports of egress peers: each pod has its own number for the name.
    fn named_peer_ports(&mut self, rule: &Rule) -> Vec<Step> {
        let mut steps = Vec::new();
        for (protocol, name) in rule.ports.iter().flat_map(|ports| names(ports)) {
            for family in self.families.clone() {
                let set = name_of("ports", &(family, &rule.peers, protocol, name));
                if !self.rules.sets.contains_key(&set) {
                    let everywhere = self.pods.values().flatten().copied();
                    let is_peer = |pod: &PodFields, at: IpAddr| self.is_peer(rule, pod, at);
                    let elements = named_ports(everywhere, family, protocol, name, is_peer);
                    self.rules
                        .sets
                        .insert(set.clone(), Set { family, elements });
                }
                steps.push(Step::Allow(PeerMatch::Any, PortMatch::Named(family, set)));
            }
        }
        steps
    }

    fn is_peer(&self, rule: &Rule, pod: &PodFields, at: IpAddr) -> bool {
        rule.peers.as_ref().is_none_or(|peers| {
            peers.iter().any(|peer| match peer {
                Peer::Pods(selected) => selected.matches(pod, self.namespaces),
                Peer::Block {
                    whole: block,
                    except,
                } => Ranges::without(*block, except).contains(at),
            })
        })
    }
}

fn addresses<'a>(family: IpFamily, pods: impl Iterator<Item = &'a PodFields>) -> BTreeSet<IpAddr> {
    let all = pods.flat_map(|pod| &pod.addresses).copied();
    all.filter(|address| IpFamily::of(*address) == family)
        .collect()
}

fn names(ports: &[Ports]) -> impl Iterator<Item = (Protocol, &str)> {
    ports.iter().filter_map(|port| match port {
        Ports::Named(protocol, name) => Some((*protocol, name.as_str())),
        Ports::Numbers(..) => None,
    })
}

/// Port numbers that `name` has in each of `pods`.
fn named_ports<'a>(
    pods: impl Iterator<Item = &'a PodFields>,
    family: IpFamily,
    protocol: Protocol,
    name: &str,
    is_meant: impl Fn(&PodFields, IpAddr) -> bool,
) -> Elements {
    let mut found = BTreeSet::new();
    for pod in pods {
        let ports = pod.ports.iter();
        for port in ports.filter(|port| port.name == name && port.protocol == protocol) {
            let addresses = pod.addresses.iter().copied();
            let matching = addresses.filter(|at| IpFamily::of(*at) == family && is_meant(pod, *at));
            found.extend(matching.map(|at| (at, protocol, port.number)));
        }
    }
    Elements::Ports(found)
}

/// Merges overlapping and adjacent ranges, in ascending order.
fn merged(mut ranges: Vec<(u16, u16)>) -> Vec<(u16, u16)> {
    ranges.retain(|(first, last)| first <= last);
    ranges.sort_unstable();
    let mut merged: Vec<(u16, u16)> = Vec::with_capacity(ranges.len());
    for (first, last) in ranges {
        match merged.last_mut() {
            Some(before) if first <= before.1.saturating_add(1) => before.1 = before.1.max(last),
            _ => merged.push((first, last)),
        }
    }
    merged
}

#[cfg(test)]
mod ingress_tests;
#[cfg(test)]
mod tests;
