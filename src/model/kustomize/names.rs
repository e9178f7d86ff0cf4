//! `namePrefix` and `nameSuffix`, and the hashes of generated names.

use crate::budget::Budget;
use crate::kustomization::Kustomization;
use crate::name_hash;
use crate::resource::{Id, Resource};

/// Counts the memory of new names and namespaces, and of the earlier ones that each object remembers.
pub fn count_new_names(
    kustomization: &Kustomization,
    resources: &[Resource],
    budget: &Budget,
) -> Result<(), anyhow::Error> {
    let parts = [
        &kustomization.namespace,
        &kustomization.name_prefix,
        &kustomization.name_suffix,
    ];
    for part in parts.into_iter().filter(|part| !part.is_empty()) {
        for resource in resources {
            let id = resource.name().len() + resource.namespace().len() + resource.kind().len();
            budget.allocate(size_of::<Id>() + id + 2 * part.len())?;
        }
    }
    Ok(())
}

pub fn apply_prefix_and_suffix(kustomization: &Kustomization, resources: &mut [Resource]) {
    let (prefix, suffix) = (&kustomization.name_prefix, &kustomization.name_suffix);
    for resource in resources
        .iter_mut()
        .filter(|resource| can_be_renamed(resource))
    {
        if !prefix.is_empty() {
            resource.prefixes.push(prefix.clone());
            rename(resource, |name| format!("{prefix}{name}"));
        }
        if !suffix.is_empty() {
            resource.suffixes.push(suffix.clone());
            rename(resource, |name| format!("{name}{suffix}"));
        }
    }
}

/// The names of these kinds have a meaning.
fn can_be_renamed(resource: &Resource) -> bool {
    let id = resource.original_id();
    !matches!(
        (id.group.as_str(), id.kind.as_str()),
        (_, "CustomResourceDefinition" | "Namespace") | ("apiregistration.k8s.io", "APIService")
    )
}

fn rename(resource: &mut Resource, new_name: impl Fn(&str) -> String) {
    resource.remember_id();
    let name = new_name(resource.name());
    resource.set_name(&name);
}

/// Appends the hash of their content to the names of generated objects.
pub fn append_hashes(resources: &mut [Resource]) {
    for resource in resources.iter_mut().filter(|resource| resource.is_hashed) {
        let hash = name_hash::of_content(&resource.object);
        rename(resource, |name| format!("{name}-{hash}"));
    }
}
