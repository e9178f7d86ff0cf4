//! The arguments of mount(2) for an NFS share: nfs(5), and `Documentation/filesystems/nfs` of the kernel. Pure.

use nix::errno::Errno;
use nix::mount::MsFlags;
use std::net::IpAddr;

/// Options that mount(8) translates to flags: name, flag, and whether it sets or clears the flag.
const FLAGS: &[(&str, MsFlags, bool)] = &[
    ("ro", MsFlags::MS_RDONLY, true),
    ("rw", MsFlags::MS_RDONLY, false),
    ("noatime", MsFlags::MS_NOATIME, true),
    ("atime", MsFlags::MS_NOATIME, false),
    ("nodiratime", MsFlags::MS_NODIRATIME, true),
    ("diratime", MsFlags::MS_NODIRATIME, false),
    ("relatime", MsFlags::MS_RELATIME, true),
    ("norelatime", MsFlags::MS_RELATIME, false),
    ("strictatime", MsFlags::MS_STRICTATIME, true),
    ("nostrictatime", MsFlags::MS_STRICTATIME, false),
    ("nosuid", MsFlags::MS_NOSUID, true),
    ("suid", MsFlags::MS_NOSUID, false),
    ("nodev", MsFlags::MS_NODEV, true),
    ("dev", MsFlags::MS_NODEV, false),
    ("noexec", MsFlags::MS_NOEXEC, true),
    ("exec", MsFlags::MS_NOEXEC, false),
    ("sync", MsFlags::MS_SYNCHRONOUS, true),
    ("async", MsFlags::MS_SYNCHRONOUS, false),
    ("dirsync", MsFlags::MS_DIRSYNC, true),
];
/// Options for /etc/fstab, and for how long mount.nfs tries.
const WITHOUT_EFFECT: &[&str] = &[
    "_netdev", "auto", "bg", "defaults", "fg", "noauto", "nofail", "nouser", "user", "users",
];
/// The minor versions of NFS 4, in the order to try them.
const MINOR_VERSIONS: &[&str] = &["4.2", "4.1", "4.0"];

/// One call of mount(2) with the file system type `nfs`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MountCall {
    pub source: String,
    pub flags: MsFlags,
    pub data: String,
}

/// The parsed options.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Attempts {
    /// The kernel mounts it. Try these calls in order.
    Kernel {
        calls: Vec<MountCall>,
        /// If the server has no NFS 4, try NFS 3.
        may_be_nfs3: bool,
    },
    /// NFS 3 needs mount.nfs, which starts the service for file locks.
    MountProgram,
}

/// `address` is the server's, `own` this host's address for the server's callbacks.
pub fn attempts(server: &str, path: &str, options: &str, address: IpAddr, own: IpAddr) -> Attempts {
    let mut flags = MsFlags::empty();
    let mut version = None;
    let mut minor = None;
    let mut rest = String::new();
    for option in options.split(',').map(str::trim) {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        if let Some((_, flag, sets)) = FLAGS.iter().find(|(known, ..)| *known == option) {
            flags.set(*flag, *sets);
            continue;
        }
        match name {
            "vers" | "nfsvers" => version = Some(value),
            "minorversion" => minor = Some(value),
            "v2" | "v3" | "v4" | "v4.0" | "v4.1" | "v4.2" => version = name.strip_prefix('v'),
            "" | "comment" | "retry" => {}
            name if WITHOUT_EFFECT.contains(&name) || name.starts_with("x-") => {}
            _ => rest = format!("{rest},{option}"),
        }
    }
    let with_minor = minor.map(|minor| format!("4.{minor}"));
    let versions: Vec<&str> = match (version, &with_minor) {
        (Some("2" | "3"), _) => return Attempts::MountProgram,
        (None | Some("4"), Some(version)) => vec![version.as_str()],
        (None | Some("4"), None) => MINOR_VERSIONS.to_vec(),
        (Some(version), _) => vec![version],
    };
    let host = if server.contains(':') && !server.starts_with('[') {
        format!("[{server}]")
    } else {
        server.to_owned()
    };
    let call = |version: &str| MountCall {
        source: format!("{host}:{path}"),
        flags,
        data: format!("vers={version},addr={address},clientaddr={own}{rest}"),
    };
    Attempts::Kernel {
        calls: versions.into_iter().map(call).collect(),
        may_be_nfs3: version.is_none() && minor.is_none(),
    }
}

/// Whether another version may work after this error. Kernels report unknown versions as `EINVAL`.
pub fn is_other_version_worth_trying(error: Errno) -> bool {
    matches!(
        error,
        Errno::EPROTONOSUPPORT | Errno::EINVAL | Errno::EOPNOTSUPP
    )
}

/// The meaning of an error of mount(2) for an NFS share, and its remedy.
pub fn explain(error: Errno, source: &str) -> String {
    let (server, path) = source.rsplit_once(":/").unwrap_or((source, ""));
    match error {
        Errno::ENODEV => "this node's kernel has no NFS client: install its module nfsv4, or use a kernel with CONFIG_NFS_V4".to_owned(),
        Errno::EACCES | Errno::EPERM => format!("NFS server {server} does not let this node mount /{path}: check the server's exports"),
        Errno::ENOENT => format!("NFS server {server} does not export /{path}"),
        Errno::ECONNREFUSED => format!("no NFS server runs on {server}: connection refused"),
        Errno::ETIMEDOUT | Errno::EHOSTUNREACH | Errno::ENETUNREACH | Errno::EHOSTDOWN => format!("NFS server {server} is unreachable: {}", error.desc()),
        Errno::EPROTONOSUPPORT => format!("NFS server {server} does not speak the requested version: {}", error.desc()),
        Errno::EINVAL => format!("the kernel refuses the mount options for {source}; its log says why"),
        other => format!("mounting {source}: {}", other.desc()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::string_slice)]
    use super::*;

    fn made(server: &str, options: &str) -> Attempts {
        let address: IpAddr = "192.0.2.5".parse().unwrap();
        attempts(
            server,
            "/media",
            options,
            address,
            "192.0.2.9".parse().unwrap(),
        )
    }

    fn data(options: &str) -> Vec<(String, MsFlags)> {
        match made("nas", options) {
            Attempts::Kernel { calls, .. } => {
                calls.into_iter().map(|c| (c.data, c.flags)).collect()
            }
            Attempts::MountProgram => Vec::new(),
        }
    }

    #[test]
    fn options_become_flags_and_data() {
        let none = MsFlags::empty();
        let at = "addr=192.0.2.5,clientaddr=192.0.2.9";
        for (options, version, more, flags) in [
            ("nfsvers=4.1", "4.1", "", none),
            ("vers=4.0,hard,timeo=50", "4.0", ",hard,timeo=50", none),
            ("v4.2", "4.2", "", none),
            ("vers=4,minorversion=1", "4.1", "", none),
            (
                "vers=4.2,ro,noatime",
                "4.2",
                "",
                MsFlags::MS_RDONLY | MsFlags::MS_NOATIME,
            ),
            ("vers=4.2,ro,rw", "4.2", "", none),
            (
                "vers=4.2,_netdev,retry=3,x-systemd.automount, nconnect=4",
                "4.2",
                ",nconnect=4",
                none,
            ),
        ] {
            let expected = (format!("vers={version},{at}{more}"), flags);
            assert_eq!(data(options), [expected], "{options}");
        }
        let versions = |options| {
            let all = data(options);
            let all = all.into_iter().map(|(data, _)| data[5..8].to_owned());
            all.collect::<Vec<_>>()
        };
        assert_eq!(versions(""), ["4.2", "4.1", "4.0"]);
        assert_eq!(versions("nfsvers=4"), ["4.2", "4.1", "4.0"]);
        for (options, expected) in [
            ("", true),
            ("soft", true),
            ("vers=4", false),
            ("vers=4.1", false),
        ] {
            let found = matches!(
                made("nas", options),
                Attempts::Kernel {
                    may_be_nfs3: true,
                    ..
                }
            );
            assert_eq!(found, expected, "{options}");
        }
        for options in ["vers=3", "nfsvers=3,nolock", "v3"] {
            assert_eq!(made("nas", options), Attempts::MountProgram, "{options}");
        }
    }

    #[test]
    fn sources_name_the_server() {
        for (server, expected) in [
            ("nas", "nas:/media"),
            ("fd00::5", "[fd00::5]:/media"),
            ("[fd00::5]", "[fd00::5]:/media"),
        ] {
            let Attempts::Kernel { calls, .. } = made(server, "vers=4.2") else {
                panic!("not by the kernel");
            };
            assert_eq!(calls[0].source, expected);
        }
        let said = explain(Errno::ENOENT, "[fd00::5]:/media/films");
        assert_eq!(said, "NFS server [fd00::5] does not export /media/films");
    }
}
