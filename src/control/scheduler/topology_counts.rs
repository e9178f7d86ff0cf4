//! Incremental pod counts for affinity and spread constraints. They are updated when pods and nodes change, so that a
//! decision never has to look at all pods.
//!
//! Pods with the same namespace, labels and controller form a class. A counter counts the pods that match a term, for
//! each topology domain. A holder counts the pods that have a term. Each class knows its counters and holders, so a
//! change of a pod updates only those. Terms, classes and topologies that are no longer used are removed.

use super::owner_index::OwnerIndex;
use super::pod_and_node_info::PodInfo;
use super::pod_constraints::{AffinityTerm, Labels, PodMatcher};
use super::pod_counts::PodCounts;
use super::slab::Slab;
use super::topology::{Topology, UNLABELLED};
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

/// Selects the counted pods: those that match all matchers.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct CounterKey {
    matchers: Vec<PodMatcher>,
    topology_key: String,
    /// Terminating pods do not count.
    only_living: bool,
}

impl CounterKey {
    /// The only controller whose pods it can count.
    fn owner(&self) -> Option<&String> {
        self.matchers.first()?.owner.as_ref()
    }
}

#[derive(Debug)]
struct Counter {
    key: CounterKey,
    uses: usize,
    tally: PodCounts,
}

/// The kind of a term.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum TermKind {
    /// Required anti-affinity.
    AntiAffinity,
    /// Required affinity.
    Affinity,
    /// Preferred affinity with a weight, negative for anti-affinity.
    Preferred(i64),
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct TermHoldersKey {
    wish: TermKind,
    term: AffinityTerm,
}

#[derive(Debug)]
struct TermHolders {
    key: TermHoldersKey,
    uses: usize,
    tally: PodCounts,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct PodClassKey {
    namespace: String,
    labels: Arc<Labels>,
    owner: Option<String>,
}

#[derive(Debug)]
struct PodClass {
    key: PodClassKey,
    uses: usize,
    /// Number of pods on each node: all, and those that are not terminating.
    per_node: HashMap<usize, (u32, u32)>,
    /// Counters that include its pods.
    counters: Vec<usize>,
    /// Holders whose terms match its pods.
    matched_by: Vec<usize>,
}

/// The counters that a pod uses. They exist as long as the pod is in the cache.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodCounters {
    class: usize,
    /// Sorted like the pod's constraints.
    pub near: Vec<usize>,
    pub apart: Vec<usize>,
    pub preferred: Vec<usize>,
    pub spread: Vec<usize>,
    holders: Vec<usize>,
}

#[derive(Debug, Default)]
pub struct TopologyCounts {
    topologies: Slab<Topology>,
    topology_numbers: HashMap<String, usize>,
    counters: Slab<Counter>,
    counter_numbers: HashMap<CounterKey, usize>,
    counters_by_owner: OwnerIndex,
    holders: Slab<TermHolders>,
    holder_numbers: HashMap<TermHoldersKey, usize>,
    classes: Slab<PodClass>,
    class_numbers: HashMap<PodClassKey, usize>,
    classes_by_owner: OwnerIndex,
    namespaces: BTreeMap<String, Labels>,
    node_labels: Vec<Option<Arc<Labels>>>,
}

fn matches(
    matcher: &PodMatcher,
    class: &PodClassKey,
    namespaces: &BTreeMap<String, Labels>,
) -> bool {
    matcher.matches_namespace(&class.namespace, namespaces.get(&class.namespace))
        && matcher.matches_pod(&class.labels, class.owner.as_ref())
}

impl TopologyCounts {
    /// Creates the counters that the pod's constraints need.
    pub fn acquire(&mut self, pod: &PodInfo) -> PodCounters {
        let class = self.acquire_class(pod);
        let rules = &pod.rules;
        let all: Vec<PodMatcher> = rules.affinity.iter().map(|t| t.matcher.clone()).collect();
        let mut footing = PodCounters {
            class,
            ..PodCounters::default()
        };
        for term in &rules.affinity {
            let number = self.acquire_counter(all.clone(), &term.topology_key, false);
            footing.near.push(number);
            footing
                .holders
                .push(self.acquire_holder(TermKind::Affinity, term));
        }
        for term in &rules.anti_affinity {
            let only = vec![term.matcher.clone()];
            let number = self.acquire_counter(only, &term.topology_key, false);
            footing.apart.push(number);
            footing
                .holders
                .push(self.acquire_holder(TermKind::AntiAffinity, term));
        }
        for (weight, term) in &rules.preferred {
            let only = vec![term.matcher.clone()];
            let number = self.acquire_counter(only, &term.topology_key, false);
            footing.preferred.push(number);
            let holder = self.acquire_holder(TermKind::Preferred(*weight), term);
            footing.holders.push(holder);
        }
        for spread in &rules.spread {
            let only = vec![spread.term.matcher.clone()];
            let number = self.acquire_counter(only, &spread.term.topology_key, true);
            footing.spread.push(number);
        }
        footing
    }

    fn acquire_class(&mut self, pod: &PodInfo) -> usize {
        let key = PodClassKey {
            namespace: pod.namespace.clone(),
            labels: Arc::clone(&pod.labels),
            owner: pod.owner.clone(),
        };
        if let Some(existing) = self.class_numbers.get(&key)
            && let Some(class) = self.classes.get_mut(*existing)
        {
            class.uses += 1;
            return *existing;
        }
        let namespaces = &self.namespaces;
        let holding = self.holders.iter();
        let held_by = holding
            .filter(|(_, holder)| matches(&holder.key.term.matcher, &key, namespaces))
            .map(|(number, _)| number)
            .collect();
        let number = self.classes.insert(PodClass {
            key: key.clone(),
            uses: 1,
            per_node: HashMap::new(),
            counters: Vec::new(),
            matched_by: held_by,
        });
        self.class_numbers.insert(key, number);
        self.classes_by_owner.insert(pod.owner.as_ref(), number);
        let owners = pod.owner.iter().map(Some).chain([None]);
        let counters: Vec<usize> = owners
            .flat_map(|owner| self.counters_by_owner.get(owner))
            .collect();
        for counter in counters {
            self.join_counter(counter, number);
        }
        number
    }

    fn acquire_topology(&mut self, key: &str) -> usize {
        if let Some(existing) = self.topology_numbers.get(key)
            && let Some(topology) = self.topologies.get_mut(*existing)
        {
            topology.uses += 1;
            return *existing;
        }
        let mut topology = Topology::new(key);
        for (node, labels) in self.node_labels.iter().enumerate() {
            let value = labels.as_ref().and_then(|l| l.get(key));
            topology.set(node, value.map(String::as_str));
        }
        let number = self.topologies.insert(topology);
        self.topology_numbers.insert(key.to_owned(), number);
        number
    }

    fn release_topology(&mut self, number: usize) {
        let Some(topology) = self.topologies.get_mut(number) else {
            return;
        };
        topology.uses -= 1;
        if topology.uses == 0
            && let Some(topology) = self.topologies.remove(number)
        {
            self.topology_numbers.remove(&topology.key);
        }
    }

    fn acquire_counter(
        &mut self,
        matchers: Vec<PodMatcher>,
        topology_key: &str,
        only_living: bool,
    ) -> usize {
        let key = CounterKey {
            matchers,
            topology_key: topology_key.to_owned(),
            only_living,
        };
        if let Some(existing) = self.counter_numbers.get(&key)
            && let Some(counter) = self.counters.get_mut(*existing)
        {
            counter.uses += 1;
            return *existing;
        }
        let topology = self.acquire_topology(topology_key);
        let number = self.counters.insert(Counter {
            key: key.clone(),
            uses: 1,
            tally: PodCounts {
                topology,
                ..PodCounts::default()
            },
        });
        for class in self.candidate_classes(&key) {
            self.join_counter(number, class);
        }
        self.counters_by_owner.insert(key.owner(), number);
        self.counter_numbers.insert(key, number);
        number
    }

    /// The classes that a counter may match.
    fn candidate_classes(&self, key: &CounterKey) -> Vec<usize> {
        match key.owner() {
            Some(owner) => self.classes_by_owner.get(Some(owner)).collect(),
            None => self.classes.iter().map(|(class, _)| class).collect(),
        }
    }

    /// Adds the pods of a class to a counter if they match.
    fn join_counter(&mut self, number: usize, class: usize) {
        let (Some(counter), Some(class)) =
            (self.counters.get_mut(number), self.classes.get_mut(class))
        else {
            return;
        };
        let mut matchers = counter.key.matchers.iter();
        if !matchers.all(|matcher| matches(matcher, &class.key, &self.namespaces)) {
            return;
        }
        class.counters.push(number);
        let topology = self.topologies.get(counter.tally.topology);
        for (node, (all, living)) in &class.per_node {
            let domain = topology.map_or(UNLABELLED, |t| t.domain_of(*node));
            let pods = if counter.key.only_living { living } else { all };
            counter.tally.change(*node, domain, i64::from(*pods));
        }
    }

    fn acquire_holder(&mut self, kind: TermKind, term: &AffinityTerm) -> usize {
        let key = TermHoldersKey {
            wish: kind,
            term: term.clone(),
        };
        if let Some(existing) = self.holder_numbers.get(&key)
            && let Some(holder) = self.holders.get_mut(*existing)
        {
            holder.uses += 1;
            return *existing;
        }
        let topology = self.acquire_topology(&term.topology_key);
        let number = self.holders.insert(TermHolders {
            key: key.clone(),
            uses: 1,
            tally: PodCounts {
                topology,
                ..PodCounts::default()
            },
        });
        for (_, class) in self.classes.iter_mut() {
            if matches(&term.matcher, &class.key, &self.namespaces) {
                class.matched_by.push(number);
            }
        }
        self.holder_numbers.insert(key, number);
        number
    }

    /// Releases the counters that `acquire` created. The pod must not be on a node any more.
    pub fn release(&mut self, footing: &PodCounters) {
        let lists = [
            &footing.near,
            &footing.apart,
            &footing.preferred,
            &footing.spread,
        ];
        for number in lists.into_iter().flatten() {
            self.release_counter(*number);
        }
        for number in &footing.holders {
            self.release_holder(*number);
        }
        let Some(class) = self.classes.get_mut(footing.class) else {
            return;
        };
        class.uses -= 1;
        if class.uses == 0
            && let Some(class) = self.classes.remove(footing.class)
        {
            self.class_numbers.remove(&class.key);
            self.classes_by_owner
                .remove(class.key.owner.as_ref(), footing.class);
        }
    }

    fn release_counter(&mut self, number: usize) {
        let Some(counter) = self.counters.get_mut(number) else {
            return;
        };
        counter.uses -= 1;
        if counter.uses == 0
            && let Some(counter) = self.counters.remove(number)
        {
            self.counter_numbers.remove(&counter.key);
            self.release_topology(counter.tally.topology);
            self.counters_by_owner.remove(counter.key.owner(), number);
            for class in self.candidate_classes(&counter.key) {
                if let Some(class) = self.classes.get_mut(class) {
                    class.counters.retain(|c| *c != number);
                }
            }
        }
    }

    fn release_holder(&mut self, number: usize) {
        let Some(holder) = self.holders.get_mut(number) else {
            return;
        };
        holder.uses -= 1;
        if holder.uses == 0
            && let Some(holder) = self.holders.remove(number)
        {
            self.holder_numbers.remove(&holder.key);
            self.release_topology(holder.tally.topology);
            for (_, class) in self.classes.iter_mut() {
                class.matched_by.retain(|h| *h != number);
            }
        }
    }

    /// Adds a pod to a node.
    pub fn add_pod(&mut self, footing: &PodCounters, node: usize, living: bool) {
        self.change(footing, node, living, 1);
    }

    /// Removes a pod from a node.
    pub fn remove_pod(&mut self, footing: &PodCounters, node: usize, living: bool) {
        self.change(footing, node, living, -1);
    }

    fn change(&mut self, footing: &PodCounters, node: usize, living: bool, by: i64) {
        let Some(class) = self.classes.get_mut(footing.class) else {
            return;
        };
        let moved = |count: u32| u32::try_from(i64::from(count) + by).unwrap_or(0);
        let (all, alive) = class.per_node.entry(node).or_default();
        *all = moved(*all);
        if living {
            *alive = moved(*alive);
        }
        if *all == 0 {
            class.per_node.remove(&node);
        }
        for number in &class.counters {
            let Some(counter) = self.counters.get_mut(*number) else {
                continue;
            };
            if living || !counter.key.only_living {
                let topology = self.topologies.get(counter.tally.topology);
                let domain = topology.map_or(UNLABELLED, |t| t.domain_of(node));
                counter.tally.change(node, domain, by);
            }
        }
        for number in &footing.holders {
            let Some(holder) = self.holders.get_mut(*number) else {
                continue;
            };
            let topology = self.topologies.get(holder.tally.topology);
            let domain = topology.map_or(UNLABELLED, |t| t.domain_of(node));
            holder.tally.change(node, domain, by);
        }
    }

    /// Sets the node's labels. `None`: the node was deleted.
    pub fn set_node(&mut self, node: usize, labels: Option<Arc<Labels>>) {
        if self.node_labels.len() <= node {
            self.node_labels.resize(node + 1, None);
        }
        for (number, topology) in self.topologies.iter_mut() {
            let value = labels.as_ref().and_then(|l| l.get(&topology.key));
            let (before, now) = topology.set(node, value.map(String::as_str));
            if before == now {
                continue;
            }
            let counters = self.counters.iter_mut().map(|(_, c)| &mut c.tally);
            let holders = self.holders.iter_mut().map(|(_, h)| &mut h.tally);
            for tally in counters.chain(holders) {
                if tally.topology == number {
                    let pods = i64::from(tally.on_node(node));
                    tally.change_domain(before, -pods);
                    tally.change_domain(now, pods);
                }
            }
        }
        if let Some(known) = self.node_labels.get_mut(node) {
            *known = labels;
        }
    }

    /// Sets the namespace's labels. `None`: it was deleted. Returns whether anything changed.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) -> bool {
        if self.namespaces.get(name) == labels.as_ref() {
            return false;
        }
        match labels {
            Some(labels) => self.namespaces.insert(name.to_owned(), labels),
            None => self.namespaces.remove(name),
        };
        let classes = self.classes.iter();
        let own: Vec<usize> = classes
            .filter(|(_, class)| class.key.namespace == name)
            .map(|(number, _)| number)
            .collect();
        for class in own {
            self.update_class(class);
        }
        true
    }

    /// Removes a class from all counters and adds it to those that match now.
    fn update_class(&mut self, number: usize) {
        let Some(class) = self.classes.get_mut(number) else {
            return;
        };
        for left in std::mem::take(&mut class.counters) {
            let Some(counter) = self.counters.get_mut(left) else {
                continue;
            };
            let topology = self.topologies.get(counter.tally.topology);
            for (node, (all, living)) in &class.per_node {
                let domain = topology.map_or(UNLABELLED, |t| t.domain_of(*node));
                let pods = if counter.key.only_living { living } else { all };
                counter.tally.change(*node, domain, -i64::from(*pods));
            }
        }
        let holders = self.holders.iter();
        class.matched_by = holders
            .filter(|(_, h)| matches(&h.key.term.matcher, &class.key, &self.namespaces))
            .map(|(holder, _)| holder)
            .collect();
        let counters: Vec<usize> = self.counters.iter().map(|(counter, _)| counter).collect();
        for counter in counters {
            self.join_counter(counter, number);
        }
    }

    /// The pods counted by a counter.
    pub fn counted(&self, counter: usize) -> Option<(&PodCounts, &Topology)> {
        let tally = &self.counters.get(counter)?.tally;
        Some((tally, self.topologies.get(tally.topology)?))
    }

    /// Whether the counter includes the pod itself.
    pub fn counts_itself(&self, footing: &PodCounters, counter: usize) -> bool {
        let class = self.classes.get(footing.class);
        class.is_some_and(|class| class.counters.contains(&counter))
    }

    /// Terms of other pods that match this one, and the locations of those pods.
    pub fn terms_matching(
        &self,
        footing: &PodCounters,
    ) -> impl Iterator<Item = (TermKind, &PodCounts, &Topology)> {
        let class = self.classes.get(footing.class);
        let numbers = class.into_iter().flat_map(|class| class.matched_by.iter());
        numbers.filter_map(|number| {
            let holder = self.holders.get(*number)?;
            let topology = self.topologies.get(holder.tally.topology)?;
            (holder.tally.total > 0).then_some((holder.key.wish, &holder.tally, topology))
        })
    }

    /// Whether `matcher` matches the pod and its namespace.
    pub fn matches(&self, matcher: &PodMatcher, pod: &PodInfo) -> bool {
        matcher.matches_namespace(&pod.namespace, self.namespaces.get(&pod.namespace))
            && matcher.matches_pod(&pod.labels, pod.owner.as_ref())
    }

    /// The number of topologies, counters, holders and classes in use.
    #[cfg(test)]
    pub fn sizes(&self) -> [usize; 4] {
        [
            self.topologies.iter().count(),
            self.counters.iter().count(),
            self.holders.iter().count(),
            self.classes.iter().count(),
        ]
    }
}
