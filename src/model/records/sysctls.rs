//! The sysctls that a pod can have for itself, and those that every node allows.

/// The kernel namespace that a sysctl belongs to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Namespace {
    Network,
    Ipc,
}

impl Namespace {
    /// `None`: the sysctl changes the whole host.
    pub fn of(name: &str) -> Option<Namespace> {
        let of_ipc = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];
        if name.starts_with("net.") {
            Some(Namespace::Network)
        } else {
            let is_of_ipc = of_ipc.iter().any(|prefix| name.starts_with(prefix));
            is_of_ipc.then_some(Namespace::Ipc)
        }
    }
}

/// Sysctls that are namespaced and cannot harm other pods.
pub const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];
