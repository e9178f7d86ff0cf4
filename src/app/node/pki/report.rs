//! `/coracle/certificates`: lists certificates with signer and expiry, and rotates the authority.

use super::{RotationError, finish_rotation, rotate};
use axum::body::Body;
use coracle_api::status::{ApiError, json_response};
use coracle_client::{Client, ListParams};
use coracle_mesh::identity::{Authority, NodeIdentity, is_signed_by, not_after, read_facts_pem};
use coracle_mesh::rpc::{self, Message, Router};
use coracle_mesh::{Mesh, Path, PeerId, Service};
use coracle_records::node::KEY_ANNOTATION;
use coracle_tls::certificate::{certificates, fingerprint};
use data_encoding::HEXLOWER;
use futures::future::join_all;
use http::{Method, Response, Uri};
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Time for a node to send its certificate; the report must not wait long for an absent node.
const DEADLINE: Duration = Duration::from_secs(5);

/// Requests a node's certificate, as PEM.
#[derive(Debug, Serialize, Deserialize)]
struct GetCertificate;

impl Message for GetCertificate {
    const NUMBER: u16 = 3;
    type Answer = String;
}

/// Adds a handler that returns this node's certificate, which is public in every handshake anyway.
pub fn serve_own_certificate(router: Router, identity: NodeIdentity) -> Router {
    router.on(move |_, _: GetCertificate| {
        let own = identity.credential().ok().flatten();
        let certificate = own.map(|(credential, _)| credential.certificate_pem);
        async move { Ok(certificate.unwrap_or_default()) }
    })
}

/// A certificate in the output of `coracle certs`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct CertificateStatus {
    /// `authority` or `node`.
    kind: &'static str,
    name: String,
    /// The first bytes of the signing key's hash; for an authority, of its own key.
    authority: Option<String>,
    /// `None`: unknown.
    expires: Option<String>,
    /// `signs`, `trusted`, `current`, `by the previous authority`, `not reached`, `expired`.
    state: &'static str,
}

/// Answers requests to `/coracle/certificates`.
#[derive(Clone)]
pub struct CertificatesApi {
    pub mesh: Mesh,
    pub authority: Arc<Authority>,
    pub identity: NodeIdentity,
    /// An API client that may read and write Secrets in `kube-system`.
    pub client: Client,
}

impl CertificatesApi {
    /// Handles `GET`, `POST …/rotate` and `POST …/finish`. With `?force=true`, `finish` ignores nodes that still use
    /// the old authority. `members`: the IDs of the servers.
    pub async fn answer(
        &self,
        method: &Method,
        rest: &str,
        uri: &Uri,
        members: &[PeerId],
    ) -> Response<Body> {
        match (method, rest) {
            (&Method::GET, "") => self.list(members).await,
            (&Method::POST, "/rotate") => respond(rotate(&self.client, &self.authority).await),
            (&Method::POST, "/finish") => {
                let force = uri.query() == Some("force=true");
                self.finish(force, members).await
            }
            _ => ApiError::method_not_allowed().into_response(),
        }
    }

    async fn finish(&self, force: bool, members: &[PeerId]) -> Response<Body> {
        let behind: Vec<String> = self
            .nodes(members)
            .await
            .into_iter()
            .filter(|line| line.state != CURRENT)
            .map(|line| format!("{} ({})", line.name, line.state))
            .collect();
        if !force && !behind.is_empty() {
            let message = format!(
                "these nodes still use the old authority and would have to join again with a new token: {}; wait until they have updated (they check once a minute), or use --force",
                behind.join(", ")
            );
            return ApiError::bad_request(message).into_response();
        }
        respond(finish_rotation(&self.client, &self.authority).await)
    }

    async fn list(&self, members: &[PeerId]) -> Response<Body> {
        let mut lines = self.authorities();
        lines.extend(self.nodes(members).await);
        json_response(200, serde_json::json!({"items": lines}).to_string())
    }

    fn authorities(&self) -> Vec<CertificateStatus> {
        let all = certificates(&self.authority.trusted_pem()).unwrap_or_default();
        let lines = all
            .iter()
            .enumerate()
            .map(|(index, one)| CertificateStatus {
                kind: "authority",
                name: coracle_mesh::identity::read_subject(one)
                    .map_or_default(|holder| holder.common_name),
                authority: fingerprint(one).map(|hash| short(&hash)),
                expires: not_after(one)
                    .and_then(|end| Timestamp::from_second(end).ok())
                    .map(|end| end.to_string()),
                state: if index == 0 { "signs" } else { "trusted" },
            });
        lines.collect()
    }

    /// Certificates of all nodes: this one, connected peers, and one line for each other node. Removed peers may still
    /// be in the address book and are left out.
    async fn nodes(&self, members: &[PeerId]) -> Vec<CertificateStatus> {
        let own = self.identity.credential().ok().flatten();
        let own = own.map(|(credential, _)| credential.certificate_pem);
        let mut lines = vec![self.line(own, String::new())];
        let nodes = self.client.list::<Node>(None, &ListParams::default()).await;
        // Without a leader there is no list, but no rotation either.
        let (nodes, _) = nodes.unwrap_or_default();
        let peers = self.mesh.peers().into_iter().filter_map(|peer| {
            let node = nodes.iter().find(|node| key(node) == Some(peer.id));
            let is_here = peer.is_connected() || node.is_some() || members.contains(&peer.id);
            let called = node.and_then(|node| node.metadata.name.clone());
            let name = peer.name.or(called).unwrap_or_else(|| peer.id.to_string());
            is_here.then_some((peer.id, peer.path != Path::None, name))
        });
        let peer_lines = peers.map(|(id, is_connected, name)| async move {
            let certificate = if is_connected {
                self.ask(id).await
            } else {
                None
            };
            self.line(certificate, name)
        });
        lines.extend(join_all(peer_lines).await);
        for name in nodes.into_iter().filter_map(|node| node.metadata.name) {
            if !lines.iter().any(|line| line.name == name) {
                lines.push(self.line(None, name));
            }
        }
        lines
    }

    async fn ask(&self, peer: PeerId) -> Option<String> {
        let call = rpc::call(
            &self.mesh,
            peer,
            Service::Identity,
            &GetCertificate,
            DEADLINE,
        );
        call.await.ok()
    }

    fn line(&self, certificate: Option<String>, name: String) -> CertificateStatus {
        let facts = certificate
            .as_deref()
            .map(read_facts_pem)
            .and_then(Result::ok);
        let (Some(pem), Some(facts)) = (certificate, facts) else {
            return CertificateStatus {
                kind: "node",
                name,
                authority: None,
                expires: None,
                state: "not reached",
            };
        };
        let state = match () {
            () if facts.not_after < self.mesh.time().now() => "expired",
            () if self.authority.has_signed(&pem) => CURRENT,
            () => "by the previous authority",
        };
        let signer = pem::parse_many(self.authority.trusted_pem())
            .unwrap_or_default()
            .into_iter()
            .find(|authority| is_signed_by(&pem, &pem::encode(authority)))
            .and_then(|authority| fingerprint(&authority.into_contents().into()));
        let seconds = i64::try_from(facts.not_after).unwrap_or(i64::MAX);
        CertificateStatus {
            kind: "node",
            name: facts.peer.name,
            authority: signer.map(|hash| short(&hash)),
            expires: Timestamp::from_second(seconds)
                .ok()
                .map(|at| at.to_string()),
            state,
        }
    }
}

/// The node's ID from its Node object.
fn key(node: &Node) -> Option<PeerId> {
    let annotations = node.metadata.annotations.as_ref()?;
    let text = annotations.get(KEY_ANNOTATION)?;
    u64::from_str_radix(text, 16).ok().map(PeerId)
}

const CURRENT: &str = "current";

fn short(hash: &[u8; 32]) -> String {
    HEXLOWER.encode(&hash[..4])
}

fn respond(outcome: Result<(), RotationError>) -> Response<Body> {
    match outcome {
        Ok(()) => json_response(200, serde_json::json!({"status": "Success"}).to_string()),
        Err(why @ (RotationError::UnderWay | RotationError::Nothing)) => {
            ApiError::bad_request(why.to_string()).into_response()
        }
        Err(why) => ApiError::unavailable(why.to_string()).into_response(),
    }
}
