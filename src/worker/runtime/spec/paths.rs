//! Paths in /proc and /sys that unprivileged containers cannot see or write: those of kubelet's
//! `ConvertToRuntimeMaskedPaths`, which has a few more than containerd.

const MASKED: [&str; 12] = [
    "/proc/acpi",
    "/proc/asound",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/devices/virtual/powercap",
    "/sys/firmware",
];

pub const READ_ONLY: [&str; 5] = [
    "/proc/bus",
    "/proc/fs",
    "/proc/irq",
    "/proc/sys",
    "/proc/sysrq-trigger",
];

/// All masked paths, for this number of processors. Their `thermal_throttle` directories are masked because
/// temperatures reveal what other containers compute.
pub fn masked(processors: usize) -> Vec<String> {
    let throttles =
        (0..processors).map(|n| format!("/sys/devices/system/cpu/cpu{n}/thermal_throttle"));
    MASKED
        .iter()
        .map(|path| (*path).to_owned())
        .chain(throttles)
        .collect()
}
