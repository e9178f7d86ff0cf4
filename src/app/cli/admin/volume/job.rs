//! Objects of one namespace, and the Jobs that read and fill claims.

use anyhow::bail;
use coracle_client::{ClientError, PatchType, object_path};
use coracle_diagnosis::gather::{events, fetch};
use coracle_kubectl::connect::Session;
use coracle_object::conditions::condition;
use coracle_object::json_fields::{Fields, list, text};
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
pub const SECRET: Kind = Kind("", "secrets");
pub const DEPLOYMENT: Kind = Kind("apps", "deployments");
pub const STATEFUL_SET: Kind = Kind("apps", "statefulsets");
pub const JOB: Kind = Kind("batch", "jobs");
pub const CRON_JOB: Kind = Kind("batch", "cronjobs");

#[derive(Clone, Copy)]
pub struct Objects<'a>(pub &'a Session);

impl Objects<'_> {
    fn path(self, kind: Kind, name: Option<&str>) -> String {
        object_path(
            kind.0,
            "v1",
            kind.1,
            (kind != VOLUME).then_some(&self.0.namespace),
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
        self.0.client.send_value(method, path, Some(content)).await
    }

    pub async fn get(self, kind: Kind, name: &str) -> Result<Value, ClientError> {
        fetch(&self.0.client, &self.path(kind, Some(name)), &[]).await
    }

    pub async fn find(self, kind: Kind, name: &str) -> Result<Option<Value>, ClientError> {
        if_present(self.get(kind, name).await)
    }

    pub async fn find_with_managers(
        self,
        kind: Kind,
        name: &str,
    ) -> Result<Option<Value>, ClientError> {
        let client = self.0.client.clone().with_managed_fields();
        if_present(fetch(&client, &self.path(kind, Some(name)), &[]).await)
    }

    pub async fn list(self, kind: Kind, labels: &str) -> Result<Vec<Value>, ClientError> {
        let found = fetch(
            &self.0.client,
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
        let (name, namespace) = (text(job, "/metadata/name"), &self.0.namespace);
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
            let statuses = ["/status/initContainerStatuses", "/status/containerStatuses"]
                .into_iter()
                .flat_map(|at| list(&pod, at));
            // Only a person ends that wait.
            let mut waits = statuses
                .clone()
                .map(|status| status.field(["state", "waiting"]));
            if let Some(wait) = waits.find(|wait| text(wait, "/reason") == "LocalVolumeMissing") {
                bail!("job {name} cannot start: {}", text(wait, "/message"));
            }
            let last = statuses
                .rev()
                .find(|status| status.pointer("/state/waiting").is_none())
                .map(|status| text(status, "/name"));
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
                    for event in events(&self.0.client, namespace, &selector).await {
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
                    bail!("job {name} has failed:\n{}", said.trim());
                }
                None if began.elapsed() > START_TIMEOUT => bail!("job {name} does not start"),
                None if began.elapsed() > HINT_AFTER
                    && !std::mem::replace(&mut has_hinted, true) =>
                {
                    eprintln!("Job {name} has not started yet; {why}.");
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
            .0
            .client
            .request(http::Request::get(path).body(Default::default())?)
            .await?;
        Ok(String::from_utf8_lossy(&coracle_client::read_body(response).await?).into_owned())
    }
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
