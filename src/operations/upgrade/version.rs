//! The version in a Coracle binary. It can be read from the file, also if that is built for another processor.

use super::stamp::{PREFIX, Stamp};
use std::cmp::Ordering;
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};

/// Binaries from before the stamp only have the text that `coracle version` prints.
const PRINTED: &[u8] = b"Client Version: v";
/// More than a version has.
const VERSION_BYTES_MAX: usize = 128;

/// A version and build, ordered by age.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    numbers: Vec<u64>,
    /// `rc.1`, or empty.
    prerelease: String,
    /// `None`: from before the stamp. Such a binary cannot perform the step of an upgrade in turns.
    build: Option<String>,
}

impl Version {
    /// The version of this program.
    pub fn own() -> Version {
        Version::parse(Stamp::own().version).unwrap_or(Version {
            numbers: Vec::new(),
            prerelease: String::new(),
            build: Some(String::new()),
        })
    }

    /// Whether the binary knows `upgrade-step`.
    pub fn has_step(&self) -> bool {
        self.build.is_some()
    }

    /// `1.2.3`, `1.2.3-rc.1` or `1.2.3+20261231235959`.
    pub(super) fn parse(text: &str) -> Option<Version> {
        let (text, build) = match text.split_once('+') {
            Some((text, build)) => (text, Some(build)),
            None => (text, None),
        };
        let (numbers, prerelease) = text.split_once('-').unwrap_or((text, ""));
        let numbers: Vec<u64> = numbers
            .split('.')
            .map(|number| number.parse().ok())
            .collect::<Option<_>>()?;
        let is_word = |text: &str| {
            text.bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'.' || byte == b'-')
        };
        let valid = numbers.len() == 3 && is_word(prerelease) && is_word(build.unwrap_or_default());
        valid.then(|| Version {
            numbers,
            prerelease: prerelease.to_owned(),
            build: build.map(str::to_owned),
        })
    }

    /// The version in a binary. `None`: it is not a coracle.
    pub fn read(mut file: &File) -> std::io::Result<Option<Version>> {
        file.rewind()?;
        let found = Version::find(BufReader::new(file))?;
        if found.is_some() {
            return Ok(found);
        }
        file.rewind()?;
        Version::find_printed(BufReader::new(file))
    }

    fn find(mut binary: impl BufRead) -> std::io::Result<Option<Version>> {
        let mut line = Vec::new();
        loop {
            line.clear();
            // The stamp begins after a newline, so longer lines may be cut anywhere.
            let limit = (PREFIX.len() + VERSION_BYTES_MAX) as u64;
            if (&mut binary).take(limit).read_until(b'\n', &mut line)? == 0 {
                return Ok(None);
            }
            let text = std::str::from_utf8(&line).ok();
            let text = text.and_then(|text| text.strip_prefix(PREFIX)?.strip_suffix('\n'));
            if let Some(version) = text.and_then(Version::parse) {
                return Ok(Some(version));
            }
        }
    }

    /// The same for a binary without the stamp.
    fn find_printed(mut binary: impl BufRead) -> std::io::Result<Option<Version>> {
        let mut before = Vec::new();
        loop {
            if before.len() > PRINTED.len() {
                before.drain(..before.len() - PRINTED.len());
            }
            let limit = 64 << 10;
            if (&mut binary).take(limit).read_until(b'v', &mut before)? == 0 {
                return Ok(None);
            }
            if !before.ends_with(PRINTED) {
                continue;
            }
            before.clear();
            let mut numbers = String::new();
            for byte in (&mut binary).bytes().take(VERSION_BYTES_MAX) {
                match byte? {
                    byte @ (b'0'..=b'9' | b'.') => numbers.push(char::from(byte)),
                    other => {
                        before.push(other);
                        break;
                    }
                }
            }
            if let Some(version) = Version::parse(&numbers) {
                return Ok(Some(version));
            }
        }
    }
}

impl Ord for Version {
    fn cmp(&self, other: &Version) -> Ordering {
        let released = |version: &Version| version.prerelease.is_empty();
        self.numbers
            .cmp(&other.numbers)
            .then(released(self).cmp(&released(other)))
            .then_with(|| self.prerelease.cmp(&other.prerelease))
            .then_with(|| self.build.cmp(&other.build))
    }
}

impl PartialOrd for Version {
    fn partial_cmp(&self, other: &Version) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let numbers: Vec<String> = self.numbers.iter().map(u64::to_string).collect();
        write!(f, "v{}", numbers.join("."))?;
        if !self.prerelease.is_empty() {
            write!(f, "-{}", self.prerelease)?;
        }
        match self.build.as_deref() {
            None | Some("") => Ok(()),
            Some(build) => write!(f, "+{build}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_age() {
        let ages = [
            "0.1.0",
            "0.1.0+",
            "0.1.0+20261221000000",
            "0.1.0+20261222000000",
            "0.2.0-rc.1+20261223000000",
            "0.2.0",
            "0.10.0+20250101000000",
        ];
        let versions: Vec<Version> = ages.iter().map(|t| Version::parse(t).unwrap()).collect();
        assert!(versions.is_sorted_by(|older, newer| older < newer));
        assert_eq!(versions[1].to_string(), "v0.1.0");
        assert_eq!(versions[4].to_string(), "v0.2.0-rc.1+20261223000000");
        for wrong in ["", "1", "1.2", "1.2.x", "1.2.3+a b", "1.2.3-?"] {
            assert_eq!(Version::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_version_is_found_in_a_binary() {
        let own = std::fs::read("/proc/self/exe").unwrap();
        assert_eq!(Version::find(&own[..]).unwrap(), Some(Version::own()));
        assert!(Version::own().has_step());
        // The text alone, as this program has it to search for.
        let other =
            b"\ncoracle binary v\nClient Version: \0Client Version: vx\0Client Version: v0.1.0Next";
        assert_eq!(Version::find(&other[..]).unwrap(), None);
        let old = Version::find_printed(&other[..]).unwrap().unwrap();
        assert!(old.to_string() == "v0.1.0" && !old.has_step() && old < Version::own());
        assert_eq!(Version::find_printed(&b"#!/bin/sh"[..]).unwrap(), None);
    }
}
