//! Notes who owns the fields that a write changes.

use super::compare::Comparison;
use super::field_set::FieldSet;
use super::managers::{Manager, Managers, Operation};
use super::{Request, Versions, without_metadata};
use crate::model::Type;
use serde_json::Value;

/// Managers by update that an object may have (upstream's `DefaultMaxUpdateManagers`). Beyond that the oldest become one.
const UPDATE_MANAGERS_MAX: usize = 10;
/// The name of the joined entry.
const OLDEST_MANAGERS: &str = "ancient-changes";

/// The owners after a create, update or patch. `old` is [`crate::empty`] for a new object.
pub fn update(
    versions: &dyn Versions,
    request: &Request<'_>,
    old: &Value,
    new: &Value,
    managers: Managers,
) -> Managers {
    let mut managers = managers;
    let Some(changes) = take_over(versions, request, old, new, &mut managers, None) else {
        return managers;
    };
    let written = without_metadata(changes.into_written());
    if !written.is_empty() {
        let mut entry = request.entry(Operation::Update);
        entry.seconds = Some(request.seconds);
        if let Some(previous) = managers.0.iter_mut().find(|known| known.is_same(&entry)) {
            entry.fields = written.union(&previous.fields);
            *previous = entry;
        } else {
            entry.fields = written;
            managers.0.push(entry);
        }
    }
    managers.tidy();
    join_oldest(&mut managers);
    managers
}

/// Takes changed and removed fields from all managers except the one at `except`, and returns the changes in the
/// request's version. `None`: that version is not served.
pub(super) fn take_over(
    versions: &dyn Versions,
    request: &Request<'_>,
    old: &Value,
    new: &Value,
    managers: &mut Managers,
    except: Option<usize>,
) -> Option<Comparison> {
    let changes = changes_by_version(versions, request, old, new, managers)?;
    for (index, manager) in managers.0.iter_mut().enumerate() {
        if Some(index) == except {
            continue;
        }
        let changes = changes
            .iter()
            .find(|(version, _)| *version == manager.api_version);
        let fields = std::mem::take(&mut manager.fields);
        // Fields in a version that is not served any more belong to nobody.
        manager.fields = changes.map_or_else(FieldSet::default, |(_, changes)| {
            fields
                .difference(&changes.written())
                .difference(&changes.removed)
        });
    }
    changes.into_iter().next().map(|(_, changes)| changes)
}

/// The changes in the request's version, which comes first, and in those of all managers.
pub(super) fn changes_by_version(
    versions: &dyn Versions,
    request: &Request<'_>,
    old: &Value,
    new: &Value,
    managers: &Managers,
) -> Option<Vec<(String, Comparison)>> {
    let compare = |kind: Type<'_>, version: &str| {
        let changes = if version == request.api_version {
            Comparison::of(kind, old, new)
        } else {
            Comparison::of(
                kind,
                &versions.convert(old, version),
                &versions.convert(new, version),
            )
        };
        changes.without(request.ignored)
    };
    let own = versions.type_in(request.api_version)?;
    let mut found = vec![(
        request.api_version.to_owned(),
        compare(own, request.api_version),
    )];
    for Manager { api_version, .. } in &managers.0 {
        if !found.iter().any(|(version, _)| version == api_version)
            && let Some(kind) = versions.type_in(api_version)
        {
            found.push((api_version.clone(), compare(kind, api_version)));
        }
    }
    Some(found)
}

/// Joins the oldest entries by update, one for each API version, until few enough are left.
fn join_oldest(managers: &mut Managers) {
    let updaters = |managers: &Managers| {
        let updates = managers
            .0
            .iter()
            .filter(|manager| manager.operation == Operation::Update);
        updates.count()
    };
    while updaters(managers) > UPDATE_MANAGERS_MAX {
        let is_update = |manager: &&Manager| manager.operation == Operation::Update;
        // Sorted by time. The first two of a version become one.
        let oldest = managers.0.iter().filter(is_update).find_map(|first| {
            let is_next =
                |next: &&Manager| next.api_version == first.api_version && !next.is_same(first);
            let next = managers.0.iter().filter(is_update).find(is_next)?;
            Some((managers.position(first)?, managers.position(next)?))
        });
        let Some((first, next)) = oldest else {
            return;
        };
        let Ok([oldest, joined]) = managers.0.get_disjoint_mut([first, next]) else {
            return;
        };
        OLDEST_MANAGERS.clone_into(&mut joined.name);
        joined.subresource.clear();
        joined.fields = std::mem::take(&mut joined.fields).union(&oldest.fields);
        managers.0.remove(first);
    }
}
