//! Keeps nodes, join tokens and console devices of a snapshot out of the cluster that is restored from it.
//!
//! A snapshot does not know what was removed or revoked after it. All changes are made before the restored server first
//! starts, so that it never accepts the old credentials.

use super::{FILE, RemovedNode, RemovedNodes, secret};
use crate::ClusterConfig;
use crate::data_dir::private_file;
use crate::generation::{config_map, open_orders};
use crate::pki::{AUTHORITY, TOKEN_KEYS};
use anyhow::Context;
use coracle_hub::restore::HubSnapshot;
use coracle_mesh::generation::Generation;
use coracle_mesh::identity::token_keys::TokenKeys;
use coracle_mesh::identity::{Authority, NodeIdentity, NodeSubject};
use coracle_mesh::{PeerId, Role, TimeFloor};
use coracle_object::json_fields::{Fields, FieldsMut, text};
use coracle_records::console_device;
use coracle_records::join_token::JoinToken;
use coracle_records::node::KEY_ANNOTATION;
use coracle_snapshots::Amendments;
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

const SERVER_LABEL: &str = "/metadata/labels/node-role.kubernetes.io~1control-plane";

/// The nodes and tokens that the operator revokes.
#[derive(Debug, Clone, Default)]
pub struct Revocations {
    /// Names of nodes.
    pub stolen: Vec<String>,
    pub join_tokens: bool,
    pub authority: bool,
}

/// The holders of access to a snapshot's cluster.
#[derive(Debug, Default)]
pub struct SnapshotAccess {
    /// By name.
    pub nodes: BTreeMap<String, (Role, PeerId)>,
    /// By store key.
    pub tokens: BTreeMap<String, JoinToken>,
    /// The console devices. Every restore signs them out: any may have been revoked since, and a new link needs no visit.
    pub devices: Vec<String>,
    /// Whether the authority and the signing key for service account tokens are replaced.
    pub has_new_authority: bool,
    pub hub: HubSnapshot,
    pub(crate) generation: Generation,
    removed: RemovedNodes,
    /// Store keys of the Secrets with the cluster's keys.
    pub(crate) key_secrets: Vec<String>,
    /// Store keys of the objects to leave out.
    omitted: BTreeSet<String>,
    /// By store key: what replaces an object, such as a replicated volume whose copies may bring a newer record.
    amended: BTreeMap<String, Vec<u8>>,
}

impl SnapshotAccess {
    /// Takes note of one object of the snapshot.
    pub fn add(&mut self, key: &str, json: &[u8], stolen: &[String]) -> Result<(), anyhow::Error> {
        if self.hub.add(key, json) {
            return Ok(());
        }

        let unreadable = || format!("cannot read {key} in the snapshot");
        let object = || serde_json::from_slice::<Value>(json).with_context(unreadable);
        if let Some(generation) = config_map::from_snapshot(key, json) {
            self.generation = generation;
        } else if open_orders::deletes_data(key, json).with_context(unreadable)? {
            self.omitted.insert(key.to_owned());
        } else if let Some(record) = open_orders::cancel_maintenance(key, json) {
            self.amended.insert(key.to_owned(), record);
        } else if let Some(name) = key.strip_prefix("nodes/") {
            let node = object()?;
            let annotations = node.pointer("/metadata/annotations");
            let id = annotations.and_then(|all| all.get(KEY_ANNOTATION)?.as_str());
            // A Node object that was created by hand has no key.
            if let Some(id) = id.and_then(|id| u64::from_str_radix(id, 16).ok()) {
                let role = node
                    .pointer(SERVER_LABEL)
                    .map_or(Role::Agent, |_| Role::Server);
                self.nodes.insert(name.to_owned(), (role, PeerId(id)));
            }
        } else if key.starts_with("persistentvolumes/") {
            let mut volume = object()?;
            let record = volume.field(["metadata", "annotations", coracle_replication::ANNOTATION]);
            if let Ok(mut record) = coracle_replication::Record::parse(text(record, "")) {
                // The copies of that report may be gone, so no node may delete its own because of it.
                record.reported_version = 0;
                volume.set(
                    ["metadata", "annotations", coracle_replication::ANNOTATION],
                    serde_json::to_string(&record)?,
                );
                let nodes = record.copies.into_keys().collect::<Vec<_>>().join(",");
                volume.set(
                    ["metadata", "annotations", coracle_replication::RESTORED_FOR],
                    nodes,
                );
                self.amended
                    .insert(key.to_owned(), serde_json::to_vec(&volume)?);
            }
        } else if key.starts_with("pods/") && !stolen.is_empty() {
            // Their service account tokens end with them.
            let pod = object()?;
            if stolen
                .iter()
                .any(|name| name == text(&pod, "/spec/nodeName"))
            {
                self.omitted.insert(key.to_owned());
            }
        } else if let Some(name) = key.strip_prefix("secrets/kube-system/") {
            if [AUTHORITY.name, TOKEN_KEYS.name].contains(&name) {
                self.key_secrets.push(key.to_owned());
            } else if let Some(device) = name.strip_prefix(console_device::PREFIX)
                && text(&object()?, "/type") == console_device::SECRET_TYPE
            {
                self.devices.push(device.to_owned());
                self.omitted.insert(key.to_owned());
            } else if name == secret::NAME
                || text(&object()?, "/type") == coracle_records::join_token::TYPE
            {
                let found: Secret = serde_json::from_slice(json).with_context(unreadable)?;
                if name == secret::NAME {
                    self.removed = secret::read(&found);
                }
                self.tokens
                    .extend(JoinToken::read(&found).map(|token| (key.to_owned(), token)));
            }
        }
        Ok(())
    }

    /// Drops what is revoked, or already removed according to `data_dir`. Returns the changes for the restore.
    pub fn revoke<'a>(
        &mut self,
        revocations: &Revocations,
        data_dir: &'a Path,
    ) -> Result<Amendments<'a>, anyhow::Error> {
        let now = TimeFloor::new(0).best_known();
        let mut member = None;
        if (revocations.authority || !revocations.stolen.is_empty())
            && let Some(config) = ClusterConfig::read(data_dir)?
        {
            member = Some((
                config.node_name,
                NodeIdentity::open(&data_dir.join("identity"))?,
            ));
        }
        self.has_new_authority = revocations.authority;
        for name in &revocations.stolen {
            let &(role, key) = self.nodes.get(name).with_context(|| {
                let names: Vec<&str> = self.nodes.keys().map(String::as_str).collect();
                format!(
                    "the snapshot has no node {name}, only: {}. To keep out a witness, or a node that joined after the snapshot, use --new-authority",
                    names.join(", ")
                )
            })?;
            anyhow::ensure!(
                member.as_ref().is_none_or(|(_, own)| own.id() != key),
                "{name} is the node of {}; restore into an empty directory",
                data_dir.display()
            );
            self.has_new_authority |= role == Role::Server;
            self.omitted.insert(format!("nodes/{name}"));
            self.removed.merge(&RemovedNodes::from_iter([RemovedNode {
                removed_at: now,
                name: name.clone(),
                role,
                key,
                token_key: None,
            }]));
        }
        let known = super::read(data_dir)?;
        self.removed.merge(&known);
        let (removed, is_new) = (self.removed.clone(), self.has_new_authority);
        self.nodes
            .retain(|_, (_, key)| !is_new && !removed.contains(*key));
        // As in a running cluster, an agent loses only the token that it joined with.
        let revoked = self.tokens.extract_if(.., |_, token| {
            let is_known = |node: &RemovedNode| {
                revocations.stolen.contains(&node.name) && token.admitted.contains(&node.key.0)
            };
            is_new || revocations.join_tokens || removed.iter().any(is_known)
        });
        self.omitted.extend(revoked.map(|(key, _)| key));
        if is_new {
            self.omitted.extend(self.key_secrets.iter().cloned());
        }
        for (key, change) in self.hub.take_changes(is_new) {
            if let Some(json) = change {
                self.amended.insert(key, json);
            } else {
                self.omitted.insert(key);
            }
        }

        let prepare = move |pki: &Path| -> Result<(), anyhow::Error> {
            // The server reads this file before it listens, and the cluster's list only afterwards.
            if removed != known {
                private_file::write_mirrored(&data_dir.join(FILE), &removed)?;
            }
            if is_new {
                replace_keys(pki, member, now)?;
            }
            Ok(())
        };
        Ok(Amendments {
            omitted: std::mem::take(&mut self.omitted),
            replaced: std::mem::take(&mut self.amended),
            prepare: Some(Box::new(move |pki: &Path| {
                prepare(pki).map_err(|cause| format!("{cause:#}"))
            })),
            ..Amendments::default()
        })
    }
}

/// Creates a new authority and signing key in `pki`. `member`: the node that the data directory already belongs to,
/// which must stop trusting the old authority.
fn replace_keys(
    pki: &Path,
    member: Option<(String, NodeIdentity)>,
    now: u64,
) -> Result<(), anyhow::Error> {
    coracle_host::remove_dir_all(pki).with_context(|| pki.display().to_string())?;
    let authority = Authority::open(pki)?;
    TokenKeys::open(pki)?;
    if let Some((name, identity)) = member {
        let subject = NodeSubject { name, server: true };
        let certificate = authority.sign_request(&identity.request()?, &subject, now)?;
        identity.install(&certificate, &authority.trusted_pem())?;
    }
    Ok(())
}
