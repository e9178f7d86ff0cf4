//! The host's time zone, found like Go's `time.Local`: `TZ`, then `/etc/localtime`, then UTC.
//! <https://pkg.go.dev/time#Location>

use jiff::tz::TimeZone;
use std::ffi::OsStr;
use std::path::Path;

const LOCALTIME: &str = "/etc/localtime";
const ZONEINFO: &str = "/usr/share/zoneinfo";

/// A zone by its name. The host's rules come before the built-in ones, because its updates bring changes of summer time.
pub fn named(name: &str) -> Option<TimeZone> {
    named_in(Path::new(ZONEINFO), name)
}

fn named_in(directory: &Path, name: &str) -> Option<TimeZone> {
    // Only known names become paths.
    let built_in = TimeZone::get(name).ok()?;
    let of_host = built_in
        .iana_name()
        .and_then(|name| TimeZone::tzif(name, &std::fs::read(directory.join(name)).ok()?).ok());
    Some(of_host.unwrap_or(built_in))
}

pub fn host_time_zone() -> TimeZone {
    find(std::env::var_os("TZ").as_deref(), Path::new(LOCALTIME))
}

/// `variable` is the value of `TZ`. An unreadable zone means UTC, as in Go.
fn find(variable: Option<&OsStr>, localtime: &Path) -> TimeZone {
    let zone = match variable {
        None => read(localtime),
        Some(value) => {
            let value = value.to_str().unwrap_or_default();
            let name = value.strip_prefix(':').unwrap_or(value);
            if name.starts_with('/') {
                read(Path::new(name))
            } else {
                named(name)
            }
        }
    };
    zone.unwrap_or(TimeZone::UTC)
}

/// Reads a compiled time zone file (RFC 9636).
fn read(file: &Path) -> Option<TimeZone> {
    let bytes = std::fs::read(file).ok()?;
    TimeZone::tzif("Local", &bytes).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use jiff::Timestamp;

    /// A version 1 file of a zone that is always two hours ahead of UTC.
    fn two_hours_ahead() -> Vec<u8> {
        let mut file = b"TZif".to_vec();
        file.extend([0; 16]);
        // No UT or standard indicators, leap seconds or transitions; one type with a four-letter name.
        for count in [0_u32, 0, 0, 0, 1, 4] {
            file.extend(count.to_be_bytes());
        }
        file.extend(7200_i32.to_be_bytes());
        file.extend([0, 0]);
        file.extend(b"TWO\0");
        file
    }

    #[test]
    fn tz_variable_overrides_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("localtime");
        std::fs::write(&file, two_hours_ahead()).unwrap();
        let missing = dir.path().join("missing");
        let of_file = file.to_str().unwrap();
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        for (variable, localtime, hours) in [
            (None, &file, 2),
            (None, &missing, 0),
            (Some(""), &file, 0),
            (Some("Asia/Tokyo"), &file, 9),
            (Some(":Asia/Tokyo"), &file, 9),
            (Some(of_file), &missing, 2),
            (Some("Mars/Base"), &file, 0),
        ] {
            let zone = find(variable.map(OsStr::new), localtime);
            let offset = zone.to_offset(now).seconds();
            assert_eq!(offset, hours * 3600, "{variable:?}");
        }
    }

    #[test]
    fn the_hosts_rules_come_before_the_built_in_ones() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["Japan", "other"] {
            std::fs::write(dir.path().join(name), two_hours_ahead()).unwrap();
        }
        let hours = |name| {
            named_in(dir.path(), name)
                .map(|zone| zone.to_offset(Timestamp::UNIX_EPOCH).seconds() / 3600)
        };
        assert_eq!(
            ["Japan", "Asia/Tokyo", "other"].map(hours),
            [Some(2), Some(9), None]
        );
    }
}
