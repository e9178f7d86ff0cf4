//! Custom kinds, from their definition to their deletion.

use super::{Server, server};
use crate::kinds::custom::PREFIX;
use crate::server::custom_kinds::CustomKinds;
use coracle_store::{Expect, Key, Op, Txn};
use serde_json::{Value, json};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
const SITES: &str = "/apis/example.com/v1/namespaces/default/sites";

/// A version whose `spec` has these fields.
fn version(name: &str, is_stored: bool, fields: &Value) -> Value {
    let spec = json!({"type": "object", "properties": fields});
    let schema = json!({"type": "object", "properties": {"spec": spec}});
    json!({"name": name, "served": true, "storage": is_stored, "schema": {"openAPIV3Schema": schema}})
}

fn definition(plural: &str, kind: &str, versions: &[Value]) -> Value {
    json!({
        "metadata": {"name": format!("{plural}.example.com")},
        "spec": {
            "group": "example.com",
            "scope": "Namespaced",
            "names": {"plural": plural, "kind": kind, "shortNames": ["st"]},
            "versions": versions,
        },
    })
}

fn sites() -> Value {
    let url = json!({"url": {"type": "string", "description": "Where it is."}});
    definition("sites", "Site", &[version("v1", true, &url)])
}

/// Waits until the definition has the condition.
pub async fn wait_for(server: &Server, name: &str, condition: &str, status: &str) {
    let path = format!("{DEFINITIONS}/{name}.example.com");
    let waiting = async {
        loop {
            let (_, found) = server.get(&path).await;
            let conditions = found["status"]["conditions"].as_array();
            let mut conditions = conditions.into_iter().flatten();
            if conditions.any(|found| found["type"] == condition && found["status"] == status) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(20), waiting).await;
    assert!(
        waited.is_ok(),
        "{name}: {condition} does not become {status}"
    );
}

/// A server with a leader's work on definitions, until the token is cancelled.
pub async fn leader() -> (Server, CancellationToken) {
    let (server, stop) = (server().await, CancellationToken::new());
    let work = crate::server::custom_kinds::establish(server.api.clone(), stop.clone());
    tokio::spawn(work);
    (server, stop)
}

#[tokio::test]
async fn objects_live_as_long_as_their_definition() {
    let (server, stop) = leader().await;
    let site = json!({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a", "finalizers": ["example.com/f"]}, "spec": {"url": "b"}});
    let create = format!("POST {SITES}");
    assert_eq!(server.request(&create, site.clone()).await.0, 404);
    server
        .request_ok(&format!("POST {DEFINITIONS}"), sites())
        .await;
    wait_for(&server, "sites", "Established", "True").await;
    server.request_ok(&create, site.clone()).await;
    let path = format!("{DEFINITIONS}/sites.example.com");
    let (_, found) = server.get(&path).await;
    assert_eq!(found["metadata"]["finalizers"], Value::Null);

    let (code, document) = server.get("/openapi/v3/apis/example.com/v1").await;
    let schema = &document["components"]["schemas"]["com.example.v1.Site"];
    let url = &schema["properties"]["spec"]["properties"]["url"];
    assert_eq!((code, &url["description"]), (200, &json!("Where it is.")));
    let patches = &document["paths"]["/apis/example.com/v1/namespaces/{namespace}/sites/{name}"]["patch"]
        ["requestBody"]["content"];
    assert_eq!(
        patches["application/strategic-merge-patch+json"],
        Value::Null
    );
    assert!(patches["application/merge-patch+json"].is_object());

    let deleted = server
        .request_ok(&format!("DELETE {path}"), Value::Null)
        .await;
    let conditions = deleted["status"]["conditions"].as_array().unwrap();
    assert_eq!(
        conditions.last().unwrap()["reason"],
        "InstanceDeletionPending"
    );
    wait_for(&server, "sites", "Terminating", "True").await;
    let message = server.request_error(&create, site, 405).await;
    assert!(message.contains("terminating"), "{message}");
    // The object waits for its finalizer, and the definition for the object.
    assert_eq!(server.get(&path).await.0, 200);
    let release = json!({"metadata": {"finalizers": null}});
    server
        .request_ok(&format!("PATCH {SITES}/a"), release)
        .await;
    let gone = async {
        while server.get(&path).await.0 != 404 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), gone)
        .await
        .unwrap();
    assert_eq!(server.get(SITES).await.0, 404);
    stop.cancel();
    server.raft.close().await;
}

#[tokio::test]
async fn a_server_that_missed_changes_keeps_only_its_unchanged_kinds() {
    let (server, stop) = leader().await;
    for (plural, kind) in [("sames", "Same"), ("edits", "Edit"), ("gones", "Gone")] {
        let mut new = definition(plural, kind, &[version("v1", true, &json!({}))]);
        new["spec"]["names"]["shortNames"] = json!([]);
        server.request_ok(&format!("POST {DEFINITIONS}"), new).await;
        wait_for(&server, plural, "Established", "True").await;
    }
    stop.cancel();
    let store = &server.raft.store;
    let lagging = CustomKinds::new(store.clone());
    let find = |version, plural| lagging.find("example.com", version, plural);
    let before = find("v1", "sames").unwrap();

    let key = |plural| format!("{PREFIX}{plural}.example.com");
    change_stored(&server, key("edits"), |stored| {
        stored["spec"]["versions"][0]["name"] = "v2".into();
    })
    .await;
    let ops = vec![Op::Delete {
        key: Key(key("gones")),
        expect: Expect::Revision(store.get(&Key(key("gones"))).unwrap().unwrap().revision),
    }];
    server.raft.writer.commit(Txn { ops }).await.unwrap();
    store.compact(store.revision());

    assert!(find("v1", "edits").is_none() && find("v2", "edits").is_some());
    assert!(find("v1", "gones").is_none());
    assert!(std::ptr::eq(before, find("v1", "sames").unwrap()));
    server.raft.close().await;
}

#[tokio::test]
async fn names_become_free_with_their_definition() {
    let (server, stop) = leader().await;
    let create = format!("POST {DEFINITIONS}");
    server.request_ok(&create, sites()).await;
    wait_for(&server, "sites", "Established", "True").await;
    let stores = definition("stores", "Store", &[version("v1", true, &json!({}))]);
    server.request_ok(&create, stores).await;
    wait_for(&server, "stores", "NamesAccepted", "False").await;
    let delete = format!("DELETE {DEFINITIONS}/sites.example.com");
    server.request_ok(&delete, Value::Null).await;
    wait_for(&server, "stores", "Established", "True").await;
    stop.cancel();
    server.raft.close().await;
}

#[tokio::test]
async fn an_update_without_changes_migrates_an_object() {
    let (server, stop) = leader().await;
    let text = json!({"type": "string"});
    let versions = |stored| {
        [
            version("v1", stored == "v1", &json!({"a": text, "old": text})),
            version("v2", stored == "v2", &json!({"a": text, "new": text})),
        ]
    };
    let first = definition("sites", "Site", &versions("v1"));
    server
        .request_ok(&format!("POST {DEFINITIONS}"), first)
        .await;
    wait_for(&server, "sites", "Established", "True").await;
    let site = json!({"apiVersion": "example.com/v2", "kind": "Site", "metadata": {"name": "a"}, "spec": {"a": "b", "new": "c"}});
    let newer = SITES.replace("v1", "v2");
    let created = server.request_ok(&format!("POST {newer}"), site).await;
    // The stored version has no field `new`.
    assert_eq!(created["spec"], json!({"a": "b"}));
    let owner = &created["metadata"]["managedFields"][0];
    assert_eq!(owner["apiVersion"], "example.com/v2");
    let put = format!("PUT {newer}/a");
    let again = server.request_ok(&put, created.clone()).await;
    assert_eq!(again, created);

    let change = json!({"spec": {"versions": versions("v2")}});
    let path = format!("{DEFINITIONS}/sites.example.com");
    server.request_ok(&format!("PATCH {path}"), change).await;
    let migrated = server.request_ok(&put, created.clone()).await;
    let revision = |object: &Value| object["metadata"]["resourceVersion"].clone();
    assert_ne!(revision(&migrated), revision(&created));
    let again = server.request_ok(&put, migrated.clone()).await;
    assert_eq!(revision(&again), revision(&migrated));
    stop.cancel();
    server.raft.close().await;
}

#[tokio::test]
async fn objects_have_their_default_status() {
    let (server, stop) = leader().await;
    let mut first = version("v1", true, &json!({}));
    first["subresources"] = json!({"status": {}});
    first["selectableFields"] = json!([{"jsonPath": ".status.phase"}]);
    first["additionalPrinterColumns"] =
        json!([{"name": "Phase", "type": "string", "jsonPath": ".status.phase"}]);
    first["schema"]["openAPIV3Schema"]["properties"]["status"] = json!({"type": "object", "default": {},
        "properties": {"phase": {"type": "string", "default": "Waiting"}}});
    let sites = definition("sites", "Site", &[first]);
    server
        .request_ok(&format!("POST {DEFINITIONS}"), sites)
        .await;
    wait_for(&server, "sites", "Established", "True").await;

    let waiting = json!({"phase": "Waiting"});
    let site = json!({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "status": {"phase": "Forged"}});
    for query in ["?dryRun=All", ""] {
        let create = format!("POST {SITES}{query}");
        let created = server.request_ok(&create, site.clone()).await;
        assert_eq!(created["status"], waiting, "{query}");
    }
    let selected = format!("{SITES}?fieldSelector=status.phase%3DWaiting");
    assert_eq!(server.get(&selected).await.1["items"][0]["status"], waiting);

    // Earlier releases stored no status.
    let key = "sites.example.com/default/a".to_owned();
    change_stored(&server, key, |site| {
        site.as_object_mut().unwrap().remove("status");
    })
    .await;
    let (_, found) = server.get(&format!("{SITES}/a")).await;
    assert_eq!(found["status"], waiting);
    assert_eq!(server.get(SITES).await.1["items"][0]["status"], waiting);
    let events = server.watch(&format!("{SITES}?watch=1"), 1).await;
    assert_eq!(events[0].1["status"], waiting);
    for path in [SITES.to_owned(), format!("{SITES}/a")] {
        let accept = "application/json;as=Table;v=v1;g=meta.k8s.io";
        let request = http::Request::get(path).header("accept", accept);
        let request = request.body(axum::body::Body::empty()).unwrap();
        let (_, table) = server.send(request).await;
        assert_eq!(table["rows"][0]["cells"], json!(["a", "Waiting"]));
    }

    // The default is no change, and a controller can patch it.
    let put = format!("PUT {SITES}/a");
    assert_eq!(server.request_ok(&put, found.clone()).await, found);
    let patch = format!("PATCH {SITES}/a/status");
    let ready = json!({"status": {"phase": "Ready"}});
    let patched = server.request_ok(&patch, ready.clone()).await;
    assert_eq!(patched["status"], ready["status"]);
    stop.cancel();
    server.raft.close().await;
}

/// Stores a definition as an older release might have, without the checks.
async fn store_unchecked(server: &Server, name: &str, change: impl FnOnce(&mut Value)) {
    let key = format!("{}{name}.example.com", crate::kinds::custom::PREFIX);
    change_stored(server, key, change).await;
}

async fn change_stored(server: &Server, key: String, change: impl FnOnce(&mut Value)) {
    let key = coracle_store::Key(key);
    let stored = server.api.inner.store.get(&key).unwrap().unwrap();
    let mut object = crate::stored::decode_stored(&stored.json).unwrap();
    change(&mut object);
    let put = coracle_store::Op::Put {
        key,
        body: crate::server::encoding::encode::encode(&object).unwrap(),
        expect: coracle_store::Expect::Revision(stored.revision),
    };
    server
        .api
        .inner
        .writer
        .commit(coracle_store::Txn { ops: vec![put] })
        .await
        .unwrap();
}

#[tokio::test]
async fn a_broken_definition_stops_only_its_own_kind() {
    let (server, stop) = (server().await, CancellationToken::new());
    let create = format!("POST {DEFINITIONS}");
    let plain = [version("v1", true, &json!({}))];
    let others = [("full", "Full"), ("odd", "Odd")].map(|(plural, kind)| {
        let mut other = definition(plural, kind, &plain);
        other["spec"]["names"]["shortNames"].take();
        other
    });
    for definition in others.into_iter().chain([sites()]) {
        server.request_ok(&create, definition).await;
    }
    // The first one has no room for its conditions, and the schema of the second does not compile.
    store_unchecked(&server, "full", |definition| {
        let room = coracle_schema::OBJECT_BYTES_MAX - definition.to_string().len() - 100;
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["title"] =
            "a".repeat(room).into();
    })
    .await;
    store_unchecked(&server, "odd", |definition| {
        definition["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["$ref"] = "a".into();
    })
    .await;
    tokio::spawn(crate::server::custom_kinds::establish(
        server.api.clone(),
        stop.clone(),
    ));
    wait_for(&server, "sites", "Established", "True").await;
    let object =
        |kind| json!({"apiVersion": "example.com/v1", "kind": kind, "metadata": {"name": "a"}});
    server
        .request_ok(&format!("POST {SITES}"), object("Site"))
        .await;
    let odd = "POST /apis/example.com/v1/namespaces/default/odd";
    let refusal = server.request_error(odd, object("Odd"), 422).await;
    assert!(refusal.contains("cannot be compiled"), "{refusal}");
    stop.cancel();
    server.raft.close().await;
}

#[tokio::test]
async fn defaults_that_multiply_are_refused() {
    let (server, stop) = leader().await;
    let item = json!({"type": "object", "properties": {"a": {"type": "string", "default": "a".repeat(10_000)}}});
    let fields = json!({"items": {"type": "array", "items": item}});
    let sites = definition("sites", "Site", &[version("v1", true, &fields)]);
    server
        .request_ok(&format!("POST {DEFINITIONS}"), sites)
        .await;
    wait_for(&server, "sites", "Established", "True").await;
    let site = json!({"apiVersion": "example.com/v1", "kind": "Site", "metadata": {"name": "a"}, "spec": {"items": vec![json!({}); 5000]}});
    let refusal = server
        .request_error(&format!("POST {SITES}"), site, 400)
        .await;
    assert!(
        refusal.contains("the defaults of its schema exceed the limit"),
        "{refusal}"
    );
    stop.cancel();
    server.raft.close().await;
}

#[tokio::test]
async fn cached_documents_follow_the_definition() {
    let (server, stop) = leader().await;
    server
        .request_ok(&format!("POST {DEFINITIONS}"), sites())
        .await;
    wait_for(&server, "sites", "Established", "True").await;
    assert_eq!(
        server
            .request(&format!("HEAD {SITES}"), Value::Null)
            .await
            .0,
        200
    );

    for field in ["first", "second"] {
        let fields = json!({field: {"type": "string"}});
        let patch = json!({"spec": {"versions": [version("v1", true, &fields)]}});
        server
            .request_ok(&format!("PATCH {DEFINITIONS}/sites.example.com"), patch)
            .await;
        for (path, schemas) in [
            ("/openapi/v2", "/definitions"),
            ("/openapi/v3/apis/example.com/v1", "/components/schemas"),
        ] {
            let pointer = format!("{schemas}/com.example.v1.Site/properties/spec/properties");
            assert_eq!(server.get(path).await.1.pointer(&pointer), Some(&fields));
        }
    }
    stop.cancel();
}
