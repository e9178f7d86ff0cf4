//! Turns the downloaded files of a release into the objects for one site. All of it blocks.

use crate::Blob;
use crate::binding::bind;
use crate::channel::{File, NoObjects, Release, Role};
use crate::sealing::{SealError, SiteKey};
use crate::values::{Replacement, SiteTable, ValueError, substitute};
use coracle_binary::Version;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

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
    /// Of the server that applies the release.
    pub version: &'a Version,
}

/// The file of a release's objects.
#[derive(Deserialize)]
pub struct ObjectList {
    pub items: Vec<Value>,
}

/// The release's files are in `directory`. The result contains the site's secrets in clear.
pub fn render(release: &Release, directory: &Path, site: &Site) -> Result<Vec<Value>, RenderError> {
    if !release.is_supported(site.version) {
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
