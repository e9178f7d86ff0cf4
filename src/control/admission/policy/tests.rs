//! Policies against a small cluster in memory.

use super::{
    Cluster, Denial, Hooks, MutatingPolicy, ParamKind, Reinvocation, Request, ValidatingPolicy,
    Verdict, merge_apply_configuration, mutate, validate,
};
use crate::{
    Attributes, GroupVersionKind, GroupVersionResource, Operation, ResourceVersion, UserInfo,
};
use coracle_cel::{AccessRequest, Authorizer, Decision};
use coracle_object::selector::LabelSelector;
use serde_json::{Value, json};
use std::collections::BTreeMap;

static NO_EXTRA: BTreeMap<String, Vec<String>> = BTreeMap::new();

const PODS: ResourceVersion = ResourceVersion {
    resource: GroupVersionResource {
        group: "",
        version: "v1",
        resource: "pods",
    },
    kind: GroupVersionKind {
        group: "",
        version: "v1",
        kind: "Pod",
    },
};

/// Has ConfigMaps as parameters, and a Namespace `shop`.
#[derive(Default)]
struct Small {
    params: Vec<Value>,
}

impl Cluster for Small {
    fn is_namespaced(&self, kind: &ParamKind) -> Option<bool> {
        (kind.kind == "ConfigMap").then_some(true)
    }

    fn param(
        &self,
        _: &ParamKind,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Option<Value>, String> {
        let mut params = self.params.iter();
        let is_one = |param: &&Value| {
            param["metadata"]["name"] == name
                && param["metadata"]["namespace"].as_str() == namespace
        };
        Ok(params.find(is_one).cloned())
    }

    fn visit_params(
        &self,
        _: &ParamKind,
        _: Option<&str>,
        selector: &LabelSelector,
        visit: &mut dyn FnMut(Value),
    ) -> Result<(), String> {
        let params = self.params.iter();
        params
            .filter(|param| selector.matches_object(param))
            .cloned()
            .for_each(visit);
        Ok(())
    }

    fn namespace(&self, name: &str) -> Option<Value> {
        let namespace =
            json!({"metadata": {"name": "shop", "labels": {"env": "prod"}, "ownerReferences": []}});
        (name == "shop").then_some(namespace)
    }

    fn convert(&self, object: &Value, _: &ResourceVersion) -> Value {
        object.clone()
    }

    fn convert_back(&self, object: Value, _: &ResourceVersion) -> Value {
        object
    }

    fn merge(&self, _: &ResourceVersion, object: &Value, patch: Value) -> Result<Value, String> {
        merge_apply_configuration(coracle_schema::kind("v1", "Pod").unwrap(), object, patch)
    }

    fn complete(&self, _: &ResourceVersion, object: Value) -> Result<Value, String> {
        Ok(object)
    }
}

/// Refuses everything.
impl Authorizer for Small {
    fn authorize(&self, _: &AccessRequest) -> Decision {
        Decision::default()
    }
}

fn attributes(object: Option<&Value>) -> Attributes<'_> {
    Attributes {
        operation: Operation::Create,
        requested: PODS,
        stored: PODS,
        subresource: "",
        namespace: "shop",
        name: "web",
        user: UserInfo {
            name: "jo",
            uid: "",
            groups: &[],
            extra: &NO_EXTRA,
        },
        object,
        old_object: None,
        options: None,
        dry_run: false,
    }
}

/// A policy for pods named `a` with a binding named `b`, both with changes.
fn hooks<P: super::Policy>(policy: &Value, binding: &Value) -> Hooks<P> {
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    let mut full_policy =
        json!({"metadata": {"name": "a"}, "spec": {"matchConstraints": {"resourceRules": [rule]}}});
    json_patch::merge(&mut full_policy["spec"], policy);
    let mut full_binding = json!({"metadata": {"name": "b"}, "spec": {"policyName": "a", "validationActions": ["Deny"]}});
    json_patch::merge(&mut full_binding["spec"], binding);
    let mut hooks = Hooks::default();
    hooks.set_policy("a", Some(full_policy));
    hooks.set_binding("b", Some(&full_binding));
    hooks
}

fn pod() -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": {"containers": [{"name": "a", "image": "x"}]}})
}

fn review(policy: &Value, binding: &Value, cluster: &Small) -> Verdict {
    let object = pod();
    let request = Request {
        attributes: &attributes(Some(&object)),
        equivalents: &[],
        cluster,
        authorizer: cluster,
    };
    let hooks: Hooks<ValidatingPolicy> = hooks(policy, binding);
    validate(&hooks.select(&request), &request)
}

/// The message of a refusal, without its beginning.
fn refusal(policy: &Value, binding: &Value, cluster: &Small) -> String {
    let message = review(policy, binding, cluster).denial;
    let message = message.map_or(String::new(), |denial| denial.message);
    let start = "ValidatingAdmissionPolicy 'a' with binding 'b' denied request: ";
    message.strip_prefix(start).unwrap_or(&message).to_owned()
}

#[test]
fn validations_refuse_with_messages() {
    for (policy, expected) in [
        (json!({"validations": [{"expression": "true"}]}), ""),
        (
            json!({"validations": [{"expression": " object.metadata.name == 'x' "}]}),
            "failed expression: object.metadata.name == 'x'",
        ),
        (
            json!({"validations": [{"expression": "false", "message": " no "}]}),
            "no",
        ),
        (
            json!({"validations": [{"expression": "false", "message": "no", "messageExpression": "'not ' + object.metadata.name"}]}),
            "not web",
        ),
        (
            json!({"validations": [{"expression": "false", "message": "no", "messageExpression": "object.none"}]}),
            "no",
        ),
        (
            json!({"validations": [{"expression": "false", "message": "no", "messageExpression": "'a\\nb'"}]}),
            "no",
        ),
        (
            json!({"validations": [{"expression": "object.none == 1"}]}),
            "expression 'object.none == 1' resulted in error: no such key: none",
        ),
        (
            json!({"failurePolicy": "Ignore", "validations": [{"expression": "object.none == 1"}]}),
            "",
        ),
        (
            json!({"failurePolicy": "Ignore", "validations": [{"expression": "false"}]}),
            "failed expression: false",
        ),
        (
            json!({"variables": [{"name": "images", "expression": "object.spec.containers.map(c, c.image)"}], "validations": [{"expression": "'y' in variables.images"}]}),
            "failed expression: 'y' in variables.images",
        ),
        (
            json!({"matchConditions": [{"name": "x", "expression": "request.userInfo.username == 'ann'"}], "validations": [{"expression": "false"}]}),
            "",
        ),
        (
            json!({"matchConditions": [{"name": "x", "expression": "object.none"}], "validations": [{"expression": "false"}]}),
            "compilation error: must evaluate to bool but got dyn",
        ),
        (
            json!({"validations": [{"expression": "namespaceObject.metadata.labels['env'] == 'prod' && !has(namespaceObject.metadata.ownerReferences)"}]}),
            "compilation error: compilation failed: ERROR: <input>:1:57: undefined field 'ownerReferences'\n | namespaceObject.metadata.labels['env'] == 'prod' && !has(namespaceObject.metadata.ownerReferences)\n | ........................................................^",
        ),
        (
            json!({"validations": [{"expression": "namespaceObject.metadata.labels['env'] == 'prod'"}]}),
            "",
        ),
        (
            json!({"validations": [{"expression": "authorizer.requestResource.check('delete').allowed()"}]}),
            "failed expression: authorizer.requestResource.check('delete').allowed()",
        ),
        (
            json!({"matchConstraints": {"resourceRules": [{"operations": ["DELETE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]}]}, "validations": [{"expression": "false"}]}),
            "",
        ),
    ] {
        let found = refusal(&policy, &json!({}), &Small::default());
        assert_eq!(found, expected, "{policy}");
    }
}

#[test]
fn actions_say_what_a_failure_does() {
    let policy = json!({"validations": [{"expression": "true"}, {"expression": "false", "reason": "Forbidden"}]});
    let run = |actions: &[&str]| {
        review(
            &policy,
            &json!({"validationActions": actions}),
            &Small::default(),
        )
    };
    let denied = run(&["Deny"]);
    assert_eq!(denied.denial.unwrap().reason, "Forbidden");
    assert!(denied.warnings.is_empty() && denied.annotations.is_empty());
    let warned = run(&["Warn", "Audit"]);
    assert_eq!(warned.denial, None);
    assert_eq!(
        warned.warnings,
        [
            "Validation failed for ValidatingAdmissionPolicy 'a' with binding 'b': failed expression: false"
        ]
    );
    let audited = &warned.annotations["validation.policy.admission.k8s.io/validation_failure"];
    let audited: Value = serde_json::from_str(audited).unwrap();
    assert_eq!(
        audited,
        json!([{
            "message": "failed expression: false", "policy": "a", "binding": "b", "expressionIndex": 1,
            "validationActions": ["Warn", "Audit"],
        }])
    );
}

#[test]
fn audit_annotations_have_values() {
    let annotated = |expression: &str| {
        let policy = json!({"auditAnnotations": [{"key": "k", "valueExpression": expression}]});
        let verdict = review(
            &policy,
            &json!({"validationActions": ["Warn"]}),
            &Small::default(),
        );
        let value = verdict.annotations.get("a/k").cloned();
        (value, verdict.denial.map(|denial| denial.message))
    };
    assert_eq!(annotated("' x '"), (Some("x".into()), None));
    assert_eq!(annotated("null"), (None, None));
    assert_eq!(annotated("''"), (None, None));
    // Errors refuse whatever the actions are.
    let (value, error) = annotated("object.none.a == 1 ? 'a' : 'b'");
    assert_eq!(value, None);
    assert!(error.unwrap().ends_with("no such key: none"));
}

#[test]
fn parameters_are_selected() {
    let param = |namespace: &str, name: &str, max: &str| json!({"metadata": {"namespace": namespace, "name": name, "labels": {"app": "x"}}, "data": {"max": max}});
    let cluster = Small {
        params: vec![param("shop", "one", "1"), param("other", "two", "2")],
    };
    let config_map = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    let validations = json!([{"expression": "params != null && params.data.max == '0'", "messageExpression": "params == null ? 'none' : string(params.data.max)"}]);
    let policy = json!({"paramKind": config_map, "validations": validations});
    for (reference, expected) in [
        (json!(null), "none"),
        (json!({"name": "one"}), "1"),
        (json!({"name": "two", "namespace": "other"}), "2"),
        (
            json!({"name": "two", "parameterNotFoundAction": "Allow"}),
            "",
        ),
        (
            json!({"name": "two", "parameterNotFoundAction": "Deny"}),
            "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction",
        ),
        (json!({"selector": {"matchLabels": {"app": "x"}}}), "1"),
        (
            json!({"selector": {"matchLabels": {"app": "y"}}, "parameterNotFoundAction": "Deny"}),
            "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction",
        ),
    ] {
        let found = refusal(&policy, &json!({"paramRef": reference}), &cluster);
        assert_eq!(found, expected, "{reference}");
    }
    let unknown =
        json!({"paramKind": {"apiVersion": "a.b/v1", "kind": "Other"}, "validations": validations});
    assert_eq!(
        refusal(&unknown, &json!({}), &cluster),
        "ValidatingAdmissionPolicy 'a' denied request: failed to configure policy: failed to find resource referenced by paramKind: 'a.b/v1, Kind=Other'"
    );
}

#[test]
fn hooks_follow_changes() {
    let object = pod();
    let cluster = Small::default();
    let attributes = attributes(Some(&object));
    let request = Request {
        attributes: &attributes,
        equivalents: &[],
        cluster: &cluster,
        authorizer: &cluster,
    };
    let mut hooks: Hooks<ValidatingPolicy> = hooks(
        &json!({"validations": [{"expression": "false"}]}),
        &json!({}),
    );
    let count = |hooks: &Hooks<ValidatingPolicy>| hooks.select(&request).len();
    assert_eq!(count(&hooks), 1);
    let binding = |policy: &str| json!({"metadata": {"name": "b"}, "spec": {"policyName": policy}});
    hooks.set_binding("b", Some(&binding("other")));
    assert_eq!(count(&hooks), 0);
    hooks.set_binding("b", Some(&binding("a")));
    hooks.set_binding("c", Some(&binding("a")));
    assert_eq!(count(&hooks), 2);
    hooks.set_binding("c", None);
    hooks.set_policy("a", None);
    assert_eq!(count(&hooks), 0);
}

#[test]
fn policies_do_not_decide_about_policies() {
    let rule =
        json!({"operations": ["*"], "apiGroups": ["*"], "apiVersions": ["*"], "resources": ["*"]});
    let policy = json!({"matchConstraints": {"resourceRules": [rule]}, "validations": [{"expression": "false"}]});
    let hooks: Hooks<ValidatingPolicy> = hooks(&policy, &json!({}));
    for (resource, count) in [
        ("validatingadmissionpolicies", 0),
        ("validatingadmissionpolicybindings", 0),
        ("mutatingadmissionpolicies", 0),
        ("mutatingadmissionpolicybindings", 0),
        ("validatingwebhookconfigurations", 1),
    ] {
        let mut requested = PODS;
        requested.resource = GroupVersionResource {
            group: "admissionregistration.k8s.io",
            version: "v1",
            resource,
        };
        let attributes = Attributes {
            requested,
            ..attributes(None)
        };
        let cluster = Small::default();
        let request = Request {
            attributes: &attributes,
            equivalents: &[],
            cluster: &cluster,
            authorizer: &cluster,
        };
        assert_eq!(hooks.select(&request).len(), count, "{resource}");
    }
}

/// Applies mutations to a pod, twice if the second round is wanted.
fn change(
    hooks: &Hooks<MutatingPolicy>,
    object: &mut Value,
    reinvocation: &mut Reinvocation,
) -> Result<bool, Denial> {
    let cluster = Small::default();
    let before = object.clone();
    let attributes = attributes(Some(&before));
    let request = Request {
        attributes: &attributes,
        equivalents: &[],
        cluster: &cluster,
        authorizer: &cluster,
    };
    let changed_by = mutate(&hooks.select(&request), &request, object, reinvocation)?;
    Ok(changed_by == ["a"])
}

fn json_patch_of(expression: &str) -> Value {
    json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
}

#[test]
fn mutations_change_objects() {
    let apply = |expression: &str| json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}});
    let labels = apply("Object{metadata: Object.metadata{labels: {'a': object.metadata.name}}}");
    let patch = json_patch_of(
        "[JSONPatch{op: 'add', path: '/metadata/labels/b', value: object.metadata.labels.a + '!'}]",
    );
    let mut object = pod();
    let policy = hooks(&json!({"mutations": [labels, patch]}), &json!({}));
    let changed = change(&policy, &mut object, &mut Reinvocation::default());
    assert_eq!(changed, Ok(true));
    assert_eq!(
        object["metadata"]["labels"],
        json!({"a": "web", "b": "web!"})
    );
    assert_eq!(object["spec"], pod()["spec"]);

    for (mutation, expected) in [
        (
            json_patch_of(
                "[JSONPatch{op: 'test', path: '/kind', value: 'X'}, JSONPatch{op: 'remove', path: '/kind'}]",
            ),
            Ok(false),
        ),
        (
            json_patch_of("[JSONPatch{op: 'remove', path: '/none'}]"),
            Err("JSON Patch: "),
        ),
        (
            apply("Object{spec: Object.spec{tolerations: [Object.spec.tolerations{key: 'x'}]}}"),
            Err(
                "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: .spec.tolerations",
            ),
        ),
        (
            apply("Object{spec: Object.other{}}"),
            Err("expression 'Object{spec: Object.other{}}' resulted in error: type mismatch: "),
        ),
    ] {
        let mut object = pod();
        let policy = hooks(&json!({"mutations": [mutation]}), &json!({}));
        let changed = change(&policy, &mut object, &mut Reinvocation::default());
        match expected {
            Ok(is_changed) => assert_eq!(changed, Ok(is_changed), "{mutation}"),
            Err(message) => {
                let denial = changed.unwrap_err();
                let start = format!("policy 'a' with binding 'b' denied request: {message}");
                assert!(denial.message.starts_with(&start), "{}", denial.message);
                assert_eq!(denial.reason, "Invalid");
            }
        }
        assert_eq!(object, pod());
    }
}

#[test]
fn policies_run_again_if_others_change_the_object() {
    let count = json_patch_of(
        "[JSONPatch{op: 'add', path: '/metadata/labels', value: {'n': string(size(object.metadata.?labels.n.orValue('')) + 1)}}]",
    );
    for (reinvocation_policy, is_changed_between, runs_again) in [
        ("IfNeeded", true, true),
        ("IfNeeded", false, false),
        ("Never", true, false),
    ] {
        let policy = json!({"mutations": [count], "reinvocationPolicy": reinvocation_policy});
        let policy = hooks(&policy, &json!({}));
        let mut object = pod();
        let mut reinvocation = Reinvocation::default();
        assert_eq!(change(&policy, &mut object, &mut reinvocation), Ok(true));
        reinvocation.is_second = true;
        if is_changed_between {
            object["metadata"]["annotations"] = json!({"a": "b"});
        }
        let changed = change(&policy, &mut object, &mut reinvocation);
        assert_eq!(
            changed,
            Ok(runs_again),
            "{reinvocation_policy} {is_changed_between}"
        );
    }
}

#[test]
fn costly_policies_end() {
    let costly = json!({"expression": "!authorizer.requestResource.check('get').allowed()"});
    let policy = json!({"validations": vec![costly; 30]});
    assert_eq!(
        refusal(&policy, &json!({}), &Small::default()),
        "validation failed due to running out of cost budget, no further validation rules will be run"
    );
}
