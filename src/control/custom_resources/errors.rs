//! Field errors whose messages show values as Go prints them.

use crate::go_format;
use coracle_schema::FieldError;
use serde_json::Value;
use std::fmt::Display;

/// The reason of a value of the wrong type.
pub const TYPE_INVALID: &str = "FieldValueTypeInvalid";

/// Maximum number of errors reported for an object, to keep the response small.
pub const ERRORS_MAX: usize = 100;

/// Maximum length of a field's path and of a message, which may show values of any size.
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Characters of an invalid value that are shown, so that the problem behind it is not cut off.
pub const SHOWN_MAX: usize = 8 * 1024;

pub fn new(field: impl Display, reason: &'static str, message: String) -> FieldError {
    FieldError {
        field: shortened(field.to_string()),
        reason,
        message: shortened(message),
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > TEXT_BYTES_MAX {
        text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        text.push('…');
        text.shrink_to_fit();
    }
    text
}

pub fn required(field: impl Display, detail: &str) -> FieldError {
    let colon = if detail.is_empty() { "" } else { ": " };
    let message = format!("Required value{colon}{detail}");
    new(field, "FieldValueRequired", message)
}

pub fn forbidden(field: impl Display, detail: impl Display) -> FieldError {
    new(field, "FieldValueForbidden", format!("Forbidden: {detail}"))
}

pub fn invalid(field: impl Display, value: &Value, detail: impl Display) -> FieldError {
    invalid_shown(field, go_format::field_value(value), detail)
}

/// An invalid value that is already in Go's notation.
pub fn invalid_shown(field: impl Display, value: impl Display, detail: impl Display) -> FieldError {
    let value = value.to_string();
    let message = format!("Invalid value: {value:.SHOWN_MAX$}: {detail}");
    new(field, "FieldValueInvalid", message)
}

pub fn invalid_text(field: impl Display, text: &str, detail: impl Display) -> FieldError {
    invalid_shown(field, go_format::quoted(text), detail)
}

pub fn type_invalid(field: impl Display, value: &Value, detail: impl Display) -> FieldError {
    let value = go_format::field_value(value);
    new(
        field,
        TYPE_INVALID,
        format!("Invalid value: {value}: {detail}"),
    )
}

pub fn duplicate(field: impl Display, value: &Value) -> FieldError {
    let value = go_format::field_value(value);
    new(
        field,
        "FieldValueDuplicate",
        format!("Duplicate value: {value}"),
    )
}

pub fn not_supported(field: impl Display, value: &Value, supported: &[String]) -> FieldError {
    let value = go_format::field_value(value);
    let mut message = format!("Unsupported value: {value}");
    if !supported.is_empty() {
        let supported: Vec<String> = supported
            .iter()
            .map(|text| go_format::quoted(text))
            .collect();
        message += ": supported values: ";
        message += &supported.join(", ");
    }
    new(field, "FieldValueNotSupported", message)
}
