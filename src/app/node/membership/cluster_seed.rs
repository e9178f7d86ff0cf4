//! The seed of a cluster that does not exist yet: its certificate authority and its first join tokens. With it, the cards
//! of all boards can be written before any of them has started.
//!
//! The first server moves the seed into its data directory, because other users can read the partition that it came on.
//! The tokens wait there until the API has them, so a power cut loses none, and a revoked one never comes back.

use crate::data_dir::private_file;
use anyhow::Context;
use coracle_client::Client;
use coracle_mesh::identity::{Authority, Credential};
use coracle_records::join_token::{JoinToken, NAMESPACE};
use k8s_openapi::api::core::v1::Secret;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// The seed's name beside a node's configuration.
pub const FILE: &str = "cluster-seed.json";
/// In the data directory: the tokens that the API does not have yet.
const PENDING_TOKENS: &str = "seed-tokens.json";
const MEANING: &str = "is not a cluster's seed; create one with `coracle token create --seed FILE`";

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterSeed {
    /// The authority's certificate and key, PEM.
    pub certificate: String,
    key: String,
    /// As the cluster stores them: without their secrets.
    tokens: Vec<Secret>,
}

impl ClusterSeed {
    /// Reads the seed in `path`, or makes one for a new cluster if there is no such file.
    pub fn read_or_generate(path: &Path) -> Result<ClusterSeed, anyhow::Error> {
        if let Some(seed) = private_file::read(path, MEANING)? {
            return Ok(seed);
        }
        let authority = Authority::generate()?;
        Ok(ClusterSeed {
            certificate: authority.certificate_pem,
            key: authority.key_pem,
            tokens: Vec::new(),
        })
    }

    pub fn add_token(&mut self, token: &JoinToken) {
        self.tokens.push(token.write(None));
    }

    pub fn write(&self, path: &Path) -> Result<(), anyhow::Error> {
        private_file::write(&std::path::absolute(path)?, self)
    }
}

/// Gives a node that is about to create its cluster the authority and tokens of the seed.
pub fn install(path: &Path, data_dir: &Path, pki: &Path) -> Result<(), anyhow::Error> {
    let seed: ClusterSeed = private_file::read(path, MEANING)?
        .with_context(|| format!("{}: there is no such seed", path.display()))?;
    let authority = Credential {
        certificate_pem: seed.certificate,
        key_pem: seed.key,
    };
    Authority::create(pki, &authority)
        .with_context(|| format!("{}: this file {MEANING}", path.display()))?;
    let tokens = serde_json::to_vec(&seed.tokens)?;
    Ok(coracle_host::replace_private(
        &data_dir.join(PENDING_TOKENS),
        &tokens,
    )?)
}

/// Deletes the seed once its cluster exists. `trusted_pem`: the authorities of this node's cluster.
pub fn remove(path: &Path, trusted_pem: &str) {
    let name = path.display();
    match private_file::read::<ClusterSeed>(path, MEANING) {
        Ok(None) => {}
        Ok(Some(seed)) if trusted_pem.contains(&seed.certificate) => {
            if let Err(error) = std::fs::remove_file(path) {
                tracing::warn!(
                    "cannot delete {name} ({error}); delete it, it has the cluster's key"
                );
            }
        }
        Ok(Some(_)) => tracing::warn!(
            "{name} is ignored: this node has another cluster; run `coracle reset` to create the cluster of the seed"
        ),
        Err(error) => tracing::warn!("{error:#}"),
    }
}

/// Stores the tokens of the seed, if this node has created its cluster from one and has not done so yet.
pub async fn store_tokens(data_dir: &Path, client: &Client) -> Result<(), anyhow::Error> {
    let path = data_dir.join(PENDING_TOKENS);
    let meaning =
        "had the first join tokens; delete it, and create others with `coracle token create`";
    let Some(tokens) = private_file::read::<Vec<Secret>>(&path, meaning)? else {
        return Ok(());
    };
    for token in &tokens {
        match client.create::<Secret>(Some(NAMESPACE), token).await {
            Err(error) if !error.is_conflict() => {
                return Err(error).context("cannot store the join tokens of the seed");
            }
            _ => {}
        }
    }
    std::fs::remove_file(&path)?;
    Ok(std::fs::File::open(data_dir)?.sync_all()?)
}
