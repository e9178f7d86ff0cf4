//! Finds the names that skipped text was meant to answer. They fail, so that no other resolver learns or answers them.
//! The text may have any mistake.

use crate::block::{DIRECTORY, MONITORING};
use crate::forward::{NODE_RESOLVERS, is_encrypted};
use crate::limits::{CLOSED_ZONES_MAX, KEY_BYTES_MAX, ZONES_MAX};
use crate::syntax::{Corefile, Directive};
use crate::zones::{CLUSTER, ROOT, Zones, is_within};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// Their arguments name no zones that they would answer.
const WITHOUT_ANSWERS: [&str; 7] = [
    "cache",
    "errors",
    "kubernetes",
    "loadbalance",
    "loop",
    "reload",
    "whoami",
];

#[derive(Debug, Default)]
pub struct ClosedZones {
    zones: BTreeSet<String>,
    /// The keys whose hosts are among them. Thousands of directives may name the same large one.
    files: BTreeSet<String>,
}

impl ClosedZones {
    fn insert(&mut self, zone: &str) {
        if self.zones.len() >= CLOSED_ZONES_MAX {
            self.zones = [ROOT.to_owned()].into();
        }
        self.zones.insert(zone.to_owned());
    }

    /// The length of the longest zone that contains the name.
    pub fn longest_match(&self, name: &str) -> Option<usize> {
        if self.zones.is_empty() {
            return None;
        }
        let parents = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
        let found = parents
            .chain([ROOT])
            .find(|zone| self.zones.contains(*zone));
        found.map(str::len)
    }
}

/// What a line should be, by its place.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Expected {
    Zones,
    Directive,
    Host,
    Option,
}

pub struct Closer<'a> {
    closed: &'a mut ClosedZones,
    files: &'a BTreeMap<&'a str, &'a str>,
    top: Expected,
    /// The zones of the last line that looked like the start of a server block.
    current: Zones,
    pub has_closed: bool,
}

impl<'a> Closer<'a> {
    pub fn new(
        closed: &'a mut ClosedZones,
        files: &'a BTreeMap<&'a str, &'a str>,
        is_server: bool,
    ) -> Closer<'a> {
        Closer {
            closed,
            files,
            top: if is_server {
                Expected::Zones
            } else {
                Expected::Directive
            },
            current: Zones::root(),
            has_closed: false,
        }
    }

    pub fn add(&mut self, directives: &[Directive<'_>]) {
        for directive in directives {
            self.visit(directive, self.top);
        }
    }

    /// For text that is too large to be parsed at once.
    pub fn add_lines(&mut self, text: &str) {
        for line in lines(text) {
            self.add(&line.directives);
        }
    }

    fn visit(&mut self, directive: &Directive<'_>, expected: Expected) {
        let arguments = directive.arguments();
        let mut inner = Expected::Option;
        match directive.name() {
            "forward" | "proxy" | "grpc" => self.close_forward(directive),
            "acl" if arguments.is_empty() => self.close(&[ROOT]),
            "acl" => self.close(arguments),
            "hosts" => {
                self.close_hosts(arguments);
                inner = Expected::Host;
            }
            "rewrite" => self.close_rewrite(directive),
            "template" => self.close_template(directive),
            "fallthrough" | "no_reverse" | "ttl" | "except" => {}
            name if MONITORING.contains(&name) || WITHOUT_ANSWERS.contains(&name) => {}
            name if expected == Expected::Host || name.parse::<IpAddr>().is_ok() => {
                self.close(arguments);
            }
            _ if starts_server(directive, expected) => {
                self.current = valid_zones(&directive.words);
                for zone in self.current.0.iter().filter(|zone| *zone != ROOT) {
                    self.closed.insert(zone);
                    self.has_closed = true;
                }
                inner = Expected::Directive;
            }
            // Such as `file`, whose arguments may be zones.
            _ if expected != Expected::Option => self.close(arguments),
            _ => {}
        }

        for line in &directive.body {
            self.visit(line, inner);
        }
    }

    /// Words that are no zones are left out. A server block's own zones are closed already, unless it is for all names.
    fn close(&mut self, words: &[&str]) {
        if self.current.contains(ROOT) {
            for word in words {
                for zone in valid_zones(&[word]).0 {
                    self.closed.insert(&zone);
                    self.has_closed = true;
                }
            }
        }
    }

    fn close_forward(&mut self, directive: &Directive<'_>) {
        match directive.arguments() {
            // Its names get these resolvers anyway.
            [_, NODE_RESOLVERS] if !asks_for_encryption(directive) => {}
            [domain, ..] if !valid_zones(&[domain]).0.is_empty() => self.close(&[domain]),
            _ => self.close(&[ROOT]),
        }
    }

    fn close_hosts(&mut self, arguments: &[&str]) {
        let key = arguments
            .first()
            .and_then(|path| path.strip_prefix(DIRECTORY));
        let Some((&key, &text)) = key.and_then(|key| self.files.get_key_value(key)) else {
            return;
        };
        if !self.current.contains(ROOT) || !self.closed.files.insert(key.to_owned()) {
            return;
        }
        for line in lines(text) {
            for entry in &line.directives {
                self.close(entry.arguments());
            }
        }
    }

    fn close_rewrite(&mut self, directive: &Directive<'_>) {
        let inner = directive.body.iter().flat_map(|option| &option.words);
        let words = directive.arguments().iter().chain(inner).copied();
        let words: Vec<&str> = words.skip_while(|word| *word != "name").take(3).collect();
        match words.as_slice() {
            [_, "prefix" | "substring", ..] => {}
            [_, "regex", pattern] => self.close(&[&literal_domain(pattern)]),
            [_, "exact" | "suffix", name] | [_, name, ..] => self.close(&[name]),
            _ => {}
        }
    }

    fn close_template(&mut self, directive: &Directive<'_>) {
        let options = directive.body.iter().filter(|line| line.name() == "match");
        for pattern in options.flat_map(Directive::arguments) {
            self.close(&[&literal_domain(pattern)]);
        }

        // For all names, a template only changes one type of record, or those that its patterns match.
        let zones = directive.arguments().iter().skip(2).copied();
        let zones: Vec<&str> = zones.filter(|zone| *zone != ROOT).collect();
        self.close(&zones);
    }
}

fn lines(text: &str) -> impl Iterator<Item = Corefile<'_>> {
    let lines = text.lines().filter(|line| line.len() <= KEY_BYTES_MAX);
    lines.map(Corefile::parse)
}

fn starts_server(directive: &Directive<'_>, expected: Expected) -> bool {
    let opens_block = directive.has_brace || directive.words.iter().any(|word| word.ends_with('{'));
    let is_dotted = directive.name().contains('.');
    match expected {
        Expected::Zones => is_dotted || opens_block,
        _ => is_dotted && opens_block,
    }
}

fn asks_for_encryption(directive: &Directive<'_>) -> bool {
    matches!(directive.name(), "grpc" | "tls" | "tls_servername")
        || directive.arguments().iter().copied().any(is_encrypted)
        || directive.body.iter().any(asks_for_encryption)
}

/// The whole labels with which a pattern ends: `apps.test` for `^(.*)\.apps\.test\.$`.
fn literal_domain(pattern: &str) -> String {
    let plain = pattern.replace("\\.", ".").replace("[.]", ".");
    let plain = plain
        .trim_start_matches('^')
        .trim_end_matches(['$', '?', '.', ')']);
    let is_literal = |label: &&str| {
        let mut letters = label.chars();
        !label.is_empty()
            && letters.all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter))
    };
    let mut labels: Vec<&str> = plain.rsplit('.').take_while(is_literal).collect();
    labels.reverse();
    labels.join(".")
}

/// Numbers, addresses and the cluster's names are none.
fn valid_zones(words: &[&str]) -> Zones {
    let mut zones = Vec::new();
    for word in words.iter().take(ZONES_MAX) {
        let word = word.trim_end_matches('{');
        let word = word.strip_prefix("*.").unwrap_or(word);
        let word = word
            .strip_prefix('.')
            .filter(|rest| rest.starts_with(char::is_alphanumeric))
            .unwrap_or(word);
        let is_number = word != ROOT
            && word
                .chars()
                .all(|letter| letter.is_ascii_digit() || letter == '.');
        if !is_number && let Ok(parsed) = Zones::parse(&[word]) {
            zones.extend(parsed.0);
        }
    }
    zones.retain(|zone| !is_within(zone, CLUSTER));
    Zones(zones)
}
