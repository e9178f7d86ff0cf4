//! What a release with a Compose project needs beyond its objects.

use super::PublishError;
use super::checks::Findings;
use super::objects::{ObjectKey, Objects};
use crate::compose::marker;
use crate::values::{Declaration, SiteTable};
use coracle_compose::existing::project_of;
use coracle_manifests::compose::release::{Declared, ProjectInputs};
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::Path;

/// Each name that this release or an earlier one declares gets a marker.
pub fn declared(given: &[Declaration], earlier: &[Declaration]) -> Declared {
    let names = given.iter().chain(earlier).map(|declared| &declared.name);
    let public = given.iter().filter(|declared| !declared.is_secret);
    Declared {
        markers: names.map(|name| (name.clone(), marker(name))).collect(),
        public: public
            .map(|declared| (declared.name.clone(), declared.default.clone()))
            .collect(),
    }
}

/// Objects to variables that sites have values for, but that Compose has resolved.
pub(super) fn check_resolved(
    path: &Path,
    declared: &Declared,
    inputs: &ProjectInputs,
    sites: &SiteTable,
    findings: &mut Findings,
) -> Result<(), PublishError> {
    let names: BTreeSet<&String> = sites
        .values()
        .flat_map(|site| site.values.keys().chain(site.secrets.keys()))
        .collect();

    let render = |declared: &Declared| {
        coracle_manifests::render(path, declared)
            .ok()
            .map(|(rendered, _)| rendered.objects)
    };
    for name in names {
        if inputs.resolved.contains(name) {
            return Err(PublishError::NeededEarly(name.clone()));
        }
        if declared.markers.contains_key(name) {
            continue;
        }

        let mut with_name = declared.clone();
        with_name.markers.insert(name.clone(), marker(name));
        if render(&with_name) != render(declared) {
            findings.object(super::declarations::undeclared(name));
        }
    }
    Ok(())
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
            "anybody who can read the channel can read the Compose file and the mounted files of the project {project}; only --secret is sealed"
        ));
    }
}
