//! Provisions volumes of the StorageClass `local-path`: directories on this node's disk.
//!
//! Creates a directory and a PersistentVolume for each claim scheduled to this node, and deletes both when the volume
//! is released. The directory is deleted or set aside before its object goes. A path in a PersistentVolume is not trusted: only
//! directories this provisioner created are deleted.

use crate::sync::context::Context;
use crate::volumes::claim_directory::create_directory;
use crate::volumes::deleted::{self, Return};
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::recorder::Kind;
use coracle_client::{DeleteParams, PatchType};
use coracle_object::json_fields::FieldsMut;
use coracle_object::local_volume::{directory_name, local_volume};
use coracle_object::storage::{
    LOCAL_PATH_PROVISIONER, PROVISIONED_BY, SELECTED_NODE, STORAGE_PROVISIONER, check_supported,
};
use coracle_object::topology::HOSTNAME;
use coracle_replication::deleted::Deletion;
use futures::StreamExt;
use k8s_openapi::api::core::v1::{ObjectReference, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Wait after a failure; it doubles each time.
const RETRY_MIN: Duration = Duration::from_secs(5);
const RETRY_MAX: Duration = Duration::from_mins(1);

/// Pending work, one entry per object. Bounded by the claims and volumes of this node.
#[derive(Debug, Clone)]
enum Work {
    Create(Box<PersistentVolumeClaim>),
    Delete(Box<PersistentVolume>),
    TakeBack(Box<PersistentVolume>, Return),
}

/// Runs until `stop`; `root` holds the volumes' directories.
pub async fn run(ctx: Arc<Context>, root: PathBuf, stop: CancellationToken) {
    let mut claims = informer::<PersistentVolumeClaim>(&ctx.client, Scope::default());
    let mut volumes =
        informer::<PersistentVolume>(&ctx.client, Scope::default()).inspect(|event| {
            ctx.local_volumes.observe(event, &ctx.node_name);
            if let Some(replicated) = &ctx.csi.replicated {
                replicated.observe(event);
            }
        });
    let mut waiting: BTreeMap<String, Work> = BTreeMap::new();
    let mut retry: Option<Instant> = None;
    let mut back_off = BackOff::default();
    loop {
        let wake = retry.unwrap_or_else(Instant::now);
        tokio::select! {
            () = stop.cancelled() => return ctx.csi.stop_expansions(),
            Some(event) = claims.next() => for claim in objects(forget_claims(&mut waiting, event)) {
                if is_wanted(&claim, &ctx.node_name) {
                    let key = claim.metadata.uid.clone().unwrap_or_default();
                    waiting.insert(key, Work::Create(Box::new(claim)));
                } else {
                    ctx.csi.follow_expansion(claim, ctx.recorder.clone());
                }
            },
            Some(event) = volumes.next() => for volume in objects(event) {
                let key = volume.metadata.name.clone().unwrap_or_default();
                if is_released(&volume, &ctx.node_name) {
                    waiting.insert(key, Work::Delete(Box::new(volume)));
                } else if let Some(data) = Return::of(&ctx.deleted_claims, &volume).filter(|_| is_here(&volume, &ctx.node_name)) {
                    waiting.insert(key, Work::TakeBack(Box::new(volume), data));
                } else {
                    // Its policy may have become Retain while a deletion waits for a retry.
                    waiting.remove(&key);
                }
            },
            () = tokio::time::sleep_until(wake), if retry.is_some() => {}
        }
        retry = None;
        for (key, work) in std::mem::take(&mut waiting) {
            let Some(done) = stop.run_until_cancelled(act(&ctx, &root, &work)).await else {
                return;
            };
            if let Err(error) = done {
                tracing::warn!(
                    volume = key,
                    error,
                    "volume not created or deleted; retrying"
                );
                waiting.insert(key, work);
            }
        }
        if waiting.is_empty() {
            back_off.reset();
        } else {
            retry = Some(Instant::now() + back_off.next_between(RETRY_MIN, RETRY_MAX));
        }
    }
}

/// Drops the retries for the claims that an event replaces or deletes, and returns the event.
fn forget_claims(
    waiting: &mut BTreeMap<String, Work>,
    event: Event<PersistentVolumeClaim>,
) -> Event<PersistentVolumeClaim> {
    match &event {
        Event::Restarted(_) => waiting.retain(|_, work| !matches!(work, Work::Create(_))),
        Event::Applied(claim) | Event::Deleted(claim) => {
            waiting.remove(claim.metadata.uid.as_deref().unwrap_or_default());
        }
    }
    event
}

fn objects<K>(event: Event<K>) -> Vec<K> {
    match event {
        Event::Restarted(list) => list,
        Event::Applied(object) => vec![object],
        Event::Deleted(_) => Vec::new(),
    }
}

fn is_wanted(claim: &PersistentVolumeClaim, node_name: &str) -> bool {
    let annotations = claim.metadata.annotations.as_ref();
    let is = |name: &str, value: &str| {
        annotations
            .and_then(|a| a.get(name))
            .is_some_and(|v| v == value)
    };
    let volume = claim.spec.as_ref().and_then(|s| s.volume_name.as_deref());
    is(SELECTED_NODE, node_name)
        && is(STORAGE_PROVISIONER, LOCAL_PATH_PROVISIONER)
        && claim.metadata.deletion_timestamp.is_none()
        && volume.unwrap_or_default().is_empty()
}

/// Whether it is one of our volumes on this node.
fn is_here(volume: &PersistentVolume, node_name: &str) -> bool {
    let annotations = volume.metadata.annotations.as_ref();
    let ours = annotations
        .and_then(|a| a.get(PROVISIONED_BY))
        .is_some_and(|v| v == LOCAL_PATH_PROVISIONER);
    ours && host_of(volume) == Some(node_name)
}

fn is_released(volume: &PersistentVolume, node_name: &str) -> bool {
    let phase = volume.status.as_ref().and_then(|s| s.phase.as_deref());
    let spec = volume.spec.as_ref();
    let delete = spec.and_then(|s| s.persistent_volume_reclaim_policy.as_deref()) == Some("Delete");
    delete && phase == Some("Released") && is_here(volume, node_name)
}

/// The node that holds one of our volumes.
pub fn host_of(volume: &PersistentVolume) -> Option<&str> {
    let affinity = volume
        .spec
        .as_ref()?
        .node_affinity
        .as_ref()?
        .required
        .as_ref()?;
    let expression = affinity
        .node_selector_terms
        .first()?
        .match_expressions
        .as_ref()?
        .first()?;
    (expression.key == HOSTNAME)
        .then(|| expression.values.as_ref()?.first().map(String::as_str))
        .flatten()
}

async fn act(ctx: &Context, root: &Path, work: &Work) -> Result<(), String> {
    match work {
        Work::Create(claim) => create(ctx, root, claim).await,
        Work::Delete(volume) => delete(ctx, root, volume).await,
        Work::TakeBack(volume, data) => take_back(ctx, root, volume, data.clone())
            .await
            .map_err(|error| error.to_string()),
    }
}

async fn create(ctx: &Context, root: &Path, claim: &PersistentVolumeClaim) -> Result<(), String> {
    let spec = claim.spec.clone().unwrap_or_default();
    let class_name = spec.storage_class_name.clone().unwrap_or_default();
    if let Err(why) = check_supported(claim) {
        // Retrying is useless until someone changes the claim, which triggers the watch.
        reject(ctx, claim, &why);
        return Ok(());
    }
    let class = match ctx.client.get::<StorageClass>(None, &class_name).await {
        Ok(class) => class,
        Err(error) if error.is_not_found() => return Ok(()),
        Err(error) => return Err(error.to_string()),
    };
    let name = format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or_default());
    let directory = root.join(directory_name(&name, claim));
    let path = directory.clone();
    let result = coracle_containment::spawn_blocking(move || create_directory(&path));
    if let Err(error) = result.await.map_err(|e| e.to_string())? {
        let why = format!("cannot create {}: {error}", directory.display());
        reject(ctx, claim, &why);
        return Err(why);
    }

    let mut volume = local_volume(&name, claim, root, &ctx.node_name);
    volume.set(
        ["spec", "persistentVolumeReclaimPolicy"],
        json!(class.reclaim_policy),
    );
    let volume: PersistentVolume =
        coracle_client::codecs::from_value(&volume).map_err(|e| e.to_string())?;
    match ctx.client.create(None, &volume).await {
        Ok(_) => Ok(()),
        // Created earlier by this node; the claim is being bound to it.
        Err(error) if error.code() == Some(409) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

/// Records an event on the claim.
fn reject(ctx: &Context, claim: &PersistentVolumeClaim, why: &str) {
    let class = claim
        .spec
        .as_ref()
        .and_then(|s| s.storage_class_name.as_deref());
    let message = format!(
        "failed to provision volume with StorageClass {:?}: {why}",
        class.unwrap_or_default()
    );
    let meta = &claim.metadata;
    let about = ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("PersistentVolumeClaim".to_owned()),
        namespace: meta.namespace.clone(),
        name: meta.name.clone(),
        uid: meta.uid.clone(),
        ..ObjectReference::default()
    };

    let recorder = ctx.recorder.with_component(LOCAL_PATH_PROVISIONER);
    recorder.record(about, Kind::Warning, "ProvisioningFailed", message);
}

async fn take_back(
    ctx: &Context,
    root: &Path,
    volume: &PersistentVolume,
    data: Return,
) -> std::io::Result<()> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let path = crate::volumes::location::recorded_path(volume)
        .map(|path| ctx.claim_locator.own_path(path));
    let Some(path) = path.filter(|path| is_own(root, path, name)) else {
        return Ok(());
    };

    let deleted = ctx.deleted_claims.clone();
    coracle_containment::spawn_blocking(move || data.move_to(&deleted, &path)).await??;
    ctx.local_volumes.check_now();
    Ok(())
}

async fn delete(ctx: &Context, root: &Path, volume: &PersistentVolume) -> Result<(), String> {
    let name = volume.metadata.name.clone().unwrap_or_default();
    let path = volume
        .spec
        .as_ref()
        .and_then(|s| s.host_path.as_ref())
        .map_or_default(|h| PathBuf::from(&h.path));
    // What a previous data directory has of it stays.
    let moved = crate::volumes::location::recorded_path(volume);
    let path = match moved {
        Some(recorded) => ctx
            .claim_locator
            .locate(recorded)
            .await
            .map_err(|e| e.to_string())?,
        None => path,
    };
    if !is_own(root, &path, &name) {
        let message = format!(
            "{} is not a volume directory created by this node",
            path.display()
        );
        let patch = json!({"status": {"phase": "Failed", "reason": "VolumeFailedDelete", "message": message}});
        let failed = ctx
            .client
            .patch::<PersistentVolume>(None, &name, Some("status"), PatchType::Merge, &patch)
            .await;
        return failed.map(drop).map_err(|e| e.to_string());
    }

    let (deleted_claims, deletion) = (ctx.deleted_claims.clone(), Deletion::to_keep(volume));
    let volume_name = name.clone();
    let removed = coracle_containment::spawn_blocking(move || {
        if let Some(deletion) = deletion {
            crate::volumes::remove::unmount_below(&path)?;
            deleted::set_aside(&deleted_claims, &path, &volume_name, deletion)
                .map_err(crate::volumes::disk("set aside", &path))?;
        }
        if let Some(note) = crate::volumes::recreation::loss_note(&path) {
            coracle_host::remove_if_present(&note)
                .map_err(crate::volumes::disk("remove", &note))?;
        }
        crate::volumes::remove_tree(&path)?;
        coracle_relocation::claims::forget_choice(&path)
            .map_err(crate::volumes::disk("forget", &path))
    });
    removed
        .await
        .map_err(|e| e.to_string())?
        .map_err(|e| e.to_string())?;
    let params = DeleteParams {
        precondition_uid: volume.metadata.uid.clone(),
        ..DeleteParams::default()
    };
    match ctx
        .client
        .delete::<PersistentVolume>(None, &name, &params)
        .await
    {
        Err(error) if !error.is_not_found() => Err(error.to_string()),
        _ => Ok(()),
    }
}

/// True if `path` is directly below `root` and has the volume's name.
fn is_own(root: &Path, path: &Path, volume: &str) -> bool {
    let name = path
        .file_name()
        .and_then(|n| n.to_str())
        .unwrap_or_default();
    path.parent() == Some(root) && !volume.is_empty() && name.starts_with(&format!("{volume}_"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::Value;

    fn claim(change: &Value) -> PersistentVolumeClaim {
        let mut claim = json!({"metadata": {"name": "c", "namespace": "n", "uid": "u", "annotations": {
            SELECTED_NODE: "here", STORAGE_PROVISIONER: LOCAL_PATH_PROVISIONER}},
            "spec": {"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path",
                "resources": {"requests": {"storage": "1Gi"}}}});
        json_patch::merge(&mut claim, change);
        serde_json::from_value(claim).unwrap()
    }

    #[test]
    fn which_claims_are_ours() {
        assert!(is_wanted(&claim(&json!({})), "here"));
        assert!(!is_wanted(&claim(&json!({})), "there"));
        assert!(!is_wanted(
            &claim(&json!({"spec": {"volumeName": "v"}})),
            "here"
        ));
        assert!(check_supported(&claim(&json!({}))).is_ok());
        assert!(
            check_supported(&claim(&json!({"spec": {"accessModes": ["ReadWriteMany"]}}))).is_err()
        );
        assert!(check_supported(&claim(&json!({"spec": {"selector": {}}}))).is_err());
        assert!(check_supported(&claim(&json!({"spec": {"volumeMode": "Block"}}))).is_err());
    }

    #[test]
    fn a_volume_is_made_and_known_again() {
        let root = Path::new("/data/storage");
        let claim = claim(&json!({}));
        let mut volume = local_volume("pvc-u", &claim, root, "here");
        volume["status"] = json!({"phase": "Released"});
        let made: PersistentVolume = serde_json::from_value(volume).unwrap();
        assert!(is_released(&made, "here"));
        assert!(!is_released(&made, "there"));
        let path = PathBuf::from(&made.spec.as_ref().unwrap().host_path.as_ref().unwrap().path);
        assert!(is_own(root, &path, "pvc-u"));
        for (path, name) in [
            ("/data/storage/pvc-u_n_c", "pvc-w"),
            ("/data/storage/../pvc-u_n_c", "pvc-u"),
            ("/etc", "pvc-u"),
            ("/data/storage", ""),
        ] {
            assert!(!is_own(root, Path::new(path), name), "{path}");
        }
    }
}
