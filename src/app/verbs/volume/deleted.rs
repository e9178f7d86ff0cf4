//! The deleted claims whose data the nodes have set aside: lists them, finds one by a name, and discards it.

use super::recovery::ready_nodes;
use anyhow::{Context, bail, ensure};
use coracle_client::{Client, ListParams, encode_segment, optional};
use coracle_kubectl::connect::Session;
use coracle_replication::deleted::{AdoptionState, DeletedClaim, Deletion, Inventory, PATH};
use futures::StreamExt;
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use serde::Serialize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

const NODE_TIMEOUT: Duration = Duration::from_secs(10);
/// For `volume ls`, which names the nodes that are late.
const LIST_TIMEOUT: Duration = Duration::from_secs(3);
/// A replicated volume may take half a minute to unmount, and a local one as long to be measured.
const SET_ASIDE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(300);
const NODES_AT_ONCE: usize = 16;

#[derive(Debug, Clone, Serialize)]
pub struct Found {
    pub node: String,
    #[serde(flatten)]
    pub claim: DeletedClaim,
    /// The directory of its node's local claims.
    #[serde(skip)]
    pub storage: PathBuf,
}

impl Found {
    pub fn namespace(&self) -> &str {
        self.claim.deletion.namespace()
    }

    pub fn name(&self) -> &str {
        self.claim.deletion.name()
    }

    pub fn path(&self) -> String {
        format!(
            "{}/{}",
            node_path(&self.node),
            encode_segment(&self.claim.name)
        )
    }

    /// The arguments that mean only this one, and what tells it apart.
    pub fn choice(&self) -> String {
        let deleted = jiff::Timestamp::from_second(self.claim.deletion.deleted_at);
        format!(
            "\n  {} --node {}  ({} MiB, deleted {})",
            self.claim.name,
            self.node,
            self.claim.bytes.div_ceil(1 << 20),
            deleted.unwrap_or_default()
        )
    }
}

#[derive(Debug, Default)]
pub struct Listing {
    pub claims: Vec<Found>,
    /// Nodes that may have more, each with the reason.
    pub unanswered: Vec<(String, String)>,
    /// The names of deleted claims whose data no node has set aside yet.
    pub pending: Vec<String>,
    /// The user is no administrator.
    pub is_forbidden: bool,
}

impl Listing {
    /// A sentence for messages, or nothing.
    pub fn doubt(&self) -> String {
        let sentence =
            |(node, why): &(String, String)| format!(" Node {node} may keep more, but {why}.");
        let pending = (self.pending.iter())
            .map(|name| format!(" The data of claim {name} has not been set aside yet."));
        self.unanswered
            .iter()
            .map(sentence)
            .chain(pending)
            .collect()
    }

    pub fn is_complete(&self) -> bool {
        self.unanswered.is_empty() && self.pending.is_empty()
    }

    /// Those that `name` may mean: a claim in the namespace, or a directory.
    pub fn named(&self, namespace: &str, name: &str) -> Vec<&Found> {
        let is_meant = |found: &&Found| {
            found.claim.name == name || found.namespace() == namespace && found.name() == name
        };
        self.claims.iter().filter(is_meant).collect()
    }
}

fn node_path(node: &str) -> String {
    format!("/api/v1/nodes/{}/proxy{PATH}", encode_segment(node))
}

pub async fn list(client: &Client) -> Result<Listing, anyhow::Error> {
    list_within(client, None, LIST_TIMEOUT).await
}

/// Asks one node, or all.
async fn list_within(
    client: &Client,
    only: Option<&str>,
    timeout: Duration,
) -> Result<Listing, anyhow::Error> {
    let mut listing = Listing::default();
    let nodes = match client.list::<Node>(None, &ListParams::default()).await {
        Err(error) if error.code() == Some(403) => {
            listing.is_forbidden = true;
            return Ok(listing);
        }
        listed => listed?.0,
    };
    let names = nodes.into_iter().filter_map(|node| node.metadata.name);
    let names: Vec<String> = names
        .filter(|name| only.is_none_or(|only| only == name))
        .collect();
    let ready = ready_nodes(client).await?;

    // A node with a full disk is not ready, and answers.
    let ask = |node: String| {
        let (client, is_ready) = (client.clone(), ready.contains(&node));
        async move {
            let timeout = if is_ready {
                timeout
            } else {
                timeout.min(NODE_TIMEOUT / 5)
            };
            let path = node_path(&node);
            let asking = client.send_value(Method::GET, &path, None);
            (node, tokio::time::timeout(timeout, asking).await)
        }
    };
    let mut answers = futures::stream::iter(names)
        .map(ask)
        .buffered(NODES_AT_ONCE);
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(Ok(inventory)) => {
                let Inventory { claims, storage } = serde_json::from_value(inventory)?;
                listing.claims.extend(claims.into_iter().map(|claim| Found {
                    node: node.clone(),
                    claim,
                    storage: storage.clone(),
                }));
            }
            // Version 0.4.0 keeps none.
            Ok(Err(error)) if error.is_not_found() => {}
            Ok(Err(error)) => {
                listing.is_forbidden |= error.code() == Some(403);
                listing
                    .unanswered
                    .push((node, format!("cannot be asked: {error}")));
            }
            Err(_) => listing
                .unanswered
                .push((node, "does not answer".to_owned())),
        }
    }
    Ok(listing)
}

/// For a command that acts on the claim `name`, or on all of the namespace. Unless it names a node, it waits for those whose data is
/// still being set aside.
pub async fn list_for_command(
    session: &Session,
    name: Option<&str>,
    only: Option<&str>,
) -> Result<Listing, anyhow::Error> {
    let began = Instant::now();
    loop {
        // A volume goes only after its data is listed, so the volumes are read first. Their error waits for the plainer one below.
        let deletions = deletions(session).await;
        let mut listing = list_within(&session.client, only, NODE_TIMEOUT).await?;
        ensure!(
            !listing.is_forbidden,
            "only an administrator of the cluster can reach deleted claims and kept copies"
        );
        if only.is_some() {
            return Ok(listing);
        }

        let is_listed = |deletion: &Deletion| {
            let mut claims = listing.claims.iter();
            claims.any(|found| found.claim.deletion.claim_uid == deletion.claim_uid)
        };
        let pending = (deletions?.into_iter())
            .filter(|deletion| name.is_none_or(|name| name == deletion.name()))
            .filter(|deletion| !is_listed(deletion));
        listing.pending = pending.map(|deletion| deletion.name().to_owned()).collect();

        let can_settle = listing.unanswered.is_empty() && began.elapsed() < SET_ASIDE_TIMEOUT;
        if listing.pending.is_empty() || !can_settle {
            return Ok(listing);
        }
        tokio::time::sleep(POLL).await;
    }
}

/// The namespace's deleted claims that still have their volumes, and whose data is to be set aside.
async fn deletions(session: &Session) -> Result<Vec<Deletion>, anyhow::Error> {
    let all = ListParams::default();
    let (volumes, _) = session.client.list::<PersistentVolume>(None, &all).await?;
    let is_to_go = |volume: &&PersistentVolume| {
        let spec = volume.spec.as_ref();
        spec.and_then(|spec| spec.persistent_volume_reclaim_policy.as_deref()) == Some("Delete")
    };

    let deletions = volumes
        .iter()
        .filter(is_to_go)
        .filter_map(Deletion::to_keep);
    let own = deletions.filter(|deletion| deletion.namespace() == session.namespace);
    Ok(own.collect())
}

/// Refuses a claim's name while it may mean a later deletion than the one that was found.
pub async fn ensure_only_meaning(
    session: &Session,
    listing: &Listing,
    found: &Found,
) -> Result<(), anyhow::Error> {
    let (client, name) = (&session.client, found.name());
    let present: Option<PersistentVolumeClaim> =
        optional(client.get(Some(found.namespace()), name).await)?;
    let doubt = if present.is_some_and(|claim| claim.metadata.deletion_timestamp.is_some()) {
        format!(" The present claim {name} is still being deleted.")
    } else {
        listing.doubt()
    };

    ensure!(
        doubt.is_empty(),
        "{name} may mean another deleted claim.{doubt} To discard the one that was found, name it:{}",
        found.choice()
    );
    Ok(())
}

/// Asks the node what has become of the data `name`, which `volume` is to adopt.
pub async fn adoption_state(
    client: &Client,
    node: &str,
    name: &str,
    volume: &str,
) -> Result<AdoptionState, anyhow::Error> {
    let (name, volume) = (encode_segment(name), encode_segment(volume));
    let path = format!("{}/{name}/adoption/{volume}", node_path(node));
    let asking = client.send_value(Method::GET, &path, None);
    let answer = tokio::time::timeout(NODE_TIMEOUT, asking).await??;
    Ok(serde_json::from_value(answer)?)
}

pub fn not_found(session: &Session, listing: &Listing, name: &str) -> anyhow::Error {
    anyhow::anyhow!(
        "no node keeps a deleted claim {}/{name}; `coracle volume ls` lists them.{}",
        session.namespace,
        listing.doubt()
    )
}

/// Refuses a name with several meanings.
pub fn ensure_one(name: &str, found: &[&Found]) -> Result<(), anyhow::Error> {
    if found.len() > 1 {
        let choices: String = found.iter().map(|found| found.choice()).collect();
        bail!("several deleted claims are named {name}; name one of these instead:{choices}");
    }
    Ok(())
}

/// It goes to the node, so it works also while a full disk keeps the cluster from storing anything.
pub async fn discard(client: &Client, found: &Found) -> Result<(), anyhow::Error> {
    let answer = client.send_value(Method::DELETE, &found.path(), None).await;
    answer.with_context(|| format!("node {} cannot discard {}", found.node, found.claim.name))?;

    println!(
        "The data of the deleted claim {}/{} on {} is gone.",
        found.namespace(),
        found.name(),
        found.node
    );
    Ok(())
}
