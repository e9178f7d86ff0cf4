//! `images`: changes names, tags and digests of container images.

use crate::budget::Budget;
use crate::kustomization::Image;
use crate::pattern;
use crate::resource::Resource;
use serde_json::Value;

pub fn apply(
    images: &[Image],
    resources: &mut [Resource],
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    if images.is_empty() {
        return Ok(());
    }
    let mut references = Vec::new();
    for resource in resources {
        if resource.kind() != "CustomResourceDefinition" {
            find_references(&mut resource.object, Place::Other, &mut references);
        }
    }
    budget.visit(images.len(), references.len())?;

    for image in images {
        // Like kustomize, which uses the name as a regular expression.
        let pattern = format!(
            "^{}(:[a-zA-Z0-9_.{{}}-]*)?(@sha256:[a-zA-Z0-9_.{{}}-]*)?$",
            image.name
        );
        let pattern = pattern::compile(&pattern)?;
        for reference in &mut references {
            if pattern.is_match(reference.as_bytes()) {
                **reference = changed(reference, image);
                budget.allocate(reference.len())?;
            }
        }
    }
    Ok(())
}

/// What a value is to the field or list that holds it.
#[derive(Clone, Copy)]
enum Place {
    Containers,
    Container,
    Image,
    Other,
}

/// Finds the images in all lists of containers, also in kinds that are not Kubernetes' own. The YAML decoder limits
/// the depth.
fn find_references<'a>(value: &'a mut Value, place: Place, found: &mut Vec<&'a mut String>) {
    match (value, place) {
        (Value::String(reference), Place::Image) => found.push(reference),
        (Value::Array(items), _) => {
            let inner = match place {
                Place::Containers => Place::Container,
                _ => Place::Other,
            };
            for item in items {
                find_references(item, inner, found);
            }
        }
        (Value::Object(fields), _) => {
            for (name, field) in fields {
                let inner = match (name.as_str(), place) {
                    ("containers" | "initContainers", _) => Place::Containers,
                    ("image", Place::Container) => Place::Image,
                    _ => Place::Other,
                };
                find_references(field, inner, found);
            }
        }
        _ => {}
    }
}

/// A new tag or digest replaces both.
fn changed(old: &str, image: &Image) -> String {
    let (name, mut tag, mut digest) = split(old);
    let name = if image.new_name.is_empty() {
        name
    } else {
        &image.new_name
    };
    if !image.new_tag.is_empty() || !image.digest.is_empty() {
        (tag, digest) = (&image.new_tag, &image.digest);
    }
    let mut text = name.to_owned();
    for (mark, part) in [(':', tag), ('@', digest)] {
        if !part.is_empty() {
            text.push(mark);
            text.push_str(part);
        }
    }
    text
}

/// Splits `host:port/name:tag@digest` into name, tag and digest.
fn split(image: &str) -> (&str, &str, &str) {
    let (rest, digest) = image.split_once('@').unwrap_or((image, ""));
    let path = rest.split_once('/').map_or(rest, |(_, path)| path);
    let name_and_tag = path
        .split_once(':')
        .and_then(|(_, tag)| Some((rest.strip_suffix(tag)?.strip_suffix(':')?, tag)));
    let (name, tag) = name_and_tag.unwrap_or((rest, ""));
    (name, tag, digest)
}
