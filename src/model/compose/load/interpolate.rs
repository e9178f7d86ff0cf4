//! Replaces `$NAME` and `${NAME:-default}`. A variable's value stays text: it is never parsed as YAML or expanded again.

use super::context::{Context, Scope, Variables, check_depth};
use super::node::{Data, Node};
use crate::{Error, Location};
use coracle_object::text::split_while;
use coracle_paths::System;

/// Interpolates all values below a node, but no keys.
pub fn interpolate(node: &mut Node, scope: &Scope) -> Result<(), Error> {
    if let Data::Text(text) = &mut node.data
        && text.contains('$')
    {
        let interpolator = Interpolator {
            context: scope.context,
            sources: &[scope.variables],
            location: &node.location,
        };
        let expanded = interpolator.expand(text)?;
        node.had_variable |= expanded != text.replace("$$", "$");
        *text = expanded;
    }
    node.each_child(&mut |_, child| interpolate(child, scope))
}

pub struct Interpolator<'a> {
    pub context: &'a Context<'a>,
    /// The first that has a variable wins.
    pub sources: &'a [&'a Variables],
    pub location: &'a Location,
}

impl Interpolator<'_> {
    pub fn expand(&self, text: &str) -> Result<String, Error> {
        self.expand_nested(text, 0)
    }

    pub fn lookup(&self, name: &str) -> Result<Option<String>, Error> {
        let value = self.sources.iter().find_map(|source| source.get(name));
        let value = value.or_else(|| self.in_other_case(name));
        self.context.charge(value.map_or(0, String::len))?;
        Ok(value.cloned())
    }

    /// Windows ignores the case of a process's variables. Those of files stay exact, as on Linux.
    fn in_other_case(&self, name: &str) -> Option<&String> {
        let options = self.context.options;
        if options.system != System::Windows {
            return None;
        }
        let mut variables = options.environment.iter();
        variables.find_map(|(known, value)| known.eq_ignore_ascii_case(name).then_some(value))
    }

    fn expand_nested(&self, mut rest: &str, depth: usize) -> Result<String, Error> {
        check_depth(depth)?;
        let mut output = String::new();
        while let Some((before, after)) = rest.split_once('$') {
            output.push_str(before);
            if let Some(braced) = after.strip_prefix('{') {
                let (expression, tail) = split_at_closing_brace(braced).ok_or_else(malformed)?;
                output.push_str(&self.evaluate(expression, depth)?);
                rest = tail;
            } else if let Some((name, tail)) = split_name(after) {
                output.push_str(&self.evaluate(name, depth)?);
                rest = tail;
            } else {
                output.push('$');
                rest = after.strip_prefix('$').unwrap_or(after);
            }
        }
        Ok(output + rest)
    }

    /// Evaluates the text between the braces.
    fn evaluate(&self, expression: &str, depth: usize) -> Result<String, Error> {
        let (name, modifier) = split_name(expression).ok_or_else(malformed)?;
        let value = self.lookup(name)?;
        if value.is_some() || modifier.is_empty() {
            let mut usage = self.context.usage.borrow_mut();
            usage.record(name, value.as_deref());
        }
        if modifier.is_empty() {
            if value.is_none() {
                let message = format!("the variable {name} is not set, so it is empty");
                self.context.warn(self.location, message)?;
            }
            return Ok(value.unwrap_or_default());
        }

        // After a colon, an empty variable counts as unset.
        let value = value.filter(|value| !(value.is_empty() && modifier.starts_with(':')));
        let modifier = modifier.strip_prefix(':').unwrap_or(modifier);
        let (operator, argument) = modifier.split_at_checked(1).ok_or_else(malformed)?;
        match (operator, value) {
            ("+", Some(value))
                if super::placeholders::find(&value, self.context.options).is_some() =>
            {
                Err(Error::new(format!(
                    "{name} gets its value at each site, so `+` cannot test it here"
                ))
                .about_placeholder(name))
            }
            ("-" | "?", Some(value)) => Ok(value),
            ("-", None) | ("+", Some(_)) => self.expand_nested(argument, depth + 1),
            ("+", None) => Ok(String::new()),
            ("?", None) => {
                let mut reason = self.expand_nested(argument, depth + 1)?;
                if reason.is_empty() {
                    reason.push_str("set it in .env");
                }
                Err(Error::new(format!(
                    "the required variable {name} has no value: {reason}"
                )))
            }
            _ => Err(malformed()),
        }
    }
}

/// The message leaves out the value, which is often a password.
fn malformed() -> Error {
    Error::new("invalid variable; write ${NAME} or ${NAME:-default}, or $$ for a dollar sign")
}

fn split_name(text: &str) -> Option<(&str, &str)> {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        .then(|| split_while(text, |c| c.is_ascii_alphanumeric() || c == '_'))
}

/// Splits at the matching brace, or at the line's last one if they do not balance.
fn split_at_closing_brace(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let mut end = None;
    for (index, character) in text.char_indices() {
        match character {
            '{' => open += 1,
            '}' => {
                open -= 1;
                end = Some(index);
            }
            _ => {}
        }
        if open == 0 || character == '\n' {
            break;
        }
    }
    Some((text.get(..end?)?, text.get(end? + 1..)?))
}
