//! Registers and opcodes of eBPF that are used here, from linux/bpf_common.h and linux/bpf.h.

use super::Register;

pub const RETURN_VALUE: Register = 0;
pub const CONTEXT: Register = 1;
/// The end of the stack; values on it have negative offsets.
pub const STACK: Register = 10;

/// Loads from memory: `to = *(from + offset)`.
pub const LOAD_BYTE: u8 = 0x71; // BPF_LDX | BPF_MEM | BPF_B
pub const LOAD_HALF: u8 = 0x69; // BPF_LDX | BPF_MEM | BPF_H
pub const LOAD_WORD: u8 = 0x61; // BPF_LDX | BPF_MEM | BPF_W
pub const LOAD_DOUBLE: u8 = 0x79; // BPF_LDX | BPF_MEM | BPF_DW
/// Loads a 64-bit value, which takes two instructions. With [`MAP_DESCRIPTOR`] as the source register it loads a map.
pub const LOAD_WIDE: u8 = 0x18; // BPF_LD | BPF_IMM | BPF_DW
pub const MAP_DESCRIPTOR: Register = 1; // BPF_PSEUDO_MAP_FD
/// Stores to memory: `*(to + offset) = from`.
pub const STORE_BYTE: u8 = 0x73; // BPF_STX | BPF_MEM | BPF_B
pub const STORE_HALF: u8 = 0x6b; // BPF_STX | BPF_MEM | BPF_H
pub const STORE_WORD: u8 = 0x63; // BPF_STX | BPF_MEM | BPF_W
pub const STORE_DOUBLE: u8 = 0x7b; // BPF_STX | BPF_MEM | BPF_DW

pub const MOVE: u8 = 0xb7; // BPF_ALU64 | BPF_MOV | BPF_K
pub const COPY: u8 = 0xbf; // BPF_ALU64 | BPF_MOV | BPF_X
pub const ADD: u8 = 0x07; // BPF_ALU64 | BPF_ADD | BPF_K
pub const AND: u8 = 0x57; // BPF_ALU64 | BPF_AND | BPF_K
pub const OR: u8 = 0x47; // BPF_ALU64 | BPF_OR | BPF_K
pub const XOR: u8 = 0xa7; // BPF_ALU64 | BPF_XOR | BPF_K
pub const SHIFT_RIGHT: u8 = 0x77; // BPF_ALU64 | BPF_RSH | BPF_K
pub const ADD_REGISTER: u8 = 0x0f; // BPF_ALU64 | BPF_ADD | BPF_X
pub const XOR_REGISTER: u8 = 0xaf; // BPF_ALU64 | BPF_XOR | BPF_X
/// Converts to network byte order; the immediate is the number of bits.
pub const TO_NETWORK: u8 = 0xdc; // BPF_ALU | BPF_END | BPF_TO_BE

pub const IF_EQUAL: u8 = 0x15; // BPF_JMP | BPF_JEQ | BPF_K
pub const IF_NOT_EQUAL: u8 = 0x55; // BPF_JMP | BPF_JNE | BPF_K
pub const IF_ANY_BIT: u8 = 0x45; // BPF_JMP | BPF_JSET | BPF_K
pub const IF_ABOVE: u8 = 0x25; // BPF_JMP | BPF_JGT | BPF_K
/// Compares two registers.
pub const IF_ABOVE_REGISTER: u8 = 0x2d; // BPF_JMP | BPF_JGT | BPF_X
pub const CALL: u8 = 0x85; // BPF_JMP | BPF_CALL
pub const EXIT: u8 = 0x95; // BPF_JMP | BPF_EXIT
