//! As an agent, changes each field of each kind that an agent may write. Only those of the API's table may pass.

use crate::common::TestNode;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_api::node_writes::{Rule, TABLE, Verb};
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_client::{Client, ClientError, object_path};
use coracle_schema::{Scalar, Shape, Type};
use serde_json::{Value, json};
use std::collections::BTreeSet;

tests![only_the_tables_fields_pass];

/// They say which object is meant.
const IDENTITY: [&str; 4] = ["apiVersion", "kind", "metadata/name", "metadata/namespace"];

struct Agent {
    runtime: tokio::runtime::Runtime,
    client: Client,
}

impl Agent {
    /// Makes a dry run, and returns the object that would be stored, or a Status.
    fn try_write(&self, name: &str, verb: Verb, path: &str, body: &Value) -> Value {
        let (method, media) = match verb {
            Verb::Create => ("POST", "application/json"),
            _ => ("PATCH", "application/merge-patch+json"),
        };
        let request = http::Request::builder()
            .method(method)
            .uri(format!("{path}?dryRun=All"))
            .header("content-type", media)
            .header("impersonate-user", format!("system:node:{name}"))
            .header("impersonate-group", "system:nodes")
            .body(body.to_string().into());
        self.runtime.block_on(async {
            let response = match self.client.request(request.unwrap()).await {
                Err(ClientError::Status { code, status }) => {
                    return json!({"kind": "Status", "code": code, "message": status.message});
                }
                other => other.unwrap(),
            };
            let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
            serde_json::from_slice(&body.unwrap()).unwrap()
        })
    }
}

/// A valid new object, and the agent that may create it.
fn new_object(rule: &Rule, node: &TestNode) -> (&'static str, Value) {
    let uid = |object: &str| node.value("default", object, "{.metadata.uid}");
    let request = || {
        let mut parameters = rcgen::CertificateParams::default();
        parameters.distinguished_name = rcgen::DistinguishedName::new();
        parameters
            .serialize_request(&rcgen::KeyPair::generate().unwrap())
            .unwrap()
    };
    let metadata = json!({"name": "new"});

    let object = match (rule.group, rule.resource) {
        (_, "nodes" | "leases" | "csinodes") | ("", "events") => {
            return ("new", json!({"metadata": metadata}));
        }
        (_, "pods") => json!({
            "metadata": {"name": "new", "annotations": {"kubernetes.io/config.mirror": "x"},
                "ownerReferences": [{"apiVersion": "v1", "kind": "Node", "name": "probe", "uid": "u", "controller": true}]},
            "spec": {"nodeName": "probe", "containers": [{"name": "main", "image": "none"}]},
        }),
        (_, "persistentvolumes") => json!({
            "metadata": {"name": format!("pvc-{}", uid("pvc/probe"))},
            "spec": {"capacity": {"storage": "1"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/v"},
                "claimRef": {"namespace": "default", "name": "probe", "uid": uid("pvc/probe")},
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                    {"key": "kubernetes.io/hostname", "operator": "In", "values": ["probe"]}]}]}}},
        }),
        (_, "events") => json!({
            "metadata": metadata, "eventTime": "2026-01-01T00:00:00.000000Z", "action": "Start", "reason": "Started",
            "type": "Normal", "reportingController": "kubelet", "reportingInstance": "probe",
        }),
        (_, "podcertificaterequests") => json!({"metadata": metadata, "spec": {
            "signerName": "example.com/signer", "podName": "probe", "podUID": uid("pod/probe"),
            "serviceAccountName": "default", "serviceAccountUID": uid("serviceaccount/default"),
            "nodeName": "probe", "nodeUID": uid("node/probe"), "stubPKCS10Request": STANDARD.encode(request().der()),
        }}),
        (_, "certificatesigningrequests") => json!({"metadata": metadata, "spec": {
            "signerName": "example.com/signer", "usages": ["client auth"], "request": STANDARD.encode(request().pem().unwrap()),
        }}),
        _ => panic!("no object for {rule:?}"),
    };
    ("probe", object)
}

fn path_of(rule: &Rule) -> String {
    let mut parts = rule.resource.split('/');
    let plural = parts.next().unwrap();
    let namespace = match plural {
        "nodes" | "csinodes" | "persistentvolumes" | "certificatesigningrequests" => None,
        "leases" => Some("kube-node-lease"),
        _ => Some("default"),
    };
    let name = (rule.verb == Verb::Update).then_some("probe");
    object_path(rule.group, "v1", plural, namespace, name, parts.next())
}

/// A value of this type, with only the required fields. Strings are `word`, where the type leaves a choice.
fn sample(of: Type<'_>, word: &str) -> Value {
    match of.shape() {
        Shape::Scalar(Scalar::Bool) => json!(true),
        Shape::Scalar(Scalar::String) => json!(of.enum_values().last().unwrap_or(&word)),
        Shape::Scalar(Scalar::Strings) => json!([word]),
        Shape::Scalar(Scalar::Bytes) => json!(STANDARD.encode(word)),
        Shape::Scalar(Scalar::Time) => json!("2031-01-01T00:00:00Z"),
        Shape::Scalar(Scalar::MicroTime) => json!("2031-01-01T00:00:00.000000Z"),
        Shape::Scalar(Scalar::Quantity) => json!("77"),
        Shape::Scalar(_) => json!(77),
        Shape::Struct(_) if of.name() == "ManagedFieldsEntry" => json!({
            "manager": word, "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {}},
        }),
        Shape::Struct(fields) => {
            let required = fields.fields().filter(|field| field.is_required());
            required
                .map(|field| (field.name(), sample(field.value_type(), word)))
                .collect()
        }
        Shape::List(item, _) => json!([sample(item, word)]),
        Shape::Map(value) => json!({word: sample(value, word)}),
    }
}

/// For each field below a type, its path and a merge patch that sets it.
fn changes(of: Type<'_>, word: &str) -> Vec<(String, Value)> {
    let Shape::Struct(fields) = of.shape() else {
        return Vec::new();
    };
    let mut all = Vec::new();
    for field in fields.fields() {
        let name = field.name();
        all.push((
            name.to_owned(),
            json!({name: sample(field.value_type(), word)}),
        ));
        let inner = changes(field.value_type(), word).into_iter();
        all.extend(inner.map(|(path, patch)| (format!("{name}/{path}"), json!({name: patch}))));
    }
    all
}

fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (_, Value::Object(fields)) => fields
            .iter()
            .all(|(name, part)| contains(&whole[name], part)),
        (Value::Array(items), Value::Array(parts)) => parts
            .iter()
            .all(|part| items.iter().any(|item| contains(item, part))),
        _ => whole == part,
    }
}

fn is_listed(rule: &Rule, field: &str, patch: &Value) -> bool {
    let is_below = |allowed: &&str| format!("{field}/").starts_with(&format!("{allowed}/"));
    let inner = patch
        .pointer(&format!("/{field}"))
        .and_then(Value::as_object);
    rule.fields.iter().any(is_below)
        || rule.verb == Verb::Create && field == "metadata/generateName"
        || inner.is_some_and(|inner| {
            inner
                .keys()
                .all(|name| is_listed(rule, &format!("{field}/{name}"), patch))
        })
}

/// Returns the fields that were tried, and those for which the API departs from the rule.
fn try_all(rule: &Rule, node: &TestNode, agent: &Agent) -> (BTreeSet<String>, BTreeSet<String>) {
    let (name, base) = match rule.verb {
        Verb::Create => new_object(rule, node),
        _ => ("probe", json!({})),
    };
    let write = |patch: &Value| {
        let mut body = base.clone();
        json_patch::merge(&mut body, patch);
        agent.try_write(name, rule.verb, &path_of(rule), &body)
    };
    let unchanged = write(&json!({}));
    assert_ne!(unchanged["kind"], "Status", "{rule:?}: {unchanged}");
    let [version, kind] = ["apiVersion", "kind"].map(|name| unchanged[name].as_str().unwrap());
    let root = coracle_schema::kind(version, kind).unwrap();

    let (mut tried, mut wrong) = (BTreeSet::new(), BTreeSet::new());
    let mut passed = 0;
    for (field, patch) in ["x", "coracle.dev/failover"]
        .iter()
        .flat_map(|word| changes(root, word))
    {
        if IDENTITY.contains(&field.as_str()) || contains(&unchanged, &patch) {
            continue;
        }
        let answer = write(&patch);
        let passes = answer["kind"] == kind && contains(&answer, &patch);
        let is_wrong = if is_listed(rule, &field, &patch) {
            passed += usize::from(passes);
            answer["code"] == 403 && answer.to_string().contains("is not allowed to modify")
        } else {
            // A controller may have made the same change.
            passes && !contains(&write(&json!({})), &patch)
        };
        wrong.extend(is_wrong.then(|| format!("{:?} {} {field}", rule.verb, rule.resource)));
        tried.insert(field);
    }
    println!(
        "{:?} {}: {} fields, {passed} changes passed",
        rule.verb,
        rule.resource,
        tried.len()
    );
    (tried, wrong)
}

fn only_the_tables_fields_pass() {
    let mut node = TestNode::start();
    node.wait_for(
        "default",
        "serviceaccount/default",
        "{.metadata.name}",
        "default",
    );
    node.apply(include_str!("node_writes.yaml"));
    let sources = Sources {
        explicit: Some(node.kubeconfig()),
        ..Sources::default()
    };
    let transport = HttpsTransport::new(&kubeconfig::load(&sources, None).unwrap()).unwrap();
    let agent = Agent {
        runtime: tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap(),
        client: Client::new(transport).with_managed_fields(),
    };

    let mut all_wrong = BTreeSet::new();
    for rule in TABLE.iter().filter(|rule| !rule.fields.is_empty()) {
        let (tried, wrong) = try_all(rule, &node, &agent);
        assert!(tried.contains("metadata/finalizers"), "{rule:?}");
        all_wrong.extend(wrong);
    }
    assert!(
        all_wrong.is_empty(),
        "{} fields: {all_wrong:#?}",
        all_wrong.len()
    );

    let namespace = json!({"metadata": {"name": "new"}});
    let answer = agent.try_write("probe", Verb::Create, "/api/v1/namespaces", &namespace);
    assert_eq!(answer["code"], 403, "{answer}");
    node.reset().must();
}
