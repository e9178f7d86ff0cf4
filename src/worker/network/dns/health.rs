//! Decides which resolvers are asked, and whether with EDNS. Pure.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// After so many timeouts in a row, a resolver counts as unreachable. A lossy link loses fewer.
const TIMEOUTS_MAX: u32 = 4;
/// An unreachable resolver is tried again after this time. Until then, expired answers are returned at once.
const RETRY_AFTER: Duration = Duration::from_secs(3);
/// How long a resolver without EDNS support is asked without it. Each new try may cost a client a second.
const RETRY_EDNS_AFTER: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Copy)]
struct Server {
    /// Timeouts in a row since the last answer.
    timeouts: u32,
    last_timeout: Option<Instant>,
    edns: Edns,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Edns {
    Unknown,
    Supported,
    /// Not supported, as found at that time.
    Unsupported(Instant),
}

/// State of the resolvers.
#[derive(Debug, Default)]
pub struct Health(HashMap<SocketAddr, Server>);

impl Health {
    fn server(&mut self, server: SocketAddr) -> &mut Server {
        self.0.entry(server).or_insert(Server {
            timeouts: 0,
            last_timeout: None,
            edns: Edns::Unknown,
        })
    }

    /// The resolvers that are not considered unreachable, in the same order.
    pub fn reachable(&mut self, servers: Vec<SocketAddr>, now: Instant) -> Vec<SocketAddr> {
        self.0.retain(|server, _| servers.contains(server));
        let is_reachable = |server: &SocketAddr| {
            self.0.get(server).is_none_or(|health| {
                let rested = |last| now.saturating_duration_since(last) >= RETRY_AFTER;
                health.timeouts < TIMEOUTS_MAX || health.last_timeout.is_none_or(rested)
            })
        };
        servers.into_iter().filter(is_reachable).collect()
    }

    /// Whether the next question uses EDNS. Some routers drop such questions instead of refusing them, so every second
    /// try after a timeout goes without, until an answer shows what works.
    pub fn use_edns(&mut self, server: SocketAddr, now: Instant) -> bool {
        let server = self.server(server);
        match server.edns {
            // A resolver that supported EDNS may have been replaced by another one at the same address.
            Edns::Supported => server.timeouts < 3 || server.timeouts.is_multiple_of(2),
            Edns::Unsupported(since) if now.saturating_duration_since(since) < RETRY_EDNS_AFTER => {
                false
            }
            Edns::Unknown | Edns::Unsupported(_) => server.timeouts.is_multiple_of(2),
        }
    }

    pub fn refused_edns(&mut self, server: SocketAddr, now: Instant) {
        self.server(server).edns = Edns::Unsupported(now);
    }

    /// `edns`: whether the question used it.
    pub fn answered(&mut self, server: SocketAddr, edns: bool, now: Instant) {
        let server = self.server(server);
        server.edns = match server.edns {
            _ if edns => Edns::Supported,
            Edns::Unsupported(since) if now.saturating_duration_since(since) < RETRY_EDNS_AFTER => {
                server.edns
            }
            _ => Edns::Unsupported(now),
        };
        server.timeouts = 0;
    }

    pub fn timed_out(&mut self, server: SocketAddr, now: Instant) {
        let server = self.server(server);
        server.timeouts += 1;
        server.last_timeout = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skips_unreachable_resolvers() {
        let [one, two]: [SocketAddr; 2] =
            ["10.0.0.1:53", "10.0.0.2:53"].map(|a| a.parse().unwrap());
        let (mut health, start) = (Health::default(), Instant::now());
        for _ in 0..TIMEOUTS_MAX {
            assert_eq!(health.reachable(vec![one, two], start), [one, two]);
            health.timed_out(one, start);
        }
        assert_eq!(health.reachable(vec![one, two], start), [two]);
        assert_eq!(
            health.reachable(vec![one, two], start + RETRY_AFTER),
            [one, two]
        );
        health.answered(one, true, start);
        assert_eq!(health.reachable(vec![one, two], start), [one, two]);
    }

    #[test]
    fn falls_back_when_edns_is_dropped() {
        let one: SocketAddr = "10.0.0.1:53".parse().unwrap();
        let (mut health, start) = (Health::default(), Instant::now());
        assert!(health.use_edns(one, start));
        health.timed_out(one, start);
        assert!(!health.use_edns(one, start));
        health.answered(one, false, start);
        assert!(!health.use_edns(one, start));
        // A packet may have been lost, or the router replaced.
        assert!(health.use_edns(one, start + RETRY_EDNS_AFTER));
        health.answered(one, true, start + RETRY_EDNS_AFTER);
        health.timed_out(one, start + RETRY_EDNS_AFTER);
        assert!(health.use_edns(one, start + RETRY_EDNS_AFTER));
    }
}
