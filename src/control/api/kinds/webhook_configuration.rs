//! MutatingWebhookConfigurations and ValidatingWebhookConfigurations.

use super::errors::Errors;
use super::fields::set_default;
use super::{FieldError, Strategy, match_conditions, metadata, selector};
use coracle_cel::admission::Declarations;
use coracle_object::json_fields::{list, text};
use coracle_object::names;
use serde_json::{Value, json};
use std::collections::HashSet;

/// Upstream's default for `timeoutSeconds`, and its limits.
const TIMEOUT_SECONDS: u64 = 10;
const TIMEOUT_SECONDS_RANGE: std::ops::RangeInclusive<i64> = 1..=30;

pub struct WebhookConfiguration {
    is_mutating: bool,
}

pub static MUTATING: WebhookConfiguration = WebhookConfiguration { is_mutating: true };
pub static VALIDATING: WebhookConfiguration = WebhookConfiguration { is_mutating: false };

impl Strategy for WebhookConfiguration {
    fn default(&self, object: &mut Value) {
        let webhooks = object.get_mut("webhooks").and_then(Value::as_array_mut);
        for webhook in webhooks.into_iter().flatten() {
            set_default(webhook, "failurePolicy", "Fail");
            set_default(webhook, "matchPolicy", "Equivalent");
            set_default(webhook, "namespaceSelector", json!({}));
            set_default(webhook, "objectSelector", json!({}));
            set_default(webhook, "timeoutSeconds", TIMEOUT_SECONDS);
            if self.is_mutating {
                set_default(webhook, "reinvocationPolicy", "Never");
            }
            if let Some(service) = webhook.pointer_mut("/clientConfig/service") {
                set_default(service, "port", 443);
            }
            let rules = webhook.get_mut("rules").and_then(Value::as_array_mut);
            for rule in rules.into_iter().flatten() {
                set_default(rule, "scope", "*");
            }
        }
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Errors {
            list: metadata::validate(object, names::check_subdomain),
        };
        let webhooks = list(object, "/webhooks");
        let mut seen = HashSet::new();
        for (index, webhook) in webhooks.iter().enumerate() {
            let at = format!("webhooks[{index}]");
            validate_webhook(webhook, &at, &mut errors);
            let name = &webhook["name"];

            if name != "" && !seen.insert(name) {
                errors.push(FieldError::duplicate(format!("{at}.name"), name));
            }
        }
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

fn validate_webhook(webhook: &Value, at: &str, errors: &mut Errors) {
    validate_name(text(webhook, "/name"), &format!("{at}.name"), errors);
    coracle_admission::validate_rules(list(webhook, "/rules"), &format!("{at}.rules"), errors);
    let no_side_effects = ["None", "NoneOnDryRun"];
    if webhook["sideEffects"].is_null() {
        let detail = format!("must specify one of {}", no_side_effects.join(", "));
        errors.push(FieldError::required(format!("{at}.sideEffects"), &detail));
    }
    for (field, supported) in [
        ("failurePolicy", ["Fail", "Ignore"]),
        ("matchPolicy", ["Equivalent", "Exact"]),
        ("reinvocationPolicy", ["IfNeeded", "Never"]),
        ("sideEffects", no_side_effects),
    ] {
        if let Some(value) = webhook[field].as_str() {
            errors.check_supported(format!("{at}.{field}"), value, &supported);
        }
    }
    let seconds = &webhook["timeoutSeconds"];
    let is_allowed = |seconds| TIMEOUT_SECONDS_RANGE.contains(&seconds);
    if !seconds.as_i64().is_none_or(is_allowed) {
        let detail = "the timeout value must be between 1 and 30 seconds";
        errors.push(FieldError::invalid(
            format!("{at}.timeoutSeconds"),
            seconds,
            detail,
        ));
    }
    for field in ["namespaceSelector", "objectSelector"] {
        selector::validate(&webhook[field], &format!("{at}.{field}"), errors);
    }
    let client = coracle_custom_resources::check_admission_webhook(webhook, at);
    errors.list.extend(client);
    let declarations = Declarations {
        has_authorizer: true,
        ..Declarations::default()
    };
    let conditions = list(webhook, "/matchConditions");
    match_conditions::validate(
        conditions,
        declarations,
        &format!("{at}.matchConditions"),
        errors,
    );
}

/// Upstream's `IsFullyQualifiedName`.
fn validate_name(name: &str, at: &str, errors: &mut Errors) {
    if name.is_empty() {
        errors.push(FieldError::required(at, ""));
    } else if let Err(rule) = names::check_subdomain(name) {
        errors.push(FieldError::invalid(at, &name.into(), rule));
    } else if name.split('.').count() < 3 {
        let detail = "should be a domain with at least three segments separated by dots";
        errors.push(FieldError::invalid(at, &name.into(), detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn configuration(change: &Value) -> Value {
        let mut webhook = json!({
            "name": "a.example.com", "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "clientConfig": {"service": {"namespace": "a", "name": "b"}},
            "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}],
        });
        json_patch::merge(&mut webhook, change);
        let mut object = json!({"metadata": {"name": "a"}, "webhooks": [webhook]});
        MUTATING.default(&mut object);
        object
    }

    #[test]
    fn webhooks_have_upstreams_defaults() {
        let object = configuration(&json!({}));
        let webhook = &object["webhooks"][0];
        assert_eq!(webhook["failurePolicy"], "Fail");
        assert_eq!(webhook["matchPolicy"], "Equivalent");
        assert_eq!(webhook["reinvocationPolicy"], "Never");
        assert_eq!(webhook["timeoutSeconds"], 10);
        assert_eq!(webhook["clientConfig"]["service"]["port"], 443);
        assert_eq!(webhook["rules"][0]["scope"], "*");
        let mut validating = json!({"webhooks": [{}]});
        VALIDATING.default(&mut validating);
        assert!(validating["webhooks"][0]["reinvocationPolicy"].is_null());
    }

    #[test]
    fn webhooks_are_validated() {
        for (change, expected) in [
            (json!({}), ""),
            (
                json!({"name": "a"}),
                "webhooks[0].name: Invalid value: \"a\": should be a domain with at least three segments separated by dots",
            ),
            (
                json!({"sideEffects": null}),
                "webhooks[0].sideEffects: Required value: must specify one of None, NoneOnDryRun",
            ),
            (
                json!({"sideEffects": "Some"}),
                "webhooks[0].sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"",
            ),
            (
                json!({"timeoutSeconds": 31}),
                "webhooks[0].timeoutSeconds: Invalid value: 31: the timeout value must be between 1 and 30 seconds",
            ),
            (
                json!({"admissionReviewVersions": []}),
                "webhooks[0].admissionReviewVersions: Required value: must specify one of v1, v1beta1",
            ),
            (
                json!({"clientConfig": {"url": "https://a/b"}}),
                "webhooks[0].clientConfig: Required value: exactly one of url or service is required",
            ),
            (
                json!({"clientConfig": {"url": "http://a/b", "service": null}}),
                "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format: https://host[/path]",
            ),
            (
                json!({"matchConditions": [{"name": "a", "expression": "object.x == 'y' && request.operation != 'DELETE'"}]}),
                "",
            ),
            (
                json!({"matchConditions": [{"name": "a", "expression": "1"}, {"name": "a", "expression": ""}]}),
                "webhooks[0].matchConditions[0].expression: Invalid value: \"1\": must evaluate to bool but got int\nwebhooks[0].matchConditions[1].expression: Required value\nwebhooks[0].matchConditions[1].name: Duplicate value: \"a\"",
            ),
            (
                json!({"rules": [{}]}),
                "webhooks[0].rules[0].operations: Required value\nwebhooks[0].rules[0].apiGroups: Required value\nwebhooks[0].rules[0].apiVersions: Required value\nwebhooks[0].rules[0].resources: Required value",
            ),
        ] {
            let errors = MUTATING.validate(&configuration(&change)).into_iter();
            let found: Vec<String> = errors
                .map(|error| format!("{}: {}", error.field, error.message))
                .collect();
            assert_eq!(found.join("\n"), expected, "{change}");
        }
        let mut twice = configuration(&json!({}));
        let webhook = twice["webhooks"][0].clone();
        twice["webhooks"] = json!([webhook, webhook]);
        let errors = MUTATING.validate(&twice);
        assert_eq!(errors[0].message, "Duplicate value: \"a.example.com\"");
    }
}
