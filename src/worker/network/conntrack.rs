//! Lists and deletes entries of the kernel's connection tracking table over netlink, so that no board needs the program
//! `conntrack`.
//! <https://github.com/torvalds/linux/blob/master/include/uapi/linux/netfilter/nfnetlink_conntrack.h>
//!
//! Parsing is pure; the socket code is at the end.

use nix::sys::socket::{
    AddressFamily, MsgFlags, NetlinkAddr, SockFlag, SockProtocol, SockType, recv, sendto,
    setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::os::fd::{AsRawFd, OwnedFd};

/// <https://www.iana.org/assignments/protocol-numbers>
pub const UDP: u8 = 17;

/// One tracked connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    pub protocol: u8,
    /// Destination that the client sends to, before NAT.
    pub destination: (IpAddr, u16),
    /// Endpoint that answers, after NAT.
    pub reply_source: (IpAddr, u16),
    /// The attributes that identify the entry, as the kernel wrote them.
    id: Vec<u8>,
}

#[cfg(test)]
impl Flow {
    pub fn of(protocol: u8, destination: (IpAddr, u16), reply_source: (IpAddr, u16)) -> Flow {
        Flow {
            protocol,
            destination,
            reply_source,
            id: Vec::new(),
        }
    }
}

const HEADER: usize = 16;
/// Bytes after the netlink header: family, version, resource ID.
const GENERIC_HEADER: usize = 4;

const SUBSYSTEM: u16 = libc::NFNL_SUBSYS_CTNETLINK as u16;
const GET: u16 = SUBSYSTEM << 8 | 1;
const DELETE: u16 = SUBSYSTEM << 8 | 2;

const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const ZONE: u16 = 18;
/// Masks the flags (nested, network byte order) in the upper bits of an attribute's type.
const ATTRIBUTE_TYPE_MASK: u16 = 0x3fff;

fn request(kind: u16, flags: i32, family: u8, attributes: &[u8]) -> Vec<u8> {
    let length = HEADER + GENERIC_HEADER + attributes.len();
    let mut message = Vec::with_capacity(length);
    message.extend((length as u32).to_ne_bytes());
    message.extend(kind.to_ne_bytes());
    message.extend(((libc::NLM_F_REQUEST | flags) as u16).to_ne_bytes());
    // Sequence number and port ID stay 0: each socket carries one request at a time.
    message.extend([0; 8]);
    message.extend([family, 0, 0, 0]);
    message.extend_from_slice(attributes);
    message
}

/// The content of one datagram from the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
struct Answer {
    flows: Vec<Flow>,
    /// Set when the answer is complete; an error code unless 0.
    done: Option<i32>,
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

fn read(mut bytes: &[u8]) -> Answer {
    let mut answer = Answer::default();
    while let (Some(length), Some(kind)) = (bytes.get(..4), u16_at(bytes, 4)) {
        let length = length.try_into().map_or(0, u32::from_ne_bytes) as usize;
        let Some(body) = bytes.get(HEADER..length) else {
            break;
        };
        if i32::from(kind) == libc::NLMSG_DONE || i32::from(kind) == libc::NLMSG_ERROR {
            let code = body.get(..4).and_then(|code| code.try_into().ok());
            answer.done = Some(code.map_or(0, i32::from_ne_bytes));
            break;
        }
        answer
            .flows
            .extend(body.get(GENERIC_HEADER..).and_then(flow));
        bytes = bytes.get(aligned(length)..).unwrap_or_default();
    }
    answer
}

fn aligned(length: usize) -> usize {
    length.next_multiple_of(4)
}

/// The attributes of a message or of a nested attribute: type, value, and the raw bytes of both.
fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8], &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(u16_at(bytes, 0)?);
        let (number, attribute) = (
            u16_at(bytes, 2)? & ATTRIBUTE_TYPE_MASK,
            bytes.get(..length)?,
        );
        let value = attribute.get(4..)?;
        let rest = aligned(length).min(bytes.len());
        let whole;
        (whole, bytes) = bytes.split_at_checked(rest)?;
        Some((number, value, whole))
    })
}

fn flow(bytes: &[u8]) -> Option<Flow> {
    let (mut original, mut reply, mut name) = (None, None, Vec::new());
    for (number, value, attribute) in attributes(bytes) {
        match number {
            TUPLE_ORIGINAL => {
                original = tuple(value);
                name.extend_from_slice(attribute);
            }
            TUPLE_REPLY => reply = tuple(value),
            ZONE => name.extend_from_slice(attribute),
            _ => {}
        }
    }
    let (original, reply) = (original?, reply?);
    Some(Flow {
        protocol: original.protocol,
        destination: original.destination,
        reply_source: reply.source,
        id: name,
    })
}

struct Tuple {
    protocol: u8,
    source: (IpAddr, u16),
    destination: (IpAddr, u16),
}

/// Parses a tuple: `CTA_TUPLE_IP` (1) holds source and destination address, `CTA_TUPLE_PROTO` (2) the protocol number
/// and the ports.
fn tuple(bytes: &[u8]) -> Option<Tuple> {
    let (mut addresses, mut protocol, mut ports) = ([None; 2], 0, [0; 2]);
    for (part, inner, _) in attributes(bytes) {
        for (number, value, _) in attributes(inner) {
            match (part, number) {
                (1, 1 | 3) => addresses[0] = address(value),
                (1, 2 | 4) => addresses[1] = address(value),
                (2, 1) => protocol = *value.first()?,
                (2, 2 | 3) => {
                    let port = value.get(..2)?.try_into().ok()?;
                    *ports.get_mut(usize::from(number) - 2)? = u16::from_be_bytes(port);
                }
                _ => {}
            }
        }
    }
    Some(Tuple {
        protocol,
        source: (addresses[0]?, ports[0]),
        destination: (addresses[1]?, ports[1]),
    })
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    if let Ok(four) = <[u8; 4]>::try_from(bytes) {
        return Some(Ipv4Addr::from(four).into());
    }
    let sixteen = <[u8; 16]>::try_from(bytes).ok()?;
    Some(Ipv6Addr::from(sixteen).into())
}

/// Receive timeout. The kernel answers at once; a silent socket must not block a thread forever.
const TIMEOUT_S: i64 = 5;
/// The kernel fills datagrams up to `NLMSG_GOODSIZE`; this is its value on the largest pages.
const DATAGRAM_BYTES: usize = 65_536;

/// Deletes all entries for which `is_stale` returns true, and returns their number. Blocks.
pub fn delete_flows(is_stale: impl Fn(&Flow) -> bool) -> io::Result<usize> {
    let socket = open()?;
    let mut stale = Vec::new();
    send_request(&socket, &request(GET, libc::NLM_F_DUMP, 0, &[]), |flow| {
        if is_stale(&flow) {
            stale.push(flow);
        }
    })?;
    for flow in &stale {
        let family = match flow.destination.0 {
            IpAddr::V4(_) => libc::AF_INET,
            IpAddr::V6(_) => libc::AF_INET6,
        };
        let message = request(DELETE, libc::NLM_F_ACK, family as u8, &flow.id);
        match send_request(&socket, &message, drop) {
            // The connection ended in the meantime.
            Err(error) if error.raw_os_error() == Some(libc::ENOENT) => {}
            other => other?,
        }
    }
    Ok(stale.len())
}

fn open() -> io::Result<OwnedFd> {
    let socket = socket(
        AddressFamily::Netlink,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkNetFilter,
    )?;
    setsockopt(
        &socket,
        sockopt::ReceiveTimeout,
        &TimeVal::seconds(TIMEOUT_S),
    )?;
    Ok(socket)
}

fn send_request(socket: &OwnedFd, message: &[u8], mut each: impl FnMut(Flow)) -> io::Result<()> {
    let socket = socket.as_raw_fd();
    sendto(socket, message, &NetlinkAddr::new(0, 0), MsgFlags::empty())?;
    let mut buffer = vec![0; DATAGRAM_BYTES];
    loop {
        let length = recv(socket, &mut buffer, MsgFlags::empty())?;
        let answer = read(buffer.get(..length).ok_or(io::ErrorKind::InvalidData)?);
        answer.flows.into_iter().for_each(&mut each);
        match answer.done {
            None => {}
            Some(0) => return Ok(()),
            Some(code) => return Err(io::Error::from_raw_os_error(-code)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(number: u16, value: &[u8]) -> Vec<u8> {
        let mut bytes = ((4 + value.len()) as u16).to_ne_bytes().to_vec();
        bytes.extend(number.to_ne_bytes());
        bytes.extend(value);
        bytes.resize(aligned(bytes.len()), 0);
        bytes
    }

    fn tuple(from: ([u8; 4], u16), to: ([u8; 4], u16)) -> Vec<u8> {
        let addresses = [attribute(1, &from.0), attribute(2, &to.0)].concat();
        let ports = [
            attribute(1, &[17]),
            attribute(2, &from.1.to_be_bytes()),
            attribute(3, &to.1.to_be_bytes()),
        ];
        // Nested attributes carry a flag.
        [
            attribute(1 | 0x8000, &addresses),
            attribute(2 | 0x8000, &ports.concat()),
        ]
        .concat()
    }

    #[test]
    fn parses_flows() {
        let (client, service, pod) = (
            ([10, 42, 0, 9], 4000),
            ([10, 43, 0, 5], 53),
            ([10, 42, 0, 7], 5353),
        );
        let original = attribute(TUPLE_ORIGINAL, &tuple(client, service));
        let body = [
            original.clone(),
            attribute(TUPLE_REPLY, &tuple(pod, client)),
            attribute(3, &[0; 4]),
        ];
        let message = request(0, 0, 2, &body.concat());
        let mut done = request(libc::NLMSG_DONE as u16, 0, 0, &[]);
        done[0] = 20;
        let answer = read(&[message.clone(), done].concat());
        assert_eq!(answer.done, Some(0));
        let [flow] = &answer.flows[..] else {
            panic!("{answer:?}");
        };
        assert_eq!(
            (flow.protocol, flow.destination),
            (17, ("10.43.0.5".parse().unwrap(), 53))
        );
        assert_eq!(flow.reply_source, ("10.42.0.7".parse().unwrap(), 5353));
        assert_eq!(flow.id, original);
        // Truncated messages must not produce more entries.
        for end in 0..message.len() {
            read(&message[..end]);
        }
    }
}
