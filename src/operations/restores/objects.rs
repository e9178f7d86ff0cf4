//! Objects of one namespace, and the Jobs that read and fill claims.

use anyhow::bail;
use coracle_client::{Client, ClientError, PatchType, object_path};
use coracle_diagnosis::gather::{events, fetch};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, list, text};
use coracle_records::cluster_backup;
use http::Method;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// It has restic and a shell, but not for riscv64. The scripts need restic 0.17.
pub const IMAGE: &str = "restic/restic:0.18.1";
pub const POLL: Duration = Duration::from_millis(300);
/// Enough to pull the image over a poor link.
const START_TIMEOUT: Duration = Duration::from_mins(10);
const HINT_AFTER: Duration = Duration::from_secs(30);

/// A group and a resource.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Kind(pub &'static str, pub &'static str);
pub const CLAIM: Kind = Kind("", "persistentvolumeclaims");
pub const VOLUME: Kind = Kind("", "persistentvolumes");
pub const POD: Kind = Kind("", "pods");
pub const NODE: Kind = Kind("", "nodes");
pub const NAMESPACE: Kind = Kind("", "namespaces");
pub const CONFIG_MAP: Kind = Kind("", "configmaps");
pub const SECRET: Kind = Kind("", "secrets");
pub const DEPLOYMENT: Kind = Kind("apps", "deployments");
pub const STATEFUL_SET: Kind = Kind("apps", "statefulsets");
pub const JOB: Kind = Kind("batch", "jobs");
pub const CRON_JOB: Kind = Kind("batch", "cronjobs");

#[derive(Debug, thiserror::Error)]
#[error("job {name} has failed:\n{said}")]
pub struct JobFailed {
    name: String,
    said: String,
    pub exit_code: Option<i64>,
}

#[derive(Clone, Copy)]
pub struct Objects<'a> {
    pub client: &'a Client,
    pub namespace: &'a str,
    /// Takes a sentence for the person who waits.
    pub notify: &'a (dyn Fn(&str) + Sync),
}

impl<'a> Objects<'a> {
    /// The objects of `kube-system`.
    pub fn system(self) -> Objects<'a> {
        Objects {
            namespace: cluster_backup::NAMESPACE,
            ..self
        }
    }

    fn path(self, kind: Kind, name: Option<&str>) -> String {
        object_path(
            kind.0,
            "v1",
            kind.1,
            (![VOLUME, NODE, NAMESPACE].contains(&kind)).then_some(self.namespace),
            name,
            None,
        )
    }

    async fn send(
        self,
        method: Method,
        path: &str,
        content: (&str, &Value),
    ) -> Result<Value, ClientError> {
        self.client.send_value(method, path, Some(content)).await
    }

    pub async fn get(self, kind: Kind, name: &str) -> Result<Value, ClientError> {
        fetch(self.client, &self.path(kind, Some(name)), &[]).await
    }

    pub async fn find(self, kind: Kind, name: &str) -> Result<Option<Value>, ClientError> {
        if_present(self.get(kind, name).await)
    }

    pub async fn find_with_managers(
        self,
        kind: Kind,
        name: &str,
    ) -> Result<Option<Value>, ClientError> {
        let client = self.client.clone().with_managed_fields();
        if_present(fetch(&client, &self.path(kind, Some(name)), &[]).await)
    }

    pub async fn list(self, kind: Kind, labels: &str) -> Result<Vec<Value>, ClientError> {
        let found = fetch(
            self.client,
            &self.path(kind, None),
            &[("labelSelector", labels.to_owned())],
        )
        .await?;
        Ok(list(&found, "/items").to_vec())
    }

    pub async fn create(self, kind: Kind, object: &Value) -> Result<Value, ClientError> {
        self.send(
            Method::POST,
            &self.path(kind, None),
            ("application/json", object),
        )
        .await
    }

    /// Creates the object, or replaces all of it but its status.
    pub async fn put(self, kind: Kind, object: &Value) -> Result<Value, ClientError> {
        let path = self.path(kind, Some(text(object, "/metadata/name")));
        match if_present(
            self.send(Method::PUT, &path, ("application/json", object))
                .await,
        )? {
            Some(replaced) => Ok(replaced),
            None => self.create(kind, object).await,
        }
    }

    pub async fn patch(self, kind: Kind, name: &str, patch: &Value) -> Result<Value, ClientError> {
        self.send(
            Method::PATCH,
            &self.path(kind, Some(name)),
            (PatchType::Merge.content_type(), patch),
        )
        .await
    }

    /// Returns when the object and its dependents are gone.
    pub async fn delete(self, kind: Kind, name: &str) -> Result<(), ClientError> {
        let options =
            json!({"propagationPolicy": if kind == JOB { "Foreground" } else { "Background" }});
        if_present(
            self.send(
                Method::DELETE,
                &self.path(kind, Some(name)),
                ("application/json", &options),
            )
            .await,
        )?;
        while self
            .find(kind, name)
            .await?
            .is_some_and(|object| is_terminating(&object))
        {
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    /// Deletes without waiting: a pod on a node that is gone would never end.
    pub async fn discard(self, kind: Kind, name: &str) -> Result<(), ClientError> {
        let options = json!({"propagationPolicy": "Background"});
        let path = self.path(kind, Some(name));
        let deleted = self.send(Method::DELETE, &path, ("application/json", &options));
        if_present(deleted.await).map(drop)
    }

    /// Deletes a pod with this grace period instead of its own, without waiting.
    pub async fn discard_pod(self, name: &str, seconds: u32) -> Result<(), ClientError> {
        // With 0, the pod would vanish while its containers still run.
        let options = json!({"gracePeriodSeconds": seconds.max(1)});
        let path = self.path(POD, Some(name));
        let deleted = self.send(Method::DELETE, &path, ("application/json", &options));
        if_present(deleted.await).map(drop)
    }

    /// Waits for a Job with one pod, and returns what its last container has printed.
    pub async fn finish(self, job: &Value) -> Result<String, anyhow::Error> {
        let (name, namespace) = (text(job, "/metadata/name"), self.namespace);
        let labels = format!(
            "batch.kubernetes.io/controller-uid={}",
            text(job, "/metadata/uid")
        );
        let why = format!("`coracle why -n {namespace} job/{name}` says why");
        let (began, mut has_hinted) = (Instant::now(), false);
        loop {
            tokio::time::sleep(POLL).await;
            let job = self.get(JOB, name).await?;
            let has_ended_as = |kind| text(condition(&job, kind), "/status") == "True";
            let pod = self.list(POD, &labels).await?.pop().unwrap_or_default();
            let statuses = container_statuses(&pod);
            // Only a person ends that wait.
            let lacking = statuses
                .iter()
                .map(|status| status.field(["state", "waiting"]))
                .find(|wait| {
                    matches!(
                        text(wait, "/reason"),
                        "LocalVolumeMissing" | "DiskNotMounted"
                    )
                });
            if let Some(wait) = lacking {
                bail!("job {name} cannot start: {}", text(wait, "/message"));
            }
            let last = statuses
                .iter()
                .rfind(|status| status.pointer("/state/waiting").is_none());
            let exit_code = last.and_then(|status| exit_code(status));
            let last = last.map(|status| text(status, "/name"));
            match last {
                Some(container) if has_ended_as("Complete") => {
                    return self.log(&pod, container).await;
                }
                _ if has_ended_as("Failed") || has_ended_as("Complete") => {
                    let mut said = self
                        .log(&pod, last.unwrap_or_default())
                        .await
                        .unwrap_or_default();
                    let selector = format!(
                        "involvedObject.uid={},type=Warning",
                        text(&pod, "/metadata/uid")
                    );
                    for event in events(self.client, namespace, &selector).await {
                        // A container has started, so the volumes were mounted after all.
                        if last.is_none() || text(&event, "/reason") != "FailedMount" {
                            said = said + text(&event, "/message") + "\n";
                        }
                    }
                    if said.trim().is_empty() {
                        bail!(
                            "job {name} has failed without a message, as after a power cut; repeat the command"
                        );
                    }
                    bail!(JobFailed {
                        name: name.to_owned(),
                        said: said.trim().to_owned(),
                        exit_code
                    });
                }
                None if began.elapsed() > START_TIMEOUT => bail!("job {name} does not start"),
                None if began.elapsed() > HINT_AFTER
                    && !std::mem::replace(&mut has_hinted, true) =>
                {
                    (self.notify)(&format!("Job {name} has not started yet; {why}."));
                }
                _ => {}
            }
        }
    }

    pub async fn log(self, pod: &Value, container: &str) -> Result<String, anyhow::Error> {
        let path = self.path(POD, Some(text(pod, "/metadata/name")))
            + "/log?tailLines=500&container="
            + container;
        let response = self
            .client
            .request(http::Request::get(path).body(Default::default())?)
            .await?;
        Ok(String::from_utf8_lossy(&coracle_client::read_body(response).await?).into_owned())
    }
}

/// Those of the init containers come first.
pub(crate) fn container_statuses(pod: &Value) -> Vec<&Value> {
    let first = list(pod, "/status/initContainerStatuses").iter();
    first
        .chain(list(pod, "/status/containerStatuses"))
        .collect()
}

pub(crate) fn exit_code(status: &Value) -> Option<i64> {
    status.pointer("/state/terminated/exitCode")?.as_i64()
}

pub fn annotation<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object.field(["metadata", "annotations", key]).as_str()
}

pub fn if_present(result: Result<Value, ClientError>) -> Result<Option<Value>, ClientError> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

pub fn is_terminating(object: &Value) -> bool {
    !text(object, "/metadata/deletionTimestamp").is_empty()
}

/// For `metadata.ownerReferences`.
pub fn owned_by(owner: &Value) -> Value {
    let [api_version, kind, name, uid] =
        ["/apiVersion", "/kind", "/metadata/name", "/metadata/uid"].map(|at| text(owner, at));
    json!([{"apiVersion": api_version, "kind": kind, "name": name, "uid": uid, "controller": true}])
}
