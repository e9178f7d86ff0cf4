//! Opens ufw and firewalld for the cluster, in their own terms. Only the board's networks get its ports.

use coracle_ingress_rules::gateway::TARGET_PORTS;
use coracle_network::host_network::HostNetwork;
use ipnet::IpNet;
use std::collections::BTreeSet;
use std::io;
use std::process::Command;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firewall {
    Ufw,
    Firewalld,
    Other,
}

/// What a firewall has to let pass.
pub struct Openings {
    pub pods: Vec<String>,
    /// The networks whose hosts may reach `ports` and the pods' published ports.
    pub neighbours: Vec<IpNet>,
    /// Numbers with their protocols.
    pub ports: Vec<(u16, &'static str)>,
    /// The node runs the ingress, which may serve Gateways at their own addresses.
    pub serves_gateways: bool,
}

/// The networks in which the host has an address.
pub fn own_networks(host: &HostNetwork) -> Vec<IpNet> {
    let is_own = |network: &IpNet| {
        network.prefix_len() < network.max_prefix_len()
            && host
                .addresses
                .iter()
                .any(|address| network.contains(address))
    };
    // A wider route, such as a VPN's for 10.0.0.0/8, may include the address too.
    let own: Vec<IpNet> = host.networks.keys().copied().filter(is_own).collect();
    let narrowest = host.addresses.iter().filter_map(|address| {
        let around = own.iter().filter(|network| network.contains(address));
        around.max_by_key(|network| network.prefix_len()).copied()
    });
    narrowest.collect::<BTreeSet<_>>().into_iter().collect()
}

/// A program and its arguments.
pub struct Invocation(Vec<String>);

impl Invocation {
    fn of(words: &str) -> Invocation {
        Invocation(words.split(' ').map(str::to_owned).collect())
    }

    /// As one would type it.
    pub fn text(&self) -> String {
        let quoted = self.0.iter().map(|word| {
            if word.contains(' ') {
                format!("'{word}'")
            } else {
                word.clone()
            }
        });
        quoted.collect::<Vec<_>>().join(" ")
    }

    /// Returns what it has printed.
    pub fn run(&self) -> io::Result<String> {
        let (program, arguments) = self.0.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let output = Command::new(program).args(arguments).output()?;
        if !output.status.success() {
            return Err(io::Error::other(
                String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            ));
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

impl Firewall {
    pub fn find(chains: &str) -> Firewall {
        let ufw = std::fs::read_to_string("/etc/ufw/ufw.conf").unwrap_or_default();
        if chains.contains("table inet firewalld") {
            Firewall::Firewalld
        } else if ufw.lines().any(|line| line.trim() == "ENABLED=yes") {
            Firewall::Ufw
        } else {
            Firewall::Other
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Firewall::Ufw => "ufw",
            Firewall::Firewalld => "firewalld",
            Firewall::Other => "it",
        }
    }

    /// The rules for other hosts, as the firewall lists them, without quotes.
    fn rules(self, openings: &Openings) -> Vec<String> {
        let mut rules = Vec::new();
        for from in &openings.neighbours {
            let is_ipv4 = from.addr().is_ipv4();
            let family = if is_ipv4 { "ipv4" } else { "ipv6" };
            rules.extend(openings.ports.iter().map(|(port, protocol)| match self {
                Firewall::Firewalld => format!(
                    "rule family={family} source address={from} port port={port} protocol={protocol} accept"
                ),
                _ => format!("ufw allow from {from} to any port {port} proto {protocol}"),
            }));

            // firewalld passes all connections whose destination was translated.
            let pods = openings.pods.iter();
            let pods = pods.filter(|pods| self == Firewall::Ufw && pods.contains(':') != is_ipv4);
            for pods in pods {
                rules.push(format!("ufw route allow from {from} to {pods}"));
                if openings.serves_gateways {
                    let (first, last) = TARGET_PORTS.into_inner();
                    rules.push(format!(
                        "ufw allow from {from} to {pods} port {first}:{last} proto tcp"
                    ));
                }
            }
        }
        rules
    }

    /// Commands whose rules survive a reboot.
    pub fn commands(self, openings: &Openings) -> Vec<Invocation> {
        let (pods, rules) = (openings.pods.iter(), self.rules(openings));
        match self {
            Firewall::Ufw => pods
                .flat_map(|pods| {
                    ["allow", "route allow"].map(|verb| format!("ufw {verb} from {pods}"))
                })
                .chain(rules)
                .map(|rule| Invocation::of(&format!("{rule} comment coracle")))
                .collect(),
            Firewall::Firewalld => {
                let mut trust = Invocation::of("firewall-cmd --permanent --zone=trusted");
                trust
                    .0
                    .extend(pods.map(|pods| format!("--add-source={pods}")));
                let mut open = Invocation::of("firewall-cmd --permanent");
                open.0
                    .extend(rules.iter().map(|rule| format!("--add-rich-rule={rule}")));

                let open = (!rules.is_empty()).then_some(open);
                let reload = Invocation::of("firewall-cmd --reload");
                [trust].into_iter().chain(open).chain([reload]).collect()
            }
            Firewall::Other => Vec::new(),
        }
    }

    /// Whether it has the rules for the board's networks. The trial cannot tell: its stand-in is in none of them.
    pub fn admits_neighbours(self, openings: &Openings) -> io::Result<bool> {
        let listing = match self {
            Firewall::Ufw => "ufw show added",
            Firewall::Firewalld => "firewall-cmd --list-rich-rules",
            Firewall::Other => return Ok(false),
        };
        Ok(self.has_rules(openings, &Invocation::of(listing).run()?))
    }

    fn has_rules(self, openings: &Openings, listing: &str) -> bool {
        let listing = listing.replace('"', "");
        let present: BTreeSet<&str> = listing
            .lines()
            .map(|line| line.split_once(" comment ").map_or(line, |(rule, _)| rule))
            .collect();
        let rules = self.rules(openings);
        !rules.is_empty() && rules.iter().all(|rule| present.contains(rule.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_open_only_to_the_boards_networks() {
        let routes = [
            "192.168.1.0/24",
            "192.168.0.0/16",
            "192.168.1.7/32",
            "172.17.0.0/16",
        ];
        let host = HostNetwork {
            addresses: vec!["192.168.1.7".parse().unwrap()],
            networks: routes
                .map(|network| (network.parse().unwrap(), "a".to_owned()))
                .into(),
            has_links: true,
        };
        let openings = Openings {
            pods: vec!["10.42.0.0/16".to_owned()],
            neighbours: own_networks(&host),
            ports: vec![(6443, "tcp")],
            serves_gateways: true,
        };
        let commands = |firewall: Firewall| {
            let commands = firewall.commands(&openings);
            commands.iter().map(Invocation::text).collect::<Vec<_>>()
        };

        let ufw = commands(Firewall::Ufw);
        assert_eq!(
            ufw[2..],
            [
                "ufw allow from 192.168.1.0/24 to any port 6443 proto tcp comment coracle",
                "ufw route allow from 192.168.1.0/24 to 10.42.0.0/16 comment coracle",
                "ufw allow from 192.168.1.0/24 to 10.42.0.0/16 port 61000:64999 proto tcp comment coracle",
            ]
        );
        assert!(Firewall::Ufw.has_rules(&openings, &ufw.join("\n")));
        assert!(!Firewall::Ufw.has_rules(&openings, &ufw[..3].join("\n")));

        assert!(commands(Firewall::Firewalld)[1].contains("source address=192.168.1.0/24"));
        let listed = r#"rule family="ipv4" source address="192.168.1.0/24" port port="6443" protocol="tcp" accept"#;
        assert!(Firewall::Firewalld.has_rules(&openings, listed));
    }
}
