//! Joining with valid and invalid tokens.

use super::cluster::{Cluster, localhost, say, within_timeout};
use crate::identity::role::Role;
use crate::identity::time_floor::{EPOCH_SECONDS, TimeFloor};
use crate::identity::{NodeIdentity, NodeSubject};
use crate::join::{
    JoinAuthority, JoinClaim, JoinConfig, JoinError, JoinRequest, JoinResponse, MemberAddresses,
    join,
};
use crate::{Config, Mesh, MeshIdentity, Reason, Refusal};
use coracle_records::join_token::proof::StoredSecret;
use coracle_records::join_token::text::Token;
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// A join authority with tokens in memory.
struct MemoryAuthority {
    cluster: Arc<Cluster>,
    /// Remaining uses of each token; `None`: expired.
    tokens: Mutex<BTreeMap<String, (StoredSecret, Option<u32>)>>,
    members: Vec<MemberAddresses>,
}

impl JoinAuthority for MemoryAuthority {
    fn admit(&self, claim: JoinClaim) -> BoxFuture<'_, Result<JoinResponse, Refusal>> {
        let no = |message: &str| Err(Refusal::new(Reason::Forbidden, message));
        let outcome = (|| {
            let mut tokens = self.tokens.lock();
            let Some((stored, uses)) = tokens.get_mut(&claim.ask.token_id) else {
                return no("no such token");
            };
            if !claim.proves(stored) {
                return no("no such token");
            }
            match uses {
                None => return no("the token has expired"),
                Some(0) => return no("the token is used up"),
                Some(left) => *left -= 1,
            }
            let server = claim.ask.role == Role::Server;
            let subject = NodeSubject {
                name: claim.ask.name.clone(),
                server,
            };
            let authority = &self.cluster.authority;
            Ok(JoinResponse {
                certificate_pem: authority
                    .sign_request(&claim.ask.request, &subject, EPOCH_SECONDS)
                    .unwrap(),
                trusted_pem: authority.trusted_pem(),
                members: self.members.clone(),
                keys: BTreeMap::new(),
                time: EPOCH_SECONDS + 5000,
                settings: BTreeMap::new(),
            })
        })();
        async move { outcome }.boxed()
    }
}

fn joining(token: Token, node: &NodeIdentity, servers: Vec<SocketAddr>, role: Role) -> JoinConfig {
    JoinConfig {
        token,
        servers,
        ask: JoinRequest {
            token_id: String::new(),
            role,
            name: "newcomer".to_owned(),
            request: node.request().unwrap(),
            addresses: Vec::new(),
        },
        time: TimeFloor::new(EPOCH_SECONDS),
    }
}

struct Stage {
    cluster: Arc<Cluster>,
    server: Mesh,
    authority: Arc<MemoryAuthority>,
}

fn stage() -> Stage {
    let cluster = Arc::new(Cluster::new());
    let server = cluster.start("server");
    let authority = Arc::new(MemoryAuthority {
        cluster: cluster.clone(),
        tokens: Mutex::default(),
        members: vec![MemberAddresses {
            id: server.id(),
            name: "server".to_owned(),
            server: true,
            addresses: vec![server.local_address()],
        }],
    });
    server.set_join_authority(authority.clone());
    Stage {
        cluster,
        server,
        authority,
    }
}

impl Stage {
    fn token(&self, uses: Option<u32>) -> Token {
        let token = Token::generate(self.cluster.authority.fingerprint().unwrap()).unwrap();
        let mut tokens = self.authority.tokens.lock();
        tokens.insert(token.id().to_owned(), (token.stored(), uses));
        token
    }

    async fn join(&self, token: Token) -> Result<JoinResponse, JoinError> {
        let node = self.cluster.node("newcomer");
        let servers = vec![self.server.local_address()];
        within_timeout(join(joining(token, &node, servers, Role::Agent))).await
    }
}

#[tokio::test]
async fn a_newcomer_joins_and_talks() {
    let stage = stage();
    let node = stage.cluster.node("newcomer");
    // The first address belongs to another cluster.
    let other = Cluster::new().start("other");
    let servers = vec![other.local_address(), stage.server.local_address()];
    let config = joining(stage.token(Some(1)), &node, servers, Role::Server);
    let time = config.time.clone();
    let welcome = within_timeout(join(config)).await.unwrap();
    assert!(time.now() >= EPOCH_SECONDS + 5000);
    node.install(&welcome.certificate_pem, &welcome.trusted_pem)
        .unwrap();
    let (credential, trusted_pem) = node.credential().unwrap().unwrap();
    let identity = MeshIdentity {
        credential,
        trusted_pem,
    };
    let mesh = Mesh::start(Config::new(identity, localhost(0), time)).unwrap();
    assert_eq!(mesh.id(), node.id());
    for member in welcome.members {
        mesh.add_peer(member.id, member.addresses);
    }
    let answer = say(&mesh, &stage.server, "hi").await.unwrap();
    assert_eq!(answer, "newcomer: hi");
    assert!(stage.server.peers()[0].server);
    other.stop().await;
    mesh.stop().await;
    stage.server.stop().await;
}

#[tokio::test]
async fn tokens_that_are_no_good_open_nothing() {
    let stage = stage();
    let refused = |outcome: Result<JoinResponse, JoinError>| match outcome {
        Err(JoinError::Refused { refusal, .. }) => refusal.message,
        other => panic!("{other:?}"),
    };
    assert!(refused(stage.join(stage.token(None)).await).contains("expired"));
    let once = stage.token(Some(1));
    stage.join(once.clone()).await.unwrap();
    assert!(refused(stage.join(once).await).contains("used up"));

    let good = stage.token(Some(9)).to_string();
    let mut end = good.chars().last().unwrap();
    end = if end == 'a' { 'b' } else { 'a' };
    let wrong = format!("{}{end}", good.get(..good.len() - 1).unwrap())
        .parse()
        .unwrap();
    assert!(refused(stage.join(wrong).await).contains("no such token"));
    let fingerprint = stage.cluster.authority.fingerprint().unwrap();
    let unknown = Token::generate(fingerprint).unwrap();
    assert!(refused(stage.join(unknown).await).contains("no such token"));

    // With another cluster's token the node does not even send its request.
    let other = Token::generate([9; 32]).unwrap();
    let error = stage.join(other).await.unwrap_err();
    assert!(matches!(error, JoinError::OtherCluster { .. }), "{error:?}");
    assert!(error.to_string().contains("authority was replaced"));
    stage.server.stop().await;
}

#[tokio::test]
async fn only_servers_take_members_in() {
    let stage = stage();
    let node = stage.cluster.node("newcomer");
    // An agent's certificate has the same authority, but a joining node must not send it a proof.
    let agent = Mesh::start(stage.cluster.config("agent", false)).unwrap();
    agent.set_join_authority(stage.authority.clone());
    let config = joining(
        stage.token(Some(1)),
        &node,
        vec![agent.local_address()],
        Role::Agent,
    );
    let outcome = within_timeout(join(config)).await;
    assert!(
        matches!(outcome, Err(JoinError::NotServer { .. })),
        "{outcome:?}"
    );

    // An agent refers to its servers, and the address that worked comes first.
    let guide = Mesh::start(stage.cluster.config("guide", false)).unwrap();
    super::cluster::connect(&guide, &stage.server).await;
    let config = joining(
        stage.token(Some(1)),
        &node,
        vec![guide.local_address()],
        Role::Agent,
    );
    let welcome = within_timeout(join(config)).await.unwrap();
    assert_eq!(
        welcome.members[0].addresses[0],
        stage.server.local_address()
    );

    // A server without a join authority refers to the servers it knows.
    let closed = stage.cluster.start("closed");
    super::cluster::connect(&closed, &stage.server).await;
    let asked = joining(
        stage.token(Some(1)),
        &node,
        vec![closed.local_address()],
        Role::Agent,
    );
    let outcome = within_timeout(join(asked)).await;
    let Err(JoinError::Refused { refusal, .. }) = outcome else {
        panic!("{outcome:?}");
    };
    assert!(refusal.message.contains("server at 127.0.0.1"), "{refusal}");
    for mesh in [agent, closed, stage.server] {
        mesh.stop().await;
    }
}
