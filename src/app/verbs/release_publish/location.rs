//! Where a command finds its channel: in a directory, or at the hub of the kubeconfig.

use anyhow::Context;
use coracle_channel::publish::{PublishError, Publisher};
use coracle_channel::{Blob, PublicKey, SigningKey};
use coracle_hub_api::checkout::{Checkout, Scope};
use coracle_kubectl::connect::ClientArgs;
use std::fs::File;
use std::path::{Path, PathBuf};

pub enum Location {
    Directory(PathBuf),
    /// The publisher works on a copy in the user's cache, which is locked meanwhile.
    Hub {
        checkout: Box<Checkout>,
        _lock: File,
    },
}

/// One directory for each hub. The hub has no say in its name, so it cannot pose as a new one.
fn cache_directory(client: &ClientArgs) -> Result<PathBuf, anyhow::Error> {
    let variable = |name| {
        std::env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    let cache = variable("XDG_CACHE_HOME")
        .or_else(|| Some(std::env::home_dir()?.join(".cache")))
        .context("set XDG_CACHE_HOME to a directory for the copy of the hub's channel")?;

    let endpoint = client.endpoint()?;
    let mut identity = endpoint.certificate_authority.unwrap_or_default();
    identity.extend(endpoint.server.bytes());
    let name: String = Blob::of(&identity).name().chars().take(16).collect();
    Ok(cache.join("coracle/channels").join(name))
}

fn lock(directory: &Path) -> std::io::Result<File> {
    std::fs::create_dir_all(directory)?;
    let file = File::create(directory.join("lock"))?;
    if file.try_lock().is_err() {
        eprintln!("Waiting for another command on this computer that uses the hub's channel.");
        file.lock()?;
    }
    Ok(file)
}

impl Location {
    pub async fn open(
        directory: Option<&Path>,
        client: &ClientArgs,
        scope: Scope,
    ) -> Result<Location, anyhow::Error> {
        if let Some(directory) = directory {
            return Ok(Location::Directory(directory.to_owned()));
        }

        let session = client
            .connect()
            .context("without --channel, this command needs the hub's kubeconfig")?;
        let cache = cache_directory(client)?;
        let lock = lock(&cache)
            .with_context(|| format!("cannot use {}; set XDG_CACHE_HOME", cache.display()))?;

        let checkout = Checkout::open(session.client, cache).await?;
        if scope != Scope::Nothing && checkout.newer_index()?.is_some() {
            eprintln!(
                "Warning: the hub lacks changes that this computer has published; using the copy in {}",
                checkout.directory().display()
            );
        }
        checkout.pull(scope).await?;
        Ok(Location::Hub {
            checkout: Box::new(checkout),
            _lock: lock,
        })
    }

    pub fn is_hub(&self) -> bool {
        matches!(self, Location::Hub { .. })
    }

    pub fn root(&self) -> &Path {
        match self {
            Location::Directory(root) => root,
            Location::Hub { checkout, .. } => checkout.directory(),
        }
    }

    /// Names the hub in place of the cache's directory.
    pub fn explain(&self, error: PublishError) -> anyhow::Error {
        match error {
            PublishError::NoChannel(_) if self.is_hub() => {
                anyhow::anyhow!("the hub has no channel yet; `coracle release push` creates one")
            }
            PublishError::OtherKey(_) if self.is_hub() => {
                PublishError::OtherKey("the hub's channel".into()).into()
            }
            error => error.into(),
        }
    }

    fn adapt(&self, opened: Result<Publisher, PublishError>) -> Result<Publisher, anyhow::Error> {
        let publisher = opened.map_err(|error| self.explain(error))?;
        Ok(match self {
            Location::Directory(_) => publisher,
            Location::Hub { checkout, .. } => {
                publisher.for_hub(checkout.head.serial, checkout.head.needed.clone())
            }
        })
    }

    /// `signer` has signed the channel, if that was another key.
    pub fn publisher(
        &self,
        key: SigningKey,
        signer: Option<PublicKey>,
    ) -> Result<Publisher, anyhow::Error> {
        let signer = signer.unwrap_or(key.public());
        self.adapt(Publisher::open_signed_by(self.root(), key, signer))
    }

    /// Creates the channel if there is none.
    pub fn creator(&self, key: SigningKey) -> Result<Publisher, anyhow::Error> {
        self.adapt(Publisher::open_or_create(self.root(), key))
    }

    /// Sends the changes to the hub. A directory has them already.
    pub async fn publish(self) -> Result<(), anyhow::Error> {
        if let Location::Hub { checkout, .. } = &self {
            checkout.push().await?;
        }
        Ok(())
    }
}
