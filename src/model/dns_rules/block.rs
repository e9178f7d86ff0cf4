//! Reads the directives of one server block.

use crate::forward::Forward;
use crate::hosts::Hosts;
use crate::issue::{LineError, Reason};
use crate::limits::{ISSUES_MAX, KEY_BYTES_MAX, Quotas};
use crate::rewrite::Rewrite;
use crate::syntax::Directive;
use crate::template::Template;
use crate::zones::Zones;
use regex::bytes::{Regex, RegexBuilder};
use std::collections::{BTreeMap, BTreeSet};

/// Where k3s mounts the ConfigMap.
pub const DIRECTORY: &str = "/etc/coredns/custom/";
/// Of `cache` without a number.
const DEFAULT_CACHE_SECONDS: u32 = 3600;
const PATTERN_BYTES_MAX: usize = 512;
const COMPILED_PATTERN_BYTES_MAX: usize = 32 << 10;
/// They change no answer.
pub const MONITORING: [&str; 8] = [
    "debug",
    "dnstap",
    "health",
    "log",
    "pprof",
    "prometheus",
    "ready",
    "trace",
];

#[derive(Debug, Default)]
pub struct Block {
    pub zones: Zones,
    pub rewrites: Vec<Rewrite>,
    pub templates: Vec<Template>,
    pub hosts: Vec<Hosts>,
    pub forwards: Vec<Forward>,
    pub cache_seconds: Option<u32>,
}

impl Block {
    pub fn parse(
        zones: Zones,
        directives: &[Directive<'_>],
        context: &mut Context<'_>,
    ) -> Result<Block, LineError> {
        let mut block = Block {
            zones,
            ..Block::default()
        };
        for directive in directives {
            context
                .quotas
                .directives
                .take(1)
                .map_err(|reason| reason.at(directive.line))?;
            block.add(directive, context)?;
        }
        Ok(block)
    }

    fn add(
        &mut self,
        directive: &Directive<'_>,
        context: &mut Context<'_>,
    ) -> Result<(), LineError> {
        let zones = &self.zones;
        match directive.words.as_slice() {
            [name, ..] if name.contains('.') && !directive.body.is_empty() => {
                return Err(
                    directive.expected("a directive (a zone's block belongs in a .server key)")
                );
            }
            _ if directive.body.iter().any(|option| !option.body.is_empty()) => {
                return Err(Reason::TooDeep.at(directive.line));
            }
            ["hosts", ..] => self.hosts.push(Hosts::parse(directive, zones, context)?),
            ["forward", ..] => self
                .forwards
                .push(Forward::parse(directive, zones, context)?),
            ["rewrite", ..] => self.rewrites.push(Rewrite::parse(directive, context)?),
            ["template", ..] => self
                .templates
                .push(Template::parse(directive, zones, context)?),
            ["cache", arguments @ ..] => {
                self.cache_seconds = match arguments {
                    _ if !directive.body.is_empty() => None,
                    [] => Some(DEFAULT_CACHE_SECONDS),
                    [seconds] => seconds.parse().ok(),
                    _ => None,
                };
                if self.cache_seconds.is_none() {
                    context.ignore_directive(directive);
                }
            }
            // The server always does their jobs.
            ["errors" | "loop" | "reload", ..]
            | ["loadbalance"]
            | ["loadbalance", "round_robin"]
            | ["kubernetes", "cluster.local"]
            | ["kubernetes", "cluster.local", "in-addr.arpa", "ip6.arpa"] => {
                for option in &directive.body {
                    match option.words.as_slice() {
                        ["pods", "insecure"] | ["fallthrough", "in-addr.arpa", "ip6.arpa"] => {}
                        ["ttl" | "consolidate" | "stacktrace", ..] => {
                            context.ignore_directive(option);
                        }
                        _ => return Err(option.unsupported()),
                    }
                }
            }
            // `whoami` stands at the end of many examples, and gives no address.
            [name, ..] if MONITORING.contains(name) || *name == "whoami" => {
                context.ignore_directive(directive);
            }
            _ => return Err(directive.unsupported()),
        }
        Ok(())
    }

    pub fn append(&mut self, other: Block) {
        self.rewrites.extend(other.rewrites);
        self.templates.extend(other.templates);
        self.hosts.extend(other.hosts);
        self.forwards.extend(other.forwards);
        self.cache_seconds = other.cache_seconds.or(self.cache_seconds);
    }
}

/// The state that the blocks of a ConfigMap share while they are read.
#[derive(Default)]
pub struct Context<'a> {
    pub files: BTreeMap<&'a str, &'a str>,
    pub used_files: BTreeSet<&'a str>,
    pub quotas: Quotas,
    /// The settings without effect in the current block.
    pub ignored: Vec<LineError>,
}

impl<'a> Context<'a> {
    pub fn ignore(&mut self, error: LineError) {
        if self.ignored.len() < ISSUES_MAX {
            self.ignored.push(error);
        }
    }

    pub fn ignore_directive(&mut self, directive: &Directive<'_>) {
        self.ignore(Reason::NoEffect(directive.quoted()).at(directive.line));
    }

    pub fn file(&mut self, path: &str) -> Result<&'a str, Reason> {
        let found = path
            .strip_prefix(DIRECTORY)
            .and_then(|key| self.files.get_key_value(key));
        let (&key, &text) = found.ok_or_else(|| Reason::MissingFile(path.into()))?;
        self.used_files.insert(key);

        if text.len() > KEY_BYTES_MAX {
            return Err(Reason::TooLarge(key.into()));
        }
        Ok(text)
    }

    pub fn zones_or(
        &mut self,
        words: &[&str],
        default: &Zones,
        line: usize,
    ) -> Result<Zones, LineError> {
        let zones = match words {
            [] => default.clone(),
            _ => Zones::parse(words).map_err(|reason| reason.at(line))?,
        };
        self.quotas
            .zones
            .take(zones.0.len())
            .map_err(|reason| reason.at(line))?;
        Ok(zones)
    }

    pub fn fallthrough(&mut self, option: &Directive<'_>) -> Result<Zones, LineError> {
        self.zones_or(option.arguments(), &Zones::root(), option.line)
    }

    pub fn pattern(&mut self, source: &str, line: usize) -> Result<Regex, LineError> {
        let invalid =
            || Reason::Expected("a small, valid regular expression", source.into()).at(line);
        self.quotas
            .patterns
            .take(1)
            .map_err(|reason| reason.at(line))?;
        if source.len() > PATTERN_BYTES_MAX {
            return Err(invalid());
        }

        RegexBuilder::new(source)
            .unicode(false)
            .size_limit(COMPILED_PATTERN_BYTES_MAX)
            .build()
            .map_err(|_| invalid())
    }
}
