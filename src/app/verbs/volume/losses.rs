//! Data that only one node has. `node remove`, `reset` and `volume accept-damage` give it up, and only on a person's word.

use super::recovery;
use crate::confirm;
use anyhow::{Context, ensure};
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_client::{Client, ClientError, ListParams, encode_segment, optional};
use coracle_object::json_fields::boolean;
use coracle_object::storage::{LOCAL_PATH_PROVISIONER, PROVISIONED_BY};
use coracle_records::generation;
use coracle_replication::Record;
use http::Method;
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolume, PersistentVolumeClaim};
use std::collections::BTreeSet;
use std::fmt;

/// Data that may have no copy on another node.
#[derive(Debug, PartialEq, Eq)]
pub enum Loss {
    /// The claim is given as `NAMESPACE/NAME`.
    Local {
        claim: String,
    },
    /// A local volume whose claim is gone or has got another one.
    Retained {
        volume: String,
    },
    /// `name` is that of a replicated claim or volume, with its kind.
    LastCopy {
        name: String,
        node: String,
    },
    /// A replicated copy that no volume has.
    KeptCopy {
        copy: String,
        node: String,
    },
    /// An imported image.
    Image {
        name: String,
    },
    Unknown {
        what: String,
        why: String,
    },
}

impl fmt::Display for Loss {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Loss::Local { claim } => write!(out, "claim {claim} is local, without another copy"),
            Loss::Retained { volume } => {
                write!(
                    out,
                    "volume {volume} is local, and keeps the data of a former claim"
                )
            }
            Loss::LastCopy { name, node } => {
                write!(out, "{name} may have no current copy but that on {node}")
            }
            Loss::KeptCopy { copy, node } => {
                write!(
                    out,
                    "node {node} keeps the copy {copy}, which no volume has"
                )
            }
            Loss::Image { name } => write!(out, "the imported image {name} may have no other copy"),
            Loss::Unknown { what, why } => write!(out, "{what} are unknown ({why})"),
        }
    }
}

impl Loss {
    /// How to keep the data.
    fn advice(&self) -> &'static str {
        match self {
            Loss::Local { .. } => "back it up, or run `coracle volume replicate`",
            Loss::Retained { .. } => "copy what you need",
            Loss::LastCopy { .. } => {
                "wait until `coracle volume ls` shows another on a node that runs"
            }
            Loss::KeptCopy { .. } => "adopt or discard it as `coracle status` says",
            Loss::Image { .. } => {
                "save it with `coracle image export`, or remove it with `coracle image rm`"
            }
            Loss::Unknown { .. } => "mend that",
        }
    }
}

/// Asks before `losses` happen. `consequence` is whole sentences about what the command does to them.
pub fn confirm(losses: &[Loss], consequence: &str) -> Result<(), anyhow::Error> {
    if losses.is_empty() {
        return Ok(());
    }
    let line = |loss: &Loss| format!("  {loss}: {}\n", loss.advice());
    let lines: String = losses.iter().map(line).collect();
    confirm::ask(
        &format!("Some data is only on that node:\n{lines}{consequence}"),
        "--destroy-volumes",
    )
}

/// The node of a volume that is not replicated, and that no other node can use.
pub fn node_of_local(volume: &PersistentVolume) -> Option<String> {
    if Record::of(volume).is_some() {
        return None;
    }
    let [node] = <[String; 1]>::try_from(nodes_with_data(volume)?).ok()?;
    Some(node)
}

/// Only copies on `ready` nodes count, because others may be gone.
fn loss_of(volume: &PersistentVolume, node: &str, ready: &BTreeSet<String>) -> Option<Loss> {
    let name = volume.metadata.name.clone()?;
    let spec = volume.spec.as_ref()?;
    let claim = spec.claim_ref.as_ref().and_then(|claim| {
        let (namespace, name) = (claim.namespace.as_ref()?, claim.name.as_ref()?);
        Some(format!("{namespace}/{name}"))
    });

    match Record::of(volume) {
        Some(Err(why)) => Some(Loss::Unknown {
            what: format!("the copies of volume {name}"),
            why,
        }),
        Some(Ok(record)) => {
            let is_last = record.is_last_copy(node, |other| ready.contains(other));
            is_last.then(|| Loss::LastCopy {
                name: claim.map_or_else(
                    || format!("volume {name}"),
                    |claim| format!("claim {claim}"),
                ),
                node: node.to_owned(),
            })
        }
        None if node_of_local(volume)? != node => None,
        None => match volume.status.as_ref()?.phase.as_deref()? {
            "Bound" => Some(Loss::Local { claim: claim? }),
            "Released" if spec.persistent_volume_reclaim_policy.as_deref() == Some("Retain") => {
                Some(Loss::Retained { volume: name })
            }
            _ => None,
        },
    }
}

/// Whether the claim belongs to a pod's ephemeral volume.
async fn is_ephemeral(client: &Client, claim: &str) -> Result<bool, ClientError> {
    let (namespace, name) = claim.split_once('/').unwrap_or_default();
    let claim = optional(
        client
            .get::<PersistentVolumeClaim>(Some(namespace), name)
            .await,
    )?;
    let owners = claim.and_then(|claim| claim.metadata.owner_references);
    let mut owners = owners.iter().flatten();
    Ok(owners.any(|owner| owner.kind == "Pod" && owner.controller == Some(true)))
}

/// What the cluster's volumes and imported images lose with this node.
pub async fn of_volumes(client: &Client, node: &str) -> Result<Vec<Loss>, anyhow::Error> {
    let ready = recovery::ready_nodes(client).await?;
    let all = ListParams::default();
    let (volumes, _) = client.list::<PersistentVolume>(None, &all).await?;

    let mut losses = Vec::new();
    for volume in &volumes {
        match loss_of(volume, node, &ready) {
            Some(Loss::Local { claim }) if is_ephemeral(client, &claim).await? => {}
            loss => losses.extend(loss),
        }
    }

    match crate::image::copies::only_on(client, node, &ready).await {
        Ok(names) => losses.extend(names.into_iter().map(|name| Loss::Image { name })),
        Err(error) => losses.push(Loss::Unknown {
            what: "the imported images".to_owned(),
            why: format!("{error:#}"),
        }),
    }
    Ok(losses)
}

/// Asks if data could be lost with this node.
///
/// Returns whether its copies may be deleted. The cluster cannot ask a node that is off, and a restore forgets later volumes.
pub async fn check_removal(client: &Client, node: &str) -> Result<bool, anyhow::Error> {
    let mut losses = of_volumes(client, node).await?;

    let mut has_answered = false;
    if recovery::ready_nodes(client).await?.contains(node) {
        match recovery::reported_copies(client, node).await {
            Ok(kept) => {
                has_answered = true;
                losses.extend(kept.into_iter().flatten().map(|copy| Loss::KeptCopy {
                    copy: copy.name,
                    node: node.to_owned(),
                }));
            }
            // A node that has just died still counts as ready, and must be removable. The removal leaves its files.
            Err(error) => eprintln!(
                "Warning: {error:#}. It may keep copies of volumes; `coracle reset` on it checks that before it deletes them."
            ),
        }
    }

    confirm(
        &losses,
        "Without the node, the cluster loses that data. If the board is dead, remove it, and then run `coracle volume restore --all`.",
    )?;
    Ok(has_answered || !was_restored(client).await?)
}

async fn was_restored(client: &Client) -> Result<bool, ClientError> {
    let record = client.get::<ConfigMap>(Some(generation::NAMESPACE), generation::NAME);
    Ok(optional(record.await)?.is_some())
}

/// Lets a local claim go on without the data that it has lost. `name` is what the user has typed.
pub async fn accept_local(
    client: &Client,
    node: &str,
    volume: &PersistentVolume,
    name: &str,
) -> Result<(), anyhow::Error> {
    let annotations = volume.metadata.annotations.as_ref();
    let provisioner = annotations.and_then(|all| all.get(PROVISIONED_BY));
    ensure!(
        provisioner.is_some_and(|provisioner| provisioner == LOCAL_PATH_PROVISIONER),
        "Coracle has not made the volume of {name}; to start empty, create its directory on node {node}"
    );

    let path = format!(
        "/api/v1/nodes/{}/proxy/volumes/{}/accept-loss",
        encode_segment(node),
        encode_segment(volume.metadata.name.as_deref().unwrap_or_default())
    );
    let answer = match client.send_value(Method::POST, &path, None).await {
        Err(error) if error.is_not_found() => anyhow::bail!(
            "node {node} has left the cluster, or needs an upgrade. If it has left, delete the claim and create it again"
        ),
        answer => answer.with_context(|| format!("node {node} cannot accept the loss"))?,
    };

    if boolean(&answer, "/wasLost") {
        println!(
            "{name} goes on without the lost data. If it has backups, resume them with `coracle volume backup CLAIM --accept-volume`."
        );
    } else {
        println!("{name} has its directory, so nothing was changed.");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_local_volume_is_lost_with_its_node_unless_its_data_is_unwanted() {
        let local = || {
            Some(Loss::Local {
                claim: "n/c".into(),
            })
        };
        let retained = Some(Loss::Retained { volume: "v".into() });
        for (nodes, phase, policy, expected) in [
            (json!(["a"]), "Bound", "Delete", local()),
            (json!(["a"]), "Bound", "Retain", local()),
            (json!(["a"]), "Released", "Retain", retained),
            (json!(["a"]), "Released", "Delete", None),
            (json!(["a"]), "Available", "Retain", None),
            (json!(["b"]), "Bound", "Delete", None),
            (json!(["a", "b"]), "Bound", "Delete", None),
        ] {
            let rule = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes});
            let volume = json!({"metadata": {"name": "v"}, "status": {"phase": phase}, "spec": {
                "claimRef": {"namespace": "n", "name": "c"},
                "persistentVolumeReclaimPolicy": policy,
                "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [rule]}]}},
            }});
            let volume = serde_json::from_value(volume).unwrap();
            assert_eq!(
                loss_of(&volume, "a", &BTreeSet::new()),
                expected,
                "{nodes} {phase}"
            );
        }
    }
}
