//! Reads and writes a channel's directory. `channel.json` is written last, so an interrupted command changes nothing.

use super::error::{PublishError, at};
use crate::channel::{BLOBS, Channel, File, INDEX};
use crate::index::{Envelope, IndexError, TrustedKeys};
use crate::{Blob, INDEX_BYTES_MAX, PublicKey, Purpose, SigningKey, files};
use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

pub(super) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(super) const OCI_LAYOUT: &[u8] = br#"{"imageLayoutVersion": "1.0.0"}"#;

/// A channel that is locked for one change.
pub struct Publisher {
    root: PathBuf,
    pub blobs: PathBuf,
    pub(super) scratch: PathBuf,
    pub key: SigningKey,
    /// With the next serial.
    pub channel: Channel,
    /// Set for the channel of a hub: the serials of the releases that it needs.
    pub(super) needed_by_hub: Option<BTreeSet<u64>>,
    _lock: Flock<fs::File>,
}

pub(super) struct StoredIndex {
    pub envelope: Envelope,
    pub channel: Channel,
    pub keys: TrustedKeys,
}

impl StoredIndex {
    /// Verifies the signature only if there is a `signer`.
    pub fn read(root: &Path, signer: Option<PublicKey>) -> Result<StoredIndex, PublishError> {
        let path = root.join(INDEX);
        let text = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(PublishError::NoChannel(root.to_owned()));
            }
            text => text.map_err(at(&path))?,
        };
        let stored =
            StoredIndex::parse(&text).map_err(|cause| PublishError::Index { path, cause })?;

        match signer {
            Some(key) if stored.keys.revoked.contains(&key) => Err(PublishError::Revoked(key)),
            Some(key) if !stored.envelope.is_from(&[key]) => {
                Err(PublishError::OtherKey(root.to_owned()))
            }
            _ => Ok(stored),
        }
    }

    fn parse(text: &[u8]) -> Result<StoredIndex, IndexError> {
        let envelope = Envelope::parse(text)?;
        let channel = envelope.parse_channel()?;
        let mut keys = TrustedKeys::default();
        for statement in &channel.key_changes {
            keys.apply(statement)?;
        }
        Ok(StoredIndex {
            envelope,
            channel,
            keys,
        })
    }
}

pub(super) fn descriptor(media_type: &str, blob: &Blob) -> Value {
    json!({"mediaType": media_type, "digest": blob.digest(), "size": blob.bytes})
}

impl Publisher {
    /// `signer` has signed the channel. It differs from `key` when a spare key takes over.
    pub fn open_signed_by(
        root: &Path,
        key: SigningKey,
        signer: PublicKey,
    ) -> Result<Publisher, PublishError> {
        if !root.join(INDEX).try_exists().map_err(at(root))? {
            return Err(PublishError::NoChannel(root.to_owned()));
        }
        Publisher::lock(root, key, signer)
    }

    pub fn open_or_create(root: &Path, key: SigningKey) -> Result<Publisher, PublishError> {
        fs::create_dir_all(root).map_err(at(root))?;
        let signer = key.public();
        Publisher::lock(root, key, signer)
    }

    fn lock(root: &Path, key: SigningKey, signer: PublicKey) -> Result<Publisher, PublishError> {
        let directory = fs::File::open(root).map_err(at(root))?;
        let lock =
            Flock::lock(directory, FlockArg::LockExclusiveNonblock).map_err(|(_, errno)| {
                match errno {
                    Errno::EWOULDBLOCK => PublishError::Busy(root.to_owned()),
                    errno => at(root)(errno.into()),
                }
            })?;

        let stored = match StoredIndex::read(root, Some(signer)) {
            Err(PublishError::NoChannel(_)) => None,
            stored => Some(stored?),
        };
        let mut channel = stored.map_or_default(|stored| stored.channel);
        // The serial is at least the time, so that sites accept a channel that was lost and rebuilt.
        let now = jiff::Timestamp::now().as_second().max(0).unsigned_abs();
        channel.serial = channel.serial.saturating_add(1).max(now);

        let blobs = root.join(BLOBS);
        let scratch = root.join(".scratch");
        fs::create_dir_all(&blobs).map_err(at(&blobs))?;
        coracle_host::remove_if_present(&scratch)
            .and_then(|()| fs::create_dir(&scratch))
            .map_err(at(&scratch))?;
        Ok(Publisher {
            root: root.to_owned(),
            blobs,
            scratch,
            key,
            channel,
            needed_by_hub: None,
            _lock: lock,
        })
    }

    /// Makes the change a successor of a hub's channel with this serial. A hub has no files of unlisted releases.
    pub fn for_hub(mut self, serial: u64, needed: BTreeSet<u64>) -> Publisher {
        self.channel.serial = self.channel.serial.max(serial.saturating_add(1));
        self.channel.unlisted = None;
        self.needed_by_hub = Some(needed);
        self
    }

    pub fn keys(&self) -> Result<TrustedKeys, PublishError> {
        StoredIndex::read(&self.root, None).map(|stored| stored.keys)
    }

    /// Signs and writes the channel. Returns the names of the blobs that it uses.
    pub fn commit(&self) -> Result<BTreeSet<String>, PublishError> {
        let envelope = Envelope::new(self.key.sign(Purpose::Index, &self.channel)?);
        let signed = serde_json::to_vec(&envelope)?;
        if signed.len() > INDEX_BYTES_MAX {
            return Err(PublishError::Limit("1 MiB for channel.json"));
        }

        // As an OCI artifact, the channel can be copied to a registry.
        let layers: BTreeMap<String, Value> = self
            .channel
            .files()
            .flat_map(File::blobs)
            .map(|blob| {
                (
                    blob.name(),
                    descriptor("application/vnd.coracle.release.file.v1", blob),
                )
            })
            .collect();
        let store = |bytes: &[u8]| {
            files::store(&self.blobs, |file| file.write_all(bytes)).map_err(at(&self.blobs))
        };
        let configuration = store(&signed)?;
        let manifest = store(&serde_json::to_vec(&json!({
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "config": descriptor("application/vnd.coracle.release.channel.v1+json", &configuration),
            "layers": layers.values().collect::<Vec<_>>(),
        }))?)?;
        let index = json!({"schemaVersion": 2, "manifests": [descriptor(OCI_MANIFEST, &manifest)]});

        self.write("oci-layout", OCI_LAYOUT)?;
        self.write("index.json", index.to_string().as_bytes())?;
        self.write(INDEX, &signed)?;
        Ok(layers
            .into_keys()
            .chain([configuration.name(), manifest.name()])
            .collect())
    }

    fn write(&self, name: &str, bytes: &[u8]) -> Result<(), PublishError> {
        let path = self.root.join(name);
        coracle_host::replace_durably(&path, bytes).map_err(at(&path))?;
        // A web server has to read it.
        fs::set_permissions(&path, PermissionsExt::from_mode(0o644)).map_err(at(&path))
    }
}

impl Drop for Publisher {
    fn drop(&mut self) {
        // The next command tries again, and reports a failure.
        let _ = coracle_host::remove_if_present(&self.scratch);
    }
}
