//! Named formats such as `format.dns1123Label()`.

use super::strings::string;
use super::{Function, argument};
use crate::evaluator::value::{Error, Result, Value};
use coracle_object::names;
use coracle_object::string_formats::{is_base64, is_date, is_date_time};
use coracle_object::url;

type Check = fn(&str) -> std::result::Result<(), String>;

#[derive(Debug)]
pub struct Format {
    name: &'static str,
    /// The length of upstream's regular expression, on which the cost depends.
    pub pattern_length: u64,
    check: Check,
}

const fn format(name: &'static str, pattern_length: u64, check: Check) -> Format {
    Format {
        name,
        pattern_length,
        check,
    }
}

static FORMATS: [Format; 13] = [
    format("dns1123Label", 30, names::check_label),
    format("dns1123Subdomain", 60, names::check_subdomain),
    format("dns1035Label", 30, check_dns1035_label),
    format("qualifiedName", 60, names::check_qualified),
    format("dns1123LabelPrefix", 30, |text| {
        names::check_label(&as_prefix(text))
    }),
    format("dns1123SubdomainPrefix", 60, |text| {
        names::check_subdomain(&as_prefix(text))
    }),
    format("dns1035LabelPrefix", 30, |text| {
        check_dns1035_label(&as_prefix(text))
    }),
    format("labelValue", 40, names::check_label_value),
    format("uri", 1103, |text| url::parse(text).map(|_| ())),
    format("uuid", 77, |text| {
        when(is_uuid(text), "does not match the UUID format")
    }),
    format("byte", 84, |text| when(is_base64(text), "invalid base64")),
    format("date", 88, |text| when(is_date(text), "invalid date")),
    format("datetime", 88, |text| {
        when(is_date_time(text), "invalid datetime")
    }),
];

fn when(is_valid: bool, message: &str) -> std::result::Result<(), String> {
    if is_valid {
        Ok(())
    } else {
        Err(message.into())
    }
}

/// A prefix of a name may end with a dash.
fn as_prefix(text: &str) -> String {
    match text.strip_suffix('-') {
        Some(start) if !start.is_empty() => format!("{start}a"),
        _ => text.into(),
    }
}

fn check_dns1035_label(text: &str) -> std::result::Result<(), String> {
    const RULE: &str = "a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')";
    if text.len() <= 63 {
        let is_valid =
            names::check_label(text).is_ok() && text.starts_with(|c: char| c.is_ascii_lowercase());
        return when(is_valid, RULE);
    }
    names::check_label(text)
}

fn is_uuid(text: &str) -> bool {
    let mut digits = 0;
    for byte in text.bytes() {
        match byte {
            b'-' if matches!(digits, 8 | 12 | 16 | 20) => {}
            _ if byte.is_ascii_hexdigit() => digits += 1,
            _ => return false,
        }
    }
    digits == 32 && !text.contains("--")
}

fn find_format(name: &str) -> Option<&'static Format> {
    FORMATS.iter().find(|format| format.name == name)
}

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "format.named" => |_, arguments| {
            let format = find_format(string(argument(arguments, 0)?)?);
            Ok(format.map_or(Value::NONE, |format| Value::Format(format).some()))
        },
        ".validate" => validate,
        "format.dns1123Label" => |_, _| Ok(Value::Format(&FORMATS[0])),
        "format.dns1123Subdomain" => |_, _| Ok(Value::Format(&FORMATS[1])),
        "format.dns1035Label" => |_, _| Ok(Value::Format(&FORMATS[2])),
        "format.qualifiedName" => |_, _| Ok(Value::Format(&FORMATS[3])),
        "format.dns1123LabelPrefix" => |_, _| Ok(Value::Format(&FORMATS[4])),
        "format.dns1123SubdomainPrefix" => |_, _| Ok(Value::Format(&FORMATS[5])),
        "format.dns1035LabelPrefix" => |_, _| Ok(Value::Format(&FORMATS[6])),
        "format.labelValue" => |_, _| Ok(Value::Format(&FORMATS[7])),
        "format.uri" => |_, _| Ok(Value::Format(&FORMATS[8])),
        "format.uuid" => |_, _| Ok(Value::Format(&FORMATS[9])),
        "format.byte" => |_, _| Ok(Value::Format(&FORMATS[10])),
        "format.date" => |_, _| Ok(Value::Format(&FORMATS[11])),
        "format.datetime" => |_, _| Ok(Value::Format(&FORMATS[12])),
        _ => return None,
    })
}

/// An empty optional for a valid text, else the messages.
fn validate<'a>(
    meter: &mut crate::evaluator::meter::Meter,
    arguments: &[Value<'a>],
) -> Result<Value<'a>> {
    let Value::Format(format) = argument(arguments, 0)? else {
        return Err(Error::no_overload());
    };
    let text = string(argument(arguments, 1)?)?;
    meter.allocate(text.len())?;
    Ok(match (format.check)(text) {
        Ok(()) => Value::NONE,
        Err(message) => Value::list(vec![Value::text(message)]).some(),
    })
}
