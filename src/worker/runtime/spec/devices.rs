//! Devices: the nodes that every container may use, and the BPF program that forbids all others on cgroup v2.
//!
//! v1 has a controller with a list of rules, which libcontainer writes. On v2 a BPF program decides on every `mknod`
//! and `open` of a device node: <https://docs.kernel.org/admin-guide/cgroup-v2.html>, "Device controller"; bpf(2),
//! `BPF_PROG_TYPE_CGROUP_DEVICE`.

use coracle_bpf::opcodes::{AND, CONTEXT, IF_ANY_BIT, IF_NOT_EQUAL, LOAD_WORD, SHIFT_RIGHT};
use coracle_bpf::{Instruction, ProgramBuilder, Register};
use serde_json::{Value, json};
use std::path::PathBuf;

/// Kinds of access: `BPF_DEVCG_ACC_*` of linux/bpf.h.
pub const MKNOD: u32 = 1;
pub const READ: u32 = 2;
pub const WRITE: u32 = 4;

/// The letters for them in the OCI runtime specification.
pub const ACCESS_LETTERS: [(char, u32); 3] = [('r', READ), ('w', WRITE), ('m', MKNOD)];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// `BPF_DEVCG_DEV_BLOCK`.
    Block = 1,
    /// `BPF_DEVCG_DEV_CHAR`.
    Character = 2,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rule {
    /// `None`: both kinds.
    pub kind: Option<Kind>,
    /// `None`: all numbers.
    pub major: Option<u32>,
    pub minor: Option<u32>,
    /// Flags [`MKNOD`], [`READ`], [`WRITE`].
    pub access: u32,
}

/// A device node of the host for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Node {
    pub path: PathBuf,
    pub kind: Kind,
    pub major: u32,
    pub minor: u32,
    /// Permissions and owner on the host.
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Flags [`MKNOD`], [`READ`], [`WRITE`].
    pub access: u32,
}

impl Node {
    /// The rule that allows this device.
    pub fn rule(&self) -> Rule {
        Rule {
            kind: Some(self.kind),
            major: Some(self.major),
            minor: Some(self.minor),
            access: self.access,
        }
    }

    fn type_letter(&self) -> &'static str {
        match self.kind {
            Kind::Block => "b",
            Kind::Character => "c",
        }
    }

    /// An entry of `linux.devices`; `first_user` is the host's ID of the container's root user.
    pub fn entry(&self, first_user: u32) -> Value {
        json!({
            "path": self.path, "type": self.type_letter(), "major": self.major, "minor": self.minor, "fileMode": self.mode,
            "uid": first_user.saturating_add(self.uid), "gid": first_user.saturating_add(self.gid),
        })
    }

    /// An entry of `linux.resources.devices`, for v1's controller.
    pub fn cgroup_entry(&self) -> Value {
        let letters = ACCESS_LETTERS.into_iter();
        let access: String = letters
            .filter(|(_, flag)| self.access & flag != 0)
            .map(|(letter, _)| letter)
            .collect();
        json!({"allow": true, "type": self.type_letter(), "major": self.major, "minor": self.minor, "access": access})
    }
}

const fn character_rule(major: u32, minor: Option<u32>) -> Rule {
    Rule {
        kind: Some(Kind::Character),
        major: Some(major),
        minor,
        access: MKNOD | READ | WRITE,
    }
}

/// Default rules, as in other OCI runtimes: nodes may be created for all devices, but only these can be opened.
pub const DEFAULT_RULES: [Rule; 11] = [
    Rule {
        kind: None,
        major: None,
        minor: None,
        access: MKNOD,
    },
    character_rule(1, Some(3)),    // null
    character_rule(1, Some(5)),    // zero
    character_rule(1, Some(7)),    // full
    character_rule(1, Some(8)),    // random
    character_rule(1, Some(9)),    // urandom
    character_rule(5, Some(0)),    // tty
    character_rule(5, Some(1)),    // console
    character_rule(5, Some(2)),    // ptmx
    character_rule(136, None),     // pts
    character_rule(10, Some(200)), // net/tun
];

/// Registers of the program.
const KIND: Register = 2;
const ACCESS: Register = 3;
const MAJOR: Register = 4;
const MINOR: Register = 5;

/// Builds a program that allows an access only if a single rule allows all of it. The context is `struct
/// bpf_cgroup_dev_ctx`: the kind in the low half of its first word, the access in the high half, then major and minor.
pub fn build_program(rules: &[Rule]) -> Vec<Instruction> {
    let mut program = ProgramBuilder::default();
    program
        .instruction(LOAD_WORD, KIND, CONTEXT, 0, 0)
        .copy(ACCESS, KIND)
        .instruction(AND, KIND, 0, 0, 0xffff)
        .instruction(SHIFT_RIGHT, ACCESS, 0, 0, 16)
        .instruction(LOAD_WORD, MAJOR, CONTEXT, 4, 0)
        .instruction(LOAD_WORD, MINOR, CONTEXT, 8, 0);
    for rule in rules {
        let tests = [
            (KIND, rule.kind.map(|kind| kind as u32)),
            (MAJOR, rule.major),
            (MINOR, rule.minor),
        ];
        for (register, value) in tests {
            if let Some(value) = value {
                program.jump(IF_NOT_EQUAL, register, value, "the next rule");
            }
        }
        // The rule does not apply if other kinds of access are requested too.
        let beyond = !rule.access & (MKNOD | READ | WRITE);
        if beyond != 0 {
            program.jump(IF_ANY_BIT, ACCESS, beyond, "the next rule");
        }
        program.exit(1).label("the next rule");
    }
    program.exit(0).finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_bpf::opcodes::{COPY, EXIT, MOVE};

    /// A BPF interpreter for the operations that the program uses.
    fn run(program: &[Instruction], kind: Kind, access: u32, major: u32, minor: u32) -> u64 {
        let context = [
            u64::from(access << 16 | kind as u32),
            major.into(),
            minor.into(),
        ];
        let mut registers = [0u64; 11];
        let mut at = 0usize;
        loop {
            let now = program[at];
            let to = usize::from(now.registers & 15);
            let from = usize::from(now.registers >> 4);
            let number = u64::from(now.immediate.cast_unsigned());
            at += 1;
            match now.opcode {
                LOAD_WORD => registers[to] = context[now.offset as usize / 4],
                MOVE => registers[to] = number,
                COPY => registers[to] = registers[from],
                AND => registers[to] &= number,
                SHIFT_RIGHT => registers[to] >>= number,
                IF_NOT_EQUAL => {
                    if registers[to] != number {
                        at += now.offset as usize;
                    }
                }
                IF_ANY_BIT => {
                    if registers[to] & number != 0 {
                        at += now.offset as usize;
                    }
                }
                EXIT => return registers[0],
                other => panic!("unknown operation {other:#x}"),
            }
        }
    }

    #[test]
    fn the_default_devices() {
        let program = build_program(&DEFAULT_RULES);
        for (kind, access, major, minor, want) in [
            (Kind::Character, READ | WRITE, 1, 3, 1),
            (Kind::Character, READ, 1, 9, 1),
            (Kind::Character, READ | WRITE, 136, 7, 1),
            (Kind::Character, READ, 1, 1, 0),    // mem
            (Kind::Character, READ, 10, 200, 1), // tun
            (Kind::Character, READ, 10, 229, 0), // fuse
            (Kind::Block, READ, 8, 0, 0),
            (Kind::Block, READ, 1, 3, 0),
            (Kind::Block, MKNOD, 8, 0, 1),
            (Kind::Character, MKNOD, 10, 200, 1),
            (Kind::Block, MKNOD | READ, 8, 0, 0),
        ] {
            let got = run(&program, kind, access, major, minor);
            assert_eq!(got, want, "{kind:?} {access} {major}:{minor}");
        }
    }

    #[test]
    fn all_and_none() {
        let all = Rule {
            kind: None,
            major: None,
            minor: None,
            access: MKNOD | READ | WRITE,
        };
        assert_eq!(run(&build_program(&[all]), Kind::Block, 7, 8, 1), 1);
        assert_eq!(run(&build_program(&[]), Kind::Block, 2, 8, 1), 0);
    }
}
