//! Removes one pod: evicts it, or deletes it if the server has no eviction, and waits until it is gone.

use super::DrainArgs;
use crate::connect::{Session, send};
use crate::error;
use crate::object_ref::ObjectRef;
use crate::object_watch::wait_until_deleted;
use crate::verbs::write_args::DryRun;
use coracle_client::ClientError;
use coracle_object::json_fields::FieldsMut;
use http::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Pause before a retry when a disruption budget forbids the eviction; same as kubectl.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// The removal of one pod.
pub struct PodRemoval<'a> {
    pub session: &'a Session,
    pub args: &'a DrainArgs,
    pub reference: &'a ObjectRef,
    pub uid: &'a str,
    /// Whether to use the `eviction` subresource instead of deleting the pod.
    pub use_eviction: bool,
}

impl PodRemoval<'_> {
    /// Evicts or deletes the pod and waits until it is gone.
    pub async fn run(&self) -> Result<(), anyhow::Error> {
        let (verb, done) = if self.use_eviction {
            ("evicting", "evicted")
        } else {
            ("deleting", "deleted")
        };
        let (namespace, name) = (&self.reference.namespace, &self.reference.name);
        let suffix = self.args.dry_run.suffix();
        if self.args.dry_run == DryRun::Client {
            println!("{verb} pod {namespace}/{name}{suffix}");
            return Ok(());
        }
        loop {
            println!("{verb} pod {namespace}/{name}{suffix}");
            match self.send_request().await {
                Ok(()) => break,
                Err(cause) if cause.is_not_found() => return Ok(()),
                Err(cause) if self.use_eviction && is_retryable(&cause) => {
                    eprintln!(
                        "error when evicting pods/{name:?} -n {namespace:?} (will retry after 5s): {cause}"
                    );
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(cause) => {
                    let text = error::text(&cause.into());
                    anyhow::bail!("error when {verb} pods/{name:?} -n {namespace:?}: {text}");
                }
            }
        }
        if self.args.dry_run == DryRun::None {
            wait_until_deleted(self.session, self.reference, Some(self.uid)).await?;
        }
        println!("{} {done}{suffix}", self.reference.label());
        Ok(())
    }

    async fn send_request(&self) -> Result<(), ClientError> {
        let mut options = json!({"kind": "DeleteOptions", "apiVersion": "v1"});
        if self.args.grace_period >= 0 {
            options.set("gracePeriodSeconds", json!(self.args.grace_period));
        }
        if self.args.dry_run == DryRun::Server {
            options.set("dryRun", json!(["All"]));
        }
        if !self.use_eviction {
            // Do not delete a new pod with the same name.
            options.set("preconditions", json!({"uid": self.uid}));
        }
        let (method, path, body) = if self.use_eviction {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction",
                "metadata": {"name": self.reference.name, "namespace": self.reference.namespace},
                "deleteOptions": options,
            });
            (
                Method::POST,
                self.reference.path(Some("eviction")),
                eviction,
            )
        } else {
            (Method::DELETE, self.reference.path(None), options)
        };
        let content = ("application/json", &body);
        send(&self.session.client, method, &path, &[], content).await?;
        Ok(())
    }
}

/// Whether to retry: a disruption budget forbids the eviction, or the namespace is terminating.
fn is_retryable(cause: &ClientError) -> bool {
    let terminating = match cause {
        ClientError::Status { status, .. } => status
            .details
            .iter()
            .flat_map(|details| details.causes.iter().flatten())
            .any(|cause| cause.reason.as_deref() == Some("NamespaceTerminating")),
        _ => false,
    };
    cause.code() == Some(429) || terminating
}

/// Whether the server's core API group has `pods/eviction`.
pub fn has_eviction(core: &Value) -> bool {
    core["resources"]
        .as_array()
        .into_iter()
        .flatten()
        .any(|resource| resource["name"] == "pods/eviction")
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Status, StatusCause, StatusDetails};

    #[test]
    fn temporary_errors_are_retryable() {
        let refusal = |code: u16, reason: &str| ClientError::Status {
            code,
            status: Box::new(Status {
                details: Some(StatusDetails {
                    causes: Some(vec![StatusCause {
                        reason: Some(reason.to_owned()),
                        ..StatusCause::default()
                    }]),
                    ..StatusDetails::default()
                }),
                ..Status::default()
            }),
        };
        for (code, reason, expected) in [
            (429, "DisruptionBudget", true),
            (403, "NamespaceTerminating", true),
            (403, "", false),
            (500, "", false),
        ] {
            assert_eq!(
                is_retryable(&refusal(code, reason)),
                expected,
                "{code} {reason}"
            );
        }
        assert!(has_eviction(
            &json!({"resources": [{"name": "pods/eviction"}]})
        ));
        assert!(!has_eviction(&Value::Null));
    }
}
