//! Resolves host names below `.local`: a static binary cannot use the system's module for multicast DNS.

use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use nix::net::if_::InterfaceFlags;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::os::unix::net::UnixStream;
use std::time::{Duration, Instant};

const AVAHI_SOCKET: &str = "/run/avahi-daemon/socket";
/// Avahi gives up after five seconds.
const AVAHI_TIMEOUT: Duration = Duration::from_secs(6);
/// RFC 6762, section 3.
const GROUP: Ipv4Addr = Ipv4Addr::new(224, 0, 0, 251);
const GROUP6: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 0xfb);
const PORT: u16 = 5353;
/// Wi-Fi loses many multicast packets.
const QUESTIONS: u32 = 4;
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// RFC 6762, section 17.
const MESSAGE_BYTES_MAX: usize = 9000;

/// Looks for a name that the system's resolver has not found. Its `error` stands unless the name is below `.local`.
pub fn lookup(host: &str, port: u16, error: io::Error) -> io::Result<Vec<SocketAddr>> {
    let bare = host.trim_end_matches('.');
    let is_local = bare
        .rsplit_once('.')
        .is_some_and(|(_, top)| top.eq_ignore_ascii_case("local"));
    let (Ok(name), true) = (Name::from_ascii(format!("{bare}.")), is_local) else {
        return Err(error);
    };
    let mut found = ask_links(&name)?;
    if found.is_empty() {
        // A firewall may drop the answers to our own question, and still let Avahi work.
        found.extend(ask_avahi(&name));
    }
    if found.is_empty() {
        return Err(io::Error::other(
            "no host on the local network answers to this name by multicast DNS",
        ));
    }
    Ok(found
        .into_iter()
        .map(|address| SocketAddr::new(address, port))
        .collect())
}

fn ask_avahi(name: &Name) -> Option<IpAddr> {
    let mut socket = UnixStream::connect(AVAHI_SOCKET).ok()?;
    socket.set_read_timeout(Some(AVAHI_TIMEOUT)).ok()?;
    let question = format!(
        "RESOLVE-HOSTNAME-IPV4 {}\n",
        name.to_ascii().trim_end_matches('.')
    );
    socket.write_all(question.as_bytes()).ok()?;
    let mut line = String::new();
    BufReader::new(socket.take(MESSAGE_BYTES_MAX as u64))
        .read_line(&mut line)
        .ok()?;
    // + LINK PROTOCOL NAME ADDRESS
    line.strip_prefix('+')?
        .split_whitespace()
        .nth(3)?
        .parse()
        .ok()
}

/// One-shot queries on every link (RFC 6762, section 5.1).
fn ask_links(name: &Name) -> io::Result<Vec<IpAddr>> {
    let sockets = link_sockets()?;
    let mut buffer = vec![0; MESSAGE_BYTES_MAX];
    for _ in 0..QUESTIONS {
        for (socket, group) in &sockets {
            let kind = if group.is_ipv4() {
                RecordType::A
            } else {
                RecordType::AAAA
            };
            let mut question = Message::query();
            question.add_query(Query::query(name.clone(), kind));
            // The link may be down.
            let _ = socket.send_to(&question.to_vec().map_err(io::Error::other)?, group);
        }
        let (deadline, mut found) = (Instant::now() + ANSWER_TIMEOUT, Vec::new());
        while found.is_empty() && Instant::now() < deadline {
            std::thread::sleep(POLL_INTERVAL);
            for (socket, _) in &sockets {
                let answer = socket
                    .recv(&mut buffer)
                    .ok()
                    .and_then(|length| buffer.get(..length));
                found.extend(
                    answer
                        .into_iter()
                        .flat_map(|answer| addresses_in(answer, name)),
                );
            }
        }
        if !found.is_empty() {
            found.sort();
            found.dedup();
            return Ok(found);
        }
    }
    Ok(Vec::new())
}

/// A socket for each link and IP family, with its multicast group. Pods' links are left out: a pod must not answer.
fn link_sockets() -> io::Result<Vec<(UdpSocket, SocketAddr)>> {
    let all: Vec<_> = nix::ifaddrs::getifaddrs()?.collect();
    let addresses = all.iter().filter(|own| {
        own.flags
            .contains(InterfaceFlags::IFF_MULTICAST | InterfaceFlags::IFF_RUNNING)
    });
    let sockets = addresses.filter_map(|own| {
        let address = own.address.as_ref()?;
        let (from, group): (SocketAddr, SocketAddr) = if let Some(v4) = address.as_sockaddr_in() {
            ((v4.ip(), 0).into(), (GROUP, PORT).into())
        } else {
            // A pod's link has only a link-local address.
            let v6 = address
                .as_sockaddr_in6()
                .filter(|v6| !v6.ip().is_unicast_link_local())?;
            let link = nix::net::if_::if_nametoindex(own.interface_name.as_str()).ok()?;
            (
                (v6.ip(), 0).into(),
                SocketAddrV6::new(GROUP6, PORT, 0, link).into(),
            )
        };
        let socket = UdpSocket::bind(from).ok()?;
        socket.set_nonblocking(true).ok()?;
        Some((socket, group))
    });
    Ok(sockets.collect())
}

/// Link-local IPv6 addresses are left out, because they are useless without their link.
fn addresses_in(answer: &[u8], name: &Name) -> Vec<IpAddr> {
    let records = Message::from_vec(answer).map_or_default(|message| message.answers);
    let addresses = records
        .into_iter()
        .filter(|record| record.name == *name)
        .filter_map(|record| record.data.ip_addr());
    addresses
        .filter(|address| !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local()))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::rr::{RData, Record};

    #[test]
    fn only_usable_addresses_of_the_name_count() {
        let name = |text: &str| Name::from_ascii(text).unwrap();
        let mut answer = Message::query().into_response();
        for (owner, address) in [
            ("Boat.local.", "192.0.2.1"),
            ("barn.local.", "192.0.2.2"),
            ("boat.local.", "fe80::1"),
        ] {
            let data = RData::from(address.parse::<IpAddr>().unwrap());
            answer.add_answer(Record::from_rdata(name(owner), 10, data));
        }
        let bytes = answer.to_vec().unwrap();
        assert_eq!(
            addresses_in(&bytes, &name("boat.local.")),
            [IpAddr::from([192, 0, 2, 1])]
        );
        assert!(addresses_in(&bytes[..bytes.len() - 1], &name("boat.local.")).is_empty());
    }
}
