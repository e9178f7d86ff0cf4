//! Carries out a plan, forwards and backwards. Every step can be repeated.

use super::error::SiteError;
use super::judge::Observation;
use super::network_policies::{self, Direction, Transition, is_policy};
use super::observe::{has_ready_pod, pods_of};
use super::overlap::{FIRST_STAGE, Overlap, Switch};
use super::plan::{Plan, is_from_release, is_same, must_be_replaced};
use super::store::{Stored, collection, delete};
use super::{adoption, node_ports, removal, versions};
use coracle_channel::pod_specs::{is_job, name_of, spec_checksum, template};
use coracle_channel::site_objects::{get, send};
use coracle_client::{Client, ClientError, PatchType, object_path};
use coracle_manifests::guard_handover::{GuardHandover, is_own_entry, lost_guards};
use coracle_manifests::manifest::{ObjectId, RELEASE};
use coracle_manifests::objects::{FIELD_MANAGER, ObjectError, Objects};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, present, text};
use http::Method;
use serde_json::{Value, json};
use std::collections::BTreeMap;

const TIME_TO_LIVE: &str = "ttlSecondsAfterFinished";
/// Some changes of these cannot be reverted by an update.
const RECREATED_KINDS: [&str; 4] = ["ConfigMap", "Pod", "Secret", "Service"];

pub struct Changes<'a> {
    client: &'a Client,
    plan: &'a Plan,
    api: Objects<'a>,
    /// The objects that the last round of the rollback has left because they wait for another one.
    waiting: Vec<ObjectId>,
}

impl<'a> Changes<'a> {
    pub fn new(client: &'a Client, plan: &'a Plan) -> Changes<'a> {
        Changes {
            client,
            plan,
            api: Objects::new(client, RELEASE),
            waiting: Vec::new(),
        }
    }

    /// Makes sure that no pod loses its NetworkPolicy when `removed` is deleted and the release applied.
    pub async fn hand_over_policies(
        &mut self,
        removed: &[ObjectId],
    ) -> Result<Option<ObjectError>, ClientError> {
        let transition = Transition {
            plan: self.plan,
            direction: Direction::Trial,
            deleted: removed,
        };
        transition.protect_outgoing_pods(self.client).await?;

        for policy in network_policies::replacements(&self.plan.objects, removed) {
            if let Err(error) = self.apply_one(policy.clone()).await {
                return Ok(Some(error));
            }
        }
        Ok(None)
    }

    /// The same before a rollback.
    pub async fn hand_back_policies(&mut self) -> Result<(), ClientError> {
        let plan = self.plan;
        let transition = Transition {
            plan,
            direction: Direction::Rollback,
            deleted: &plan.created,
        };
        transition.protect_outgoing_pods(self.client).await?;

        for policy in plan.saved.iter().filter(|object| is_policy(object)) {
            self.restore(&ObjectId::of(policy), policy.clone()).await?;
        }
        Ok(())
    }

    /// Returns an error of an object unless all is done. A final one stops it.
    pub async fn apply(
        &mut self,
        stored: &Stored,
        overlap: &Overlap<'_>,
    ) -> Result<Option<ObjectError>, SiteError> {
        stored.confirm().await?;
        let left = removal::at_once(&mut self.api, &overlap.removed(self.plan)).await;
        node_ports::vacate(self.client, &self.plan.objects).await?;

        // No pod starts before its policy exists.
        let mut objects: Vec<&Value> = self.plan.objects.iter().collect();
        objects.retain(|object| !overlap.postpones(object));
        objects.sort_by_key(|object| (text(object, "/kind") != "Namespace", !is_policy(object)));

        let is_adopted = |live: &Value| self.takes_all_fields(&ObjectId::of(live), live);
        let mut guards = self.plan_guards(&objects, &left, is_adopted).await;
        let mut first_error = None;
        for object in &objects {
            stored.confirm().await?;
            let result = match guards.first_write(&overlap.marked(self.plan, object)) {
                Ok(first) => self.apply_one(first).await,
                Err(error) => Err(error),
            };
            guards.record_write(object, result.as_ref().err());
            match result {
                Err(error) if error.is_final && left.is_empty() => return Ok(Some(error)),
                Err(error) => {
                    first_error = first_error.or(Some(ObjectError {
                        is_final: false,
                        ..error
                    }));
                }
                Ok(()) => {}
            }
        }

        let mut first_error = first_error.or(left.into_iter().next().map(|(_, error)| error));
        objects.retain(|object| guards.is_partial(object));
        for object in objects {
            stored.confirm().await?;
            let result = match guards.check_last_write(object) {
                Ok(()) => self.apply_one(object.clone()).await,
                Err(error) => Err(error),
            };
            guards.record_write(object, result.as_ref().err());
            first_error = first_error.or(result.err());
        }
        Ok(first_error)
    }

    /// `left` has the objects that could not be deleted.
    async fn plan_guards(
        &self,
        objects: &[&Value],
        left: &[(ObjectId, ObjectError)],
        is_replaced: impl Fn(&Value) -> bool,
    ) -> GuardHandover {
        let ids: Vec<ObjectId> = left.iter().map(|(id, _)| id.clone()).collect();
        let mut guards =
            Box::pin(GuardHandover::plan(self.client, objects, &ids, is_replaced)).await;
        for (id, error) in left {
            guards.record_removal(id, Some(error));
        }
        guards
    }

    /// Carries out the switches whose backends are ready, and takes them off the list.
    pub async fn switch(
        &mut self,
        switches: &mut Vec<Switch<'_>>,
    ) -> Result<Option<ObjectError>, ClientError> {
        let mut index = 0;
        while let Some(switch) = switches.get(index) {
            let mut is_ready = true;
            for service in &switch.backends {
                is_ready &= has_ready_pod(self.client, service).await?;
            }
            if !is_ready {
                index += 1;
                continue;
            }

            if let Some((_, error)) = removal::at_once(&mut self.api, &switch.replaces)
                .await
                .pop()
            {
                return Ok(Some(error));
            }
            if let Err(error) = self.apply_one(switch.object.clone()).await {
                return Ok(Some(error));
            }
            switches.remove(index);
        }
        Ok(None)
    }

    async fn apply_one(&mut self, mut object: Value) -> Result<(), ObjectError> {
        let id = ObjectId::of(&object);
        let failed = |error: ClientError| ObjectError::new(&id, &error);
        if spec_checksum(&object).is_some()
            && let Some(path) = self.api.path(&id).await.map_err(failed)?
            && get(self.client, &path)
                .await
                .map_err(failed)?
                .is_some_and(|live| must_be_replaced(&live, &object))
        {
            delete(self.client, &path).await.map_err(failed)?;
            if get(self.client, &path).await.map_err(failed)?.is_some() {
                return Err(ObjectError::waiting(&id, "is being replaced"));
            }
        }

        self.adopt(&id).await.map_err(failed)?;

        // A Job stays until the verdict, so that its result is seen and a restart does not create it again.
        if is_job(&id)
            && let Some(spec) = object.field_mut("spec").as_object_mut()
        {
            spec.remove(TIME_TO_LIVE);
        }

        let result = self.api.apply(object.clone()).await;
        if result
            .as_ref()
            .is_err_and(|error| adoption::may_be_merge_error(&id, error))
            && let Some(path) = self.api.path(&id).await.map_err(failed)?
        {
            adoption::replace_spec(self.client, &path, &object, false)
                .await
                .map_err(failed)?;
            self.adopt(&id).await.map_err(failed)?;
            return self.api.apply(object).await;
        }
        result
    }

    /// Whether the release takes over the fields of other managers before it applies the object.
    fn takes_all_fields(&self, id: &ObjectId, live: &Value) -> bool {
        let is_adopted = self.plan.adopted.iter().any(|other| other.is_same(id));
        adoption::KINDS.contains(&id.kind.as_str())
            && (is_adopted && !is_from_release(live) || adoption::was_replaced(live))
    }

    async fn adopt(&mut self, id: &ObjectId) -> Result<(), ClientError> {
        let with_owners = self.client.clone().with_managed_fields();
        if adoption::KINDS.contains(&id.kind.as_str())
            && let Some(path) = self.api.path(id).await?
            && let Some(live) = get(&with_owners, &path).await?
            && self.takes_all_fields(id, &live)
        {
            self.patch(&path, &adoption::patch(&live)).await?;
        }

        if id.kind == "Secret"
            && let Some(path) = self.api.path(id).await?
            && let Some(live) = get(&with_owners, &path).await?
            && let Some(patch) = crate::migration::secret_patch(&live)
        {
            self.patch(&path, &patch).await?;
        }
        Ok(())
    }

    /// The pod templates that differ from those before the trial. Those of Pods and Jobs are left out.
    pub async fn new_templates(&mut self) -> Result<BTreeMap<ObjectId, Value>, ClientError> {
        let mut found = BTreeMap::new();
        for object in &self.plan.objects {
            if template(object).is_none() || spec_checksum(object).is_some() {
                continue;
            }

            let id = ObjectId::of(object);
            let saved = self
                .plan
                .saved
                .iter()
                .find(|saved| name_of(&ObjectId::of(saved)) == name_of(&id));
            if (saved.is_some() || self.plan.created.contains(&id))
                && let Some(live) = self.api.get(&id).await?
                && let Some(new) = template(&live)
                && saved.and_then(template) != Some(new)
            {
                found.insert(id, new.clone());
            }
        }
        Ok(found)
    }

    /// Names the finalizer of an object in `saved`, if finalizers hold all that do not wait for another one.
    pub async fn held_by_finalizers(
        &mut self,
        saved: &[Value],
    ) -> Result<Option<ObjectError>, ClientError> {
        let mut held = None;
        let ids = saved.iter().map(ObjectId::of);
        for id in ids.filter(|id| !self.waiting.contains(id)) {
            let Some(cause) = self
                .api
                .get(&id)
                .await?
                .as_ref()
                .and_then(removal::finalizers)
            else {
                return Ok(None);
            };
            held = Some(ObjectError::waiting(&id, &cause));
        }
        Ok(held)
    }

    /// The checksums of the Jobs that have completed.
    pub async fn finished_jobs(&mut self) -> Result<Vec<String>, ClientError> {
        let mut finished = Vec::new();
        for id in &self.plan.listed {
            if is_job(id)
                && let Some(job) = self.api.get(id).await?
                && has_condition(&job, "Complete")
            {
                finished.extend(spec_checksum(&job).map(str::to_owned));
            }
        }
        Ok(finished)
    }

    /// Gives the Jobs their time to live.
    pub async fn keep(&mut self) -> Result<(), ClientError> {
        for object in &self.plan.objects {
            let id = ObjectId::of(object);
            let seconds = object.field(["spec", TIME_TO_LIVE]);
            if is_job(&id)
                && !seconds.is_null()
                && let Some(path) = self.api.path(&id).await?
            {
                self.patch(&path, &json!({"spec": {TIME_TO_LIVE: seconds}}))
                    .await?;
            }
        }
        Ok(())
    }

    async fn patch(&self, path: &str, patch: &Value) -> Result<(), ClientError> {
        match self
            .client
            .send_value(
                Method::PATCH,
                path,
                Some((PatchType::Merge.content_type(), patch)),
            )
            .await
        {
            Err(error) if !error.is_not_found() => Err(error),
            _ => Ok(()),
        }
    }

    /// Deletes what the trial has created, and restores `saved`. Leaves there what has failed, and returns the errors.
    pub async fn undo(
        &mut self,
        stored: &Stored,
        saved: &mut Vec<Value>,
    ) -> Result<Vec<ObjectError>, SiteError> {
        stored.confirm().await?;
        let left = removal::at_once(&mut self.api, &self.plan.created).await;

        // A Service that still lacks its port reports that below.
        if let Err(error) = node_ports::vacate(self.client, saved).await {
            tracing::warn!("cannot free node ports for the rollback: {error}");
        }

        let objects: Vec<&Value> = saved.iter().collect();
        let mut guards = self.plan_guards(&objects, &left, |_| true).await;
        let mut errors = Vec::new();
        let mut partial = Vec::new();
        self.waiting.clear();
        for object in std::mem::take(saved) {
            stored.confirm().await?;
            let first = guards.first_write(&object);
            let first = first.map(|first| owning_kept_guards(first, &object));
            if let Err(error) = self.restore_in_turn(&mut guards, &object, first).await {
                errors.push(error);
                saved.push(object);
            } else if guards.is_partial(&object) {
                partial.push(object.clone());
                saved.push(object);
            }
        }

        for object in partial {
            stored.confirm().await?;
            let last = guards.check_last_write(&object).map(|()| object.clone());
            match self.restore_in_turn(&mut guards, &object, last).await {
                Ok(()) => saved.retain(|other| *other != object),
                Err(error) => errors.push(error),
            }
        }
        errors.extend(left.into_iter().map(|(_, error)| error));
        Ok(errors)
    }

    /// `write` is the form in which `object` is restored now, or what it waits for.
    async fn restore_in_turn(
        &mut self,
        guards: &mut GuardHandover,
        object: &Value,
        write: Result<Value, ObjectError>,
    ) -> Result<(), ObjectError> {
        let result = match write {
            Ok(form) => self.restore_fully(form).await,
            Err(error) => {
                self.waiting.push(ObjectId::of(object));
                Err(error)
            }
        };
        guards.record_write(object, result.as_ref().err());
        result
    }

    /// Like [`Self::restore`], but an object that has to wait is an error.
    async fn restore_fully(&mut self, saved: Value) -> Result<(), ObjectError> {
        let id = ObjectId::of(&saved);
        match self.restore(&id, saved).await {
            Ok(true) => Ok(()),
            Ok(false) => Err(ObjectError::waiting(&id, "cannot be created yet")),
            Err(error) => Err(ObjectError::new(&id, &error)),
        }
    }

    /// Returns whether the object is as it was.
    async fn restore(&mut self, id: &ObjectId, mut saved: Value) -> Result<bool, ClientError> {
        let Some(path) = self.api.path(id).await? else {
            return Ok(false);
        };
        let owners =
            json!({"metadata": {"managedFields": saved.field(["metadata", "managedFields"])}});

        match get(self.client, &path).await? {
            None => drop(send(self.client, Method::POST, collection(&path), &saved).await?),
            Some(live) if present(&live, "/metadata/deletionTimestamp") => return Ok(false),
            Some(live) if is_same(&live, &saved) => {}
            Some(live) if spec_checksum(&saved).is_some() && must_be_replaced(&live, &saved) => {
                return delete(self.client, &path).await.map(|()| false);
            }
            Some(live) => {
                versions::keep_stored(&mut saved, &live);
                saved.set(
                    ["metadata", "resourceVersion"],
                    text(&live, "/metadata/resourceVersion"),
                );
                match send(
                    self.client,
                    Method::PUT,
                    &format!("{path}?fieldManager={FIELD_MANAGER}"),
                    &saved,
                )
                .await
                {
                    Err(error)
                        if error.code() == Some(422)
                            && RECREATED_KINDS.contains(&id.kind.as_str()) =>
                    {
                        return delete(self.client, &path).await.map(|()| false);
                    }
                    result => drop(result?),
                }
            }
        }

        // The update has taken over the fields that it changed. A later apply could not remove them.
        self.patch(&path, &owners).await.map(|()| true)
    }

    /// Stops a pod of the first stage wherever the site has no room for its replacement beside it.
    pub async fn make_room(&self, seen: &Observation) -> Result<(), ClientError> {
        for object in &self.plan.objects {
            let name = name_of(&ObjectId::of(object));
            if name.kind != "Deployment"
                || !seen
                    .workloads
                    .get(&name)
                    .is_some_and(|pods| pods.lacks_room)
            {
                continue;
            }

            let mut pods = pods_of(self.client, &name.kind, object).await?;
            pods.retain(|pod| {
                pod.field(["metadata", "annotations", FIRST_STAGE])
                    .is_string()
                    && text(pod, "/status/phase") == "Running"
            });
            if !pods
                .iter()
                .any(|pod| present(pod, "/metadata/deletionTimestamp"))
                && let Some(pod) = pods.first()
            {
                // The ReplicaSet would replace a deleted pod, and might take the room again.
                let owner = text(pod, "/metadata/ownerReferences/0/name");
                let path = object_path(
                    "apps",
                    "v1",
                    "replicasets",
                    Some(&name.namespace),
                    Some(owner),
                    None,
                );
                self.patch(&path, &json!({"spec": {"replicas": pods.len() - 1}}))
                    .await?;
            }
        }
        Ok(())
    }

    /// A StatefulSet waits for ever for a pod of a broken revision, also after its template was mended.
    pub async fn replace_stuck_pods(&mut self) -> Result<(), ClientError> {
        for saved in &self.plan.saved {
            let id = ObjectId::of(saved);
            if id.kind == "StatefulSet"
                && let Some(set) = self.api.get(&id).await?
            {
                let path = object_path("", "v1", "pods", Some(&id.namespace), None, None);
                let pods = self
                    .client
                    .send_value(
                        Method::GET,
                        &format!("{path}?labelSelector=controller-revision-hash"),
                        None,
                    )
                    .await?;
                for pod in list(&pods, "/items") {
                    if is_stuck(pod, &set) {
                        delete(
                            self.client,
                            &format!("{path}/{}", text(pod, "/metadata/name")),
                        )
                        .await?;
                    }
                }
            }
        }
        Ok(())
    }
}

/// Adds the guards that `first` keeps from the trial to the release's fields. If the rollback ends early, the next apply
/// can then remove them.
fn owning_kept_guards(mut first: Value, saved: &Value) -> Value {
    let kept = lost_guards(&first, saved);
    if kept.is_empty() {
        return first;
    }

    let mut entries = list(saved, "/metadata/managedFields").to_vec();
    let own = entries.extract_if(.., |entry| is_own_entry(entry)).next();
    let mut own = own.unwrap_or_else(|| adoption::own_entry(saved, &json!({})));
    for key in kept {
        let field = format!("f:{key}");
        let path = ["fieldsV1", "f:metadata", "f:annotations", field.as_str()];
        own.set(path, json!({}));
    }
    entries.push(own);
    first.set(["metadata", "managedFields"], entries);
    first
}

fn is_stuck(pod: &Value, set: &Value) -> bool {
    // A broken revision becomes the current one if its pods were ready for a moment.
    let keeps_old_pods = integer(set, "/spec/updateStrategy/rollingUpdate/partition") > 0
        || text(set, "/spec/updateStrategy/type") == "OnDelete";
    let revision = text(pod, "/metadata/labels/controller-revision-hash");
    let is_wanted = revision == text(set, "/status/updateRevision")
        || keeps_old_pods && revision == text(set, "/status/currentRevision");

    integer(set, "/status/observedGeneration") >= integer(set, "/metadata/generation")
        && text(pod, "/metadata/ownerReferences/0/uid") == text(set, "/metadata/uid")
        && !has_condition(pod, "Ready")
        && !is_wanted
}
