//! The options of mount(8) for a tmpfs or an NFS export. Each one is obeyed or refused, unless it only tunes.

use super::setting::Setting;
use crate::load::parse_bytes;
use coracle_records::compose::Owner;
use std::collections::BTreeSet;

const TMPFS_MODE: u32 = 0o1777;
/// They hold for every tmpfs of a pod, or change nothing in memory.
const TMPFS_DEFAULTS: &str = "defaults nosuid nodev async sync relatime noatime nodiratime";
/// The node mounts an export in this way. The kernel ignores `intr`.
const NFS_DEFAULTS: &str = "defaults rw hard lock tcp proto=tcp sec=sys async exec suid dev relatime \
    intr nointr auto fg _netdev vers=4 nfsvers=4";
/// By name. A hard mount repeats a request for ever, whatever its timeouts.
const NFS_TUNING: &str = "rsize wsize nconnect timeo retrans noatime nodiratime minorversion";

/// The flags that a container's mount can have of its own.
pub type Flags = BTreeSet<&'static str>;

#[derive(Debug, Clone, Default)]
pub struct Tmpfs {
    pub bytes: Option<i64>,
    /// `None`: the default.
    pub mode: Option<u32>,
    pub owner: Owner,
    pub flags: Flags,
    pub is_read_only: bool,
}

fn has_word(words: &str, wanted: &str) -> bool {
    words.split(' ').any(|word| word == wanted)
}

impl Tmpfs {
    /// For the key `tmpfs` of a mount in the long syntax.
    pub fn of_keys(keys: &Setting) -> Tmpfs {
        let mode = keys.get("mode");
        Tmpfs {
            bytes: keys.get("size").integer(),
            mode: mode.integer().and_then(|bits| tmpfs_mode(&mode, bits)),
            ..Tmpfs::default()
        }
    }

    /// Of two opposite options, the later one counts.
    pub fn of_options(entry: &Setting, options: &str) -> Tmpfs {
        let mut tmpfs = Tmpfs::default();
        for option in options.split(',').filter(|option| !option.is_empty()) {
            let (name, value) = option.split_once('=').unwrap_or((option, ""));
            match (name, parse_bytes(value), u32::from_str_radix(value, 8)) {
                _ if has_word(TMPFS_DEFAULTS, option) => {}
                ("size", bytes @ Some(_), _) => tmpfs.bytes = bytes,
                ("mode", _, Ok(bits)) => tmpfs.mode = tmpfs_mode(entry, bits),
                ("ro" | "rw", ..) => tmpfs.is_read_only = name == "ro",
                ("noexec", ..) => tmpfs.flags = ["noexec"].into(),
                ("exec", ..) => tmpfs.flags.clear(),
                ("uid", ..) => tmpfs.owner.uid = owner_id(entry, option, value),
                ("gid", ..) => tmpfs.owner.gid = owner_id(entry, option, value),
                _ => entry.refuse(format!(
                    "{option:?} is not supported; a tmpfs takes `size` in bytes, `mode`, `uid`, `gid`, `ro` and `noexec`"
                )),
            }
        }
        tmpfs
    }
}

fn owner_id(entry: &Setting, option: &str, value: &str) -> u32 {
    let id = value.parse::<i32>().ok().filter(|id| *id >= 0);
    if id.is_none() {
        entry.refuse(format!("{option:?} needs a number, such as 1000"));
    }
    id.map_or(0, i32::unsigned_abs)
}

fn tmpfs_mode(setting: &Setting, bits: u32) -> Option<u32> {
    if bits > TMPFS_MODE {
        setting.refuse(format!(
            "the mode 0o{bits:o} is above 0o1777; write it in octal, without the bits for setuid and setgid"
        ));
    }
    (bits != TMPFS_MODE).then_some(bits)
}

/// `options` is the key `o` of a volume. A pod's NFS volume has no field for the options that concern the server.
pub fn nfs_flags(options: &Setting) -> Flags {
    let mut flags = Flags::new();
    for option in options
        .text()
        .split(',')
        .filter(|option| !option.is_empty())
    {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let is_minor_version = matches!(name, "vers" | "nfsvers") && value.starts_with("4.");
        let mut known = ["nodev", "noexec", "nosuid"].into_iter();

        if let Some(flag) = known.find(|flag| *flag == option) {
            flags.insert(flag);
        } else if option == "ro" {
            options.refuse("move `ro` to the services' mounts");
        } else if is_minor_version || has_word(NFS_TUNING, name) {
            options.warn(format!(
                "{option} has no effect; the node and the server choose it"
            ));
        } else if name != "addr" && !has_word(NFS_DEFAULTS, option) {
            options.refuse(format!(
                "{option:?} is not supported; remove it, or mount the export on the board and bind its path"
            ));
        }
    }
    flags
}
