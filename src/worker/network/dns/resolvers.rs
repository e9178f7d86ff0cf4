//! The node's resolvers for names outside the cluster, from `resolv.conf`.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, SocketAddrV6};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

pub const PORT: u16 = 53;
/// The C library reads no more either, resolv.conf(5).
const SERVERS_MAX: usize = 3;
/// systemd's local stub. It may forward questions back to us; the servers in the file behind it do not.
const STUB: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));
pub const BEHIND_STUB: &str = "/run/systemd/resolve/resolv.conf";
/// How often the file is checked while there are questions, because resolvers change with the network.
const CHECK_EVERY: Duration = Duration::from_secs(5);

/// Content of `file`, or if it lists only systemd's stub, of the file with the real resolvers.
pub fn text(file: &Path) -> String {
    let own = std::fs::read_to_string(file).unwrap_or_default();
    if !names_stub_only(&own) {
        return own;
    }
    std::fs::read_to_string(BEHIND_STUB).unwrap_or(own)
}

fn names_stub_only(text: &str) -> bool {
    let mut servers = addresses(text).peekable();
    servers.peek().is_some() && servers.all(|server| server.0 == STUB)
}

/// Addresses, each with its link if one is given (`fe80::1%eth0`).
fn addresses(text: &str) -> impl Iterator<Item = (IpAddr, Option<&str>)> {
    text.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let server = words
            .next()
            .filter(|word| *word == "nameserver")
            .and(words.next())?;
        let (address, link) = match server.split_once('%') {
            Some((address, link)) => (address, Some(link)),
            None => (server, None),
        };
        Some((address.parse().ok()?, link))
    })
}

/// The resolvers in `text`, without our `own` addresses, which would cause an endless loop.
fn servers(
    text: &str,
    own: &[IpAddr],
    link_number: impl Fn(&str) -> Option<u32>,
) -> Vec<SocketAddr> {
    let all = addresses(text).filter(|server| !own.contains(&server.0));
    let all = all.filter_map(|(address, link)| match (address, link) {
        (IpAddr::V6(address), Some(link)) => {
            Some(SocketAddrV6::new(address, PORT, 0, link_number(link)?).into())
        }
        (address, _) => Some(SocketAddr::new(address, PORT)),
    });
    all.take(SERVERS_MAX).collect()
}

fn link_number(link: &str) -> Option<u32> {
    // A slash would lead to another path.
    let is_name = !link.contains('/') && link != "..";
    let text = is_name.then(|| std::fs::read_to_string(format!("/sys/class/net/{link}/ifindex")));
    text?.ok()?.trim().parse().ok()
}

/// The node's resolvers, reread when the file is due for a check.
#[derive(Debug)]
pub struct Resolvers {
    /// `None`: the servers never change.
    file: Option<PathBuf>,
    own: Vec<IpAddr>,
    servers: Vec<SocketAddr>,
    looked: Option<Instant>,
}

impl Resolvers {
    /// `own`: addresses of this DNS server.
    pub fn new(file: PathBuf, own: Vec<IpAddr>) -> Resolvers {
        Resolvers {
            file: Some(file),
            own,
            servers: Vec::new(),
            looked: None,
        }
    }

    pub fn fixed(servers: Vec<SocketAddr>) -> Resolvers {
        Resolvers {
            servers,
            file: None,
            own: Vec::new(),
            looked: None,
        }
    }

    pub fn current(&mut self, now: Instant) -> Vec<SocketAddr> {
        let is_fresh = |checked| now.saturating_duration_since(checked) < CHECK_EVERY;
        if let Some(file) = &self.file
            && !self.looked.is_some_and(is_fresh)
        {
            self.looked = Some(now);
            let servers = servers(&text(file), &self.own, link_number);
            if servers != self.servers {
                tracing::info!(?servers, "DNS resolvers for names outside the cluster");
                self.servers = servers;
            }
        }
        self.servers.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_resolv_conf() {
        let own = ["10.43.0.10".parse().unwrap()];
        let link = |name: &str| (name == "eth0").then_some(7);
        let text = "# x\nnameserver 10.43.0.10\nsearch lan\nnameserver  192.168.1.1 \nnameserver nobody\n\
            nameserver fe80::1%eth0\nnameserver fe80::1%gone\nnameserver ::1\nnameserver 9.9.9.9\n";
        let found: Vec<String> = servers(text, &own, link)
            .iter()
            .map(ToString::to_string)
            .collect();
        assert_eq!(found, ["192.168.1.1:53", "[fe80::1%7]:53", "[::1]:53"]);
        assert!(servers("", &own, link).is_empty());
    }

    #[test]
    fn rereads_a_changed_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("resolv.conf");
        let mut resolvers = Resolvers::new(file.clone(), Vec::new());
        let start = Instant::now();
        assert!(resolvers.current(start).is_empty());
        std::fs::write(&file, "nameserver 127.1.2.3\n").unwrap();
        assert!(resolvers.current(start + Duration::from_secs(4)).is_empty());
        let found = resolvers.current(start + CHECK_EVERY);
        assert_eq!(found, ["127.1.2.3:53".parse().unwrap()]);
    }
}
