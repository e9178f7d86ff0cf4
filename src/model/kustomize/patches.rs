//! `patches`, `patchesStrategicMerge` and `patchesJson6902`.

use crate::accumulate::parse_resources;
use crate::budget::Budget;
use crate::files::Directory;
use crate::kustomization::{Kustomization, PatchEntry, PatchOptions};
use crate::merge::merge;
use crate::resource::Resource;
use crate::resource_set::{Position, ResourceSet};
use crate::selector::Selector;
use crate::yaml;
use anyhow::{Context, anyhow, bail, ensure};
use coracle_object::decode;
use coracle_object::json_fields::{Fields, FieldsMut, memory_bytes};
use coracle_schema::patch;
use serde_json::{Value, json};

pub fn apply(
    kustomization: &Kustomization,
    directory: &Directory,
    set: &mut ResourceSet,
) -> Result<(), anyhow::Error> {
    let budget = directory.budget();
    count_scans(&kustomization.patches, set, budget)?;
    for entry in &kustomization.patches_strategic_merge {
        // The patch itself, or the name of its file.
        let patches = match parse_resources(entry, &budget.rest()) {
            Ok(patches) if !patches.is_empty() => patches,
            _ => parse_resources(&directory.read_text(entry)?, &budget.rest())
                .with_context(|| entry.clone())?,
        };
        for patch in patches {
            merge_by_id(patch, PatchOptions::default(), set, budget)?;
        }
    }
    for entry in &kustomization.patches {
        let source = source_of(entry);
        apply_entry(entry, directory, set).context(source)?;
    }
    set.remove_deleted();
    Ok(())
}

/// `patchesJson6902` come after the names, labels and annotations.
pub fn apply_json_6902(
    kustomization: &Kustomization,
    directory: &Directory,
    set: &mut ResourceSet,
) -> Result<(), anyhow::Error> {
    let budget = directory.budget();
    count_scans(&kustomization.patches_json_6902, set, budget)?;
    for entry in &kustomization.patches_json_6902 {
        let text = text_of(entry, directory)?;
        let target = entry
            .target
            .as_ref()
            .filter(|target| !target.name.is_empty());
        let target = target.context("patchesJson6902: must specify the target name")?;
        let operations = operations_of(&text)?;
        let selector = Selector::new(target)?;
        for position in selector.select(set, budget)? {
            let apply = |resource: &mut _| apply_operations(&operations, resource);
            count_growth(set, position, budget, apply).with_context(|| source_of(entry))?;
        }
    }
    set.remove_deleted();
    Ok(())
}

/// Counts the searches through all objects before the first one, so that too many are refused at once.
fn count_scans(
    entries: &[PatchEntry],
    set: &ResourceSet,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    let targets = entries.iter().filter_map(|entry| entry.target.as_ref());
    let scans = targets.filter(|target| target.needs_scan()).count();
    budget.visit(scans, set.all().len())
}

fn operations_of(text: &str) -> Result<Value, decode::YamlError> {
    Ok(yaml::without_added_line_end(
        text,
        decode::yaml(text)?.value,
    ))
}

fn source_of(entry: &PatchEntry) -> String {
    if entry.path.is_empty() {
        format!("[patch: {:?}]", entry.patch)
    } else {
        format!("[path: {:?}]", entry.path)
    }
}

fn text_of(entry: &PatchEntry, directory: &Directory) -> Result<String, anyhow::Error> {
    match (entry.path.as_str(), entry.patch.trim()) {
        ("", "") => bail!("must specify one of patch and path"),
        (path, "") => directory.read_text(path),
        ("", _) => Ok(entry.patch.clone()),
        _ => bail!("patch and path can't be set at the same time"),
    }
}

fn apply_entry(
    entry: &PatchEntry,
    directory: &Directory,
    set: &mut ResourceSet,
) -> Result<(), anyhow::Error> {
    let mut text = text_of(entry, directory)?;
    if entry.path.is_empty() {
        // As in kustomize, so that a block at the end of an inline patch has no line end.
        text.truncate(text.trim_end().len());
    }

    let budget = directory.budget();
    let selector = entry.target.as_ref().map(Selector::new).transpose()?;
    if let Ok(operations) = operations_of(&text)
        && operations.is_array()
    {
        let selector = selector.context("must specify a target for JSON patch")?;
        for position in selector.select(set, budget)? {
            count_growth(set, position, budget, |resource| {
                resource.remember_id();
                apply_operations(&operations, resource)
            })?;
        }
        return Ok(());
    }
    let patches =
        parse_resources(&text, &budget.rest()).context("unable to parse SM or JSON patch")?;
    ensure!(
        !patches.is_empty(),
        "unable to parse SM or JSON patch: it is empty"
    );
    let Some(selector) = selector else {
        return patches
            .into_iter()
            .try_for_each(|patch| merge_by_id(patch, entry.options, set, budget));
    };
    let [patch] = &patches[..] else {
        bail!(
            "Multiple Strategic-Merge Patches in one `patches` entry is not allowed to set `patches.target` field"
        );
    };
    for position in selector.select(set, budget)? {
        count_growth(set, position, budget, |resource| {
            merge_into(resource, patch, entry.options)
        })?;
    }
    match set.duplicate() {
        Some(id) => bail!("may not add resource with an already registered id: {id}"),
        None => Ok(()),
    }
}

/// Applies a strategic merge patch to the object that it names.
fn merge_by_id(
    patch: Resource,
    options: PatchOptions,
    set: &mut ResourceSet,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    let id = patch.id();
    match set.known_as(&id, budget)?[..] {
        [position] => count_growth(set, position, budget, |resource| {
            merge_into(resource, &patch, options)
        }),
        [] => bail!("no resource matches strategic merge patch \"{id}\": no matches for Id {id}"),
        _ => bail!(
            "no resource matches strategic merge patch \"{id}\": multiple matches for Id {id}"
        ),
    }
}

/// Changes an object, and counts what it has gained.
fn count_growth(
    set: &mut ResourceSet,
    position: Position,
    budget: &Budget,
    change: impl FnOnce(&mut Resource) -> Result<(), anyhow::Error>,
) -> Result<(), anyhow::Error> {
    set.change(position, |resource| {
        let before = memory_bytes(&resource.object);
        change(resource)?;
        budget.allocate(memory_bytes(&resource.object).saturating_sub(before))
    })
}

/// Merges a patch. The object keeps its name, namespace and kind, unless `options` allow the change.
fn merge_into(
    resource: &mut Resource,
    patch: &Resource,
    options: PatchOptions,
) -> Result<(), anyhow::Error> {
    let (name, namespace) = (resource.name().to_owned(), resource.namespace().to_owned());
    let (api_version, kind) = (
        resource.object.field("apiVersion").clone(),
        resource.object.field("kind").clone(),
    );
    if options.allow_name_change || options.allow_kind_change {
        resource.remember_id();
    }
    let Some(merged) = merge(resource.object.take(), patch.object.clone())? else {
        return Ok(());
    };
    resource.object = merged;
    resource.object.set("apiVersion", api_version);
    if !options.allow_kind_change {
        resource.object.set("kind", kind);
    }
    if !options.allow_name_change {
        resource.set_name(&name);
    }
    resource.set_namespace(&namespace);
    Ok(())
}

fn apply_operations(operations: &Value, resource: &mut Resource) -> Result<(), anyhow::Error> {
    let id = resource.id();
    if resource.has_build_annotations()
        && resource.object.field(["metadata", "annotations"]).is_null()
    {
        resource.set_metadata("annotations", json!({}));
    }
    let text = operations.to_string();
    let patched = patch::apply(
        "application/json-patch+json",
        &resource.object,
        text.as_bytes(),
    )
    .map_err(|error| anyhow!("{id}: {error}"))?;
    ensure!(patched.is_object(), "{id}: the patch leaves no object");
    resource.object = patched;
    Ok(())
}
