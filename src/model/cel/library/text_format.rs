//! `'%d of %s'.format([1, 'a'])`, as in version 2 of CEL's strings extension.

use super::argument;
use super::conversions::{parse_double, to_text};
use super::strings::string;
use super::time;
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};
use coracle_object::text::quote;
use std::fmt::Write;

const PRECISION: usize = 6;
/// Go has no limit, but nobody needs more digits.
const PRECISION_MAX: usize = 1000;

/// A part of a format string.
enum Part<'f> {
    Text(&'f str),
    /// A clause such as `%.2f`: its letter and precision.
    Clause(char, usize),
}

/// Takes the next part off a format string.
fn next_part<'f>(format: &mut &'f str) -> std::result::Result<Option<Part<'f>>, String> {
    let Some(clause) = format.strip_prefix('%') else {
        let end = format.find('%').unwrap_or(format.len());
        let (text, rest) = format.split_at(end);
        *format = rest;
        return Ok((!text.is_empty()).then_some(Part::Text(text)));
    };
    if let Some(rest) = clause.strip_prefix('%') {
        *format = rest;
        return Ok(Some(Part::Text("%")));
    }
    let mut rest = clause;
    let mut precision = PRECISION;
    if let Some(digits) = clause.strip_prefix('.') {
        rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
        if rest.is_empty() {
            return Err("could not parse formatting clause: error while parsing precision: could not find end of precision specifier".into());
        }
        let number = digits
            .strip_suffix(rest)
            .and_then(|number| number.parse().ok())
            .filter(|precision| *precision <= PRECISION_MAX);
        precision =
            number.ok_or("could not parse formatting clause: error while parsing precision")?;
    }
    let mut rest = rest.chars();
    let letter = rest.next().ok_or("unexpected end of string")?;
    if !"sdfebxXo".contains(letter) {
        return Err(format!(
            "could not parse formatting clause: unrecognized formatting clause \"{letter}\""
        ));
    }
    *format = rest.as_str();
    Ok(Some(Part::Clause(letter, precision)))
}

/// The types that a clause formats, and the message for others.
fn accepted(letter: char) -> (&'static [&'static str], &'static str) {
    match letter {
        'd' => (
            &["int", "uint"],
            "decimal clause can only be used on integers",
        ),
        'f' => (
            &["double", "string"],
            "fixed-point clause can only be used on doubles",
        ),
        'e' => (
            &["double", "string"],
            "scientific clause can only be used on doubles",
        ),
        'b' => (
            &["int", "uint", "bool"],
            "only integers and bools can be formatted as binary",
        ),
        'o' => (
            &["int", "uint"],
            "octal clause can only be used on integers",
        ),
        'x' | 'X' => (
            &["int", "uint", "string", "bytes"],
            "only integers, byte buffers, and strings can be formatted as hex",
        ),
        _ => (
            &[
                "list",
                "map",
                "int",
                "uint",
                "double",
                "bool",
                "string",
                "bytes",
                "type",
                "google.protobuf.Timestamp",
                "google.protobuf.Duration",
                "null_type",
            ],
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps",
        ),
    }
}

fn check_type(letter: char, found: &str) -> std::result::Result<(), String> {
    let (types, message) = accepted(letter);
    if types.contains(&found) {
        return Ok(());
    }
    Err(format!(
        "error during formatting: {message}, was given {found}"
    ))
}

/// Checks a constant format against the types of its arguments (`dyn` fits always), before it runs. An error has the index
/// of the argument with the wrong type.
pub fn check(mut format: &str, types: &[&str]) -> std::result::Result<(), (Option<usize>, String)> {
    let mut used = 0;
    while let Some(part) = next_part(&mut format).map_err(|message| (None, message))? {
        if let Part::Clause(letter, _) = part {
            let found = types
                .get(used)
                .ok_or_else(|| (None, format!("index {used} out of range")))?;
            if *found != "dyn" {
                check_type(letter, found).map_err(|message| (Some(used), message))?;
            }
            used += 1;
        }
    }
    if types.len() > used {
        let count = types.len();
        let message =
            format!("too many arguments supplied to string.format (expected {used}, got {count})");
        return Err((None, message));
    }
    Ok(())
}

pub fn format<'a>(meter: &mut Meter, arguments: &[Value<'a>]) -> Result<Value<'a>> {
    let mut format = string(argument(arguments, 0)?)?;
    let Value::List(values) = argument(arguments, 1)? else {
        return Err(Error::no_overload());
    };
    let mut output = String::new();
    let mut used = 0;
    while let Some(part) = next_part(&mut format).map_err(Error::new)? {
        let before = output.len();
        match part {
            Part::Text(text) => output.push_str(text),
            Part::Clause(letter, precision) => {
                let value = values
                    .get(used)
                    .ok_or_else(|| Error::new(format!("index {used} out of range")))??;
                check_type(letter, value.type_name()).map_err(Error::new)?;
                clause(meter, &mut output, letter, precision, &value)?;
                used += 1;
            }
        }
        meter.allocate(output.len() - before)?;
    }
    Ok(Value::text(output))
}

fn clause(
    meter: &mut Meter,
    output: &mut String,
    letter: char,
    precision: usize,
    value: &Value,
) -> Result<()> {
    let magnitude = match value {
        Value::Int(number) => Some((*number < 0, number.unsigned_abs())),
        Value::Uint(number) => Some((false, *number)),
        Value::Bool(value) if letter == 'b' => Some((false, u64::from(*value))),
        _ => None,
    };
    if let Some((true, _)) = magnitude
        && letter != 's'
    {
        output.push('-');
    }
    let _ = match (letter, magnitude) {
        ('d', Some((_, number))) => write!(output, "{number}"),
        ('b', Some((_, number))) => write!(output, "{number:b}"),
        ('o', Some((_, number))) => write!(output, "{number:o}"),
        ('x', Some((_, number))) => write!(output, "{number:x}"),
        ('X', Some((_, number))) => write!(output, "{number:X}"),
        ('x' | 'X', None) => {
            let bytes = match value {
                Value::Bytes(bytes) => &**bytes,
                _ => string(value)?.as_bytes(),
            };
            meter.allocate(bytes.len() * 2)?;
            let hex = |byte: &u8| {
                if letter == 'x' {
                    format!("{byte:02x}")
                } else {
                    format!("{byte:02X}")
                }
            };
            output.extend(bytes.iter().map(hex));
            Ok(())
        }
        ('f', _) => {
            output.push_str(&fixed(double(value)?, precision));
            Ok(())
        }
        ('e', _) => {
            output.push_str(&scientific(double(value)?, precision));
            Ok(())
        }
        _ => return plain(meter, output, value, false),
    };
    Ok(())
}

/// Strings may stand for numbers that have no literal.
fn double(value: &Value) -> Result<f64> {
    let number = match value {
        Value::Double(number) => Some(*number),
        Value::String(text) if matches!(&**text, "NaN" | "Infinity" | "-Infinity") => {
            parse_double(text)
        }
        _ => None,
    };
    number.ok_or_else(|| Error::new("error during formatting: fixed-point clause can only be used on doubles, was given string"))
}

fn special(number: f64) -> Option<&'static str> {
    match number {
        _ if number.is_nan() => Some("NaN"),
        _ if number.is_finite() => None,
        _ if number > 0.0 => Some("∞"),
        _ => Some("-∞"),
    }
}

/// With commas between thousands, as in English.
fn fixed(number: f64, precision: usize) -> String {
    if let Some(special) = special(number) {
        return special.into();
    }
    let text = format!("{:.precision$}", number.abs());
    let whole = text.find('.').unwrap_or(text.len());
    let mut output = String::from(if number.is_sign_negative() { "-" } else { "" });
    for (at, digit) in text.char_indices() {
        if at > 0 && at < whole && (whole - at).is_multiple_of(3) {
            output.push(',');
        }
        output.push(digit);
    }
    output
}

/// `3.140000×10⁰⁰`
fn scientific(number: f64, precision: usize) -> String {
    if let Some(special) = special(number) {
        return special.into();
    }
    let text = format!("{number:.precision$e}");
    let (digits, exponent) = text.split_once('e').unwrap_or((&text, "0"));
    let power = exponent.trim_start_matches('-');
    let mut output = format!("{digits}×10");
    if exponent.starts_with('-') {
        output.push('⁻');
    }
    for digit in format!("{power:0>2}").chars() {
        let place = digit.to_digit(10).unwrap_or(0) as usize;
        output.extend("⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(place));
    }
    output
}

/// `%s`. Within lists and maps, values look like literals.
fn plain(meter: &mut Meter, output: &mut String, value: &Value, is_nested: bool) -> Result<()> {
    meter.step(1)?;
    let before = output.len();
    match value {
        Value::Null => output.push_str("null"),
        Value::List(list) => {
            meter.allocate(2 * list.len() + 2)?;
            output.push('[');
            for (index, item) in list.iter().enumerate() {
                if index > 0 {
                    output.push_str(", ");
                }
                plain(meter, output, &item?, true)?;
            }
            output.push(']');
        }
        Value::Map(map) => {
            let mut entries = Vec::new();
            for key in map.keys() {
                let mut entry = String::new();
                plain(meter, &mut entry, &key, true)?;
                entry.push(':');
                plain(
                    meter,
                    &mut entry,
                    &map.get(&key)?.unwrap_or(Value::Null),
                    true,
                )?;
                meter.allocate(entry.len())?;
                entries.push(entry);
            }
            entries.sort();
            let _ = write!(output, "{{{}}}", entries.join(", "));
        }
        Value::String(text) if is_nested => output.push_str(&quote(text)),
        Value::Double(number) if is_nested && !number.is_finite() => {
            output.push_str(&quote(&to_text(value)?));
        }
        Value::Double(number) if is_nested => {
            let _ = write!(output, "{number:.PRECISION$}");
        }
        Value::Timestamp(at, zone) if is_nested => {
            let _ = write!(
                output,
                "timestamp(\"{}\")",
                time::format_timestamp(*at, *zone)
            );
        }
        Value::Duration(nanoseconds) if is_nested => {
            let _ = write!(
                output,
                "duration(\"{}\")",
                time::format_duration(*nanoseconds)
            );
        }
        Value::Bytes(_) if is_nested => {
            let _ = write!(output, "b{}", quote(&to_text(value)?));
        }
        _ => output.push_str(&to_text(value)?),
    }
    // A list may have the same item any number of times.
    if is_nested && !matches!(value, Value::List(_)) {
        meter.allocate(output.len() - before)?;
    }
    Ok(())
}
