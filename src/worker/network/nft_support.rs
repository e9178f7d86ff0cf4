//! Finds out whether this host's `nft` and kernel accept our rules, by letting them check samples.

use super::desired_state::DesiredState;
use super::nft::{self, Chain, run_blocking, run_nft};
use super::{CLUSTER_CIDR, NetworkConfig, NetworkError, host_port, masquerade};
use nix::sched::{CloneFlags, unshare};

const TABLE: &str = "coracle-sample";
const FILTER: &str = "type filter hook prerouting priority 0";

/// The kernel's options that the rules need, each with a hook and a rule that uses it.
const PARTS: [(&str, &str, &str); 8] = [
    ("CONFIG_NF_TABLES_INET", FILTER, "accept"),
    ("CONFIG_NFT_CT", FILTER, "ct state established accept"),
    (
        "CONFIG_NFT_NAT",
        "type nat hook prerouting priority -100",
        "dnat ip to 192.0.2.1",
    ),
    (
        "CONFIG_NFT_MASQ",
        "type nat hook postrouting priority 100",
        "masquerade",
    ),
    ("CONFIG_NFT_FIB_INET", FILTER, "fib daddr type local accept"),
    (
        "CONFIG_NFT_REJECT_INET",
        "type filter hook forward priority 0",
        "reject",
    ),
    ("CONFIG_NFT_LIMIT", FILTER, "limit rate 1/second accept"),
    ("CONFIG_NFT_NUMGEN", FILTER, "numgen random mod 2 0 accept"),
];

/// `1.0.6`.
pub async fn version() -> Result<String, NetworkError> {
    let line = nft::run(&["--version"], String::new()).await?;
    let number = line
        .split_whitespace()
        .find_map(|word| word.strip_prefix('v'));
    Ok(number.unwrap_or(line.trim()).to_owned())
}

/// Changes no rule, but the kernel loads the modules.
pub async fn check() -> Result<(), NetworkError> {
    let config = NetworkConfig {
        bridge: String::new(),
        pod_cidr: CLUSTER_CIDR,
        cluster_cidr: CLUSTER_CIDR,
        cluster_cidr6: None,
        table: TABLE.to_owned(),
        leases_dir: std::path::PathBuf::new(),
    };
    let sample =
        |(name, hook, rule): (&str, &'static str, &str)| Chain::base(name, hook).rule(rule);
    let mut chains = DesiredState::default().chains(&config);
    chains.extend(PARTS.map(sample));
    let sets = format!("{}\n{}", masquerade::hairpin_sets(&config), host_port::MAPS);
    let refusal = match try_script(nft::replace(TABLE, &sets, &chains)).await {
        Err(NetworkError::Nft(message)) if !message.contains("not permitted") => {
            NetworkError::Nft(message)
        }
        other => return other,
    };
    let version = version().await?;
    if version.starts_with("0.") {
        return Err(NetworkError::NftTooOld(version));
    }
    let mut missing = Vec::new();
    for part in PARTS {
        if try_script(nft::replace(TABLE, "", &[sample(part)]))
            .await
            .is_err()
        {
            missing.push(part.0);
        }
    }
    Err(if missing.is_empty() {
        refusal
    } else {
        NetworkError::KernelLacks(missing)
    })
}

/// Uses an empty network namespace, where other programs' tables cannot disturb `nft`.
async fn try_script(script: String) -> Result<(), NetworkError> {
    run_blocking(move || {
        let trying = std::thread::spawn(move || {
            // Without the right to make one, the host's namespace serves.
            let _ = unshare(CloneFlags::CLONE_NEWNET);
            run_nft(&["--check", "-f", "-"].map(str::to_owned), || script).map(drop)
        });
        trying
            .join()
            .unwrap_or_else(|_| Err(NetworkError::Thread(std::io::Error::other("it panicked"))))
    })
    .await
}
