//! eBPF programs that add and remove VXLAN headers on the links to other nodes.
//!
//! [`record_headers`] sees the frames that the kernel sends to other nodes, and stores the headers of the last one to
//! each. [`encapsulate`] puts the same headers before packets of connections that the node's rules have accepted.
//! [`decapsulate`] removes them from received frames. So these frames skip the host's own packet processing.
//!
//! Offsets in headers are those of RFC 791, 768 and 7348.

use super::program::{
    ADJUST_ROOM, CONTINUE, DROP, IS_FRAGMENT, KEY_LINK, LINK_AT, LOAD_BYTES, MAP_LOOKUP,
    MAP_UPDATE, MARK, MARK_AT, NOW, NOW_NS, PACKET, PORTS, REDIRECT, STORE_BYTES, UDP, WORD,
    build_key, head, load_headers, look_up, redirect_to_pod,
};
use crate::overlay::vxlan::{PORT, Vni};
use coracle_bpf::opcodes::{
    ADD, ADD_REGISTER, AND, CONTEXT, EXIT, IF_ABOVE, IF_ABOVE_REGISTER, IF_ANY_BIT, IF_EQUAL,
    IF_NOT_EQUAL, LOAD_BYTE, LOAD_DOUBLE, LOAD_HALF, LOAD_WORD, OR, SHIFT_RIGHT, STACK, STORE_BYTE,
    STORE_DOUBLE, STORE_HALF, STORE_WORD, TO_NETWORK, XOR, XOR_REGISTER,
};
use coracle_bpf::{Instruction, Map, ProgramBuilder, Register};
use std::io;

/// IPv4, UDP, VXLAN and inner Ethernet header.
const ENCAPSULATION_BYTES: i16 = 50;
/// The same with the outer Ethernet header.
const HEADERS_BYTES: i16 = 64;
/// Offset of the inner destination MAC address (the other node's device), the key of stored headers.
const INNER_DESTINATION: i16 = 50;
/// More than a cluster has.
const NODES_MAX: u32 = 256;
/// Lifetime of stored headers. Each connection passes the rules once a second, and the kernel's frame then renews them.
const LIFETIME_NS: u32 = 2_000_000_000;

/// `struct __sk_buff`.
const BYTES_AT: i16 = 0;
const PACKET_TYPE_AT: i16 = 4;

const RANDOM: u32 = 7;
const SUM: u32 = 28;
/// `BPF_ADJ_ROOM_MAC`.
const AFTER_ETHERNET: i32 = 1;
/// `BPF_F_ADJ_ROOM_FIXED_GSO`: keeps the segment size of merged packets.
const FIXED_SIZE: i32 = 1;
/// The same with `BPF_F_ADJ_ROOM_ENCAP_` `L3_IPV4`, `L4_UDP`, `L2_ETH` and `L2(14)`.
const AS_TUNNEL: u64 = 14 << 56 | 0x40 | 0x10 | 0x2 | 1;

/// Offsets in a map value: expiry time, link, headers.
const EXPIRES: i16 = 0;
const LINK: i16 = 8;
const HEADERS: i16 = 16;
const VALUE_BYTES: i16 = HEADERS + HEADERS_BYTES;
/// Offsets of the map's key and value on the stack, below the space for a connection's key.
const VALUE: i16 = 176;
const KEY: i16 = VALUE + 8;

const STORED: Register = 8;

/// Creates the map with the stored headers for each node.
pub fn headers_map() -> io::Result<Map> {
    Map::lru_hash(8, VALUE_BYTES as u32, NODES_MAX)
}

/// Writes the map's key for the MAC address at `from` + `at`.
fn write_key(program: &mut ProgramBuilder, from: Register, at: i16) {
    program
        .set(1, 0)
        .instruction(STORE_DOUBLE, STACK, 1, -KEY, 0);
    for half in [0, 2, 4] {
        program
            .instruction(LOAD_HALF, 1, from, at + half, 0)
            .instruction(STORE_HALF, STACK, 1, half - KEY, 0);
    }
}

/// Program for packets sent on a link to other nodes: stores the headers of the kernel's frames.
pub fn record_headers(headers: &Map) -> Vec<Instruction> {
    let value = |at: i16| at - VALUE;
    let header = |at: i16| value(HEADERS + at);
    let mut program = ProgramBuilder::default();
    program
        .copy(PACKET, CONTEXT)
        // Skip frames that `encapsulate` made.
        .instruction(LOAD_WORD, 1, PACKET, MARK_AT, 0)
        .jump(IF_ANY_BIT, 1, MARK, "was encapsulated")
        .copy(1, PACKET)
        .set(2, 0)
        .stack_address(3, VALUE - HEADERS)
        .set(4, HEADERS_BYTES.into())
        .call(LOAD_BYTES)
        .jump(IF_NOT_EQUAL, 0, 0, "go on");
    // IPv4 in Ethernet, a UDP checksum of 0, and again IPv4 in Ethernet.
    for (at, half) in [(12, 0x0800), (36, PORT), (40, 0), (62, 0x0800_u16)] {
        program
            .instruction(LOAD_HALF, 1, STACK, header(at), 0)
            .jump(IF_NOT_EQUAL, 1, half.to_be().into(), "go on");
    }
    let [_, vni @ ..] = Vni::COMMON.number().to_be_bytes();
    let vni = (46..).zip(vni.map(u32::from));
    for (at, byte) in [(14, 0x45), (23, UDP)].into_iter().chain(vni) {
        program
            .instruction(LOAD_BYTE, 1, STACK, header(at), 0)
            .jump(IF_NOT_EQUAL, 1, byte, "go on");
    }
    write_key(&mut program, STACK, header(INNER_DESTINATION));
    program
        .call(NOW_NS)
        .instruction(ADD, 0, 0, 0, LIFETIME_NS)
        .instruction(STORE_DOUBLE, STACK, 0, value(EXPIRES), 0)
        .instruction(LOAD_WORD, 1, PACKET, LINK_AT, 0)
        .instruction(STORE_DOUBLE, STACK, 1, value(LINK), 0)
        // Clear the DSCP/ECN byte and the header checksum, which belong to the single frame.
        .set(1, 0)
        .instruction(STORE_BYTE, STACK, 1, header(15), 0)
        .instruction(STORE_HALF, STACK, 1, header(24), 0)
        .map(1, headers)
        .stack_address(2, KEY)
        .stack_address(3, VALUE)
        .set(4, 0)
        .call(MAP_UPDATE)
        .label("go on")
        .exit(CONTINUE)
        .label("was encapsulated")
        .instruction(AND, 1, 0, 0, !MARK)
        .instruction(STORE_WORD, PACKET, 1, MARK_AT, 0)
        .exit(CONTINUE)
        .finish()
}

/// Sends the packet to another node with the stored headers. The MAC address of that node's device is `to` bytes after
/// the address in [`WORD`]. Jumps to `otherwise` if there are no valid headers for it.
pub fn encapsulate(program: &mut ProgramBuilder, headers: &Map, to: i16, otherwise: &'static str) {
    let header = |at: i16| HEADERS + at - VALUE;
    write_key(program, WORD, to);
    program
        .map(1, headers)
        .stack_address(2, KEY)
        .call(MAP_LOOKUP)
        .jump(IF_EQUAL, 0, 0, otherwise)
        .copy(STORED, 0)
        .instruction(LOAD_DOUBLE, 1, STORED, EXPIRES, 0)
        .jump_register(IF_ABOVE_REGISTER, NOW, 1, otherwise)
        .instruction(LOAD_WORD, WORD, PACKET, BYTES_AT, 0)
        // With the headers, the packet would exceed IPv4's length limit.
        .jump(IF_ABOVE, WORD, 0xff00, "go on");
    for at in (0..HEADERS_BYTES).step_by(8) {
        program
            .instruction(LOAD_DOUBLE, 1, STORED, HEADERS + at, 0)
            .instruction(STORE_DOUBLE, STACK, 1, header(at), 0);
    }
    // The packet's length includes its Ethernet header, which is the last 14 bytes of the new headers.
    for (at, more) in [
        (16, ENCAPSULATION_BYTES - 14),
        (38, ENCAPSULATION_BYTES - 14 - 20),
    ] {
        program
            .copy(1, WORD)
            .instruction(ADD, 1, 0, 0, more as u32)
            .instruction(TO_NETWORK, 1, 0, 0, 16)
            .instruction(STORE_HALF, STACK, 1, header(at), 0);
    }
    program
        // Derive the UDP source port from the connection's ports, within the dynamic range.
        .instruction(LOAD_WORD, 1, STACK, PORTS, 0)
        .copy(2, 1)
        .instruction(SHIFT_RIGHT, 2, 0, 0, 16)
        .instruction(XOR_REGISTER, 1, 2, 0, 0)
        .instruction(OR, 1, 0, 0, 0xc000_u16.to_be().into())
        .instruction(STORE_HALF, STACK, 1, header(34), 0)
        .call(RANDOM)
        .instruction(STORE_HALF, STACK, 0, header(18), 0)
        .set(1, 0)
        .set(2, 0)
        .stack_address(3, -header(14))
        .set(4, 20)
        .set(5, 0)
        .call(SUM);
    for _ in 0..2 {
        program
            .copy(1, 0)
            .instruction(SHIFT_RIGHT, 1, 0, 0, 16)
            .instruction(AND, 0, 0, 0, 0xffff)
            .instruction(ADD_REGISTER, 0, 1, 0, 0);
    }
    program
        .instruction(XOR, 0, 0, 0, 0xffff)
        .instruction(STORE_HALF, STACK, 0, header(24), 0)
        .copy(1, PACKET)
        .set(2, ENCAPSULATION_BYTES.into())
        .set(3, AFTER_ETHERNET)
        .set_wide(4, AS_TUNNEL)
        .call(ADJUST_ROOM)
        .jump(IF_NOT_EQUAL, 0, 0, "go on")
        .copy(1, PACKET)
        .set(2, 0)
        .stack_address(3, -header(0))
        .set(4, HEADERS_BYTES.into())
        .set(5, 0)
        .call(STORE_BYTES)
        .jump(IF_EQUAL, 0, 0, "is encapsulated")
        .exit(DROP)
        .label("is encapsulated")
        // Tells `record_headers` to skip this frame.
        .instruction(LOAD_WORD, 1, PACKET, MARK_AT, 0)
        .instruction(OR, 1, 0, 0, MARK)
        .instruction(STORE_WORD, PACKET, 1, MARK_AT, 0)
        .instruction(LOAD_WORD, 1, STORED, LINK, 0)
        .set(2, 0)
        .call(REDIRECT)
        .instruction(EXIT, 0, 0, 0, 0);
}

/// Program for packets received on a link to other nodes. `device`: index of the overlay device, which would receive
/// them otherwise.
pub fn decapsulate(map: &Map, device: u32) -> Vec<Instruction> {
    let outer = |at: i16| head(at - ENCAPSULATION_BYTES);
    let [_, vni @ ..] = Vni::COMMON.number().to_be_bytes();
    let mut program = ProgramBuilder::default();
    program
        .copy(PACKET, CONTEXT)
        // `PACKET_HOST`: addressed to this node.
        .instruction(LOAD_WORD, 1, PACKET, PACKET_TYPE_AT, 0)
        .jump(IF_NOT_EQUAL, 1, 0, "go on");
    load_headers(&mut program, ENCAPSULATION_BYTES);
    program
        .instruction(LOAD_BYTE, 1, STACK, outer(0), 0)
        .jump(IF_NOT_EQUAL, 1, 0x45, "go on")
        // On congestion (RFC 6040), let the kernel copy the mark to the inner packet.
        .instruction(LOAD_BYTE, 1, STACK, outer(1), 0)
        .instruction(AND, 1, 0, 0, 3)
        .jump(IF_EQUAL, 1, 3, "go on")
        .instruction(LOAD_HALF, 1, STACK, outer(6), 0)
        .jump(IF_ANY_BIT, 1, IS_FRAGMENT, "go on")
        .instruction(LOAD_BYTE, 1, STACK, outer(9), 0)
        .jump(IF_NOT_EQUAL, 1, UDP, "go on")
        .instruction(LOAD_HALF, 1, STACK, outer(22), 0)
        .jump(IF_NOT_EQUAL, 1, PORT.to_be().into(), "go on");
    for (at, byte) in (32..).zip(vni) {
        program.instruction(LOAD_BYTE, 1, STACK, outer(at), 0).jump(
            IF_NOT_EQUAL,
            1,
            byte.into(),
            "go on",
        );
    }
    build_key(&mut program, ENCAPSULATION_BYTES);
    program
        .set(1, device.cast_signed())
        .instruction(STORE_WORD, STACK, 1, KEY_LINK, 0);
    look_up(&mut program, map);
    program
        .jump(IF_NOT_EQUAL, 1, 0, "go on")
        .copy(1, PACKET)
        .set(2, i32::from(-ENCAPSULATION_BYTES))
        .set(3, AFTER_ETHERNET)
        .set(4, FIXED_SIZE)
        .call(ADJUST_ROOM)
        .jump(IF_NOT_EQUAL, 0, 0, "go on");
    redirect_to_pod(&mut program);
    program.finish()
}
