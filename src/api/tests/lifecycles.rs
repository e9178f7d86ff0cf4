//! Every verb on the kinds that Kubernetes has added since 1.29, as upstream's conformance tests use them.

use super::server;
use coracle_object::{decode, documents};
use serde_json::{Value, json};

#[tokio::test]
async fn newer_kinds_take_every_verb() {
    let server = server().await;
    server
        .request_ok(
            "POST /api/v1/namespaces",
            json!({"metadata": {"name": "demo"}}),
        )
        .await;
    let mut kinds = Vec::new();
    for document in documents::read(
        include_str!("../../../fuzz/objects/storage.yaml"),
        decode::strict_yaml,
    )
    .unwrap()
    {
        let mut object: Value = document.value;
        let (version, kind) = (
            object["apiVersion"].as_str().unwrap().to_owned(),
            object["kind"].as_str().unwrap().to_owned(),
        );
        if !["resource.", "storagemigration.", "certificates."]
            .iter()
            .any(|group| version.starts_with(group))
            && kind != "VolumeAttributesClass"
        {
            continue;
        }
        let (_, discovery) = server.get(&format!("/apis/{version}")).await;
        let mut resources = discovery["resources"]
            .as_array()
            .unwrap()
            .iter()
            .filter(|resource| resource["kind"] == kind);
        let namespace = if object["metadata"]["namespace"].is_null() {
            ""
        } else {
            "namespaces/demo/"
        };
        let all = format!(
            "/apis/{version}/{namespace}{}",
            resources.next().unwrap()["name"].as_str().unwrap()
        );
        let one = format!("{all}/{}", object["metadata"]["name"].as_str().unwrap());
        let mut created = server
            .request_ok(&format!("POST {all}"), object.clone())
            .await;
        let since = format!(
            "{all}?watch=1&resourceVersion={}",
            created["metadata"]["resourceVersion"].as_str().unwrap()
        );
        created["metadata"]["labels"] = json!({"a": "put"});
        server.request_ok(&format!("PUT {one}"), created).await;
        let patched = server
            .request_ok(
                &format!("PATCH {one}"),
                json!({"metadata": {"labels": {"a": "patched"}}}),
            )
            .await;
        assert_eq!(
            server
                .get(&format!("{all}?labelSelector=a%3Dpatched"))
                .await
                .1["items"][0]["metadata"],
            patched["metadata"],
            "{kind}"
        );
        if resources.next().is_some() {
            assert_eq!(
                server
                    .request_ok(&format!("PUT {one}/status"), patched.clone())
                    .await,
                patched,
                "{kind}"
            );
        }
        server
            .request_ok(&format!("DELETE {one}"), Value::Null)
            .await;
        let events: Vec<String> = server
            .watch(&since, 3)
            .await
            .into_iter()
            .map(|(event, _)| event)
            .collect();
        assert_eq!(events, ["MODIFIED", "MODIFIED", "DELETED"], "{kind}");
        object["metadata"]["name"] = "second".into();
        server.request_ok(&format!("POST {all}"), object).await;
        server
            .request_ok(&format!("DELETE {all}"), Value::Null)
            .await;
        assert_eq!(server.get(&all).await.1["items"], json!([]), "{kind}");
        kinds.push(kind);
    }
    assert_eq!(kinds.len(), 8, "{kinds:?}");
    server.raft.close().await;
}

#[tokio::test]
async fn pages_count_the_rest_as_it_was_at_the_first() {
    let server = server().await;
    let maps = "/api/v1/namespaces/kube-public/configmaps";
    let create = async |name: &str| {
        server
            .request_ok(&format!("POST {maps}"), super::config_map(name))
            .await
    };
    for name in ["p1", "p2", "p3", "p4", "p5"] {
        create(name).await;
    }
    let total = server.get(maps).await.1["items"].as_array().unwrap().len();
    let (_, first) = server.get(&format!("{maps}?limit=2")).await;
    assert_eq!(first["metadata"]["remainingItemCount"], total - 2);
    create("p6").await;
    create("p7").await;
    server
        .request_ok(&format!("DELETE {maps}/p5"), Value::Null)
        .await;
    let next = coracle_client::encode_segment(first["metadata"]["continue"].as_str().unwrap());
    let (_, second) = server.get(&format!("{maps}?limit=2&continue={next}")).await;
    assert_eq!(second["metadata"]["remainingItemCount"], total - 4);
    server.raft.close().await;
}
