//! `labels`, `commonLabels` and `commonAnnotations`.

use crate::budget::{Budget, LEVEL_BYTES};
use crate::field_path::{self, Missing};
use crate::field_specs::{ANNOTATIONS, FieldSpec, METADATA_LABELS, SELECTORS, TEMPLATE_LABELS};
use crate::kustomization::{Kustomization, LabelEntry, LabelField, StringMap};
use crate::resource::Resource;
use anyhow::{Context, bail};
use coracle_object::json_fields::memory_bytes;
use serde_json::{Value, json};

pub fn apply(
    kustomization: &Kustomization,
    resources: &mut [Resource],
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    for entry in &kustomization.labels {
        for field in entry.fields.iter().filter(|field| field.create) {
            let levels = field.path.split('/').count();
            budget.allocate(
                levels
                    .saturating_mul(LEVEL_BYTES)
                    .saturating_mul(resources.len()),
            )?;
        }
        budget.visit(1 + entry.fields.len(), resources.len())?;
        set(resources, &entry.pairs, &label_fields(entry), budget)?;
    }
    let all = [SELECTORS, &[METADATA_LABELS], TEMPLATE_LABELS].concat();
    set(resources, &kustomization.common_labels, &all, budget)?;
    set(
        resources,
        &kustomization.common_annotations,
        ANNOTATIONS,
        budget,
    )
}

/// The fields that get the labels of an entry.
fn label_fields(entry: &LabelEntry) -> Vec<FieldSpec<'_>> {
    let mut fields: Vec<FieldSpec> = entry.fields.iter().map(custom_field).collect();
    fields.push(METADATA_LABELS);
    if entry.include_selectors {
        fields.extend(SELECTORS);
    }
    if entry.include_selectors || entry.include_templates {
        fields.extend(TEMPLATE_LABELS);
    }
    fields
}

fn custom_field(field: &LabelField) -> FieldSpec<'_> {
    FieldSpec {
        group: &field.group,
        version: &field.version,
        kind: &field.kind,
        path: &field.path,
        missing: if field.create {
            Missing::Create
        } else {
            Missing::Skip
        },
    }
}

/// Adds `pairs` to the maps at `fields`.
fn set(
    resources: &mut [Resource],
    pairs: &StringMap,
    fields: &[FieldSpec],
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    if pairs.is_empty() {
        return Ok(());
    }
    let bytes = memory_bytes(&json!(pairs));
    for resource in resources {
        for field in fields {
            if !field.is_in(resource) {
                continue;
            }
            let id = resource.id();
            field_path::change(
                &mut resource.object,
                field.path,
                field.missing,
                &mut |value| budget.allocate(bytes).and_then(|()| add(value, pairs)),
            )
            .with_context(|| format!("considering field '{}' of object {id}", field.path))?;
        }
    }
    Ok(())
}

fn add(value: &mut Value, pairs: &StringMap) -> Result<(), anyhow::Error> {
    match value {
        Value::Object(map) => {
            for (key, text) in pairs {
                map.insert(key.clone(), json!(text));
            }
            Ok(())
        }
        Value::Null => Ok(()),
        _ => bail!("wrong node kind: expected MappingNode"),
    }
}
