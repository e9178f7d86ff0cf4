//! Handles DELETE on an object or a collection: at once, after a grace period, or after its finalizers.
//! <https://kubernetes.io/docs/concepts/overview/working-with-objects/finalizers/>

mod marking;
mod options;

pub(crate) use self::marking::last_state;
pub(crate) use self::options::read_options;

use self::marking::{is_in_grace_period, mark_deleted, set_propagation};
use self::options::{check_preconditions, parse_options};
use super::create::ATTEMPTS_MAX;
use super::update::is_removable;
use crate::Api;
use crate::kinds::{Kind, is_system_priority_class, qualified, success};
use crate::server::admission::AdmissionRequest;
use crate::server::allocation::{cluster_ip, node_port};
use crate::server::custom_kinds;
use crate::server::encoding::encode;
use crate::server::objects::lease_cache::{LeaseWrite, client_revision};
use crate::server::request::call::Call;
use crate::status::{ApiError, ApiResult, json_response};
use axum::body::Body;
use bytes::Bytes;
use coracle_admission::Operation;
use coracle_object::json_fields::text;
use coracle_store::{Expect, Key, ListOptions, Op, Revision, Stored, Txn, TxnOutcome};
use futures::future::try_join_all;
use http::Response;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::DeleteOptions;
use serde_json::{Value, json};
use std::borrow::Cow;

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
        call.form()?;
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
            DeleteOutcome::Removed { json, .. } => {
                let json = last_state(call.kind, &json).unwrap_or(json);
                self.object_response(call, 200, json).await
            }
            DeleteOutcome::Terminating(json) => {
                // Upstream answers 202 only for this deprecated option.
                let cascades = options.orphan_dependents == Some(false);
                let code = if cascades { 202 } else { 200 };
                self.object_response(call, code, json).await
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
        let selection = self.page(call, super::selection::Need::Objects).await?;
        for together in selection.page.items.chunks(CONCURRENT_DELETIONS) {
            let deletions = together
                .iter()
                .map(|item| self.delete_listed(call.kind, item, &deletion));
            try_join_all(deletions).await?;
        }
        self.answer_list(call, selection)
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
                crate::server::sites::check_deletion(kind, &before)?;
            }
            check_preconditions(kind, name, options, &before)?;
            let mut object = before.clone();
            // The objects of a deleted definition were judged with it, and a refusal now would hold it up for ever.
            if deletion.admission.is_some() {
                self.hold_ingress_class(kind, &mut object)?;
            }
            let mut ops = also(&mut object)?;
            if custom_kinds::is_definition(kind) {
                self.check_definition_deletion(kind, &before).await?;
                custom_kinds::mark_deleted(&mut object, coracle_object::clock::now());
            } else {
                mark_deleted(
                    kind,
                    &mut object,
                    options.grace_period_seconds,
                    coracle_object::clock::now(),
                );
                // A repeated deletion that does not shorten the grace period changes nothing.
                if !is_in_grace_period(&before) || object != before {
                    set_propagation(kind, options, &mut object);
                }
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
                    DeleteOutcome::Terminating(encode::as_stored(&object))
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
            let lease_write = self.inner.lease_cache.begin_write(kind, &old);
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
        let lease_write = self.inner.lease_cache.begin_write(kind, old);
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
    request.options = Some(value).into();
    request.dry_run = dry_run;
    request
}

fn is_core(kind: &Kind, plural: &str) -> bool {
    kind.group.is_empty() && kind.plural == plural
}
