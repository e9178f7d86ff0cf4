//! Applies a request's objects one after the other. A real run stops at the first failure; a dry run checks them all.

use super::manifests::Manifest;
use super::prerequisites::{self, Pending};
use super::report::{Entry, Outcome};
use super::{Options, changes, problems};
use coracle_client::{Client, ClientError};
use coracle_kubectl::connect::Session;
use coracle_kubectl::discovery::{Discovery, Resource};
use coracle_kubectl::manifest_objects::document_namespace;
use coracle_kubectl::object_ref::ObjectRef;
use coracle_kubectl::verbs::apply::Target;
use coracle_kubectl::verbs::write_args::{DryRun, Validate, WriteArgs};
use coracle_manifests::manifest::ObjectId;
use coracle_manifests::objects::Objects;
use coracle_object::json_fields::{FieldsMut, text};
use serde_json::{Value, json};
use std::time::{Duration, Instant};

const FIELD_MANAGER: &str = "coracle-console";
/// No further object is begun after this. Slow webhooks could hold a request for hours.
const RUN_TIMEOUT: Duration = Duration::from_mins(5);

pub struct Applier<'a> {
    session: Session,
    write: WriteArgs,
    kinds: Objects<'a>,
    /// All kinds, once an unknown one has needed an explanation.
    discovery: Option<Discovery>,
    pending: Pending,
    /// The created namespaces that the text has no manifest for.
    namespaces: Vec<Entry>,
    deadline: Instant,
}

impl<'a> Applier<'a> {
    pub fn new(client: &'a Client, options: Options) -> Applier<'a> {
        let dry_run = if options.is_dry_run {
            DryRun::Server
        } else {
            DryRun::None
        };
        Applier {
            session: Session {
                client: client.clone(),
                namespace: options.namespace,
                namespace_explicit: false,
                certificate_authority: None,
            },
            write: WriteArgs {
                dry_run,
                field_manager: Some(FIELD_MANAGER.to_owned()),
                ..WriteArgs::default()
            },
            kinds: Objects::without_origin(client),
            discovery: None,
            pending: Pending::default(),
            namespaces: Vec::new(),
            deadline: Instant::now() + RUN_TIMEOUT,
        }
    }

    fn is_dry_run(&self) -> bool {
        self.write.dry_run == DryRun::Server
    }

    pub async fn apply_all(mut self, manifests: Vec<Manifest>) -> Vec<Entry> {
        let mut queue: Vec<(usize, Manifest)> = manifests.into_iter().enumerate().collect();
        queue.sort_by_key(|(_, manifest)| prerequisites::rank(manifest.document.kind()));

        let mut entries = Vec::new();
        let mut has_stopped = false;
        for (position, mut manifest) in queue {
            let outcome = match self.locate(&mut manifest).await {
                _ if has_stopped => Outcome::NotApplied,
                Ok(reference) => self.apply(&manifest, &reference).await,
                Err(outcome) => outcome,
            };
            has_stopped |= outcome.is_failure() && !self.is_dry_run();

            let object = Some(ObjectId::of(&manifest.document.object));
            entries.push((position, Entry { object, outcome }));
            // Requests within the process may never wait.
            tokio::task::yield_now().await;
        }

        entries.sort_by_key(|(position, _)| *position);
        let entries = entries.into_iter().map(|(_, entry)| entry);
        self.namespaces.into_iter().chain(entries).collect()
    }

    /// Finds the object's resource and sets its namespace. The error is the outcome of an object that cannot be sent.
    async fn locate(&mut self, manifest: &mut Manifest) -> Result<ObjectRef, Outcome> {
        if Instant::now() > self.deadline {
            let minutes = RUN_TIMEOUT.as_secs() / 60;
            let message = format!("the objects before it took more than {minutes} minutes");
            return Err(manifest.problem("", &message).into());
        }
        problems::check_identity(manifest)?;

        let served = self.served_resource(manifest).await;
        let served = served.map_err(|error| failed(manifest, &error))?;
        if let Some(resource) = served {
            self.set_namespace(manifest, &resource)?;
            return Ok(ObjectRef::of(&resource, &manifest.document.object));
        }

        let defined = self.pending.definition_of(&manifest.document.object);
        if let Some((definition, resource)) = defined {
            self.set_namespace(manifest, resource)?;
            let needs = definition.clone();
            return Err(Outcome::Unchecked { needs });
        }

        let discovery = match self.discovery.take() {
            Some(discovery) => Ok(discovery),
            None => Discovery::load(&self.session.client).await,
        };
        let discovery = discovery.map_err(|error| failed(manifest, &error.into()))?;
        Err(problems::of_unserved_kind(manifest, self.discovery.insert(discovery)).into())
    }

    async fn served_resource(&mut self, manifest: &Manifest) -> anyhow::Result<Option<Resource>> {
        let (api_version, kind) = (manifest.document.api_version(), manifest.document.kind());
        let Some(found) = self.kinds.resource(api_version, kind).await? else {
            return Ok(None);
        };

        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Ok(Some(Resource {
            group: group.to_owned(),
            version: version.to_owned(),
            ..serde_json::from_value(found)?
        }))
    }

    fn set_namespace(&self, manifest: &mut Manifest, resource: &Resource) -> Result<(), Outcome> {
        let namespace = document_namespace(&self.session, &manifest.document);
        let namespace = namespace.map_err(|error| failed(manifest, &error))?;

        let metadata = manifest.document.object.field_mut("metadata");
        if resource.namespaced {
            metadata.set("namespace", namespace);
        } else if let Value::Object(fields) = metadata {
            fields.shift_remove("namespace");
        }
        Ok(())
    }

    async fn apply(&mut self, manifest: &Manifest, reference: &ObjectRef) -> Outcome {
        let object = &manifest.document.object;
        let error = match self.write_with_namespace(reference, object).await {
            Ok(outcome) => return outcome,
            Err(error) => error,
        };

        let answer = error.downcast_ref::<ClientError>();
        if let Some(needs) = answer.and_then(|answer| self.pending.excuse(object, answer)) {
            let needs = needs.clone();
            self.pending.add(object, true);
            return Outcome::Unchecked { needs };
        }

        let is_inconclusive =
            |answer: &ClientError| answer.is_transient() && answer.code() != Some(429);
        if !self.is_dry_run() && answer.is_some_and(is_inconclusive) {
            let problems = problems::of_error(manifest, &error);
            return Outcome::Unknown { problems };
        }
        failed(manifest, &error)
    }

    /// Creates the object's namespace if the API misses it. Asking first would need the right to read namespaces.
    async fn write_with_namespace(
        &mut self,
        reference: &ObjectRef,
        object: &Value,
    ) -> anyhow::Result<Outcome> {
        let result = self.write(reference, object).await;

        let name = text(object, "/metadata/namespace");
        let is_pending = self.pending.created("Namespace", "", name).is_some();
        let refusal = result.as_ref().err().and_then(|error| error.downcast_ref());
        let Some(refusal) = refusal.filter(|_| !is_pending) else {
            return result;
        };
        if !prerequisites::lacks_namespace(&self.session.client, object, refusal).await {
            return result;
        }

        self.create_namespace(name).await?;
        self.write(reference, object).await
    }

    async fn create_namespace(&mut self, name: &str) -> anyhow::Result<()> {
        let resource = Resource {
            version: "v1".to_owned(),
            plural: "namespaces".to_owned(),
            kind: "Namespace".to_owned(),
            ..Resource::default()
        };
        let object = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});

        // Its causes are about no field of the text, so only its message is kept.
        let outcome = self
            .write(&ObjectRef::of(&resource, &object), &object)
            .await;
        let outcome = outcome.map_err(|error| {
            anyhow::anyhow!("cannot create the missing namespace {name}: {error:#}")
        })?;

        let object = Some(ObjectId::of(&object));
        self.namespaces.push(Entry { object, outcome });
        Ok(())
    }

    async fn write(&mut self, reference: &ObjectRef, object: &Value) -> anyhow::Result<Outcome> {
        let target = Target {
            session: &self.session,
            reference,
            write: &self.write,
            validate: Validate::Strict,
        };
        let result = Box::pin(target.apply_any_size(object)).await?;

        let is_new = result.before.is_null();
        let outcome = if is_new {
            Outcome::Created
        } else {
            changes::compare(result.before, result.after, object)
        };

        match outcome {
            Outcome::Unchanged => {}
            _ if self.is_dry_run() => self.pending.add(object, is_new),
            _ => prerequisites::await_ready(&self.session.client, reference).await,
        }
        Ok(outcome)
    }
}

fn failed(manifest: &Manifest, error: &anyhow::Error) -> Outcome {
    Outcome::Failed {
        problems: problems::of_error(manifest, error),
    }
}
