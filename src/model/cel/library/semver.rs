//! Semantic versions. <https://semver.org>

use super::strings::string;
use super::{Function, argument};
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};
use std::cmp::Ordering;

/// Versions are ordered without their build metadata, which is not kept.
#[derive(Debug, Eq)]
pub struct Semver {
    bytes: usize,
    numbers: [u64; 3],
    prerelease: Vec<Identifier>,
}

/// Numbers come before other identifiers.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Identifier {
    Number(u64),
    Text(String),
}

impl Semver {
    /// The most that a comparison reads.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Ord for Semver {
    fn cmp(&self, other: &Semver) -> Ordering {
        // A version without a prerelease comes after those with one.
        let rank = |version: &Semver| version.prerelease.is_empty();
        (self.numbers.cmp(&other.numbers))
            .then_with(|| rank(self).cmp(&rank(other)))
            .then_with(|| self.prerelease.cmp(&other.prerelease))
    }
}

impl PartialEq for Semver {
    fn eq(&self, other: &Semver) -> bool {
        self.cmp(other).is_eq()
    }
}

impl PartialOrd for Semver {
    fn partial_cmp(&self, other: &Semver) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

fn is_identifier(text: &str) -> bool {
    !text.is_empty()
        && text
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

fn number(text: &str) -> Option<u64> {
    let is_plain =
        text.bytes().all(|byte| byte.is_ascii_digit()) && (text == "0" || !text.starts_with('0'));
    is_plain.then(|| text.parse().ok())?
}

pub fn parse(text: &str) -> Option<Semver> {
    let (text, build) = text
        .split_once('+')
        .map_or((text, None), |(text, build)| (text, Some(build)));
    let (version, prerelease) = text
        .split_once('-')
        .map_or((text, None), |(version, rest)| (version, Some(rest)));
    if build.is_some_and(|build| !build.split('.').all(is_identifier)) {
        return None;
    }
    let mut parts = version.splitn(3, '.').map(number);
    let numbers = [parts.next()??, parts.next()??, parts.next()??];
    let mut identifiers = Vec::new();
    for identifier in prerelease
        .into_iter()
        .flat_map(|prerelease| prerelease.split('.'))
    {
        identifiers.push(if identifier.bytes().all(|byte| byte.is_ascii_digit()) {
            Identifier::Number(number(identifier)?)
        } else {
            is_identifier(identifier).then(|| Identifier::Text(identifier.into()))?
        });
    }
    Some(Semver {
        bytes: text.len(),
        numbers,
        prerelease: identifiers,
    })
}

/// Accepts `v1.2` and `01.02.03`: removes a `v` and leading zeros, and adds missing numbers.
fn normalize(text: &str) -> Option<String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let mut parts: Vec<String> = text
        .splitn(3, '.')
        .map(|part| match part.trim_start_matches('0') {
            _ if part.len() < 2 => part.into(),
            number if number.starts_with(|c: char| c.is_ascii_digit()) => number.into(),
            rest => format!("0{rest}"),
        })
        .collect();
    if parts.len() < 3 && parts.last()?.contains(['+', '-']) {
        return None;
    }
    parts.resize(3, "0".into());
    Some(parts.join("."))
}

fn read(meter: &mut Meter, arguments: &[Value]) -> Result<Option<Semver>> {
    let text = string(argument(arguments, 0)?)?;
    meter.allocate(text.len() + 2 * size_of::<Identifier>() * text.matches('.').count())?;
    Ok(match arguments.get(1) {
        Some(Value::Bool(true)) => normalize(text).and_then(|text| parse(&text)),
        _ => parse(text),
    })
}

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "semver" => |meter, arguments| {
            let version = read(meter, arguments)?;
            let version =
                version.ok_or_else(|| Error::new("No Major.Minor.Patch elements found"))?;
            Ok(Value::Semver(version.into()))
        },
        "isSemver" => |meter, arguments| Ok(Value::Bool(read(meter, arguments)?.is_some())),
        ".major" => |_, arguments| part(arguments, 0),
        ".minor" => |_, arguments| part(arguments, 1),
        ".patch" => |_, arguments| part(arguments, 2),
        _ => return None,
    })
}

fn part<'a>(arguments: &[Value<'a>], index: usize) -> Result<Value<'a>> {
    match argument(arguments, 0)? {
        Value::Semver(version) => Ok(Value::Int(
            version
                .numbers
                .get(index)
                .map_or(0, |number| *number as i64),
        )),
        _ => Err(Error::no_overload()),
    }
}
