//! Turns the keys of the ConfigMap into rules and issues.

use crate::block::{Block, Context};
use crate::issue::{Effect, Issue, LineError, Reason};
use crate::limits::{ISSUES_MAX, KEY_BYTES_MAX, ZONES_MAX};
use crate::protection::protected_zones;
use crate::rules::Rules;
use crate::syntax::{Corefile, Directive};
use crate::zones::{CLUSTER, ROOT, Zones, is_within};
use coracle_object::json_fields::map;
use serde_json::Value;

#[derive(Debug, Default)]
pub struct Reading {
    pub rules: Rules,
    /// The worst first.
    pub issues: Vec<Issue>,
}

pub fn read(config_map: &Value) -> Reading {
    let data = map(config_map, "/data").iter();
    let mut context = Context {
        files: data
            .filter_map(|(key, text)| Some((key.as_str(), text.as_str()?)))
            .collect(),
        ..Context::default()
    };

    let mut reading = Reading::default();
    let mut others = Vec::new();
    for (name, text) in context.files.clone() {
        let is_server = match name.rsplit_once('.') {
            Some((_, "server")) => true,
            Some((_, "override")) => false,
            _ => {
                others.push(name);
                continue;
            }
        };
        reading.add_key(Key { name, is_server }, text, &mut context);
    }

    for key in others {
        if !context.used_files.contains(key) {
            reading.report(key, Effect::SettingIgnored, Reason::UnusedKey.at(0));
        }
    }
    for key in map(config_map, "/binaryData").keys() {
        reading.report(key, Effect::KeySkipped, Reason::Binary.at(0));
    }
    reading
}

#[derive(Clone, Copy)]
struct Key<'a> {
    name: &'a str,
    /// It has server blocks. Otherwise it has directives for the default block.
    is_server: bool,
}

impl Reading {
    fn add_key(&mut self, key: Key<'_>, text: &str, context: &mut Context<'_>) {
        let start = (0..=KEY_BYTES_MAX.min(text.len()))
            .rev()
            .find_map(|end| text.get(..end));
        let mut file = Corefile::parse(start.unwrap_or_default());
        if text.len() > KEY_BYTES_MAX {
            file.error = Some(Reason::TooLarge(key.name.into()).at(0));
        }
        if let Some(error) = file.error {
            return self.skip(key, &file.directives, Effect::KeySkipped, error);
        }

        if !key.is_server {
            context.ignored.clear();
            match Block::parse(Zones::root(), &file.directives, context) {
                Ok(block) => {
                    self.rules.default.append(block);
                    self.report_ignored(key, context);
                }
                Err(error) => self.skip(key, &file.directives, Effect::KeySkipped, error),
            }
            return;
        }

        for server in &file.directives {
            context.ignored.clear();
            match self.parse_server(server, context) {
                Ok(block) => {
                    self.rules.servers.push(block);
                    self.report_ignored(key, context);
                }
                Err(error) => self.skip(
                    key,
                    std::slice::from_ref(server),
                    Effect::BlockSkipped,
                    error,
                ),
            }
        }
    }

    fn parse_server(
        &self,
        server: &Directive<'_>,
        context: &mut Context<'_>,
    ) -> Result<Block, LineError> {
        if server.body.is_empty()
            || matches!(server.name(), "hosts" | "forward" | "template" | "rewrite")
        {
            return Err(
                server.expected("`ZONE { … }` (bare directives belong in an .override key)")
            );
        }

        let zones = context.zones_or(&server.words, &Zones::default(), server.line)?;
        for zone in &zones.0 {
            if zone == ROOT || is_within(zone, CLUSTER) {
                return Err(Reason::BuiltInZone(zone.as_str().into()).at(server.line));
            }
            if self
                .rules
                .servers
                .iter()
                .any(|block| block.zones.0.contains(zone))
            {
                return Err(Reason::RepeatedZone(zone.as_str().into()).at(server.line));
            }
        }
        Block::parse(zones, &server.body, context)
    }

    fn skip(
        &mut self,
        key: Key<'_>,
        directives: &[Directive<'_>],
        effect: Effect,
        error: LineError,
    ) {
        let protected = protected_zones(directives, key.is_server);
        if protected.is_empty() {
            return self.report(key.name, effect, error);
        }

        let closed = &mut self.rules.closed;
        closed.0.extend(protected);
        if closed.0.len() > ZONES_MAX {
            *closed = Zones::root();
        }
        self.report(key.name, Effect::NamesFail, error);
    }

    fn report_ignored(&mut self, key: Key<'_>, context: &mut Context<'_>) {
        for error in context.ignored.drain(..) {
            self.report(key.name, Effect::SettingIgnored, error);
        }
    }

    fn report(&mut self, key: &str, effect: Effect, error: LineError) {
        let position = self.issues.partition_point(|issue| issue.effect <= effect);
        let key = key.to_owned();
        self.issues.insert(position, Issue { key, effect, error });
        self.issues.truncate(ISSUES_MAX);
    }
}
