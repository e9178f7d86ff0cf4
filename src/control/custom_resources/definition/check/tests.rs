use crate::testing::{cases, definition, lines};
use crate::{check_definition, default_definition, prepare_definition};
use serde_json::{Value, json};

/// Checks schemas for `spec`. The fields of the expected errors are relative to it.
fn check_schemas(table: &str) {
    const SPEC: &str = "spec.validation.openAPIV3Schema.properties[spec]";
    for (values, want) in cases(table) {
        let errors = lines(&check_definition(&definition(&values[0]), None));
        let relative = |line: &String| line.strip_prefix(SPEC).unwrap_or(line).to_owned();
        let errors: Vec<String> = errors.iter().map(relative).collect();
        assert_eq!(errors, want, "{}", values[0]);
    }
}

#[test]
fn structural() {
    check_schemas(
        r#"
{"type": "object", "properties": {"a": {"type": "string"}}}
{"description": "no type"}
  .type: Required value: must not be empty for specified object fields
{"type": "text"}
  .type: Unsupported value: "text": supported values: "array", "boolean", "integer", "number", "object", "string"
{"type": "null"}
  .type: Unsupported value: "null": supported values: "array", "boolean", "integer", "number", "object", "string"
  .type: Forbidden: type cannot be set to null, use nullable as an alternative
{"type": "array"}
  .items: Required value: must be specified
{"type": "array", "items": {"maxLength": 3}}
  .items.type: Required value: must not be empty for specified array items
{"type": "array", "items": {"type": "string"}, "uniqueItems": true}
  .uniqueItems: Forbidden: uniqueItems cannot be set to true since the runtime complexity becomes quadratic
{"type": "object", "properties": {"a": {"type": "string"}}, "additionalProperties": {"type": "string"}}
  .additionalProperties: Forbidden: additionalProperties and properties are mutual exclusive
{"type": "integer", "anyOf": [{"type": "integer"}]}
  .anyOf[0].type: Forbidden: must be empty to be structural
{"type": "integer", "allOf": [{"not": {"nullable": true}}]}
  .allOf[0].not.nullable: Forbidden: must be false to be structural
{"type": "string", "pattern": "a(?=b)"}
  .pattern: Invalid value: "a(?=b)": must be a valid regular expression, but isn't: error parsing regexp: invalid or unsupported Perl syntax: `(?=`
{"type": "object", "$ref": "a"}
  .$ref: Forbidden: $ref is not supported
{"type": "object", "patternProperties": {"a": {"type": "string"}}}
  .patternProperties: Forbidden: patternProperties is not supported
{"type": "object", "definitions": {"a": {"type": "string"}}}
  .definitions: Forbidden: definitions is not supported
{"type": "object", "properties": {"a": {"type": "string"}}, "not": {"type": "object", "x-kubernetes-preserve-unknown-fields": false}}
  .not.x-kubernetes-preserve-unknown-fields: Invalid value: false: must be true or undefined
{"x-kubernetes-int-or-string": true}
{"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]}
{"x-kubernetes-int-or-string": true, "x-kubernetes-preserve-unknown-fields": true}
  .x-kubernetes-preserve-unknown-fields: Invalid value: true: must be false if x-kubernetes-int-or-string is true
"#,
    );
}

#[test]
fn extensions() {
    check_schemas(
        r#"
{"type": "object", "x-kubernetes-preserve-unknown-fields": false}
  .x-kubernetes-preserve-unknown-fields: Invalid value: false: must be true or undefined
{"type": "object", "x-kubernetes-embedded-resource": true}
  .properties: Required value: must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields
{"type": "string", "x-kubernetes-map-type": "atomic"}
  .type: Invalid value: "string": must be object if x-kubernetes-map-type is specified
{"type": "object", "x-kubernetes-map-type": "loose"}
  .x-kubernetes-map-type: Unsupported value: "loose": supported values: "atomic", "granular"
{"type": "object", "x-kubernetes-list-type": "atomic"}
  .type: Invalid value: "object": must be array if x-kubernetes-list-type is specified
{"type": "array", "items": {"type": "string"}, "x-kubernetes-list-type": "bag"}
  .x-kubernetes-list-type: Unsupported value: "bag": supported values: "atomic", "set", "map"
{"type": "array", "items": {"type": "string"}, "x-kubernetes-list-map-keys": ["a"]}
  .x-kubernetes-list-type: Required value: must be map if x-kubernetes-list-map-keys is non-empty
{"type": "array", "items": {"type": "object", "properties": {"a": {"type": "string"}}}, "x-kubernetes-list-type": "set"}
  .items.x-kubernetes-map-type: Invalid value: "null": must be atomic as item of a list with x-kubernetes-list-type=set
{"type": "array", "items": {"type": "object", "properties": {"a": {"type": "string"}}}, "x-kubernetes-list-type": "map"}
  .x-kubernetes-list-map-keys: Required value: must not be empty if x-kubernetes-list-type is map
{"type": "array", "items": {"type": "object", "properties": {"a": {"type": "string"}}}, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a"]}
  .items.properties[a].default: Required value: this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property
{"type": "array", "items": {"type": "object", "required": ["a"], "properties": {"a": {"type": "string"}}}, "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["a", "a", "b"]}
  .x-kubernetes-list-map-keys: Invalid value: []string{"a", "a", "b"}: must not contain duplicate entries
  .x-kubernetes-list-map-keys: Invalid value: []string{"a", "a", "b"}: entries must all be names of item properties
"#,
    );
}

#[test]
fn defaults() {
    check_schemas(
        r#"
{"type": "integer", "default": "big"}
  .default: Invalid value: "string":  in body must be of type integer: "string"
{"type": "integer", "maximum": 5, "default": 6}
  .default: Invalid value: 6:  in body should be less than or equal to 5
{"type": "object", "properties": {"size": {"type": "integer"}}, "default": {"colour": "red"}}
  .default: Invalid value: map[string]interface {}{"colour":"red"}: must not have unknown fields
{"type": "integer", "anyOf": [{"minimum": 1, "default": 1}]}
  .anyOf[0].default: Forbidden: must be undefined to be structural
{"type": "string", "default": null}
{"type": "integer", "default": 1, "x-kubernetes-validations": [{"rule": "self > 1", "message": "too small"}]}
  .default: Invalid value: "integer": too small
"#,
    );
}

/// `string(<integer>)` costs too much in messages, as upstream: <https://github.com/kubernetes/kubernetes/issues/124234>
#[test]
fn rules() {
    check_schemas(
        r#"
{"type": "string", "maxLength": 9, "x-kubernetes-validations": [{"rule": "self != 'a'", "messageExpression": "'not ' + self", "reason": "FieldValueForbidden"}]}
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "messageExpression": "'not ' + string(self)"}]}
  .x-kubernetes-validations[0].messageExpression: Forbidden: estimated messageExpression cost exceeds budget by factor of more than 100x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)
  .x-kubernetes-validations[0].messageExpression: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema
  spec.validation.openAPIV3Schema: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by factor of more than 100x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)
{"type": "integer", "x-kubernetes-validations": [{"rule": ""}]}
  .x-kubernetes-validations[0].rule: Required value: rule is not specified
{"type": "integer", "x-kubernetes-validations": [{"rule": "self"}]}
  .x-kubernetes-validations[0].rule: Invalid value: apiextensions.ValidationRule{Rule:"self", Message:"", MessageExpression:"", Reason:(*apiextensions.FieldValueErrorReason)(nil), FieldPath:"", OptionalOldSelf:(*bool)(nil)}: cel expression must evaluate to a bool
{"type": "integer", "x-kubernetes-validations": [{"rule": "self.b > 1"}]}
  .x-kubernetes-validations[0].rule: Invalid value: apiextensions.ValidationRule{Rule:"self.b > 1", Message:"", MessageExpression:"", Reason:(*apiextensions.FieldValueErrorReason)(nil), FieldPath:"", OptionalOldSelf:(*bool)(nil)}: compilation failed: ERROR: <input>:1:5: type 'int' does not support field selection\n | self.b > 1\n | ....^
{"type": "integer", "x-kubernetes-validations": [{"rule": "self >\n1"}]}
  .x-kubernetes-validations[0].message: Required value: message must be specified if rule contains line breaks
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "messageExpression": "self"}]}
  .x-kubernetes-validations[0].messageExpression: Invalid value: apiextensions.ValidationRule{Rule:"self > 1", Message:"", MessageExpression:"self", Reason:(*apiextensions.FieldValueErrorReason)(nil), FieldPath:"", OptionalOldSelf:(*bool)(nil)}: messageExpression must evaluate to a string
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "reason": "Because"}]}
  .x-kubernetes-validations[0].reason: Unsupported value: "Because": supported values: "FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"
{"type": "integer", "x-kubernetes-validations": [{"rule": "self > 1", "optionalOldSelf": true}]}
  .x-kubernetes-validations[0].optionalOldSelf: Invalid value: true: may not be set if oldSelf is not used in rule
{"type": "object", "properties": {"a": {"type": "integer"}}, "x-kubernetes-validations": [{"rule": "self.a > 1", "fieldPath": ".b"}]}
  .x-kubernetes-validations[0].fieldPath: Invalid value: ".b": fieldPath must be a valid path
{"type": "array", "items": {"type": "integer", "x-kubernetes-validations": [{"rule": "self > oldSelf"}]}}
  .items.x-kubernetes-validations[0].rule: Invalid value: "self > oldSelf": oldSelf cannot be used on the uncorrelatable portion of the schema within spec.validation.openAPIV3Schema.properties[spec]
{"type": "array", "items": {"type": "string"}, "x-kubernetes-validations": [{"rule": "self.all(x, self.all(y, x == y || x.contains(y)))"}]}
  .x-kubernetes-validations[0].rule: Forbidden: estimated rule cost exceeds budget by factor of more than 100x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)
  .x-kubernetes-validations[0].rule: Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema
  spec.validation.openAPIV3Schema: Forbidden: x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema exceeds budget by factor of more than 100x (try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared)
"#,
    );
}

/// The definition of widgets after a JSON merge patch.
fn patched(definition: &Value, patch: &Value) -> Value {
    let mut new = definition.clone();
    merge(&mut new, patch);
    default_definition(&mut new);
    new
}

fn merge(target: &mut Value, patch: &Value) {
    let (Some(fields), Some(changes)) = (target.as_object_mut(), patch.as_object()) else {
        *target = patch.clone();
        return;
    };
    for (name, change) in changes {
        if change.is_null() {
            fields.shift_remove(name);
        } else {
            merge(fields.entry(name.as_str()).or_insert(json!({})), change);
        }
    }
}

/// Checks the definition of widgets after JSON merge patches.
fn check_patches(table: &str) {
    let base = definition(&json!({"type": "object"}));
    for (values, want) in cases(table) {
        let errors = check_definition(&patched(&base, &values[0]), None);
        assert_eq!(lines(&errors), want, "{}", values[0]);
    }
}

#[test]
fn names() {
    check_patches(
        r#"
{"metadata": {"name": "widgets"}}
  metadata.name: Invalid value: "widgets": must be spec.names.plural+"."+spec.group
{"metadata": {"name": "widgets.example"}, "spec": {"group": "example"}}
  spec.group: Invalid value: "example": should be a domain with at least one dot
{"metadata": {"name": "widgets.a.k8s.io"}, "spec": {"group": "a.k8s.io"}}
  metadata.annotations[api-approved.kubernetes.io]: Required value: protected groups must have approval annotation "api-approved.kubernetes.io", see https://github.com/kubernetes/enhancements/pull/1111
{"spec": {"scope": null}}
  spec.scope: Required value
{"spec": {"scope": "Galaxy"}}
  spec.scope: Unsupported value: "Galaxy": supported values: "Cluster", "Namespaced"
{"spec": {"names": {"listKind": "Widget"}}}
  spec.names.listKind: Invalid value: "Widget": kind and listKind may not be the same
{"spec": {"names": {"singular": "Widget"}}}
  spec.names.singular: Invalid value: "Widget": a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')
{"spec": {"names": {"kind": "Wid get"}}}
  spec.names.kind: Invalid value: "Wid get": may have mixed case, but should otherwise match: a DNS-1035 label must consist of lower case alphanumeric characters or '-', start with an alphabetic character, and end with an alphanumeric character (e.g. 'my-name',  or 'abc-123', regex used for validation is '[a-z]([-a-z0-9]*[a-z0-9])?')
"#,
    );
}

#[test]
fn versions() {
    check_patches(
        r#"
{"spec": {"preserveUnknownFields": true}}
  spec.preserveUnknownFields: Invalid value: true: cannot set to true, set x-kubernetes-preserve-unknown-fields to true in spec.versions[*].schema instead
{"spec": {"versions": [{"name": "v1", "served": true, "storage": true}]}}
  spec.versions[0].schema.openAPIV3Schema: Required value: schemas are required
{"spec": {"versions": [{"name": "v1", "served": true, "storage": false, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}
  spec.versions: Invalid value: []apiextensions.CustomResourceDefinitionVersion{"v1"}: must have exactly one version marked as storage version
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}, {"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}
  spec.versions: Invalid value: []apiextensions.CustomResourceDefinitionVersion{"v1", "v1"}: must contain unique version names
  spec.versions: Invalid value: []apiextensions.CustomResourceDefinitionVersion{"v1", "v1"}: must have exactly one version marked as storage version
  status.storedVersions: Invalid value: []string{"v1"}: must have the storage version v1
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}, "deprecationWarning": "old"}]}}
  spec.versions[0].deprecationWarning: Invalid value: "old": can only be set for deprecated versions
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object", "anyOf": [{"properties": {"a": {"minimum": 1}}}]}}}]}}
  spec.validation.openAPIV3Schema.properties[a]: Required value: because it is defined in spec.validation.openAPIV3Schema.anyOf[0].properties[a]
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}, "additionalPrinterColumns": [{"name": "", "type": "text", "jsonPath": "spec"}]}]}}
  spec.additionalPrinterColumns[0].name: Required value
  spec.additionalPrinterColumns[0].type: Invalid value: "text": must be one of boolean,date,integer,number,string
  spec.additionalPrinterColumns[0].JSONPath: Invalid value: "spec": must be a simple json path starting with .
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}, "subresources": {"scale": {"specReplicasPath": ".replicas", "statusReplicasPath": ".spec.replicas"}}}]}}
  spec.subresources.scale.specReplicasPath: Invalid value: ".replicas": should be a json path under .spec
  spec.subresources.scale.statusReplicasPath: Invalid value: ".spec.replicas": should be a json path under .status
{"spec": {"versions": [{"name": "v1", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}, "selectableFields": [{"jsonPath": ".spec.a"}]}]}}
  spec.selectableFields[0].jsonPath: Invalid value: ".spec.a": is an invalid path: does not refer to a valid field
"#,
    );
}

#[test]
fn conversion() {
    check_patches(
        r#"
{"spec": {"conversion": {"strategy": "Magic"}}}
  spec.conversion.strategy: Unsupported value: "Magic": supported values: "None", "Webhook"
{"spec": {"conversion": {"strategy": "Webhook"}}}
  spec.conversion.webhookClientConfig: Required value: required when strategy is set to Webhook
  spec.conversion.conversionReviewVersions: Required value
{"spec": {"conversion": {"strategy": "Webhook", "webhook": {"clientConfig": {"service": {"namespace": "a", "name": "b"}}, "conversionReviewVersions": ["v1"]}}}}
{"spec": {"conversion": {"strategy": "None", "webhook": {"clientConfig": {"service": {"namespace": "a", "name": "b"}}, "conversionReviewVersions": ["v1"]}}}}
  spec.conversion.webhookClientConfig: Forbidden: should not be set when strategy is not set to Webhook
  spec.conversion.conversionReviewVersions: Forbidden: should not be set when strategy is not set to Webhook
{"spec": {"conversion": {"strategy": "Webhook", "webhook": {"clientConfig": {"url": "http://a/b?c"}, "conversionReviewVersions": ["v9"]}}}}
  spec.conversion.webhookClientConfig.url: Invalid value: "http": 'https' is the only allowed URL scheme; desired format: https://host[/path]
  spec.conversion.webhookClientConfig.url: Invalid value: "c": query parameters are not permitted in the URL
  spec.conversion.conversionReviewVersions: Invalid value: []string{"v9"}: must include at least one of v1, v1beta1
"#,
    );
}

#[test]
fn updates() {
    let mut old = definition(&json!({"type": "object"}));
    old["status"]["conditions"] = json!([{"type": "Established", "status": "True"}]);
    let table = r#"
{"spec": {"names": {"shortNames": ["wd"]}}}
{"spec": {"group": "other.example.com"}}
  spec.group: Invalid value: "other.example.com": field is immutable
{"spec": {"scope": "Cluster"}}
  spec.scope: Invalid value: "Cluster": field is immutable
{"spec": {"names": {"plural": "gadgets"}}}
  spec.names.plural: Invalid value: "gadgets": field is immutable
{"spec": {"names": {"kind": "Gadget"}}}
  spec.names.kind: Invalid value: "Gadget": field is immutable
{"spec": {"versions": [{"name": "v2", "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}}
  status.storedVersions[0]: Invalid value: "v1": must appear in spec.versions
"#;
    for (values, want) in cases(table) {
        let mut new = patched(&old, &values[0]);
        prepare_definition(&mut new, Some(&old));
        let errors = check_definition(&new, Some(&old));
        assert_eq!(lines(&errors), want, "{}", values[0]);
    }
    // The scope is free until the definition is established.
    old["status"]["conditions"][0]["status"] = "False".into();
    let new = patched(&old, &json!({"spec": {"scope": "Cluster"}}));
    assert_eq!(check_definition(&new, Some(&old)), []);
}

/// Values that an older release accepted may stay.
#[test]
fn old_mistakes_may_stay() {
    let old = definition(&json!({"type": "text"}));
    assert_eq!(check_definition(&old, None).len(), 1);
    let new = patched(&old, &json!({"metadata": {"labels": {"a": "b"}}}));
    assert_eq!(check_definition(&new, Some(&old)), []);
}
