//! Mounts an NFS share, in the child process that may hang.

use super::mount_call::{Attempts, attempts, explain, is_other_version_worth_trying};
use nix::errno::Errno;
use nix::mount::mount;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

/// The helper's argument; after it come the server, its path, the mount point and the options.
pub const MOUNT_NFS: &str = "mount-nfs";
/// NFS 4 uses only this port.
const PORT: u16 = 2049;
/// Where Debian's nfs-common, Alpine's and Fedora's nfs-utils have it; a service's PATH may lack them.
const MOUNT_PROGRAMS: [&str; 2] = ["/sbin/mount.nfs", "/usr/sbin/mount.nfs"];

pub fn run(server: &str, path: &str, target: &Path, options: &str) -> Result<(), String> {
    let address = resolve(server)?;
    let (calls, may_be_nfs3) = match attempts(server, path, options, address, own_address(address))
    {
        Attempts::MountProgram => return Err(run_mount_program(server, path, target, options)),
        Attempts::Kernel { calls, may_be_nfs3 } => (calls, may_be_nfs3),
    };
    let mut last = (Errno::EINVAL, String::new());
    for call in calls {
        let (source, data) = (call.source.as_str(), call.data.as_str());
        match mount(Some(source), target, Some("nfs"), call.flags, Some(data)) {
            Ok(()) => return Ok(()),
            Err(error) => last = (error, call.source),
        }
        if !is_other_version_worth_trying(last.0) {
            break;
        }
    }
    if may_be_nfs3 && last.0 == Errno::EPROTONOSUPPORT {
        let options = format!("vers=3,{options}");
        return Err(run_mount_program(server, path, target, &options));
    }
    Err(explain(last.0, &last.1))
}

/// By the host's resolver: /etc/hosts, its DNS servers and multicast DNS, not the cluster's.
fn resolve(server: &str) -> Result<IpAddr, String> {
    let found = coracle_client::resolve::lookup_blocking(server, PORT);
    let found = found.map_err(|error| {
        format!(
            "this node cannot resolve NFS server {server:?}: {error}; nodes do not know the names of Services, use the address instead"
        )
    })?;
    let first = found.first().map(|address| address.ip());
    first.ok_or_else(|| format!("NFS server {server:?} has no address"))
}

/// The address from which this host reaches the server: connecting a UDP socket sends nothing.
fn own_address(server: IpAddr) -> IpAddr {
    let any: IpAddr = if server.is_ipv4() {
        std::net::Ipv4Addr::UNSPECIFIED.into()
    } else {
        std::net::Ipv6Addr::UNSPECIFIED.into()
    };
    let own = || {
        let socket = UdpSocket::bind(SocketAddr::new(any, 0))?;
        socket.connect(SocketAddr::new(server, PORT))?;
        socket.local_addr()
    };
    own().map_or(any, |address| address.ip())
}

/// Becomes mount.nfs, which then reports its errors itself. Returns only if that fails.
fn run_mount_program(server: &str, path: &str, target: &Path, options: &str) -> String {
    let Some(program) = MOUNT_PROGRAMS.iter().find(|path| Path::new(path).exists()) else {
        return format!(
            "NFS server {server} speaks NFS 3 only, or the volume asks for it: install mount.nfs on this node (apt install nfs-common)"
        );
    };
    let mut command = Command::new(program);
    command.arg(format!("{server}:{path}")).arg(target);
    let error = command.args(["-o", options.trim_end_matches(',')]).exec();
    format!("{program}: {error}")
}
