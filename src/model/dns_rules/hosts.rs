//! The directive `hosts`: fixed addresses and their reverse names.
//! <https://coredns.io/plugins/hosts/>

use crate::block::Context;
use crate::issue::{LineError, Reason};
use crate::rules::{Action, Question, QuestionType};
use crate::syntax::{Corefile, Directive};
use crate::zones::{ROOT, Zones, normalize, parse_name};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// CoreDNS' default.
const DEFAULT_TTL_SECONDS: u32 = 3600;
/// As in k3s.
const NODE_TTL_SECONDS: u32 = 60;
/// The file in which k3s lists its nodes.
const NODE_HOSTS: &str = "/etc/coredns/NodeHosts";
/// A block list gives one address to thousands of names.
const REVERSE_NAMES_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct HostTable {
    addresses: BTreeMap<String, Vec<IpAddr>>,
    names: BTreeMap<IpAddr, Vec<String>>,
    ttl: u32,
}

impl HostTable {
    pub fn of_nodes<'a>(nodes: impl IntoIterator<Item = (&'a str, IpAddr)>) -> HostTable {
        let mut table = HostTable {
            ttl: NODE_TTL_SECONDS,
            ..HostTable::default()
        };
        for (name, address) in nodes {
            table.insert(normalize(name), address);
        }
        table
    }

    fn insert(&mut self, name: String, address: IpAddr) {
        let addresses = self.addresses.entry(name.clone()).or_default();
        if addresses.contains(&address) {
            return;
        }
        addresses.push(address);

        let names = self.names.entry(address).or_default();
        if names.len() < REVERSE_NAMES_MAX {
            names.push(name);
        }
    }

    pub(crate) fn answer(&self, question: Question<'_>) -> Option<Action<'_>> {
        let ttl = self.ttl;
        if let QuestionType::Reverse(address) = question.kind {
            let names = self.names.get(&address)?;
            return Some(Action::Names { names, ttl });
        }
        let addresses = self.addresses.get(question.name)?;
        Some(Action::Addresses { addresses, ttl })
    }
}

#[derive(Debug, Default)]
pub struct Hosts {
    pub table: HostTable,
    zones: Zones,
    fallthrough: Zones,
    includes_nodes: bool,
}

impl Hosts {
    pub fn parse(
        directive: &Directive<'_>,
        block: &Zones,
        context: &mut Context<'_>,
    ) -> Result<Hosts, LineError> {
        let line = directive.line;
        let zones = directive.arguments().get(1..).unwrap_or_default();
        let mut hosts = Hosts {
            zones: context.zones_or(zones, block, line)?,
            ..Hosts::default()
        };
        hosts.table.ttl = DEFAULT_TTL_SECONDS;

        let mut has_reverse = true;
        for option in &directive.body {
            match option.words.as_slice() {
                ["fallthrough", ..] => hosts.fallthrough = context.fallthrough(option)?,
                ["no_reverse"] => has_reverse = false,
                // Changes always apply at once.
                ["reload", _] => {}
                ["ttl", seconds] => {
                    let seconds = seconds.parse::<u16>().ok().filter(|seconds| *seconds > 0);
                    let seconds = seconds.ok_or_else(|| option.expected("1 to 65535 seconds"))?;
                    hosts.table.ttl = seconds.into();
                }
                _ => hosts.add(option, context)?,
            }
        }

        match directive.arguments().first() {
            None => {}
            Some(&NODE_HOSTS) => hosts.includes_nodes = true,
            Some(path) => hosts.add_file(path, line, context)?,
        }
        if !has_reverse {
            hosts.table.names.clear();
        }
        if block.contains(ROOT) && hosts.zones.contains(ROOT) && hosts.fallthrough.0.is_empty() {
            return Err(Reason::HidesAllNames.at(line));
        }
        Ok(hosts)
    }

    fn add_file(
        &mut self,
        path: &str,
        line: usize,
        context: &mut Context<'_>,
    ) -> Result<(), LineError> {
        let text = match context.file(path) {
            Ok(text) => text,
            // Zones can only be listed after a file, so people name one that does not exist.
            Err(reason @ Reason::MissingFile(_)) if !self.table.addresses.is_empty() => {
                context.ignore(reason.at(line));
                return Ok(());
            }
            Err(reason) => return Err(reason.at(line)),
        };

        let file = Corefile::parse(text);
        if file.error.is_some() || file.directives.iter().any(|entry| !entry.body.is_empty()) {
            return Err(Reason::Expected("a file of addresses and names", path.into()).at(line));
        }
        for entry in file.directives {
            self.add(&Directive { line, ..entry }, context)?;
        }
        Ok(())
    }

    fn add(&mut self, entry: &Directive<'_>, context: &mut Context<'_>) -> Result<(), LineError> {
        let at_line = |reason: Reason| reason.at(entry.line);
        let names = entry.arguments();
        let address = entry
            .name()
            .parse::<IpAddr>()
            .ok()
            .filter(|_| !names.is_empty());
        let address = address.ok_or_else(|| entry.expected("an IP address and its names"))?;
        context.quotas.hosts.take(names.len()).map_err(at_line)?;

        for &word in names {
            let name = parse_name(word).map_err(at_line)?;
            if self.zones.contains(&name) {
                self.table.insert(name, address.to_canonical());
            } else {
                context.ignore(at_line(Reason::OutsideZones(word.into())));
            }
        }
        Ok(())
    }

    /// `None`: the next directive decides.
    pub fn answer<'a>(
        &'a self,
        question: Question<'_>,
        nodes: &'a HostTable,
    ) -> Option<Action<'a>> {
        let is_reverse = matches!(question.kind, QuestionType::Reverse(_));
        if !is_reverse && !self.zones.contains(question.name) {
            return None;
        }

        let is_final = !is_reverse && !self.fallthrough.contains(question.name);
        self.table
            .answer(question)
            .or_else(|| nodes.answer(question).filter(|_| self.includes_nodes))
            .or(is_final.then_some(Action::Fail))
    }
}
