//! Stores the events of a watch response as they pass.

use super::Replica;
use super::request::ReplicatedCollection;
use super::rows::Lookup;
use super::transport::{TransportState, remove_unreferenced};
use super::urgency::Urgency;
use axum::body::Body;
use bytes::{Bytes, BytesMut};
use coracle_client::object_versions::ObjectVersion;
use coracle_client::{Lines, object_path};
use coracle_object::json_text;
use coracle_store::Key;
use http::Request;
use std::sync::Arc;

/// Returns the same body. Each line is stored before it is passed on, so that the client never acts on something the
/// replica lacks.
pub fn store_events(body: Body, of: ReplicatedCollection, replica: Replica) -> Body {
    by_lines(body, move |line| {
        let replica = replica.clone();
        async move { note(&replica, of, &line).await }
    })
}

/// Returns the same body of object versions. If the replica has another version of an object, the object is read again
/// before the line is passed on.
pub fn refresh_changed(body: Body, shared: Arc<TransportState>) -> Body {
    by_lines(body, move |line| {
        let shared = shared.clone();
        async move { refresh(&shared, &line).await }
    })
}

/// Returns the same body, calling a function for each line before it is passed on.
fn by_lines<Seeing: Future<Output = ()> + Send + 'static>(
    body: Body,
    see: impl Fn(Bytes) -> Seeing + Send + 'static,
) -> Body {
    let start = (Lines::new(body), see);
    let lines = futures::stream::unfold(start, |(mut lines, see)| async move {
        let line = match lines.next().await? {
            Ok(line) => line,
            Err(error) => return Some((Err(error), (lines, see))),
        };
        let mut buffer = BytesMut::from(line.as_ref());
        see(line).await;
        buffer.extend_from_slice(b"\n");
        Some((Ok(buffer.freeze()), (lines, see)))
    });
    Body::from_stream(lines)
}

async fn refresh(shared: &Arc<TransportState>, line: &[u8]) {
    let Ok(version) = serde_json::from_slice::<ObjectVersion>(line) else {
        return;
    };
    let ObjectVersion {
        resource,
        namespace,
        name,
        ..
    } = &version;
    let key = Key(format!("{resource}/{namespace}/{name}"));
    let stored = match shared.replica.find(&key).await {
        Lookup::Object(json) => version_of(&json),
        Lookup::Absent => None,
        // Not requested on this node.
        Lookup::Unknown => return,
    };
    if version.released || stored == version.resource_version {
        return;
    }
    let path = object_path("", "v1", resource, Some(namespace), Some(name), None);
    if let Ok(request) = Request::get(path).body(Body::empty()) {
        // On failure, the object is read when it is needed or changes again.
        let _ = shared.get_object(key, request).await;
    }
}

fn version_of(json: &[u8]) -> Option<String> {
    let version = json_text::at(json, "/metadata/resourceVersion")?;
    Some(json_text::string(version)?.into_owned())
}

/// Stores the text as it came: every agent gets every change of an EndpointSlice, so decoding it would add up.
async fn note(replica: &Replica, of: ReplicatedCollection, line: &Bytes) {
    let Some(object) = json_text::field(line, "object") else {
        return;
    };
    let [namespace, name] =
        ["/metadata/namespace", "/metadata/name"].map(|at| json_text::text(object, at));
    // Bookmarks and errors have no name.
    if name.is_empty() {
        return;
    }
    let key = of.key(
        Some(&*namespace).filter(|namespace| !namespace.is_empty()),
        &name,
    );
    let urgency = |of_pod: fn(&[u8]) -> Urgency| match of {
        ReplicatedCollection::Pods => of_pod(object),
        _ => Urgency::Now,
    };
    match &*json_text::text(line, "/type") {
        "ADDED" | "MODIFIED" => {
            let (json, urgency) = (line.slice_ref(object), urgency(Urgency::of_new_pod));
            replica
                .update(move |rows| rows.put(&[(key, Some(json))], urgency))
                .await;
        }
        "DELETED" => {
            let urgency = urgency(Urgency::of_deleted_pod);
            replica.update(move |rows| rows.remove(&key, urgency)).await;
            if of == ReplicatedCollection::Pods {
                replica.update(remove_unreferenced).await;
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[tokio::test]
    async fn only_new_and_finished_pods_of_jobs_wait_for_the_next_flush() {
        let dir = tempfile::tempdir().unwrap();
        let replica = Replica::open(dir.path()).unwrap();
        let on_disk = || std::fs::read(dir.path().join("rows/db")).unwrap();
        for (event, policy, phase, is_written) in [
            ("ADDED", "Always", "Pending", true),
            ("DELETED", "Always", "Failed", true),
            ("ADDED", "Never", "Pending", false),
            ("DELETED", "Never", "Succeeded", false),
            ("ADDED", "OnFailure", "Pending", false),
            ("DELETED", "OnFailure", "Running", true),
        ] {
            let line = json!({"type": event, "object": {"metadata": {"namespace": "a", "name": "b"},
                "spec": {"restartPolicy": policy}, "status": {"phase": phase}}});
            let before = on_disk();
            note(
                &replica,
                ReplicatedCollection::Pods,
                &line.to_string().into(),
            )
            .await;
            assert_eq!(on_disk() != before, is_written, "{line}");
            replica.inner.rows.flush().unwrap();
            assert!(on_disk() != before, "never written: {line}");
        }
    }
}
