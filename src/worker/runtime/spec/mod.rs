//! Builds a container's OCI runtime specification, `config.json`.
//!
//! The defaults are containerd's (`oci/spec_unix.go`): mounts here, capabilities and paths in their own files.

pub mod capabilities;
pub mod devices;
pub mod host_runtime;
mod legacy_cgroups;
mod paths;

use super::types::{ContainerSpec, Mount, Propagation};
use super::users::User;
use coracle_object::json_fields::FieldsMut;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

/// `PATH` for images without one, as in containerd.
const PATH_DEFAULT: &str = "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Exists if a kernel with cgroup v1 accounts for swap.
const LEGACY_SWAP_FILE: &str = "/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes";

/// The controllers available on cgroup v2.
#[derive(Debug, Clone, Copy)]
pub struct UnifiedControllers {
    pub cpu: bool,
    pub memory: bool,
    /// Swap can be limited.
    pub swap: bool,
}

/// The container's PID namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PidNamespace {
    Host,
    Own,
    /// The namespace of this process.
    Shared {
        with: i32,
    },
}

/// The resources that the pod and the node provide for the container.
#[derive(Debug)]
pub struct PodContext<'a> {
    /// In mount order.
    pub bind_mounts: Vec<Mount>,
    /// The shim's process ID; its namespaces are the pod's.
    pub shim_pid: i32,
    pub hostname: &'a str,
    pub pids: PidNamespace,
    /// The number of processors with a `thermal_throttle` directory in /sys.
    pub throttled_processors: usize,
    /// The host's ID of the container's root user.
    pub first_user: u32,
    /// The container's cgroup in each hierarchy, with a leading `/`.
    pub cgroup: &'a str,
    /// Mount points of the cgroup v1 hierarchies; empty on v2.
    pub legacy_hierarchies: Vec<PathBuf>,
    /// Set on cgroup v2.
    pub unified: Option<UnifiedControllers>,
    /// The host's device nodes for the container.
    pub devices: Vec<devices::Node>,
    /// The container's value, or the closest one that the kernel allows.
    pub oom_score_adj: i32,
}

/// Builds `config.json` for `container`. It has no capabilities: loading the seccomp filter needs more of them than the
/// program gets, so `Privileges` sets them as the last step before the program.
pub fn build_config(container: &ContainerSpec, user: &User, pod: &PodContext<'_>) -> Value {
    let security = &container.security;
    let resources = &container.resources;
    let mut namespaces = vec![
        json!({"type": "mount"}),
        json!({"type": "network", "path": format!("/proc/{}/ns/net", pod.shim_pid)}),
        json!({"type": "uts", "path": format!("/proc/{}/ns/uts", pod.shim_pid)}),
        json!({"type": "ipc", "path": format!("/proc/{}/ns/ipc", pod.shim_pid)}),
    ];
    match pod.pids {
        PidNamespace::Host => {}
        PidNamespace::Own => namespaces.push(json!({"type": "pid"})),
        PidNamespace::Shared { with } => {
            namespaces.push(json!({"type": "pid", "path": format!("/proc/{with}/ns/pid")}));
        }
    }
    // As with containerd, privileged containers see the host's cgroups.
    if pod.unified.is_some() && !security.privileged {
        namespaces.push(json!({"type": "cgroup"}));
    }
    let others = json!({"allow": security.privileged, "access": "rwm"});
    // A privileged container may use all devices, so it needs no list.
    let own = pod.devices.iter().filter(|_| !security.privileged);
    let own = own.map(devices::Node::cgroup_entry);
    let mut limits = json!({
        "cpu": {},
        "devices": std::iter::once(others).chain(own).collect::<Vec<_>>(),
    });
    // Omit the weight if the controller is missing, because it is not a limit.
    if pod.unified.is_none_or(|has| has.cpu) {
        limits.set(["cpu", "shares"], json!(resources.cpu_shares.max(2)));
    }
    let mut unified = serde_json::Map::new();
    let memory = container.memory;
    if let Some(bytes) = memory.swap_bytes
        && pod.unified.is_some_and(|has| has.swap)
    {
        unified.insert("memory.swap.max".to_owned(), bytes.to_string().into());
    }
    if memory.is_oom_group && pod.unified.is_some_and(|has| has.memory) {
        unified.insert("memory.oom.group".to_owned(), "1".into());
    }
    if !unified.is_empty() {
        limits.set("unified", unified);
    }
    if let (Some(quota), period) = (resources.cpu_quota_us, resources.cpu_period_us) {
        limits.set(["cpu", "quota"], json!(quota));
        limits.set(
            ["cpu", "period"],
            json!(if period == 0 { 100_000 } else { period }),
        );
    }
    if let Some(bytes) = resources.memory_limit_bytes {
        limits.set("memory", json!({"limit": bytes}));
        // v1 limits memory and swap together.
        if let Some(swap) = memory.swap_bytes
            && pod.unified.is_none()
            && Path::new(LEGACY_SWAP_FILE).exists()
        {
            limits.set(["memory", "swap"], json!(bytes.saturating_add(swap)));
        }
    }
    if !resources.huge_pages.is_empty() {
        let limit = |(size, bytes): &(String, i64)| json!({"pageSize": size, "limit": bytes});
        limits.set(
            "hugepageLimits",
            resources.huge_pages.iter().map(limit).collect::<Value>(),
        );
    }
    if let Some(count) = resources.pids_max {
        limits.set("pids", json!({"limit": count}));
    }
    let (masked, read_only): (Vec<String>, &[&str]) = if security.privileged || security.unmasked {
        (Vec::new(), &[])
    } else {
        (paths::masked(pod.throttled_processors), &paths::READ_ONLY)
    };
    // The process enters the user namespace last, so these are the host's IDs.
    let first = pod.first_user;
    let groups: Vec<u32> = user.additional_gids.iter().map(|g| first + g).collect();
    let mut config = json!({
        "ociVersion": "1.0.2",
        "hostname": null,
        "root": {"path": container.root_fs.merged, "readonly": security.read_only_root},
        "process": {
            "terminal": false,
            "user": {"uid": first + user.uid, "gid": first + user.gid, "additionalGids": groups},
            "args": container.args,
            "env": environment(&container.env, container.tty, &user.home, pod.hostname),
            "cwd": working_directory(container),
            "noNewPrivileges": security.no_new_privileges,
            "oomScoreAdj": pod.oom_score_adj,
        },
        "mounts": mounts(container, pod),
        "linux": {
            "cgroupsPath": pod.cgroup,
            "rootfsPropagation": root_propagation(container),
            "namespaces": namespaces,
            "resources": limits,
            "maskedPaths": masked,
            "readonlyPaths": read_only,
            "devices": pod.devices.iter().map(|device| device.entry(first)).collect::<Vec<_>>(),
        },
    });
    if let Some(profile) = &security.apparmor {
        config.set(["process", "apparmorProfile"], json!(profile));
    }
    if !container.rlimits.is_empty() {
        config.set(["process", "rlimits"], json!(container.rlimits));
    }
    let edits = &container.device_edits;
    if !edits.annotations.is_empty() {
        config.set("annotations", json!(edits.annotations));
    }
    for hook in &edits.hooks {
        let mut entry = json!({"path": hook.path, "args": hook.args, "env": hook.env});
        if let Some(seconds) = hook.timeout_seconds {
            entry.set("timeout", seconds);
        }
        let stage = config.field_mut(["hooks", hook.stage.as_str()]);
        match stage.as_array_mut() {
            Some(others) => others.push(entry),
            None => *stage = json!([entry]),
        }
    }
    config
}

/// The working directory, `/` by default.
pub fn working_directory(container: &ContainerSpec) -> &Path {
    if container.working_dir.as_os_str().is_empty() {
        Path::new("/")
    } else {
        &container.working_dir
    }
}

fn environment(own: &[String], has_tty: bool, home: &str, hostname: &str) -> Vec<String> {
    // An empty `HOME` counts as unset, as in runc.
    let own = || own.iter().filter(|variable| *variable != "HOME=");
    let mut env: Vec<String> = Vec::new();
    for default in [
        PATH_DEFAULT.to_owned(),
        format!("HOSTNAME={hostname}"),
        format!("HOME={home}"),
    ] {
        let key = default
            .split_inclusive('=')
            .next()
            .unwrap_or_default()
            .to_owned();
        if !own().any(|e| e.starts_with(&key)) {
            env.push(default);
        }
    }
    if has_tty && !own().any(|e| e.starts_with("TERM=")) {
        env.push("TERM=xterm".to_owned());
    }
    env.extend(own().cloned());
    env
}

fn mounts(container: &ContainerSpec, pod: &PodContext<'_>) -> Vec<Value> {
    let privileged = container.security.privileged;
    let first = pod.first_user;
    let sysfs = if privileged { "rw" } else { "ro" };
    let mut list = vec![
        json!({"destination": "/proc", "type": "proc", "source": "proc", "options": ["nosuid", "noexec", "nodev"]}),
        json!({"destination": "/dev", "type": "tmpfs", "source": "tmpfs",
            "options": ["nosuid", "strictatime", "mode=755", "size=65536k", format!("uid={first}"), format!("gid={first}")]}),
        json!({"destination": "/dev/pts", "type": "devpts", "source": "devpts",
            "options": ["nosuid", "noexec", "newinstance", "ptmxmode=0666", "mode=0620", format!("gid={}", first + 5)]}),
        json!({"destination": "/dev/mqueue", "type": "mqueue", "source": "mqueue", "options": ["nosuid", "noexec", "nodev"]}),
        json!({"destination": "/sys", "type": "sysfs", "source": "sysfs", "options": ["nosuid", "noexec", "nodev", sysfs]}),
    ];
    // An OCI runtime of the host mounts the hierarchies itself.
    if pod.unified.is_some() || container.oci_runtime.is_some() {
        list.push(
            json!({"destination": "/sys/fs/cgroup", "type": "cgroup", "source": "cgroup",
            "options": ["nosuid", "noexec", "nodev", "relatime", sysfs]}),
        );
    } else {
        let (hierarchies, cgroup) = (&pod.legacy_hierarchies, pod.cgroup);
        list.extend(legacy_cgroups::mounts(hierarchies, cgroup, !privileged));
    }
    // A volume at /sys hides the default mounts there, so leave them out: each sysfs slows down the removal of any link.
    let is_sys = |mount: &Mount| mount.target == Path::new("/sys");
    if pod.bind_mounts.iter().any(is_sys) {
        list.retain(|mount| {
            let target = mount["destination"].as_str().unwrap_or_default();
            !Path::new(target).starts_with("/sys")
        });
    }
    list.extend(pod.bind_mounts.iter().map(bind_mount));
    list
}

/// Propagation is not a mount option here, because the source already has it (see `root_propagation` and
/// `shim/volumes.rs`).
fn bind_mount(mount: &Mount) -> Value {
    let mut options = vec!["rbind", if mount.read_only { "ro" } else { "rw" }];
    if mount.read_only && mount.recursive_read_only {
        options.push("rro");
    }
    options.extend(mount.options.iter().map(String::as_str));
    json!({"destination": mount.target, "type": "bind", "source": mount.source, "options": options})
}

/// Propagation set on all mounts in the container's namespace before its own mounts are added.
fn root_propagation(container: &ContainerSpec) -> &'static str {
    let any = |propagation| {
        container
            .mounts
            .iter()
            .any(|m| m.propagation == propagation)
    };
    if any(Propagation::Bidirectional) {
        "shared"
    } else if any(Propagation::HostToContainer) {
        "slave"
    } else {
        "private"
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_home_is_that_of_the_user() {
        for (own, expected) in [("HOME=", "HOME=/srv"), ("HOME=/own", "HOME=/own")] {
            let env = environment(&[own.to_owned()], false, "/srv", "pod");
            assert_eq!(env, [PATH_DEFAULT, "HOSTNAME=pod", expected]);
        }
    }
}
