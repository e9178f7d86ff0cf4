//! Brings deleted claims back, for `coracle volume adopt`.
//!
//! A new PersistentVolume, reserved for the claim's name, orders the node to take the data back. It carries the manifest until
//! the claim is bound, so that the same command finishes an adoption that was interrupted.

use super::deleted::{self, Found, Listing};
use super::losses::node_of_local;
use super::recovery::{create, replicated_volume};
use anyhow::{Context, bail, ensure};
use coracle_client::back_off::BackOff;
use coracle_client::{Client, DeleteParams, ListParams, PatchType, optional};
use coracle_kubectl::connect::Session;
use coracle_object::json_fields::{FieldsMut, text};
use coracle_records::claim_backup::FILLED_VOLUME;
use coracle_replication::deleted::{AdoptionState, DELETED_CLAIM, Deletion};
use coracle_replication::{ADOPTS, Record};
use http::Method;
use k8s_openapi::api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Pod};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// For a node to rename a directory, and for a claim's pods to stop.
const TIMEOUT: Duration = Duration::from_mins(3);
/// Claims come back one after the other, and a step mostly takes a few milliseconds.
const POLL_MIN: Duration = Duration::from_millis(10);
const POLL_MAX: Duration = Duration::from_millis(300);

pub struct Options {
    /// Another name for the claim.
    pub claim: Option<String>,
    pub replace: bool,
}

pub struct Adoption {
    deletion: Deletion,
    /// `None`: an interrupted command has made the volume already.
    source: Option<Found>,
    namespace: String,
    name: String,
}

/// The adoptions that `name` may mean, or all of the namespace. An ambiguous name is refused.
pub async fn select(
    session: &Session,
    listing: &Listing,
    name: Option<&str>,
    options: &Options,
) -> Result<Vec<Adoption>, anyhow::Error> {
    let found = if let Some(name) = name {
        listing.named(&session.namespace, name)
    } else {
        let is_meant = |found: &&Found| found.namespace() == session.namespace;
        listing.claims.iter().filter(is_meant).collect()
    };

    let mut by_name: BTreeMap<&str, Vec<&Found>> = BTreeMap::new();
    for found in found {
        let same_name = by_name.entry(found.name()).or_default();
        // A node that was off may keep a second copy, with the same data.
        let is_copy = |other: &&Found| {
            other.node != found.node && other.claim.deletion == found.claim.deletion
        };
        if !same_name.iter().any(is_copy) {
            same_name.push(found);
        }
    }

    let adoption = |deletion: Deletion, source| Adoption {
        namespace: if session.namespace_explicit {
            session.namespace.clone()
        } else {
            deletion.namespace().to_owned()
        },
        name: options
            .claim
            .clone()
            .unwrap_or_else(|| deletion.name().to_owned()),
        deletion,
        source,
    };
    let (volumes, _) = session
        .client
        .list::<PersistentVolume>(None, &ListParams::default())
        .await?;
    if name.is_none() {
        let adopted = |volume| adopted_claim(volume, &session.namespace);
        for claim in volumes.iter().filter_map(adopted) {
            if by_name.remove(claim).is_some() {
                println!("Claim {claim} was adopted before. Other data of that name stays aside.");
            }
        }
    }

    let mut adoptions = Vec::new();
    for (adopted, deletion) in interrupted(&volumes) {
        let is_meant = deletion.namespace() == session.namespace
            && name.is_none_or(|name| name == deletion.name());
        let is_taken = listing
            .claims
            .iter()
            .all(|found| found.claim.name != adopted);
        if is_taken && (is_meant || name == Some(&adopted)) {
            ensure!(
                listing.unanswered.is_empty(),
                "cannot tell whether {adopted} has been taken back.{} --node asks only the node that kept it",
                listing.doubt()
            );
            by_name.remove(deletion.name());
            adoptions.push(adoption(deletion, None));
        }
    }
    for (name, found) in by_name {
        deleted::ensure_one(name, &found)?;
        let new = |found: &Found| adoption(found.claim.deletion.clone(), Some(found.clone()));
        adoptions.extend(found.into_iter().map(new));
    }
    Ok(adoptions)
}

/// The claim of this namespace that a finished adoption has bound to the volume.
fn adopted_claim<'a>(volume: &'a PersistentVolume, namespace: &str) -> Option<&'a str> {
    let (meta, claim) = (&volume.metadata, volume.spec.as_ref()?.claim_ref.as_ref()?);
    let name = meta.name.as_deref()?;
    let is_finished = name.starts_with(coracle_object::local_volume::ADOPTED_PREFIX)
        && !meta.annotations.as_ref()?.contains_key(DELETED_CLAIM);
    let is_bound = volume.status.as_ref()?.phase.as_deref() == Some("Bound")
        && claim.namespace.as_deref() == Some(namespace);
    claim.name.as_deref().filter(|_| is_finished && is_bound)
}

/// The volumes that an adoption has made and not finished, each with the name of the data that it has taken.
fn interrupted(volumes: &[PersistentVolume]) -> Vec<(String, Deletion)> {
    let unfinished = volumes.iter().filter_map(|volume| {
        let annotations = volume.metadata.annotations.as_ref()?;
        let deletion: Deletion = serde_json::from_str(annotations.get(DELETED_CLAIM)?).ok()?;
        let is_own = volume.metadata.name == Some(volume_name(&deletion));
        is_own.then_some((annotations.get(ADOPTS)?.clone(), deletion))
    });
    unfinished.collect()
}

fn volume_name(deletion: &Deletion) -> String {
    format!(
        "{}{}",
        coracle_object::local_volume::ADOPTED_PREFIX,
        deletion.claim_uid
    )
}

/// Nothing changes unless all of them can begin.
pub async fn run(
    client: &Client,
    adoptions: &[Adoption],
    options: &Options,
) -> Result<(), anyhow::Error> {
    for adoption in adoptions {
        adoption.check(client, options).await?;
    }
    // A replicated claim gets its second copy at once, which must not take the room of the others.
    for found in adoptions
        .iter()
        .filter_map(|adoption| adoption.source.as_ref())
    {
        let path = format!("{}/hold", found.path());
        let held = client.send_value(Method::POST, &path, None).await;
        held.with_context(|| format!("cannot adopt {}", found.claim.name))?;
    }

    for adoption in adoptions {
        adoption.create_namespace(client).await?;
        adoption.create_volume(client).await?;
    }

    let mut lost = Vec::new();
    for adoption in adoptions {
        let Adoption {
            namespace, name, ..
        } = adoption;
        let not_yet =
            || format!("claim {namespace}/{name} is not back yet; repeat the command to go on");
        if !adoption.await_data(client).await.with_context(not_yet)? {
            lost.push(format!(
                "claim {namespace}/{name} cannot come back, because its node has removed the data meanwhile. Delete the empty \
                 volume with `coracle delete pv {}`",
                adoption.volume_name()
            ));
            continue;
        }

        adoption
            .finish(client, options)
            .await
            .with_context(not_yet)?;
        println!("Claim {namespace}/{name} is back with its data.");
    }
    ensure!(lost.is_empty(), "{}", lost.join("\n"));
    Ok(())
}

impl Adoption {
    fn volume_name(&self) -> String {
        volume_name(&self.deletion)
    }

    async fn present_claim(
        &self,
        client: &Client,
    ) -> Result<Option<PersistentVolumeClaim>, anyhow::Error> {
        Ok(optional(
            client.get(Some(&self.namespace), &self.name).await,
        )?)
    }

    /// The pods that keep the present claim from being deleted.
    async fn users(&self, client: &Client) -> Result<Vec<Pod>, anyhow::Error> {
        let (mut pods, _) = client
            .list::<Pod>(Some(&self.namespace), &ListParams::default())
            .await?;
        pods.retain(|pod| {
            let phase = pod
                .status
                .as_ref()
                .and_then(|status| status.phase.as_deref());
            let placed = pod.spec.iter().filter(|spec| spec.node_name.is_some());
            let volumes = placed.flat_map(|spec| spec.volumes.iter().flatten());
            let mut claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
            !matches!(phase, Some("Succeeded" | "Failed"))
                && claims.any(|claim| claim.claim_name == self.name)
        });
        Ok(pods)
    }

    async fn check(&self, client: &Client, options: &Options) -> Result<(), anyhow::Error> {
        let Adoption {
            namespace, name, ..
        } = self;
        coracle_object::names::check_subdomain(name)
            .map_err(|rule| anyhow::anyhow!("{name:?} is no name for a claim: {rule}"))?;
        let found = optional(client.get::<Namespace>(None, namespace).await)?;
        ensure!(
            found.is_none_or(|found| found.metadata.deletion_timestamp.is_none()),
            "namespace {namespace} is still being deleted; repeat the command when it is gone"
        );

        let present = self.present_claim(client).await?;
        if present.is_none_or(|claim| bound_volume(&claim) == Some(&self.volume_name())) {
            return Ok(());
        }
        ensure!(
            options.replace,
            "claim {namespace}/{name} exists. --replace restarts its pods with the deleted claim's data, and retains its present \
             volume; --claim NAME makes another claim"
        );
        for pod in self.users(client).await? {
            let mut owners = pod.metadata.owner_references.iter().flatten();
            ensure!(
                owners.any(|owner| owner.controller == Some(true)),
                "pod {} uses claim {name}, and nothing would create it again; delete it first",
                pod.metadata.name.as_deref().unwrap_or_default()
            );
        }
        Ok(())
    }

    async fn create_namespace(&self, client: &Client) -> Result<(), anyhow::Error> {
        if optional(client.get::<Namespace>(None, &self.namespace).await)?.is_some() {
            return Ok(());
        }

        let mut namespace = Namespace::default();
        if self.namespace == self.deletion.namespace() {
            namespace.metadata = self.deletion.namespace.clone();
        }
        namespace.metadata.name = Some(self.namespace.clone());
        client.create(None, &namespace).await?;
        println!("Created namespace {}.", self.namespace);
        Ok(())
    }

    fn claim(&self) -> PersistentVolumeClaim {
        let mut claim = self.deletion.claim.clone();
        claim.metadata.namespace = Some(self.namespace.clone());
        claim.metadata.name = Some(self.name.clone());
        let annotations = claim.metadata.annotations.get_or_insert_default();
        annotations.insert(FILLED_VOLUME.to_owned(), self.volume_name());
        claim.spec.get_or_insert_default().volume_name = Some(self.volume_name());
        claim
    }

    fn volume(&self, found: &Found) -> Value {
        let (name, claim) = (self.volume_name(), self.claim());
        let mut volume = match &found.claim.replica {
            None => coracle_object::local_volume::local_volume(
                &name,
                &claim,
                &found.storage,
                &found.node,
            ),
            Some(last) => {
                let mut record = Record::new(&found.node, last.bytes, last.wanted_copies);
                record.formatted_bytes = last.formatted_bytes;
                record.has_lost_data = last.has_lost_data;

                let spec = claim.spec.unwrap_or_default();
                let mut volume = replicated_volume(&name, &record);
                volume.set(
                    ["spec", "capacity"],
                    json!(spec.resources.and_then(|all| all.requests)),
                );
                volume.set(["spec", "accessModes"], json!(spec.access_modes));
                volume.set(["spec", "storageClassName"], json!(spec.storage_class_name));
                volume.set(
                    ["spec", "claimRef"],
                    json!({"namespace": self.namespace, "name": self.name}),
                );
                volume
            }
        };
        volume.set(
            ["metadata", "annotations", ADOPTS],
            found.claim.name.as_str(),
        );
        volume.set(
            ["metadata", "annotations", DELETED_CLAIM],
            json!(self.deletion).to_string(),
        );
        volume
    }

    async fn create_volume(&self, client: &Client) -> Result<(), anyhow::Error> {
        let name = self.volume_name();
        let Some(volume) = optional(client.get::<PersistentVolume>(None, &name).await)? else {
            let found = self
                .source
                .as_ref()
                .with_context(|| format!("volume {name} is gone"))?;
            return create(client, "/api/v1/persistentvolumes", &self.volume(found))
                .await
                .map(drop);
        };

        let volume = json!(volume);
        let reserved = (
            text(&volume, "/spec/claimRef/namespace"),
            text(&volume, "/spec/claimRef/name"),
        );
        ensure!(
            reserved == (self.namespace.as_str(), self.name.as_str()),
            "this data is being adopted as claim {}/{}; repeat the command with that name",
            reserved.0,
            reserved.1
        );
        Ok(())
    }

    /// Returns false if the node has removed the data instead of taking it back.
    async fn await_data(&self, client: &Client) -> Result<bool, anyhow::Error> {
        let (began, name) = (Instant::now(), self.volume_name());
        let mut polls = BackOff::default();
        loop {
            let volume: PersistentVolume = client.get(None, &name).await?;
            let annotations = volume.metadata.annotations.as_ref();
            let data = annotations.and_then(|all| all.get(ADOPTS));
            let node = match Record::of(&volume) {
                Some(record) => Some(record.map_err(anyhow::Error::msg)?.primary),
                None => node_of_local(&volume),
            };
            let Some((data, node)) = data.zip(node) else {
                bail!("volume {name} names no data to adopt");
            };

            let is_late = began.elapsed() >= TIMEOUT;
            match deleted::adoption_state(client, &node, data, &name).await {
                Ok(AdoptionState::Taken) => return Ok(true),
                Ok(AdoptionState::Dropped) => return Ok(false),
                Ok(AdoptionState::SetAside) if is_late => {
                    bail!("node {node} has not taken the data back; its log says why")
                }
                Err(error) if is_late => {
                    return Err(error.context(format!("cannot ask node {node}")));
                }
                Ok(AdoptionState::SetAside) | Err(_) => {}
            }
            sleep(polls.next_between(POLL_MIN, POLL_MAX)).await;
        }
    }

    async fn finish(&self, client: &Client, options: &Options) -> Result<(), anyhow::Error> {
        let began = Instant::now();
        let mut polls = BackOff::default();
        while !self.bind(client, options).await? {
            ensure!(
                began.elapsed() < TIMEOUT,
                "it is not bound to {}: see `coracle why pvc/{} -n {}`",
                self.volume_name(),
                self.name,
                self.namespace
            );
            sleep(polls.next_between(POLL_MIN, POLL_MAX)).await;
        }

        // Somebody else may have created the claim, which has then found the reserved volume.
        let filled = json!({"metadata": {"annotations": {FILLED_VOLUME: self.volume_name()}}});
        self.patch_claim(client, &filled).await?;
        let finished = json!({"metadata": {"annotations": {DELETED_CLAIM: null}}});
        patch_volume(client, &self.volume_name(), &finished).await
    }

    /// Takes the next step. Returns whether the claim is bound to the adopted volume.
    async fn bind(&self, client: &Client, options: &Options) -> Result<bool, anyhow::Error> {
        let Some(claim) = self.present_claim(client).await? else {
            match client.create(Some(&self.namespace), &self.claim()).await {
                Err(error) if error.code() == Some(409) => {}
                Err(error) => return Err(error.into()),
                // Its fields must not be ours, or Helm could no longer change its size.
                Ok(_) => {
                    let managers = [json!({
                        "manager": "coracle", "operation": "Update", "apiVersion": "v1",
                        "fieldsType": "FieldsV1", "fieldsV1": {"f:spec": {"f:volumeName": {}}},
                    })];
                    self.patch_claim(client, &json!({"metadata": {"managedFields": managers}}))
                        .await?;
                }
            }
            return Ok(false);
        };

        match bound_volume(&claim) {
            Some(volume) if *volume == self.volume_name() => {
                Ok(claim.status.and_then(|status| status.phase).as_deref() == Some("Bound"))
            }
            Some(volume) if options.replace => {
                self.displace(client, &claim, volume).await.map(|()| false)
            }
            Some(_) => bail!("somebody has created it with another volume, which needs --replace"),
            // It finds the reserved volume, if that fits.
            None => {
                let volume: PersistentVolume = client.get(None, &self.volume_name()).await?;
                match coracle_object::volume_matching::mismatch(&volume, &claim) {
                    Some(why) if claim.metadata.deletion_timestamp.is_none() => {
                        bail!("the claim that exists does not fit the data ({why}); delete it")
                    }
                    _ => Ok(false),
                }
            }
        }
    }

    /// Deletes a claim that has another volume, and the pods that use it.
    async fn displace(
        &self,
        client: &Client,
        claim: &PersistentVolumeClaim,
        volume: &str,
    ) -> Result<(), anyhow::Error> {
        let only = |uid: &Option<String>| DeleteParams {
            precondition_uid: uid.clone(),
            ..DeleteParams::default()
        };
        let namespace = Some(self.namespace.as_str());

        if claim.metadata.deletion_timestamp.is_none() {
            if optional(client.get::<PersistentVolume>(None, volume).await)?.is_some() {
                let policy = |policy| json!({"spec": {"persistentVolumeReclaimPolicy": policy}});
                patch_volume(client, volume, &policy("Retain")).await?;
                println!(
                    "The present volume of claim {} is retained. To delete it: coracle patch pv {volume} -p '{}'",
                    self.name,
                    policy("Delete")
                );
            }
            let params = only(&claim.metadata.uid);
            optional(
                client
                    .delete::<PersistentVolumeClaim>(namespace, &self.name, &params)
                    .await,
            )?;
        }

        // No new pod gets a node while the claim is being deleted.
        for pod in self.users(client).await? {
            let meta = &pod.metadata;
            if let Some(name) = meta
                .name
                .as_ref()
                .filter(|_| meta.deletion_timestamp.is_none())
            {
                match client
                    .delete::<Pod>(namespace, name, &only(&meta.uid))
                    .await
                {
                    Err(error) if !error.is_not_found() && !error.is_conflict() => {
                        return Err(error.into());
                    }
                    _ => {}
                }
            }
        }
        Ok(())
    }

    async fn patch_claim(&self, client: &Client, patch: &Value) -> Result<(), anyhow::Error> {
        let namespace = Some(self.namespace.as_str());
        client
            .patch::<PersistentVolumeClaim>(namespace, &self.name, None, PatchType::Merge, patch)
            .await?;
        Ok(())
    }
}

fn bound_volume(claim: &PersistentVolumeClaim) -> Option<&String> {
    claim
        .spec
        .as_ref()?
        .volume_name
        .as_ref()
        .filter(|name| !name.is_empty())
}

async fn patch_volume(client: &Client, name: &str, patch: &Value) -> Result<(), anyhow::Error> {
    client
        .patch::<PersistentVolume>(None, name, None, PatchType::Merge, patch)
        .await?;
    Ok(())
}
