//! ValidatingAdmissionPolicies and MutatingAdmissionPolicies, and their bindings.
//! <https://kubernetes.io/docs/reference/access-authn-authz/validating-admission-policy/>

mod validate;

use super::alternate_version::{AlternateVersion, rename_fields};
use super::errors::Errors;
use super::fields::{set_default, set_or_remove};
use super::{FieldError, Strategy, metadata};
use coracle_object::json_fields::text;
use coracle_object::names;
use serde_json::{Value, json};

pub struct ValidatingAdmissionPolicy;
pub struct ValidatingAdmissionPolicyBinding;
pub struct MutatingAdmissionPolicy;
pub struct MutatingAdmissionPolicyBinding;

/// Upstream's defaults for a policy.
fn default_policy(object: &mut Value) {
    if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
        set_default(spec, "failurePolicy", "Fail");
        default_resources(spec, "matchConstraints");
    }
}

fn default_binding(object: &mut Value) {
    if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
        default_resources(spec, "matchResources");
    }
}

fn default_resources(spec: &mut Value, field: &str) {
    let resources = spec
        .get_mut(field)
        .filter(|resources| resources.is_object());
    let Some(resources) = resources else {
        return;
    };
    set_default(resources, "matchPolicy", "Equivalent");
    set_default(resources, "namespaceSelector", json!({}));
    set_default(resources, "objectSelector", json!({}));
    for field in ["resourceRules", "excludeResourceRules"] {
        let rules = resources.get_mut(field).and_then(Value::as_array_mut);
        for rule in rules.into_iter().flatten() {
            set_default(rule, "scope", "*");
        }
    }
}

fn errors(object: &Value) -> Errors {
    Errors {
        list: metadata::validate(object, names::check_subdomain),
    }
}

/// The version `v1beta1`, whose objects have the same fields.
pub struct MutatingAdmissionPolicyBeta;
pub struct MutatingAdmissionPolicyBindingBeta;

const GROUP: &str = "admissionregistration.k8s.io";

const fn beta_of(plural: &'static str) -> AlternateVersion {
    AlternateVersion {
        group: GROUP,
        version: "v1",
        plural,
        to_stored: |object| rename_fields(object, &[], "admissionregistration.k8s.io/v1"),
        from_stored: |object| rename_fields(object, &[], "admissionregistration.k8s.io/v1beta1"),
    }
}

impl Strategy for MutatingAdmissionPolicyBeta {
    fn alternate_of(&self) -> Option<&'static AlternateVersion> {
        const STORED: &AlternateVersion = &beta_of("mutatingadmissionpolicies");
        Some(STORED)
    }
}

impl Strategy for MutatingAdmissionPolicyBindingBeta {
    fn alternate_of(&self) -> Option<&'static AlternateVersion> {
        const STORED: &AlternateVersion = &beta_of("mutatingadmissionpolicybindings");
        Some(STORED)
    }
}

impl Strategy for ValidatingAdmissionPolicy {
    fn default(&self, object: &mut Value) {
        default_policy(object);
    }

    fn prepare_create(&self, object: &mut Value) {
        set_or_remove(object, "status", Value::Null);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = errors(object);
        let name = text(object, "/metadata/name");
        validate::validating_policy(name, &object["spec"], &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

impl Strategy for ValidatingAdmissionPolicyBinding {
    fn default(&self, object: &mut Value) {
        default_binding(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = errors(object);
        validate::validating_binding(&object["spec"], &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

impl Strategy for MutatingAdmissionPolicy {
    fn default(&self, object: &mut Value) {
        default_policy(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = errors(object);
        validate::mutating_policy(&object["spec"], &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

impl Strategy for MutatingAdmissionPolicyBinding {
    fn default(&self, object: &mut Value) {
        default_binding(object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = errors(object);
        validate::mutating_binding(&object["spec"], &mut errors);
        errors.list
    }

    fn validate_update(&self, old: &Value, object: &Value) -> Vec<FieldError> {
        metadata::validate_update(old, object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Defaults and validates an object with a changed spec, and returns the errors.
    #[track_caller]
    fn check(strategy: &dyn Strategy, spec: &Value, changes: &[(Value, &str)]) {
        for (change, expected) in changes {
            let mut object = json!({"metadata": {"name": "a"}, "spec": spec});
            json_patch::merge(&mut object["spec"], change);
            strategy.default(&mut object);
            let errors = strategy.validate(&object).into_iter();
            let found: Vec<String> = errors
                .map(|error| format!("{}: {}", error.field, error.message))
                .collect();
            assert_eq!(found.join("\n"), *expected, "{change}");
        }
    }

    fn constraints() -> Value {
        json!({"resourceRules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]})
    }

    #[test]
    fn validating_policies() {
        let spec = json!({
            "matchConstraints": constraints(),
            "validations": [{"expression": "object.a == 1"}],
        });
        let compile = |expression: &str, message: &str| {
            format!(
                "spec.validations[0].expression: Invalid value: {expression:?}: compilation failed: ERROR: <input>:1:1: {message}\n | {expression}\n | ^"
            )
        };
        check(
            &ValidatingAdmissionPolicy,
            &spec,
            &[
                (json!({}), ""),
                (
                    json!({
                        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
                        "variables": [{"name": "a", "expression": "params.data"}, {"name": "b", "expression": "variables.a.size()"}],
                        "matchConditions": [{"name": "a/b", "expression": "params != null"}],
                        "validations": [{"expression": "variables.b > 1", "messageExpression": "string(variables.b)", "reason": "Forbidden"}],
                        "auditAnnotations": [{"key": "a", "valueExpression": "null"}],
                    }),
                    "",
                ),
                (
                    json!({"matchConstraints": null, "failurePolicy": "Maybe"}),
                    "spec.failurePolicy: Unsupported value: \"Maybe\": supported values: \"Fail\", \"Ignore\"\nspec.matchConstraints: Required value",
                ),
                (
                    json!({"matchConstraints": {"resourceRules": null}}),
                    "spec.matchConstraints.resourceRules: Required value",
                ),
                (
                    json!({"validations": null}),
                    "spec.validations: Required value: validations or auditAnnotations must contain at least one item\nspec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
                ),
                (
                    json!({"validations": [{"expression": "params.a == 1"}]}),
                    &compile(
                        "params.a == 1",
                        "undeclared reference to 'params' (in container '')",
                    ),
                ),
                (
                    json!({"validations": [{"expression": "1", "message": "a\nb", "reason": "Other", "messageExpression": "1"}]}),
                    "spec.validations[0].expression: Invalid value: \"1\": must evaluate to bool but got int\nspec.validations[0].messageExpression: Invalid value: \"1\": must evaluate to string but got int\nspec.validations[0].message: Invalid value: \"a\\nb\": message must not contain line breaks\nspec.validations[0].reason: Unsupported value: \"Other\": supported values: \"Forbidden\", \"Invalid\", \"RequestEntityTooLarge\", \"Unauthorized\"",
                ),
                (
                    json!({"variables": [{"name": "for", "expression": "1"}, {"name": "b", "expression": " "}]}),
                    "spec.variables[0].name: Invalid value: \"for\": name is not a valid CEL identifier\nspec.variables[1].expression: Required value: expression is not specified",
                ),
                (
                    json!({"matchConditions": [{"name": "a", "expression": "true"}, {"name": "a", "expression": "int('x') == 1"}]}),
                    "spec.matchConditions[1].expression: Invalid value: \"int('x') == 1\": program instantiation failed: type conversion error from 'string' to 'int'\nspec.matchConditions[1].name: Duplicate value: \"a\"",
                ),
                (
                    json!({"paramKind": {"apiVersion": "a/b/c", "kind": "A b"}}),
                    "spec.paramKind.apiVersion: Invalid value: \"a/b/c\": unexpected GroupVersion string: a/b/c\nspec.paramKind.kind: Invalid value: \"A b\": may have mixed case, but should otherwise match: a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')",
                ),
                (
                    json!({"auditAnnotations": [{"key": "a", "valueExpression": "1"}, {"key": "a", "valueExpression": ""}]}),
                    "spec.auditAnnotations[0].valueExpression: Invalid value: \"1\": must evaluate to one of [string null_type] but got int\nspec.auditAnnotations[1].valueExpression: Required value: valueExpression is not specified\nspec.auditAnnotations[1].key: Duplicate value: \"a\"",
                ),
            ],
        );
    }

    #[test]
    fn mutating_policies() {
        let spec = json!({
            "matchConstraints": constraints(),
            "reinvocationPolicy": "Never",
            "mutations": [{"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": "Object{spec: Object.spec{}}"}}],
        });
        let patch = |expression: &str| json!([{"patchType": "JSONPatch", "jsonPatch": {"expression": expression}}]);
        check(
            &MutatingAdmissionPolicy,
            &spec,
            &[
                (json!({}), ""),
                (
                    json!({"mutations": patch("[JSONPatch{op: 'remove', path: '/a'}]")}),
                    "",
                ),
                (
                    json!({"mutations": patch("[]"), "reinvocationPolicy": null}),
                    "spec.mutations[0].jsonPatch.expression: Invalid value: \"[]\": must evaluate to list(JSONPatch) but got list(dyn)\nspec.reinvocationPolicy: Required value",
                ),
                (
                    json!({"mutations": null}),
                    "spec.mutations: Required value: mutations must contain at least one item",
                ),
                (
                    json!({"mutations": [{"patchType": "JSONPatch", "applyConfiguration": {"expression": "1"}}, {"patchType": "X"}]}),
                    "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch\nspec.mutations[0].applyConfiguration: Invalid value: \"{applyConfiguration}\": must not be specified when patchType is JSONPatch\nspec.mutations[1].patchType: Unsupported value: \"X\": supported values: \"ApplyConfiguration\", \"JSONPatch\"",
                ),
                (
                    json!({"matchConstraints": {"resourceRules": [{"operations": ["DELETE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]}}),
                    "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\": supported values: \"CREATE\", \"UPDATE\"",
                ),
            ],
        );
    }

    #[test]
    fn bindings() {
        let spec = json!({"policyName": "a", "validationActions": ["Deny"]});
        check(
            &ValidatingAdmissionPolicyBinding,
            &spec,
            &[
                (json!({}), ""),
                (
                    json!({"matchResources": {"namespaceSelector": {"matchLabels": {"a": "b"}}}, "paramRef": {"name": "a", "parameterNotFoundAction": "Deny"}}),
                    "",
                ),
                (
                    json!({"policyName": null, "validationActions": ["Deny", "Warn", "Deny"]}),
                    "spec.policyName: Required value\nspec.validationActions[2]: Duplicate value: \"Deny\"\nspec.validationActions: Invalid value: [\"Deny\",\"Warn\",\"Deny\"]: must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)",
                ),
                (
                    json!({"validationActions": null, "paramRef": {}}),
                    "spec.paramRef: Required value: one of name or selector must be specified\nspec.paramRef.parameterNotFoundAction: Required value\nspec.validationActions: Required value: at least one validation action is required",
                ),
                (
                    json!({"paramRef": {"name": "a", "selector": {}, "parameterNotFoundAction": "Ask"}}),
                    "spec.paramRef.name: Forbidden: name and selector are mutually exclusive\nspec.paramRef.selector: Forbidden: name and selector are mutually exclusive\nspec.paramRef.parameterNotFoundAction: Unsupported value: \"Ask\": supported values: \"Deny\", \"Allow\"",
                ),
            ],
        );
        let spec = json!({"policyName": "a"});
        check(&MutatingAdmissionPolicyBinding, &spec, &[(json!({}), "")]);
    }
}
