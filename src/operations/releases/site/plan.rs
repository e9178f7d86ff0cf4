//! Decides what a trial changes, and records what its rollback needs. No I/O.

use super::judge::Baseline;
use super::state::State;
use super::visits::Answered;
use coracle_channel::channel::{Release, Role};
use coracle_channel::pod_specs::{is_job, job_outline, name_of, spec_checksum, template};
use coracle_diagnosis::problem::ObjectName;
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::ORIGIN;
use coracle_object::conditions::has_condition;
use coracle_object::data_holders::may_hold_data;
use coracle_object::json_fields::{Fields, FieldsMut, boolean, present};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

/// The API sets these.
const GENERATED_METADATA: [&str; 6] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "resourceVersion",
    "uid",
];

/// It is stored in the cluster before the first change, so any server can finish or undo the trial without the channel.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Plan {
    pub objects: Vec<Value>,
    pub removed: Vec<ObjectId>,
    /// A rollback deletes these, and nothing else.
    pub created: Vec<ObjectId>,
    /// A rollback restores these.
    pub saved: Vec<Value>,

    /// The objects that the Manifest lists, before and with the release.
    pub listed_before: Vec<ObjectId>,
    pub listed: Vec<ObjectId>,
    pub adopted: BTreeSet<ObjectId>,
    pub skipped_jobs: Vec<String>,
    pub baseline: Baseline,
    pub answered: Answered,
    /// Of all objects as they were rendered for this site.
    #[serde(skip)]
    pub checksum: String,
}

/// An object of the release.
pub struct Wanted {
    pub object: Value,
    pub live: Option<Value>,
    /// The result of its dry run, if one was possible.
    pub predicted: Option<Value>,
}

/// The cluster before a trial.
#[derive(Default)]
pub struct Survey {
    pub wanted: Vec<Wanted>,
    pub listed: Vec<ObjectId>,
    /// Live objects of the running release that neither the next one nor a folder has.
    pub dropped: Vec<Value>,
    pub projects: Vec<coracle_compose::plan::Survey>,
}

/// Equal for all versions and spellings of one object.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    group: String,
    name: ObjectName,
}

impl Identity {
    pub fn of(id: &ObjectId) -> Identity {
        Identity {
            group: id.group().to_owned(),
            name: name_of(id),
        }
    }
}

pub fn is_from_release(object: &Value) -> bool {
    object.field(["metadata", "annotations", ORIGIN]) == RELEASE
}

/// Whether a finished Job, or a Job or Pod of an earlier release, is in the way of `object`.
pub fn must_be_replaced(live: &Value, object: &Value) -> bool {
    (is_from_release(live) || has_condition(live, "Complete") || has_condition(live, "Failed"))
        && spec_checksum(object).is_some()
        && spec_checksum(live) != spec_checksum(object)
}

/// Whether it is a Job that must not run, because it or its release has run here before.
pub fn is_skipped(state: &State, release: &Release, object: &Value, live: Option<&Value>) -> bool {
    if !is_job(&ObjectId::of(object)) {
        return false;
    }

    let is_known = |record: &str| state.finished_jobs.iter().any(|job| job == record);
    if state.kept.contains(&release.serial) || spec_checksum(object).is_some_and(is_known) {
        return true;
    }

    let outline = job_outline(object, &release.images);
    let has_completed = |live: &Value| {
        spec_checksum(live).is_none()
            && job_outline(live, &release.images) == outline
            && has_condition(live, "Complete")
    };
    !is_known(&retired(&outline)) && (is_known(&outline) || live.is_some_and(has_completed))
}

/// Records that a Job is known by its checksum. Its outline would hide changes of its configuration or image content.
fn retired(outline: &str) -> String {
    format!("-{outline}")
}

/// The object as it can be written again.
fn restorable(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = object.field_mut("metadata").as_object_mut() {
        metadata.retain(|field, _| !GENERATED_METADATA.contains(&field.as_str()));
    }
    object
}

fn has_same_content(first: &Value, second: &Value) -> bool {
    let fields = [first, second]
        .into_iter()
        .filter_map(Value::as_object)
        .flat_map(serde_json::Map::keys);
    fields
        .filter(|field| !matches!(field.as_str(), "metadata" | "status"))
        .all(|field| first.field(field) == second.field(field))
}

fn has_same_metadata(first: &Value, second: &Value, field: &str) -> bool {
    first.field(["metadata", field]) == second.field(["metadata", field])
}

/// Whether they differ only in what the cluster writes.
pub fn is_same(first: &Value, second: &Value) -> bool {
    has_same_content(first, second)
        && ["labels", "annotations", "finalizers", "ownerReferences"]
            .into_iter()
            .all(|field| has_same_metadata(first, second, field))
}

impl Plan {
    pub fn new(state: &State, release: &Release, survey: Survey) -> Plan {
        let mut plan = Plan {
            listed_before: survey.listed,
            ..Plan::default()
        };
        let adopted: BTreeSet<Identity> = state.adopted.iter().map(Identity::of).collect();

        for mut live in survey.dropped {
            let id = ObjectId::of(&live);
            let is_spared = adopted.contains(&Identity::of(&id)) && state.is_downgrade(release);
            let is_leaving = present(&live, "/metadata/deletionTimestamp");
            if is_from_release(&live) && !may_hold_data(&live) && !is_spared && !is_leaving {
                plan.baseline.changed.insert(name_of(&id));
                coracle_compose::migration::name_inherited_run(&mut live);
                plan.saved.extend((!is_job(&id)).then(|| restorable(live)));
                plan.removed.push(id);
            }
        }
        let removed: BTreeSet<Identity> = plan.removed.iter().map(Identity::of).collect();
        plan.adopted = state
            .adopted
            .iter()
            .filter(|id| !removed.contains(&Identity::of(id)))
            .cloned()
            .collect();

        // Then the checksums of its Jobs will still change with their digests.
        let uses_tags = release.images.is_empty()
            && release
                .files
                .iter()
                .any(|file| matches!(file.role, Role::Image(_)));
        for wanted in survey.wanted {
            plan.listed.push(ObjectId::of(&wanted.object));
            if is_skipped(state, release, &wanted.object, wanted.live.as_ref()) {
                plan.skipped_jobs
                    .extend(spec_checksum(&wanted.object).map(str::to_owned));
                if !uses_tags {
                    plan.skipped_jobs
                        .push(retired(&job_outline(&wanted.object, &release.images)));
                }
            } else {
                plan.add(wanted);
            }
        }

        // Configuration goes back before the pods that read it.
        plan.saved = coracle_manifests::sort_objects(plan.saved);
        plan
    }

    fn add(
        &mut self,
        Wanted {
            object,
            live,
            predicted,
        }: Wanted,
    ) {
        let id = ObjectId::of(&object);
        let name = name_of(&id);
        let live = live.filter(|live| {
            !(is_job(&id) && (is_from_release(live) || must_be_replaced(live, &object)))
        });
        let both = live.as_ref().zip(predicted.as_ref());

        let has_same_pods = |live: &Value, predicted: &Value| {
            id.kind == "Pod" || template(live) == template(predicted)
        };
        if both.is_none_or(|(live, predicted)| !has_same_pods(live, predicted)) {
            self.baseline.restarted.insert(name.clone());
        }
        if both.is_none_or(|(live, predicted)| !has_same_content(live, predicted)) {
            self.baseline.changed.insert(name.clone());
        }
        self.baseline.objects.insert(name);

        let is_untouched = both.is_some_and(|(live, predicted)| is_same(live, predicted));
        match live {
            None => self.created.extend((!may_hold_data(&object)).then_some(id)),
            Some(mut live) => {
                // If the trial resumes a Deployment, a restored pause would keep the trial's pods.
                if id.kind == "Deployment"
                    && boolean(&live, "/spec/paused")
                    && !boolean(predicted.as_ref().unwrap_or(&object), "/spec/paused")
                {
                    live.set(["spec", "paused"], false);
                }
                if !is_from_release(&live) {
                    self.adopted.insert(id.clone());
                }
                // Binding and growth of volumes cannot be undone, and a restored Job would run again.
                if !is_untouched && !is_job(&id) && !id.kind.starts_with("PersistentVolume") {
                    coracle_compose::migration::name_inherited_run(&mut live);
                    self.saved.push(restorable(live));
                }
            }
        }
        self.objects.push(object);
    }
}
