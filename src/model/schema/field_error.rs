//! Field errors in upstream's wording (`k8s.io/apimachinery/pkg/util/validation/field`).

use coracle_object::excerpt::excerpt;
use serde_json::Value;

/// Longest path and message. An object may have thousands of errors that all repeat a long name or value.
const FIELD_CHARS_MAX: usize = 1024;
const MESSAGE_CHARS_MAX: usize = 8192;
const VALUE_CHARS_MAX: usize = 2048;

/// Errors that are collected for one object. More do not change the result.
pub const ERRORS_MAX: usize = 1000;

/// A field error, an entry of `details.causes` in a 422 `Status`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FieldError {
    /// `spec.containers[0].image`
    pub field: String,
    /// `FieldValueRequired`, `FieldValueInvalid`, `FieldValueForbidden`, `FieldValueDuplicate`, `FieldValueNotSupported`, `FieldValueTooLong`
    pub reason: &'static str,
    /// In upstream's wording: `Required value`, `Invalid value: "x": must be …`
    pub message: String,
}

/// The value as Go prints it, which differs from JSON for control characters.
fn quoted(value: &Value) -> String {
    let mut parts = excerpt(&value.to_string(), VALUE_CHARS_MAX).into_owned();
    if value.is_string() && parts.contains("\\u00") {
        parts = parts.replace("\\u0007", "\\a");
        parts = parts.replace("\\u000b", "\\v");
        parts = parts.replace("\\u00", "\\x");
    }
    parts
}

impl FieldError {
    fn new(field: impl Into<String>, reason: &'static str, message: String) -> FieldError {
        FieldError {
            field: excerpt(&field.into(), FIELD_CHARS_MAX).into_owned(),
            reason,
            message: excerpt(&message, MESSAGE_CHARS_MAX).into_owned(),
        }
    }

    pub fn required(field: impl Into<String>, detail: &str) -> FieldError {
        let message = if detail.is_empty() {
            "Required value".into()
        } else {
            format!("Required value: {detail}")
        };
        FieldError::new(field, "FieldValueRequired", message)
    }

    pub fn invalid(field: impl Into<String>, value: &Value, detail: impl AsRef<str>) -> FieldError {
        let message = format!("Invalid value: {}: {}", quoted(value), detail.as_ref());
        FieldError::new(field, "FieldValueInvalid", message)
    }

    pub fn forbidden(field: impl Into<String>, detail: impl AsRef<str>) -> FieldError {
        let message = format!("Forbidden: {}", detail.as_ref());
        FieldError::new(field, "FieldValueForbidden", message)
    }

    pub fn duplicate(field: impl Into<String>, value: &Value) -> FieldError {
        FieldError::new(
            field,
            "FieldValueDuplicate",
            format!("Duplicate value: {value}"),
        )
    }

    pub fn not_found(field: impl Into<String>, value: &Value) -> FieldError {
        FieldError::new(field, "FieldValueNotFound", format!("Not found: {value}"))
    }

    pub fn too_long(field: impl Into<String>, bytes_max: usize) -> FieldError {
        let message = format!("Too long: must have at most {bytes_max} bytes");
        FieldError::new(field, "FieldValueTooLong", message)
    }

    pub fn too_many(field: impl Into<String>, actual: usize, max: usize) -> FieldError {
        let message = format!("Too many: {actual}: must have at most {max} items");
        FieldError::new(field, "FieldValueTooMany", message)
    }

    /// An invalid value that is not shown in the message.
    pub fn invalid_hidden(field: impl Into<String>, detail: &str) -> FieldError {
        FieldError::new(
            field,
            "FieldValueInvalid",
            format!("Invalid value: {detail}"),
        )
    }

    /// The server's own fault.
    pub fn internal(field: impl Into<String>, detail: &str) -> FieldError {
        FieldError::new(field, "InternalError", format!("Internal error: {detail}"))
    }

    pub fn not_supported(field: impl Into<String>, value: &str, supported: &[&str]) -> FieldError {
        let list: Vec<String> = supported.iter().map(|name| format!("{name:?}")).collect();
        let message = format!(
            "Unsupported value: {value:?}: supported values: {}",
            list.join(", ")
        );
        FieldError::new(field, "FieldValueNotSupported", message)
    }
}

/// Collects the errors of an object.
#[derive(Debug, Default)]
pub struct Errors {
    pub list: Vec<FieldError>,
}

impl Errors {
    /// Like [`Errors::check_rule`], for a text that must not be empty.
    pub fn check_required(
        &mut self,
        field: impl Into<String>,
        text: &str,
        rule: fn(&str) -> Result<(), String>,
    ) {
        if text.is_empty() {
            self.push(FieldError::required(field, ""));
        } else {
            self.check_rule(field, text, rule);
        }
    }

    /// Like [`Errors::check_rule`], for a field that may be absent.
    pub fn check_optional(
        &mut self,
        field: impl Into<String>,
        value: &Value,
        rule: fn(&str) -> Result<(), String>,
    ) {
        if let Some(text) = value.as_str() {
            self.check_rule(field, text, rule);
        }
    }

    /// Checks that the list at `field` has at most `max` items.
    pub fn check_count(&mut self, field: impl Into<String>, count: usize, max: usize) {
        if count > max {
            self.push(FieldError::too_many(field, count, max));
        }
    }

    /// Checks that no two of `items` have the same `key`. An empty `key` compares whole items.
    pub fn check_unique(&mut self, at: &str, items: &[Value], key: &str) {
        let mut seen = std::collections::HashSet::new();
        for (index, item) in items.iter().enumerate() {
            let (value, dot) = if key.is_empty() {
                (item, "")
            } else {
                (item.get(key).unwrap_or(&Value::Null), ".")
            };
            if !seen.insert(value) {
                self.push(FieldError::duplicate(
                    format!("{at}[{index}]{dot}{key}"),
                    value,
                ));
            }
        }
    }

    pub fn push(&mut self, error: FieldError) {
        if self.list.len() < ERRORS_MAX {
            self.list.push(error);
        }
    }

    /// Adds an error if `text` violates `rule`.
    pub fn check_rule(
        &mut self,
        field: impl Into<String>,
        text: &str,
        rule: fn(&str) -> Result<(), String>,
    ) {
        if let Err(detail) = rule(text) {
            self.push(FieldError::invalid(field, &Value::from(text), detail));
        }
    }

    /// Adds an error if `text` is not in `supported`.
    pub fn check_supported(&mut self, field: impl Into<String>, text: &str, supported: &[&str]) {
        if !supported.contains(&text) {
            self.push(FieldError::not_supported(field, text, supported));
        }
    }

    /// Adds an error if the number is outside `range`.
    pub fn check_range(
        &mut self,
        field: impl Into<String>,
        value: &Value,
        range: std::ops::RangeInclusive<i64>,
    ) {
        if !value.as_i64().is_some_and(|number| range.contains(&number)) {
            let detail = if *range.end() == i64::MAX {
                format!("must be greater than or equal to {}", range.start())
            } else {
                format!(
                    "must be between {} and {}, inclusive",
                    range.start(),
                    range.end()
                )
            };
            // In Go an absent number is 0.
            let zero = Value::from(0);
            let reported = if value.is_null() { &zero } else { value };
            self.push(FieldError::invalid(field, reported, detail));
        }
    }
}

/// Upstream's message for a change of an immutable field.
pub const IMMUTABLE: &str = "field is immutable";
