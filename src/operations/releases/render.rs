//! Turns the downloaded files of a release into the objects for one site. All of it blocks.

use crate::binding::bind;
use crate::channel::{Blob, File, NoObjects, Release, Role, SignedImage};
use crate::sealing::{SealError, SiteKey};
use crate::values::{Replacement, SiteTable, ValueError, substitute};
use coracle_image::Reference;
use coracle_object::json_fields::{list, text};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Of an index or a configuration in an image's archive.
const DOCUMENT_BYTES_MAX: u64 = 4 << 20;

#[derive(Debug, thiserror::Error)]
pub enum RenderError {
    #[error("cannot read {path}: {cause}")]
    Unreadable { path: PathBuf, cause: io::Error },
    #[error("{0} is damaged")]
    Damaged(PathBuf),
    #[error("one of its files is malformed: {0}")]
    Malformed(serde_json::Error),
    #[error("it needs Coracle {0} or later")]
    Unsupported(String),
    #[error("this site has no value for {}; see `coracle release site --help`", names.join(", "))]
    Missing { names: Vec<String> },
    #[error(transparent)]
    NoObjects(#[from] NoObjects),
    #[error(transparent)]
    Secret(#[from] SealError),
    #[error(transparent)]
    Value(#[from] ValueError),
}

impl RenderError {
    /// Whether another download would help.
    pub fn is_damaged_file(&self) -> bool {
        matches!(
            self,
            RenderError::Unreadable { .. } | RenderError::Damaged(_)
        )
    }
}

pub struct Site<'a> {
    pub key: Option<&'a SiteKey>,
    /// Set at the site. They override the channel's.
    pub values: &'a BTreeMap<String, String>,
}

/// The file of a release's objects.
#[derive(Deserialize)]
pub struct ObjectList {
    pub items: Vec<Value>,
}

/// The release's files are in `directory`. The result contains the site's secrets in clear.
pub fn render(release: &Release, directory: &Path, site: &Site) -> Result<Vec<Value>, RenderError> {
    if !release.is_supported() {
        return Err(RenderError::Unsupported(
            release.min_version.clone().unwrap_or_default(),
        ));
    }
    let values = resolve(release, directory, site)?;

    let ObjectList { mut items } = read(directory, release.objects()?)?;
    substitute(&mut items, &values)?;
    for object in &mut items {
        bind(object, &release.images);
    }
    Ok(items)
}

fn resolve(
    release: &Release,
    directory: &Path,
    site: &Site,
) -> Result<BTreeMap<String, Replacement>, RenderError> {
    let table: SiteTable = match release.file(&Role::Sites) {
        Some(file) => read(directory, file)?,
        None => SiteTable::new(),
    };
    let entry = site
        .key
        .and_then(|key| table.get(&key.public().to_string()));

    let mut values = BTreeMap::new();
    let mut missing = Vec::new();
    for declaration in &release.values {
        let name = &declaration.name;
        let published = entry.and_then(|entry| entry.get(declaration));
        let replacement = match (
            site.values.get(name),
            published.zip(site.key),
            &declaration.default,
        ) {
            (None, Some((sealed, key)), _) if declaration.is_secret => {
                Replacement::Secret(key.open(name, sealed)?)
            }
            (Some(value), _, _) | (None, Some((value, _)), _) | (None, None, Some(value)) => {
                Replacement::Text(value.clone())
            }
            (None, None, None) => {
                missing.push(name.clone());
                continue;
            }
        };
        values.insert(name.clone(), replacement);
    }

    if missing.is_empty() {
        Ok(values)
    } else {
        Err(RenderError::Missing { names: missing })
    }
}

fn read<T: serde::de::DeserializeOwned>(directory: &Path, file: &File) -> Result<T, RenderError> {
    let path = directory.join(file.content.name());
    match fs::read(&path) {
        Ok(bytes) if Blob::of(&bytes) == file.content => {
            serde_json::from_slice(&bytes).map_err(RenderError::Malformed)
        }
        Ok(_) => Err(RenderError::Damaged(path)),
        Err(cause) => Err(RenderError::Unreadable { path, cause }),
    }
}

/// The release's images. For the legacy format they are derived from its archives, which the caller has verified.
pub fn images_of(release: &Release, directory: &Path) -> Result<Vec<SignedImage>, RenderError> {
    if !release.images.is_empty() {
        return Ok(release.images.clone());
    }

    let mut digests = BTreeMap::new();
    for file in &release.files {
        if matches!(file.role, Role::Image(_)) {
            let path = directory.join(file.content.name());
            collect_digests(&path, &mut digests)
                .map_err(|cause| RenderError::Unreadable { path, cause })?;
        }
    }

    // A tag with an archive for each processor has no digest that holds on all nodes.
    let images = digests.into_iter().filter_map(|(name, mut digests)| {
        let digest = digests.pop_first().filter(|_| digests.is_empty())?;
        Some(SignedImage {
            name,
            digest,
            platforms: Vec::new(),
        })
    });
    Ok(images.collect())
}

/// Adds the digest that an import records for each tag. The import reports an archive that is incomplete.
fn collect_digests(
    archive: &Path,
    digests: &mut BTreeMap<String, BTreeSet<String>>,
) -> io::Result<()> {
    let mut add = |name: &str, digest: String| {
        if let Some(name) = Reference::parse(name).ok().and_then(|name| name.with_tag()) {
            digests.entry(name).or_default().insert(digest);
        }
    };

    if let Some(index) = read_member(archive, "index.json")? {
        let index: Value = serde_json::from_slice(&index)?;
        for entry in list(&index, "/manifests") {
            let names = [
                "/annotations/io.containerd.image.name",
                "/annotations/org.opencontainers.image.ref.name",
            ]
            .map(|pointer| text(entry, pointer));
            if let Some(name) = names.iter().find(|name| name.contains(['/', ':'])) {
                add(name, text(entry, "/digest").to_owned());
            }
        }
    } else if let Some(manifest) = read_member(archive, "manifest.json")? {
        for entry in serde_json::from_slice::<Vec<Value>>(&manifest)? {
            if let Some(configuration) = read_member(archive, text(&entry, "/Config"))? {
                for tag in list(&entry, "/RepoTags").iter().filter_map(Value::as_str) {
                    add(tag, Blob::of(&configuration).digest());
                }
            }
        }
    }
    Ok(())
}

fn read_member(archive: &Path, name: &str) -> io::Result<Option<Vec<u8>>> {
    let root = Path::new("/");
    for entry in tar::Archive::new(fs::File::open(archive)?).entries_with_seek()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() && root.join(entry.path()?) == root.join(name) {
            let mut bytes = Vec::new();
            entry.take(DOCUMENT_BYTES_MAX).read_to_end(&mut bytes)?;
            return Ok(Some(bytes));
        }
    }
    Ok(None)
}
