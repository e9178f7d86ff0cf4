//! Evaluates the facts. Does no I/O.

use super::cgroup;
use super::cmdline::{ENABLE_PARAMETERS, with_memory_controller};
use super::facts::{Facts, Module, Port};
use super::hardware;
use super::isolation;
use super::kubelet_port;
use super::latency;
use super::recommendations;
use super::{Check, Level};
use crate::admin::service_file;

const MIB: u64 = 1024 * 1024;
/// 2025-01-01, before the first release: an earlier time means a board without a clock battery that has not
/// synchronized yet.
const CLOCK_FLOOR_SECONDS: u64 = 1_735_689_600;
/// Space for the store, a snapshot and a small image.
const DISK_FAIL_BYTES: u64 = 256 * MIB;
/// Space for a few typical images.
const DISK_WARN_BYTES: u64 = 2048 * MIB;
/// An unpacked distribution image has about ten thousand files.
const INODES_WARN: u64 = 50_000;
/// Memory of the node itself, the kernel and the system.
const MEMORY_BASE_BYTES: u64 = 96 * MIB;
/// Memory of a small container with its shim.
const MEMORY_PER_POD_BYTES: u64 = 3 * MIB;
/// First kernel with `mount_setattr`, which sets the options of containers' mounts.
const KERNEL_MIN: (u32, u32) = (5, 12);
/// Names in `/proc/self/ns`.
const NAMESPACES: [&str; 6] = ["net", "pid", "mnt", "ipc", "uts", "user"];
/// File systems that overlayfs cannot use as upper layer.
/// <https://docs.kernel.org/filesystems/overlayfs.html#upper-and-lower>
const UNSUPPORTED_BY_OVERLAYFS: [&str; 9] = [
    "overlay", "nfs", "nfs4", "vfat", "msdos", "exfat", "cifs", "9p", "squashfs",
];

pub fn cannot_hold_containers(file_system: &str) -> bool {
    UNSUPPORTED_BY_OVERLAYFS.contains(&file_system) || file_system.starts_with("fuse")
}

/// All checks, in the order in which to fix them.
pub fn check(facts: &Facts) -> Vec<Check> {
    let mut checks = vec![root(facts), kernel(facts), namespaces(facts)];
    checks.extend(
        facts
            .modules
            .iter()
            .map(|(name, state)| module(name, *state)),
    );
    checks.extend([
        controllers(facts),
        nft(facts),
        forwarding(facts),
        clock(facts),
        disk(facts),
        filesystem(facts),
        port(facts),
        kubelet_port::check(&facts.kubelet_port),
        memory(facts),
    ]);
    checks.extend(options(facts));
    checks.extend(page_size(facts.page_bytes));
    checks.extend(facts.address_bits.and_then(address_space));
    checks.extend(latency::check(&facts.latency));
    checks.extend(hardware::check(&facts.hardware));
    checks.extend(recommendations::check(&facts.recommendations));
    let filesystem = facts.disk.as_ref().and_then(|d| d.filesystem.as_deref());
    let kernel = facts.kernel.as_deref().map(version);
    checks.extend(isolation::check(&facts.isolation, kernel, filesystem));
    checks
}

/// The first two numbers of a release such as `6.12.34-v8`.
fn version(release: &str) -> (u32, u32) {
    let mut numbers = release
        .split(|c: char| !c.is_ascii_digit())
        .map(|n| n.parse().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0))
}

fn root(facts: &Facts) -> Check {
    if facts.is_root {
        Check::ok("root", "running as root")
    } else {
        let remedy = "run `sudo coracle doctor`; `up` needs root too";
        Check::new(Level::Fail, "root", "not running as root", remedy)
    }
}

fn kernel(facts: &Facts) -> Check {
    let Some(release) = &facts.kernel else {
        return Check::new(
            Level::Warn,
            "kernel",
            "cannot read the version",
            "is /proc mounted?",
        );
    };
    if version(release) >= KERNEL_MIN {
        Check::ok("kernel", release)
    } else {
        let remedy = format!(
            "upgrade to Linux {}.{} or later",
            KERNEL_MIN.0, KERNEL_MIN.1
        );
        Check::new(
            Level::Fail,
            "kernel",
            format!("{release} is too old"),
            remedy,
        )
    }
}

fn namespaces(facts: &Facts) -> Check {
    let subject = "namespaces";
    if facts.namespaces.is_empty() {
        return Check::new(
            Level::Warn,
            subject,
            "cannot read /proc/self/ns",
            "is /proc mounted?",
        );
    }
    let lacking: Vec<_> = NAMESPACES
        .iter()
        .filter(|n| !facts.namespaces.contains(**n))
        .copied()
        .collect();
    // Only pods that ask for `hostUsers: false` need user namespaces.
    let level = match lacking.as_slice() {
        [] => return Check::ok(subject, NAMESPACES.join(" ")),
        ["user"] => Level::Warn,
        _ => Level::Fail,
    };
    let how = format!("the kernel lacks {}", lacking.join(" "));
    Check::new(
        level,
        subject,
        how,
        "use a kernel with CONFIG_NAMESPACES and all of its options",
    )
}

fn module(name: &'static str, state: Module) -> Check {
    match state {
        Module::Present => Check::ok(name, "in the kernel"),
        Module::Loadable => {
            let remedy = format!("`coracle doctor --fix`, or: modprobe {name}");
            Check::new(Level::Warn, name, "the module is not loaded", remedy)
        }
        Module::Missing => {
            let mend = "install the kernel's modules, or reboot if the kernel was just upgraded";
            Check::new(Level::Fail, name, "not supported by the kernel", mend)
        }
        Module::Unknown => {
            let mend = "nothing to do if pods start; else use a kernel that supports it";
            Check::new(
                Level::Warn,
                name,
                "cannot tell whether the kernel supports it",
                mend,
            )
        }
    }
}

fn controllers(facts: &Facts) -> Check {
    let subject = "cgroups";
    if facts.cgroup_controllers.is_empty() {
        let remedy = "mount cgroup2 at /sys/fs/cgroup (systemd does)";
        return Check::new(Level::Fail, subject, "no controller found", remedy);
    }
    let has = |name: &&&str| facts.cgroup_controllers.contains(**name);
    let lacking: Vec<_> = cgroup::NEEDED.iter().filter(|n| !has(n)).copied().collect();
    if lacking.is_empty() {
        return Check::ok(subject, cgroup::NEEDED.join(" "));
    }
    let mend = match &facts.kernel_command_line {
        Err(error) => error.to_string(),
        Ok(Some(line)) if lacking.contains(&"memory") => match with_memory_controller(&line.text) {
            Ok(None) => "already enabled on the kernel command line: reboot".to_owned(),
            Ok(Some(_)) => format!(
                "run `coracle doctor --fix`, or add `{}` to the end of the line in {}; then reboot",
                ENABLE_PARAMETERS.join(" "),
                line.path.display()
            ),
            Err(error) => format!("{}: {error}", line.path.display()),
        },
        Ok(_) => {
            "boot a kernel with these controllers, without cgroup_disable= on its command line"
                .to_owned()
        }
    };
    Check::new(
        Level::Fail,
        subject,
        format!("missing {}", lacking.join(" ")),
        mend,
    )
}

fn nft(facts: &Facts) -> Check {
    match &facts.nft {
        Some(path) => Check::ok("nft", path.display().to_string()),
        None => Check::new(Level::Fail, "nft", "not installed", "apt install nftables"),
    }
}

/// Only reports options that the node refuses.
fn options(facts: &Facts) -> Option<Check> {
    let error = facts.service.error.as_deref()?;
    let remedy = format!("correct them in /{}", service_file::FILE);
    Some(Check::new(Level::Fail, "options", error, remedy))
}

/// Only reports pages that some images cannot use.
fn page_size(bytes: u64) -> Option<Check> {
    let finding = format!(
        "{} KiB: 32-bit images do not run, nor those with an allocator that was built for 4 KiB, such as jemalloc",
        bytes / 1024
    );
    let remedy = "if you need them on a Raspberry Pi 5, add `kernel=kernel8.img` to /boot/firmware/config.txt and reboot";
    (bytes > 4096).then(|| Check::new(Level::Warn, "page size", finding, remedy))
}

/// Only reports 64-bit kernels with short addresses. Never a warning: Raspberry Pi OS has no other kernel for most
/// boards, and few images need one.
fn address_space(bits: u32) -> Option<Check> {
    let finding = format!(
        "{bits} bits: Envoy and other programs with tcmalloc abort with \"Out of memory\"; if you need them, use a kernel with 48-bit addresses, such as Debian's"
    );
    (33..47)
        .contains(&bits)
        .then(|| Check::ok("address space", finding))
}

fn forwarding(facts: &Facts) -> Check {
    let subject = "ip_forward";
    match facts.ip_forward {
        Some(true) => Check::ok(subject, "on"),
        Some(false) => Check::new(
            Level::Warn,
            subject,
            "off",
            "`up` enables it; to enable it now, run `coracle doctor --fix`",
        ),
        None => Check::new(
            Level::Warn,
            subject,
            "cannot read the setting",
            "is /proc mounted?",
        ),
    }
}

fn clock(facts: &Facts) -> Check {
    if facts.now_seconds >= CLOCK_FLOOR_SECONDS {
        return Check::ok("clock", "plausible");
    }
    let remedy = "the board has no clock battery or it is empty: synchronize the clock with a time server (systemd-timesyncd) or set it with `date -s`";
    Check::new(Level::Warn, "clock", "set to a date before 2025", remedy)
}

fn disk(facts: &Facts) -> Check {
    let Some(disk) = &facts.disk else {
        return Check::new(
            Level::Warn,
            "disk",
            "cannot read the free space",
            "does the data directory's parent exist?",
        );
    };
    let how = format!(
        "{} MiB free, {} inodes free",
        disk.free_bytes / MIB,
        disk.free_inodes
    );
    let remedy = "remove files, or put the data directory on a larger disk (--data-dir)";
    if disk.free_bytes < DISK_FAIL_BYTES {
        Check::new(Level::Fail, "disk", how, remedy)
    } else if disk.free_bytes < DISK_WARN_BYTES
        || (disk.inodes > 0 && disk.free_inodes < INODES_WARN)
    {
        Check::new(Level::Warn, "disk", how, remedy)
    } else {
        Check::ok("disk", how)
    }
}

fn filesystem(facts: &Facts) -> Check {
    let subject = "file system";
    match facts
        .disk
        .as_ref()
        .and_then(|disk| disk.filesystem.as_deref())
    {
        None => Check::new(
            Level::Warn,
            subject,
            "unknown",
            "use ext4, xfs, btrfs or f2fs for the data directory",
        ),
        Some(kind) if cannot_hold_containers(kind) => Check::new(
            Level::Fail,
            subject,
            format!("{kind} cannot hold the writable layers of containers"),
            "put the data directory on ext4, xfs, btrfs or f2fs (--data-dir)",
        ),
        Some(kind) => Check::ok(subject, kind),
    }
}

fn port(facts: &Facts) -> Check {
    let subject = "API port";
    let port = facts.service.listen.port();
    match &facts.api_port {
        Port::Free => Check::ok(subject, format!("{port} is free")),
        Port::Own => Check::ok(subject, format!("this node answers on {port}")),
        Port::InUse => Check::new(
            Level::Warn,
            subject,
            format!("{port} is in use"),
            format!(
                "fine if this node is running; else find the process that uses it: ss -ltnp sport = :{port}"
            ),
        ),
        Port::Unknown(cause) => Check::new(Level::Warn, subject, cause, "is the network up?"),
    }
}

fn memory(facts: &Facts) -> Check {
    let Some(bytes) = facts.memory_bytes else {
        return Check::new(
            Level::Warn,
            "memory",
            "cannot read the size",
            "is /proc mounted?",
        );
    };
    let required = MEMORY_BASE_BYTES + MEMORY_PER_POD_BYTES * u64::from(facts.pods_max);
    let how = format!("{} MiB, profile {}", bytes / MIB, facts.profile_name);
    if bytes >= required {
        return Check::ok("memory", how);
    }
    let remedy = format!(
        "the profile allows {} pods, which need {} MiB: choose a smaller profile, for example --profile pi-zero-2-w",
        facts.pods_max,
        required / MIB
    );
    Check::new(Level::Warn, "memory", how, remedy)
}
