//! Generates the nftables transaction that changes one view of the Services into another, with only the differences.
//! Pure.

use super::chains::Chains;
use super::map_elements::{Elements, map_elements};
use super::{ProxyConfig, base_chains};
use crate::catalog::{ServiceEndpoints, View};
use crate::nft;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::sync::Arc;

/// Chains and sets from an earlier process.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ExistingChains {
    pub chains: BTreeSet<String>,
    pub sets: BTreeSet<String>,
}

/// Changes the table from `old` to `new`. `None`: the table does not change.
pub fn update(old: &View, new: &View, config: &ProxyConfig) -> Option<String> {
    let (mut before, mut after) = (Chains::default(), Chains::default());
    for (old, new) in differing(old, new) {
        if let Some(old) = old {
            before.add(old, config);
        }
        if let Some(new) = new {
            after.add(new, config);
        }
    }
    let (had, has) = (map_elements(old, config), map_elements(new, config));
    if before == after && had == has {
        return None;
    }
    let existing = ExistingChains {
        chains: before.chains.keys().cloned().collect(),
        sets: before.sets.keys().cloned().collect(),
    };
    let is_same = |name: &String| before.chains.get(name) == after.chains.get(name);
    let same = after.chains.keys().filter(|name| is_same(name)).cloned();
    let same = same.collect();
    Some(write(config, &existing, &after, &same, &had, &has))
}

/// Replaces whatever an earlier process left with the rules for `new`. Keeps the sets of client IP affinity, so that
/// clients stay with their endpoints.
pub fn replace_all(existing: &ExistingChains, new: &View, config: &ProxyConfig) -> String {
    let mut after = Chains::default();
    for service in new.services() {
        after.add(service, config);
    }
    let mut script = nft::replace(
        &config.table,
        &base_chains::sets(),
        &base_chains::chains(config),
    );
    for set in base_chains::sets().lines() {
        if let [kind, name, ..] = set.split(' ').collect::<Vec<_>>()[..] {
            let _ = writeln!(script, "flush {kind} inet {} {name}", config.table);
        }
    }
    let elements = map_elements(new, config);
    script
        + &write(
            config,
            existing,
            &after,
            &BTreeSet::new(),
            &Elements::new(),
            &elements,
        )
}

/// Services that differ, in order of their names: the old and the new version.
fn differing<'a>(
    old: &'a View,
    new: &'a View,
) -> Vec<(Option<&'a ServiceEndpoints>, Option<&'a ServiceEndpoints>)> {
    let find = |view: &'a View, one: &ServiceEndpoints| view.service(&one.namespace, &one.name);
    let mut found = Vec::new();
    for one in old.services() {
        let now = find(new, one);
        if !now.is_some_and(|now| Arc::ptr_eq(now, one)) {
            found.push((Some(&**one), now.map(|now| &**now)));
        }
    }
    for one in new.services() {
        if find(old, one).is_none() {
            found.push((None, Some(&**one)));
        }
    }
    found
}

/// `same`: chains that do not change. Order matters: rules may only refer to existing chains and sets, and these may
/// only be deleted when no rule refers to them.
fn write(
    config: &ProxyConfig,
    existing: &ExistingChains,
    after: &Chains,
    same: &BTreeSet<String>,
    had: &Elements,
    has: &Elements,
) -> String {
    let table = format!("inet {}", config.table);
    let mut script = String::new();
    // Writing to a string cannot fail.
    for (name, declared) in &after.sets {
        if !existing.sets.contains(name) {
            let _ = writeln!(script, "add set {table} {name} {{ {declared} }}");
        }
    }
    for name in after.chains.keys() {
        if !existing.chains.contains(name) {
            let _ = writeln!(script, "add chain {table} {name}");
        }
    }
    let removed = had.iter().filter(|(key, to)| has.get(*key) != Some(*to));
    elements(&mut script, "delete", &table, removed);
    for name in existing.chains.difference(same) {
        let _ = writeln!(script, "flush chain {table} {name}");
    }
    for (name, rules) in after
        .chains
        .iter()
        .filter(|(name, _)| !same.contains(*name))
    {
        for rule in rules {
            let _ = writeln!(script, "add rule {table} {name} {rule}");
        }
    }
    let come = has.iter().filter(|(key, to)| had.get(*key) != Some(*to));
    elements(&mut script, "add", &table, come);
    for name in &existing.chains {
        if !after.chains.contains_key(name) {
            let _ = writeln!(script, "delete chain {table} {name}");
        }
    }
    for name in &existing.sets {
        if !after.sets.contains_key(name) {
            let _ = writeln!(script, "delete set {table} {name}");
        }
    }
    script
}

/// Writes one command per set, because `nft` looks the set up for each command.
fn elements<'a>(
    script: &mut String,
    verb: &str,
    table: &str,
    all: impl Iterator<Item = (&'a (String, String), &'a String)>,
) {
    let mut open: Option<&str> = None;
    for ((set, key), to) in all {
        if open == Some(set) {
            script.push_str(", ");
        } else {
            script.push_str(if open.is_some() { " }\n" } else { "" });
            let _ = write!(script, "{verb} element {table} {set} {{ ");
            open = Some(set);
        }
        script.push_str(key);
        if !to.is_empty() {
            let _ = write!(script, " : {to}");
        }
    }
    script.push_str(if open.is_some() { " }\n" } else { "" });
}
