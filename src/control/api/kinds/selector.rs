//! Validates label selectors, with the paths and messages of upstream's `ValidateLabelSelector`.

use super::FieldError;
use super::errors::Errors;
use coracle_object::json_fields::{list, map, text};
use coracle_object::names;
use serde_json::Value;

/// Validates `selector`, whose path is `at` (`spec.selector`).
pub fn validate(selector: &Value, at: &str, errors: &mut Errors) {
    for (key, value) in map(selector, "/matchLabels") {
        let field = format!("{at}.matchLabels");
        errors.check_rule(&field, key, names::check_qualified);
        errors.check_rule(
            &field,
            value.as_str().unwrap_or_default(),
            names::check_label_value,
        );
    }
    for (index, expression) in list(selector, "/matchExpressions").iter().enumerate() {
        let at = format!("{at}.matchExpressions[{index}]");
        let has_values = !list(expression, "/values").is_empty();
        match text(expression, "/operator") {
            "In" | "NotIn" if !has_values => errors.push(FieldError::required(
                format!("{at}.values"),
                "must be specified when `operator` is 'In' or 'NotIn'",
            )),
            "Exists" | "DoesNotExist" if has_values => errors.push(FieldError::forbidden(
                format!("{at}.values"),
                "may not be specified when `operator` is 'Exists' or 'DoesNotExist'",
            )),
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => errors.push(FieldError::invalid(
                format!("{at}.operator"),
                &other.into(),
                "not a valid selector operator",
            )),
        }
        errors.check_rule(
            format!("{at}.key"),
            text(expression, "/key"),
            names::check_qualified,
        );
        for (number, value) in list(expression, "/values").iter().enumerate() {
            errors.check_rule(
                format!("{at}.values[{number}]"),
                value.as_str().unwrap_or_default(),
                names::check_label_value,
            );
        }
    }
}
