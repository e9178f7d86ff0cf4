//! Limits on definitions that upstream does not have. They bound the time and memory of the other checks, and lie far above
//! what real definitions have.

use crate::columns::COLUMNS_MAX;
use crate::errors;
use crate::validation::Steps;
use coracle_cel::{CompileBudget, OBJECT_COST_MAX};
use coracle_object::json_fields::list;
use coracle_schema::FieldError;
use serde_json::Value;
use std::cell::Cell;

/// Most versions, short names, categories, selectable fields, and keys of a list.
const ITEMS_MAX: usize = 100;
/// Most JSON values. The largest real definitions have about 100,000.
const VALUES_MAX: usize = 200_000;
/// Most embedded resources. OpenAPI documents describe the header of each.
const EMBEDDED_MAX: usize = 1000;

/// The cost budget for checking all versions of a definition.
pub struct Budget {
    pub compiling: CompileBudget,
    /// For comparing defaults with their schemas.
    pub steps: Steps,
    /// For the rules of defaults.
    pub cost: Cell<u64>,
}

impl Default for Budget {
    fn default() -> Budget {
        Budget {
            compiling: CompileBudget::default(),
            steps: Steps::default(),
            cost: Cell::new(OBJECT_COST_MAX),
        }
    }
}

/// Finds the first limit that a definition exceeds. Its depth is checked before.
pub fn check(definition: &Value) -> Option<FieldError> {
    let too_many = |field: String, items: &[Value], max| {
        (items.len() > max).then(|| FieldError::too_many(field, items.len(), max))
    };
    let lists = [
        "spec.versions",
        "spec.names.shortNames",
        "spec.names.categories",
        "spec.conversion.webhook.conversionReviewVersions",
        "status.storedVersions",
    ];
    let of_lists = lists.into_iter().filter_map(|field| {
        let pointer = format!("/{}", field.replace('.', "/"));
        too_many(field.to_owned(), list(definition, &pointer), ITEMS_MAX)
    });
    let versions = list(definition, "/spec/versions").iter().enumerate();
    let of_versions = versions.flat_map(|(index, version)| {
        [
            ("additionalPrinterColumns", COLUMNS_MAX),
            ("selectableFields", ITEMS_MAX),
        ]
        .map(|(name, max)| {
            too_many(
                format!("spec.versions[{index}].{name}"),
                list(version, &format!("/{name}")),
                max,
            )
        })
    });
    of_lists
        .chain(of_versions.flatten())
        .next()
        .or_else(|| check_counts(&definition["spec"]))
}

fn check_counts(spec: &Value) -> Option<FieldError> {
    let mut counts = Counts::default();
    counts.add(spec);
    let limits = [
        (counts.values, VALUES_MAX, "JSON values"),
        (counts.embedded, EMBEDDED_MAX, "embedded resources"),
        (
            counts.keys_max,
            ITEMS_MAX,
            "x-kubernetes-list-map-keys in a list",
        ),
    ];
    let (_, max, what) = limits.into_iter().find(|(count, max, _)| count > max)?;
    Some(errors::forbidden(
        "spec",
        format!("must not have more than {max} {what}"),
    ))
}

#[derive(Default)]
struct Counts {
    values: usize,
    embedded: usize,
    keys_max: usize,
}

impl Counts {
    fn add(&mut self, value: &Value) {
        self.values += 1;
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.add(item)),
            Value::Object(fields) => {
                self.embedded += usize::from(value["x-kubernetes-embedded-resource"] == true);
                self.keys_max = self
                    .keys_max
                    .max(list(value, "/x-kubernetes-list-map-keys").len());
                fields.values().for_each(|field| self.add(field));
            }
            _ => {}
        }
    }
}
