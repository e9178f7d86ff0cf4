//! `create deployment`, `create job` and `create cronjob`.

use super::{CommonArgs, ObjectGenerator, ServerData, ServerQuery};
use crate::verbs::new_object::new_object;
use anyhow::Context;
use coracle_object::json_fields::{FieldsMut, at};
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

/// The characters of Kubernetes' generated names, chosen so that they spell no words.
const NAME_LETTERS: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";

#[derive(Debug, clap::Args)]
pub struct DeploymentArgs {
    #[arg(value_name = "NAME")]
    name: String,
    /// Image to run; may be repeated.
    #[arg(long, value_name = "IMAGE", required = true, value_delimiter = ',')]
    image: Vec<String>,
    #[arg(
        long,
        value_name = "COUNT",
        default_value_t = 1,
        allow_negative_numbers = true
    )]
    replicas: i32,
    /// Port that the first container listens on.
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// Command to run instead of the image's.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

impl ObjectGenerator for DeploymentArgs {
    fn common(&self) -> &CommonArgs {
        &self.common
    }
    fn object(&self, _: &ServerData) -> Result<Value, anyhow::Error> {
        anyhow::ensure!(
            self.image.len() == 1 || self.command.is_empty(),
            "cannot specify multiple --image options and command"
        );
        anyhow::ensure!(
            self.replicas >= 0,
            "--replicas must not be negative, not {}",
            self.replicas
        );
        let mut containers: Vec<Value> = self
            .image
            .iter()
            .map(|image| container(&container_name(image, &random_suffix), image, &self.command))
            .collect();
        if let (Some(port), Some(first)) = (self.port, containers.first_mut()) {
            first.set("ports", json!([{"containerPort": port}]));
        }
        let labels = json!({"app": self.name});
        let mut object = new_object("apps/v1", "Deployment", &self.name);
        object.set(["metadata", "labels"], labels.clone());
        object.set(
            "spec",
            json!({
                "replicas": self.replicas, "selector": {"matchLabels": labels}, "strategy": {},
                "template": {
                    "metadata": {"creationTimestamp": null, "labels": labels},
                    "spec": {"containers": containers},
                },
            }),
        );
        object.set("status", json!({}));
        Ok(object)
    }
    fn error_prefix(&self) -> String {
        "failed to create deployment:".to_owned()
    }
}

fn container(name: &str, image: &str, command: &[String]) -> Value {
    let mut container = json!({"image": image, "name": name, "resources": {}});
    if !command.is_empty() {
        container.set("command", json!(command));
    }
    container
}

/// Names a container after the image, without registry, tag and digest; appends `end` if the result is not a valid
/// name.
fn container_name(image: &str, end: &dyn Fn() -> String) -> String {
    let last = image.rsplit('/').next().unwrap_or(image);
    let bare = last.split([':', '@']).next().unwrap_or(last);
    if bare.contains(['_', '.']) {
        format!("{}-{}", bare.replace(['_', '.'], "-"), end())
    } else {
        bare.to_owned()
    }
}

fn random_suffix() -> String {
    let mut random = rand::rng();
    (0..5)
        .filter_map(|_| NAME_LETTERS.choose(&mut random).copied().map(char::from))
        .collect()
}

#[derive(Debug, clap::Args)]
pub struct JobArgs {
    #[arg(value_name = "NAME")]
    name: String,
    /// Image to run.
    #[arg(long, value_name = "IMAGE")]
    image: Option<String>,
    /// `cronjob/NAME`: run this CronJob now.
    #[arg(long, value_name = "CRONJOB")]
    from: Option<String>,
    /// Command to run instead of the image's.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

impl ObjectGenerator for JobArgs {
    fn common(&self) -> &CommonArgs {
        &self.common
    }
    fn server_query(&self) -> ServerQuery {
        match (&self.from, &self.image) {
            (Some(from), None) if self.command.is_empty() => ServerQuery::Object(from.clone()),
            _ => ServerQuery::Nothing,
        }
    }
    fn object(&self, data: &ServerData) -> Result<Value, anyhow::Error> {
        anyhow::ensure!(
            self.image.is_some() != self.from.is_some(),
            "either --image or --from must be specified"
        );
        anyhow::ensure!(
            self.from.is_none() || self.command.is_empty(),
            "cannot specify --from and command"
        );
        let mut object = new_object("batch/v1", "Job", &self.name);
        object.set("status", json!({}));
        if let Some(image) = &self.image {
            object.set("spec", job_spec(&self.name, image, &self.command, "Never"));
            Ok(object)
        } else {
            let source = data.object.as_ref();
            from_cron_job(object, source.context("from must be an existing cronjob")?)
        }
    }
    fn error_prefix(&self) -> String {
        "failed to create job:".to_owned()
    }
}

fn job_spec(name: &str, image: &str, command: &[String], restart: &str) -> Value {
    json!({"template": {
        "metadata": {"creationTimestamp": null},
        "spec": {"containers": [container(name, image, command)], "restartPolicy": restart},
    }})
}

/// The Job that the CronJob would start now; owned by the CronJob and counted in its history.
pub fn from_cron_job(mut job: Value, source: &Value) -> Result<Value, anyhow::Error> {
    anyhow::ensure!(
        source["kind"] == "CronJob",
        "from must be an existing cronjob, not a {}",
        source["kind"].as_str().unwrap_or("nameless kind")
    );
    let template = at(source, "/spec/jobTemplate").unwrap_or_default();
    let mut annotations = json!({"cronjob.kubernetes.io/instantiate": "manual"});
    json_patch::merge(
        &mut annotations,
        template["metadata"]
            .get("annotations")
            .unwrap_or(&json!({})),
    );
    let metadata = job.field_mut("metadata");
    metadata.set("annotations", annotations);
    if let Some(labels) = template["metadata"].get("labels") {
        metadata.set("labels", labels.clone());
    }
    // No `blockOwnerDeletion`: it needs permission to update the CronJob's finalizers.
    metadata.set("ownerReferences", json!([{
        "apiVersion": "batch/v1", "kind": "CronJob", "controller": true,
        "name": at(source, "/metadata/name").unwrap_or_default(), "uid": at(source, "/metadata/uid").unwrap_or_default(),
    }]));
    job.set("spec", template["spec"].clone());
    Ok(job)
}

#[derive(Debug, clap::Args)]
pub struct CronJobArgs {
    #[arg(value_name = "NAME")]
    name: String,
    /// Image to run.
    #[arg(long, value_name = "IMAGE")]
    image: String,
    /// Schedule in cron format, for example `*/5 * * * *`.
    #[arg(long, value_name = "SCHEDULE")]
    schedule: String,
    /// Restart policy: OnFailure or Never.
    #[arg(long, value_name = "POLICY", default_value = "OnFailure")]
    restart: String,
    /// Command to run instead of the image's.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    #[command(flatten)]
    common: CommonArgs,
}

impl ObjectGenerator for CronJobArgs {
    fn common(&self) -> &CommonArgs {
        &self.common
    }
    fn object(&self, _: &ServerData) -> Result<Value, anyhow::Error> {
        let mut object = new_object("batch/v1", "CronJob", &self.name);
        let spec = job_spec(&self.name, &self.image, &self.command, &self.restart);
        object.set("spec", json!({
            "schedule": self.schedule,
            "jobTemplate": {"metadata": {"creationTimestamp": null, "name": self.name}, "spec": spec},
        }));
        object.set("status", json!({}));
        Ok(object)
    }
    fn error_prefix(&self) -> String {
        "failed to create cronjob:".to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_are_named_after_images() {
        let end = || "x".to_owned();
        for (image, expected) in [
            ("nginx", "nginx"),
            ("docker.io/library/nginx:1.2", "nginx"),
            ("a:5000/b/busybox@sha256:00", "busybox"),
            ("my_app.v2:1", "my-app-v2-x"),
        ] {
            assert_eq!(container_name(image, &end), expected, "{image}");
        }
        assert_eq!(random_suffix().len(), 5);
    }

    #[test]
    fn a_job_from_a_cron_job_belongs_to_it() {
        let source = json!({
            "kind": "CronJob", "metadata": {"name": "c", "uid": "u"},
            "spec": {"jobTemplate": {"metadata": {"annotations": {"a": "b"}, "labels": {"l": "m"}}, "spec": {"x": 1}}}
        });
        let job = from_cron_job(new_object("batch/v1", "Job", "j"), &source).unwrap();
        assert_eq!(job["spec"], json!({"x": 1}));
        assert_eq!(job["metadata"]["ownerReferences"][0]["uid"], "u");
        assert_eq!(
            job["metadata"]["annotations"]["cronjob.kubernetes.io/instantiate"],
            "manual"
        );
        assert_eq!(job["metadata"]["labels"], json!({"l": "m"}));
        assert!(from_cron_job(json!({}), &json!({"kind": "Pod"})).is_err());
    }
}
