//! The version in a Coracle binary. It can be read from the file, also if that is built for another processor.

use coracle_records::skew::{self, SkewError};
use std::fmt;
use std::fs::File;
use std::io::{BufRead, BufReader, Read, Seek};

/// Begins the line with the version. Only the programs for nodes have that line.
pub const PREFIX: &str = "coracle binary v";
/// More than a version has.
const VERSION_BYTES_MAX: usize = 128;

/// A version and build, ordered by age.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(semver::Version);

impl Version {
    /// Older than any release.
    pub const ZERO: Version = Version(semver::Version::new(0, 0, 0));

    /// `1.2.3`, `1.2.3-rc.1` or `1.2.3+20261231235959`. The build is empty in a binary that was not stamped.
    pub fn parse(text: &str) -> Option<Version> {
        text.strip_suffix('+')
            .unwrap_or(text)
            .parse()
            .ok()
            .map(Version)
    }

    /// The version in a binary. `None`: it has no stamp.
    pub fn read(mut file: &File) -> std::io::Result<Option<Version>> {
        file.rewind()?;
        Version::find(BufReader::new(file))
    }

    /// Whether it may run beside this program.
    pub fn check_skew(&self) -> Result<(), SkewError> {
        skew::check(&self.0.to_string())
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
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "v{}", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_ordered_by_age() {
        let ages = [
            "1.1.0+",
            "1.1.0+20261221000000",
            "1.1.0+20261222000000",
            "1.2.0-rc.1+20261223000000",
            "1.2.0",
            "1.10.0+20250101000000",
        ];
        let versions: Vec<Version> = ages.iter().map(|t| Version::parse(t).unwrap()).collect();
        assert!(versions.is_sorted_by(|older, newer| older < newer));
        assert_eq!(versions[0].to_string(), "v1.1.0");
        assert_eq!(versions[3].to_string(), "v1.2.0-rc.1+20261223000000");
        for wrong in ["", "1", "1.2", "1.2.x", "1.2.3+a b", "1.2.3-?"] {
            assert_eq!(Version::parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_version_is_found_in_a_binary() {
        let binary = b"\0\xff\ncoracle binary v1.2.3+\n\n\n\0";
        assert_eq!(Version::find(&binary[..]).unwrap(), Version::parse("1.2.3"));
        // The text alone, as this program has it to search for.
        let other = b"\ncoracle binary v\ncoracle binary vx\n";
        assert_eq!(Version::find(&other[..]).unwrap(), None);
    }
}
