//! Handles DELETE on an object or a collection: at once, after a grace period, or after its finalizers.
//! <https://kubernetes.io/docs/concepts/overview/working-with-objects/finalizers/>

use super::create::ATTEMPTS_MAX;
use super::update::is_removable;
use crate::admission::AdmissionRequest;
use crate::allocation::{cluster_ip, node_port};
use crate::encoding::negotiate::Form;
use crate::encoding::{encode, form};
use crate::kinds::{FieldError, Kind, is_system_priority_class};
use crate::objects::lease_cache::{LeaseWrite, client_revision};
use crate::objects::metadata;
use crate::request::body;
use crate::request::options::check_policy;
use crate::status::{ApiError, ApiResult, json_response, qualified, success};
use crate::{Api, Call, custom_kinds};
use axum::body::Body;
use bytes::Bytes;
use coracle_admission::Operation;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_store::{Expect, Key, ListOptions, Op, Revision, Stored, Txn, TxnOutcome};
use futures::future::try_join_all;
use http::Response;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde_json::{Value, json};
use std::borrow::Cow;

/// Longer grace periods than ten years are cut, which keeps deletion times within the range of timestamps.
const GRACE_SECONDS_MAX: i64 = 10 * 365 * 24 * 3600;

/// Upstream's admission refuses to delete these.
const PROTECTED_NAMESPACES: &[&str] = &["default", "kube-system", "kube-public"];

/// Concurrent deletions of a collection, which share disk syncs of the raft log.
const CONCURRENT_DELETIONS: usize = 16;

/// The result of deleting one object.
pub(crate) enum DeleteOutcome {
    Removed {
        uid: String,
        /// Its last state.
        json: Bytes,
    },
    /// It remains for its grace period or finalizers, in this state.
    Terminating(Bytes),
}

/// How objects are deleted.
pub(crate) struct Deletion<'a> {
    pub options: &'a DeleteOptions,
    pub dry_run: bool,
    /// `None`: no webhooks are asked.
    pub admission: Option<&'a AdmissionRequest<'a>>,
}

impl Api {
    pub(crate) async fn delete(&self, call: &Call<'_>, body: Bytes) -> ApiResult<Response<Body>> {
        let (options, dry_run) = parse_options(call, &body)?;
        let name = call.name()?;
        if let Some(converter) = self.converter(call.kind) {
            // Like upstream, deletes only what the client can read.
            let mut stored = self.read_current(call.kind, &call.key()?, name)?;
            converter.convert_stored(vec![&mut stored.json]).await?;
        }
        let request = deletion_request(call, &options, dry_run);
        let deletion = Deletion {
            options: &options,
            dry_run,
            admission: Some(&request),
        };
        let also = &mut |_: &mut Value| Ok(Vec::new());
        match self
            .delete_one(call.kind, &call.key()?, name, &deletion, also)
            .await?
        {
            DeleteOutcome::Removed { uid, .. } if !call.kind.returns_deleted_object => Ok(
                json_response(200, success(call.kind, name, &uid).to_string()),
            ),
            DeleteOutcome::Removed { json, .. } | DeleteOutcome::Terminating(json) => {
                let json = self.converted(call.requested_kind, json).await?;
                form::object(call.requested_kind, Form::Json, &call.query, 200, json)
            }
        }
    }

    pub(crate) async fn delete_collection(
        &self,
        call: &Call<'_>,
        body: Bytes,
    ) -> ApiResult<Response<Body>> {
        let (options, dry_run) = parse_options(call, &body)?;
        call.form()?;
        let request = deletion_request(call, &options, dry_run);
        let deletion = Deletion {
            options: &options,
            dry_run,
            admission: Some(&request),
        };
        // Deletes what a GET with the same query would return, including `limit` and `continue`.
        let page = self.page(call).await?;
        for together in page.items.chunks(CONCURRENT_DELETIONS) {
            let deletions = together
                .iter()
                .map(|item| self.delete_listed(call.kind, item, &deletion));
            try_join_all(deletions).await?;
        }
        self.answer_list(call, page)
    }

    /// Deletes all objects below `prefix`. Returns whether none is left; some may still have finalizers.
    pub(crate) async fn delete_all(&self, kind: &'static Kind, prefix: &str) -> ApiResult<bool> {
        let options = ListOptions {
            prefix: prefix.to_owned(),
            limit: Some(CONCURRENT_DELETIONS),
            ..ListOptions::default()
        };
        let mut after = None;
        let mut is_empty = true;
        loop {
            let page = self.inner.store.list(&ListOptions {
                after: after.take(),
                counts_remaining: false,
                ..options.clone()
            })?;
            is_empty &= page.items.is_empty();
            let deletion = Deletion {
                options: &DeleteOptions::default(),
                dry_run: false,
                admission: None,
            };
            let deletions = page.items.iter();
            let deletions = deletions.map(|item| self.delete_listed(kind, item, &deletion));
            try_join_all(deletions).await?;
            after = page.items.into_iter().last().map(|item| item.key);
            if !page.more {
                return Ok(is_empty);
            }
        }
    }

    async fn delete_listed(
        &self,
        kind: &'static Kind,
        item: &Stored,
        deletion: &Deletion<'_>,
    ) -> ApiResult<()> {
        let name = &*coracle_object::json_text::text(&item.json, "/metadata/name");
        let also = &mut |_: &mut Value| Ok(Vec::new());
        match self.delete_one(kind, &item.key, name, deletion, also).await {
            // Another client deleted it first.
            Err(error) if error.code == 404 => Ok(()),
            other => other.map(drop),
        }
    }

    /// Marks an object as deleted or removes it. `also` changes the object further and returns more operations for the
    /// same transaction. It is called for each attempt, after the client's preconditions are checked.
    pub(crate) async fn delete_one(
        &self,
        kind: &'static Kind,
        key: &Key,
        name: &str,
        deletion: &Deletion<'_>,
        also: &mut (dyn FnMut(&mut Value) -> ApiResult<Vec<Op>> + Send),
    ) -> ApiResult<DeleteOutcome> {
        if let Some(request) = deletion.admission {
            request.check_deletion(name)?;
        }

        let options = deletion.options;
        for _ in 0..ATTEMPTS_MAX {
            let old = self.read_current(kind, key, name)?;
            let (before, charge) = self.decode_for_deletion(kind, &old.json, options).await?;
            if is_core(kind, "namespaces") && PROTECTED_NAMESPACES.contains(&name) {
                return Err(ApiError::forbidden(format!(
                    "namespaces {name:?} is forbidden: this namespace may not be deleted"
                ))
                .with_details(kind, name));
            }
            if kind.group == "scheduling.k8s.io" && is_system_priority_class(name) {
                return Err(ApiError::forbidden(format!(
                    "priorityclasses.scheduling.k8s.io {name:?} is forbidden: this is a system priority class and cannot be deleted"
                ))
                .with_details(kind, name));
            }
            if let Some(why) = self.address_protection(kind, name, &before)? {
                let message = format!("{} {name:?} is forbidden: {why}", qualified(kind));
                return Err(ApiError::forbidden(message).with_details(kind, name));
            }
            if deletion.admission.is_some() {
                crate::sites::check_deletion(kind, &before)?;
            }
            check_preconditions(kind, name, options, &before)?;
            let mut object = before.clone();
            let mut ops = also(&mut object)?;
            if custom_kinds::is_definition(kind) {
                custom_kinds::mark_deleted(&mut object, coracle_object::clock::now());
            } else {
                set_propagation(kind, options, &mut object);
                mark_deleted(
                    kind,
                    &mut object,
                    options.grace_period_seconds,
                    coracle_object::clock::now(),
                );
            }
            let uid = text(&object, "/metadata/uid").to_owned();
            let finished = is_removable(&object) || charge.is_oversized;
            if let Some(request) = deletion.admission
                && (finished || object != before)
            {
                let shown = match kind.strategy.custom() {
                    Some(_) if !charge.is_oversized => {
                        Cow::Owned(self.comparable(kind, &old).await?)
                    }
                    _ => Cow::Borrowed(&before),
                };
                self.admit_unchanged(request, None, Some(&shown)).await?;
            }
            if deletion.dry_run {
                return Ok(if finished {
                    DeleteOutcome::Removed {
                        uid,
                        json: old.json,
                    }
                } else {
                    DeleteOutcome::Terminating(old.json)
                });
            }
            if finished {
                if self.remove(kind, key, &old, &object, ops).await?.is_some() {
                    return Ok(DeleteOutcome::Removed {
                        uid,
                        json: old.json,
                    });
                }
                continue;
            }
            if object == before {
                return Ok(DeleteOutcome::Terminating(old.json));
            }
            let encoded = encode::encode(&object)?;
            ops.push(Op::Put {
                key: key.clone(),
                body: encoded.clone(),
                expect: Expect::Revision(old.revision),
            });
            let lease_write = self.inner.lease_cache.begin_write(kind, &old)?;
            if matches!(lease_write, LeaseWrite::Conflict) {
                continue;
            }
            if let TxnOutcome::Committed { revision } =
                self.inner.writer.commit(Txn { ops }).await?
            {
                self.follow_up(kind).await;
                return Ok(DeleteOutcome::Terminating(encode::with_revision(
                    &encoded,
                    client_revision(kind, revision),
                )));
            }
        }
        Err(ApiError::modified(kind, name))
    }

    /// Removes an object and its claims from the store, together with `ops`. `None`: the object changed meanwhile.
    pub(crate) async fn remove(
        &self,
        kind: &'static Kind,
        key: &Key,
        old: &Stored,
        object: &Value,
        mut ops: Vec<Op>,
    ) -> ApiResult<Option<Revision>> {
        ops.push(Op::Delete {
            key: key.clone(),
            expect: Expect::Revision(old.revision),
        });
        let store = &self.inner.store;
        ops.extend(cluster_ip::update_claims(
            store,
            object,
            &mut Value::Null,
            kind,
            self.service_networks(),
        )?);
        ops.extend(node_port::update_claims(
            store,
            object,
            &mut Value::Null,
            kind,
        )?);
        let lease_write = self.inner.lease_cache.begin_write(kind, old)?;
        if matches!(lease_write, LeaseWrite::Conflict) {
            return Ok(None);
        }
        match self.inner.writer.commit(Txn { ops }).await? {
            TxnOutcome::Committed { revision } => {
                self.follow_up(kind).await;
                Ok(Some(revision))
            }
            TxnOutcome::Conflict { .. } => Ok(None),
        }
    }
}

fn deletion_request<'a>(
    call: &'a Call<'_>,
    options: &DeleteOptions,
    dry_run: bool,
) -> AdmissionRequest<'a> {
    let mut request = AdmissionRequest::new(call, Operation::Delete, None);
    let mut value = json!({"kind": "DeleteOptions", "apiVersion": "meta.k8s.io/v1"});
    if let (Some(fields), Ok(Value::Object(given))) =
        (value.as_object_mut(), serde_json::to_value(options))
    {
        fields.extend(given);
    }
    request.options = Some(value);
    request.dry_run = dry_run;
    request
}

fn parse_options(call: &Call<'_>, body: &[u8]) -> ApiResult<(DeleteOptions, bool)> {
    let value = if body.is_empty() {
        Value::Null
    } else {
        body::decode(call.headers, body)?
    };
    read_options(call, value)
}

/// Reads the options from the body, or from the query as older clients send them. Also returns whether this is a dry
/// run.
pub(crate) fn read_options(call: &Call<'_>, body: Value) -> ApiResult<(DeleteOptions, bool)> {
    let mut options = DeleteOptions::default();
    if !body.is_null() {
        options = serde_json::from_value(body).map_err(|error| {
            ApiError::bad_request(format!("DeleteOptions cannot be read: {error}"))
        })?;
    }
    if let Some(seconds) = call.query.number::<i64>("gracePeriodSeconds")? {
        options.grace_period_seconds = Some(seconds);
    }
    if let Some(policy) = call.query.text("propagationPolicy") {
        options.propagation_policy = Some(policy.to_owned());
    }
    let dry_run = match options.dry_run.as_deref() {
        None | Some([]) => call.query.dry_run()?,
        Some(given) if given.iter().all(|policy| policy == "All") => true,
        Some(given) => {
            let given = given.join(",");
            let error = FieldError::not_supported("dryRun", &given, &["All"]);
            return Err(ApiError::invalid_options("DeleteOptions", &[error]));
        }
    };
    if options.ignore_store_read_error_with_cluster_breaking_potential == Some(true) {
        return Err(ApiError::bad_request(
            "ignoreStoreReadErrorWithClusterBreakingPotential is not supported: leave it out",
        ));
    }
    // As upstream: a negative grace period counts as one second.
    options.grace_period_seconds = options.grace_period_seconds.map(|seconds| {
        if seconds < 0 {
            1
        } else {
            seconds.min(GRACE_SECONDS_MAX)
        }
    });
    let policy = options.propagation_policy.as_deref();
    let mut errors = Vec::from_iter(check_policy(policy));
    if policy.is_some() && options.orphan_dependents.is_some() {
        let detail = "orphanDependents and deletionPropagation cannot be both set";
        let value = json!(policy);
        errors.push(FieldError::invalid("propagationPolicy", &value, detail));
    }
    if errors.is_empty() {
        Ok((options, dry_run))
    } else {
        Err(ApiError::invalid_options("DeleteOptions", &errors))
    }
}

/// Finalizers that keep an object until the garbage collector has handled its dependents.
/// <https://kubernetes.io/docs/concepts/architecture/garbage-collection/#cascading-deletion>
const FOREGROUND: &str = "foregroundDeletion";
const ORPHAN: &str = "orphan";

/// Sets the finalizer for the requested propagation policy and removes the others. Without a policy, the object's own
/// finalizers decide, and otherwise the default of its kind.
fn set_propagation(kind: &Kind, options: &DeleteOptions, object: &mut Value) {
    let requested = match (
        options.propagation_policy.as_deref(),
        options.orphan_dependents,
    ) {
        (Some(policy), _) => Some(policy),
        (None, Some(true)) => Some("Orphan"),
        (None, Some(false)) => Some("Background"),
        (None, None) => None,
    };
    let held: Vec<String> = list(object, "/metadata/finalizers")
        .iter()
        .filter_map(|finalizer| finalizer.as_str().map(str::to_owned))
        .collect();
    let has = |name: &str| held.iter().any(|finalizer| finalizer == name);
    let desired = match requested {
        Some("Foreground") => Some(FOREGROUND),
        Some("Orphan") => Some(ORPHAN),
        Some(_) => None,
        None if has(ORPHAN) => Some(ORPHAN),
        None if has(FOREGROUND) => Some(FOREGROUND),
        None => kind.strategy.orphans_by_default().then_some(ORPHAN),
    };
    let mut finalizers = held.clone();
    finalizers.retain(|finalizer| {
        let ours = finalizer == FOREGROUND || finalizer == ORPHAN;
        !ours || desired == Some(finalizer.as_str())
    });
    if let Some(wanted) = desired
        && !finalizers.iter().any(|finalizer| finalizer == wanted)
    {
        finalizers.push(wanted.to_owned());
    }
    if finalizers != held {
        metadata::metadata_mut(object).insert("finalizers".into(), finalizers.into());
    }
}

fn check_preconditions(
    kind: &Kind,
    name: &str,
    options: &DeleteOptions,
    object: &Value,
) -> ApiResult<()> {
    let Some(preconditions) = &options.preconditions else {
        return Ok(());
    };
    let refuse = |field: &str, requested: &str, found: &str, perhaps: &str| {
        let why = format!(
            "the {field} in the precondition ({requested}) does not match the {field} in record ({found}). The object might have been {perhaps}"
        );
        Err(ApiError::failed_precondition(kind, name, &why))
    };
    let (uid, revision) = (
        text(object, "/metadata/uid"),
        text(object, "/metadata/resourceVersion"),
    );
    match (&preconditions.uid, &preconditions.resource_version) {
        (Some(asked), _) if asked != uid => refuse("UID", asked, uid, "deleted and then recreated"),
        (_, Some(asked)) if asked != revision => {
            refuse("ResourceVersion", asked, revision, "modified")
        }
        _ => Ok(()),
    }
}

/// Marks an object as deleted. A second deletion may shorten the grace period, but not lengthen it.
fn mark_deleted(kind: &Kind, object: &mut Value, requested: Option<i64>, now: Timestamp) {
    let grace = grace(kind, object, requested);
    let deadline = now
        .checked_add(SignedDuration::from_secs(grace))
        .unwrap_or(now);
    let earlier: Option<Timestamp> = text(object, "/metadata/deletionTimestamp").parse().ok();
    let is_sooner = earlier.is_none_or(|earlier| deadline < earlier);
    // Without a new or shorter grace period, the first one stays.
    let shortened = requested.is_some() && is_sooner || grace == 0;
    let metadata = metadata::metadata_mut(object);
    if earlier.is_none() || shortened {
        // A deletion time in the past stays. Otherwise every DELETE would change an object that finalizers keep, and a
        // client that deletes it on each watch event would loop forever.
        if is_sooner {
            metadata.insert(
                "deletionTimestamp".into(),
                metadata::timestamp(deadline).into(),
            );
        }
        metadata.insert("deletionGracePeriodSeconds".into(), grace.into());
        if earlier.is_none()
            && let Some(generation) = metadata.get("generation").and_then(Value::as_i64)
        {
            metadata.insert("generation".into(), generation.saturating_add(1).into());
        }
    }
    if is_core(kind, "namespaces") {
        object.set(["status", "phase"], "Terminating");
    }
}

fn is_core(kind: &Kind, plural: &str) -> bool {
    kind.group.is_empty() && kind.plural == plural
}

/// The grace period in seconds. Pods that have ended or have no node need none.
fn grace(kind: &Kind, object: &Value, requested: Option<i64>) -> i64 {
    let Some(own) = kind.strategy.grace_period_seconds(object) else {
        return 0;
    };
    let unbound = text(object, "/spec/nodeName").is_empty();
    let ended = coracle_object::pod::is_finished(text(object, "/status/phase"));
    if unbound || ended {
        0
    } else {
        requested.unwrap_or(own).max(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kinds;

    fn pods() -> &'static Kind {
        kinds::all()
            .iter()
            .find(|kind| kind.plural == "pods")
            .unwrap()
    }

    #[test]
    fn a_second_deletion_only_shortens() {
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let mut pod = json!({"metadata": {"name": "a"}, "spec": {"nodeName": "n", "terminationGracePeriodSeconds": 30}});
        mark_deleted(pods(), &mut pod, None, now);
        assert_eq!(pod["metadata"]["deletionTimestamp"], "2026-01-01T00:00:30Z");
        assert!(!is_removable(&pod));
        let marked = pod.clone();
        for requested in [None, Some(60)] {
            mark_deleted(pods(), &mut pod, requested, now);
            assert_eq!(pod, marked, "{requested:?}");
        }
        mark_deleted(pods(), &mut pod, Some(5), now);
        assert_eq!(pod["metadata"]["deletionGracePeriodSeconds"], 5);
        mark_deleted(pods(), &mut pod, Some(0), now);
        assert!(is_removable(&pod));
        pod["metadata"]["finalizers"] = json!(["example.com/wait"]);
        assert!(!is_removable(&pod));
        let held = pod.clone();
        mark_deleted(
            pods(),
            &mut pod,
            Some(0),
            "2026-01-01T00:01:00Z".parse().unwrap(),
        );
        assert_eq!(pod, held);
    }

    #[test]
    fn finalizers_follow_the_propagation_policy() {
        for (requested, held, expected) in [
            (
                json!({"propagationPolicy": "Foreground"}),
                json!(["x"]),
                json!(["x", FOREGROUND]),
            ),
            (
                json!({"propagationPolicy": "Orphan"}),
                json!([FOREGROUND]),
                json!([ORPHAN]),
            ),
            (
                json!({"propagationPolicy": "Background"}),
                json!([ORPHAN, "x"]),
                json!(["x"]),
            ),
            (
                json!({"orphanDependents": true}),
                json!(null),
                json!([ORPHAN]),
            ),
            (
                json!({"orphanDependents": false}),
                json!([ORPHAN]),
                json!([]),
            ),
            (json!({}), json!([FOREGROUND]), json!([FOREGROUND])),
            (json!({}), json!(null), json!(null)),
        ] {
            let options: DeleteOptions = serde_json::from_value(requested.clone()).unwrap();
            let mut object = json!({"metadata": {"finalizers": held}});
            set_propagation(pods(), &options, &mut object);
            assert_eq!(object["metadata"]["finalizers"], expected, "{requested}");
        }
    }

    #[test]
    fn pods_without_a_node_or_work_need_no_grace() {
        for (pod, expected) in [
            (json!({"spec": {"terminationGracePeriodSeconds": 30}}), 0),
            (
                json!({"spec": {"nodeName": "n", "terminationGracePeriodSeconds": 30}, "status": {"phase": "Failed"}}),
                0,
            ),
            (
                json!({"spec": {"nodeName": "n", "terminationGracePeriodSeconds": 30}, "status": {"phase": "Running"}}),
                30,
            ),
        ] {
            assert_eq!(grace(pods(), &pod, None), expected, "{pod}");
        }
    }
}
