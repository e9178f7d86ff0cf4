//! Expressions of webhooks and policies.

use crate::admission::{
    Activation, Bindings, Compiler, Declarations, EvaluationError, MatchConditions, Output,
    Variables,
};
use crate::{
    AccessRequest, AccessTarget, Authorizer, Decision, ResourceAccess, ServiceAccount, Type,
};
use serde_json::{Value, json};
use std::cell::RefCell;

const ALL: Declarations = Declarations {
    has_params: true,
    has_authorizer: true,
    has_variables: true,
    has_patch_types: true,
};

/// Allows everything in the group `apps`, and remembers the questions.
#[derive(Default)]
struct Apps(RefCell<Vec<AccessRequest>>);

impl Authorizer for Apps {
    fn authorize(&self, request: &AccessRequest) -> Decision {
        self.0.borrow_mut().push(request.clone());
        let is_allowed = match &request.target {
            AccessTarget::Resource(access) => access.group == "apps",
            AccessTarget::Path(_) => false,
        };
        Decision {
            is_allowed,
            reason: "by name".into(),
            error: (!is_allowed).then(|| "unknown".into()),
        }
    }
}

fn request() -> Value {
    json!({
        "kind": {"group": "apps", "version": "v1", "kind": "Deployment"},
        "requestResource": {"group": "apps", "version": "v1", "resource": "deployments"},
        "requestSubResource": "scale",
        "name": "web",
        "namespace": "shop",
        "operation": "UPDATE",
        "userInfo": {"username": "ann", "groups": ["staff"], "extra": {"a": ["b"]}},
        "dryRun": false,
        "options": {"fieldManager": "x"},
    })
}

fn evaluate_with(
    variables: &[(&str, &str)],
    source: &str,
    output: Output,
    authorizer: Option<&dyn Authorizer>,
    budget: u64,
) -> Result<Value, String> {
    let mut compiler = Compiler::default();
    for (name, source) in variables {
        let _ = compiler.define(name, source, ALL);
    }
    let program = compiler.compile(source, output, ALL);
    let program = program.map_err(|error| error.to_string())?;
    let variables = compiler.into_variables();
    let (object, old) = (
        json!({"spec": {"replicas": 3, "name": "a"}}),
        json!({"spec": {"replicas": 1}}),
    );
    let (request, namespace) = (
        request(),
        json!({"metadata": {"name": "shop", "labels": {"env": "prod"}}}),
    );
    let bindings = Bindings {
        object: Some(&object),
        old_object: Some(&old),
        request: &request,
        namespace_object: Some(&namespace),
        params: None,
        authorizer,
    };
    let mut activation = Activation::new(&bindings, &variables, budget);
    let result = activation.evaluate(&program);
    result.map_err(|error| error.to_string())
}

fn evaluate(variables: &[(&str, &str)], source: &str, output: Output) -> Result<Value, String> {
    evaluate_with(
        variables,
        source,
        output,
        Some(&Apps::default()),
        10_000_000,
    )
}

#[track_caller]
fn is_true(variables: &[(&str, &str)], source: &str) {
    assert_eq!(
        evaluate(variables, source, Output::Bool),
        Ok(json!(true)),
        "{source}"
    );
}

#[test]
fn all_variables_have_values() {
    for source in [
        "object.spec.replicas == 3 && oldObject.spec.replicas == 1",
        "request.operation == 'UPDATE' && request.kind.group == 'apps' && request.namespace == 'shop'",
        "request.userInfo.username == 'ann' && 'staff' in request.userInfo.groups",
        "request.userInfo.extra['a'] == ['b'] && request.options.fieldManager == 'x'",
        "namespaceObject.metadata.labels['env'] == 'prod' && namespaceObject.metadata.name == 'shop'",
        "params == null && !has(object.spec.none)",
    ] {
        is_true(&[], source);
    }
}

#[test]
fn variables_are_lazy() {
    let variables = [
        ("replicas", "object.spec.replicas"),
        ("double", "variables.replicas * 2"),
        ("list", "[variables.double, 1]"),
        ("missing", "object.spec.missing"),
        ("broken", "object."),
    ];
    for source in [
        "variables.double == 6 && variables.list[0] == 6",
        "[1, 2].all(x, x < variables.replicas)",
        "true || variables.missing == 1",
        "has(variables.missing)",
    ] {
        is_true(&variables, source);
    }
    for (source, message) in [
        (
            "variables.missing == 1",
            "expression 'variables.missing == 1' resulted in error: composited variable \"missing\" fails to evaluate: no such key: missing",
        ),
        (
            "variables.broken == 1",
            "composited variable \"broken\" fails to compile: compilation failed: ERROR: <input>:1:8: Syntax error",
        ),
        ("variables.other == 1", "undefined field 'other'"),
        (
            "variables.list == 'a'",
            "found no matching overload for '_==_' applied to '(list(int), string)'",
        ),
    ] {
        let error = evaluate(&variables, source, Output::Bool).unwrap_err();
        assert!(error.contains(message), "{source}: {error}");
    }
}

#[test]
fn variables_share_limits() {
    // Each variable has a cost limit of its own, but all of them count for the budget.
    let costly = "lists.range(60000).all(x, x >= 0)";
    let variables = [("a", costly), ("b", costly)];
    let source = "variables.a && variables.b && variables.a";
    let run = |budget| evaluate_with(&variables, source, Output::Bool, None, budget);
    assert_eq!(run(1_000_000), Ok(json!(true)));
    assert_eq!(run(500_000), Err(EvaluationError::OutOfBudget.to_string()));
    // Their values are kept, so they share a limit on memory.
    let names: Vec<String> = (0..100).map(|number| format!("v{number}")).collect();
    let big = "lists.range(50000)";
    let variables: Vec<_> = names.iter().map(|name| (&**name, big)).collect();
    let all = names
        .iter()
        .map(|name| format!("variables.{name}.size() > 0"));
    let all = all.collect::<Vec<_>>().join(" && ");
    let error = evaluate(&variables, &all, Output::Bool).unwrap_err();
    assert!(error.ends_with("actual cost limit exceeded"), "{error}");
}

#[test]
fn chains_of_variables_are_limited() {
    let chain = |length: usize| -> Vec<(String, String)> {
        let link = |number| match number {
            0 => "1".into(),
            _ => format!("variables.v{} + 1", number - 1),
        };
        (0..length)
            .map(|number| (format!("v{number}"), link(number)))
            .collect()
    };
    for (length, is_valid) in [(100, true), (5000, false)] {
        let chain = chain(length);
        let variables: Vec<_> = chain
            .iter()
            .map(|(name, source)| (&**name, &**source))
            .collect();
        let source = format!("variables.v{} == {length}", length - 1);
        let result = evaluate(&variables, &source, Output::Bool);
        assert_eq!(result == Ok(json!(true)), is_valid, "{result:?}");
    }
}

#[test]
fn the_authorizer_is_asked() {
    let apps = Apps::default();
    let source = "authorizer.group('apps').resource('deployments').subresource('status').namespace('a').name('b')
        .fieldSelector('c=d').labelSelector('e=f').check('get').allowed()
        && authorizer.requestResource.check('update').reason() == 'by name'";
    let run = |source| evaluate_with(&[], source, Output::Bool, Some(&apps), 10_000_000);
    assert_eq!(run(source), Ok(json!(true)));
    let resource = |[
        group,
        resource,
        subresource,
        namespace,
        name,
        fields,
        labels,
    ]: [&str; 7]| {
        AccessTarget::Resource(ResourceAccess {
            group: group.into(),
            resource: resource.into(),
            subresource: subresource.into(),
            namespace: namespace.into(),
            name: name.into(),
            field_selector: fields.into(),
            label_selector: labels.into(),
        })
    };
    let asked: Vec<_> = apps
        .0
        .take()
        .into_iter()
        .map(|request| request.target)
        .collect();
    let expected = [
        resource(["apps", "deployments", "status", "a", "b", "c=d", "e=f"]),
        resource(["apps", "deployments", "scale", "shop", "web", "", ""]),
    ];
    assert_eq!(asked, expected);

    let source =
        "authorizer.serviceAccount('ns', 'sa').path('/healthz').check('get').error() == 'unknown'";
    assert_eq!(run(source), Ok(json!(true)));
    let expected = AccessRequest {
        service_account: Some(ServiceAccount {
            namespace: "ns".into(),
            name: "sa".into(),
        }),
        verb: "get".into(),
        target: AccessTarget::Path("/healthz".into()),
    };
    assert_eq!(apps.0.take(), [expected]);
}

#[test]
fn authorization_has_limits() {
    let check = "authorizer.requestResource.check('get').allowed()";
    let thrice = format!("{check} && {check} && {check}");
    for (source, message) in [
        (&*thrice, "actual cost limit exceeded"),
        (
            "authorizer.path(' ').check('get').allowed()",
            "path must not be empty",
        ),
        (
            "authorizer.group('').resource('').check('get').allowed()",
            "resource must not be empty",
        ),
        (
            "authorizer.serviceAccount('a.b', 'c').path('/').check('get').allowed()",
            "Invalid service account namespace",
        ),
        (
            "authorizer.group('apps').check('get').allowed()",
            "found no matching overload for 'check' applied to 'kubernetes.authorization.GroupCheck.(string)'",
        ),
    ] {
        let error = evaluate(&[], source, Output::Bool).unwrap_err();
        assert!(error.contains(message), "{source}: {error}");
    }
    let unbound = evaluate_with(&[], check, Output::Bool, None, 10_000_000).unwrap_err();
    assert!(
        unbound.ends_with("no such attribute(s): authorizer.requestResource"),
        "{unbound}"
    );
}

#[test]
fn undeclared_variables_are_refused() {
    let compiler = Compiler::default();
    for (source, message) in [
        ("params.x == 1", "undeclared reference to 'params'"),
        ("variables.x == 1", "undeclared reference to 'variables'"),
        (
            "authorizer.path('/').check('get').allowed()",
            "undeclared reference to 'authorizer'",
        ),
        ("Object{a: 1} == object", "undeclared reference to 'Object'"),
        (
            "jsonpatch.escapeKey('a') == 'a'",
            "undeclared reference to 'jsonpatch'",
        ),
        ("request.nope == 1", "undefined field 'nope'"),
        (
            "request.name == 1",
            "found no matching overload for '_==_' applied to '(string, int)'",
        ),
    ] {
        let error = compiler.compile(source, Output::Bool, Declarations::default());
        let error = error.unwrap_err().to_string();
        assert!(
            error.starts_with("compilation failed: ERROR: <input>:1:"),
            "{error}"
        );
        assert!(error.contains(message), "{source}: {error}");
    }
}

#[test]
fn results_have_the_right_type() {
    for (source, output, message) in [
        ("1", Output::Bool, "must evaluate to bool but got int"),
        (
            "timestamp(0)",
            Output::String,
            "must evaluate to string but got google.protobuf.Timestamp",
        ),
        (
            "[1]",
            Output::StringOrNull,
            "must evaluate to one of [string null_type] but got list(int)",
        ),
        (
            "Object.spec{}",
            Output::Object,
            "must evaluate to Object but got Object.spec",
        ),
        (
            "object.a",
            Output::Bool,
            "must evaluate to bool but got dyn",
        ),
        (
            "[object]",
            Output::JsonPatch,
            "must evaluate to list(JSONPatch) but got list(dyn)",
        ),
    ] {
        assert_eq!(
            evaluate(&[], source, output),
            Err(message.into()),
            "{source}"
        );
    }
    assert_eq!(evaluate(&[], "null", Output::StringOrNull), Ok(Value::Null));
}

#[test]
fn patches_become_json() {
    let apply = "Object{spec: Object.spec{replicas: object.spec.replicas + 1, labels: {'a': 'b'}, ?none: optional.none(),
        containers: [Object.spec.containers{name: 'c'}], double: 1.5}}";
    assert_eq!(
        evaluate(&[], apply, Output::Object),
        Ok(
            json!({"spec": {"replicas": 4, "labels": {"a": "b"}, "containers": [{"name": "c"}], "double": 1.5}})
        )
    );
    let patch = "[JSONPatch{op: 'add', path: '/metadata/labels/' + jsonpatch.escapeKey('a/b~c'), value: 'x'},
        JSONPatch{op: 'add', path: '/spec', value: Object.spec{x: Object.spec.x{y: 1}}}]";
    assert_eq!(
        evaluate(&[], patch, Output::JsonPatch),
        Ok(json!([
            {"op": "add", "path": "/metadata/labels/a~1b~0c", "value": "x"},
            {"op": "add", "path": "/spec", "value": {"x": {"y": 1}}},
        ]))
    );
    for (source, message) in [
        (
            "Object{spec: Object.wrong{}}",
            "type mismatch: unexpected type name \"Object.wrong\", expected \"Object.spec\", which matches field name path from root Object type",
        ),
        ("Other{a: 1}", "undeclared reference to 'Other'"),
        (
            "JSONPatch{op: 1}",
            "expected type of field 'op' is 'string' but provided type is 'int'",
        ),
        ("JSONPatch{other: 1}", "undefined field 'other'"),
    ] {
        let error = evaluate(&[], source, Output::Any).unwrap_err();
        assert!(error.contains(message), "{source}: {error}");
    }
    // A small expression can mean a lot of JSON.
    let doubled = ".optMap(a, [a, a])".repeat(40);
    let error = evaluate(&[], &format!("[optional.of([1]){doubled}]"), Output::Any).unwrap_err();
    assert!(error.ends_with("actual cost limit exceeded"), "{error}");
}

#[test]
fn types_find_mistakes() {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": {"replicas": {"type": "integer"}}}}});
    let compiler = Compiler::with_types(&Type::from_schema(&schema, false).unwrap(), None);
    let check = |source| compiler.compile(source, Output::Any, ALL).map(|_| ());
    assert_eq!(check("object.spec.replicas > 1 && params.x == 1"), Ok(()));
    let error = check("object.spec.replica > 1").unwrap_err().to_string();
    assert!(error.contains("undefined field 'replica'"), "{error}");
}

#[test]
fn match_conditions_decide_together() {
    let request = request();
    let bindings = Bindings {
        object: None,
        old_object: None,
        request: &request,
        namespace_object: None,
        params: None,
        authorizer: None,
    };
    let fails = "object.a == 1";
    for (conditions, expected) in [
        (&[][..], Ok(true)),
        (&["request.name == 'web'", "object == null"], Ok(true)),
        (&["true", "request.name == 'x'"], Ok(false)),
        (&[fails, "false"], Ok(false)),
        (
            &["true", fails],
            Err("expression 'object.a == 1' resulted in error: no such key: a"),
        ),
        (
            &[fails, "object.b == 1"],
            Err(
                "[expression 'object.a == 1' resulted in error: no such key: a, expression 'object.b == 1' resulted in error: no such key: b]",
            ),
        ),
        (
            &["1"],
            Err("compilation error: must evaluate to bool but got int"),
        ),
        (
            &["lists.range(60000).all(x, x >= 0)"; 9],
            Err(
                "validation failed due to running out of cost budget, no further validation rules will be run",
            ),
        ),
    ] {
        let compiled = MatchConditions::compile(
            conditions.iter().copied(),
            Declarations::default(),
            &Compiler::default(),
        );
        let result = compiled.are_met(&bindings, &Variables::default(), &mut 100_000_000);
        assert_eq!(result, expected.map_err(str::to_owned), "{conditions:?}");
    }
}
