//! The directive `forward`: the resolvers of a domain.
//! <https://coredns.io/plugins/forward/>

use crate::block::Context;
use crate::issue::{LineError, Reason};
use crate::syntax::Directive;
use crate::zones::{CLUSTER, Zones, is_within};
use std::net::{Ipv4Addr, SocketAddr};

pub const NODE_RESOLVERS: &str = "/etc/resolv.conf";
const PORT: u16 = 53;
/// As in CoreDNS.
const SERVERS_MAX: usize = 15;
const ENCRYPTED_SCHEMES: [&str; 4] = ["tls://", "https://", "quic://", "grpc://"];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Upstream {
    /// The first zone for which the servers are asked.
    pub zone: String,
    pub servers: Vec<SocketAddr>,
    pub forces_tcp: bool,
}

#[derive(Debug)]
pub struct Forward {
    from: Zones,
    except: Zones,
    /// `None`: the node's resolvers.
    pub upstream: Option<Upstream>,
}

impl Forward {
    pub fn parse(
        directive: &Directive<'_>,
        block: &Zones,
        context: &mut Context<'_>,
    ) -> Result<Forward, LineError> {
        let line = directive.line;
        let arguments = directive.arguments().split_first();
        let (&domain, targets) = arguments
            .filter(|(domain, targets)| {
                parse_server(domain).is_err() && (1..=SERVERS_MAX).contains(&targets.len())
            })
            .ok_or_else(|| directive.expected("a domain or a dot, and 1 to 15 resolvers"))?;
        let from = context.zones_or(&[domain], block, line)?;
        if from.0.iter().any(|zone| is_within(zone, CLUSTER)) {
            return Err(directive.expected("a domain outside cluster.local"));
        }

        let mut upstream = if targets == [NODE_RESOLVERS] {
            None
        } else {
            context
                .quotas
                .upstreams
                .take(1)
                .map_err(|reason| reason.at(line))?;
            let servers: Result<_, _> = targets.iter().copied().map(parse_server).collect();
            let mut zones = block.0.iter().chain(&from.0);
            let zone = zones.find(|zone| block.contains(zone) && from.contains(zone));
            Some(Upstream {
                zone: zone
                    .cloned()
                    .ok_or_else(|| Reason::OutsideZones(domain.into()).at(line))?,
                servers: servers.map_err(|reason| reason.at(line))?,
                forces_tcp: false,
            })
        };

        let mut except = Zones::default();
        for option in &directive.body {
            match option.words.as_slice() {
                ["except", zones @ ..] => {
                    except
                        .0
                        .extend(context.zones_or(zones, &Zones::default(), option.line)?.0);
                }
                ["force_tcp"] => {
                    let own = upstream.as_mut().ok_or_else(|| option.unsupported())?;
                    own.forces_tcp = true;
                }
                ["prefer_udp"] | ["policy", "sequential"] => {}
                [
                    "policy" | "expire" | "max_fails" | "max_concurrent" | "health_check",
                    ..,
                ] => {
                    context.ignore_directive(option);
                }
                _ => return Err(option.unsupported()),
            }
        }
        Ok(Forward {
            from,
            except,
            upstream,
        })
    }

    pub fn matches(&self, name: &str) -> bool {
        self.from.contains(name) && !self.except.contains(name)
    }
}

pub fn is_encrypted(target: &str) -> bool {
    let target = target.to_ascii_lowercase();
    ENCRYPTED_SCHEMES
        .iter()
        .any(|scheme| target.contains(scheme))
}

fn parse_server(word: &str) -> Result<SocketAddr, Reason> {
    if is_encrypted(word) {
        return Err(Reason::Encrypted);
    }

    let text = word.strip_prefix("dns://").unwrap_or(word);
    let server = text.parse().map(|address| SocketAddr::new(address, PORT));
    match server.or_else(|_| text.parse()) {
        Ok(server) if server == (Ipv4Addr::LOCALHOST, PORT).into() => {
            Err(Reason::OwnAddress(word.into()))
        }
        Ok(server)
            if server.port() > 0
                && !server.ip().is_unspecified()
                && !server.ip().is_multicast() =>
        {
            Ok(server)
        }
        _ => Err(Reason::Expected(
            "a resolver's IP address, such as a Service's clusterIP",
            word.into(),
        )),
    }
}
