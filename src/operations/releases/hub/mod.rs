//! A channel that reaches a site through its hub. The site verifies it like any other, so the hub can only delay.

mod upstream;

use coracle_channel::target::Allowance;
pub use upstream::{ChannelCopy, Upstream, UpstreamError};

use bytes::Bytes;
use coracle_channel::index::{self, Envelope, IndexError, Seen, Verified};
use coracle_channel::store::Chunks;
use coracle_channel::{Blob, PublicKey};
use futures::future::BoxFuture;

#[derive(Debug)]
pub struct Offer {
    /// The unverified content of `channel.json`.
    pub index: Bytes,
    /// Earlier versions of it, for allowed releases that it no longer lists.
    pub earlier: Vec<Bytes>,
    pub allowance: Allowance,
}

impl Offer {
    /// Like [`index::verify`]. An earlier index counts only if a key that is still trusted has signed it.
    pub fn verify(&self, configured: &[PublicKey], seen: &Seen) -> Result<Verified, IndexError> {
        let mut verified = index::verify(&self.index, configured, seen)?;
        let is_wanted = |serial| {
            self.allowance
                .0
                .iter()
                .any(|allowed| allowed.serial == serial)
                && !verified.seen.history.is_withdrawn(serial)
        };

        for text in &self.earlier {
            let envelope = Envelope::parse(text)?;
            let earlier = envelope.parse_channel()?;
            if envelope.is_from(&verified.keys) && earlier.serial <= verified.channel.serial {
                verified.channel.include(&earlier, is_wanted);
            }
        }
        Ok(verified)
    }
}

/// A site's access to the channel of its hub.
pub trait HubChannel: Send + Sync {
    fn offer(&self) -> BoxFuture<'_, Result<Offer, anyhow::Error>>;

    /// Waits until [`HubChannel::offer`] may have another result than last time.
    fn changed(&self) -> BoxFuture<'_, ()>;

    /// Returns the bytes from `from` on.
    fn read<'a>(
        &'a self,
        blob: &'a Blob,
        from: u64,
    ) -> BoxFuture<'a, Result<Chunks, anyhow::Error>>;

    /// Returns a text that changes when the blob is replaced.
    fn validator<'a>(&'a self, blob: &'a Blob) -> BoxFuture<'a, Result<String, anyhow::Error>>;
}
