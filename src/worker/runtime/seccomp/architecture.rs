//! The architectures that a filter distinguishes, and their system call numbers.

use std::str::FromStr;
use syscalls::{aarch64, arm, riscv64, x86, x86_64};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Architecture {
    X86_64,
    X86,
    Aarch64,
    Arm,
    Riscv64,
}

/// This binary's architecture first, then the other one that the machine may run: 32-bit programs, or a 64-bit kernel
/// below a 32-bit userland.
#[cfg(target_arch = "x86_64")]
pub const NATIVE: [Architecture; 2] = [Architecture::X86_64, Architecture::X86];
#[cfg(target_arch = "aarch64")]
pub const NATIVE: [Architecture; 2] = [Architecture::Aarch64, Architecture::Arm];
#[cfg(target_arch = "arm")]
pub const NATIVE: [Architecture; 2] = [Architecture::Arm, Architecture::Aarch64];
#[cfg(target_arch = "riscv64")]
pub const NATIVE: [Architecture; 1] = [Architecture::Riscv64];

/// Valid OCI names of architectures that we do not support; profiles may list them.
const UNSUPPORTED: [&str; 14] = [
    "SCMP_ARCH_X32",
    "SCMP_ARCH_MIPS",
    "SCMP_ARCH_MIPS64",
    "SCMP_ARCH_MIPS64N32",
    "SCMP_ARCH_MIPSEL",
    "SCMP_ARCH_MIPSEL64",
    "SCMP_ARCH_MIPSEL64N32",
    "SCMP_ARCH_PPC",
    "SCMP_ARCH_PPC64",
    "SCMP_ARCH_PPC64LE",
    "SCMP_ARCH_S390",
    "SCMP_ARCH_S390X",
    "SCMP_ARCH_PARISC",
    "SCMP_ARCH_PARISC64",
];

/// 32-bit ARM's private calls (`__ARM_NR_BASE` of asm/unistd.h) and alternative names in profiles, which the common
/// table lacks. Without `set_tls` no program starts.
const ARM_EXTRA_CALLS: [(&str, u32); 4] = [
    ("breakpoint", 0x0F_0001),
    ("cacheflush", 0x0F_0002),
    ("set_tls", 0x0F_0005),
    ("sync_file_range2", 341),
];

impl Architecture {
    /// Parses an OCI name; `None` for an unsupported architecture.
    pub fn from_oci_name(name: &str) -> Result<Option<Architecture>, String> {
        Ok(Some(match name {
            "SCMP_ARCH_X86_64" => Architecture::X86_64,
            "SCMP_ARCH_X86" => Architecture::X86,
            "SCMP_ARCH_AARCH64" => Architecture::Aarch64,
            "SCMP_ARCH_ARM" => Architecture::Arm,
            "SCMP_ARCH_RISCV64" => Architecture::Riscv64,
            other if UNSUPPORTED.contains(&other) => return Ok(None),
            other => return Err(format!("unknown architecture {other:?}")),
        }))
    }

    pub fn oci_name(self) -> &'static str {
        match self {
            Architecture::X86_64 => "SCMP_ARCH_X86_64",
            Architecture::X86 => "SCMP_ARCH_X86",
            Architecture::Aarch64 => "SCMP_ARCH_AARCH64",
            Architecture::Arm => "SCMP_ARCH_ARM",
            Architecture::Riscv64 => "SCMP_ARCH_RISCV64",
        }
    }

    /// `AUDIT_ARCH_*` of linux/audit.h: the ELF machine with flags for 64 bits and little endian.
    pub fn audit_number(self) -> u32 {
        match self {
            Architecture::X86_64 => 0xC000_003E,
            Architecture::X86 => 0x4000_0003,
            Architecture::Aarch64 => 0xC000_00B7,
            Architecture::Arm => 0x4000_0028,
            Architecture::Riscv64 => 0xC000_00F3,
        }
    }

    /// The number of a system call; `None` if this architecture does not have it.
    pub fn call_number(self, name: &str) -> Option<u32> {
        match self {
            Architecture::X86_64 => x86_64::Sysno::from_str(name).ok().map(|n| n.id() as u32),
            Architecture::X86 => x86::Sysno::from_str(name).ok().map(|n| n.id() as u32),
            Architecture::Aarch64 => {
                // The crate uses another name for this call, which `ls` needs.
                let name = if name == "newfstatat" {
                    "fstatat"
                } else {
                    name
                };
                aarch64::Sysno::from_str(name).ok().map(|n| n.id() as u32)
            }
            Architecture::Riscv64 => riscv64::Sysno::from_str(name).ok().map(|n| n.id() as u32),
            Architecture::Arm => ARM_EXTRA_CALLS
                .iter()
                .find(|(own, _)| *own == name)
                .map(|(_, number)| *number)
                .or_else(|| arm::Sysno::from_str(name).ok().map(|n| n.id() as u32)),
        }
    }
}
