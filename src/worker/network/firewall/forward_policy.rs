//! Lets packets of our own links pass the policy DROP that Docker gives iptables' FORWARD chain.
//!
//! Like flannel, it appends a jump to a chain of its own, so the user's rules come first. It stays out of the way while
//! ufw is active: the user chose that firewall, and only `coracle doctor --fix` changes it.

use crate::nft::run_blocking;
use crate::{NetworkConfig, NetworkError, overlay};
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use std::path::Path;
use std::process::Command;

const DIRECTORIES: [&str; 4] = ["/usr/sbin", "/sbin", "/usr/local/sbin", "/usr/bin"];

/// Whether the kernel has a filter table of the legacy iptables.
pub fn is_legacy_in_use() -> bool {
    has_legacy_filter("ip")
}

fn has_legacy_filter(family: &str) -> bool {
    let tables = std::fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"));
    tables.is_ok_and(|names| names.lines().any(|name| name == "filter"))
}

/// Adds or removes the rules, and reports a failure as a problem of the host.
pub async fn update(config: &NetworkConfig) {
    let config = config.clone();
    match run_blocking(move || apply(&config, true)).await {
        Ok(()) => host_problems::clear(HostCode::ForwardPolicy),
        Err(error) => host_problems::set(
            HostCode::ForwardPolicy,
            HostProblem {
                predicate: format!(
                    "has a firewall that drops the pods' packets (iptables' FORWARD chain), and {error}"
                ),
                remedy: "run `sudo coracle doctor` on it".to_owned(),
                is_urgent: true,
            },
        ),
    }
}

pub async fn remove(config: &NetworkConfig) -> Result<(), NetworkError> {
    let config = config.clone();
    run_blocking(move || apply(&config, false)).await
}

/// Whether a node would add rules at its start.
pub fn is_pending(config: &NetworkConfig) -> bool {
    listings(config).any(|(_, listing)| {
        changes(&listing, config, true)
            .iter()
            .any(|line| line.starts_with("-A"))
    })
}

fn apply(config: &NetworkConfig, is_running: bool) -> Result<(), NetworkError> {
    for (program, listing) in listings(config) {
        for line in changes(&listing, config, is_running) {
            run(&program, &line)?;
        }
    }
    Ok(())
}

/// The filter tables in use, each with its program. One that iptables cannot list was written by `nft`, not by Docker.
fn listings(config: &NetworkConfig) -> impl Iterator<Item = (String, String)> {
    let find = |name: String| {
        let mut paths = DIRECTORIES
            .iter()
            .map(|directory| format!("{directory}/{name}"));
        paths.find(|path| Path::new(path).exists())
    };
    let families = std::iter::once("ip").chain(config.cluster_cidr6.map(|_| "ip6"));
    let programs = families.flat_map(move |family| {
        let modern = find(format!("{family}tables-nft"));
        // Listing would load the legacy modules.
        let legacy = has_legacy_filter(family).then(|| {
            find(format!("{family}tables-legacy")).or_else(|| find(format!("{family}tables")))
        });
        modern.into_iter().chain(legacy.flatten())
    });
    programs.filter_map(|program| {
        let listing = run(&program, "-S").ok()?;
        Some((program, listing))
    })
}

/// The commands that turn `listing`, the output of `iptables -S`, into what it should be. Pure.
fn changes(listing: &str, config: &NetworkConfig, is_running: bool) -> Vec<String> {
    let chain = config.table.to_uppercase();
    let has = |line: &str| listing.lines().any(|present| present.trim_end() == line);
    let has_ufw = listing
        .lines()
        .any(|line| line.starts_with("-A ufw") && line.contains("-before-forward "));
    let (create, jump) = (format!("-N {chain}"), format!("-A FORWARD -j {chain}"));
    if !is_running || has_ufw || !has("-P FORWARD DROP") {
        let unlink = has(&jump).then(|| format!("-D FORWARD -j {chain}"));
        let delete = has(&create).then(|| [format!("-F {chain}"), format!("-X {chain}")]);
        return unlink
            .into_iter()
            .chain(delete.into_iter().flatten())
            .collect();
    }
    let (group, device) = (
        config.pod_link_group(),
        overlay::device_name(&config.bridge),
    );
    let links = [
        format!("-m devgroup --src-group {group:#x}"),
        format!("-m devgroup --dst-group {group:#x}"),
        format!("-i {device}"),
        format!("-o {device}"),
    ];
    let rules = links.map(|link| format!("-A {chain} {link} -j ACCEPT"));
    let all = [create].into_iter().chain(rules).chain([jump]);
    all.filter(|line| !has(line)).collect()
}

fn run(program: &str, line: &str) -> Result<String, NetworkError> {
    let failed = |message: String| NetworkError::Iptables {
        program: format!("{program} {line}"),
        message,
    };
    // The legacy program has a lock, which Docker may hold.
    let output = Command::new(program)
        .args(["--wait", "5"])
        .args(line.split(' '))
        .output();
    let output = output.map_err(|error| failed(error.to_string()))?;
    if !output.status.success() {
        return Err(failed(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        ));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_policy_without_ufw_is_passed() {
        let config = NetworkConfig {
            bridge: "cor0".into(),
            pod_cidr: "10.42.0.0/24".parse().unwrap(),
            cluster_cidr: crate::CLUSTER_CIDR,
            cluster_cidr6: None,
            table: "coracle".into(),
            leases_dir: "/run/x".into(),
        };
        let docker = "-P FORWARD DROP\n-N ufw-before-forward\n-A FORWARD -j DOCKER-USER\n";
        let added = changes(docker, &config, true);
        assert_eq!(
            (added.len(), added[5].as_str()),
            (6, "-A FORWARD -j CORACLE")
        );
        let passed = format!("{docker}{}\n", added.join("\n"));
        assert_eq!(changes(&passed, &config, true), [""; 0]);
        let removal = ["-D FORWARD -j CORACLE", "-F CORACLE", "-X CORACLE"];
        assert_eq!(changes(&passed, &config, false), removal);
        assert_eq!(
            changes(&passed.replace("DROP", "ACCEPT"), &config, true),
            removal
        );
        let ufw = format!("{passed}-A ufw-before-forward -j ufw-user-forward\n");
        assert_eq!(changes(&ufw, &config, true), removal);
        assert_eq!(changes("-P FORWARD ACCEPT\n", &config, true), [""; 0]);
    }
}
