//! Checks where Services meet the world outside: their addresses on the LAN, and endpoints that are no pods.

use super::{TRIALS_MAX, checked_services, serving_ports, trial};
use crate::catalog::{Catalog, Protocol, View};
use crate::ping::{Echo, ping};
use crate::reachability::lans;
use crate::services::announced_addresses;
use coracle_node_health::path_checks::{Check, Observation, PortFailure};
use futures::future::{BoxFuture, join_all};
use ipnet::IpNet;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// A success counts this long, except for an endpoint on the LAN. The other packets may cross a metered link.
const SUCCESS_LIFETIME: Duration = Duration::from_mins(10);
const PING_BYTES: usize = 64;

pub struct OutsideCheck {
    catalog: Catalog,
    node: String,
    /// Only servers send packets.
    is_server: bool,
    outcomes: Mutex<BTreeMap<Target, Outcome>>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Endpoint(SocketAddr),
    ExternalAddress(IpAddr),
}

struct Outcome {
    expiry: Instant,
    has_answered: bool,
    failure: Option<Observation>,
}

/// An announced address is on the node's bridge as a network of its own, which does not count.
fn is_within(lans: &[IpNet], address: IpAddr) -> bool {
    lans.iter()
        .any(|lan| lan.prefix_len() < lan.max_prefix_len() && lan.contains(&address))
}

fn targets(view: &View, lans: &[IpNet]) -> BTreeSet<Target> {
    let endpoints = serving_ports(view)
        .filter(|(endpoint, port)| endpoint.pod.is_none() && port.protocol == Protocol::Tcp)
        .map(|(endpoint, port)| Target::Endpoint(SocketAddr::new(endpoint.address, port.port)));
    let addresses = checked_services(view)
        .flat_map(|service| service.external_ips.iter().copied())
        .filter(|address| is_within(lans, *address));
    endpoints
        .chain(addresses.map(Target::ExternalAddress))
        .collect()
}

impl Target {
    async fn failure(self, has_answered: bool) -> io::Result<Option<Observation>> {
        Ok(match self {
            Target::Endpoint(address) => trial::tcp(address).await?.map(|fault| {
                Observation::Port(PortFailure {
                    address,
                    protocol: Protocol::Tcp.name().to_owned(),
                    fault,
                    seconds: 0,
                    has_listened: has_answered,
                    open_ports: Vec::new(),
                })
            }),
            Target::ExternalAddress(address) => {
                match ping(None, address, Some(PING_BYTES)).await? {
                    Echo::Answered { .. } => None,
                    _ => Some(Observation::AddressSilent { address }),
                }
            }
        })
    }
}

impl OutsideCheck {
    pub fn new(catalog: Catalog, node: &str, is_server: bool) -> OutsideCheck {
        OutsideCheck {
            catalog,
            node: node.to_owned(),
            is_server,
            outcomes: Mutex::default(),
        }
    }

    /// Forgets former targets, and returns those that have waited longest for a trial.
    fn due(&self, targets: BTreeSet<Target>) -> Vec<Target> {
        let mut outcomes = self.outcomes.lock();
        outcomes.retain(|target, _| targets.contains(target));

        let expiry = |target: &Target| outcomes.get(target).map(|outcome| outcome.expiry);
        let mut due = Vec::from_iter(targets);
        due.retain(|target| expiry(target) <= Some(Instant::now()));
        due.sort_by_key(expiry);
        due.truncate(TRIALS_MAX);
        due
    }

    async fn try_target(&self, target: Target, lans: &[IpNet]) {
        let unchecked =
            |error: io::Error| Some(Observation::unchecked(self.subject(), &error.to_string()));
        let has_answered = self
            .outcomes
            .lock()
            .get(&target)
            .is_some_and(|outcome| outcome.has_answered);
        let failure = target.failure(has_answered).await.unwrap_or_else(unchecked);

        let is_free = matches!(target, Target::Endpoint(address) if is_within(lans, address.ip()));
        let mut expiry = Instant::now();
        if failure.is_none() && !is_free {
            expiry += SUCCESS_LIFETIME;
        }
        let outcome = Outcome {
            expiry,
            has_answered: has_answered || failure.is_none(),
            failure,
        };
        self.outcomes.lock().insert(target, outcome);
    }
}

impl Check for OutsideCheck {
    fn subject(&self) -> &'static str {
        "the addresses of Services"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(async {
            let view = self.catalog.view();
            let lans = lans();
            if self.is_server {
                let due = self.due(targets(&view, &lans));
                join_all(due.into_iter().map(|target| self.try_target(target, &lans))).await;
            }

            let outcomes = self.outcomes.lock();
            announced_addresses(&view, &self.node, *self.catalog.serving_mode().borrow())
                .into_iter()
                .filter(|address| !is_within(&lans, *address))
                .map(|address| Observation::AddressOutsideLan { address })
                .chain(
                    outcomes
                        .values()
                        .filter_map(|outcome| outcome.failure.clone()),
                )
                .collect()
        })
    }
}
