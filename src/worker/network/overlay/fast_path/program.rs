//! The fast path's eBPF programs.
//!
//! [`learn`] sees packets that leave through the overlay's device or to a pod after the node's rules accepted them, and
//! stores where packets of that connection went. [`follow`] sees packets that arrive on a pod's link, and sends them
//! where the connection's last packet went, without routing and rules. Packets from other nodes are handled in
//! `encapsulation.rs`. A connection's key is its addresses, ports and protocol, and the link of arrival: a pod with a
//! forged source address finds no entry.
//!
//! Numbers of functions and offsets in the context are from linux/bpf.h, offsets in packets from RFC 791, 9293 and
//! 7348.

use super::encapsulation::encapsulate;
use coracle_bpf::opcodes::{
    ADD, AND, CONTEXT, EXIT, IF_ABOVE_REGISTER, IF_ANY_BIT, IF_EQUAL, IF_NOT_EQUAL, LOAD_BYTE,
    LOAD_DOUBLE, LOAD_HALF, LOAD_WORD, STACK, STORE_DOUBLE, STORE_WORD,
};
use coracle_bpf::{Instruction, Map, ProgramBuilder, Register};
use std::io;

/// Bit of the packet's mark that the node's rules set on packets to learn from.
pub const MARK: u32 = 0x2000;
/// Lifetime of an entry. Afterwards a packet passes the rules and creates a new one. So entries need no removal when a
/// pod ends, its address gets another owner, or a policy changes.
const LIFETIME_NS: u32 = 1_000_000_000;
/// Limit of entries of some 100 bytes each; the least recently used ones are replaced. Other connections go through the
/// rules.
const CONNECTIONS_MAX: u32 = 4096;

/// `struct __sk_buff`.
pub const MARK_AT: i16 = 8;
const INGRESS_LINK_AT: i16 = 36;
pub const LINK_AT: i16 = 40;

pub const MAP_LOOKUP: u32 = 1;
pub const MAP_UPDATE: u32 = 2;
pub const STORE_BYTES: u32 = 9;
pub const REDIRECT: u32 = 23;
pub const LOAD_BYTES: u32 = 26;
pub const ADJUST_ROOM: u32 = 50;
/// `bpf_redirect_peer`, since Linux 5.10.
const REDIRECT_PEER: u32 = 155;
/// `bpf_ktime_get_coarse_ns`, since Linux 5.11: cheap, with a resolution of some 10 ms.
pub const NOW_NS: u32 = 160;

/// `TC_ACT_UNSPEC`: continue with normal processing.
pub const CONTINUE: i32 = -1;
/// `TC_ACT_SHOT`.
pub const DROP: i32 = 2;

/// Both MAC addresses of the Ethernet header.
const MAC_ADDRESSES_BYTES: i32 = 12;
const ETHERNET_BYTES: i32 = 14;
/// IPv4 and UDP header.
const HEAD_BYTES: i32 = 28;
/// Offset of the TCP flags, after [`HEAD_BYTES`].
const FLAGS_AT: i32 = 33;

/// Position of the headers on the stack, below its end.
const HEAD: i16 = 40;
pub const fn head(at: i16) -> i16 {
    at - HEAD
}
const FRAGMENT: i16 = head(6);
const PROTOCOL: i16 = head(9);
/// The key reuses the headers' space: both addresses and both ports, then two words that overwrite unused bytes.
const KEY: i16 = HEAD - 12;
pub const PORTS: i16 = head(20);
pub const KEY_LINK: i16 = head(24);
const KEY_PROTOCOL: i16 = head(28);
const FLAGS: i16 = head(33);
const KEY_BYTES: u32 = 20;
/// `MF` and the fragment offset, as a little-endian machine reads them.
pub const IS_FRAGMENT: u32 = 0xff3f;
/// `FIN`, `SYN` and `RST`: connection tracking has to see these packets.
const FIN_SYN_RST: u32 = 7;
const TCP: u32 = 6;
pub const UDP: u32 = 17;

/// Offsets in a map value: expiry time, outgoing link, whether that is the overlay's device, and the MAC addresses.
const EXPIRES: i16 = 0;
const OUTPUT_LINK: i16 = 8;
const IS_DEVICE: i16 = 12;
const MAC_ADDRESSES: i16 = 16;
const VALUE_BYTES: u32 = 32;
/// Position of the value on the stack, below the headers.
const VALUE: i16 = HEAD + 32;

/// Registers that keep their values during calls.
pub const PACKET: Register = 6;
pub const WORD: Register = 7;
pub const NOW: Register = 9;

/// Creates the map of connections, which [`learn`] fills and [`follow`] reads.
pub fn map() -> io::Result<Map> {
    Map::lru_hash(KEY_BYTES, VALUE_BYTES, CONNECTIONS_MAX)
}

/// Copies a packet's headers to the stack, including `before` bytes of outer headers.
pub fn load_headers(program: &mut ProgramBuilder, before: i16) {
    program
        .copy(1, PACKET)
        .set(2, ETHERNET_BYTES)
        .stack_address(3, HEAD + before)
        .set(4, HEAD_BYTES + i32::from(before))
        .call(LOAD_BYTES)
        .jump(IF_NOT_EQUAL, 0, 0, "go on");
}

/// Turns the headers into the key, except for the link. Packets without a key, and those that the rules have to see,
/// continue normally.
pub fn build_key(program: &mut ProgramBuilder, before: i16) {
    program
        // IPv4 without options.
        .instruction(LOAD_BYTE, 1, STACK, head(0), 0)
        .jump(IF_NOT_EQUAL, 1, 0x45, "go on")
        .instruction(LOAD_HALF, 1, STACK, FRAGMENT, 0)
        .jump(IF_ANY_BIT, 1, IS_FRAGMENT, "go on")
        // The rules only mark TCP and UDP.
        .instruction(LOAD_BYTE, WORD, STACK, PROTOCOL, 0)
        .jump(IF_NOT_EQUAL, WORD, TCP, "has no flags")
        .copy(1, PACKET)
        .set(2, ETHERNET_BYTES + i32::from(before) + FLAGS_AT)
        .stack_address(3, -FLAGS)
        .set(4, 1)
        .call(LOAD_BYTES)
        .jump(IF_NOT_EQUAL, 0, 0, "go on")
        .instruction(LOAD_BYTE, 1, STACK, FLAGS, 0)
        .jump(IF_ANY_BIT, 1, FIN_SYN_RST, "go on")
        .label("has no flags")
        .instruction(STORE_WORD, STACK, WORD, KEY_PROTOCOL, 0);
}

/// Looks up the connection's entry. Without a valid one, the packet continues normally.
pub fn look_up(program: &mut ProgramBuilder, map: &Map) {
    program
        .map(1, map)
        .stack_address(2, KEY)
        .call(MAP_LOOKUP)
        .jump(IF_EQUAL, 0, 0, "go on")
        .copy(WORD, 0)
        .call(NOW_NS)
        .copy(NOW, 0)
        .instruction(LOAD_DOUBLE, 1, WORD, EXPIRES, 0)
        .jump_register(IF_ABOVE_REGISTER, NOW, 1, "go on")
        .instruction(LOAD_WORD, 1, WORD, IS_DEVICE, 0);
}

/// Redirects the packet into the pod's network namespace, without passing the node's queue again.
pub fn redirect_to_pod(program: &mut ProgramBuilder) {
    program
        .instruction(LOAD_WORD, 1, WORD, OUTPUT_LINK, 0)
        .set(2, 0)
        .call(REDIRECT_PEER)
        .instruction(EXIT, 0, 0, 0, 0)
        .label("go on")
        .exit(CONTINUE);
}

/// Program for packets that arrive on a pod's link.
pub fn follow(map: &Map, headers: &Map) -> Vec<Instruction> {
    let mut program = ProgramBuilder::default();
    program.copy(PACKET, CONTEXT);
    load_headers(&mut program, 0);
    build_key(&mut program, 0);
    program
        .instruction(LOAD_WORD, 1, PACKET, LINK_AT, 0)
        .instruction(STORE_WORD, STACK, 1, KEY_LINK, 0);
    look_up(&mut program, map);
    program.jump(IF_EQUAL, 1, 0, "to a pod");
    encapsulate(&mut program, headers, MAC_ADDRESSES, "by the device");
    program
        .label("by the device")
        // The overlay device forwards by MAC address.
        .copy(1, PACKET)
        .set(2, 0)
        .copy(3, WORD)
        .instruction(ADD, 3, 0, 0, MAC_ADDRESSES as u32)
        .set(4, MAC_ADDRESSES_BYTES)
        .set(5, 0)
        .call(STORE_BYTES)
        .jump(IF_NOT_EQUAL, 0, 0, "go on")
        .instruction(LOAD_WORD, 1, WORD, OUTPUT_LINK, 0)
        .set(2, 0)
        .call(REDIRECT)
        .instruction(EXIT, 0, 0, 0, 0)
        .label("to a pod");
    redirect_to_pod(&mut program);
    program.finish()
}

/// Program for packets that leave on a link. `device`: index of the overlay's device.
pub fn learn(map: &Map, device: u32) -> Vec<Instruction> {
    let value = |at: i16| at - VALUE;
    let mut program = ProgramBuilder::default();
    program
        .copy(PACKET, CONTEXT)
        .instruction(LOAD_WORD, 1, PACKET, MARK_AT, 0)
        .copy(2, 1)
        .instruction(AND, 2, 0, 0, MARK)
        .jump(IF_EQUAL, 2, 0, "go on")
        // Remove the mark, which is for this program only.
        .instruction(AND, 1, 0, 0, !MARK)
        .instruction(STORE_WORD, PACKET, 1, MARK_AT, 0);
    load_headers(&mut program, 0);
    build_key(&mut program, 0);
    program
        .instruction(LOAD_WORD, 1, PACKET, INGRESS_LINK_AT, 0)
        .instruction(STORE_WORD, STACK, 1, KEY_LINK, 0)
        .call(NOW_NS)
        .instruction(ADD, 0, 0, 0, LIFETIME_NS)
        .instruction(STORE_DOUBLE, STACK, 0, value(EXPIRES), 0)
        .copy(1, PACKET)
        .set(2, 0)
        .stack_address(3, VALUE - MAC_ADDRESSES)
        .set(4, MAC_ADDRESSES_BYTES)
        .call(LOAD_BYTES)
        .jump(IF_NOT_EQUAL, 0, 0, "go on")
        .set(2, 0)
        // Fills the rest of the value after the MAC addresses: the kernel rejects uninitialised bytes.
        .instruction(STORE_WORD, STACK, 2, value(28), 0)
        .instruction(LOAD_WORD, 1, PACKET, LINK_AT, 0)
        .instruction(STORE_WORD, STACK, 1, value(OUTPUT_LINK), 0)
        .jump(IF_NOT_EQUAL, 1, device, "is a pod's")
        .set(2, 1)
        .label("is a pod's")
        .instruction(STORE_WORD, STACK, 2, value(IS_DEVICE), 0)
        .map(1, map)
        .stack_address(2, KEY)
        .stack_address(3, VALUE)
        .set(4, 0)
        .call(MAP_UPDATE)
        .label("go on")
        .exit(CONTINUE)
        .finish()
}

#[cfg(test)]
mod tests {
    use super::super::encapsulation::{decapsulate, headers_map, record_headers};
    use super::*;
    use coracle_bpf::{ProgramType, load, test_run};
    use std::os::fd::{AsFd, OwnedFd};

    /// `TC_ACT_REDIRECT`: the packet has been sent elsewhere.
    const SENT: i32 = 7;
    /// The tests use the loopback link.
    const HERE: u32 = 1;

    /// A packet of 64 bytes from one pod to another.
    fn packet(protocol: u8, flags: u8, from: [u8; 4]) -> Vec<u8> {
        let mut packet = vec![0x0a; 12];
        packet.extend([0x08, 0x00]);
        packet.extend([0x45, 0, 0, 50, 0, 0, 0x40, 0, 64, protocol, 0, 0]);
        packet.extend(from);
        packet.extend([10, 42, 1, 7]);
        packet.extend([0x9c, 0x40, 0x00, 0x50]);
        packet.resize(64, 0);
        packet[47] = flags;
        packet
    }

    /// A packet in a frame from another node to this node's address.
    fn encapsulated(packet: &[u8]) -> Vec<u8> {
        let mut encapsulated = vec![0; 12];
        encapsulated.extend([0x08, 0x00]);
        encapsulated.extend([0x45, 0, 0, 100, 0, 0, 0, 0, 64, 17, 0, 0]);
        encapsulated.extend([192, 0, 2, 1, 192, 0, 2, 2]);
        encapsulated.extend([0xc0, 0x00, 0x12, 0xb5, 0, 80, 0, 0]);
        encapsulated.extend([0x08, 0, 0, 0, 0, 0, 1, 0]);
        encapsulated.extend(packet);
        encapsulated
    }

    struct Programs {
        learn: OwnedFd,
        follow: OwnedFd,
        note: OwnedFd,
        decapsulate: OwnedFd,
    }

    impl Programs {
        fn new(device: u32) -> Programs {
            let loaded = map().and_then(|map| {
                let headers = headers_map()?;
                Ok(Programs {
                    note: load(ProgramType::SchedClassifier, &record_headers(&headers))?,
                    learn: load(ProgramType::SchedClassifier, &learn(&map, device))?,
                    follow: load(ProgramType::SchedClassifier, &follow(&map, &headers))?,
                    decapsulate: load(ProgramType::SchedClassifier, &decapsulate(&map, device))?,
                })
            });
            loaded.unwrap()
        }

        /// Sends a packet that arrived on `link`, with or without the rules' mark.
        fn leaves(&self, packet: &[u8], link: u32, mark: u32) {
            let context = [
                (MARK_AT as usize / 4, mark),
                (INGRESS_LINK_AT as usize / 4, link),
            ];
            let (answer, _) = test_run::run(self.learn.as_fd(), packet, &context).unwrap();
            assert_eq!(answer, CONTINUE);
        }

        fn comes(&self, packet: &[u8]) -> i32 {
            test_run::run(self.follow.as_fd(), packet, &[]).unwrap().0
        }
    }

    const POD: [u8; 4] = [10, 42, 0, 5];
    const ACK: u8 = 0x10;

    #[test]
    #[ignore = "needs bpf"]
    fn forwards_packets_of_accepted_connections() {
        // Leaving through the overlay's device, and through a pod's link.
        for device in [HERE, HERE + 1] {
            let programs = Programs::new(device);
            let (tcp, udp) = (packet(6, ACK, POD), packet(17, 0, POD));
            for accepted in [&tcp, &udp] {
                assert_eq!(programs.comes(accepted), CONTINUE);
                programs.leaves(accepted, HERE, 0);
                assert_eq!(programs.comes(accepted), CONTINUE, "nothing marked it");
                programs.leaves(accepted, HERE, MARK);
                assert_eq!(programs.comes(accepted), SENT);
            }
        }
    }

    #[test]
    #[ignore = "needs bpf"]
    fn special_packets_pass_the_rules() {
        let programs = Programs::new(HERE);
        let accepted = packet(6, ACK, POD);
        programs.leaves(&accepted, HERE, MARK);
        assert_eq!(programs.comes(&accepted), SENT);
        let changed = |at: usize, byte: u8| {
            let mut packet = accepted.clone();
            packet[at] = byte;
            packet
        };
        for (description, packet) in [
            ("its first", packet(6, 0x02, POD)),
            ("its last", packet(6, ACK | 0x01, POD)),
            ("its break", packet(6, 0x04, POD)),
            ("another pod's", packet(6, ACK, [10, 42, 0, 6])),
            ("another port's", changed(37, 81)),
            ("another protocol's", changed(23, 17)),
            ("a fragment", changed(20, 0x20)),
            ("with options", changed(14, 0x46)),
            ("IPv6", changed(14, 0x60)),
            ("cut off", accepted[..40].to_vec()),
        ] {
            assert_eq!(programs.comes(&packet), CONTINUE, "{description}");
        }
    }

    #[test]
    #[ignore = "needs bpf"]
    fn encapsulates_with_recorded_headers() {
        let programs = Programs::new(HERE);
        let accepted = packet(6, ACK, POD);
        programs.leaves(&accepted, HERE, MARK);
        let run = |program: &OwnedFd| test_run::run(program.as_fd(), &accepted, &[]).unwrap();
        let (answer, packet) = run(&programs.follow);
        assert_eq!(
            (answer, packet.len()),
            (SENT, accepted.len()),
            "by the device"
        );
        let frame = encapsulated(&accepted);
        let recorded = test_run::run(programs.note.as_fd(), &frame, &[]).unwrap();
        assert_eq!(recorded, (CONTINUE, frame.clone()));
        let (answer, mut packet) = run(&programs.follow);
        assert_eq!(answer, SENT);
        // RFC 1071: including its checksum, a header sums up to all ones.
        let words = packet[14..34]
            .chunks(2)
            .map(|pair| u32::from(pair[0]) << 8 | u32::from(pair[1]));
        let sum: u32 = words.sum();
        assert_eq!((sum & 0xffff) + (sum >> 16), 0xffff);
        assert!(packet[34] >= 0xc0, "a port for those who begin");
        // ID, checksum and port differ.
        for own in [18..20, 24..26, 34..36] {
            packet[own.clone()].copy_from_slice(&frame[own]);
        }
        assert_eq!(packet, frame);
    }

    #[test]
    #[ignore = "needs bpf"]
    fn decapsulates_received_frames() {
        let device = HERE + 1;
        let programs = Programs::new(device);
        let run = |packet: &[u8]| test_run::run(programs.decapsulate.as_fd(), packet, &[]).unwrap();
        let comes = |packet: &[u8]| run(packet).0;
        let accepted = packet(6, ACK, POD);
        assert_eq!(comes(&encapsulated(&accepted)), CONTINUE);
        programs.leaves(&accepted, device, MARK);
        let (answer, packet) = run(&encapsulated(&accepted));
        assert_eq!(answer, SENT);
        assert_eq!(packet[14..], accepted[14..]);
        for (description, at, byte) in [
            ("for another host", 0, 2),
            ("a fragment", 20, 0x20),
            ("no UDP", 23, 6),
            ("of another port", 36, 0),
            ("of another network", 48, 2),
            ("the connection's last", 50 + 47, ACK | 1),
        ] {
            let mut other = encapsulated(&accepted);
            other[at] = byte;
            assert_eq!(comes(&other), CONTINUE, "{description}");
        }
    }

    #[test]
    #[ignore = "needs bpf"]
    fn forged_sources_match_no_entry() {
        let programs = Programs::new(HERE);
        let accepted = packet(6, ACK, POD);
        programs.leaves(&accepted, HERE + 1, MARK);
        assert_eq!(programs.comes(&accepted), CONTINUE);
    }

    #[test]
    #[ignore = "needs bpf"]
    fn entries_expire_after_a_second() {
        let programs = Programs::new(HERE);
        let accepted = packet(6, ACK, POD);
        programs.leaves(&accepted, HERE, MARK);
        let started = std::time::Instant::now();
        while programs.comes(&accepted) == SENT {
            assert!(started.elapsed() < std::time::Duration::from_mins(1));
            std::thread::sleep(std::time::Duration::from_millis(10));
        }
    }
}
