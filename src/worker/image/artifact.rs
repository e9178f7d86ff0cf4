//! Something in a registry that is no image: a configuration and blobs. The caller verifies them.

use crate::Images;
use crate::registry::{RemoteImage, blob};
use crate::sources::{Keyring, endpoints};
use bytes::Bytes;
use coracle_oci::digest::Digest;
use coracle_oci::manifest::Descriptor;
use coracle_oci::{ImageError, Reference};
use futures::Stream;
use std::io;
use std::sync::Arc;

pub struct Artifact {
    remote: Arc<RemoteImage>,
    configuration: Descriptor,
}

impl Images {
    /// With this node's mirrors and credentials.
    pub async fn artifact(&self, name: &str) -> Result<Artifact, ImageError> {
        let (name, sources) = (Reference::parse(name)?, self.files.read()?);
        let endpoints = endpoints(
            &name,
            &sources.registries,
            &Keyring::default(),
            &sources.keyring,
        );
        let endpoints = endpoints.map_err(|why| ImageError::InvalidConfig {
            path: self.files.registries.first().cloned().unwrap_or_default(),
            why,
        })?;
        let remote = Arc::new(RemoteImage::new(
            &name,
            endpoints,
            &self.tokens,
            self.stall_timeout,
        )?);
        Ok(Artifact {
            configuration: remote.fetch_manifest().await?.config,
            remote,
        })
    }
}

impl Artifact {
    pub fn configuration(
        &self,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>, ImageError> {
        self.blob(&self.configuration.digest, self.configuration.size, 0)
    }

    pub fn blob(
        &self,
        digest: &str,
        bytes: u64,
        from: u64,
    ) -> Result<impl Stream<Item = io::Result<Bytes>> + Send + use<>, ImageError> {
        Ok(blob::stream(
            self.remote.clone(),
            &Digest::parse(digest, "blob")?,
            from..bytes,
            None,
        ))
    }
}
