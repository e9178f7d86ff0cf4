//! Reads the Compose projects of a folder or a release.
//!
//! A project's objects depend only on the folder's files, so all servers with the same folder agree about them.

pub mod change;
mod files;
mod live;
pub mod node_check;
pub mod preflight;
pub mod release;
#[cfg(test)]
mod tests;
mod volume_names;

pub use live::fit_to_cluster;
pub use volume_names::check_volume_names;

use crate::documents;
use crate::folder::{Reader, Rendered};
use anyhow::{bail, ensure};
use coracle_compose::existing::project_of;
use coracle_compose::load::FILE_BYTES_MAX;
use coracle_compose::plan::is_planned;
use coracle_compose::translate::{TranslateOptions, translate};
use coracle_compose::{Disk, FILE_NAMES, Files, LoadOptions};
use coracle_kustomize::Budget;
use coracle_object::json_fields::{list, text};
use files::FolderFiles;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

/// The memory for finding out whether a file is a manifest.
const DETECTION_BYTES_MAX: usize = 16 << 20;

fn read_text(path: &Path) -> Option<String> {
    coracle_object::text::decode(Disk.read(path, FILE_BYTES_MAX).ok()?).ok()
}

fn has_key(content: &str, key: &str) -> bool {
    let mut rests = content.lines().filter_map(|line| line.strip_prefix(key));
    rests.any(|rest| rest.starts_with(':'))
}

/// Also true for a usual manifest that has an error.
fn is_kubernetes(content: &str) -> bool {
    has_key(content, "apiVersion")
        || documents::parse_within("", content, &Budget::new(DETECTION_BYTES_MAX))
            .is_ok_and(|documents| !documents.is_empty())
}

/// Whether the file has one of Compose's default names, and is no Kubernetes manifest.
///
/// An unreadable file counts as a manifest, whose reader reports the error.
pub(crate) fn is_default_file(path: &Path) -> bool {
    // FAT may store names in upper case.
    let name = path.file_name().unwrap_or_default();
    FILE_NAMES
        .iter()
        .any(|known| name.eq_ignore_ascii_case(known))
        && read_text(path).is_some_and(|content| !is_kubernetes(&content))
}

/// Whether it is a Compose file, whatever its name.
pub fn is_file(path: &Path) -> bool {
    let is_compose = |content: String| {
        (has_key(&content, "services") || has_key(&content, "include")) && !is_kubernetes(&content)
    };
    is_default_file(path) || read_text(path).is_some_and(is_compose)
}

/// Whether the directory is a project. A kustomization has precedence.
pub fn is_project(directory: &Path) -> bool {
    let mut kustomizations = coracle_kustomize::FILE_NAMES.iter();
    FILE_NAMES
        .iter()
        .any(|name| is_default_file(&directory.join(name)))
        && !kustomizations.any(|name| directory.join(name).is_file())
}

/// Whether the object is the Namespace of a project.
pub fn is_namespace(object: &Value) -> bool {
    text(object, "/kind") == "Namespace" && project_of(object).is_some()
}

/// The objects that each project's plan covers.
pub fn by_namespace(objects: &[Value]) -> BTreeMap<&str, Vec<Value>> {
    let mut projects: BTreeMap<&str, Vec<Value>> = BTreeMap::new();
    for object in objects.iter().filter(|object| is_planned(object)) {
        let namespace = text(object, "/metadata/namespace");
        projects.entry(namespace).or_default().push(object.clone());
    }
    projects
}

/// Two projects with one namespace would mix their data.
pub(crate) fn check_names(objects: &[Value]) -> Result<(), anyhow::Error> {
    let mut names = BTreeSet::new();
    for namespace in objects.iter().filter(|object| is_namespace(object)) {
        let name = text(namespace, "/metadata/name");
        ensure!(
            names.insert(name),
            "two Compose projects are named {name}; set another `name` in one of them"
        );
    }
    Ok(())
}

fn absolute(path: &Path) -> io::Result<PathBuf> {
    Ok(coracle_compose::files::clean(&std::path::absolute(path)?))
}

/// Whether a project's `file` is at or below `path`, which may be relative.
pub(crate) fn contains(path: &Path, file: &Path) -> bool {
    absolute(path).is_ok_and(|path| file.starts_with(path))
}

/// Where a project's files are. All paths are absolute.
pub(crate) struct ProjectSource {
    /// The manifests folder.
    folder: PathBuf,
    directory: PathBuf,
    /// Without any, the default names apply.
    files: Vec<PathBuf>,
}

impl ProjectSource {
    pub fn new(folder: &Path, directory: &Path) -> io::Result<ProjectSource> {
        Ok(ProjectSource {
            folder: absolute(folder)?,
            directory: absolute(directory)?,
            files: Vec::new(),
        })
    }

    pub fn of_file(path: &Path) -> io::Result<ProjectSource> {
        let directory = path.with_file_name(".");
        Ok(ProjectSource {
            files: vec![absolute(path)?],
            ..ProjectSource::new(&directory, &directory)?
        })
    }

    pub fn read(&self, reader: &Reader, budget: &Budget) -> Result<Rendered, anyhow::Error> {
        let files = FolderFiles::new(reader, &self.folder, &self.directory)?;
        let options = LoadOptions {
            working_directory: self.directory.clone(),
            files: self.files.clone(),
            ..LoadOptions::default()
        };
        let project = match &reader.release {
            Some(release) => release.load(options, &files)?,
            None => coracle_compose::load(&options, &files)?,
        };

        let options = TranslateOptions {
            forbids_host_paths: true,
            ..TranslateOptions::default()
        };
        let translation = translate(&project, &options, &files)?;
        for object in &translation.objects {
            budget.allocate(object.to_string().len())?;
            // A release's folder is on another computer than its pods.
            if reader.release.is_none() {
                self.check_binds(object)?;
            }
        }

        let warnings = project.warnings.iter().map(ToString::to_string);
        Ok(Rendered {
            objects: translation.objects,
            warnings: warnings.chain(translation.warnings).collect(),
        })
    }

    /// The folder may be on FAT, and each write to it makes the server read it again.
    fn check_binds(&self, object: &Value) -> Result<(), anyhow::Error> {
        for volume in list(object, "/spec/template/spec/volumes") {
            let path = text(volume, "/hostPath/path");
            if Path::new(path).starts_with(&self.folder) {
                bail!(
                    "the service {} binds {path}, which is in the manifests folder; write a relative path to send a copy",
                    text(object, "/metadata/name")
                );
            }
        }
        Ok(())
    }
}

/// Warns of the Kubernetes manifests among a project's `paths`, which somebody may expect to be applied.
pub(crate) fn skipped_manifests(reader: &Reader, paths: &[PathBuf]) -> Vec<String> {
    let unused = paths.iter().filter(|path| !reader.is_project_file(path));
    unused
        .filter(|path| read_text(path).is_some_and(|content| is_kubernetes(&content)))
        .filter_map(|path| path.file_name())
        .map(|name| {
            format!(
                "{} is not applied, because its directory is a Compose project",
                name.display()
            )
        })
        .collect()
}
