//! Gives a claim a new volume: a Job fills a temporary claim, whose volume then gets the claim's name.
//!
//! Invariants: no pod sees a volume that is half filled, and the old volume is kept. The deletion of the old claim is the point of
//! no return. The objects record all progress, so the same command finishes what was interrupted.

use super::backup::Repository;
use super::job::{
    CLAIM, IMAGE, JOB, Kind, Objects, POD, POLL, VOLUME, claim_volume, container, is_terminating,
    job_spec,
};
use anyhow::{Context, bail, ensure};
use coracle_object::backup::object_name;
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, map, text};
use coracle_object::replication::{CLASS, DRIVER};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

/// On the temporary claim: the claim that it is for, and, once it is filled, that claim's metadata.
const FOR_CLAIM: &str = "coracle.dev/next-volume-of";
const METADATA: &str = "coracle.dev/next-metadata";
/// On a workload that was stopped: its claim and its replicas.
const STOPPED_FOR: &str = "coracle.dev/stopped-for";
const REPLICAS: &str = "coracle.dev/replicas-before";
const WORKLOADS: [Kind; 2] = [Kind("apps", "deployments"), Kind("apps", "statefulsets")];
const STOP_TIMEOUT: Duration = Duration::from_mins(10);
const COPY: &str = "cp -a /old/. /data/\nsync -f /data";

#[derive(Debug, Default, clap::Args)]
pub struct NewClaim {
    /// The size of the new volume, such as 5Gi. Without it: that of the claim.
    #[arg(long)]
    size: Option<String>,
    /// The StorageClass of the new volume.
    #[arg(long)]
    class: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct ReplicateArgs {
    claim: String,
    #[command(flatten)]
    new: NewClaim,
    /// An image with sh, cp and sync.
    #[arg(long, default_value = IMAGE)]
    image: String,
}

pub struct Filling<'a> {
    /// The `spec` of the Job. It, its Secret and the temporary claim have this name.
    pub job: &'a dyn Fn(&str) -> Value,
    /// `None`: the Job reads the old volume.
    pub repository: Option<&'a Repository>,
    pub may_replace: bool,
}

pub async fn replicate(objects: Objects<'_>, args: ReplicateArgs) -> Result<(), anyhow::Error> {
    let (claim, class) = (&args.claim, args.new.class.as_deref().unwrap_or(CLASS));
    let provisioner = objects
        .0
        .client
        .get::<k8s_openapi::api::storage::v1::StorageClass>(None, class)
        .await?
        .provisioner;
    ensure!(provisioner == DRIVER, "the class {class} is not replicated");
    if objects.find(CLAIM, &temporary_name(claim)).await?.is_none() {
        let old = objects.get(CLAIM, claim).await?;
        ensure!(
            text(&old, "/status/phase") == "Bound",
            "claim {claim} has no volume"
        );
        ensure!(
            text(&old, "/spec/storageClassName") != class,
            "claim {claim} has the class {class} already"
        );
    }
    let job = |name: &str| {
        job_spec(
            vec![container("copy", &args.image, COPY, &[])],
            &[
                claim_volume("old", claim, true),
                claim_volume("data", name, false),
            ],
        )
    };
    let new = NewClaim {
        class: Some(class.to_owned()),
        size: args.new.size.clone(),
    };
    replace(
        objects,
        claim,
        &new,
        &Filling {
            job: &job,
            repository: None,
            may_replace: true,
        },
    )
    .await
}

fn temporary_name(claim: &str) -> String {
    object_name("next-volume", claim)
}

pub async fn replace(
    objects: Objects<'_>,
    claim: &str,
    new: &NewClaim,
    filling: &Filling<'_>,
) -> Result<(), anyhow::Error> {
    let name = temporary_name(claim);
    if let Some(known) = objects.find(CLAIM, &name).await? {
        ensure!(
            known.field(["metadata", "annotations", FOR_CLAIM]) == claim,
            "a claim named {name} serves something else"
        );
    }
    let result = tokio::select! {
        result = fill_and_swap(objects, claim, new, filling) => result,
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
    };
    let tidying = async {
        ensure!(
            !is_half_swapped(objects, claim).await?,
            "claim {claim} has no volume now"
        );
        objects.delete(JOB, &name).await?;
        start_workloads(objects, claim).await?;
        Ok(objects.delete(CLAIM, &name).await?)
    };
    match (
        tidying
            .await
            .context("not finished; run the same command again"),
        result,
    ) {
        (Err(error), Err(cause)) => Err(error.context(cause)),
        (tidied, result) => result.and(tidied),
    }
}

async fn is_half_swapped(objects: Objects<'_>, claim: &str) -> Result<bool, anyhow::Error> {
    let temporary = objects
        .find(CLAIM, &temporary_name(claim))
        .await?
        .unwrap_or_default();
    Ok(temporary
        .field(["metadata", "annotations", METADATA])
        .is_string()
        && objects
            .find(CLAIM, claim)
            .await?
            .is_none_or(|old| is_terminating(&old)))
}

async fn fill_and_swap(
    objects: Objects<'_>,
    claim: &str,
    new: &NewClaim,
    filling: &Filling<'_>,
) -> Result<(), anyhow::Error> {
    let (name, old) = (temporary_name(claim), objects.find(CLAIM, claim).await?);
    let known = objects.find(CLAIM, &name).await?;
    if known.zip(old.as_ref()).is_some_and(|(known, old)| {
        known.field(["spec", "volumeName"]).as_str() == Some(text(old, "/spec/volumeName"))
    }) {
        println!("Claim {claim} has got its new volume already.");
        return Ok(());
    }
    if !is_half_swapped(objects, claim).await? {
        ensure!(
            old.is_none() || filling.may_replace,
            "claim {claim} exists; name a new one, or use --replace"
        );
        fill(objects, claim, old.as_ref(), new, filling).await?;
    }
    if old.is_some() {
        objects.delete(CLAIM, claim).await?;
    }
    let temporary = objects.get(CLAIM, &name).await?;
    let volume = text(&temporary, "/spec/volumeName");
    objects
        .patch(
            VOLUME,
            volume,
            &json!({"spec": {"claimRef": {"name": claim, "uid": null, "resourceVersion": null}}}),
        )
        .await?;
    let metadata: Value = serde_json::from_str(text(
        temporary.field(["metadata", "annotations", METADATA]),
        "",
    ))?;
    objects
        .create(
            CLAIM,
            &json!({"metadata": metadata, "spec": temporary.field("spec")}),
        )
        .await?;
    println!(
        "Claim {claim} has the new volume {volume}, of the class {}.",
        text(&temporary, "/spec/storageClassName")
    );
    Ok(())
}

/// Ends with a filled temporary claim, and an old claim that can be deleted.
async fn fill(
    objects: Objects<'_>,
    claim: &str,
    old: Option<&Value>,
    new: &NewClaim,
    filling: &Filling<'_>,
) -> Result<(), anyhow::Error> {
    let (name, exists, old) = (
        temporary_name(claim),
        old.is_some(),
        old.unwrap_or(&Value::Null),
    );
    let size = new
        .size
        .as_deref()
        .or(old
            .field(["spec", "resources", "requests", "storage"])
            .as_str())
        .context("a new claim needs --size")?;
    let class = new
        .class
        .as_deref()
        .or(old.field(["spec", "storageClassName"]).as_str());
    let modes = old
        .pointer("/spec/accessModes")
        .cloned()
        .unwrap_or(json!(["ReadWriteOnce"]));
    objects.delete(JOB, &name).await?;
    objects.delete(CLAIM, &name).await?;
    let spec = json!({"accessModes": modes, "storageClassName": class, "resources": {"requests": {"storage": size}}});
    objects
        .create(
            CLAIM,
            &json!({"metadata": {"name": name, "annotations": {FOR_CLAIM: claim}}, "spec": spec}),
        )
        .await?;
    if filling.repository.is_none() {
        stop_workloads(objects, claim).await?;
    }
    let job = objects
        .create(
            JOB,
            &json!({"metadata": {"name": name}, "spec": (filling.job)(&name)}),
        )
        .await?;
    if let Some(repository) = filling.repository {
        repository.store(objects, &job).await?;
    }
    print!("{}", objects.finish(&job).await?);
    objects.delete(JOB, &name).await?;
    if exists {
        stop_workloads(objects, claim).await?;
    }
    let old_volume = text(old, "/spec/volumeName");
    if !old_volume.is_empty() && objects.find(VOLUME, old_volume).await?.is_some() {
        objects
            .patch(
                VOLUME,
                old_volume,
                &json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}}),
            )
            .await?;
        let removal = json!({"spec": {"persistentVolumeReclaimPolicy": "Delete"}});
        println!(
            "The old volume is kept. To delete it: coracle patch pv {old_volume} -p '{removal}'"
        );
    }
    let mut annotations = map(old, "/metadata/annotations").clone();
    annotations
        .retain(|key, _| !key.starts_with("pv.kubernetes.io/") && !key.starts_with("volume."));
    let mut metadata = json!({"name": claim, "annotations": annotations});
    for field in ["labels", "ownerReferences"] {
        metadata.set(field, old.field(["metadata", field]).clone());
    }
    objects
        .patch(
            CLAIM,
            &name,
            &json!({"metadata": {"annotations": {METADATA: metadata.to_string()}}}),
        )
        .await?;
    Ok(())
}

fn names_claim(pod: &Value, claim: &str) -> bool {
    list(pod, "/spec/volumes")
        .iter()
        .any(|volume| text(volume, "/persistentVolumeClaim/claimName") == claim)
}

fn has_claim(workload: &Value, claim: &str) -> bool {
    let is_its_template = |template: &Value| {
        let ordinal = claim.strip_prefix(&format!(
            "{}-{}-",
            text(template, "/metadata/name"),
            text(workload, "/metadata/name")
        ));
        ordinal.is_some_and(|ordinal| ordinal.parse::<u32>().is_ok())
    };
    names_claim(workload.field(["spec", "template"]), claim)
        || list(workload, "/spec/volumeClaimTemplates")
            .iter()
            .any(is_its_template)
}

/// Returns when no pod uses the claim.
async fn stop_workloads(objects: Objects<'_>, claim: &str) -> Result<(), anyhow::Error> {
    for kind in WORKLOADS {
        for workload in objects.list(kind, "").await? {
            let (name, replicas) = (
                text(&workload, "/metadata/name"),
                integer(&workload, "/spec/replicas"),
            );
            if replicas == 0 || !has_claim(&workload, claim) {
                continue;
            }
            let policy = text(
                &workload,
                "/spec/persistentVolumeClaimRetentionPolicy/whenScaled",
            );
            ensure!(
                policy != "Delete",
                "{name} has to stop, but then it would delete its claims; set its whenScaled to Retain"
            );
            println!("Stopping {}/{name}.", kind.1);
            let annotations = json!({STOPPED_FOR: claim, REPLICAS: replicas.to_string()});
            objects
                .patch(
                    kind,
                    name,
                    &json!({"metadata": {"annotations": annotations}, "spec": {"replicas": 0}}),
                )
                .await?;
        }
    }
    let began = Instant::now();
    loop {
        let mut pods = objects.list(POD, "").await?;
        pods.retain(|pod| {
            names_claim(pod, claim) && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
        });
        let Some(pod) = pods.first() else {
            return Ok(());
        };
        let will_end = is_terminating(pod)
            || matches!(
                text(pod, "/metadata/ownerReferences/0/kind"),
                "ReplicaSet" | "StatefulSet" | "Job"
            );
        if !will_end || began.elapsed() > STOP_TIMEOUT {
            bail!(
                "pod {} still uses claim {claim}; stop it, and try again",
                text(pod, "/metadata/name")
            );
        }
        tokio::time::sleep(POLL).await;
    }
}

async fn start_workloads(objects: Objects<'_>, claim: &str) -> Result<(), anyhow::Error> {
    for kind in WORKLOADS {
        for workload in objects.list(kind, "").await? {
            let (name, annotations) = (
                text(&workload, "/metadata/name"),
                workload.field(["metadata", "annotations"]),
            );
            if annotations.field(STOPPED_FOR) == claim {
                let replicas: u32 = text(annotations.field(REPLICAS), "").parse()?;
                println!("Starting {}/{name}.", kind.1);
                objects.patch(kind, name, &json!({"metadata": {"annotations": {STOPPED_FOR: null, REPLICAS: null}}, "spec": {"replicas": replicas}})).await?;
            }
        }
    }
    Ok(())
}
