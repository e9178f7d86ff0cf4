//! The objects of a build, in the order of the files, with an index for the changes that name their object.

use crate::budget::Budget;
use crate::resource::{Id, Resource};
use anyhow::{bail, ensure};
use std::collections::{BTreeSet, HashMap};

/// Most objects of one build; the references between them are compared with each other.
const RESOURCES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct ResourceSet {
    list: Vec<Resource>,
    /// Built on first use, and dropped when objects may have moved or changed unseen.
    index: Option<Index>,
}

/// The place of an object in its set, until [`ResourceSet::remove_deleted`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Position(usize);

/// Finds objects by each ID and name that they have had. Entries are never removed, so readers check what they find.
#[derive(Debug, Default)]
struct Index {
    by_id: HashMap<Id, BTreeSet<Position>>,
    by_name: HashMap<String, BTreeSet<Position>>,
    /// The objects whose IDs are new since the last search for duplicates.
    unchecked: BTreeSet<Position>,
}

impl Index {
    fn of(resources: &[Resource]) -> Index {
        let mut index = Index::default();
        for (at, resource) in resources.iter().enumerate() {
            index.add(Position(at), resource);
        }
        index
    }

    fn add(&mut self, position: Position, resource: &Resource) {
        for id in resource.previous_ids().chain([resource.id()]) {
            let named = self.by_name.entry(id.name.clone()).or_default();
            named.insert(position);
            self.by_id.entry(id).or_default().insert(position);
        }
        self.unchecked.insert(position);
    }
}

impl ResourceSet {
    pub fn all(&self) -> &[Resource] {
        &self.list
    }

    /// For a change of all objects. The next search builds the index again.
    pub fn all_mut(&mut self) -> &mut [Resource] {
        self.index = None;
        &mut self.list
    }

    pub fn into_list(self) -> Vec<Resource> {
        self.list
    }

    fn index(&mut self) -> &mut Index {
        self.index.get_or_insert_with(|| Index::of(&self.list))
    }

    /// `None` if a patch has deleted the object.
    pub fn get(&self, Position(at): Position) -> Option<&Resource> {
        self.list.get(at).filter(|resource| !resource.is_deleted())
    }

    /// Adds objects. An ID that exists is an error.
    pub fn append(&mut self, added: Vec<Resource>) -> Result<(), anyhow::Error> {
        ensure!(
            self.list.len() + added.len() <= RESOURCES_MAX,
            "more than {RESOURCES_MAX} objects: use several kustomizations"
        );
        for resource in added {
            let position = Position(self.list.len());
            self.index().add(position, &resource);
            self.list.push(resource);
        }

        if let Some(id) = self.duplicate() {
            bail!("may not add resource with an already registered id: {id}");
        }
        Ok(())
    }

    /// An ID that two objects have.
    pub fn duplicate(&mut self) -> Option<Id> {
        let unchecked = std::mem::take(&mut self.index().unchecked);
        let by_id = &self.index.as_ref()?.by_id;
        let id_at = |position: &Position| self.get(*position).map(Resource::id);
        unchecked.iter().filter_map(id_at).find(|id| {
            let known = by_id.get(id).into_iter().flatten();
            known.filter_map(id_at).filter(|other| other == id).count() > 1
        })
    }

    /// The objects that have or had `id`.
    pub fn known_as(&mut self, id: &Id, budget: &Budget) -> Result<Vec<Position>, anyhow::Error> {
        let candidates = self.index().by_id.get(id).cloned().unwrap_or_default();
        budget.visit(1, candidates.len())?;
        self.matching(candidates, |resource| {
            Ok(resource.is_known_as(|other| other == id))
        })
    }

    /// The objects that match, which only those can that have or had `name`.
    pub fn find_named(
        &mut self,
        name: &str,
        budget: &Budget,
        matches: impl Fn(&Resource) -> Result<bool, anyhow::Error>,
    ) -> Result<Vec<Position>, anyhow::Error> {
        let candidates = self.index().by_name.get(name).cloned().unwrap_or_default();
        budget.visit(1, candidates.len())?;
        self.matching(candidates, matches)
    }

    /// Looks at all objects. The caller counts that in the budget beforehand.
    pub fn scan(
        &self,
        matches: impl Fn(&Resource) -> Result<bool, anyhow::Error>,
    ) -> Result<Vec<Position>, anyhow::Error> {
        self.matching((0..self.list.len()).map(Position), matches)
    }

    fn matching(
        &self,
        candidates: impl IntoIterator<Item = Position>,
        matches: impl Fn(&Resource) -> Result<bool, anyhow::Error>,
    ) -> Result<Vec<Position>, anyhow::Error> {
        let mut found = Vec::new();
        for position in candidates {
            if let Some(resource) = self.get(position)
                && matches(resource)?
            {
                found.push(position);
            }
        }
        Ok(found)
    }

    /// Changes one object, which may get another ID.
    pub fn change(
        &mut self,
        position: Position,
        change: impl FnOnce(&mut Resource) -> Result<(), anyhow::Error>,
    ) -> Result<(), anyhow::Error> {
        let Some(resource) = self.list.get_mut(position.0) else {
            return Ok(());
        };
        let before = resource.id();
        change(resource)?;

        if let Some(index) = &mut self.index
            && resource.id() != before
        {
            index.add(position, resource);
        }
        Ok(())
    }

    /// Removes the objects that patches have deleted. Searches skip them already.
    pub fn remove_deleted(&mut self) {
        let count = self.list.len();
        self.list.retain(|resource| !resource.is_deleted());
        if self.list.len() < count {
            self.index = None;
        }
    }
}
