//! The objects of a build, in the order of the files.

use crate::resource::{Id, Resource};
use anyhow::{bail, ensure};
use std::collections::HashSet;

/// Most objects of one build; the references between them are compared with each other.
const RESOURCES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct ResourceSet {
    pub list: Vec<Resource>,
}

impl ResourceSet {
    /// Adds objects. An ID that exists is an error.
    pub fn append(&mut self, added: Vec<Resource>) -> Result<(), anyhow::Error> {
        self.list.extend(added);
        ensure!(
            self.list.len() <= RESOURCES_MAX,
            "more than {RESOURCES_MAX} objects: use several kustomizations"
        );
        if let Some(id) = self.duplicate() {
            bail!("may not add resource with an already registered id: {id}");
        }
        Ok(())
    }

    /// An ID that two objects have.
    pub fn duplicate(&self) -> Option<Id> {
        let mut seen = HashSet::new();
        self.list
            .iter()
            .map(Resource::id)
            .find(|id| !seen.insert(id.clone()))
    }

    /// The objects that have or had `id`.
    pub fn known_as(&mut self, id: &Id) -> Vec<&mut Resource> {
        self.list
            .iter_mut()
            .filter(|resource| resource.is_known_as(|other| other == id))
            .collect()
    }

    /// Removes the objects that a patch deleted.
    pub fn remove_deleted(&mut self) {
        self.list.retain(|resource| {
            resource
                .object
                .as_object()
                .is_some_and(|fields| !fields.is_empty())
        });
    }
}
