//! What a member does whose key, certificate or settings are lost in both copies. It never starts anew by itself.

use super::cluster_config::{self, ClusterConfig};
use super::member_record;
use crate::data_dir;
use anyhow::Context;
use coracle_host::mirror;
use coracle_mesh::identity::NodeIdentity;
use coracle_mesh::identity::pki_dir;
use std::path::Path;

const IDENTITY: &str = "identity";
/// Holds the parts of the last lost identity.
const ASIDE: &str = "identity.damaged";

/// Returns whether a member still has its identity. With a token, a lost one is set aside, and the node joins as a new member.
pub fn is_kept(
    data_dir: &Path,
    config: &ClusterConfig,
    has_token: bool,
) -> Result<bool, anyhow::Error> {
    let Err(error) = NodeIdentity::check(&data_dir.join(IDENTITY)) else {
        return Ok(true);
    };
    let name = &config.node_name;
    let is_alone = member_record::MemberRecord::read(data_dir)
        .is_some_and(|record| record.addresses.len() == 1);
    anyhow::ensure!(
        !is_alone,
        "{error}, and so is its second copy: this server's identity is lost. `coracle recover` gives it a new one and keeps all objects and volumes; agents must then join again"
    );
    anyhow::ensure!(
        has_token,
        "{error}, and so is its second copy: this node's identity is lost. Run `coracle node remove {name}` on a server, then start it with --join and a new --token; its volumes and images stay"
    );
    tracing::warn!(
        "{error}; joining as a new member, which needs `coracle node remove {name}` first"
    );
    set_aside(data_dir, &["store"])?;
    Ok(false)
}

/// For `coracle recover`: lets the next start create a new identity if the old one is lost. Returns whether it is.
pub fn replace_if_lost(data_dir: &Path) -> Result<bool, anyhow::Error> {
    let directory = data_dir.join(IDENTITY);
    let is_lost = ClusterConfig::exists(data_dir) && NodeIdentity::check(&directory).is_err();
    if is_lost {
        set_aside(data_dir, &[])?;
    }
    Ok(is_lost)
}

/// The settings go last: until then, the next start finds the same loss.
fn set_aside(data_dir: &Path, more: &[&str]) -> Result<(), anyhow::Error> {
    let aside = data_dir.join(ASIDE);
    let moving = || {
        std::fs::create_dir_all(&aside)?;
        for name in [IDENTITY].iter().chain(more) {
            if data_dir.join(name).try_exists()? {
                coracle_host::remove_if_present(aside.join(name))?;
                std::fs::rename(data_dir.join(name), aside.join(name))?;
            }
        }
        mirror::remove(&data_dir.join(member_record::FILE))?;
        mirror::remove(&data_dir.join(cluster_config::FILE))
    };
    moving().with_context(|| format!("cannot move the lost identity to {}", aside.display()))
}

/// Refuses to create a cluster where a node has been in one, unless its store and authority are here to continue it.
pub fn check_may_create(data_dir: &Path) -> Result<(), anyhow::Error> {
    let has = |path: &Path| {
        path.try_exists()
            .with_context(|| path.display().to_string())
    };
    let has_joined =
        has(&data_dir.join(IDENTITY).join("node.crt"))? && !has(&pki_dir(data_dir).join("ca.key"))?;
    let has_others = member_record::MemberRecord::read(data_dir)
        .is_some_and(|record| record.addresses.len() > 1);
    anyhow::ensure!(
        !has_joined && !has_others && !has(&coracle_agent_cache::directory(data_dir))?,
        "{}: this file and its second copy are lost, and this node was in a cluster. To join again, start it with --join, a new --token and its --role; its volumes and images stay",
        data_dir.join(cluster_config::FILE).display()
    );
    if has(&data_dir.join("store"))? {
        return Ok(());
    }

    let restoring = data_dir.join(coracle_snapshots::RESTORE_DIRECTORY);
    anyhow::ensure!(
        !has(&restoring)?,
        "a restore into this data directory has not ended; repeat `coracle snapshot restore`. To create a new, empty cluster instead, delete {}",
        restoring.display()
    );
    data_dir::check_never_used(data_dir)
}
