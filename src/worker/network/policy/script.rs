//! Generates the nftables commands that change one set of rules into another, in one transaction. Pure.
//!
//! Without isolated pods the table is empty, and packets are not inspected.

use super::rules::{Chain, Direction, Elements, PeerMatch, PortMatch, Rules, Set, Step};
use crate::family::FamilySyntax;
use crate::ingress_tag::DSCP;
use coracle_object::ip_family::IpFamily;
use coracle_object::network_policy::ranges::Ranges;
use std::collections::BTreeSet;
use std::fmt::{Display, Write as _};
use std::net::IpAddr;

/// Before this table's other filters, and after destination NAT, because policies apply to the pod that receives the
/// packet. A packet between two pods of one node has to pass both pods' rules, so each direction has its own base
/// chain: a packet that one accepts still enters the next.
const PRIORITIES: [(Direction, i32); 2] = [(Direction::Egress, -12), (Direction::Ingress, -11)];

/// Limit of elements per command, so that lines stay short enough for `nft`.
const ELEMENTS_PER_COMMAND: usize = 1000;

/// Chains and sets from an earlier process, by name.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Leftovers {
    chains: Vec<String>,
    /// Sets and maps, each with its kind.
    sets: Vec<(&'static str, String)>,
}

impl Leftovers {
    /// Parses the output of `nft list table`.
    pub fn read(listing: &str) -> Leftovers {
        let mut found = Leftovers::default();
        for line in listing.lines() {
            let mut words = line.split_whitespace();
            let (kind, Some(name)) = (words.next(), words.next()) else {
                continue;
            };
            if !name.starts_with("pol-") {
                continue;
            }
            match kind {
                Some("chain") => found.chains.push(name.to_owned()),
                Some("set") => found.sets.push(("set", name.to_owned())),
                Some("map") => found.sets.push(("map", name.to_owned())),
                _ => {}
            }
        }
        found
    }

    /// Commands that delete them all.
    pub fn removal(&self, table: &str) -> String {
        let mut script = Script::of(table);
        // References to chains and sets must be removed first.
        for chain in &self.chains {
            script.push(format_args!("flush chain inet {table} {chain}"));
        }
        for (kind, name) in &self.sets {
            script.push(format_args!("flush {kind} inet {table} {name}"));
        }
        for chain in &self.chains {
            script.push(format_args!("delete chain inet {table} {chain}"));
        }
        for (kind, name) in &self.sets {
            script.push(format_args!("delete {kind} inet {table} {name}"));
        }
        script.text
    }
}

struct Script<'a> {
    table: &'a str,
    text: String,
}

impl Script<'_> {
    fn of(table: &str) -> Script<'_> {
        let text = String::new();
        Script { table, text }
    }

    fn push(&mut self, line: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.text, "{line}");
    }

    fn elements(&mut self, verb: &str, set: &str, elements: &[String]) {
        for some in elements.chunks(ELEMENTS_PER_COMMAND) {
            let (table, list) = (self.table, some.join(", "));
            self.push(format_args!(
                "{verb} element inet {table} {set} {{ {list} }}"
            ));
        }
    }
}

/// Commands that change `old` to `new`; empty if they are equal.
pub fn change(table: &str, old: &Rules, new: &Rules) -> String {
    let mut script = Script::of(table);
    if old == new {
        return script.text;
    }
    let (began, ends) = (old.pod_chains.is_empty(), new.pod_chains.is_empty());
    if began && !ends {
        base_chains(&mut script);
    }
    for (name, set) in new
        .sets
        .iter()
        .filter(|(name, _)| !old.sets.contains_key(*name))
    {
        script.push(format_args!(
            "add set inet {table} {name} {{ type {}; }}",
            kind(set)
        ));
    }
    for name in new
        .chains
        .keys()
        .filter(|name| !old.chains.contains_key(*name))
    {
        script.push(format_args!("add chain inet {table} {name}"));
    }
    change_pod_chains(&mut script, "delete", old, new);
    let changed =
        |name: &String, chain: &Chain, other: &Rules| other.chains.get(name) != Some(chain);
    for (name, chain) in &old.chains {
        if changed(name, chain, new) {
            script.push(format_args!("flush chain inet {table} {name}"));
        }
    }
    for (name, set) in &new.sets {
        change_elements(&mut script, name, old.sets.get(name), set);
    }
    for (name, chain) in new
        .chains
        .iter()
        .filter(|(name, chain)| changed(name, chain, old))
    {
        for step in &chain.steps {
            let rule = rule(chain.direction, step);
            script.push(format_args!("add rule inet {table} {name} {rule}"));
        }
    }
    change_pod_chains(&mut script, "add", new, old);
    if ends && !began {
        let bare = Leftovers {
            chains: PRIORITIES.map(|(direction, _)| base(direction)).to_vec(),
            sets: base_sets().map(|(kind, name, _)| (kind, name)).collect(),
        };
        script.text += &bare.removal(table);
    }
    for name in old
        .chains
        .keys()
        .filter(|name| !new.chains.contains_key(*name))
    {
        script.push(format_args!("delete chain inet {table} {name}"));
    }
    for name in old.sets.keys().filter(|name| !new.sets.contains_key(*name)) {
        script.push(format_args!("delete set inet {table} {name}"));
    }
    script.text
}

fn base(direction: Direction) -> String {
    format!("pol-{}", direction.prefix())
}

fn pod_chain_map(direction: Direction, family: IpFamily) -> String {
    format!("pol-{}-pods{}", direction.prefix(), family.digit())
}

fn own_addresses_set(family: IpFamily) -> String {
    format!("pol-self{}", family.digit())
}

/// Kind, name and type of the sets that exist while any pod is isolated.
fn base_sets() -> impl Iterator<Item = (&'static str, String, String)> {
    IpFamily::BOTH.into_iter().flat_map(|family| {
        let address = family.type_name();
        let element = format!("{address} : verdict");
        let maps = Direction::BOTH
            .map(|direction| ("map", pod_chain_map(direction, family), element.clone()));
        let own = (
            "set",
            own_addresses_set(family),
            format!("{address} . {address}"),
        );
        maps.into_iter().chain([own])
    })
}

/// The base chains. They find a pod's chain with one map lookup by its address, regardless of the number of policies.
fn base_chains(script: &mut Script) {
    let table = script.table;
    for (kind, name, content) in base_sets() {
        script.push(format_args!(
            "add {kind} inet {table} {name} {{ type {content}; }}"
        ));
    }
    for (direction, priority) in PRIORITIES {
        let chain = base(direction);
        script.push(format_args!(
            "add chain inet {table} {chain} {{ type filter hook forward priority {priority}; policy accept; }}"
        ));
        let own = match direction {
            Direction::Ingress => "daddr",
            Direction::Egress => "saddr",
        };
        let mut rules = vec!["ct state established,related accept".to_owned()];
        for family in IpFamily::BOTH {
            let (ip, selves) = (family.header(), own_addresses_set(family));
            // A pod may always reach itself, for example through a Service.
            rules.push(format!("{ip} saddr . {ip} daddr @{selves} accept"));
            rules.push(format!(
                "{ip} {own} vmap @{}",
                pod_chain_map(direction, family)
            ));
        }
        for rule in rules {
            script.push(format_args!("add rule inet {table} {chain} {rule}"));
        }
    }
}

/// Adds or deletes the map elements that `rules` has and `other` does not.
fn change_pod_chains(script: &mut Script, verb: &str, rules: &Rules, other: &Rules) {
    let isolated = |rules: &Rules| -> BTreeSet<IpAddr> {
        rules
            .pod_chains
            .keys()
            .map(|(_, address)| *address)
            .collect()
    };
    let (here, there) = (isolated(rules), isolated(other));
    for family in IpFamily::BOTH {
        for direction in Direction::BOTH {
            let changed = rules.pod_chains.iter().filter(|(key, chain)| {
                key.0 == direction
                    && IpFamily::of(key.1) == family
                    && other.pod_chains.get(key) != Some(chain)
            });
            let elements = changed.map(|((_, address), chain)| match verb {
                "delete" => address.to_string(),
                _ => format!("{address} : goto {chain}"),
            });
            let elements: Vec<String> = elements.collect();
            script.elements(verb, &pod_chain_map(direction, family), &elements);
        }
        let selves_of = here
            .difference(&there)
            .filter(|address| IpFamily::of(**address) == family);
        let elements: Vec<String> = selves_of
            .map(|address| format!("{address} . {address}"))
            .collect();
        script.elements(verb, &own_addresses_set(family), &elements);
    }
}

fn kind(set: &Set) -> String {
    let address = set.family.type_name();
    match set.elements {
        Elements::Addresses(_) => address.to_owned(),
        Elements::Ports(_) => format!("{address} . inet_proto . inet_service"),
    }
}

fn change_elements(script: &mut Script, name: &str, old: Option<&Set>, new: &Set) {
    fn both<T: Ord + Clone>(
        old: Option<&BTreeSet<T>>,
        new: &BTreeSet<T>,
        format: impl Fn(&T) -> String,
    ) -> [Vec<String>; 2] {
        let none = BTreeSet::new();
        let old = old.unwrap_or(&none);
        let removed = old.difference(new).map(&format).collect();
        [removed, new.difference(old).map(&format).collect()]
    }
    let [gone, come] = match (&new.elements, old.map(|set| &set.elements)) {
        (Elements::Addresses(new), old) => {
            let old = match old {
                Some(Elements::Addresses(old)) => Some(old),
                _ => None,
            };
            both(old, new, ToString::to_string)
        }
        (Elements::Ports(new), old) => {
            let old = match old {
                Some(Elements::Ports(old)) => Some(old),
                _ => None,
            };
            both(old, new, |(address, protocol, port)| {
                format!("{address} . {} . {port}", protocol.name())
            })
        }
    };
    script.elements("delete", name, &gone);
    script.elements("add", name, &come);
}

fn rule(direction: Direction, step: &Step) -> String {
    match step {
        Step::Jump(chain) => format!("jump {chain}"),
        Step::Drop(who) => join_words([
            self::peer_expression(direction, who),
            "counter drop".to_owned(),
        ]),
        Step::Allow(who, port) => {
            let accept = "accept".to_owned();
            join_words([
                self::peer_expression(direction, who),
                self::port_expression(port),
                accept,
            ])
        }
    }
}

/// Joins non-empty words with spaces.
fn join_words<const WORDS: usize>(words: [String; WORDS]) -> String {
    let words = words.into_iter().filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join(" ")
}

fn peer_expression(direction: Direction, who: &PeerMatch) -> String {
    let peer = |family: IpFamily| {
        let end = match direction {
            Direction::Ingress => "saddr",
            Direction::Egress => "daddr",
        };
        format!("{} {end}", family.header())
    };
    match who {
        PeerMatch::Any => String::new(),
        PeerMatch::Set(family, set) => format!("{} @{set}", peer(*family)),
        PeerMatch::Tagged(family, set) => {
            format!("{} @{set} {} dscp {DSCP}", peer(*family), family.header())
        }
        PeerMatch::Ranges(IpFamily::V4, all) if all.is_all() => "meta nfproto ipv4".to_owned(),
        PeerMatch::Ranges(IpFamily::V6, all) if all.is_all() => "meta nfproto ipv6".to_owned(),
        PeerMatch::Ranges(family, ranges) => format!("{} {}", peer(*family), addresses(ranges)),
    }
}

fn addresses(ranges: &Ranges) -> String {
    let ranges = ranges.bounds().map(|(first, last)| span(first, last));
    format!("{{ {} }}", ranges.collect::<Vec<_>>().join(", "))
}

fn port_expression(port: &PortMatch) -> String {
    match port {
        PortMatch::Anything => String::new(),
        PortMatch::Protocol(protocol) => format!("meta l4proto {}", protocol.name()),
        PortMatch::Ports(protocol, ranges) => {
            let ranges = ranges.iter().map(|(first, last)| span(first, last));
            let ranges = ranges.collect::<Vec<_>>().join(", ");
            format!("{} dport {{ {ranges} }}", protocol.name())
        }
        PortMatch::Named(family, set) => {
            format!("{} daddr . meta l4proto . th dport @{set}", family.header())
        }
    }
}

fn span<T: Display + PartialEq>(first: T, last: T) -> String {
    if first == last {
        first.to_string()
    } else {
        format!("{first}-{last}")
    }
}
