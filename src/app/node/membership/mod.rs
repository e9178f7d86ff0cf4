//! This node's cluster membership: created, joined, or restored after a restart. Starts the mesh.

pub(crate) mod absent_nodes;
pub(crate) mod cluster_config;
pub mod cluster_seed;
pub mod inquiry;
pub(crate) mod join_policy;
pub(crate) mod lost_identity;
pub(crate) mod member_record;
pub(crate) mod members;
pub(crate) mod raft_member;
pub(crate) mod removal;
pub(crate) mod server_discovery;
pub(crate) mod server_name;
pub(crate) mod token_revocation;

use super::data_dir::{self, host_record};
use super::generation::{self, GenerationRecord, transition};
use super::network::pod_networks::check_agent_network;
use super::network::ranges::ClusterRanges;
use super::pki::{self, time_reset};
use anyhow::Context;
use cluster_config::ClusterConfig;
use coracle_api::server::bootstrap::SERVICE_NETWORK;
use coracle_host::{DirectoryLock, lock_directory};
use coracle_mesh::identity::{
    Authority, NodeIdentity, NodeSubject, install_keys, pki_dir, write_private,
};
use coracle_mesh::join::{JoinConfig, JoinError, JoinRequest, join};
use coracle_mesh::rpc::Router;
use coracle_mesh::{
    BookEntry, Config, Limits, Mesh, MeshIdentity, PeerId, Reason, Role, Service, TimeFloor,
};
use coracle_network::PodCidr;
use coracle_network::host_network::HostNetwork;
use coracle_network::overlay::Mode;
use coracle_profile::StoreProfile;
use coracle_records::join_token::text::Token;
use coracle_tls::certificate::{certificates, fingerprint};
use member_record::MemberRecord;
use removal::RemovedNodesList;
use server_name::ServerName;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The cluster to join, and how.
#[derive(Debug, Clone)]
pub struct JoinPlan {
    /// Servers, in the order to try them.
    pub servers: Vec<ServerName>,
    /// Not needed by members, which only use the addresses to find their servers.
    pub token: Option<Token>,
    pub role: Role,
}

/// The configuration of a node's membership.
#[derive(Debug, Clone)]
pub struct MembershipConfig {
    pub data_dir: PathBuf,
    pub node_name: String,
    /// A new node joins under this name if the cluster refuses the other.
    pub fallback_name: Option<String>,
    pub pod_cidr: Option<PodCidr>,
    /// The overlay's mode for packets between nodes; `None`: as the cluster has it.
    pub overlay: Option<Mode>,
    /// The UDP address of the mesh.
    pub mesh_listen: SocketAddr,
    /// Addresses announced to peers.
    pub mesh_addresses: Vec<SocketAddr>,
    /// `None`: the node runs no pods, so the host's networks do not matter.
    pub host: Option<HostNetwork>,
    pub limits: Limits,
    pub store_profile: StoreProfile,
    /// The cluster to join, or the current addresses of this cluster's servers; `None`: create a cluster or continue in
    /// the present one.
    pub join: Option<JoinPlan>,
    /// The file with the seed of the cluster to create.
    pub seed: Option<PathBuf>,
}

/// The setting with a joining node's pod network.
pub const POD_CIDR: &str = "pod-cidr";
/// The setting with the cluster's pod network.
pub const CLUSTER_CIDR: &str = "cluster-cidr";
/// The setting with the Services' network.
pub const SERVICE_CIDR: &str = "service-cidr";
/// The setting with the cluster's generation, as JSON.
pub const GENERATION: &str = "generation";
/// The setting with the overlay's mode.
pub const OVERLAY: &str = "overlay";

/// Largest message on the mesh: raft's.
const MESSAGE_BYTES_MAX: usize = coracle_raft::MESSAGE_BYTES_MAX;

/// A node's identity, configuration and running mesh.
pub struct ClusterMembership {
    pub cluster_config: ClusterConfig,
    pub identity: NodeIdentity,
    pub mesh: Mesh,
    /// Removed nodes, which the mesh rejects.
    pub removals: RemovedNodesList,
    /// Servers only.
    pub authority: Option<Arc<Authority>>,
    /// The members outside the store; `None`: this node has never been one.
    pub members: Option<MemberRecord>,
    /// Whether the node was given a token that does not match its cluster.
    pub has_foreign_token: bool,
    /// Keep it while the node runs: commands tell by it whether they may touch the files.
    pub lock: Arc<DirectoryLock>,
}

impl ClusterMembership {
    /// Restores the membership. A new node joins the cluster in `config.join`, or creates its own.
    pub async fn restore_or_join(
        config: &MembershipConfig,
    ) -> Result<ClusterMembership, anyhow::Error> {
        let data_dir = &config.data_dir;
        let lock = lock_directory(data_dir)?;
        data_dir::format::raise(data_dir, data_dir::format::PREVIOUS_FORMAT)?;
        Box::pin(generation::resume(data_dir, &config.store_profile)).await?;
        let has_token = config
            .join
            .as_ref()
            .is_some_and(|plan| plan.token.is_some());
        let mut stored = match ClusterConfig::read(data_dir)? {
            Some(stored) if lost_identity::is_kept(data_dir, &stored, has_token)? => Some(stored),
            _ => None,
        };
        if stored.is_none() && config.join.is_none() {
            lost_identity::check_may_create(data_dir)?;
        }
        let identity = NodeIdentity::open(&data_dir.join("identity"))?;
        if let Some(stored) = &mut stored {
            let moving = transition::finish(data_dir, stored, identity.id(), &config.store_profile);
            Box::pin(moving).await?;
        }

        let has_run = stored
            .as_ref()
            .filter(|_| data_dir.join(host_record::FILE).exists());
        let members = MemberRecord::read(data_dir)
            .or_else(|| Some(crate::migration::guess_members(has_run?, identity.id())));
        let has_run = has_run.is_some();
        let time = TimeFloor::new(read_time(data_dir));
        let mut has_foreign_token = false;
        let cluster_config = match (stored, &config.join) {
            (Some(stored), None) => stored,
            (Some(stored), Some(plan)) => {
                has_foreign_token =
                    !check_same_cluster(plan, &identity, has_run || !stored.contacts.is_empty())?;
                stored
            }
            (None, Some(plan)) => join_cluster(config, plan, &identity, &time).await?,
            (None, None) => create_cluster(config, &identity, &time)?,
        };
        if let (Some(seed), Some((_, trusted))) = (&config.seed, identity.credential()?) {
            cluster_seed::remove(seed, &trusted);
        }
        let is_fallback = Some(&cluster_config.node_name) == config.fallback_name.as_ref();
        if cluster_config.node_name != config.node_name && !is_fallback {
            anyhow::bail!(
                "this node is a member named {}, and its name cannot change to {}; start it with --node-name {}, or run `coracle reset` to make it a new node",
                cluster_config.node_name,
                config.node_name,
                cluster_config.node_name
            );
        }
        if let Some(requested) = config
            .overlay
            .filter(|asked| *asked != cluster_config.overlay)
        {
            anyhow::bail!(
                "this cluster uses the overlay {}, which cannot be changed to {requested}; start this node without --overlay",
                cluster_config.overlay
            );
        }
        data_dir::leave_mark(data_dir);
        let mesh = start_mesh(config, &identity, time)?;
        if let Some(members) = &members {
            mesh.set_members(members.addresses.keys().copied().map(PeerId));
        }
        if coracle_raft::is_retired(&data_dir.join("store"))? {
            mesh.set_removed();
        }

        let witnesses = cluster_config
            .contacts
            .iter()
            .filter(|contact| !contact.server);
        mesh.add_witnesses(witnesses.map(|witness| witness.id));
        let removals = RemovedNodesList::open(mesh.clone(), data_dir)?;
        // Register this before anything can talk to other nodes, so that removed nodes are known in time.
        let heeding = removal::accept_list(Router::new(), removals.clone());
        mesh.serve(
            Service::Identity,
            Arc::new(time_reset::accept(heeding, mesh.clone())),
        );
        // An agent does not need witnesses.
        let agent = cluster_config.role == Role::Agent;
        for contact in cluster_config
            .contacts
            .iter()
            .filter(|contact| contact.server || !agent)
        {
            mesh.add_peer(contact.id, contact.addresses.clone());
        }
        for (id, addresses) in members.iter().flat_map(|members| &members.addresses) {
            mesh.add_peer(PeerId(*id), addresses.clone());
        }
        if let Some(plan) = &config.join {
            let servers = cluster_config
                .contacts
                .iter()
                .filter(|contact| contact.server);
            let servers = servers.map(|contact| contact.id).collect();
            mesh.spawn(server_name::follow(
                plan.servers.clone(),
                servers,
                mesh.clone(),
            ));
        }
        let mut authority = None;
        if cluster_config.role == Role::Server {
            if !mesh.generation().is_original() {
                // The restored store does not name the nodes that joined after its snapshot.
                for peer in mesh.book() {
                    mesh.dial_once(peer.id);
                }
            }

            let known = members
                .iter()
                .flat_map(|members| members.voters.iter().chain(members.addresses.keys()));
            let others: BTreeSet<PeerId> = known
                .map(|id| PeerId(*id))
                .filter(|id| *id != mesh.id())
                .collect();
            let opened = pki::open_authority(&pki_dir(data_dir), has_run, &mesh, &others).await;
            authority = Some(Arc::new(opened?));
        }
        Ok(ClusterMembership {
            cluster_config,
            identity,
            mesh,
            removals,
            authority,
            members,
            has_foreign_token,
            lock: Arc::new(lock),
        })
    }
}

/// A member stays in its cluster. Warns if the token is for another one, and refuses if the own cluster was never used.
/// Returns false after the warning.
fn check_same_cluster(
    plan: &JoinPlan,
    identity: &NodeIdentity,
    was_used: bool,
) -> Result<bool, anyhow::Error> {
    let (Some(token), Some((_, trusted))) = (&plan.token, identity.credential()?) else {
        return Ok(true);
    };
    let trusted = certificates(&trusted).unwrap_or_default();
    let is_own = |certificate| fingerprint(certificate) == Some(token.fingerprint);
    if !trusted.iter().any(is_own) {
        anyhow::ensure!(
            was_used,
            "an earlier start that failed has created a cluster of its own here, and the token is for another one; run `coracle reset`, then join again"
        );
        tracing::warn!(
            "this node stays in its cluster; the token is for another cluster, or older than this cluster's current authority. To move \
             the node, make it a new one with `coracle reset` first"
        );
        return Ok(false);
    }
    Ok(true)
}

/// Creates a cluster with this node. A store that has no members yet is kept.
fn create_cluster(
    config: &MembershipConfig,
    identity: &NodeIdentity,
    time: &TimeFloor,
) -> Result<ClusterConfig, anyhow::Error> {
    let pki = pki_dir(&config.data_dir);
    if let Some(seed) = &config.seed {
        cluster_seed::install(seed, &config.data_dir, &pki)?;
    }
    let authority = Authority::open(&pki)?;
    let subject = NodeSubject {
        name: config.node_name.clone(),
        server: true,
    };
    let certificate = authority.sign_request(&identity.request()?, &subject, time.best_known())?;
    identity.install(&certificate, &authority.trusted_pem())?;
    let cluster_config = ClusterConfig {
        role: Role::Server,
        node_name: config.node_name.clone(),
        pod_cidr: config.pod_cidr,
        cluster_cidr: None,
        service_cidr: None,
        overlay: config.overlay.unwrap_or_default(),
        contacts: Vec::new(),
    };
    cluster_config.write(&config.data_dir)?;
    Ok(cluster_config)
}

async fn join_cluster(
    config: &MembershipConfig,
    plan: &JoinPlan,
    identity: &NodeIdentity,
    time: &TimeFloor,
) -> Result<ClusterConfig, anyhow::Error> {
    let token = plan.token.clone().context(
        "this node needs a token to join the cluster; create one with `coracle token create` on a server",
    )?;
    let servers = server_name::resolve_all(&plan.servers).await?;
    let request = identity.request()?;
    let join_as = |name: &str| {
        join(JoinConfig {
            token: token.clone(),
            servers: servers.clone(),
            ask: JoinRequest {
                token_id: token.id().to_owned(),
                role: plan.role,
                name: name.to_owned(),
                request: request.clone(),
                addresses: config.mesh_addresses.clone(),
            },
            time: time.clone(),
        })
    };

    let mut node_name = &config.node_name;
    let welcome = match (join_as(node_name).await, &config.fallback_name) {
        // If the cause is not the name, the second refusal is the same.
        (Err(JoinError::Refused { refusal, .. }), Some(fallback))
            if refusal.reason == Reason::Forbidden =>
        {
            node_name = fallback;
            join_as(fallback).await?
        }
        (joined, _) => joined?,
    };
    let cluster_cidr = read_network(&welcome.settings, CLUSTER_CIDR)?;
    let service_cidr = read_network(&welcome.settings, SERVICE_CIDR)?;
    if let (Some(pods), Some(host)) = (cluster_cidr, &config.host) {
        let ranges = ClusterRanges {
            pods,
            services: service_cidr.unwrap_or(SERVICE_NETWORK.into()),
        };
        if let (Role::Agent, Some(own)) = (plan.role, config.pod_cidr) {
            check_agent_network(ranges, own).map_err(|why| {
                anyhow::anyhow!("cannot join with this --pod-cidr: {why}; leave the option out, and the cluster assigns a network")
            })?;
        }
        if let Some(collision) = ranges
            .collision(host)
            .filter(|collision| collision.cuts_off)
        {
            anyhow::bail!(
                "cannot join: {}, so this board would become unreachable; give that network other addresses, or create the cluster with another {}",
                collision.description,
                collision.option
            );
        }
    }
    identity.install(&welcome.certificate_pem, &welcome.trusted_pem)?;
    if plan.role == Role::Server {
        install_keys(&pki_dir(&config.data_dir), &welcome.keys)?;
    }
    let overlay = match welcome.settings.get(OVERLAY) {
        Some(text) => text.parse().map_err(anyhow::Error::msg)?,
        // A witness has no pods, and is told nothing about their network.
        None if plan.role == Role::Witness => Mode::default(),
        None => anyhow::bail!("the cluster has named no overlay"),
    };
    let assigned: Option<PodCidr> = read_network(&welcome.settings, POD_CIDR)?;
    let cluster_config = ClusterConfig {
        role: plan.role,
        node_name: node_name.clone(),
        pod_cidr: config.pod_cidr.or(assigned),
        cluster_cidr,
        service_cidr,
        overlay,
        contacts: welcome.members,
    };
    let generation = welcome
        .settings
        .get(GENERATION)
        .map(|json| serde_json::from_str(json));
    let generation = generation
        .transpose()
        .context("invalid generation received from the cluster")?;
    GenerationRecord::set(&config.data_dir, generation.unwrap_or_default())?;

    // Write this last: an interrupted node joins again, with the same key.
    cluster_config.write(&config.data_dir)?;
    tracing::info!(role = %plan.role, "joined the cluster");
    Ok(cluster_config)
}

/// Reads a network from the settings for joining nodes.
fn read_network<Cidr>(
    settings: &BTreeMap<String, String>,
    key: &str,
) -> Result<Option<Cidr>, anyhow::Error>
where
    Cidr: FromStr<Err: std::error::Error + Send + Sync + 'static>,
{
    let text = settings.get(key);
    text.map(|text| text.parse())
        .transpose()
        .with_context(|| format!("invalid {key} received from the cluster"))
}

fn start_mesh(
    config: &MembershipConfig,
    identity: &NodeIdentity,
    time: TimeFloor,
) -> Result<Mesh, anyhow::Error> {
    let mut mesh = mesh_config(&config.data_dir, config.mesh_listen, identity, time)?;
    mesh.limits = config.limits.clone();
    mesh.limits.message_bytes_max = MESSAGE_BYTES_MAX;
    mesh.advertise.clone_from(&config.mesh_addresses);
    Ok(Mesh::start(mesh)?)
}

/// The mesh's settings that are stored in the data directory.
fn mesh_config(
    data_dir: &Path,
    listen: SocketAddr,
    identity: &NodeIdentity,
    time: TimeFloor,
) -> Result<Config, anyhow::Error> {
    let (credential, trusted_pem) = identity.credential()?.with_context(|| {
        format!(
            "{}: the node's certificate is missing",
            data_dir.join("identity").display()
        )
    })?;
    let identity = MeshIdentity {
        credential,
        trusted_pem,
    };
    let mut mesh = Config::new(identity, listen, time);
    mesh.book = read_book(data_dir);
    mesh.generation = GenerationRecord::read(data_dir)?.current;
    mesh.banned = removal::read_banned(data_dir)?;
    Ok(mesh)
}

pub const ADDRESS_BOOK_FILE: &str = "peers.json";
pub const TIME_FILE: &str = "time";

/// The persisted address book. If it is damaged, finding peers only takes longer.
fn read_book(data_dir: &Path) -> Vec<BookEntry> {
    let text = std::fs::read(data_dir.join(ADDRESS_BOOK_FILE)).unwrap_or_default();
    serde_json::from_slice(&text).unwrap_or_default()
}

fn read_time(data_dir: &Path) -> u64 {
    let text = std::fs::read_to_string(data_dir.join(TIME_FILE)).unwrap_or_default();
    text.trim().parse().unwrap_or_default()
}

/// Persists the address book when it changes, and the time floor about once a day.
pub async fn persist_mesh_state(mesh: Mesh, data_dir: PathBuf, stop: CancellationToken) {
    let mut changes = mesh.book_changes();
    let mut recorded = read_time(&data_dir);
    loop {
        let write = tokio::select! {
            () = stop.cancelled() => return,
            changed = changes.changed() => {
                if changed.is_err() {
                    return;
                }
                let text = serde_json::to_vec(&mesh.book()).unwrap_or_default();
                (ADDRESS_BOOK_FILE, text)
            }
            now = mesh.time().watch(recorded) => {
                recorded = now;
                (TIME_FILE, now.to_string().into_bytes())
            }
        };
        let (name, text) = write;
        let path = data_dir.join(name);
        let written = tokio::task::spawn_blocking(move || write_private(&path, &text)).await;
        if let Ok(Err(error)) = written {
            tracing::warn!("cannot save the mesh's address book and time: {error}");
        }
    }
}
