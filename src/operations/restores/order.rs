//! Orders a new volume for a claim. The cluster does the work (`coracle_controllers::replacement`).
//!
//! The operation is created first, so that the cluster cleans up after a command that is cut off at any point.

use crate::objects::{CLAIM, JOB, NAMESPACE, NODE, Objects, VOLUME, is_terminating};
use crate::operations::Operations;
use crate::placement::{confine, fits, place, users};
use crate::repository::Repository;
use anyhow::{Context, bail, ensure};
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::migration::FOR_CLAIM;
use coracle_records::replacement::{NEW_VOLUME_FOR, Phase, Request, Source, temporary_name};
use coracle_replication::{CLASS, DRIVER};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};

/// What is left out stays as the claim has it.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewVolume<'a> {
    pub size: Option<&'a str>,
    pub class: Option<&'a str>,
}

pub struct Order<'a> {
    pub claim: &'a str,
    pub new: NewVolume<'a>,
    /// The class of the claim that was backed up, if it is known.
    pub former_class: Option<&'a str>,
    /// The `spec` of the Job. It fills the claim [`temporary_name`], and its Secret has the name of the Job.
    pub job: Value,
    /// `None`: the Job reads the old volume.
    pub repository: Option<&'a Repository>,
    /// The only nodes that reach the repository. It is empty if all do.
    pub nodes: Vec<String>,
    /// What else decides the new volume's content.
    pub content: String,
    pub may_replace: bool,
}

impl Order<'_> {
    fn request(&self, namespace: &str) -> Request {
        Request {
            namespace: namespace.to_owned(),
            claim: self.claim.to_owned(),
            source: match self.repository {
                Some(_) => Source::Backup,
                None => Source::OldVolume,
            },
            may_replace: self.may_replace,
            options: json!([self.new.size, self.new.class, self.content]).to_string(),
            job_uid: None,
            is_job_in_system: self
                .repository
                .is_some_and(|repository| repository.is_in_system),
            field_managers: Vec::new(),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Start {
    Running,
    /// An earlier command has ordered the same, and that is done.
    Done,
}

/// Starts the replacement, or attaches to it.
pub async fn start(objects: Objects<'_>, order: &Order<'_>) -> Result<Start, anyhow::Error> {
    let operations = Operations::of(objects, order.claim);
    let mut request = order.request(objects.namespace);

    if let Some(known) = operations.find().await? {
        let earlier = &known.operation;
        let is_same =
            earlier.request.source == request.source && earlier.request.options == request.options;
        let is_failing = known.is_cancelled || earlier.progress.failure.is_some();
        let has_ended = earlier.progress.phase == Phase::Ended;

        if !is_failing && !has_ended && earlier.request.job_uid.is_some() {
            ensure!(
                is_same,
                "`volume {}` with other options runs for claim {claim}; wait for it, or end it with `coracle volume cancel {claim}`",
                earlier.request.source.verb(),
                claim = order.claim
            );
            (objects.notify)("This was started before, and still runs.");
            return Ok(Start::Running);
        }

        operations.remove().await?;
        if is_same && has_ended && !is_failing {
            return Ok(Start::Done);
        }
    }
    if crate::migration::await_swap(objects, order.claim).await? {
        return Ok(Start::Done);
    }

    let old = objects.find_with_managers(CLAIM, order.claim).await?;
    request.field_managers.extend(
        old.iter()
            .flat_map(|old| list(old, "/metadata/managedFields"))
            .cloned(),
    );
    let temporary = temporary_claim(order, old.as_ref())?;
    if old.is_none() && order.new.class.is_none() {
        check_former_class(objects, order.former_class).await?;
    }
    let spec = job_spec(objects, order, old.as_ref(), &temporary).await?;
    // Only these backups outlive their namespace.
    if old.is_none() && request.is_job_in_system {
        ensure_namespace(objects).await?;
    }

    operations.create(&request).await?;
    let prepared = prepare(objects, order, &request, &temporary, spec).await;
    let job_uid = match prepared {
        Ok(uid) => Some(uid),
        Err(error) => {
            operations.remove().await?;
            return Err(error);
        }
    };
    operations.update(&Request { job_uid, ..request }).await?;
    Ok(Start::Running)
}

async fn ensure_namespace(objects: Objects<'_>) -> Result<(), anyhow::Error> {
    let name = objects.namespace;
    if let Some(found) = objects.find(NAMESPACE, name).await? {
        ensure!(
            !is_terminating(&found),
            "namespace {name} is being deleted; repeat the command when it is gone"
        );
        return Ok(());
    }

    objects
        .create(NAMESPACE, &json!({"metadata": {"name": name}}))
        .await?;
    (objects.notify)(&format!("Namespace {name} was missing, and is created."));
    Ok(())
}

async fn check_former_class(
    objects: Objects<'_>,
    class: Option<&str>,
) -> Result<(), anyhow::Error> {
    let Some(class) = class else {
        (objects.notify)(&format!(
            "These backups do not record their claim's class, so the new claim gets the default one. For a replicated one, use --class {CLASS}."
        ));
        return Ok(());
    };

    let can_provision = match objects.client.get::<StorageClass>(None, class).await {
        Err(error) if error.is_not_found() => false,
        found => found?.provisioner != "kubernetes.io/no-provisioner",
    };
    ensure!(
        can_provision,
        "the backups come from a claim of the class {class}, which makes no volumes in this cluster; choose one with --class"
    );
    Ok(())
}

/// Creates what the Job needs, and returns its uid.
async fn prepare(
    objects: Objects<'_>,
    order: &Order<'_>,
    request: &Request,
    temporary: &Value,
    spec: Value,
) -> Result<String, anyhow::Error> {
    let name = temporary_name(order.claim);
    if let Some(known) = objects.find(CLAIM, &name).await? {
        let annotations = known.field(["metadata", "annotations"]);
        ensure!(
            [FOR_CLAIM, NEW_VOLUME_FOR]
                .iter()
                .any(|key| annotations.field(*key) == order.claim),
            "a claim named {name} serves something else"
        );
    }
    let (namespace, job_name) = request.job();
    let jobs = Objects {
        namespace,
        ..objects
    };
    jobs.delete(JOB, &job_name).await?;
    objects.delete(CLAIM, &name).await?;

    objects.create(CLAIM, temporary).await?;
    let mut job = match order.repository {
        Some(repository) => repository.job(objects.namespace, &job_name, spec),
        None => json!({"metadata": {"name": job_name}, "spec": spec}),
    };
    job.set(["metadata", "annotations", NEW_VOLUME_FOR], order.claim);
    let job = jobs.create(JOB, &job).await?;
    if let Some(repository) = order.repository {
        repository.store(jobs, &job).await?;
    }
    Ok(text(&job, "/metadata/uid").to_owned())
}

/// Fails if the order does not suit the claim.
pub fn temporary_claim(order: &Order<'_>, old: Option<&Value>) -> Result<Value, anyhow::Error> {
    let claim = order.claim;
    ensure!(
        old.is_none() || order.may_replace,
        "claim {claim} exists; name a new one, or use --replace"
    );
    if order.repository.is_none() {
        let old = old.with_context(|| format!("persistentvolumeclaims \"{claim}\" not found"))?;
        let class = text(old, "/spec/storageClassName");
        ensure!(
            text(old, "/status/phase") == "Bound",
            "claim {claim} has no volume"
        );
        ensure!(
            order.new.class != Some(class),
            "claim {claim} has the class {class} already"
        );
    }

    let former_class = order.former_class.filter(|_| old.is_none());
    let old = old.unwrap_or(&Value::Null).field("spec");
    let old_size = old.field(["resources", "requests", "storage"]).as_str();
    let size = order.new.size.or(old_size);
    let size = size.context("a new claim needs --size")?;
    let class = order.new.class;
    let class = class
        .or(old.field("storageClassName").as_str())
        .or(former_class);
    let modes = old.get("accessModes").cloned();

    let metadata = json!({"name": temporary_name(claim), "annotations": {NEW_VOLUME_FOR: claim}});
    Ok(json!({"metadata": metadata, "spec": {
        "accessModes": modes.unwrap_or(json!(["ReadWriteOnce"])),
        "storageClassName": class,
        "resources": {"requests": {"storage": size}},
    }}))
}

/// The Job is suspended until the controller starts it.
async fn job_spec(
    objects: Objects<'_>,
    order: &Order<'_>,
    old: Option<&Value>,
    temporary: &Value,
) -> Result<Value, anyhow::Error> {
    let mut old_nodes = Vec::new();
    let name = old.map_or("", |old| text(old, "/spec/volumeName"));
    if !name.is_empty()
        && let Some(volume) = objects.find(VOLUME, name).await?
    {
        old_nodes.extend(
            nodes_with_data(&coracle_client::codecs::from_value(&volume)?).unwrap_or_default(),
        );
    }

    let mut spec = order.job.clone();
    spec.set("suspend", true);
    let users = &users(objects, order.claim).await?;
    let pod = spec.field_mut(["template", "spec"]);
    place(pod, users, &old_nodes);
    if !order.nodes.is_empty() {
        let class = text(temporary, "/spec/storageClassName");
        let is_replicated = !class.is_empty()
            && objects
                .client
                .get::<StorageClass>(None, class)
                .await?
                .provisioner
                == DRIVER;
        if !is_replicated {
            check_users_fit(objects, order, users).await?;
        }
        (objects.notify)(&format!(
            "The repository of claim {} is on {}.",
            order.claim,
            order.nodes.join(", ")
        ));
        confine(pod, &order.nodes, is_replicated);
    }
    Ok(spec)
}

/// A local volume stays where it is filled. This spares the wait for a Job that cannot start in the usual cases.
async fn check_users_fit(
    objects: Objects<'_>,
    order: &Order<'_>,
    users: &Value,
) -> Result<(), anyhow::Error> {
    for name in &order.nodes {
        if fits(users, &objects.get(NODE, name).await?) {
            return Ok(());
        }
    }

    let directory = order
        .repository
        .and_then(|repository| repository.location.directory.as_deref());
    bail!(
        "the repository is in {} on {}, where the pods of claim {} cannot run; uncordon that node, or mount the disk on a node that they select",
        directory.unwrap_or_default(),
        order.nodes.join(", "),
        order.claim
    )
}
