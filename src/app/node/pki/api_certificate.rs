//! The API's certificate, which is valid for the names and addresses of all nodes: agents forward TLS connections
//! unchanged, so a client may use any node's name.

use coracle_client::Client;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, informer};
use coracle_mesh::TimeFloor;
use coracle_mesh::identity::{Authority, IdentityError, ServerNames};
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use coracle_object::names::check_subdomain;
use futures::StreamExt;
use k8s_openapi::api::core::v1::Node;
use rustls::ServerConfig;
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Limit of other nodes' names in a certificate: 50 boards with two names and three addresses each. The certificate is sent
/// in every handshake.
const OTHERS_MAX: usize = 250;
const RETRY_INTERVAL: Duration = Duration::from_mins(1);

const RENEWAL: Duty = Duty {
    code: HostCode::CertificateNotRenewed,
    subject: Cow::Borrowed("api"),
    task: Cow::Borrowed("renew the API's certificate"),
    remedy: "check its disk, and run `sudo coracle doctor --verify` on it",
    is_urgent: true,
    timeout: Duration::from_mins(5),
    retry_time: Duration::from_mins(5),
};

/// Names and addresses of all nodes, from their Node objects.
#[derive(Debug, Default)]
struct NodeNames {
    nodes: ObjectCache<String, NamesOfNode>,
}

/// Names and addresses of one node.
type NamesOfNode = (BTreeSet<String>, BTreeSet<IpAddr>);

impl NodeNames {
    /// Applies a change of a node. Returns whether the names changed.
    fn apply(&mut self, event: Event<Node>) -> bool {
        let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
        let mut changed = false;
        self.nodes
            .apply_changes(event, name, names_of, |_, _, _| changed = true);
        changed
    }

    /// A server's own names together with those of all nodes.
    fn combine(&self, own: &ServerNames) -> ServerNames {
        let mut all = own.clone();
        let mut remaining = OTHERS_MAX;
        for (dns, addresses) in self.nodes.objects().values() {
            let new_dns: Vec<_> = dns.iter().filter(|name| !all.dns.contains(name)).collect();
            let new_addresses: Vec<_> = addresses
                .iter()
                .filter(|address| !all.addresses.contains(address))
                .collect();
            let count = new_dns.len() + new_addresses.len();
            if count > remaining {
                continue;
            }
            remaining -= count;
            let (new_dns, new_addresses): (Vec<_>, Vec<_>) = (
                new_dns.into_iter().cloned().collect(),
                new_addresses.into_iter().copied().collect(),
            );
            all.dns.extend(new_dns);
            all.addresses.extend(new_addresses);
        }
        all
    }
}

/// <https://kubernetes.io/docs/reference/node/node-status/#addresses>
fn names_of(node: Node) -> Option<NamesOfNode> {
    let name = node.metadata.name?;
    let mut dns: BTreeSet<String> = super::kubeconfig::local_name(&name)
        .into_iter()
        .chain([name])
        .collect();
    let mut addresses = BTreeSet::new();
    let reported = node.status.and_then(|status| status.addresses);
    for one in reported.into_iter().flatten() {
        match one.address.parse() {
            Ok(address) => {
                addresses.insert(address);
            }
            Err(_) if check_subdomain(&one.address).is_ok() => {
                dns.insert(one.address);
            }
            // Not a valid name for a certificate.
            Err(_) => {}
        }
    }
    Some((dns, addresses))
}

/// The API's current TLS configuration and its inputs.
pub struct ApiCertificate {
    authority: Arc<Authority>,
    own: watch::Receiver<ServerNames>,
    time: TimeFloor,
    now: watch::Sender<Arc<ServerConfig>>,
}

impl ApiCertificate {
    /// Starts with the server's own names until the other nodes are known.
    pub fn new(
        authority: Arc<Authority>,
        own_names: watch::Receiver<ServerNames>,
        time: TimeFloor,
    ) -> Result<ApiCertificate, IdentityError> {
        let own = own_names.borrow().clone();
        let names = authority.server_names().unwrap_or_else(|| own.clone());
        // The names from before the restart are mostly still valid.
        let names = if contains(&names, &own) {
            names
        } else {
            own.clone()
        };
        let first = config(&authority, &names, &time)?;
        Ok(ApiCertificate {
            authority,
            own: own_names,
            time,
            now: watch::Sender::new(first),
        })
    }

    /// The current TLS configuration, to be read for each handshake.
    pub fn tls(&self) -> watch::Receiver<Arc<ServerConfig>> {
        self.now.subscribe()
    }

    /// Renews the certificate when nodes' names or the authority change; notifies `changed` afterwards.
    pub async fn keep_current(
        mut self,
        client: Client,
        changed: impl Fn() + Send,
        stop: CancellationToken,
    ) {
        let mut nodes = informer::<Node>(&client, Scope::default());
        let mut changes = self.authority.changes();
        let mut names = NodeNames::default();
        let mut has_failed = false;
        let mut retry = Instant::now();
        loop {
            tokio::select! {
                event = nodes.next() => match event {
                    Some(event) => {
                        if !names.apply(event) {
                            continue;
                        }
                    }
                    None => return,
                },
                another = changes.changed() => if another.is_err() {
                    return;
                },
                Ok(()) = self.own.changed() => {}
                () = tokio::time::sleep_until(retry), if has_failed => {}
                () = stop.cancelled() => return,
            }
            let all = names.combine(&self.own.borrow());
            let renewed = config(&self.authority, &all, &self.time);
            RENEWAL.record(&renewed);
            has_failed = renewed.is_err();
            retry = Instant::now() + RETRY_INTERVAL;
            match renewed {
                Ok(next) => {
                    self.now.send_replace(next);
                }
                Err(error) => tracing::warn!(
                    "cannot renew the API's certificate, keeping the old one: {error}"
                ),
            }
            changed();
        }
    }
}

fn contains(all: &ServerNames, some: &ServerNames) -> bool {
    some.dns.iter().all(|name| all.dns.contains(name))
        && some
            .addresses
            .iter()
            .all(|address| all.addresses.contains(address))
}

fn config(
    authority: &Authority,
    names: &ServerNames,
    time: &TimeFloor,
) -> Result<Arc<ServerConfig>, IdentityError> {
    let credential = authority.server(names)?;
    Ok(Arc::new(authority.server_config(&credential, time)?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn node(name: &str, addresses: &[&str]) -> Node {
        let addresses: Vec<_> = addresses
            .iter()
            .map(|address| json!({"type": "InternalIP", "address": address}))
            .collect();
        serde_json::from_value(
            json!({"metadata": {"name": name}, "status": {"addresses": addresses}}),
        )
        .unwrap()
    }

    #[test]
    fn every_node_is_named_for_as_long_as_there_is_room() {
        let own = ServerNames {
            dns: vec!["localhost".into(), "a".into(), "a.local".into()],
            addresses: vec!["192.0.2.1".parse().unwrap()],
        };
        let mut names = NodeNames::default();
        assert_eq!(names.combine(&own), own);
        let a = node("a", &["192.0.2.1"]);
        let b = node("b", &["192.0.2.2", "fd00::2", "b.example", "no name!"]);
        assert!(names.apply(Event::Restarted(vec![a.clone(), b.clone()])));
        assert!(!names.apply(Event::Applied(a.clone())));
        let all = names.combine(&own);
        assert_eq!(
            all.dns,
            ["localhost", "a", "a.local", "b", "b.example", "b.local"]
        );
        let addresses: Vec<String> = all.addresses.iter().map(ToString::to_string).collect();
        assert_eq!(addresses, ["192.0.2.1", "192.0.2.2", "fd00::2"]);
        assert!(contains(&all, &own) && !contains(&own, &all));
        assert!(names.apply(Event::Deleted(b)));
        assert_eq!(names.combine(&own), own);
        let many =
            (0..200).map(|number| node(&format!("n{number}"), &[&format!("10.0.0.{number}")]));
        names.apply(Event::Restarted(many.collect()));
        let all = names.combine(&own);
        assert_eq!(all.dns.len() + all.addresses.len(), 4 + OTHERS_MAX / 3 * 3);
    }
}
