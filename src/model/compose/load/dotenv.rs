//! Reads `.env`, `env_file` and `label_file`.

use super::context::{Context, Variables};
use super::interpolate::Interpolator;
use crate::Error;
use coracle_object::text::split_while;
use std::path::Path;

/// Roughly the memory of a variable, without its text.
const VARIABLE_BYTES: usize = 128;

#[derive(Clone, Copy)]
pub enum Format {
    /// With quotes, comments after values, and interpolation.
    Dotenv,
    /// Everything after `=` is the value.
    Raw,
}

/// Adds a file's variables to `variables`. References are looked up in `outer` first.
pub fn read(
    path: &Path,
    format: Format,
    outer: &[&Variables],
    variables: &mut Variables,
    context: &Context,
) -> Result<(), Error> {
    let text = context.read(path)?;
    context.usage.borrow_mut().files.insert(path.to_owned());
    let mut location = context.first_line(path);
    let mut rest = text.as_str();
    while !rest.is_empty() {
        let sources = [outer, &[&*variables]].concat();
        let interpolator = Interpolator {
            context,
            sources: &sources,
            location: &location,
        };
        let start = rest;
        let assignment = statement(&mut rest, format, &interpolator);
        if let Some((name, value)) = assignment.map_err(|error| error.at(&location))? {
            context.charge(VARIABLE_BYTES)?;
            variables.insert(name.to_owned(), value);
        }

        let consumed = start.bytes().take(start.len() - rest.len());
        location.line += consumed.filter(|byte| *byte == b'\n').count();
    }
    Ok(())
}

/// Adds the variables of `.env` files that `variables` does not have yet. Later files win over earlier ones.
pub fn fill(
    variables: &mut Variables,
    paths: &[impl AsRef<Path>],
    context: &Context,
) -> Result<(), Error> {
    let mut added = Variables::new();
    for path in paths {
        read(
            path.as_ref(),
            Format::Dotenv,
            &[variables],
            &mut added,
            context,
        )?;
    }
    added.append(variables);
    *variables = added;
    Ok(())
}

fn is_blank(character: char) -> bool {
    character.is_whitespace() && character != '\n'
}

fn take_line<'a>(rest: &mut &'a str) -> &'a str {
    let (line, tail) = rest.split_once('\n').unwrap_or((rest, ""));
    *rest = tail;
    line
}

/// Consumes one assignment, comment or empty line.
fn statement<'a>(
    rest: &mut &'a str,
    format: Format,
    interpolator: &Interpolator,
) -> Result<Option<(&'a str, String)>, Error> {
    *rest = rest.trim_start_matches(is_blank);
    if rest.is_empty() || rest.starts_with(['#', '\n']) {
        take_line(rest);
        return Ok(None);
    }
    if let Some(tail) = rest.strip_prefix("export")
        && tail.starts_with(is_blank)
    {
        *rest = tail.trim_start_matches(is_blank);
    }

    let (name, tail) = split_while(rest, |c| match format {
        Format::Dotenv => c.is_alphanumeric() || "_.-[]".contains(c),
        Format::Raw => !c.is_whitespace() && c != '=',
    });
    *rest = tail.trim_start_matches(is_blank);
    if rest.is_empty() || rest.starts_with('\n') {
        return Ok(interpolator.lookup(name)?.map(|value| (name, value)));
    }

    let expected = || {
        Error::new("expected NAME=VALUE, with only letters, digits, `_`, `.` and `-` in the name")
    };
    *rest = rest.strip_prefix(['=', ':']).ok_or_else(expected)?;
    let value = match format {
        Format::Dotenv => value(rest, interpolator).map_err(|error| error.below(name))?,
        Format::Raw => take_line(rest).to_owned(),
    };
    Ok(Some((name, value)))
}

fn value(rest: &mut &str, interpolator: &Interpolator) -> Result<String, Error> {
    *rest = rest.trim_start_matches(is_blank);
    let mut characters = rest.chars();
    let Some(quote @ ('"' | '\'')) = characters.next() else {
        let line = take_line(rest);
        let value = line.split_once(" #").map_or(line, |(value, _)| value);
        return interpolator.expand(value.trim_end());
    };

    let mut next = || {
        characters
            .next()
            .ok_or_else(|| Error::new("the closing quote is missing"))
    };
    let mut value = String::new();
    loop {
        match next()? {
            '\\' => unescape(next()?, quote, &mut value),
            character if character == quote => break,
            character => value.push(character),
        }
    }

    *rest = characters.as_str();
    if quote == '"' {
        interpolator.expand(&value)
    } else {
        Ok(value)
    }
}

fn unescape(escaped: char, quote: char, output: &mut String) {
    match (quote, escaped) {
        ('"', '"' | '\\') | ('\'', '\'') => output.push(escaped),
        ('"', '$') => output.push_str("$$"),
        ('"', 'a') => output.push('\u{7}'),
        ('"', 'b') => output.push('\u{8}'),
        ('"', 'f') => output.push('\u{c}'),
        ('"', 'n') => output.push('\n'),
        ('"', 'r') => output.push('\r'),
        ('"', 't') => output.push('\t'),
        ('"', 'v') => output.push('\u{b}'),
        _ => output.extend(['\\', escaped]),
    }
}
