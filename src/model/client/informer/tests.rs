//! Tests the informer with a scripted transport.
use super::*;
use crate::Transport;
use axum::body::Body;
use futures::StreamExt;
use futures::future::BoxFuture;
use http::{Request, Response};
use k8s_openapi::api::core::v1::ConfigMap;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::Arc;

/// Returns the given responses in order and records the requests.
#[derive(Clone, Default)]
struct ScriptedTransport {
    answers: Arc<Mutex<VecDeque<(u16, String)>>>,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Transport for ScriptedTransport {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let answer = self.answers.lock().pop_front();
        self.asked.lock().push(request.uri().to_string());
        Box::pin(async move {
            let Some((status, body)) = answer else {
                return std::future::pending().await;
            };
            Ok(Response::builder()
                .status(status)
                .body(Body::from(body))
                .unwrap())
        })
    }
}

fn item(name: &str, version: u32) -> String {
    format!(
        r#"{{"apiVersion":"v1","kind":"ConfigMap","metadata":{{"name":"{name}","namespace":"default","resourceVersion":"{version}"}}}}"#
    )
}

fn list(items: &[String], version: u32, next: &str) -> (u16, String) {
    let items = items.join(",");
    (
        200,
        format!(
            r#"{{"kind":"ConfigMapList","apiVersion":"v1","metadata":{{"resourceVersion":"{version}","continue":"{next}"}},"items":[{items}]}}"#
        ),
    )
}

fn describe(event: &Event<ConfigMap>) -> String {
    let name = |object: &ConfigMap| object.metadata.name.clone().unwrap_or_default();
    match event {
        Event::Restarted(items) => {
            let names: Vec<_> = items.iter().map(name).collect();
            format!("restarted {}", names.join(","))
        }
        Event::Applied(object) => format!("applied {}", name(object)),
        Event::Deleted(object) => format!("deleted {}", name(object)),
    }
}

#[tokio::test]
async fn undecodable_objects_are_skipped() {
    let script = ScriptedTransport::default();
    let odd = |name: &str| item(name, 3).replace("\"metadata\"", "\"data\":7,\"metadata\"");
    let watch = [
        format!(r#"{{"type":"MODIFIED","object":{}}}"#, odd("a")),
        format!(r#"{{"type":"ADDED","object":{}}}"#, item("c", 8)),
    ];
    script.answers.lock().extend([
        list(&[item("a", 1), odd("b")], 7, ""),
        (200, watch.join("\n")),
    ]);
    let client = Client::new(script.clone());
    let events = informer::<ConfigMap>(&client, Scope::default()).take(2);
    let descriptions: Vec<String> = events.map(|event| describe(&event)).collect().await;
    assert_eq!(descriptions, ["restarted a", "applied c"]);
}

#[tokio::test]
async fn an_undecodable_object_is_reported_and_not_absent() {
    let script = ScriptedTransport::default();
    let odd = item("odd", 3).replace("\"metadata\"", "\"data\":\"secret\",\"metadata\"");
    let listed = list(&[odd, item("a", 1)], 7, "");
    script.answers.lock().push_back(listed);
    let mut events = informer_with_unreadable::<ConfigMap>(&Client::new(script), Scope::default());
    let Some(Event::Restarted(listed)) = events.next().await else {
        panic!("no list")
    };
    let [Err(odd), Ok(_)] = &listed[..] else {
        panic!("{listed:?}")
    };
    assert_eq!(odd.0.name.as_deref(), Some("odd"));
    let faults = coracle_containment::report().faults;
    let fault = faults
        .iter()
        .find(|fault| fault.subject == "/api/v1/namespaces/default/configmaps/odd");
    assert_eq!(
        fault.map(|fault| (fault.set_aside, &*fault.message)),
        Some((true, "at the field data"))
    );
}

#[tokio::test]
async fn a_null_that_an_earlier_release_stored_is_decoded() {
    let script = ScriptedTransport::default();
    let service = r#"{"apiVersion":"v1","kind":"Service","metadata":{"name":"old","namespace":"default"},"status":
        {"conditions":[{"type":"A","status":"True","reason":"R","message":"","lastTransitionTime":null}]}}"#;
    script
        .answers
        .lock()
        .push_back(list(&[service.to_owned()], 7, ""));
    let mut events =
        informer::<k8s_openapi::api::core::v1::Service>(&Client::new(script), Scope::default());
    assert!(matches!(events.next().await, Some(Event::Restarted(listed)) if listed.len() == 1));
}

#[tokio::test]
async fn pages_events_bookmarks_and_lost_history() {
    let script = ScriptedTransport::default();
    let watch = [
        format!(r#"{{"type":"ADDED","object":{}}}"#, item("c", 8)),
        r#"{"type":"BOOKMARK","object":{"kind":"ConfigMap","apiVersion":"v1","metadata":{"resourceVersion":"12"}}}"#.to_owned(),
        format!(r#"{{"type":"DELETED","object":{}}}"#, item("a", 13)),
    ]
    .join("\n");
    let expired = r#"{"type":"ERROR","object":{"kind":"Status","code":410,"message":"too old"}}"#;
    script.answers.lock().extend([
        list(&[item("a", 1)], 7, "more"),
        list(&[item("b", 2)], 7, ""),
        (200, watch),
        (200, expired.to_owned()),
        list(&[item("b", 2)], 20, ""),
        (410, "gone".to_owned()),
        list(&[], 21, ""),
    ]);
    let client = Client::new(script.clone());
    let scope = Scope {
        namespace: Some("default".to_owned()),
        label_selector: Some("a=b".to_owned()),
        field_selector: None,
    };
    let events: Vec<_> = informer::<ConfigMap>(&client, scope)
        .take(5)
        .map(|event| describe(&event))
        .collect()
        .await;
    assert_eq!(
        events,
        [
            "restarted a,b",
            "applied c",
            "deleted a",
            "restarted b",
            "restarted "
        ]
    );
    let requests = script.asked.lock().clone();
    assert_eq!(
        requests[1],
        "/api/v1/namespaces/default/configmaps?limit=500&labelSelector=a%3Db&continue=more"
    );
    assert!(requests[2].contains("watch=1&allowWatchBookmarks=true&resourceVersion=7"));
    assert!(
        requests[3].contains("resourceVersion=13"),
        "continues from the last event"
    );
}

#[tokio::test]
async fn failures_are_tried_again() {
    let script = ScriptedTransport::default();
    script.answers.lock().extend([
        (503, "not ready".to_owned()),
        list(&[item("a", 1)], 1, ""),
        (200, "{broken\n".to_owned()),
        list(&[], 2, ""),
    ]);
    let events: Vec<_> = informer::<ConfigMap>(&Client::new(script), Scope::default())
        .take(2)
        .map(|event| describe(&event))
        .collect()
        .await;
    assert_eq!(events, ["restarted a", "restarted "]);
}

#[tokio::test(start_paused = true)]
async fn watches_that_end_at_once_are_repeated_with_a_growing_pause() {
    let added = format!(r#"{{"type":"ADDED","object":{}}}"#, item("a", 2));
    let expired = r#"{"type":"ERROR","object":{"code":410}}"#.to_owned();
    for round in [
        vec![(200, added)],
        vec![(200, expired), list(&[], 1, "")],
        vec![(410, String::new()), list(&[], 1, "")],
    ] {
        let script = ScriptedTransport::default();
        script.answers.lock().push_back(list(&[], 1, ""));
        script
            .answers
            .lock()
            .extend(round.into_iter().cycle().take(200));

        let events = informer::<ConfigMap>(&Client::new(script), Scope::default());
        let count = events
            .take_until(tokio::time::sleep(Duration::from_mins(1)))
            .count()
            .await;
        assert!((10..=20).contains(&count), "{count}");
    }
}
