//! A server as a member of the raft group that replicates the store.

use super::ClusterMembership;
use super::member_record::MemberRecord;
use crate::transport::raft::{MeshRaftTransport, RaftHandler};
use crate::{Node, NodeConfig};
use coracle_mesh::join::MemberAddresses;
use coracle_mesh::{Mesh, PeerId, Service};
use coracle_raft::{LocalMember, Member, MembershipControl, Raft, Status};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Time for a new server to be added, and for each step of its catch-up. The longest is to install the snapshot.
const JOIN_TIMEOUT: Duration = Duration::from_mins(5);

const REJOIN_ADVICE_INTERVAL: Duration = Duration::from_secs(30);

impl Node {
    /// Opens the store. A new server waits until it has caught up with the cluster.
    pub(crate) async fn open_raft(
        &self,
        config: &NodeConfig,
        membership: &ClusterMembership,
    ) -> Result<Raft, anyhow::Error> {
        let me = LocalMember {
            number: membership.mesh.id().0,
            member: Member {
                name: config.node_name.clone(),
                addresses: membership.mesh.addresses(),
                ..Member::default()
            },
        };
        let peers = Arc::new(MeshRaftTransport::new(membership));
        let dir = config.data_dir.join("store");
        crate::migration::convert_databases(&config.data_dir).await?;
        let raft = Raft::open(&dir, &config.profile.store, me, peers).await?;
        raft.replace_voters_after(config.replace_voters_after);
        add_witnesses(&raft.status(), &membership.mesh);
        membership
            .mesh
            .serve(Service::Raft, Arc::new(RaftHandler(raft.message_handler())));
        // A failed store is not closed, because it may never finish a flush.
        // A server that has just followed a new generation may learn only now that it was removed.
        let retiring = async {
            membership.mesh.removed().await;
            raft.control().retire().await;
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            rejoined = await_rejoin(&raft, &dir) => rejoined?,
            () = retiring => {}
        }
        // A joined server is a member by its own store; one that has not joined yet must not create a new cluster.
        let is_member = raft
            .status()
            .members
            .iter()
            .any(|member| member.number == raft.status().number);
        let ready = if membership.cluster_config.contacts.is_empty() || is_member {
            raft.create_cluster().await.map_err(anyhow::Error::from)
        } else {
            let servers = membership
                .cluster_config
                .contacts
                .iter()
                .filter(|contact| contact.server);
            let numbers: Vec<u64> = servers.map(|contact| contact.id.0).collect();
            raft.join(&numbers, JOIN_TIMEOUT)
                .await
                .map_err(anyhow::Error::from)
        };
        match ready {
            Ok(()) => {
                record_members(&raft.status(), &config.data_dir).await;
                Ok(raft)
            }
            Err(error) => {
                raft.close().await;
                Err(error.context("this server cannot become a member of its cluster"))
            }
        }
    }
}

/// Waits until a member that has lost data has it again. There is no timeout: a slow link may need long, and only the other
/// servers can help. Returns an error if the store fails meanwhile, because nothing else watches it yet.
pub(crate) async fn await_rejoin(raft: &Raft, store: &Path) -> Result<(), anyhow::Error> {
    tokio::select! {
        biased;
        () = advise_until_rejoined(raft, store) => Ok(()),
        why = store_failure(raft) => anyhow::bail!(
            "{}: the store failed while it got its data from the other servers: {why}; the next start tries again",
            store.display()
        ),
    }
}

/// Waits until the store works again only after a restart, and returns why.
pub(crate) async fn store_failure(raft: &Raft) -> String {
    let (control, store) = (raft.control(), raft.scrub());
    loop {
        if let Some(why) = store.failure() {
            return why;
        }
        control.changed().await;
    }
}

async fn advise_until_rejoined(raft: &Raft, store: &Path) {
    while tokio::time::timeout(REJOIN_ADVICE_INTERVAL, raft.rejoined())
        .await
        .is_err()
    {
        tracing::warn!(
            "{}: this member has lost data, and still waits for it. That needs a majority of the voters without this one. If they are lost for good, run `coracle recover` on the server with the best data, or use `coracle snapshot restore --force FILE`",
            store.display()
        );
    }
}

/// Returns whether the record is up to date.
async fn record_members(status: &Status, data_dir: &Path) -> bool {
    let (record, data_dir) = (MemberRecord::of(status), data_dir.to_owned());
    let written = tokio::task::spawn_blocking(move || record.write(&data_dir)).await;
    matches!(written, Ok(Ok(())))
}

/// The members and their addresses, for joining nodes.
pub(crate) fn member_addresses(control: &MembershipControl, mesh: &Mesh) -> Vec<MemberAddresses> {
    let found: BTreeMap<PeerId, Vec<SocketAddr>> = mesh
        .book()
        .into_iter()
        .map(|entry| (entry.id, entry.addresses))
        .collect();
    let members = control.status().members.into_iter();
    members
        .map(|member| {
            let id = PeerId(member.number);
            // Observed addresses come before the ones announced at the join.
            let own = (id == mesh.id()).then(|| mesh.addresses());
            let mut addresses = own.or_else(|| found.get(&id).cloned()).unwrap_or_default();
            for address in member.member.addresses {
                if !addresses.contains(&address) {
                    addresses.push(address);
                }
            }
            MemberAddresses {
                id,
                name: member.member.name,
                server: !member.member.witness,
                addresses,
            }
        })
        .collect()
}

fn add_witnesses(status: &Status, mesh: &Mesh) {
    let members = status.members.iter();
    let witnesses = members.filter(|member| member.member.witness);
    mesh.add_witnesses(witnesses.map(|member| PeerId(member.number)));
}

/// Keeps the mesh connected to all members, and their record up to date, until this member is removed.
pub(crate) async fn follow_members(
    control: MembershipControl,
    mesh: Mesh,
    data_dir: PathBuf,
    stop: CancellationToken,
) {
    let (mut met, mut recorded) = (BTreeMap::new(), MemberRecord::default());
    loop {
        let mut status = control.status();
        let record = MemberRecord::of(&status);
        if record != recorded && !status.rejoining && record_members(&status, &data_dir).await {
            recorded = record;
            // The members may have changed during the write.
            status = control.status();
        }

        add_witnesses(&status, &mesh);
        let members = status.members.into_iter();
        let now: BTreeMap<PeerId, Vec<SocketAddr>> = members
            .map(|member| (PeerId(member.number), member.member.addresses))
            .collect();
        if now != met {
            mesh.set_members(now.keys().copied());
            for (id, addresses) in &now {
                mesh.add_peer(*id, addresses.clone());
            }
            for gone in met.keys().filter(|id| !now.contains_key(id)) {
                mesh.remove_peer(*gone);
            }
            met = now;
        }
        tokio::select! {
            () = control.changed() => {}
            () = mesh.removed() => return control.retire().await,
            () = stop.cancelled() => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[tokio::test]
    async fn the_wait_for_a_rejoin_ends_when_the_store_fails() {
        let dir = tempfile::tempdir().unwrap();
        let store = dir.path();
        let profile = coracle_profile::named("generic-aarch64").unwrap().store;
        let raft = Raft::open_single_node(store, &profile).await.unwrap();
        let me = LocalMember {
            number: raft.status().number,
            member: Member::default(),
        };
        raft.close().await;
        fs::write(store.join("rejoin"), "").unwrap();
        let peers = Arc::new(coracle_raft::SingleNode);
        let raft = Raft::open(store, &profile, me, peers).await.unwrap();

        let mut waiting = std::pin::pin!(await_rejoin(&raft, store));
        assert!(futures::FutureExt::now_or_never(&mut waiting).is_none());
        coracle_host::remove_dir_all(store.join("log")).unwrap();
        let damage = raft.scrub().verify_files(false, &|_| {}).unwrap_err();

        let ended = tokio::time::timeout(Duration::from_mins(1), waiting).await;
        let error = ended.expect("it still waits").unwrap_err().to_string();
        assert!(error.contains(&damage.0), "{error}");
    }
}
