//! The directive `rewrite name`: answers a name with the records of another.
//! <https://coredns.io/plugins/rewrite/>

use crate::block::Context;
use crate::issue::{LineError, Reason};
use crate::syntax::Directive;
use crate::zones::{NAME_BYTES_MAX, normalize, parse_name};
use regex::bytes::Regex;

#[derive(Debug)]
enum Matcher {
    Exact(String),
    Prefix(String),
    Suffix(String),
    Substring(String),
    Pattern(Regex),
}

#[derive(Debug)]
pub struct Rewrite {
    from: Matcher,
    to: String,
    /// Later rewrites see the result.
    pub continues: bool,
}

impl Rewrite {
    pub fn parse(
        directive: &Directive<'_>,
        context: &mut Context<'_>,
    ) -> Result<Rewrite, LineError> {
        let at_line = |reason: Reason| reason.at(directive.line);
        let inner = directive.body.iter().flat_map(|option| &option.words);
        let words: Vec<&str> = directive.arguments().iter().chain(inner).copied().collect();
        let (["stop" | "continue", rule @ ..] | rule) = words.as_slice();
        // Answers always carry the name that was asked, because clients drop others.
        let ([rule @ .., "answer", "auto"] | [rule @ .., "answer", "name", _, _] | rule) = rule;
        let (kind, from, to) = match *rule {
            ["name", from, to] => ("exact", from, to),
            ["name", kind, from, to] if to.len() <= NAME_BYTES_MAX => (kind, from, to),
            _ => return Err(directive.unsupported()),
        };

        let from = match kind {
            "exact" => Matcher::Exact(parse_name(from).map_err(at_line)?),
            "prefix" => Matcher::Prefix(from.to_ascii_lowercase()),
            "suffix" => Matcher::Suffix(normalize(from)),
            "substring" => Matcher::Substring(from.to_ascii_lowercase()),
            "regex" => Matcher::Pattern(context.pattern(from, directive.line)?),
            _ => return Err(directive.unsupported()),
        };
        if to.parse::<std::net::IpAddr>().is_ok() {
            return Err(at_line(Reason::Expected(
                "a name; addresses belong in `hosts`",
                to.into(),
            )));
        }
        let to = match &from {
            Matcher::Exact(_) => parse_name(to).map_err(at_line)?,
            Matcher::Prefix(_) | Matcher::Substring(_) => to.to_ascii_lowercase(),
            Matcher::Suffix(_) => normalize(to),
            Matcher::Pattern(pattern) => {
                let groups = 0..pattern.captures_len();
                let sample = groups.fold(to.to_owned(), |to, group| fill(&to, group, "x"));
                parse_name(&sample).map_err(at_line)?;
                normalize(to)
            }
        };

        Ok(Rewrite {
            from,
            to,
            continues: words.first() == Some(&"continue"),
        })
    }

    /// `None`: the name does not match.
    pub fn apply(&self, name: &str) -> Option<String> {
        let to = &self.to;
        match &self.from {
            Matcher::Exact(from) => (name == from).then(|| to.clone()),
            Matcher::Prefix(from) => Some(format!("{to}{}", name.strip_prefix(from)?)),
            Matcher::Suffix(from) => Some(format!("{}{to}", name.strip_suffix(from)?)),
            Matcher::Substring(from) => name.contains(from).then(|| name.replace(from, to)),
            Matcher::Pattern(pattern) => {
                let groups = pattern.captures(name.as_bytes())?;
                let mut result = to.clone();
                for (group, found) in groups.iter().enumerate() {
                    let text = found.and_then(|found| name.get(found.range()));
                    result = fill(&result, group, text.unwrap_or_default());
                    if result.len() > 2 * NAME_BYTES_MAX {
                        break;
                    }
                }
                Some(result)
            }
        }
    }
}

fn fill(template: &str, group: usize, text: &str) -> String {
    template.replace(&format!("{{{group}}}"), text)
}
