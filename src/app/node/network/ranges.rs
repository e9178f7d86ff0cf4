//! The networks of pods and Services must not be networks of the host. Chooses them, and finds collisions.

use super::addresses::Addresses;
use coracle_network::host_network::HostNetwork;
use coracle_network::{CLUSTER_CIDR, ClusterCidr, PodCidr};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use ipnet::{IpNet, Ipv4Net};
use std::net::Ipv4Addr;
use tokio::sync::watch;

/// The first bytes of the /16 networks to try for pods, k3s's default first. Services try the one behind each. The later
/// ones are for hosts that route all of 10.0.0.0/8.
const CANDIDATES: [(u8, u8); 5] = [(10, 42), (10, 52), (10, 142), (172, 28), (100, 114)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClusterRanges {
    pub pods: ClusterCidr,
    pub services: PodCidr,
}

/// What the options ask for.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestedRanges {
    pub pods: Option<ClusterCidr>,
    /// This node's own part.
    pub node: Option<PodCidr>,
    pub services: Option<PodCidr>,
}

fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

impl ClusterRanges {
    /// The requested ranges, and for the others the first that are free. If none is, the defaults.
    pub fn choose(requested: RequestedRanges, host: &HostNetwork) -> ClusterRanges {
        let first_free = |offset: u8, other: Option<PodCidr>| {
            let all = CANDIDATES
                .map(|(a, b)| Ipv4Net::new_assert(Ipv4Addr::new(a, b + offset, 0, 0), 16));
            let taken = || {
                host.networks
                    .keys()
                    .copied()
                    .chain(other.map(|other| other.range().into()))
            };
            let free = all
                .into_iter()
                .find(|range| taken().all(|network| !overlap(network, (*range).into())));
            let [default, ..] = all;
            PodCidr::from(free.unwrap_or(default))
        };
        // A node's own network is chosen with the default in mind.
        let pods = requested
            .pods
            .or(requested.node.map(|_| CLUSTER_CIDR.into()));
        let pods = pods.unwrap_or_else(|| first_free(0, requested.services).into());
        let services = requested
            .services
            .unwrap_or_else(|| first_free(1, Some(pods.v4)));
        ClusterRanges { pods, services }
    }

    /// Refuses ranges for a new cluster that cannot work.
    pub fn check_new(self, host: &HostNetwork) -> Result<(), anyhow::Error> {
        let (pods, services) = (self.pods.v4, self.services);
        anyhow::ensure!(
            !overlap(pods.range().into(), services.range().into()),
            "the networks of pods ({pods}) and Services ({services}) overlap; choose others with --cluster-cidr and --service-cidr"
        );
        match self.collision(host).filter(|collision| collision.cuts_off) {
            Some(Collision {
                description,
                option,
                ..
            }) => {
                anyhow::bail!(
                    "{description}, so this board would become unreachable; choose another with {option}"
                )
            }
            None => Ok(()),
        }
    }

    /// The worst collision with a network of the host.
    pub fn collision(self, host: &HostNetwork) -> Option<Collision> {
        let v6 = self.pods.v6.and_then(|v6| v6.to_string().parse().ok());
        let pods = [IpNet::from(self.pods.v4.range())].into_iter().chain(v6);
        let pods = pods.map(|range| (range, "pods", "--cluster-cidr"));
        let ranges = pods.chain([(self.services.range().into(), "Services", "--service-cidr")]);
        let collisions = ranges.flat_map(|(range, users, option)| {
            let networks = host.networks.iter().filter(move |(network, _)| overlap(**network, range));
            networks.map(move |(network, link)| {
                let has_own = host.addresses.iter().any(|own| network.contains(own) && range.contains(own));
                let collision = Collision {
                    description: format!("the cluster's network for {users}, {range}, overlaps the host's network {network} on {link}"),
                    option,
                    cuts_off: has_own,
                };
                // The widest: the host also has routes to its own single addresses.
                ((!has_own, network.prefix_len()), collision)
            })
        });
        collisions
            .min_by_key(|(key, _)| *key)
            .map(|(_, collision)| collision)
    }

    /// Reports collisions while they last.
    pub async fn watch(self, mut addresses: watch::Receiver<Addresses>) {
        loop {
            let collision = self.collision(&addresses.borrow_and_update().host);
            match collision {
                None => host_problems::clear(HostCode::NetworksCollide),
                Some(Collision {
                    description,
                    option,
                    cuts_off,
                }) => host_problems::set(
                    HostCode::NetworksCollide,
                    HostProblem {
                        predicate: format!("cannot reach all of its network: {description}"),
                        remedy: format!(
                            "give that network other addresses, or create the cluster again with another {option}"
                        ),
                        is_urgent: cuts_off,
                    },
                ),
            }
            if addresses.changed().await.is_err() {
                return;
            }
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collision {
    pub description: String,
    /// The option that sets the range.
    pub option: &'static str,
    /// The range has the host's own address, and so its neighbours'.
    pub cuts_off: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(address: &str) -> HostNetwork {
        let own: IpNet = address.parse().unwrap();
        HostNetwork {
            addresses: vec![own.addr()],
            networks: [(own.trunc(), "eth0".to_owned())].into(),
            has_links: true,
        }
    }

    #[test]
    fn new_clusters_avoid_the_hosts_networks() {
        for (address, pods, services, expected) in [
            ("192.168.1.5/24", "", "", "10.42.0.0/16 10.43.0.0/16"),
            ("10.42.0.57/24", "", "", "10.52.0.0/16 10.43.0.0/16"),
            ("10.43.9.9/16", "", "", "10.42.0.0/16 10.53.0.0/16"),
            ("10.1.2.3/8", "", "", "172.28.0.0/16 172.29.0.0/16"),
            (
                "192.168.1.5/24",
                "10.0.0.0/8",
                "",
                "10.0.0.0/8 172.29.0.0/16",
            ),
            (
                "192.168.1.5/24",
                "",
                "10.42.0.0/20",
                "10.52.0.0/16 10.42.0.0/20",
            ),
            (
                "10.1.2.3/8",
                "10.42.0.0/16",
                "10.43.0.0/16",
                "10.42.0.0/16 10.43.0.0/16",
            ),
            (
                "10.42.0.57/24",
                "10.42.0.0/16",
                "",
                "choose another with --cluster-cidr",
            ),
            (
                "10.96.0.57/24",
                "",
                "10.96.0.0/12",
                "choose another with --service-cidr",
            ),
            (
                "192.168.1.5/24",
                "10.0.0.0/8",
                "10.43.0.0/16",
                "overlap; choose others",
            ),
        ] {
            let requested = RequestedRanges {
                pods: pods.parse().ok(),
                node: None,
                services: services.parse().ok(),
            };
            let ranges = ClusterRanges::choose(requested, &host(address));
            let found = match ranges.check_new(&host(address)) {
                Ok(()) => format!("{} {}", ranges.pods, ranges.services),
                Err(error) => error.to_string(),
            };
            assert!(found.contains(expected), "{address}: {found}");
        }
    }
}
