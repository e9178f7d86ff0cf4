//! Times in Go's syntax.

use super::Function;
use crate::evaluator::meter::Meter;
use crate::evaluator::value::{Error, Result, Value};
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};
use jiff::{SignedDuration, Timestamp};

/// Go's zero value.
pub const ZERO: DateTime = DateTime::constant(1, 1, 1, 0, 0, 0, 0);
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

pub fn from_seconds(seconds: i64) -> Option<DateTime> {
    let at = EPOCH.checked_add(SignedDuration::from_secs(seconds)).ok()?;
    (at.year() > 0).then_some(at)
}

/// Seconds since 1970.
pub fn seconds(at: DateTime) -> i64 {
    let since = at.duration_since(EPOCH);
    since.as_secs() - i64::from(since.subsec_nanos() < 0)
}

/// RFC 3339 with its offset.
pub fn parse_rfc3339<'a>(text: &str) -> Option<Value<'a>> {
    parse_with_zone(text, false)
}

/// A field with `format: date-time` may leave out the time zone.
pub fn parse_date_time<'a>(text: &str) -> Option<Value<'a>> {
    if text.is_empty() {
        return Some(Value::Timestamp(EPOCH, 0));
    }
    parse_with_zone(text, true)
}

fn parse_with_zone<'a>(text: &str, is_zone_optional: bool) -> Option<Value<'a>> {
    let bytes = text.as_bytes();
    let has_form = bytes.len() >= 19
        && text.is_ascii()
        && b"0000-00-00T00:00:00"
            .iter()
            .zip(bytes)
            .all(|(form, byte)| {
                if *form == b'0' {
                    byte.is_ascii_digit()
                } else {
                    form == byte
                }
            });
    if !has_form {
        return None;
    }
    let zone_start = text
        .get(19..)?
        .find(['Z', '+', '-'])
        .map_or(text.len(), |start| 19 + start);
    let (local, zone) = text.split_at_checked(zone_start)?;
    let zone = match zone {
        "" if is_zone_optional => 0,
        zone => parse_zone(zone)?,
    };
    let local: DateTime = local.parse().ok()?;
    let at = shift(local, -zone)?;
    (at.year() > 0).then_some(Value::Timestamp(at, zone))
}

/// `Z` or `+01:00`, in seconds.
fn parse_zone(text: &str) -> Option<i32> {
    if text == "Z" {
        return Some(0);
    }
    let (hours, minutes) = text.get(1..)?.split_once(':')?;
    if hours.len() != 2 || minutes.len() != 2 {
        return None;
    }
    let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
    let seconds = hours * 3600 + minutes * 60;
    (hours <= 24 && minutes < 60).then_some(if text.starts_with('-') {
        -seconds
    } else {
        seconds
    })
}

pub fn parse_date<'a>(text: &str) -> Option<Value<'a>> {
    if text.len() != 10 {
        return None;
    }
    parse_rfc3339(&format!("{text}T00:00:00Z"))
}

fn shift(at: DateTime, seconds: i32) -> Option<DateTime> {
    at.checked_add(SignedDuration::from_secs(seconds.into()))
        .ok()
}

/// RFC 3339 with as many digits of the fraction as needed.
pub fn format_timestamp(at: DateTime, zone: i32) -> String {
    let local = shift(at, zone).filter(|_| zone != 0);
    let Some(local) = local else {
        return format!("{at}Z");
    };
    let minutes = zone.abs() / 60;
    let sign = if zone < 0 { '-' } else { '+' };
    format!("{local}{sign}{:02}:{:02}", minutes / 60, minutes % 60)
}

pub fn format_duration(nanoseconds: i64) -> String {
    let seconds = (nanoseconds / 1_000_000_000) as f64 + (nanoseconds % 1_000_000_000) as f64 / 1e9;
    format!("{seconds}s")
}

/// The functions that read a part of a time, or the length of a duration in a unit.
pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        ".getFullYear" => |_, arguments| part(arguments, |at| at.year().into(), 0),
        ".getMonth" => |_, arguments| part(arguments, |at| i64::from(at.month()) - 1, 0),
        ".getDayOfYear" => |_, arguments| part(arguments, |at| i64::from(at.day_of_year()) - 1, 0),
        ".getDayOfMonth" => |_, arguments| part(arguments, |at| i64::from(at.day()) - 1, 0),
        ".getDate" => |_, arguments| part(arguments, |at| at.day().into(), 0),
        ".getDayOfWeek" => |_, arguments| {
            part(
                arguments,
                |at| at.weekday().to_sunday_zero_offset().into(),
                0,
            )
        },
        ".getHours" => |_, arguments| part(arguments, |at| at.hour().into(), 3_600_000_000_000),
        ".getMinutes" => |_, arguments| part(arguments, |at| at.minute().into(), 60_000_000_000),
        ".getSeconds" => |_, arguments| part(arguments, |at| at.second().into(), 1_000_000_000),
        ".getMilliseconds" => {
            |_: &mut Meter, arguments| part(arguments, |at| at.millisecond().into(), 1_000_000)
        }
        _ => return None,
    })
}

fn part<'a>(arguments: &[Value<'a>], read: fn(DateTime) -> i64, unit: i64) -> Result<Value<'a>> {
    match arguments {
        [Value::Duration(nanoseconds)] if unit > 0 => Ok(Value::Int(nanoseconds / unit)),
        [Value::Timestamp(at, _)] => Ok(Value::Int(read(*at))),
        [Value::Timestamp(at, _), Value::String(zone)] => {
            let local = shift(*at, offset(zone, *at)?);
            let local = local.ok_or_else(|| Error::new("timestamp overflow"))?;
            Ok(Value::Int(read(local)))
        }
        _ => Err(Error::no_overload()),
    }
}

/// The offset in seconds of `Europe/Berlin` at a time, or of `02:00` and `-07:30`.
fn offset(name: &str, at: DateTime) -> Result<i32> {
    let Some((hours, minutes)) = name.split_once(':') else {
        let name = if name.is_empty() { "UTC" } else { name };
        let zone =
            TimeZone::get(name).map_err(|_| Error::new(format!("unknown time zone {name}")))?;
        let at = Offset::UTC.to_timestamp(at).unwrap_or(Timestamp::MAX);
        return Ok(zone.to_offset(at).seconds());
    };
    let seconds = || {
        let (hours, minutes): (i32, i32) = (hours.parse().ok()?, minutes.parse().ok()?);
        let minutes = (0..60).contains(&minutes).then_some(minutes)?;
        let minutes = if name.starts_with('-') {
            -minutes
        } else {
            minutes
        };
        hours.checked_mul(3600)?.checked_add(minutes * 60)
    };
    seconds().ok_or_else(|| Error::new(format!("invalid time zone offset: {name}")))
}
