//! Finds the mistakes in a release that show without a cluster.

use super::PublishError;
use super::objects::{ObjectKey, Objects, is_kept};
use super::secrets::Leak;
use crate::binding;
use crate::channel::SignedImage;
use coracle_compose::plan::losses::Loss;
use coracle_object::json_fields::{map, text};
use coracle_oci::Reference;
use serde_json::Value;
use std::collections::BTreeSet;

#[derive(Debug, Default)]
pub(super) struct Findings {
    pub warnings: Vec<String>,
    /// They stop a build that is not forced.
    pub objections: Vec<String>,
    /// They stop any build.
    pub leaks: Vec<Leak>,
    /// What the release takes away from one that sites may run.
    pub losses: BTreeSet<Loss>,
}

impl Findings {
    pub fn warn(&mut self, message: String) {
        self.warnings.push(message);
    }

    pub fn object(&mut self, message: String) {
        self.objections.push(message);
    }
}

/// Checks built-in kinds against their schemas.
pub(super) fn check_schema(key: &ObjectKey, mut object: Value, findings: &mut Findings) {
    let api_version = text(&object, "/apiVersion");
    let Some(schema) = coracle_schema::kind(api_version, &key.kind) else {
        // The group of a custom resource has a dot.
        if !key.group.contains('.') {
            findings.object(format!("{key}: {api_version} has no such kind"));
        }
        return;
    };

    let problems = coracle_schema::normalize(schema, &mut object);
    if let Some((path, problem)) = problems.wrong_type {
        findings.object(format!("{key}: {path}: {problem}"));
    }
    for path in problems.unknown {
        findings.object(format!("{key} has the unknown field {path}"));
    }
}

/// The pods may come from elsewhere, so this is only a warning.
pub(super) fn check_services(objects: &Objects, findings: &mut Findings) {
    for (key, service) in objects.iter().filter(|(key, _)| key.kind == "Service") {
        let selector = map(service, "/spec/selector");
        let is_selected = |(other, object): (&ObjectKey, &Value)| {
            let pointer = match other.kind.as_str() {
                "Pod" => "/metadata/labels",
                "CronJob" => "/spec/jobTemplate/spec/template/metadata/labels",
                _ => "/spec/template/metadata/labels",
            };
            let labels = map(object, pointer);
            other.namespace == key.namespace
                && selector
                    .iter()
                    .all(|(name, value)| labels.get(name) == Some(value))
        };
        if !objects.iter().any(is_selected) {
            findings.warn(format!(
                "{key} selects no pod of this release; check its selector and namespace"
            ));
        }
    }
}

/// Sites never delete a claim, so data is lost to a workload at most.
pub(super) fn losses(objects: &Objects, earlier: &Objects) -> Vec<Loss> {
    let staying = earlier
        .iter()
        .filter(|(key, object)| is_kept(object) && !objects.contains_key(key));
    let after = objects.values().chain(staying.map(|(_, object)| object));
    coracle_compose::plan::losses::between(earlier.values(), after)
}

/// A site can skip a release, and with it a Job that only this release has.
pub(super) fn check_jobs(objects: &Objects, previous: &Objects, findings: &mut Findings) {
    for (key, old) in previous.iter().filter(|(key, _)| key.kind == "Job") {
        if objects.get(key).and_then(|new| new.get("spec")) != old.get("spec") {
            findings.warn(format!(
                "a site that skips the previous release never runs its {key}; migrations must be cumulative"
            ));
        }
    }
}

/// Fails for an image whose content the signature would not cover. Returns the images that sites pull by digest.
pub(super) fn check_images(
    objects: &[Value],
    images: &[SignedImage],
    findings: &mut Findings,
) -> Result<Vec<String>, PublishError> {
    let archived: Vec<&str> = images.iter().map(|image| image.name.as_str()).collect();
    let mut unused = archived.clone();
    let mut pulled = BTreeSet::new();
    for object in objects {
        let key = ObjectKey::of(object);
        for name in binding::bind(&mut object.clone(), &[]) {
            if let Some(image) = binding::find(images, &name) {
                unused.retain(|name| *name != image.name);
                continue;
            }

            match Reference::parse(&name) {
                Ok(reference) if name.contains('@') => {
                    pulled.insert(reference.store_key());
                }
                Ok(reference) if reference.registry() == "coracle.local" => {}
                _ if !binding::is_built_in(object) => findings.object(format!(
                    "{key}: the image {name} may change; add its archive with --image"
                )),
                Ok(_) => {
                    let archived = if archived.is_empty() {
                        "no image".to_owned()
                    } else {
                        archived.join(", ")
                    };
                    return Err(PublishError::UnsignedImage {
                        object: key.to_string(),
                        image: name,
                        archived,
                    });
                }
                Err(cause) => {
                    return Err(PublishError::Image {
                        what: key.to_string(),
                        cause: Box::new(cause),
                    });
                }
            }
        }
    }

    for name in unused {
        findings.warn(format!("no pod of this release uses the image {name}"));
    }
    Ok(pulled.into_iter().collect())
}

/// Each image must have the `required` architectures, and should have those that other images or binaries have.
pub(super) fn check_architectures(
    images: &[SignedImage],
    previous: &[SignedImage],
    binaries: &[&str],
    required: &[String],
    findings: &mut Findings,
) {
    let platforms = images
        .iter()
        .chain(previous)
        .flat_map(|image| &image.platforms);
    let mut expected: BTreeSet<&str> = required.iter().map(String::as_str).collect();
    if required.is_empty() {
        expected.extend(platforms.map(|platform| platform.architecture.as_str()));
        expected.extend(binaries);
        expected.remove("");
    }

    for architecture in expected {
        let lacking = images.iter().filter(|image| {
            !image
                .platforms
                .iter()
                .any(|platform| ["", architecture].contains(&platform.architecture.as_str()))
        });
        let mut lacking: Vec<String> = lacking
            .map(|image| format!("the image {}", image.name))
            .collect();
        if !binaries.is_empty() && !binaries.contains(&architecture) {
            lacking.push("--binary".to_owned());
        }

        for what in lacking {
            if required.is_empty() {
                findings.warn(format!("{what} lacks the architecture {architecture}, which this or the previous release has elsewhere"));
            } else {
                findings.object(format!("{what} lacks the architecture {architecture}"));
            }
        }
    }
}
