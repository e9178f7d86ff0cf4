//! Removes a node with everything that belongs to it: its membership, Node object, pods and their tokens, and the join
//! tokens it knew.

use super::{RemovedNode, RemovedNodes, RemovedNodesList, secret};
use crate::pki::{AUTHORITY, TOKEN_KEYS};
use coracle_agent_cache::references;
use coracle_client::{Client, ClientError, DeleteParams, ListParams, PatchType};
use coracle_mesh::identity::token_keys::TokenKeys;
use coracle_mesh::{PeerId, Role};
use coracle_raft::{MemberError, MembershipControl};
use coracle_records::join_token::JoinToken;
use coracle_records::node::{KEY_ANNOTATION, is_server};
use k8s_openapi::api::core::v1::{Node, Pod, Secret};
use serde_json::json;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Why a node was not removed.
#[derive(Debug, thiserror::Error)]
pub enum RemovalError {
    #[error("{0}")]
    Member(#[from] MemberError),
    #[error(
        "no node has the key {0}; list members with `coracle node ls`, and all nodes with `kubectl get nodes`"
    )]
    Unknown(PeerId),
    #[error("cannot read the cluster's state, so the node was not removed: {0}")]
    Client(#[from] ClientError),
    #[error(
        "all nodes now reject it; the cluster completes its removal once it accepts writes again: {0}"
    )]
    Unfinished(#[source] ClientError),
}

/// The result reported to the operator.
#[derive(Debug)]
pub struct RemovalResult {
    pub name: String,
    /// Secrets the node had access to, as `<namespace>/<name>`.
    pub secrets: BTreeSet<String>,
    /// Whether it had the log, and with it the cluster's keys.
    pub held_keys: bool,
}

/// A server's means to remove nodes.
#[derive(Clone)]
pub struct NodeRemover {
    /// An API client without restrictions.
    pub client: Client,
    pub removals: RemovedNodesList,
    pub control: MembershipControl,
    pub token_keys: Arc<TokenKeys>,
}

impl NodeRemover {
    /// Removes a node permanently: all nodes reject its key from now on. `is_released`: its volumes may be deleted.
    pub async fn remove(
        &self,
        key: PeerId,
        is_released: bool,
    ) -> Result<RemovalResult, RemovalError> {
        let (nodes, _) = self
            .client
            .list::<Node>(None, &ListParams::default())
            .await?;
        let (name, role) = self
            .identify(key, &nodes)
            .ok_or(RemovalError::Unknown(key))?;
        let secrets = self.exposed_secrets(&name, role).await?;
        let token_key = self.exposed_token_key(role).await?;

        let members = self.control.status().members;
        let is_member = members.iter().any(|member| member.number == key.0);
        // Its vote ends first, or the rejection could cost the quorum. Its membership ends last, because only that names a witness.
        if is_member {
            self.control.demote(key.0).await?;
        }
        let node = RemovedNode {
            removed_at: self.removals.mesh.time().best_known(),
            name: name.clone(),
            role,
            key,
            token_key,
        };
        if is_released {
            self.removals.mesh.release(key);
        }
        self.removals.add(&RemovedNodes::from_iter([node.clone()]));

        // This server still has to write; the others remove it from the membership afterwards.
        if is_member
            && key != self.removals.mesh.id()
            && let Err(error) = self.control.remove(key.0).await
        {
            tracing::warn!("the leader will remove node {name} from the membership later: {error}");
        }
        self.remove_objects(&[node])
            .await
            .map_err(RemovalError::Unfinished)?;
        tracing::info!(node = name, %role, %key, "removing a node from the cluster");
        Ok(RemovalResult {
            name,
            secrets,
            held_keys: role != Role::Agent,
        })
    }

    /// The current signing key of service account tokens, if a node with this role knows it.
    async fn exposed_token_key(&self, role: Role) -> Result<Option<String>, ClientError> {
        if role == Role::Agent {
            return Ok(None);
        }
        // This server may not have switched to the newest key yet.
        if let Some(secret) = TOKEN_KEYS.get(&self.client).await?
            && let Err(error) = self.token_keys.install(&TOKEN_KEYS.read(&secret))
        {
            tracing::warn!("{}: {error}", TOKEN_KEYS.name);
        }
        Ok(Some(self.token_keys.now().name()))
    }

    /// The node's name and role, from the membership, the mesh or its Node object.
    fn identify(&self, key: PeerId, nodes: &[Node]) -> Option<(String, Role)> {
        let mut members = self.control.status().members.into_iter();
        if let Some(member) = members.find(|member| member.number == key.0) {
            let role = if member.member.witness {
                Role::Witness
            } else {
                Role::Server
            };
            return Some((member.member.name, role));
        }
        let peer = self
            .removals
            .mesh
            .peers()
            .into_iter()
            .find(|peer| peer.id == key);
        let node = nodes.iter().find(|node| has_key(node, key));
        let name = peer
            .and_then(|peer| peer.name)
            .or_else(|| node?.metadata.name.clone())?;

        // After a recovery or a restore, the lost servers are no members any more, but their disks still have the keys.
        let was_server = node.is_some_and(is_server);
        Some((
            name,
            if was_server {
                Role::Server
            } else {
                Role::Agent
            },
        ))
    }

    /// Completes interrupted removals: nodes missing in the cluster's list, and listed nodes that are still members.
    pub(super) async fn finish(&self, stored: Option<&RemovedNodes>) {
        let Some(stored) = stored else { return };
        if !self.removals.nodes().missing_in(stored).is_empty()
            && let Err(error) = self.remove_objects_of_unlisted().await
        {
            tracing::warn!(
                "cannot complete the removal of nodes yet; they are already rejected: {error}"
            );
        }
        let status = self.control.status();
        let gone = status.members.iter().map(|member| member.number);
        for number in gone.filter(|number| status.leads && stored.contains(PeerId(*number))) {
            if number != status.number
                && let Err(error) = self.control.remove(number).await
            {
                tracing::warn!("cannot remove node {number:016x} from the membership yet: {error}");
            }
        }
    }

    /// Reads the newest list first, because this server's copy may be outdated.
    async fn remove_objects_of_unlisted(&self) -> Result<(), ClientError> {
        let stored = secret::get(&self.client).await?;
        let missing = self.removals.nodes().missing_in(&stored);
        if missing.is_empty() {
            return Ok(());
        }
        self.remove_objects(&missing).await
    }

    /// Idempotent. The cluster's list is written last, so listed nodes are completely removed.
    async fn remove_objects(&self, removed: &[RemovedNode]) -> Result<(), ClientError> {
        self.revoke_join_tokens(removed).await?;
        let (nodes, _) = self
            .client
            .list::<Node>(None, &ListParams::default())
            .await?;
        for node in nodes {
            if removed.iter().any(|removal| has_key(&node, removal.key)) {
                let name = node.metadata.name.unwrap_or_default();
                // Delete the Node first, so that no new pods are scheduled to it.
                self.delete::<Node>(None, &name, node.metadata.uid).await?;
                self.delete_pods(&name).await?;
            }
        }
        let nodes = removed.iter().cloned().collect();
        secret::publish(&self.client, &nodes, &self.removals.mesh).await
    }

    /// Servers and witnesses knew all join tokens, an agent only its own.
    async fn revoke_join_tokens(&self, removed: &[RemovedNode]) -> Result<(), ClientError> {
        let params = ListParams {
            field_selector: Some(format!("type={}", coracle_records::join_token::TYPE)),
            ..ListParams::default()
        };
        let namespace = Some(coracle_records::join_token::NAMESPACE);
        let (secrets, _) = self.client.list::<Secret>(namespace, &params).await?;
        for secret in secrets {
            let Some(token) = JoinToken::read(&secret) else {
                continue;
            };
            let knew = |node: &RemovedNode| {
                node.role != Role::Agent || token.admitted.contains(&node.key.0)
            };
            if removed.iter().any(knew) {
                let name = secret.metadata.name.unwrap_or_default();
                self.delete::<Secret>(namespace, &name, secret.metadata.uid)
                    .await?;
            }
        }
        Ok(())
    }

    /// Marks the pods of the removed node as failed and deletes them, as the pod garbage collector does for lost nodes.
    async fn delete_pods(&self, node: &str) -> Result<(), ClientError> {
        for pod in self.pods_of(node).await? {
            let namespace = pod.metadata.namespace.as_deref();
            let name = pod.metadata.name.as_deref().unwrap_or_default();
            let phase = pod
                .status
                .as_ref()
                .and_then(|status| status.phase.as_deref());
            if !phase.is_some_and(coracle_object::pod::is_finished) {
                let failed = json!({"metadata": {"uid": pod.metadata.uid}, "status": {
                    "phase": "Failed", "reason": "NodeRemoved", "message": "the node was removed from the cluster",
                }});
                let part = Some("status");
                let patched =
                    self.client
                        .patch::<Pod>(namespace, name, part, PatchType::Merge, &failed);
                ignore_missing(patched.await.map(drop))?;
            }
            self.delete::<Pod>(namespace, name, pod.metadata.uid.clone())
                .await?;
        }
        Ok(())
    }

    async fn pods_of(&self, node: &str) -> Result<Vec<Pod>, ClientError> {
        let params = ListParams {
            field_selector: Some(format!("spec.nodeName={node}")),
            ..ListParams::default()
        };
        Ok(self.client.list::<Pod>(None, &params).await?.0)
    }

    async fn delete<K: k8s_openapi::Resource>(
        &self,
        namespace: Option<&str>,
        name: &str,
        uid: Option<String>,
    ) -> Result<(), ClientError> {
        let params = DeleteParams {
            grace_period_seconds: Some(0),
            precondition_uid: uid,
            ..DeleteParams::default()
        };
        ignore_missing(self.client.delete::<K>(namespace, name, &params).await)
    }

    /// The Secrets a node had access to: an agent those of its pods, other nodes all.
    async fn exposed_secrets(
        &self,
        name: &str,
        role: Role,
    ) -> Result<BTreeSet<String>, ClientError> {
        if role == Role::Agent {
            let pods = self.pods_of(name).await?;
            let mentioned = pods.iter().flat_map(references::of_pod);
            let secrets =
                mentioned.filter_map(|key| Some(key.0.strip_prefix("secrets/")?.to_owned()));
            return Ok(secrets.collect());
        }
        let (secrets, _) = self
            .client
            .list::<Secret>(None, &ListParams::default())
            .await?;
        let by_hand = secrets.into_iter().filter(|secret| {
            let kind = secret.type_.as_deref().unwrap_or_default();
            !MANAGED_SECRET_TYPES.contains(&kind)
        });
        let name = |secret: Secret| {
            let (namespace, name) = (secret.metadata.namespace?, secret.metadata.name?);
            Some(format!("{namespace}/{name}"))
        };
        Ok(by_hand.filter_map(name).collect())
    }
}

/// Types of Secrets managed by the cluster, which users need not replace.
const MANAGED_SECRET_TYPES: &[&str] = &[
    coracle_records::join_token::TYPE,
    secret::TYPE,
    AUTHORITY.kind,
    TOKEN_KEYS.kind,
];

fn has_key(node: &Node, key: PeerId) -> bool {
    let annotations = node.metadata.annotations.as_ref();
    annotations.and_then(|all| all.get(KEY_ANNOTATION)) == Some(&key.to_string())
}

/// Ignores objects that are already deleted or replaced.
fn ignore_missing(outcome: Result<(), ClientError>) -> Result<(), ClientError> {
    match outcome {
        Err(error) if error.is_not_found() || error.is_conflict() => Ok(()),
        outcome => outcome,
    }
}
