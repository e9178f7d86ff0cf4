//! `images`: changes names, tags and digests of container images.

use crate::budget::Budget;
use crate::kustomization::Image;
use crate::pattern;
use crate::resource::Resource;
use regex::bytes::Regex;
use serde_json::Value;

pub fn apply(
    images: &[Image],
    resources: &mut [Resource],
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    for image in images {
        // Like kustomize, which uses the name as a regular expression.
        let pattern = format!(
            "^{}(:[a-zA-Z0-9_.{{}}-]*)?(@sha256:[a-zA-Z0-9_.{{}}-]*)?$",
            image.name
        );
        let pattern = pattern::compile(&pattern)?;
        for resource in resources.iter_mut() {
            if resource.kind() != "CustomResourceDefinition" {
                change_containers(&mut resource.object, image, &pattern, budget)?;
            }
        }
    }
    Ok(())
}

/// Changes the images in all lists of containers, also in kinds that are not Kubernetes' own. The YAML decoder limits
/// the depth.
fn change_containers(
    value: &mut Value,
    image: &Image,
    pattern: &Regex,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    match value {
        Value::Array(items) => items
            .iter_mut()
            .try_for_each(|item| change_containers(item, image, pattern, budget)),
        Value::Object(fields) => fields.iter_mut().try_for_each(|(name, field)| {
            change_containers(field, image, pattern, budget)?;
            let ("containers" | "initContainers", Value::Array(containers)) =
                (name.as_str(), field)
            else {
                return Ok(());
            };
            containers
                .iter_mut()
                .filter_map(|container| container.get_mut("image"))
                .try_for_each(|field| change_image(field, image, pattern, budget))
        }),
        _ => Ok(()),
    }
}

fn change_image(
    field: &mut Value,
    image: &Image,
    pattern: &Regex,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    if let Some(old) = field
        .as_str()
        .filter(|old| pattern.is_match(old.as_bytes()))
    {
        let new = changed(old, image);
        budget.allocate(new.len())?;
        *field = new.into();
    }
    Ok(())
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
