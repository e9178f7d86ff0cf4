//! A server's decision on join requests: checks the token and the node's name.

use super::removal::RemovedNodesList;
use super::{CLUSTER_CIDR, GENERATION, OVERLAY, POD_CIDR, SERVICE_CIDR, token_revocation};
use crate::network::pod_networks;
use crate::network::ranges::ClusterRanges;
use crate::pki::kubeconfig::API_NAMES;
use coracle_client::{Client, ClientError, ListParams};
use coracle_mesh::identity::time_floor::UnixSeconds;
use coracle_mesh::identity::{AUTHORITY_FILES, Authority, NodeSubject, collect_keys, pki_dir};
use coracle_mesh::join::{JoinAuthority, JoinClaim, JoinResponse, MemberAddresses};
use coracle_mesh::{Mesh, PeerId, Reason, Refusal, Role};
use coracle_network::overlay::Mode;
use coracle_object::names::check_subdomain;
use coracle_records::join_token::{JoinToken, NAMESPACE};
use coracle_records::node::KEY_ANNOTATION;
use futures::future::{BoxFuture, FutureExt};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Node, Secret};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Files in the authority's directory that all servers share.
pub const SHARED_KEYS: [&str; 5] = [
    AUTHORITY_FILES[0],
    AUTHORITY_FILES[1],
    AUTHORITY_FILES[2],
    AUTHORITY_FILES[3],
    "service-accounts.key",
];
/// Attempts to record a token's use despite concurrent joins.
const ATTEMPTS_MAX: usize = 8;
/// Time for a node that has joined to create its Node.
const REGISTRATION_TIME: Duration = Duration::from_secs(20);

/// Decides who may join.
pub struct JoinPolicy {
    /// Reads tokens and nodes, and records tokens' uses.
    pub client: Client,
    pub authority: Arc<Authority>,
    pub data_dir: PathBuf,
    pub mesh: Mesh,
    pub removals: RemovedNodesList,
    /// The servers to tell the new node about, including this one.
    pub servers: Arc<dyn Fn() -> Vec<MemberAddresses> + Send + Sync>,
    pub ranges: ClusterRanges,
    pub overlay: Mode,
    /// The names of nodes that have just joined, with their keys.
    pub reserved_names: Mutex<BTreeMap<String, (PeerId, Instant)>>,
    /// Held while a join records its pod network and its token's use. All joins change the same two objects, so a site's
    /// boards that start together would use up their attempts.
    pub recording: tokio::sync::Mutex<()>,
}

impl JoinAuthority for JoinPolicy {
    fn admit(&self, claim: JoinClaim) -> BoxFuture<'_, Result<JoinResponse, Refusal>> {
        self.decide(claim).boxed()
    }
}

impl JoinPolicy {
    /// The token's use is recorded last, so that a node rejected for its name can try again with the same token.
    async fn decide(&self, claim: JoinClaim) -> Result<JoinResponse, Refusal> {
        let role = claim.ask.role;
        self.check_token(&claim).await?;
        if self.removals.nodes().contains(claim.id) {
            let message = "this node was removed from the cluster; run `coracle reset` on it, then join with a new token";
            return Err(Refusal::new(Reason::Forbidden, message));
        }
        self.check_name(&claim.ask.name, claim.id, role).await?;
        self.reserve_name(&claim.ask.name, claim.id)?;
        let failed =
            |error: &dyn std::fmt::Display| Refusal::new(Reason::Failed, error.to_string());
        let subject = NodeSubject {
            name: claim.ask.name.clone(),
            server: role == Role::Server,
        };
        let now = self.mesh.time().for_signing();
        let (authority, request) = (&self.authority, &claim.ask.request);
        let signed = if role == Role::Witness {
            authority.sign_witness(request, &subject.name, now)
        } else {
            authority.sign_request(request, &subject, now)
        };
        let certificate_pem =
            signed.map_err(|error| Refusal::new(Reason::Malformed, error.to_string()))?;
        let generation =
            serde_json::to_string(self.mesh.generation()).map_err(|error| failed(&error))?;
        let mut settings = BTreeMap::from([(GENERATION.to_owned(), generation)]);

        let _recording = self.recording.lock().await;
        if role != Role::Witness {
            let name = &claim.ask.name;
            let ranges = pod_networks::assign(&self.client, self.ranges.pods, name, None).await;
            let ranges = ranges.map_err(|error| failed(&error))?;
            settings.insert(POD_CIDR.to_owned(), ranges.node.to_string());
            settings.insert(CLUSTER_CIDR.to_owned(), ranges.cluster.to_string());
            settings.insert(SERVICE_CIDR.to_owned(), self.ranges.services.to_string());
            settings.insert(OVERLAY.to_owned(), self.overlay.to_string());
        }
        let keys = match role {
            Role::Server => collect_keys(&pki_dir(&self.data_dir), &SHARED_KEYS)
                .map_err(|error| failed(&error))?,
            Role::Agent | Role::Witness => BTreeMap::new(),
        };
        self.use_token(&claim).await?;
        tracing::info!(node = claim.ask.name, %role, source = %claim.source, "a node joins");
        Ok(JoinResponse {
            certificate_pem,
            trusted_pem: self.authority.trusted_pem(),
            members: (self.servers)(),
            keys,
            time: self.mesh.time().best_known(),
            settings,
        })
    }

    /// Checks the token. Returns the Secret to store with this use recorded, or `None` if this node has already used
    /// the token.
    async fn check_token(&self, claim: &JoinClaim) -> Result<Option<Secret>, Refusal> {
        let name = JoinToken::secret_name(&claim.ask.token_id);
        let role = claim.ask.role.to_string();
        // Without a valid proof, do not reveal whether the token exists.
        let unknown = || {
            let message = "the token is invalid: revoked, expired or incomplete; create a new one with `coracle token create`";
            Refusal::new(Reason::Forbidden, message)
        };
        if token_revocation::is_requested(&self.data_dir).unwrap_or(true) {
            let message = "the join tokens from before the recovery are being revoked; try again";
            return Err(Refusal::new(Reason::Busy, message));
        }
        let secret: Secret = match self.client.get(Some(NAMESPACE), &name).await {
            Ok(secret) => secret,
            Err(error) if error.is_not_found() => return Err(unknown()),
            Err(error) => return Err(busy(&error)),
        };
        let mut token = JoinToken::read(&secret).ok_or_else(unknown)?;
        let stored = coracle_records::join_token::proof::StoredSecret(token.verifier);
        if !claim.proves(&stored) {
            return Err(unknown());
        }
        if claim.ask.role == Role::Server
            && let Some(lower) = self.lower_role_among(&token.admitted).await?
        {
            token.limit_to(&lower.to_string());
        }
        match token.admit(claim.id.0, &role, self.now()) {
            Ok(true) => Ok(Some(token.write(secret.metadata.resource_version))),
            Ok(false) => Ok(None),
            Err(refusal) => Err(Refusal::new(Reason::Forbidden, refusal.to_string())),
        }
    }

    /// The role of an agent or a witness among these nodes. A token that they have used with 0.4.0 does not record it.
    async fn lower_role_among(&self, admitted: &[u64]) -> Result<Option<Role>, Refusal> {
        if admitted.is_empty() {
            return Ok(None);
        }
        let members = (self.servers)();
        if members
            .iter()
            .any(|member| !member.server && admitted.contains(&member.id.0))
        {
            return Ok(Some(Role::Witness));
        }

        let agents = ListParams {
            label_selector: Some("!node-role.kubernetes.io/control-plane".to_owned()),
            ..ListParams::default()
        };
        let listed = self.client.list::<Node>(None, &agents).await;
        let (agents, _) = listed.map_err(|error| busy(&error))?;
        let mut keys = agents.iter().filter_map(|agent| {
            let key = agent.metadata.annotations.as_ref()?.get(KEY_ANNOTATION)?;
            u64::from_str_radix(key, 16).ok()
        });
        Ok(keys
            .any(|key| admitted.contains(&key))
            .then_some(Role::Agent))
    }

    /// Records the token's use.
    async fn use_token(&self, claim: &JoinClaim) -> Result<(), Refusal> {
        let name = JoinToken::secret_name(&claim.ask.token_id);
        for _ in 0..ATTEMPTS_MAX {
            let Some(used) = self.check_token(claim).await? else {
                return Ok(());
            };
            match self.client.replace(Some(NAMESPACE), &name, &used).await {
                Ok(_) => return Ok(()),
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                Err(error) => return Err(busy(&error)),
            }
        }
        Err(Refusal::new(
            Reason::Busy,
            "other nodes are joining with the same token; try again",
        ))
    }

    /// The latest time that any server knows, so that all judge a token alike. New tokens count from it too.
    fn now(&self) -> Timestamp {
        end_of_second(self.mesh.time().for_signing())
    }

    /// Checks that the name is free. A name belongs to the first key that used it until its Node object is deleted.
    async fn check_name(&self, name: &str, newcomer: PeerId, role: Role) -> Result<(), Refusal> {
        if let Err(why) = check_subdomain(name) {
            let message =
                format!("{name:?} is not a valid node name ({why}); choose one with --node-name");
            return Err(Refusal::new(Reason::Malformed, message));
        }
        if let Some(words) = taken_by_api(name) {
            return Err(Refusal::new(Reason::Forbidden, words));
        }
        if let Some(words) = taken_by_member(name, newcomer, role, &(self.servers)()) {
            return Err(Refusal::new(Reason::Forbidden, words));
        }
        let node: Node = match self.client.get(None, name).await {
            Ok(node) => node,
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(busy(&error)),
        };
        let key = node
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(KEY_ANNOTATION));
        if key.is_some_and(|key| *key == format!("{:016x}", newcomer.0)) {
            return Ok(());
        }
        Err(name_is_taken(name))
    }

    /// Keeps two boards that join at once apart, although neither has a Node yet.
    fn reserve_name(&self, name: &str, newcomer: PeerId) -> Result<(), Refusal> {
        let removed = self.removals.nodes();
        let mut reserved = self.reserved_names.lock();
        reserved.retain(|_, (key, since)| {
            since.elapsed() < REGISTRATION_TIME && !removed.contains(*key)
        });

        let (owner, _) = reserved
            .entry(name.to_owned())
            .or_insert((newcomer, Instant::now()));
        if *owner != newcomer {
            return Err(name_is_taken(name));
        }
        Ok(())
    }
}

/// Servers share their time in whole seconds, but a token expires within one. Rounding down would accept it for too long.
fn end_of_second(second: UnixSeconds) -> Timestamp {
    Timestamp::new(second as i64, 999_999_999).unwrap_or(Timestamp::MAX)
}

fn name_is_taken(name: &str) -> Refusal {
    let words = format!(
        "node {name} already exists; choose another name with --node-name, or, if that node is gone for good or was reset, first run `coracle node remove {name}` on a server"
    );
    Refusal::new(Reason::Forbidden, words)
}

/// Refuses names of the API server: its addresses and DNS names.
fn taken_by_api(name: &str) -> Option<String> {
    let is_reserved = name.parse::<IpAddr>().is_ok() || API_NAMES.contains(&name);
    is_reserved.then(|| {
        format!("{name} is a name of the cluster's API server; choose another one with --node-name")
    })
}

/// A witness has no Node object to reserve its name, so check the members too.
fn taken_by_member(
    name: &str,
    newcomer: PeerId,
    role: Role,
    members: &[MemberAddresses],
) -> Option<String> {
    let is_taken = members.iter().any(|member| {
        member.name == name && member.id != newcomer && (role == Role::Witness || !member.server)
    });
    is_taken.then(|| {
        format!(
            "member {name} already exists; choose another name with --node-name, or, if that member is gone for good or was reset, first run `coracle node remove {name}` on a server"
        )
    })
}

fn busy(error: &ClientError) -> Refusal {
    Refusal::new(
        Reason::Busy,
        format!("cannot read the cluster's state ({error}); try again"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_refused_in_the_second_in_which_it_expires() {
        let token = JoinToken {
            id: "abc123".to_owned(),
            verifier: [0; 32],
            role: "server".to_owned(),
            expires: Some(Timestamp::from_millisecond(7_043).unwrap()),
            uses_max: None,
            admitted: Vec::new(),
            description: String::new(),
        };
        let admits = |second| token.clone().admit(1, "server", end_of_second(second));

        assert_eq!(admits(6), Ok(true));
        assert!(admits(7).is_err());
    }

    #[test]
    fn no_node_is_called_as_the_api_is() {
        for name in ["localhost", "kubernetes.default.svc", "192.0.2.1"] {
            assert!(taken_by_api(name).is_some(), "{name}");
        }
        for name in ["board", "kubernetes-1", "192.0.2.1.example", "local"] {
            assert_eq!(taken_by_api(name), None);
        }
    }

    #[test]
    fn a_witness_keeps_its_name_and_takes_nobodys() {
        let member = |id, name: &str, server| MemberAddresses {
            id: PeerId(id),
            name: name.to_owned(),
            server,
            addresses: Vec::new(),
        };
        let members = [member(1, "boat", true), member(9, "router", false)];
        for (name, newcomer, role, expected) in [
            ("router", 5, Role::Witness, true),
            ("router", 5, Role::Server, true),
            ("router", 5, Role::Agent, true),
            // The first answer was lost, so it asks again.
            ("router", 9, Role::Witness, false),
            ("boat", 5, Role::Witness, true),
            // A server's name is reserved by its Node object.
            ("boat", 5, Role::Server, false),
            ("barn", 5, Role::Witness, false),
        ] {
            let message = taken_by_member(name, PeerId(newcomer), role, &members);
            assert_eq!(message.is_some(), expected, "{name} {newcomer} {role}");
        }
    }
}
