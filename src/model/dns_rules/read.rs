//! Turns the keys of the ConfigMap into rules and issues.

use crate::block::{Block, Context};
use crate::closed::Closer;
use crate::issue::{Effect, Issue, LineError, Reason};
use crate::limits::{ISSUES_MAX, KEY_BYTES_MAX};
use crate::rules::Rules;
use crate::syntax::{Corefile, Directive};
use crate::zones::{CLUSTER, ROOT, Zones, is_within};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_object::json_fields::{map, text};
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
        match Key::named(name) {
            Some(key) => reading.add_key(key, text, &mut context),
            None => others.push(name),
        }
    }

    for key in others {
        if !context.used_files.contains(key) {
            reading.report(key, Effect::SettingIgnored, Reason::UnusedKey.at(0));
        }
    }
    for (name, encoded) in map(config_map, "/binaryData") {
        let error = Reason::Binary.at(0);
        let Some(key) = Key::named(name) else {
            reading.report(name, Effect::KeySkipped, error);
            continue;
        };
        // Names are ASCII, also in Latin-1 and UTF-16.
        let bytes = STANDARD.decode(text(encoded, "")).unwrap_or_default();
        let ascii = bytes.into_iter().filter(|byte| (1..128).contains(byte));
        let ascii: String = ascii.map(char::from).collect();
        reading.skip_key(key, &ascii, error, &context);
    }
    reading
}

#[derive(Clone, Copy)]
struct Key<'a> {
    name: &'a str,
    /// It has server blocks. Otherwise it has directives for the default block.
    is_server: bool,
}

impl<'a> Key<'a> {
    fn named(name: &'a str) -> Option<Key<'a>> {
        let is_server = match name.rsplit_once('.')? {
            (_, "server") => true,
            (_, "override") => false,
            _ => return None,
        };
        Some(Key { name, is_server })
    }
}

impl Reading {
    fn add_key(&mut self, key: Key<'_>, text: &str, context: &mut Context<'_>) {
        if text.len() > KEY_BYTES_MAX {
            let error = Reason::TooLarge(key.name.into()).at(0);
            return self.skip_key(key, text, error, context);
        }
        let file = Corefile::parse(text);
        // An `acl` guards the key's other directives.
        let acl = file
            .directives
            .iter()
            .find(|directive| directive.name() == "acl");
        if let Some(error) = file.error.or(acl.map(Directive::unsupported)) {
            return self.skip_key(key, text, error, context);
        }

        for directive in &file.directives {
            context.ignored.clear();
            let one = std::slice::from_ref(directive);
            let added = if key.is_server {
                let block = self.parse_server(directive, context);
                block.map(|block| self.rules.servers.push(block))
            } else {
                let block = Block::parse(Zones::root(), one, context);
                block.map(|block| self.rules.default.append(block))
            };
            match added {
                Ok(()) => self.report_ignored(key, context),
                Err(error) => self.skip(key, Effect::BlockSkipped, error, context, |closer| {
                    closer.add(one);
                }),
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

    fn skip_key(&mut self, key: Key<'_>, text: &str, error: LineError, context: &Context<'_>) {
        self.skip(key, Effect::KeySkipped, error, context, |closer| {
            if text.len() > KEY_BYTES_MAX {
                closer.add_lines(text);
            } else {
                closer.add(&Corefile::parse(text).directives);
            }
        });
    }

    /// `effect` applies if `close` finds no names.
    fn skip(
        &mut self,
        key: Key<'_>,
        effect: Effect,
        error: LineError,
        context: &Context<'_>,
        close: impl FnOnce(&mut Closer<'_>),
    ) {
        let mut closer = Closer::new(&mut self.rules.closed, &context.files, key.is_server);
        close(&mut closer);
        let effect = if closer.has_closed {
            Effect::NamesFail
        } else {
            effect
        };
        self.report(key.name, effect, error);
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
