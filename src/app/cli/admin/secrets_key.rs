//! `--secrets-key`: the file with the key that encrypts the node's encryption keys for Secrets.

use coracle_store::key_encryption_key;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
pub struct SecretsKeyArgs {
    /// Key file for the Secrets on this node's disk. Keep it on another medium, such as a USB stick: without it the
    /// Secrets cannot be decrypted. It is needed at each start, and for every command that opens the data directory.
    #[arg(
        long,
        global = true,
        help_heading = "Server",
        value_name = "FILE",
        env = "CORACLE_SECRETS_KEY"
    )]
    secrets_key: Option<PathBuf>,
}

impl SecretsKeyArgs {
    pub fn apply(&self) {
        if let Some(path) = &self.secrets_key {
            key_encryption_key::set_key_file(path.clone());
        }
    }
}
