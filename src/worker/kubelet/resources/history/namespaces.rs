//! Finds the UID of each pod's namespace. It decides which users of a namespace may read the pod's record.
//!
//! The name is not enough: a node that was cut off, or whose cluster was restored, may still run a pod of another namespace
//! with that name.

use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, object_path, optional};
use coracle_history::recorder::Recorder;
use coracle_object::json_fields::text;
use http::Method;
use k8s_openapi::api::core::v1::Pod;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

/// A new process asks for all its pods at once.
const LOOKUPS_MAX: usize = 4;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_mins(1);

pub struct NamespaceUids {
    client: Client,
    recorder: Recorder,
    permits: Semaphore,
    /// By the pod's UID, while it has a [`Lookup`]. `None`: no server has confirmed one.
    known: Mutex<HashMap<String, Option<String>>>,
}

/// Dropping it ends the search for a pod's namespace, and forgets the result.
pub struct Lookup {
    uids: Arc<NamespaceUids>,
    pod_uid: String,
    _task: AbortOnDropHandle<()>,
}

impl Drop for Lookup {
    fn drop(&mut self) {
        self.uids.known.lock().remove(&self.pod_uid);
    }
}

struct PodId {
    namespace: String,
    name: String,
    uid: String,
}

impl NamespaceUids {
    pub fn new(client: Client, recorder: Recorder) -> Arc<NamespaceUids> {
        Arc::new(NamespaceUids {
            client: client.with_metadata_only(),
            recorder,
            permits: Semaphore::new(LOOKUPS_MAX),
            known: Mutex::default(),
        })
    }

    pub fn of(&self, pod_uid: &str) -> Option<String> {
        self.known.lock().get(pod_uid)?.clone()
    }

    /// Asks until a server answers. The pod does not wait for that.
    pub fn look_up(self: &Arc<Self>, pod: &Pod) -> Lookup {
        let pod = PodId {
            namespace: pod.metadata.namespace.clone().unwrap_or_default(),
            name: pod.metadata.name.clone().unwrap_or_default(),
            uid: pod.metadata.uid.clone().unwrap_or_default(),
        };
        self.known.lock().insert(pod.uid.clone(), None);
        Lookup {
            uids: self.clone(),
            pod_uid: pod.uid.clone(),
            _task: AbortOnDropHandle::new(coracle_containment::spawn(
                self.clone().keep_asking(pod),
            )),
        }
    }

    async fn keep_asking(self: Arc<Self>, pod: PodId) {
        let mut back_off = BackOff::default();
        let found = loop {
            let permit = self.permits.acquire().await;
            if let Ok(Ok(found)) = timeout(LOOKUP_TIMEOUT, ask(&self.client, &pod)).await {
                break found;
            }
            drop(permit);
            sleep(back_off.next_between(RETRY_MIN, RETRY_MAX)).await;
        };

        let Some(uid) = found else {
            return;
        };
        if let Some(known) = self.known.lock().get_mut(&pod.uid) {
            *known = Some(uid.clone());
        }
        self.recorder.set_namespace_uid(&pod.uid, &uid);
    }
}

/// The pod existed before its namespace is read. If it still exists afterwards, it is in that namespace. `None`: it does not.
async fn ask(client: &Client, pod: &PodId) -> Result<Option<String>, ClientError> {
    let (namespace, name) = (Some(pod.namespace.as_str()), Some(pod.name.as_str()));
    let namespace_uid = uid_at(
        client,
        object_path("", "v1", "namespaces", None, namespace, None),
    )
    .await?;
    let pod_uid = uid_at(client, object_path("", "v1", "pods", namespace, name, None)).await?;
    Ok(namespace_uid.filter(|_| pod_uid.as_ref() == Some(&pod.uid)))
}

async fn uid_at(client: &Client, path: String) -> Result<Option<String>, ClientError> {
    let object = optional(client.send_value(Method::GET, &path, None).await)?;
    Ok(object.map(|object| text(&object, "/metadata/uid").to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::body::Body;
    use coracle_client::Transport;
    use futures::future::{BoxFuture, ready};
    use http::{Request, Response};

    /// It has the namespace `shop`, and answers for a pod with this code and UID.
    struct Server(u16, &'static str);

    impl Transport for Server {
        fn call(
            &self,
            request: Request<Body>,
        ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
            let is_namespace = request.uri().path() == "/api/v1/namespaces/shop";
            let (code, uid) = if is_namespace {
                (200, "present")
            } else {
                (self.0, self.1)
            };
            let body = serde_json::json!({"code": code, "metadata": {"uid": uid}}).to_string();
            let response = Response::builder().status(code).body(Body::from(body));
            Box::pin(ready(Ok(response.unwrap())))
        }
    }

    #[tokio::test]
    async fn a_pod_that_has_outlived_its_namespace_does_not_get_the_next_one() {
        let pod = PodId {
            namespace: "shop".to_owned(),
            name: "db-0".to_owned(),
            uid: "own".to_owned(),
        };
        for (server, expected) in [
            (Server(200, "own"), Some(Some("present"))),
            (Server(200, "successor"), Some(None)),
            (Server(404, ""), Some(None)),
            (Server(503, ""), None),
        ] {
            let answer = ask(&Client::new(server), &pod).await.ok();
            assert_eq!(answer.as_ref().map(Option::as_deref), expected);
        }
    }
}
