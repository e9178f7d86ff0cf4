//! Orders the writes of one change, so that a guard can move between a route, its Gateway and their class.
//!
//! Gateways and classes are the parents here, and are written before their children. Only a guard that moves makes one
//! object depend on another:
//!
//! - If it moves to a child, the parent keeps its old value until that child is written, and is then written again.
//! - If it moves to a parent, the child is written after the parent, and keeps its own value while the parent does.

use crate::manifest::ObjectId;
use crate::objects::{FIELD_MANAGER, ObjectError, Objects};
use crate::order::{gives_guards, is_route};
use coracle_client::Client;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, text};
use serde_json::Value;

/// The annotations with which a Gateway guards its routes have this, in the dialects of nginx and Traefik.
const GUARD_DOMAIN: &str = ".ingress.kubernetes.io/";

/// The keys of the annotations that may be guards.
fn guards(object: &Value) -> impl Iterator<Item = &str> {
    let keys = map(object, "/metadata/annotations").keys();
    keys.map(String::as_str)
        .filter(|key| key.contains(GUARD_DOMAIN))
}

fn annotation<'a>(object: &'a Value, key: &str) -> &'a Value {
    object.field(["metadata", "annotations", key])
}

/// The object's key for the same guard, because an allow list has two names.
fn own_key<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    let canonical = |key: &str| key.replace("/whitelist-", "/allowlist-");
    guards(object).find(|own| canonical(own) == canonical(key))
}

/// The guards of `before` that `after` lacks or changes.
pub fn lost_guards<'a>(before: &'a Value, after: &Value) -> Vec<&'a str> {
    guards(before)
        .filter(|key| annotation(before, key) != annotation(after, key))
        .collect()
}

/// Whether it is the entry of `managedFields` with the fields that we have applied.
pub fn is_own_entry(entry: &Value) -> bool {
    text(entry, "/manager") == FIELD_MANAGER && text(entry, "/operation") == "Apply"
}

/// Returns `object` with the guards of `live` that an apply leaves alone, because others have set them.
pub fn with_foreign_guards(mut object: Value, live: &Value) -> Value {
    let mut entries = list(live, "/metadata/managedFields").iter();
    let entry = entries.find(|entry| is_own_entry(entry));
    let fields = entry.unwrap_or(&Value::Null).field("fieldsV1");
    let owned = map(fields, "/f:metadata/f:annotations");

    for key in guards(live) {
        if annotation(&object, key).is_null() && !owned.contains_key(&format!("f:{key}")) {
            copy_guard(live, key, &mut object);
        }
    }
    object
}

fn copy_guard(from: &Value, key: &str, to: &mut Value) {
    let value = annotation(from, key).clone();
    to.set(["metadata", "annotations", key], value);
}

/// Whether a guard can move to or from the object.
pub fn takes_part(id: &ObjectId) -> bool {
    is_route(id) || gives_guards(id)
}

/// The Gateways that a route names. Manifests lack the API's defaults.
fn parents(route: &Value) -> impl Iterator<Item = ObjectId> {
    let id = ObjectId::of(route);
    list(route, "/spec/parentRefs").iter().map(move |parent| {
        let field = |name: &str, default: &str| {
            let value = parent.field(name).as_str();
            value.unwrap_or(default).to_owned()
        };
        ObjectId {
            api_version: id.api_version.clone(),
            kind: field("kind", "Gateway"),
            namespace: field("namespace", &id.namespace),
            name: field("name", ""),
        }
    })
}

/// Whether `child` gets the guard `key` from `parent`. A Gateway that `gateways` lacks may be of any class.
pub fn inherits(child: &Value, key: &str, parent: &ObjectId, gateways: &[&Value]) -> bool {
    if own_key(child, key).is_some() {
        return false;
    }

    let is_class = parent.kind == "GatewayClass";
    if text(child, "/kind") == "Gateway" {
        return is_class && text(child, "/spec/gatewayClassName") == parent.name;
    }
    parents(child).any(|id| {
        if !is_class {
            return id.is_same(parent);
        }
        let mut gateways = gateways.iter();
        let gateway = gateways.find(|gateway| ObjectId::of(gateway).is_same(&id));
        gateway.is_none_or(|gateway| inherits(gateway, key, parent, &[]))
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    Pending,
    Failed {
        is_final: bool,
    },
    /// It is written, but still has some old guards.
    Partial,
    Done,
}

/// The write or the removal of one object.
struct Change {
    id: ObjectId,
    /// What the caller writes. It is null for a removal, like `after`.
    object: Value,
    /// It is null if the object does not exist.
    before: Value,
    after: Value,
    read_error: Option<ObjectError>,
    progress: Progress,

    /// The guards whose old values the first write keeps.
    kept: Vec<String>,
    /// The changes that must be done or partial before the first write.
    first_needs: Vec<usize>,
    /// The changes that must be done or partial before the last write.
    last_needs: Vec<usize>,
    /// The changes that must be done before the last write.
    last_follows: Vec<usize>,
}

impl Change {
    async fn read(api: &mut Objects<'_>, id: ObjectId, object: &Value) -> Change {
        let (before, read_error) = match api.get(&id).await {
            Ok(live) => (live.unwrap_or_default(), None),
            // The worst case is that it has none of its guards yet.
            Err(error) => {
                let mut bare = object.clone();
                bare.set(["metadata", "annotations"], Value::Null);
                (bare, Some(ObjectError::new(&id, &error)))
            }
        };
        Change {
            id,
            object: object.clone(),
            before,
            after: object.clone(),
            read_error,
            progress: Progress::Pending,
            kept: Vec::new(),
            first_needs: Vec::new(),
            last_needs: Vec::new(),
            last_follows: Vec::new(),
        }
    }

    /// Whether it is a parent whose guards change. One that does not exist yet serves no route.
    fn is_changing_parent(&self) -> bool {
        gives_guards(&self.id)
            && !self.before.is_null()
            && !(lost_guards(&self.before, &self.after).is_empty()
                && lost_guards(&self.after, &self.before).is_empty())
    }
}

/// Whether a child relies on the guard `key` of `parent` in the form `relying`, but not in the form `other`.
/// `other_parent` is the parent that goes with `other`. If it lacks the key, any guard may stand in for it.
fn stands_in(
    [relying, other]: [&Value; 2],
    key: &str,
    other_parent: &Value,
    gateways: &[&Value],
) -> bool {
    let inherits = |child| inherits(child, key, &ObjectId::of(other_parent), gateways);
    let has_other_guard = || guards(other).any(|key| own_key(relying, key).is_none());
    inherits(relying)
        && (!inherits(other) || own_key(other_parent, key).is_none() && has_other_guard())
}

#[derive(Default)]
pub struct GuardHandover {
    changes: Vec<Change>,
}

impl GuardHandover {
    /// Finds the guards that move when `objects` are written and `removed` is deleted. `is_replaced` says of a live
    /// object whether its write also removes the fields of other managers.
    pub async fn plan(
        client: &Client,
        objects: &[&Value],
        removed: &[ObjectId],
        is_replaced: impl Fn(&Value) -> bool,
    ) -> GuardHandover {
        let client = client.clone().with_managed_fields();
        let mut api = Objects::without_origin(&client);
        let mut changes: Vec<Change> = Vec::new();

        // The routes are read only if the guards of a parent change.
        for is_selected in [gives_guards, is_route] {
            for object in objects {
                let id = ObjectId::of(object);
                if is_selected(&id) {
                    let mut change = Change::read(&mut api, id, object).await;
                    if !is_replaced(&change.before) {
                        change.after = with_foreign_guards(change.after, &change.before);
                    }
                    changes.push(change);
                }
            }
            if !changes.iter().any(Change::is_changing_parent) {
                return GuardHandover::default();
            }
        }
        for id in removed.iter().filter(|id| is_route(id)) {
            changes.push(Change::read(&mut api, id.clone(), &Value::Null).await);
        }

        let mut handover = GuardHandover { changes };
        handover.find_dependencies();
        handover
    }

    fn find_dependencies(&mut self) {
        // A class comes first, because the guards that it keeps decide about those of its Gateways.
        let mut parents: Vec<usize> = self.indices(Change::is_changing_parent);
        parents.sort_by_key(|index| self.changes.get(*index).map(|own| own.id.kind == "Gateway"));

        for parent in parents {
            for (key, child) in self.moves_down(parent) {
                if let Some(change) = self.changes.get_mut(parent) {
                    change.kept.push(key);
                    change.last_needs.push(child);
                }
            }
            for (key, child) in self.moves_up(parent) {
                let is_late = (self.changes.get(parent)).is_some_and(|own| own.kept.contains(&key));
                if let Some(change) = self.changes.get_mut(child) {
                    change.first_needs.push(parent);
                    if is_late && let Some(own) = own_key(&change.before, &key) {
                        change.kept.push(own.to_owned());
                        change.last_follows.push(parent);
                    }
                }
            }
        }
    }

    /// The guards that `parent` loses or changes, each with a child that needs the old value until it is written.
    fn moves_down(&self, parent: usize) -> Vec<(String, usize)> {
        let Some(parent) = self.changes.get(parent) else {
            return Vec::new();
        };
        let gateways = self.gateways(|change| &change.before);

        let mut moves = Vec::new();
        for key in lost_guards(&parent.before, &parent.after) {
            // A new value does not wait for a removed route, unless a successor may have taken the old one.
            let old = annotation(&parent.before, key);
            let outlasts_routes = own_key(&parent.after, key).is_none()
                || (self.changes.iter()).any(|change| annotation(&change.after, key) == old);

            let children = self.indices(|child| {
                let forms = [&child.before, &child.after];
                let needs_it = stands_in(forms, key, &parent.after, &gateways);
                if child.object.is_null() {
                    outlasts_routes && (needs_it || child.read_error.is_some())
                } else {
                    needs_it
                }
            });
            moves.extend(children.into_iter().map(|child| (key.to_owned(), child)));
        }
        moves
    }

    /// The guards that `parent` gains or changes, each with a child that needs the new value once it is written.
    fn moves_up(&self, parent: usize) -> Vec<(String, usize)> {
        let Some(parent) = self.changes.get(parent) else {
            return Vec::new();
        };
        let gateways = self.gateways(|change| &change.after);

        let mut moves = Vec::new();
        for key in lost_guards(&parent.after, &parent.before) {
            let children = self.indices(|child| {
                let forms = [&child.after, &child.before];
                stands_in(forms, key, &parent.before, &gateways)
            });
            moves.extend(children.into_iter().map(|child| (key.to_owned(), child)));
        }
        moves
    }

    fn gateways(&self, form: fn(&Change) -> &Value) -> Vec<&Value> {
        let changes = self.changes.iter();
        let gateways = changes.filter(|change| change.id.kind == "Gateway");
        gateways.map(form).collect()
    }

    fn indices(&self, is_wanted: impl Fn(&Change) -> bool) -> Vec<usize> {
        let changes = self.changes.iter().enumerate();
        let wanted = changes.filter(|(_, change)| is_wanted(change));
        wanted.map(|(index, _)| index).collect()
    }

    fn find(&self, object: &Value) -> Option<&Change> {
        self.changes.iter().find(|change| change.object == *object)
    }

    /// Fails unless each of the `needed` changes is done or has the progress `enough`.
    fn check(&self, id: &ObjectId, needed: &[usize], enough: Progress) -> Result<(), ObjectError> {
        let mut needed = needed.iter().filter_map(|index| self.changes.get(*index));
        match needed.find(|other| ![Progress::Done, enough].contains(&other.progress)) {
            None => Ok(()),
            Some(other) => {
                let why = format!("waits for {}, because a guard moves between them", other.id);
                Err(ObjectError {
                    is_final: other.progress == Progress::Failed { is_final: true },
                    ..ObjectError::waiting(id, &why)
                })
            }
        }
    }

    /// Returns what to write for `object` now, or what it waits for.
    pub fn first_write(&self, object: &Value) -> Result<Value, ObjectError> {
        let mut first = object.clone();
        if let Some(change) = self.find(object) {
            if let Some(error) = &change.read_error {
                return Err(error.clone());
            }
            self.check(&change.id, &change.first_needs, Progress::Partial)?;
            for key in &change.kept {
                copy_guard(&change.before, key, &mut first);
            }
        }
        Ok(first)
    }

    /// Whether `object` has had its first write, and needs a last one as it is.
    pub fn is_partial(&self, object: &Value) -> bool {
        self.find(object)
            .is_some_and(|change| change.progress == Progress::Partial)
    }

    /// Returns what the last write of `object` waits for.
    pub fn check_last_write(&self, object: &Value) -> Result<(), ObjectError> {
        let Some(change) = self.find(object) else {
            return Ok(());
        };
        self.check(&change.id, &change.last_needs, Progress::Partial)?;
        self.check(&change.id, &change.last_follows, Progress::Done)
    }

    /// Records the result of the first or the last write of `object`. Others wait for an object without a result.
    pub fn record_write(&mut self, object: &Value, error: Option<&ObjectError>) {
        self.record(|change| change.object == *object, error);
    }

    pub fn record_removal(&mut self, id: &ObjectId, error: Option<&ObjectError>) {
        self.record(|change| change.object.is_null() && change.id == *id, error);
    }

    fn record(&mut self, is_meant: impl Fn(&Change) -> bool, error: Option<&ObjectError>) {
        for change in self.changes.iter_mut().filter(|change| is_meant(change)) {
            change.progress = match error {
                Some(error) => Progress::Failed {
                    is_final: error.is_final,
                },
                None if change.kept.is_empty() || change.progress == Progress::Partial => {
                    Progress::Done
                }
                None => Progress::Partial,
            };
        }
    }
}
