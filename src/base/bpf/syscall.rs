//! The bpf(2) system call.
#![allow(unsafe_code)] // bpf(2) takes a pointer to a union.

use super::Instruction;
use std::ffi::CStr;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd};

/// Commands, from linux/bpf.h.
const MAP_CREATE: libc::c_int = 0;
const PROG_LOAD: libc::c_int = 5;
const PROG_ATTACH: libc::c_int = 8;
/// `BPF_MAP_TYPE_LRU_HASH`.
const LRU_HASH: u32 = 9;
/// `BPF_CGROUP_DEVICE`.
const CGROUP_DEVICE: u32 = 6;
/// `BPF_F_ALLOW_MULTI`: programs of parent cgroups still apply.
const ALLOW_MULTI: u32 = 2;
/// The license of this project.
const LICENSE: &CStr = c"Apache-2.0";

/// Program type, `BPF_PROG_TYPE_*`.
#[derive(Debug, Clone, Copy)]
pub enum ProgramType {
    /// `SCHED_CLS`: handles packets that enter or leave a network interface.
    SchedClassifier = 3,
    /// `CGROUP_DEVICE`: allows or denies access to devices by processes in a cgroup.
    CgroupDevice = 15,
}

/// The fields of `union bpf_attr` used to load a program; the kernel requires zeros in the rest.
#[repr(C)]
#[derive(Default)]
struct LoadAttributes {
    kind: u32,
    count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
}

#[repr(C)]
struct AttachAttributes {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

#[repr(C)]
struct CreateMapAttributes {
    kind: u32,
    key_bytes: u32,
    value_bytes: u32,
    entries_max: u32,
}

/// Loads a program. The kernel verifies that it terminates and only reads allowed memory. It stays loaded as long as
/// the descriptor is open or the program is attached.
pub fn load(purpose: ProgramType, program: &[Instruction]) -> io::Result<OwnedFd> {
    let mut attributes = LoadAttributes {
        kind: purpose as u32,
        count: program.len() as u32,
        instructions: program.as_ptr().expose_provenance() as u64,
        license: LICENSE.as_ptr().expose_provenance() as u64,
        ..LoadAttributes::default()
    };
    create_descriptor(PROG_LOAD, &mut attributes)
}

/// Attaches a [`ProgramType::CgroupDevice`] program to a cgroup v2 directory. It stays attached until the cgroup is removed.
pub fn attach_to_cgroup(cgroup: BorrowedFd, program: BorrowedFd) -> io::Result<()> {
    let mut attributes = AttachAttributes {
        target: cgroup.as_raw_fd().cast_unsigned(),
        program: program.as_raw_fd().cast_unsigned(),
        kind: CGROUP_DEVICE,
        flags: ALLOW_MULTI,
    };
    bpf(PROG_ATTACH, &mut attributes).map(drop)
}

/// A BPF map. It exists as long as this descriptor or a program that uses it.
#[derive(Debug)]
pub struct Map(OwnedFd);

impl Map {
    /// A hash map that evicts the least recently used entries when full.
    pub fn lru_hash(key_bytes: u32, value_bytes: u32, entries_max: u32) -> io::Result<Map> {
        let mut attributes = CreateMapAttributes {
            kind: LRU_HASH,
            key_bytes,
            value_bytes,
            entries_max,
        };
        create_descriptor(MAP_CREATE, &mut attributes).map(Map)
    }

    /// File descriptor, by which a program refers to the map.
    pub fn descriptor(&self) -> u32 {
        self.0.as_fd().as_raw_fd().cast_unsigned()
    }
}

/// Runs a command that returns a file descriptor.
fn create_descriptor<T>(command: libc::c_int, attributes: &mut T) -> io::Result<OwnedFd> {
    let descriptor = bpf(command, attributes)?;
    // SAFETY: the kernel just created this descriptor for us.
    Ok(unsafe { OwnedFd::from_raw_fd(descriptor) })
}

/// Runs a command. The kernel may write further results into the attributes.
fn bpf<T>(command: libc::c_int, attributes: &mut T) -> io::Result<i32> {
    // SAFETY: the attributes and everything they point to outlive the call, and the size is correct.
    let result = unsafe {
        libc::syscall(
            libc::SYS_bpf,
            command,
            std::ptr::from_mut(attributes),
            size_of::<T>() as libc::c_uint,
        )
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    i32::try_from(result).map_err(io::Error::other)
}

pub mod test_run {
    //! Runs a program on a test packet (`BPF_PROG_TEST_RUN`).
    use super::{AsRawFd, BorrowedFd, bpf, io};

    const PROG_TEST_RUN: libc::c_int = 10;
    /// Length of `struct __sk_buff` up to the last field that a test may set, in words.
    const CONTEXT_WORDS: usize = 48;

    #[repr(C)]
    #[derive(Default)]
    struct TestRun {
        program: u32,
        answer: u32,
        packet_bytes: u32,
        packet_out_bytes: u32,
        packet: u64,
        packet_out: u64,
        repeat: u32,
        duration: u32,
        context_bytes: u32,
        context_out_bytes: u32,
        context: u64,
        context_out: u64,
    }

    /// Runs a `SchedClassifier` program on `packet`, with `words` of its context set (index in `struct __sk_buff` and
    /// value). Returns the program's return value and the resulting packet.
    pub fn run(
        program: BorrowedFd,
        packet: &[u8],
        words: &[(usize, u32)],
    ) -> io::Result<(i32, Vec<u8>)> {
        let mut context = [0u32; CONTEXT_WORDS];
        for (place, word) in words {
            *context.get_mut(*place).ok_or(io::ErrorKind::InvalidInput)? = *word;
        }
        let mut made = vec![0u8; 2048];
        let mut attributes = TestRun {
            program: program.as_raw_fd().cast_unsigned(),
            packet_bytes: packet.len() as u32,
            packet: packet.as_ptr().expose_provenance() as u64,
            packet_out_bytes: made.len() as u32,
            packet_out: made.as_mut_ptr().expose_provenance() as u64,
            context_bytes: size_of_val(&context) as u32,
            context: context.as_ptr().expose_provenance() as u64,
            ..TestRun::default()
        };
        bpf(PROG_TEST_RUN, &mut attributes)?;
        made.truncate(attributes.packet_out_bytes as usize);
        Ok((attributes.answer.cast_signed(), made))
    }
}
