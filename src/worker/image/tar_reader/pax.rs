//! Records of the form `LENGTH KEY=VALUE\n` (POSIX pax, "pax Extended Header"). A value may contain any byte.

use super::TarError;
use super::header::{Header, Timestamp, to_size};
use std::str::FromStr;

const NANOSECOND_DIGITS: usize = 9;

/// A key and its value.
pub type Record = (Vec<u8>, Vec<u8>);

pub fn parse(mut bytes: &[u8]) -> Result<Vec<Record>, TarError> {
    let mut records = Vec::new();
    while !bytes.is_empty() {
        let (record, rest) = split_record(bytes).ok_or(TarError::Record)?;
        records.push(record);
        bytes = rest;
    }
    Ok(records)
}

fn split_record(bytes: &[u8]) -> Option<(Record, &[u8])> {
    let (length, _) = split_once(bytes, b' ')?;
    let (record, rest) = bytes.split_at_checked(decimal(length)?)?;
    let (_, assignment) = split_once(record.strip_suffix(b"\n")?, b' ')?;
    let (key, value) = split_once(assignment, b'=')?;
    Some(((key.to_vec(), value.to_vec()), rest))
}

/// Overrides the header's fields. An empty value, or an unreadable owner or time, leaves its field as it is.
pub fn apply(records: Vec<Record>, header: &mut Header) -> Result<(), TarError> {
    for (key, value) in records.iter().filter(|(_, value)| !value.is_empty()) {
        match key.as_slice() {
            b"path" => header.path.clone_from(value),
            b"linkpath" => header.link.clone_from(value),
            b"size" => header.size = to_size(decimal(value).ok_or(TarError::Number)?)?,
            b"uid" => header.uid = decimal(value).unwrap_or(header.uid),
            b"gid" => header.gid = decimal(value).unwrap_or(header.gid),
            b"mtime" => header.time = parse_time(value).unwrap_or(header.time),
            _ => {}
        }
    }
    header.records = records;
    Ok(())
}

/// Times before the epoch become the epoch.
fn parse_time(text: &[u8]) -> Option<Timestamp> {
    if text.starts_with(b"-") {
        return Some(Timestamp::default());
    }

    let (seconds, fraction) = split_once(text, b'.').unwrap_or((text, b""));
    let mut fraction = fraction.to_vec();
    fraction.resize(NANOSECOND_DIGITS, b'0');
    Some(Timestamp {
        seconds: decimal(seconds)?,
        nanoseconds: decimal::<u32>(&fraction)?.try_into().ok()?,
    })
}

fn decimal<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

fn split_once(bytes: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let mut parts = bytes.splitn(2, |byte| *byte == separator);
    parts.next().zip(parts.next())
}
