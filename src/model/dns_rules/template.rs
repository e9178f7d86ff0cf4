//! The directive `template` with a fixed answer, which is how Corefiles write a wildcard.
//! <https://coredns.io/plugins/template/>

use crate::block::Context;
use crate::issue::LineError;
use crate::rules::{Action, Question, QuestionType};
use crate::syntax::Directive;
use crate::zones::Zones;
use regex::bytes::Regex;
use std::net::IpAddr;

/// Of a record that names none.
const DEFAULT_TTL_SECONDS: u32 = 3600;

#[derive(Debug, Default)]
pub struct Template {
    /// `None`: every type.
    kind: Option<QuestionType>,
    zones: Zones,
    patterns: Vec<Regex>,
    fallthrough: Zones,
    addresses: Vec<IpAddr>,
    ttl: u32,
    denies_name: bool,
}

impl Template {
    pub fn parse(
        directive: &Directive<'_>,
        block: &Zones,
        context: &mut Context<'_>,
    ) -> Result<Template, LineError> {
        let ["IN" | "ANY", kind, zones @ ..] = directive.arguments() else {
            return Err(directive.unsupported());
        };
        let mut template = Template {
            kind: match *kind {
                "A" => Some(QuestionType::Ipv4),
                "AAAA" => Some(QuestionType::Ipv6),
                "ANY" => None,
                _ => return Err(directive.unsupported()),
            },
            zones: context.zones_or(zones, block, directive.line)?,
            ..Template::default()
        };

        for option in &directive.body {
            match option.words.as_slice() {
                ["fallthrough", ..] => template.fallthrough = context.fallthrough(option)?,
                ["rcode", "NOERROR"] => template.denies_name = false,
                ["rcode", "NXDOMAIN"] => template.denies_name = true,
                ["match", patterns @ ..] if !patterns.is_empty() => {
                    for pattern in patterns {
                        template
                            .patterns
                            .push(context.pattern(pattern, option.line)?);
                    }
                }
                ["answer", record] => {
                    context
                        .quotas
                        .hosts
                        .take(1)
                        .map_err(|reason| reason.at(option.line))?;
                    template
                        .add_record(record)
                        .ok_or_else(|| option.expected("\"{{ .Name }} TTL IN A ADDRESS\""))?;
                }
                _ => return Err(option.unsupported()),
            }
        }
        Ok(template)
    }

    fn add_record(&mut self, record: &str) -> Option<()> {
        let (owner, rest) = record.trim().strip_prefix("{{")?.split_once("}}")?;
        let words: Vec<&str> = rest
            .split_whitespace()
            .filter(|word| *word != "IN")
            .collect();
        let (ttl, address) = match (owner.trim(), words.as_slice()) {
            (".Name", [ttl @ .., "A", address]) => (ttl, IpAddr::V4(address.parse().ok()?)),
            (".Name", [ttl @ .., "AAAA", address]) => (ttl, IpAddr::V6(address.parse().ok()?)),
            _ => return None,
        };

        self.ttl = match ttl {
            [] => DEFAULT_TTL_SECONDS,
            [seconds] => seconds.parse().ok()?,
            _ => return None,
        };
        self.addresses.push(address);
        Some(())
    }

    /// `None`: the next directive decides.
    pub fn answer(&self, question: Question<'_>) -> Option<Action<'_>> {
        let Question { name, kind } = question;
        if !self.zones.contains(name) || self.kind.is_some_and(|own| own != kind) {
            return None;
        }

        let matches = |pattern: &Regex| pattern.is_match(name.as_bytes());
        if !self.patterns.is_empty() && !self.patterns.iter().any(matches) {
            return (!self.fallthrough.contains(name)).then_some(Action::Fail);
        }
        if self.denies_name {
            return Some(Action::NoSuchName);
        }
        Some(Action::Addresses {
            addresses: &self.addresses,
            ttl: self.ttl,
        })
    }
}
