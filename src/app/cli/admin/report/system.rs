//! Facts from `/proc` and `/sys`. Only the listed files and fields are shown, so serial numbers are not.

use super::source::{Host, ReadError};
use coracle_kubelet::FIRMWARE_FILE;
use coracle_upgrade::stamp::own_version;
use std::collections::BTreeSet;

/// Of one class.
const DEVICES_MAX: usize = 8;
const KERNEL_PARAMETERS: &str = "cgroup_disable cgroup_enable cgroup_memory cgroup_no_v1 fsck.repair ipv6.disable maxcpus psi ro rootfstype rw \
     systemd.unified_cgroup_hierarchy";
/// Network file systems are left out, because their sources and options may have credentials.
const FILE_SYSTEMS: &str = "btrfs cgroup cgroup2 exfat ext4 f2fs overlay squashfs vfat xfs zfs";

pub fn versions(host: &Host) -> String {
    let format = super::source::read(&host.client.data_dir.join("format"));
    [
        format!(
            "{} ({})\n",
            coracle_verbs::version::client_version(&own_version().to_string()),
            std::env::consts::ARCH
        ),
        format!("time: {:.0}\n", jiff::Timestamp::now()),
        format!("user ID: {}\n", nix::unistd::geteuid()),
        fact("data format", format),
        fields(host, "etc/os-release", &["PRETTY_NAME"]),
        file(host, "proc/sys/kernel/osrelease"),
    ]
    .concat()
}

pub fn board(host: &Host) -> String {
    [
        file(host, "proc/device-tree/model"),
        file(host, "sys/devices/system/cpu/online"),
        fields(
            host,
            "proc/cpuinfo",
            &["model name", "CPU part", "Features", "Revision", "isa"],
        ),
        fields(
            host,
            "proc/meminfo",
            &["MemTotal", "MemAvailable", "SwapTotal", "SwapFree", "Dirty"],
        ),
        file(host, FIRMWARE_FILE),
        devices(host, "sys/class/thermal", &["thermal_zone"], "type temp"),
        devices(host, "sys/class/hwmon", &["hwmon"], "name in0_lcrit_alarm"),
        devices(
            host,
            "sys/class/watchdog",
            &["watchdog"],
            "identity state timeout bootstatus",
        ),
        devices(host, "sys/class/rtc", &["rtc"], "name"),
    ]
    .concat()
}

pub fn kernel(host: &Host) -> String {
    let files = "proc/uptime proc/loadavg proc/pressure/cpu proc/pressure/io proc/pressure/memory \
        sys/fs/cgroup/cgroup.controllers sys/fs/cgroup/cgroup.subtree_control";
    let parameters = host.read("proc/cmdline").map(|line| parameters(&line));
    let files = files.split(' ').map(|path| file(host, path));
    files.chain([fact("/proc/cmdline", parameters)]).collect()
}

pub fn disks(host: &Host) -> String {
    let files = "size ro stat device/type device/name device/model device/manfid device/date device/life_time";
    let disks = devices(host, "sys/block", &["mmcblk", "nvme", "sd", "vd"], files);
    match host.read("proc/self/mounts") {
        Ok(mounts) => mounts
            .lines()
            .filter_map(|line| mount(host, line))
            .chain([disks])
            .collect(),
        Err(error) => fact("/proc/self/mounts", Err(error)) + &disks,
    }
}

/// Describes a line of `/proc/self/mounts` if the node depends on that mount.
fn mount(host: &Host, line: &str) -> Option<String> {
    let mut words = line.split(' ').skip(1);
    let point = words.next()?;
    let kind = words.next().filter(|kind| is_listed(FILE_SYSTEMS, kind))?;
    let access = words.next()?.split(',').next()?;

    let is_needed = host.client.data_dir.starts_with(point)
        || point.starts_with("/boot")
        || point.starts_with("/sys/fs/cgroup");
    is_needed.then(|| format!("mounted on {point}: {kind}, {access}\n"))
}

pub fn is_listed(list: &str, name: &str) -> bool {
    list.split(' ').any(|listed| listed == name)
}

fn parameters(line: &str) -> String {
    let is_shown = |word: &&str| {
        is_listed(
            KERNEL_PARAMETERS,
            word.split('=').next().unwrap_or_default(),
        )
    };
    // A quoted value may have spaces.
    let unquoted: String = line.split('"').step_by(2).collect();
    let (shown, others): (Vec<&str>, Vec<&str>) = unquoted.split_whitespace().partition(is_shown);
    format!("{} ({} parameters hidden)", shown.join(" "), others.len())
}

fn fact(name: &str, value: Result<String, ReadError>) -> String {
    let value = match value {
        Ok(text) => text.split_whitespace().collect::<Vec<_>>().join(" "),
        Err(error) if error.is_absent() => "does not exist".to_owned(),
        Err(error) => error.line(),
    };
    format!("{name}: {value}\n")
}

fn file(host: &Host, path: &str) -> String {
    fact(&format!("/{path}"), host.read(path))
}

fn fields(host: &Host, path: &str, names: &[&str]) -> String {
    let is_shown = |line: &&str| {
        line.split_once([':', '='])
            .is_some_and(|(name, _)| names.contains(&name.trim()))
    };
    let text = host.read(path).map(|text| {
        let lines: BTreeSet<&str> = text.lines().filter(is_shown).collect();
        Vec::from_iter(lines).join("; ")
    });
    fact(&format!("/{path}"), text)
}

/// Shows those of the `files` that each device of a class has.
fn devices(host: &Host, class: &str, prefixes: &[&str], files: &str) -> String {
    let names = std::fs::read_dir(host.root.join(class)).and_then(|entries| {
        let names = entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect::<std::io::Result<BTreeSet<String>>>()
    });
    let mut names = match names {
        Ok(names) => names,
        Err(error) => return fact(&format!("/{class}"), Err(error.into())),
    };
    names.retain(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)));
    if names.is_empty() {
        return format!("/{class}: no devices\n");
    }

    let mut text = String::new();
    for name in names.iter().take(DEVICES_MAX) {
        for file in files.split(' ') {
            let path = format!("/{class}/{name}/{file}");
            let value = host.read(&path);
            if !value.as_ref().is_err_and(ReadError::is_absent) {
                text += &fact(&path, value);
            }
        }
    }
    text
}
