//! `replacements`: copies the value of a field to fields of other objects.

use crate::budget::{Budget, LEVEL_BYTES};
use crate::files::Directory;
use crate::kustomization::{
    FieldOptions, ObjectSelector, Replacement, ReplacementSource, ReplacementTarget,
};
use crate::resource::{Id, Resource};
use crate::resource_set::{Position, ResourceSet};
use crate::value_path::{self, ValuePath};
use crate::yaml;
use anyhow::{Context, bail, ensure};
use coracle_object::decode;
use coracle_object::json_fields::{DEPTH_MAX, exceeds_depth, memory_bytes};
use serde_json::{Value, json};

const DEFAULT_FIELD: &str = "metadata.name";

pub fn apply(
    replacements: &[Replacement],
    directory: &Directory,
    set: &mut ResourceSet,
) -> Result<(), anyhow::Error> {
    let budget = directory.budget();
    for replacement in replacements {
        if replacement.path.is_empty() {
            apply_one(replacement, set, budget)?;
            continue;
        }
        ensure!(
            replacement.source.is_none() && replacement.targets.is_empty(),
            "cannot specify both path and inline replacement"
        );
        let read = || {
            let value = decode::strict_yaml(&directory.read_text(&replacement.path)?)?;
            let items = match value {
                Value::Array(items) => items,
                single => vec![single],
            };
            let items = items.into_iter().map(serde_json::from_value);
            Ok::<Vec<Replacement>, anyhow::Error>(items.collect::<Result<_, _>>()?)
        };
        for replacement in read().with_context(|| replacement.path.clone())? {
            ensure!(replacement.path.is_empty(), "unknown field `path`");
            apply_one(&replacement, set, budget)?;
        }
    }
    Ok(())
}

fn apply_one(
    replacement: &Replacement,
    set: &mut ResourceSet,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    let source = replacement
        .source
        .as_ref()
        .filter(|_| !replacement.targets.is_empty())
        .context("replacements must specify a source and at least one target")?;
    let value = read_source(source, set, budget)?;

    for target in &replacement.targets {
        let select = (target.select.as_ref()).context("target must specify resources to select")?;
        // An invalid selector is an error also if no object has the name.
        select.has_labels_of(&Resource::default())?;

        let mut paths = Vec::new();
        for path in &target.field_paths {
            paths.push(ValuePath::parse(path)?);
        }
        if paths.is_empty() {
            paths.push(ValuePath::parse(DEFAULT_FIELD)?);
        }

        let matches = |resource: &Resource| is_target(select, target, resource);
        let found = find(&select.name, 1 + target.reject.len(), set, budget, matches)?;
        budget.visit(paths.len(), found.len())?;
        for position in found {
            set.change(position, |resource| {
                for path in &paths {
                    write_target(&value, path, &target.options, &mut resource.object, budget)
                        .with_context(|| format!("replacement in {}", resource.id()))?;
                }
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Without a `name`, it must look at all objects. `matches` compares each with this many `selectors`.
fn find(
    name: &str,
    selectors: usize,
    set: &mut ResourceSet,
    budget: &Budget,
    matches: impl Fn(&Resource) -> Result<bool, anyhow::Error>,
) -> Result<Vec<Position>, anyhow::Error> {
    let counted = |resource: &Resource| {
        budget.visit(selectors, 1)?;
        matches(resource)
    };
    if name.is_empty() {
        set.scan(counted)
    } else {
        set.find_named(name, budget, counted)
    }
}

fn read_source(
    source: &ReplacementSource,
    set: &mut ResourceSet,
    budget: &Budget,
) -> Result<Value, anyhow::Error> {
    let selector = ObjectSelector {
        group: source.group.clone(),
        version: source.version.clone(),
        kind: source.kind.clone(),
        name: source.name.clone(),
        namespace: source.namespace.clone(),
        ..ObjectSelector::default()
    };
    let matches = |resource: &Resource| Ok(resource.is_known_as(|id| selects(&selector, id)));
    let found = find(&source.name, 1, set, budget, matches)?;
    let resource = (found.first().and_then(|position| set.get(*position)))
        .with_context(|| format!("nothing selected by the source {:?}", source.name))?;
    ensure!(
        found.len() == 1,
        "multiple matches for the source {:?}",
        source.name
    );
    let field = match source.field_path.as_str() {
        "" => DEFAULT_FIELD,
        path => path,
    };
    let value = ValuePath::parse(field)?
        .get(&resource.object)
        .filter(|value| !value.is_null())
        .with_context(|| {
            format!(
                "fieldPath `{field}` is missing for replacement source {}",
                resource.id()
            )
        })?;
    let options = &source.options;
    if options.delimiter.is_empty() {
        return Ok(value.clone());
    }
    let text =
        value_path::text(value).context("delimiter option can only be used with scalar nodes")?;
    let part = usize::try_from(options.index)
        .ok()
        .and_then(|index| text.split(&options.delimiter).nth(index))
        .with_context(|| {
            format!(
                "options.index {} is out of bounds for value {text}",
                options.index
            )
        })?;
    Ok(json!(part))
}

fn is_target(
    select: &ObjectSelector,
    target: &ReplacementTarget,
    resource: &Resource,
) -> Result<bool, anyhow::Error> {
    if !select.has_labels_of(resource)? || !resource.is_known_as(|id| selects(select, id)) {
        return Ok(false);
    }
    for reject in &target.reject {
        let by_labels = !reject.label_selector.is_empty() || !reject.annotation_selector.is_empty();
        let by_id = reject.names_object() && resource.is_known_as(|id| selects(reject, id));
        if by_id || (by_labels && reject.has_labels_of(resource)?) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Unlike the targets of patches, these are plain texts.
fn selects(selector: &ObjectSelector, id: &Id) -> bool {
    id.is_kind(&selector.group, &selector.version, &selector.kind)
        && (selector.name.is_empty() || selector.name == id.name)
        && (selector.namespace.is_empty() || Some(&selector.namespace) == id.namespace.as_ref())
}

fn write_target(
    value: &Value,
    path: &ValuePath,
    options: &FieldOptions,
    object: &mut Value,
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    ensure!(
        !exceeds_depth(value, DEPTH_MAX.saturating_sub(path.levels())),
        "the replacements nest values more than {DEPTH_MAX} levels deep"
    );

    let created = if options.create { path.levels() } else { 0 };
    let bytes = memory_bytes(value) + created * LEVEL_BYTES;
    let mut written = false;
    path.change(object, options.create, &mut |field| {
        written = true;
        budget.allocate(bytes)?;
        write_field(value, options, field)
    })?;
    ensure!(written, "unable to find field {path} in replacement target");
    Ok(())
}

fn write_field(
    value: &Value,
    options: &FieldOptions,
    field: &mut Value,
) -> Result<(), anyhow::Error> {
    let mut value = value.clone();
    if !options.delimiter.is_empty() {
        let (Some(old), Some(new)) = (value_path::text(field), value_path::text(&value)) else {
            bail!("delimiter option can only be used with scalar nodes");
        };
        let mut parts: Vec<&str> = old.split(&options.delimiter).collect();
        match usize::try_from(options.index) {
            Err(_) => parts.insert(0, &new),
            Ok(index) => match parts.get_mut(index) {
                Some(part) => *part = &new,
                None => parts.push(&new),
            },
        }
        value = json!(parts.join(&options.delimiter));
    }
    // A plain value keeps its type.
    *field = match (&*field, value_path::text(&value)) {
        (Value::Object(_) | Value::Array(_), _) | (_, None) => value,
        (Value::String(_), Some(text)) => json!(text),
        (_, Some(text)) => plain_value(text),
    };
    Ok(())
}

/// The value that an unquoted text has in YAML.
fn plain_value(text: String) -> Value {
    match yaml::decode(&text) {
        Ok(value @ (Value::Number(_) | Value::Bool(_))) => value,
        _ => json!(text),
    }
}
