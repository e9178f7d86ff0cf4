//! What a release with a Compose project needs beyond its objects.

use super::checks::Findings;
use super::objects::{ObjectKey, Objects};
use crate::channel::version_numbers;
use crate::compose::{FIRST_VERSION, marker};
use crate::values::{Declaration, SiteTable};
use coracle_compose::existing::project_of;
use coracle_manifests::compose::is_namespace;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

/// The marker for each name that this release or an earlier one declares.
pub(super) fn markers(given: &[Declaration], earlier: &[Declaration]) -> BTreeMap<String, String> {
    let names = given.iter().chain(earlier).map(|declared| &declared.name);
    names.map(|name| (name.clone(), marker(name))).collect()
}

/// Raises the minimum version for a release with a project. An invalid one stays, and is reported later.
pub(super) fn min_version<'a>(objects: &[Value], given: Option<&'a str>) -> Option<&'a str> {
    let is_lower = |text: &str| {
        version_numbers(text).is_some_and(|numbers| Some(numbers) < version_numbers(FIRST_VERSION))
    };
    if objects.iter().any(is_namespace) && given.is_none_or(is_lower) {
        return Some(FIRST_VERSION);
    }
    given
}

/// Objects to variables that sites have values for, but that Compose has resolved because nothing declares them.
pub(super) fn check_undeclared(
    path: &Path,
    markers: &BTreeMap<String, String>,
    sites: &SiteTable,
    findings: &mut Findings,
) {
    let names = sites
        .values()
        .flat_map(|site| site.values.keys().chain(site.secrets.keys()));
    let undeclared: BTreeSet<&String> = names.filter(|name| !markers.contains_key(*name)).collect();

    let render = |markers: &BTreeMap<String, String>| {
        coracle_manifests::render(path, markers)
            .ok()
            .map(|rendered| rendered.objects)
    };
    for name in undeclared {
        let mut with_name = markers.clone();
        with_name.insert(name.clone(), marker(name));
        if render(&with_name) != render(markers) {
            findings.object(super::declarations::undeclared(name));
        }
    }
}

/// Only for a Secret that the previous release lacks.
pub(super) fn warn_of_readable_secrets(
    objects: &[Value],
    previous: &Objects,
    findings: &mut Findings,
) {
    let secrets = objects.iter().filter(|object| {
        object["kind"] == "Secret" && !previous.contains_key(&ObjectKey::of(object))
    });
    for project in secrets.filter_map(project_of).collect::<BTreeSet<_>>() {
        findings.warn(format!(
            "anybody who can read the channel can read the environment and files of the project {project}, also values from .env; only --secret is sealed"
        ));
    }
}
