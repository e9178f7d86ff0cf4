//! Runs the steps of a kustomization in kustomize's order.

use crate::budget::Budget;
use crate::files::{Directory, Files, Found, ResourceEntry};
use crate::kustomization::Kustomization;
use crate::resource::Resource;
use crate::resource_set::ResourceSet;
use crate::{
    generators, images, labels, names, namespace, other_formats, patches, references, replacements,
    replicas, sort, value_path, yaml,
};
use anyhow::{Context, bail, ensure};
use coracle_object::json_fields::FieldsMut;
use coracle_object::{documents, json_fields};
use serde_json::Value;
use std::io;
use std::path::Path;

/// Objects with this annotation are only input for tools.
const LOCAL_CONFIG: &str = "config.kubernetes.io/local-config";
/// Deepest nesting of lists in lists.
const LIST_DEPTH_MAX: usize = 8;

/// Longest name of an object that others may refer to. The API allows 253 bytes.
const NAME_BYTES_MAX: usize = 1024;

/// Builds the objects of the kustomization in the directory `path`, in the order in which they should be applied.
/// `read` reads files and directories.
pub fn build(
    path: &Path,
    read: &dyn Fn(&Path) -> io::Result<Found>,
) -> Result<Vec<Value>, anyhow::Error> {
    build_within(path, read, &Budget::for_command())
}

/// The same with a limit of the caller's.
pub fn build_within(
    path: &Path,
    read: &dyn Fn(&Path) -> io::Result<Found>,
    budget: &Budget,
) -> Result<Vec<Value>, anyhow::Error> {
    let files = Files::new(read, budget);
    let directory = files.open(path)?;
    let mut kustomization = Kustomization::read(&directory)?;
    let sort_options = kustomization.sort_options.take();
    let mut resources = accumulate(&kustomization, &directory, ResourceSet::default())?.into_list();
    names::append_hashes(&mut resources);
    ensure!(
        resources
            .iter()
            .all(|resource| resource.name().len() <= NAME_BYTES_MAX),
        "a name is longer than {NAME_BYTES_MAX} bytes"
    );
    references::update(&mut resources)?;
    resources.retain(|resource| !is_local_config(&resource.object));
    sort::sort(sort_options, &mut resources)?;
    let mut objects: Vec<Value> = resources
        .into_iter()
        .map(|resource| resource.object)
        .collect();
    objects.iter_mut().for_each(tidy_annotations);
    Ok(objects)
}

/// Adds the objects of a kustomization to `set`, and changes all of them.
fn accumulate(
    kustomization: &Kustomization,
    directory: &Directory,
    mut set: ResourceSet,
) -> Result<ResourceSet, anyhow::Error> {
    let budget = directory.budget();
    for name in &kustomization.resources {
        let resources = match directory.resource(name).context("accumulating resources")? {
            ResourceEntry::File(text) => {
                parse_resources(&text, budget).with_context(|| name.clone())?
            }
            ResourceEntry::Base(base) => {
                let inner = Kustomization::read(&base)?;
                ensure!(
                    !inner.is_component(),
                    "expected kind != 'Component' for path '{}'",
                    base.path.display()
                );
                accumulate(&inner, &base, ResourceSet::default())?.into_list()
            }
        };
        set.append(resources)
            .with_context(|| format!("merging resources from '{name}'"))?;
    }
    generators::run(kustomization, directory, &mut set)?;
    for name in &kustomization.components {
        let component = directory
            .component(name)
            .context("accumulating components")?;
        let inner = Kustomization::read(&component)?;
        ensure!(
            inner.is_component(),
            "expected kind 'Component' for path '{}'",
            component.path.display()
        );
        set = accumulate(&inner, &component, set)?;
    }
    patches::apply(kustomization, directory, &mut set)?;
    budget.visit(1, set.all().len())?;
    names::count_new_names(kustomization, set.all(), budget)?;
    namespace::apply(&kustomization.namespace, &mut set)?;
    names::apply_prefix_and_suffix(kustomization, set.all_mut());
    labels::apply(kustomization, set.all_mut(), budget)?;
    patches::apply_json_6902(kustomization, directory, &mut set)?;
    replicas::apply(&kustomization.replicas, &mut set, budget)?;
    images::apply(&kustomization.images, set.all_mut(), budget)?;
    replacements::apply(&kustomization.replacements, directory, &mut set)?;
    Ok(set)
}

/// Reads the objects of a file, or strategic merge patches. Lists are replaced by their items.
pub fn parse_resources(text: &str, budget: &Budget) -> Result<Vec<Resource>, anyhow::Error> {
    let mut resources = Vec::new();
    for document in documents::read(text, |text| budget.keep(yaml::decode(text)?))? {
        flatten(document.value, LIST_DEPTH_MAX, &mut resources)
            .with_context(|| format!("line {}", document.line))?;
    }
    Ok(resources)
}

fn flatten(mut object: Value, depth: usize, into: &mut Vec<Resource>) -> Result<(), anyhow::Error> {
    match &object {
        Value::Null => return Ok(()),
        Value::Object(fields) if fields.is_empty() => return Ok(()),
        Value::Object(_) => {}
        _ => bail!("expected an object with apiVersion and kind"),
    }
    let kind = json_fields::text(&object, "/kind");
    ensure!(!kind.is_empty(), "missing kind in object{}", hint(&object));
    if kind.ends_with("List") && object.get("items").is_some() {
        ensure!(depth > 0, "lists are nested too deep");
        return match object.field_mut("items").take() {
            Value::Array(items) => items
                .into_iter()
                .try_for_each(|item| flatten(item, depth - 1, into)),
            Value::Null => Ok(()),
            _ => bail!(
                "expected array in {}/items",
                json_fields::text(&object, "/kind")
            ),
        };
    }
    ensure!(
        !json_fields::text(&object, "/metadata/name").is_empty(),
        "missing metadata.name in object{}",
        hint(&object)
    );
    into.push(Resource::new(object));
    Ok(())
}

fn hint(object: &Value) -> String {
    let cause =
        other_formats::defect(object).or_else(|| other_formats::guess(object).map(str::to_owned));
    cause.map_or_else(String::new, |cause| format!(": {cause}"))
}

fn is_local_config(object: &Value) -> bool {
    json_fields::map(object, "/metadata/annotations")
        .get(LOCAL_CONFIG)
        .is_some_and(|value| value != "false")
}

/// Annotations are texts, and an empty map of them is left out.
fn tidy_annotations(object: &mut Value) {
    let Some(Value::Object(metadata)) = object.get_mut("metadata") else {
        return;
    };
    match metadata.get_mut("annotations") {
        Some(Value::Object(annotations)) if !annotations.is_empty() => {
            for value in annotations.values_mut() {
                if let Some(text) = value_path::text(value) {
                    *value = Value::String(text);
                }
            }
        }
        _ => drop(metadata.shift_remove("annotations")),
    }
}
