//! Revokes all join tokens after a recovery: this server may have missed a revocation while it was away.
//!
//! A stopped store takes no writes, so `coracle recover` leaves a file. While it exists, no node can join here.

use coracle_client::back_off::BackOff;
use coracle_client::{Client, ClientError, DeleteParams, ListParams};
use coracle_records::join_token::{NAMESPACE, TYPE};
use k8s_openapi::api::core::v1::Secret;
use std::io;
use std::path::{Path, PathBuf};

/// In the data directory.
const FILE: &str = "revoke-tokens";

pub fn request(data_dir: &Path) -> io::Result<()> {
    coracle_host::replace_durably(&data_dir.join(FILE), b"")
}

pub fn is_requested(data_dir: &Path) -> io::Result<bool> {
    data_dir.join(FILE).try_exists()
}

pub struct TokenRevocation {
    client: Client,
    file: PathBuf,
    secrets: Vec<String>,
}

impl TokenRevocation {
    /// Call it before the API serves, so that new tokens stay. `None`: no revocation is requested.
    pub async fn find(
        client: &Client,
        data_dir: &Path,
    ) -> Result<Option<TokenRevocation>, anyhow::Error> {
        if !is_requested(data_dir)? {
            return Ok(None);
        }

        let params = ListParams {
            field_selector: Some(format!("type={TYPE}")),
            ..ListParams::default()
        };
        let cached = client.clone().with_cached_reads();
        let (tokens, _) = cached.list::<Secret>(Some(NAMESPACE), &params).await?;
        let secrets = tokens.into_iter().filter_map(|token| token.metadata.name);
        Ok(Some(TokenRevocation {
            client: client.clone(),
            file: data_dir.join(FILE),
            secrets: secrets.collect(),
        }))
    }

    pub async fn run(self) {
        let mut back_off = BackOff::default();
        while let Err(error) = self.revoke().await {
            tracing::warn!("cannot revoke the join tokens from before the recovery yet: {error:#}");
            tokio::time::sleep(back_off.next_pause()).await;
        }
    }

    async fn revoke(&self) -> Result<(), anyhow::Error> {
        let params = DeleteParams::default();
        for name in &self.secrets {
            let deleted = self
                .client
                .delete::<Secret>(Some(NAMESPACE), name, &params)
                .await;
            if !deleted.as_ref().is_err_and(ClientError::is_not_found) {
                deleted?;
            }
        }
        Ok(coracle_host::remove_if_present(&self.file)?)
    }
}
