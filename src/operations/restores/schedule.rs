//! Reads the schedules of backups, and how this cluster signs its backups.

use crate::objects::{CONFIG_MAP, CRON_JOB, Objects, SECRET, annotation};
use anyhow::Context;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_backup_jobs::jobs::variable;
use coracle_backup_jobs::{identity, schedule};
use coracle_client::ClientError;
use coracle_object::json_fields::{Fields, text};
use coracle_records::claim_backup::{BACKUP_OF, cluster_schedule_name, schedule_name};
use coracle_records::cluster_backup::{self, Access, Order};
use coracle_records::generation;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use serde_json::Value;

pub const JOB_SPEC: [&str; 3] = ["spec", "jobTemplate", "spec"];

/// The CronJob that `coracle volume backup` has made for the claim.
pub async fn own_schedule(objects: Objects<'_>, claim: &str) -> Result<Option<Value>, ClientError> {
    let found = objects.find(CRON_JOB, &schedule_name(claim)).await?;
    Ok(found.filter(|cron_job| annotation(cron_job, BACKUP_OF) == Some(claim)))
}

pub async fn schedule_of(objects: Objects<'_>, claim: &str) -> Result<Value, anyhow::Error> {
    own_schedule(objects, claim)
        .await?
        .with_context(|| no_schedule(claim))
}

pub(crate) fn no_schedule(claim: &str) -> String {
    format!("claim {claim} has no schedule of backups; give --repository and --password-file")
}

/// The CronJob with which the cluster's backups cover the claim.
pub async fn cluster_schedule(
    objects: Objects<'_>,
    claim: &str,
) -> Result<Option<Value>, ClientError> {
    let name = cluster_schedule_name(objects.namespace, claim);
    objects.system().find(CRON_JOB, &name).await
}

/// `None`: nobody has ordered backups of the cluster.
pub async fn cluster_order(objects: Objects<'_>) -> Result<Option<Order>, anyhow::Error> {
    let Some(found) = objects
        .system()
        .find(CONFIG_MAP, cluster_backup::NAME)
        .await?
    else {
        return Ok(None);
    };
    let order = serde_json::from_str(text(found.field(["data", cluster_backup::ORDER]), ""));
    order.map(Some).with_context(|| damaged("ConfigMap"))
}

/// `None`: the cluster has no repository.
pub async fn cluster_access(objects: Objects<'_>) -> Result<Option<Access>, anyhow::Error> {
    let Some(found) = objects.system().find(SECRET, cluster_backup::NAME).await? else {
        return Ok(None);
    };
    let json = STANDARD.decode(text(found.field(["data", cluster_backup::ACCESS]), ""))?;
    // The parser's message may quote a credential.
    let access = serde_json::from_slice(&json).ok();
    access.map(Some).with_context(|| damaged("Secret"))
}

fn damaged(kind: &str) -> String {
    format!(
        "the {kind} {}/{} is damaged; repeat `coracle backup` with --repository and --password-file",
        cluster_backup::NAMESPACE,
        cluster_backup::NAME
    )
}

/// `None`: the cluster was never restored, or this user may not know.
pub async fn generation_record(objects: Objects<'_>) -> Result<Option<ConfigMap>, anyhow::Error> {
    let client = objects.client;
    match client
        .get(Some(generation::NAMESPACE), generation::NAME)
        .await
    {
        Ok(record) => Ok(Some(record)),
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The tag of this cluster's backups. `None`: this user may not know.
pub async fn cluster_tag(objects: Objects<'_>) -> Result<Option<String>, anyhow::Error> {
    let system = match objects
        .client
        .get::<Namespace>(None, generation::NAMESPACE)
        .await
    {
        Err(error) if error.code() == Some(403) => return Ok(None),
        system => system?,
    };
    let record = generation_record(objects).await?;
    Ok(system
        .metadata
        .uid
        .map(|uid| identity::cluster_tag(&uid, record.as_ref())))
}

/// The generations whose branches this cluster continues.
pub async fn lineage(objects: Objects<'_>, claim: &str) -> Result<String, anyhow::Error> {
    if let Some(record) = generation_record(objects).await? {
        return Ok(identity::lineage(&record));
    }
    let schedule = objects.find(CRON_JOB, &schedule_name(claim)).await?;
    let schedule = schedule.unwrap_or_default();
    let known = variable(schedule.field(JOB_SPEC), schedule::LINEAGE);
    Ok(known.unwrap_or_default().to_owned())
}
