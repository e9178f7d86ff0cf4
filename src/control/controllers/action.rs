//! The writes that a controller asks for, as data: `reconcile` returns them, `execute` performs them.

use super::cluster_state::Key;
use coracle_client::recorder;
use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{Namespace, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::Value;
use std::borrow::Cow;
use std::time::Duration;

/// The API address of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// `apps/v1`
    pub api_version: Cow<'static, str>,
    pub kind: Cow<'static, str>,
    pub group: Cow<'static, str>,
    pub version: Cow<'static, str>,
    pub plural: Cow<'static, str>,
    /// Empty for cluster-scoped kinds.
    pub namespace: String,
    pub name: String,
    /// Empty: any object of that name.
    pub uid: String,
}

impl Target {
    pub fn named<T: Resource>(namespace: &str, name: &str) -> Target {
        Target {
            api_version: T::API_VERSION.into(),
            kind: T::KIND.into(),
            group: T::GROUP.into(),
            version: T::VERSION.into(),
            plural: T::URL_PATH_SEGMENT.into(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            uid: String::new(),
        }
    }

    /// This object only, not a later one with the same name.
    pub fn of<T: Resource>(meta: &ObjectMeta) -> Target {
        let text = |part: &Option<String>| part.clone().unwrap_or_default();
        Target {
            uid: text(&meta.uid),
            ..Target::named::<T>(&text(&meta.namespace), &text(&meta.name))
        }
    }

    pub fn key(&self) -> Key {
        (self.namespace.clone(), self.name.clone())
    }

    /// For the `involvedObject` of events.
    pub fn reference(&self) -> ObjectReference {
        let filled = |part: &str| Some(part.to_owned()).filter(|p| !p.is_empty());
        ObjectReference {
            api_version: Some(self.api_version.to_string()),
            kind: Some(self.kind.to_string()),
            namespace: filled(&self.namespace),
            name: filled(&self.name),
            uid: filled(&self.uid),
            ..ObjectReference::default()
        }
    }
}

/// Placeholder for the object's name, which the API may generate.
pub const NAME: &str = "\u{1}name\u{1}";
/// Placeholder for the API's error message.
pub const ERROR: &str = "\u{1}error\u{1}";

/// One step of a plan. Steps run in order. A failed step, or one that finds changed state, ends the plan; the watch
/// event of that change triggers the next reconcile.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// POST. `target.name` may be empty if the object has a `generateName`. "Already exists" counts as changed state.
    Create { target: Target, object: Value },
    /// A JSON merge patch (RFC 7396) on the object or a subresource. With a resourceVersion, it applies to that version
    /// only.
    Patch {
        target: Target,
        /// `status`, `scale`, …
        subresource: Option<&'static str>,
        resource_version: Option<String>,
        patch: Value,
    },
    /// A strategic merge patch, which can change single items of a list.
    StrategicPatch {
        target: Target,
        resource_version: Option<String>,
        patch: Value,
    },
    /// A merge patch after which the fields have their former managers again, so that their next apply meets no conflict.
    PatchKeepingManagers {
        target: Target,
        resource_version: Option<String>,
        patch: Value,
    },
    /// Replaces the whole status, on this version of the object only.
    SetStatus {
        target: Target,
        resource_version: Option<String>,
        status: Value,
    },
    Delete {
        target: Target,
        resource_version: Option<String>,
        /// In seconds. `None`: the object's own grace period.
        grace_period_seconds: Option<i64>,
        /// `Background`, `Foreground` or `Orphan`. `None`: the kind's default.
        propagation: Option<&'static str>,
    },
    /// Checks with the API that the object exists and is not terminating. Otherwise the plan ends here.
    ConfirmExists(Target),
    /// Checks with the API that the object is gone.
    ConfirmGone(Target),
    /// Checks with the API that no pod uses the claim.
    ConfirmUnused(Target),
    /// Deletes what is left in a terminating namespace, then removes the namespace's finalizer.
    EmptyNamespace(Box<Namespace>),
    /// Requests a ServiceAccount token bound to the Secret, and writes it to the Secret with `patch`.
    WriteToken {
        account: String,
        secret: Target,
        resource_version: Option<String>,
        patch: Value,
    },
    /// Concurrent actions with slow start: 1, then 2, then 4… After a round with a failure no more start (upstream's
    /// `slowStartBatch`: a quota that refuses one refuses all).
    Batch(Vec<Action>),
    /// Runs `action`, then `on_success`. If the API refuses `action`, runs `on_failure` and the plan ends. In the texts
    /// of `on_success`, `NAME` stands for the object's name; in those of `on_failure`, `ERROR` stands for the API's
    /// error.
    WithFollowUp {
        action: Box<Action>,
        on_success: Vec<Action>,
        on_failure: Vec<Action>,
    },
    /// Adds to an autoscaler's scaling history in memory. Writes nothing.
    RecordScaling(super::cluster_state::pod_usage::HistoryUpdate),
    /// Records an event. Never fails.
    Event {
        about: ObjectReference,
        kind: recorder::Kind,
        reason: &'static str,
        message: String,
    },
}

impl Action {
    /// An event about the object.
    pub fn event(
        target: &Target,
        kind: recorder::Kind,
        reason: &'static str,
        message: String,
    ) -> Action {
        Action::Event {
            about: target.reference(),
            kind,
            reason,
            message,
        }
    }
}

/// The result of one reconcile.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    pub actions: Vec<Action>,
    /// Reconcile again after this time, even without a change.
    pub requeue_after: Option<Duration>,
}

impl Plan {
    pub fn of(actions: Vec<Action>) -> Plan {
        Plan {
            actions,
            requeue_after: None,
        }
    }

    /// Only reports that the cached object cannot be unpacked.
    pub fn undecodable(target: &Target, error: &serde_json::Error) -> Plan {
        let message = format!("Not reconciled, because it cannot be decoded: {error}");
        Plan::of(vec![Action::event(
            target,
            recorder::Kind::Warning,
            "FailedDecode",
            message,
        )])
    }

    /// Keeps the earlier of this and previous requests.
    pub fn requeue_in(&mut self, wait: Duration) {
        self.requeue_after = Some(self.requeue_after.map_or(wait, |before| before.min(wait)));
    }

    /// Keeps the earlier of this and previous requests. A time in the past means now.
    pub fn requeue_at(&mut self, at: jiff::Timestamp, now: jiff::Timestamp) {
        let wait = Duration::try_from(at.duration_since(now)).unwrap_or_default();
        self.requeue_in(wait);
    }
}
