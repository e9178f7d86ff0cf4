//! Kernel settings (sysctl) that the pod network needs, restored on removal. Those below `net` belong to a network
//! namespace, and `/proc/sys` shows our own.

use super::NetworkError;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Forwards packets between links.
pub const FORWARD: &str = "net/ipv4/ip_forward";
pub const FORWARD6: &str = "net/ipv6/conf/all/forwarding";
/// Prefix of the files beside the leases that record previous values. They are on tmpfs, because a reboot resets
/// settings too.
const RECORD_PREFIX: &str = "previous-";

/// Sets `key`, such as `net/ipv4/ip_forward`. The first call records the previous value in `dir`.
pub fn set(dir: &Path, key: &str, value: &str) -> Result<(), NetworkError> {
    let before = read(key)?;
    if before == value {
        return Ok(());
    }
    // Settings' names contain no `+`.
    let record = dir.join(format!("{RECORD_PREFIX}{}", key.replace('/', "+")));
    if !record.exists() {
        write(&record, &before)?;
    }
    write(&path(key), value)
}

/// Restores the previous values of all settings that this node changed.
pub fn restore(dir: &Path) -> Result<(), NetworkError> {
    let failed = |cause| NetworkError::Setting {
        path: dir.to_owned(),
        cause,
    };
    for entry in fs::read_dir(dir).map_err(failed)? {
        let entry = entry.map_err(failed)?;
        let name = entry.file_name();
        let Some(key) = name
            .to_str()
            .and_then(|name| name.strip_prefix(RECORD_PREFIX))
        else {
            continue;
        };
        let (record, key) = (entry.path(), key.replace('+', "/"));
        let before = read_file(&record)?;
        match write(&path(&key), &before) {
            // The setting belonged to a link that no longer exists.
            Err(NetworkError::Setting { cause, .. }) if cause.kind() == ErrorKind::NotFound => {}
            written => written?,
        }
        fs::remove_file(&record).map_err(|cause| NetworkError::Setting {
            path: record,
            cause,
        })?;
    }
    Ok(())
}

/// Lets links that accept router advertisements keep doing so when the host forwards packets.
/// <https://docs.kernel.org/networking/ip-sysctl.html> (`accept_ra`)
pub fn keep_router_advertisements(dir: &Path) -> Result<(), NetworkError> {
    let links = fs::read_dir("/proc/sys/net/ipv6/conf")
        .into_iter()
        .flatten();
    for link in links.flatten() {
        let Ok(name) = link.file_name().into_string() else {
            continue;
        };
        let key = format!("net/ipv6/conf/{name}/accept_ra");
        // The link may have disappeared in the meantime.
        if name != "all" && read(&key).is_ok_and(|value| value == "1") {
            set(dir, &key, "2")?;
        }
    }
    Ok(())
}

/// Allows packets with loopback addresses on the link (`route_localnet`), so that the node can reach host ports and Services
/// on its loopback address. The setting disappears with the link.
pub fn allow_loopback_routing(link: &str) -> Result<(), NetworkError> {
    write(&path(&format!("net/ipv4/conf/{link}/route_localnet")), "1")
}

pub fn allows_loopback_routing(link: &str) -> Result<bool, NetworkError> {
    Ok(read(&format!("net/ipv4/conf/{link}/route_localnet"))? == "1")
}

pub fn read(key: &str) -> Result<String, NetworkError> {
    read_file(&path(key))
}

fn path(key: &str) -> PathBuf {
    Path::new("/proc/sys").join(key)
}

fn read_file(path: &Path) -> Result<String, NetworkError> {
    fs::read_to_string(path)
        .map(|text| text.trim().to_owned())
        .map_err(|cause| NetworkError::Setting {
            path: path.to_owned(),
            cause,
        })
}

fn write(path: &Path, value: &str) -> Result<(), NetworkError> {
    fs::write(path, value).map_err(|cause| NetworkError::Setting {
        path: path.to_owned(),
        cause,
    })
}
