//! This node's offers of images to others: their documents, and who may have them.
//!
//! `offers/<hex of id>.json` is written with the image's record and removed after it. Without the file, the image is
//! not given to other nodes; the next pull writes it again.

use super::Images;
use super::durable::{replace, sync_parent};
use super::layers::list_directory;
use super::neighbours::{Answer, ImageOffer};
use super::sources::{Credentials, Keyring};
use coracle_oci::{Image, ImageError, Reference};
use data_encoding::HEXLOWER;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::fs;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Maximum number of credentials and of documents kept for one image. The oldest ones are dropped.
const ENTRIES_MAX: usize = 16;

/// Makes guessing a password from a stolen card slow. A small board needs some tenths of a second.
const PROOF_ROUNDS: NonZeroU32 = NonZeroU32::new(50_000).unwrap();

/// How an image came to this node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct StoredOffer {
    /// Pulled without credentials, or imported: everyone may have it.
    pub is_public: bool,
    pub is_imported: bool,
    /// It was imported, but another node or a release has it too. `None`: the importer was not recorded.
    pub is_replaceable: Option<bool>,
    /// Salt of the proofs.
    pub salt: String,
    /// Proofs of the credentials that the registry accepted for the image.
    pub proofs: Vec<String>,
    /// Configuration, manifests and indexes as received.
    pub documents: Vec<String>,
}

impl StoredOffer {
    fn may_be_only_copy(&self) -> bool {
        self.is_imported && self.is_replaceable != Some(true)
    }

    /// Adds what another pull or import found out. Proofs have the same salt.
    fn merge(&mut self, other: &StoredOffer) {
        if other.may_be_only_copy() || other.is_imported && !self.is_imported {
            self.is_replaceable = other.is_replaceable;
        }
        self.is_public |= other.is_public;
        self.is_imported |= other.is_imported;
        if self.salt.is_empty() {
            self.salt.clone_from(&other.salt);
        }
        let proofs = (&mut self.proofs, &other.proofs);
        for (own, new) in [proofs, (&mut self.documents, &other.documents)] {
            own.extend(
                new.iter()
                    .filter(|proof| !own.contains(proof))
                    .cloned()
                    .collect::<Vec<_>>(),
            );
            let excess = own.len().saturating_sub(ENTRIES_MAX);
            own.drain(..excess);
        }
    }

    pub fn allows(&self, proofs: &[String]) -> bool {
        self.is_public || self.proofs.iter().any(|proof| proofs.contains(proof))
    }
}

/// The offers of the images on this node, and of those that it is pulling.
#[derive(Debug)]
pub struct Offers {
    dir: PathBuf,
    running: Mutex<Vec<Arc<OfferedImage>>>,
}

/// An image of this node, or one whose layers are arriving.
#[derive(Debug)]
pub struct OfferedImage {
    pub id: String,
    /// Full names by tag and by digest.
    pub names: Vec<String>,
    pub offer: StoredOffer,
}

impl Offers {
    pub fn open(dir: &Path) -> Result<Offers, ImageError> {
        let dir = dir.join("offers");
        fs::create_dir_all(&dir).map_err(|error| ImageError::io("create", &dir, error))?;
        for path in list_directory(&dir)? {
            // The temporary file of an interrupted write.
            if path.extension().is_none_or(|ending| ending != "json") {
                fs::remove_file(&path).map_err(|error| ImageError::io("remove", &path, error))?;
            }
        }
        Ok(Offers {
            dir,
            running: Mutex::default(),
        })
    }

    fn path(&self, id: &str) -> PathBuf {
        let hex = id.strip_prefix("sha256:").unwrap_or(id);
        self.dir.join(format!("{hex}.json"))
    }

    /// `None`: it is missing or damaged.
    pub fn read(&self, id: &str) -> Option<StoredOffer> {
        serde_json::from_slice(&fs::read(self.path(id)).ok()?).ok()
    }

    /// Whether a person has imported the image on this node. If that cannot be read, it may be so.
    pub fn may_be_only_copy(&self, id: &str) -> bool {
        match self.read(id) {
            Some(offer) => offer.may_be_only_copy(),
            None => !matches!(self.path(id).try_exists(), Ok(false)),
        }
    }

    /// Adds to the offer of a pulled image. A failure only keeps other nodes from getting it here.
    pub fn store(&self, id: &str, offer: &StoredOffer) {
        if let Err(error) = self.try_store(id, offer) {
            tracing::warn!(image = id, %error, "other nodes cannot get this image from here");
        }
    }

    /// Like [`Offers::store`], for a running pull. A new file survives a power cut only after [`Offers::sync`].
    pub fn store_unsynced(&self, id: &str, offer: &StoredOffer) {
        let (path, text) = (self.path(id), serde_json::to_vec(offer).unwrap_or_default());
        let is_new = matches!(path.try_exists(), Ok(false));
        if !is_new || coracle_host::replace(&path, &text).is_err() {
            self.store(id, offer);
        }
    }

    pub fn sync(&self, id: &str) -> Result<(), ImageError> {
        let path = self.path(id);
        let synced = fs::File::open(&path).and_then(|file| file.sync_all());
        let synced = coracle_host::if_found(synced)
            .map_err(|error| ImageError::io("flush", &path, error))?;
        synced.map_or(Ok(()), |()| sync_parent(&path))
    }

    /// Adds to the offer of a recorded image.
    pub fn try_store(&self, id: &str, offer: &StoredOffer) -> Result<(), ImageError> {
        let stored = self.read(id);
        let mut merged = stored.clone().unwrap_or_default();
        merged.merge(offer);
        if stored.as_ref() == Some(&merged) {
            return Ok(());
        }
        self.write(id, &merged)
    }

    /// Records that a release has the image, unless a person is known to have imported it.
    pub fn attribute_to_release(&self, id: &str) {
        if let Some(mut offer) = self.read(id)
            && offer.is_imported
            && offer.is_replaceable.is_none()
        {
            offer.is_replaceable = Some(true);
            if let Err(error) = self.write(id, &offer) {
                tracing::warn!(image = id, %error, "garbage collection will keep this image");
            }
        }
    }

    fn write(&self, id: &str, offer: &StoredOffer) -> Result<(), ImageError> {
        // Plain data always serializes.
        let text = serde_json::to_vec(offer).unwrap_or_default();
        replace(&self.path(id), &text)
    }

    /// Removes offers of images for which `is_kept` is false, except those of running pulls.
    pub fn sweep(&self, is_kept: impl Fn(&str) -> bool) -> Result<(), ImageError> {
        for path in list_directory(&self.dir)? {
            let stem = path.file_stem().and_then(|stem| stem.to_str());
            let id = format!("sha256:{}", stem.unwrap_or_default());
            if !is_kept(&id) && self.running.lock().iter().all(|pull| pull.id != id) {
                fs::remove_file(&path).map_err(|error| ImageError::io("remove", &path, error))?;
            }
        }
        Ok(())
    }

    /// Offers an image that is being pulled until the result is dropped.
    pub fn add_running(&self, pull: OfferedImage) -> OfferGuard<'_> {
        let pull = Arc::new(pull);
        let mut running = self.running.lock();
        running.push(Arc::clone(&pull));
        OfferGuard { offers: self, pull }
    }

    /// The documents of a running pull of `name`.
    pub fn running_documents(&self, name: &str) -> Vec<String> {
        let pull = self.running(name);
        pull.map_or_else(Vec::new, |pull| pull.offer.documents.clone())
    }

    fn running(&self, name: &str) -> Option<Arc<OfferedImage>> {
        let running = self.running.lock();
        let mut named = running
            .iter()
            .filter(|pull| pull.names.iter().any(|own| own == name));
        named.next().cloned()
    }
}

pub struct OfferGuard<'a> {
    offers: &'a Offers,
    pull: Arc<OfferedImage>,
}

impl Drop for OfferGuard<'_> {
    fn drop(&mut self) {
        let mut running = self.offers.running.lock();
        running.retain(|pull| !Arc::ptr_eq(pull, &self.pull));
    }
}

impl OfferedImage {
    /// An image that is here already.
    pub fn new(image: &Image, offer: StoredOffer) -> OfferedImage {
        OfferedImage {
            id: image.id.clone(),
            names: [&image.tags[..], &image.digests].concat(),
            offer,
        }
    }

    /// The offer with which another node pulls the same image, by a name in `repository`.
    pub fn to_offer(&self, repository: &str, proofs: &[String]) -> ImageOffer {
        let prefix = format!("{repository}@");
        let digests = self.names.iter().filter_map(|name| {
            let digest = name.strip_prefix(&prefix)?;
            Some(digest.to_owned())
        });
        let offer = &self.offer;
        let proven = offer.proofs.iter().find(|proof| proofs.contains(proof));
        ImageOffer {
            id: self.id.clone(),
            digests: digests.collect(),
            documents: offer.documents.clone(),
            is_imported: offer.is_imported,
            is_public: offer.is_public,
            salt: offer.salt.clone(),
            proof: proven.cloned().unwrap_or_default(),
        }
    }
}

impl Images {
    /// Answers a node that looks for the image `name`.
    pub(super) fn offer(&self, name: &str, proofs: &[String]) -> Answer {
        let Ok(name) = Reference::parse(name) else {
            return Answer::Absent;
        };
        let key = name.store_key();
        let image = self.find(&key).ok().flatten();
        let stored = image.and_then(|image| {
            let offer = self.offers.read(&image.id)?;
            Some(Arc::new(OfferedImage::new(&image, offer)))
        });
        let Some(pull) = stored.or_else(|| self.offers.running(&key)) else {
            return Answer::Absent;
        };
        if pull.offer.documents.is_empty() {
            Answer::Absent
        } else if pull.offer.allows(proofs) {
            Answer::Image(pull.to_offer(&name.repository(), proofs))
        } else {
            Answer::Private {
                salt: pull.offer.salt.clone(),
            }
        }
    }
}

pub fn new_salt() -> String {
    format!("{:032x}", rand::random::<u128>())
}

/// Proofs that a pod has these credentials for a repository. They do not show the credentials.
pub async fn prove(salt: String, repository: String, credentials: Vec<Credentials>) -> Vec<String> {
    let proving = coracle_containment::spawn_blocking(move || {
        let prove = |one: Credentials| {
            let secret = Keyring::for_every_registry(one).fingerprint();
            let salt = format!("{salt} {repository}");
            let mut proof = [0; 32];
            let algorithm = ring::pbkdf2::PBKDF2_HMAC_SHA256;
            ring::pbkdf2::derive(
                algorithm,
                PROOF_ROUNDS,
                salt.as_bytes(),
                &secret,
                &mut proof,
            );
            HEXLOWER.encode(&proof)
        };
        credentials.into_iter().map(prove).collect()
    });
    proving.await.unwrap_or_default()
}
