//! The pod's namespaces. The shim creates them and its containers join them.

use super::owner::Owner;
use super::user_namespace;
use crate::mount_api::attach_tree;
use crate::protocol::{IPC_OWNER_LINK, NETWORK_OWNER_LINK};
use crate::types::{DOMAIN_NAME_SYSCTL, HOSTNAME_SYSCTL, SandboxSpec};
use coracle_host::mounts::{self, Mount};
use coracle_records::sysctls::Namespace;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use std::path::{Path, PathBuf};

/// Mount options of a pod's `/dev/shm`, as in containerd.
const SHM_OPTIONS: &str = "mode=1777,size=65536k";

/// Sysctls that containerd sets in a pod's own network namespace (`enable_unprivileged_ports`,
/// `enable_unprivileged_icmp`). Ports below 1024 and ping affect nobody else there, so they need no root.
const NETWORK_SYSCTLS: [(&str, &str); 2] = [
    ("net.ipv4.ip_unprivileged_port_start", "0"),
    ("net.ipv4.ping_group_range", "0 2147483647"),
];

/// A pod with one of these sysctls has its own names, also on the host's network.
const NAME_SYSCTLS: [&str; 2] = [HOSTNAME_SYSCTL, DOMAIN_NAME_SYSCTL];

/// Creates and sets up the namespaces; `directory` is the pod's run directory.
pub fn create(spec: &SandboxSpec, directory: &Path) -> Result<(), String> {
    let mut flags = CloneFlags::empty();
    if !spec.host_network {
        // A pod on the host's network has the host's name, as in upstream.
        flags |= CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWUTS;
    }
    let mut sysctls = spec.sysctls.iter();
    if sysctls.any(|(name, _)| NAME_SYSCTLS.contains(&name.as_str())) {
        flags |= CloneFlags::CLONE_NEWUTS;
    }
    if !spec.host_ipc {
        flags |= CloneFlags::CLONE_NEWIPC;
    }

    let not_joined = |e| format!("entering the namespaces of the network's owner: {e}");
    let owner = |link| Owner::behind(&directory.join(link)).map_err(not_joined);
    let network_owner = owner(NETWORK_OWNER_LINK)?;
    if let Some(owner) = &network_owner {
        owner.enter_network().map_err(not_joined)?;
        flags.remove(CloneFlags::CLONE_NEWNET);
    }
    let shared_shm = owner(IPC_OWNER_LINK)?.map(|owner| owner.enter_ipc());
    let shared_shm = shared_shm.transpose().map_err(not_joined)?;
    if shared_shm.is_some() {
        flags.remove(CloneFlags::CLONE_NEWIPC);
    }

    let failed = |e| format!("unsharing the pod's namespaces: {e} (this needs root)");
    unshare(CloneFlags::CLONE_NEWNS).map_err(failed)?;
    // Slave, not private: volumes mounted later on the host must appear here, but our mounts must not appear there.
    mount(
        None::<&str>,
        "/",
        None::<&str>,
        MsFlags::MS_REC | MsFlags::MS_SLAVE,
        None::<&str>,
    )
    .map_err(|e| format!("separating the shim's mounts from the host's: {e}"))?;
    match spec.first_user {
        None => unshare(flags).map_err(failed)?,
        Some(first) => {
            user_namespace::enter(first, flags, directory)?;
            for name in ["hosts", "hostname", "resolv.conf"] {
                let file = directory.join(name);
                std::os::unix::fs::chown(&file, Some(first), Some(first)).map_err(|e| {
                    format!(
                        "changing the owner of {} to the pod's root: {e}",
                        file.display()
                    )
                })?;
            }
        }
    }
    if !spec.host_network {
        nix::unistd::sethostname(&spec.hostname)
            .map_err(|e| format!("setting host name {:?}: {e}", spec.hostname))?;
    }
    let shm = directory.join("shm");
    std::fs::create_dir_all(&shm).map_err(|e| format!("creating {}: {e}", shm.display()))?;
    let mounted = match shared_shm {
        Some(tree) => attach_tree(&tree, &shm),
        None => mount_shm(spec, &shm).map_err(Into::into),
    };
    mounted.map_err(|e| format!("mounting the pod's /dev/shm: {e}"))?;

    if network_owner.is_none() {
        set_network_defaults(spec);
    }
    set_sysctls(spec)
}

fn mount_shm(spec: &SandboxSpec, shm: &Path) -> nix::Result<()> {
    if spec.host_ipc {
        return mount(
            Some("/dev/shm"),
            shm,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        );
    }
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("shm"), shm, Some("tmpfs"), flags, Some(SHM_OPTIONS))
}

/// Sets the pod's sysctls in new namespaces, which end with their thread.
pub fn try_sysctls(spec: &SandboxSpec) -> Result<(), String> {
    let trial = || {
        unshare(CloneFlags::CLONE_NEWNET | CloneFlags::CLONE_NEWIPC | CloneFlags::CLONE_NEWUTS)
            .map_err(|e| format!("creating namespaces to try the sysctls: {e}"))?;
        set_network_defaults(spec);
        set_sysctls(spec)
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, trial);
        let thread = thread.map_err(|e| format!("starting a thread to try the sysctls: {e}"))?;
        let result = thread.join();
        result.unwrap_or_else(|_| Err("the trial of the sysctls has failed".to_owned()))
    })
}

fn set_network_defaults(spec: &SandboxSpec) {
    if !spec.host_network {
        for (name, value) in NETWORK_SYSCTLS {
            // Older kernels lack these settings and do not need them.
            let _ = set_sysctl(spec, name, value);
        }
    }
}

fn set_sysctls(spec: &SandboxSpec) -> Result<(), String> {
    spec.sysctls
        .iter()
        .try_for_each(|(name, value)| set_sysctl(spec, name, value))
}

/// Unmounts everything below `directory`. Delete files there only after this succeeded, because remaining mounts may
/// show other pods' volumes and images.
pub fn unmount_below(directory: &Path) -> Result<(), String> {
    let read = || {
        mounts::read()
            .map(|table| mounts_below(table, directory))
            .map_err(|e| format!("reading the mount table: {e}"))
    };
    // Unmount in reverse order, because later mounts may be on top of earlier ones.
    for point in read()?.iter().rev() {
        umount2(point, MntFlags::MNT_DETACH)
            .map_err(|e| format!("unmounting {}: {e}", point.display()))?;
    }
    match read()?.first() {
        None => Ok(()),
        Some(left) => Err(format!("{} is still mounted", left.display())),
    }
}

/// Mount points strictly below `directory`.
fn mounts_below(mounts: Vec<Mount>, directory: &Path) -> Vec<PathBuf> {
    let points = mounts.into_iter().map(|mount| mount.point);
    points
        .filter(|point| point.starts_with(directory) && point != directory)
        .collect()
}

/// Sets a sysctl, if it belongs to the pod's own namespaces. All others would change the host.
fn set_sysctl(spec: &SandboxSpec, name: &str, value: &str) -> Result<(), String> {
    let namespaced = match Namespace::of(name) {
        Some(Namespace::Network) => !spec.host_network,
        Some(Namespace::Ipc) => !spec.host_ipc,
        None => NAME_SYSCTLS.contains(&name),
    };
    if !namespaced || name.contains("..") || name.contains('/') {
        return Err(format!(
            "sysctl {name:?} does not belong to the pod's own namespaces"
        ));
    }
    let path = format!("/proc/sys/{}", name.replace('.', "/"));
    std::fs::write(&path, value).map_err(|e| format!("setting sysctl {name} to {value:?}: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mounts_below_a_directory() {
        let table = "1 0 0:1 / / rw - ext4 /dev/a rw\n\
            2 1 0:2 / /run/pods/u rw - tmpfs none rw\n\
            3 1 0:2 / /run/pods/u/shm rw - tmpfs none rw\n\
            4 1 0:3 / /run/pods/u\\040v/x rw - tmpfs none rw\n\
            5 1 0:4 / /run/pods/uv/x rw - tmpfs none rw\n";
        assert_eq!(
            mounts_below(mounts::parse(table.as_bytes()), Path::new("/run/pods/u")),
            [PathBuf::from("/run/pods/u/shm")]
        );
        assert_eq!(
            mounts_below(mounts::parse(table.as_bytes()), Path::new("/run/pods/u v")),
            [PathBuf::from("/run/pods/u v/x")]
        );
    }
}
