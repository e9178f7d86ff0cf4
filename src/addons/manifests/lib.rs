//! Applies the manifests in folders of a server to the cluster.
//!
//! Inputs are folders and an API client; the result is objects in the cluster, and a `Manifest` for each file or
//! directory that says what came of it. Every server runs this for its own folders, with or without being the leader.
//!
//! - What vanished from a folder is removed, if it came from there and takes no data along. A folder that cannot be read removes nothing.
//! - Objects are listed in the Manifest before they are created, and until they are gone.
//! - While nothing changes, nothing is read, requested or written, except to see whether a kept object is gone.

#![cfg_attr(
    not(target_os = "linux"),
    allow(dead_code, reason = "only a server syncs its folders")
)]

#[cfg(target_os = "linux")]
mod absence;
mod charts;
pub mod compose;
#[cfg(target_os = "linux")]
mod decide;
pub mod dependencies;
pub mod documents;
mod folder;
pub mod guard_handover;
pub mod kept;
pub mod manifest;
pub mod objects;
pub mod order;
pub mod other_kinds;
pub mod outline;
pub mod redact;
#[cfg(target_os = "linux")]
mod sync;
pub mod warnings;

pub use folder::{Rendered, checksum};
pub use order::sort_objects;
#[cfg(target_os = "linux")]
pub use sync::{Settings, run};

use anyhow::Context;
use compose::release::{Declared, ProjectInputs, ReleaseLoader};
use std::path::Path;

/// Reads the source of a release: all entries of a folder, or a Compose project's directory or file.
pub fn render(
    path: &Path,
    declared: &Declared,
) -> Result<(Rendered, ProjectInputs), anyhow::Error> {
    let reader = folder::Reader::for_release(declared.clone());
    let rendered = render_with(&reader, path)?;
    let inputs = reader.release.map(ReleaseLoader::into_inputs);
    Ok((rendered, inputs.unwrap_or_default()))
}

fn render_with(reader: &folder::Reader, path: &Path) -> Result<Rendered, anyhow::Error> {
    if compose::is_file(path) || compose::is_project(path) {
        return reader.single_project(path);
    }

    let entries = reader.entries(path);
    let mut all = Rendered::default();
    for entry in entries.map_err(|why| anyhow::anyhow!("{}: {why:#}", path.display()))? {
        if !entry.is_project_file {
            all.extend(reader.render(&entry.path).context(entry.name)?);
        }
    }
    compose::check_names(&all.objects)?;
    Ok(all)
}

/// What the Manifest of this entry says once it is applied.
pub fn checksum_of(entry: &Path) -> Result<String, anyhow::Error> {
    Ok(folder::checksum(&folder::Reader::default().objects(entry)?))
}
