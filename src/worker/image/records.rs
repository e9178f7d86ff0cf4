//! Records of the images and their names: small JSON files, each replaced atomically and kept with a second copy.
//!
//! `images/<hex of id>.json` describes an image; `names.json` maps every full name, by tag or digest, to an image. One
//! rename moves a name to another image. An image is written before its names and removed after them.
//!
//! Those files know nothing of an unsynced image, so after a power cut its names mean what they meant before. It is in
//! `unsynced.json` in the boot's directory, from which the node's next process takes it over.

use super::durable::{Durability, sync_parent};
use coracle_host::mirror;
use coracle_node_health::storage::report_repair;
use coracle_oci::digest::Digest;
use coracle_oci::{Image, ImageConfig, ImageError, Reference};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of images per node; the kubelet's garbage collection keeps far fewer.
const IMAGES_MAX: usize = 10_000;

/// A tag and a digest for each.
const NAMES_MAX: usize = 2 * IMAGES_MAX;

/// Maximum memory for the configurations of all images, which each list copies. A real one has about 1 KiB.
const CONFIGS_BYTES_MAX: u64 = 16 << 20;

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    id: String,
    layers: Vec<String>,
    size_bytes: u64,
    config: ImageConfig,
}

/// An entry of `unsynced.json`.
#[derive(Serialize, Deserialize)]
struct UnsyncedImage {
    record: Record,
    /// Each with the ID that `names.json` has for it.
    names: BTreeMap<String, Option<String>>,
}

#[derive(Debug)]
pub(super) struct Records {
    dir: PathBuf,
    boot_dir: PathBuf,
    /// With the unsynced images, like `names`.
    images: BTreeMap<String, Record>,
    names: BTreeMap<String, String>,
    /// IDs.
    unsynced: BTreeSet<String>,
    /// The IDs that `names.json` has for the names of unsynced images.
    replaced: BTreeMap<String, String>,
}

impl Records {
    /// Reads the records. Names of missing images are dropped.
    pub fn open(dir: &Path, boot_dir: PathBuf) -> Result<Records, ImageError> {
        let folder = dir.join("images");
        fs::create_dir_all(&folder).map_err(|error| ImageError::io("create", &folder, error))?;
        let mut records = Records {
            dir: dir.into(),
            boot_dir,
            images: BTreeMap::new(),
            names: BTreeMap::new(),
            unsynced: BTreeSet::new(),
            replaced: BTreeMap::new(),
        };
        for path in mirror::list(&folder).map_err(|error| ImageError::io("list", &folder, error))? {
            let record =
                read::<Record>(&path)?.filter(|record| records.record_path(&record.id) == path);
            match record {
                Some(record) => drop(records.images.insert(record.id.clone(), record)),
                None => {
                    mirror::remove(&path)
                        .map_err(|error| ImageError::io("remove", &path, error))?;
                }
            }
        }
        records.names = read(&records.names_path())?.unwrap_or_default();
        records
            .names
            .retain(|_, id| records.images.contains_key(id));
        records.adopt_unsynced()?;
        Ok(records)
    }

    fn adopt_unsynced(&mut self) -> Result<(), ImageError> {
        let Some(adopted) = read::<Vec<UnsyncedImage>>(&self.unsynced_path())? else {
            return Ok(());
        };
        for UnsyncedImage { record, names } in adopted {
            let id = record.id.clone();
            // It is synced if the process has ended between its record and its names.
            if self.images.insert(id.clone(), record).is_none() {
                self.unsynced.insert(id.clone());
            }

            for (name, previous) in names {
                // The name may have moved since, for example under an earlier release.
                if self.names.get(&name) == previous.as_ref() {
                    self.move_name(&name, &id);
                }
            }
            if !self.is_unsynced(&id) {
                self.save_names()?;
            }
        }
        Ok(())
    }

    fn unsynced_path(&self) -> PathBuf {
        self.boot_dir.join("unsynced.json")
    }

    fn names_path(&self) -> PathBuf {
        self.dir.join("names.json")
    }

    fn record_path(&self, id: &str) -> PathBuf {
        let hex = id.strip_prefix("sha256:").unwrap_or(id);
        self.dir.join("images").join(format!("{hex}.json"))
    }

    /// The ID that the name will mean after a power cut.
    fn synced_id(&self, name: &str) -> Option<&String> {
        let id = self.names.get(name).filter(|id| !self.is_unsynced(id));
        id.or_else(|| self.replaced.get(name))
    }

    fn save_names(&self) -> Result<(), ImageError> {
        let names = self.names.keys();
        let synced: BTreeMap<_, _> = names
            .filter_map(|name| Some((name, self.synced_id(name)?)))
            .collect();
        replace(&self.names_path(), &to_json(&synced)?)
    }

    fn save_unsynced(&self) -> Result<(), ImageError> {
        let path = self.unsynced_path();
        if self.unsynced.is_empty() {
            return coracle_host::remove_if_present(&path)
                .map_err(|error| ImageError::io("remove", &path, error));
        }

        let records = self.unsynced.iter().filter_map(|id| self.images.get(id));
        let entries = records.map(|record| {
            let names = self.names.iter().filter(|(_, id)| **id == record.id);
            let names = names.map(|(name, _)| (name.clone(), self.replaced.get(name).cloned()));
            UnsyncedImage {
                record: record.clone(),
                names: names.collect(),
            }
        });
        let text = to_json(&entries.collect::<Vec<_>>())?;
        fs::create_dir_all(&self.boot_dir)
            .and_then(|()| coracle_host::replace(&path, &text))
            .map_err(|error| ImageError::io("write", &path, error))
    }

    /// Returns whether the name meant something else.
    fn move_name(&mut self, name: &str, id: &str) -> bool {
        match self.synced_id(name).cloned() {
            Some(previous) if self.is_unsynced(id) => {
                self.replaced.insert(name.to_owned(), previous)
            }
            _ => self.replaced.remove(name),
        };
        self.names.insert(name.to_owned(), id.to_owned()).as_deref() != Some(id)
    }

    /// Adds an image or changes its names. Writes only if something changed. An image that is synced stays so.
    pub fn put(
        &mut self,
        id: &str,
        layers: &[Digest],
        size_bytes: u64,
        config: ImageConfig,
        names: &[String],
        durability: Durability,
    ) -> Result<Image, ImageError> {
        let new = names
            .iter()
            .filter(|name| !self.names.contains_key(*name))
            .count();
        if new > NAMES_MAX.saturating_sub(self.names.len()) {
            return Err(ImageError::Limit {
                what: "names of images on this node".to_owned(),
                value: (self.names.len() + new) as u64,
                limit: NAMES_MAX as u64,
            });
        }
        let is_new = !self.images.contains_key(id);
        if is_new {
            if self.images.len() >= IMAGES_MAX {
                return Err(ImageError::Limit {
                    what: "images on this node".to_owned(),
                    value: self.images.len() as u64 + 1,
                    limit: IMAGES_MAX as u64,
                });
            }
            let configs = self.images.values().map(|record| &record.config);
            let bytes: u64 = configs.chain([&config]).map(config_bytes).sum();
            if bytes > CONFIGS_BYTES_MAX {
                return Err(ImageError::Limit {
                    what: "bytes of variables and commands in this node's images".to_owned(),
                    value: bytes,
                    limit: CONFIGS_BYTES_MAX,
                });
            }
            let record = Record {
                id: id.to_owned(),
                layers: layers.iter().map(Digest::to_string).collect(),
                size_bytes,
                config,
            };
            match durability {
                Durability::Synced => replace(&self.record_path(id), &to_json(&record)?)?,
                Durability::Deferred => drop(self.unsynced.insert(id.to_owned())),
            }
            self.images.insert(id.to_owned(), record);
        }

        let mut changed = false;
        for name in names {
            changed |= self.move_name(name, id);
        }
        if changed && !self.is_unsynced(id) {
            self.save_names()?;
        }
        if changed || is_new {
            self.save_unsynced()?;
        }
        if durability == Durability::Synced {
            self.sync(id)?;
        }
        self.get(id).ok_or_else(|| ImageError::NotOnNode {
            reference: id.to_owned(),
        })
    }

    /// Stores the record and the names of an unsynced image, whose layers are durable by now.
    pub fn sync(&mut self, id: &str) -> Result<(), ImageError> {
        let Some(record) = self.images.get(id).filter(|_| self.is_unsynced(id)) else {
            return Ok(());
        };
        replace(&self.record_path(id), &to_json(record)?)?;

        self.unsynced.remove(id);
        if let Err(error) = self.save_names() {
            self.unsynced.insert(id.to_owned());
            return Err(error);
        }
        self.replaced
            .retain(|name, _| self.names.get(name).is_some_and(|new| new != id));
        self.save_unsynced()
    }

    pub fn is_unsynced(&self, id: &str) -> bool {
        self.unsynced.contains(id)
    }

    pub fn unsynced(&self) -> Vec<Image> {
        self.unsynced.iter().filter_map(|id| self.get(id)).collect()
    }

    /// The IDs of the synced images from the repositories of unsynced ones. Pods may need them after a power cut.
    pub fn predecessors(&self) -> BTreeSet<String> {
        if self.unsynced.is_empty() {
            return BTreeSet::new();
        }
        let repository = |name: &str| Reference::parse(name).ok().map(|name| name.repository());
        let pulled = self.names.iter().filter(|(_, id)| self.is_unsynced(id));
        let repositories: BTreeSet<_> = pulled.map(|(name, _)| repository(name)).collect();

        let names = self
            .names
            .keys()
            .filter(|name| repositories.contains(&repository(name)));
        names
            .filter_map(|name| self.synced_id(name).cloned())
            .collect()
    }

    /// Whether a synced image has this layer.
    pub fn relies_on(&self, diff_id: &Digest) -> bool {
        let layer = diff_id.to_string();
        let mut records = self.images.values();
        records.any(|record| !self.is_unsynced(&record.id) && record.layers.contains(&layer))
    }

    pub fn get(&self, id: &str) -> Option<Image> {
        let names = self.names.iter().filter(|(_, known)| *known == id);
        Some(image(self.images.get(id)?, names.map(|(name, _)| name)))
    }

    /// The ID of the image with this full name.
    pub fn resolve(&self, name: &str) -> Option<&str> {
        self.names.get(name).map(String::as_str)
    }

    pub fn list(&self) -> Vec<Image> {
        let mut names: BTreeMap<&str, Vec<&String>> = BTreeMap::new();
        for (name, id) in &self.names {
            names.entry(id).or_default().push(name);
        }
        let records = self.images.values();
        records
            .map(|record| image(record, names.remove(&*record.id).unwrap_or_default()))
            .collect()
    }

    /// Gives the image `id` a name. Returns `false` if it is not here, or not synced yet.
    pub fn add_name(&mut self, name: &str, id: &str) -> Result<bool, ImageError> {
        if !self.images.contains_key(id) || self.is_unsynced(id) {
            return Ok(false);
        }
        self.put(
            id,
            &[],
            0,
            ImageConfig::default(),
            &[name.to_owned()],
            Durability::Synced,
        )?;
        Ok(true)
    }

    pub fn remove_name(&mut self, name: &str) -> Result<(), ImageError> {
        self.names.remove(name);
        self.replaced.remove(name);
        self.save_unsynced()?;
        self.save_names()
    }

    /// Removes an image and all its names.
    pub fn remove_image(&mut self, id: &str) -> Result<(), ImageError> {
        self.names.retain(|_, target| target != id);
        self.replaced
            .retain(|name, previous| previous != id && self.names.contains_key(name));
        self.save_names()?;
        let path = self.record_path(id);
        mirror::remove(&path).map_err(|error| ImageError::io("remove", &path, error))?;
        sync_parent(&path)?;
        self.images.remove(id);
        self.unsynced.remove(id);
        self.save_unsynced()
    }

    /// Removes images with a layer for which `is_whole` is false; returns their IDs. An unsynced one only loses its tags.
    pub fn remove_incomplete(
        &mut self,
        is_whole: impl Fn(&Digest) -> bool,
    ) -> Result<Vec<String>, ImageError> {
        let broken: Vec<String> =
            self.images
                .values()
                .filter(|record| {
                    !record.layers.iter().all(|layer| {
                        Digest::parse(layer, "layer").is_ok_and(|layer| is_whole(&layer))
                    })
                })
                .map(|record| record.id.clone())
                .collect();
        let (unsynced, broken): (Vec<_>, Vec<_>) =
            broken.into_iter().partition(|id| self.is_unsynced(id));
        for id in &unsynced {
            self.withdraw_tags(id)?;
        }
        for id in &broken {
            self.remove_image(id)?;
        }
        Ok(broken)
    }

    /// Gives the tags of a damaged unsynced image back, as a power cut would. Its record stays, because containers may
    /// run on its layers.
    pub fn withdraw_tags(&mut self, id: &str) -> Result<(), ImageError> {
        let image = self.get(id).filter(|_| self.is_unsynced(id));
        let Some(image) = image.filter(|image| !image.tags.is_empty()) else {
            return Ok(());
        };
        for tag in image.tags {
            match self.replaced.remove(&tag) {
                Some(previous) => self.names.insert(tag, previous),
                None => self.names.remove(&tag),
            };
        }
        self.save_unsynced()
    }

    /// All layers used by images.
    pub fn layers(&self) -> BTreeSet<Digest> {
        self.images
            .values()
            .flat_map(|record| &record.layers)
            .filter_map(|layer| Digest::parse(layer, "layer").ok())
            .collect()
    }
}

fn config_bytes(config: &ImageConfig) -> u64 {
    /// A `String` and its smallest allocation.
    const OVERHEAD: u64 = 56;
    [&config.entrypoint, &config.cmd, &config.env]
        .into_iter()
        .flatten()
        .chain([&config.working_dir, &config.user, &config.stop_signal])
        .map(String::len)
        .chain(config.volumes.iter().map(|path| path.as_os_str().len()))
        .map(|length| length as u64 + OVERHEAD)
        .sum()
}

fn image<'a>(record: &Record, names: impl IntoIterator<Item = &'a String>) -> Image {
    let (digests, tags) = names
        .into_iter()
        .cloned()
        .partition(|name| name.contains('@'));
    Image {
        id: record.id.clone(),
        tags,
        digests,
        layers: record.layers.clone(),
        size_bytes: record.size_bytes,
        config: record.config.clone(),
    }
}

fn to_json<T: Serialize>(value: &T) -> Result<Vec<u8>, ImageError> {
    serde_json::to_vec(value).map_err(|error| ImageError::Aborted(error.to_string()))
}

fn replace(path: &Path, bytes: &[u8]) -> Result<(), ImageError> {
    mirror::write(path, bytes).map_err(|error| ImageError::io("write", path, error))
}

/// `None`: the file is missing, or damaged although the node has repaired what it could.
fn read<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, ImageError> {
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| ImageError::io("read", path, error))?,
    };
    let damaged = |error: &_| {
        report_repair(format!(
            "{} was damaged ({error}); its images are fetched again",
            path.display()
        ));
    };
    Ok(serde_json::from_slice(&bytes).inspect_err(damaged).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_can_move_at_their_limit() {
        let dir = tempfile::tempdir().unwrap();
        let mut records = Records::open(dir.path(), dir.path().join("boot")).unwrap();
        let mut put = |id, names: &[String]| {
            records.put(
                id,
                &[],
                0,
                ImageConfig::default(),
                names,
                Durability::Synced,
            )
        };
        let names: Vec<String> = (0..NAMES_MAX).map(|tag| format!("a:{tag}")).collect();
        put("a", &names).unwrap();
        assert!(matches!(
            put("b", &["b:0".to_owned()]),
            Err(ImageError::Limit { .. })
        ));
        assert_eq!(put("b", &["a:0".to_owned()]).unwrap().tags, ["a:0"]);
    }

    #[test]
    fn configurations_share_a_budget() {
        let dir = tempfile::tempdir().unwrap();
        let mut records = Records::open(dir.path(), dir.path().join("boot")).unwrap();
        let config = ImageConfig {
            env: vec![String::new(); 200_000],
            ..ImageConfig::default()
        };
        records
            .put("a", &[], 0, config.clone(), &[], Durability::Synced)
            .unwrap();
        let second = records.put("b", &[], 0, config, &[], Durability::Synced);
        assert!(matches!(second, Err(ImageError::Limit { .. })));
    }
}
