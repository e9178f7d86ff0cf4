//! The leader's restore of a whole cluster (`coracle_records::cluster_restore`): its lost nodes, its imported images, and then its claims.
//!
//! The leader goes through the parts in rounds. Each step can be repeated, and only the ConfigMap remembers what has ended, so any
//! leader can go on at any point.

mod claims;
mod failure;
mod nodes;

use crate::objects::{CLAIM, CONFIG_MAP, Objects, annotation};
use crate::operations::Operations;
use crate::schedule::cluster_access;
use crate::verdict::INSPECTIONS_MAX;
use anyhow::Context;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, object_path};
use coracle_diagnosis::gather::{fetch, items};
use coracle_host::back_off::exponential;
use coracle_object::json_fields::{Fields, text};
use coracle_records::cluster_backup::NAMESPACE;
use coracle_records::cluster_restore::{
    AGAIN, KeepReason, NAME, PROGRESS, Part, Progress, REQUEST, Request, State, Subject,
};
use coracle_records::replacement::NEW_VOLUME_FOR;
use coracle_repository::restore_images;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

const PAUSE_FIRST: Duration = Duration::from_secs(5);
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// restic's image may be an imported one. After these rounds, the claims no longer wait for the images.
const ROUNDS_FOR_IMAGES: u32 = 4;
/// How often the leader looks whether a person has mended a failed part.
const MEND_POLL: Duration = Duration::from_secs(15);

/// What the restore needs of the server that it runs on.
pub trait Server: Send + Sync {
    fn name(&self) -> &str;
    /// Whether the node has a connection to this server.
    fn is_connected(&self, node: &str) -> bool;
    /// As `coracle node remove --destroy-volumes` does. It has the Node object.
    fn remove<'a>(&'a self, node: &'a Value) -> BoxFuture<'a, Result<(), anyhow::Error>>;
}

/// Carries out each request until this is dropped. `client` has all rights.
pub async fn run(client: Client, server: Arc<dyn Server>) {
    let scope = Scope::named_in(NAMESPACE, NAME);
    let mut events = informer::<ConfigMap>(&client, scope);
    let objects = Objects {
        client: &client,
        namespace: NAMESPACE,
        notify: &|sentence| tracing::info!("{sentence}"),
    };

    let mut current = None;
    loop {
        let Some(config_map) = current else {
            current = next_version(&mut events).await;
            continue;
        };

        let restore = Restore {
            objects,
            server: &*server,
            uid: text(&config_map, "/metadata/uid"),
            progress: Mutex::default(),
        };
        let work = async {
            Box::pin(restore.persist()).await;
            std::future::pending().await
        };
        current = tokio::select! {
            next = next_order(&mut events, &config_map) => next,
            never = work => never,
        };
        if current.is_none() {
            restore.cancel().await;
        }
    }
}

/// `None`: there is no request now.
async fn next_version(events: &mut BoxStream<'static, Event<ConfigMap>>) -> Option<Value> {
    let config_map = match events.next().await {
        Some(Event::Restarted(mut all)) => all.pop(),
        Some(Event::Applied(config_map)) => Some(config_map),
        Some(Event::Deleted(_)) => None,
        None => std::future::pending().await,
    };
    config_map.map(|config_map| json!(config_map))
}

/// Waits for a change that is a person's.
async fn next_order(
    events: &mut BoxStream<'static, Event<ConfigMap>>,
    known: &Value,
) -> Option<Value> {
    loop {
        let new = next_version(events).await?;
        let is_same = [["metadata", "uid"], ["data", REQUEST]]
            .into_iter()
            .all(|path| new.field(path) == known.field(path));
        if !is_same || new.field(["data", AGAIN]).is_string() {
            return Some(new);
        }
    }
}

struct Restore<'a> {
    /// Those of `kube-system`.
    objects: Objects<'a>,
    server: &'a dyn Server,
    uid: &'a str,
    /// The lock also keeps the writes in order.
    progress: Mutex<Progress>,
}

impl Restore<'_> {
    /// Goes on after errors of the API. `coracle status` reports a request that cannot be read.
    async fn persist(&self) {
        let mut failures = 0_u32;
        while let Err(error) = self.carry_through().await {
            tracing::warn!("the cluster's restore is interrupted, and will go on: {error:#}");
            tokio::time::sleep(exponential(PAUSE_FIRST, failures, PAUSE_MAX)).await;
            failures = failures.saturating_add(1);
        }
    }

    async fn carry_through(&self) -> Result<(), anyhow::Error> {
        let config_map = self.objects.get(CONFIG_MAP, NAME).await?;
        let mut progress = Progress::of(&config_map).context("cannot read its progress")?;
        let is_new = progress.parts.is_empty();
        if is_new {
            let request = serde_json::from_str(text(config_map.field(["data", REQUEST]), ""));
            progress.parts = self
                .list_parts(request.context("cannot read its request")?)
                .await?;
        }
        if is_new || config_map.field(["data", AGAIN]).is_string() {
            self.write(json!({PROGRESS: json!(progress).to_string(), AGAIN: null}))
                .await?;
        }
        *self.progress.lock().await = progress;

        while !self.progress.lock().await.has_ended() {
            self.round().await?;

            let progress = self.update(|progress| progress.rounds += 1).await?;
            if !progress.has_ended() {
                tokio::time::sleep(exponential(PAUSE_FIRST, progress.rounds - 1, PAUSE_MAX)).await;
            }
        }
        self.await_mending().await
    }

    async fn list_parts(&self, request: Request) -> Result<Vec<Part>, anyhow::Error> {
        let path = object_path("", "v1", CLAIM.1, None, None, None);
        let claims = items(fetch(self.objects.client, &path, &[]).await?);
        let claims = claims
            .iter()
            .filter(|claim| annotation(claim, NEW_VOLUME_FOR).is_none());

        let others = request
            .lost_nodes
            .into_iter()
            .filter(|name| name != self.server.name());
        let mut subjects: Vec<Subject> = others.map(Subject::Node).collect();
        subjects.push(Subject::Images);
        subjects.extend(claims.map(|claim| Subject::Claim {
            namespace: text(claim, "/metadata/namespace").to_owned(),
            name: text(claim, "/metadata/name").to_owned(),
            volume: text(claim, "/spec/volumeName").to_owned(),
        }));

        let waiting = |subject| Part {
            subject,
            state: State::Waiting,
        };
        Ok(subjects.into_iter().map(waiting).collect())
    }

    async fn round(&self) -> Result<(), anyhow::Error> {
        // The lost nodes go first, so that no image and no Job is sent to them.
        self.attempt_all(|subject| matches!(subject, Subject::Node(_)), usize::MAX)
            .await?;
        nodes::await_ready(self.objects, self.server.name()).await?;
        self.attempt_all(|subject| *subject == Subject::Images, 1)
            .await?;

        let progress = self.progress.lock().await.clone();
        let is_left = |part: &Part| part.subject == Subject::Images && !part.state.is_final();
        if progress.parts.iter().any(is_left) && progress.rounds < ROUNDS_FOR_IMAGES {
            return Ok(());
        }
        self.attempt_all(
            |subject| matches!(subject, Subject::Claim { .. }),
            INSPECTIONS_MAX,
        )
        .await
    }

    async fn attempt_all(
        &self,
        is_due: impl Fn(&Subject) -> bool,
        at_once: usize,
    ) -> Result<(), anyhow::Error> {
        let progress = self.progress.lock().await.clone();
        let mut attempts = Vec::new();
        for (index, part) in progress.parts.into_iter().enumerate() {
            if !part.state.is_final() && is_due(&part.subject) {
                attempts.push(self.attempt(index, part, progress.rounds).boxed());
            }
        }

        let mut attempts = futures::stream::iter(attempts).buffer_unordered(at_once);
        while let Some(stored) = attempts.next().await {
            stored?;
        }
        Ok(())
    }

    /// Fails only if the result cannot be stored.
    async fn attempt(&self, index: usize, part: Part, rounds: u32) -> Result<(), anyhow::Error> {
        // The reason of a retry stays in sight.
        if part.state == State::Waiting {
            self.set(index, State::Running).await?;
        }

        let result = match &part.subject {
            Subject::Images => self.restore_images().await,
            Subject::Node(name) => {
                nodes::remove_unless_it_answers(self.objects, self.server, name).await
            }
            Subject::Claim {
                namespace,
                name,
                volume,
            } => {
                let objects = Objects {
                    namespace,
                    ..self.objects
                };
                claims::restore(objects, name, volume, self.server.name()).await
            }
        };
        let state = result.unwrap_or_else(|error| failure::state(&error, &part.subject, rounds));
        tracing::info!("restoring the cluster: {}: {state}", part.subject);
        self.set(index, state).await
    }

    async fn restore_images(&self) -> Result<State, anyhow::Error> {
        let Some(access) = cluster_access(self.objects).await? else {
            return Ok(State::NoBackup);
        };
        let images = restore_images(self.objects.client, &access).await?;
        if images.is_empty() {
            return Ok(State::Kept(KeepReason::NoImages));
        }

        let mut names = Vec::new();
        let mut errors = Vec::new();
        for image in images {
            if let Err(error) = image.outcome {
                names.push(image.names.into_iter().next().unwrap_or(image.id));
                errors.push(error);
            }
        }
        // While another try can help one of them, the part goes on.
        match errors.into_iter().max_by_key(|error| error.is_transient()) {
            Some(error) => Err(error).context(format!("cannot import {}", names.join(", "))),
            None => Ok(State::Restored),
        }
    }

    /// A failure stays in `coracle status` until a person has dealt with its part.
    async fn await_mending(&self) -> Result<(), anyhow::Error> {
        loop {
            let progress = self.progress.lock().await.clone();
            if progress.failures().next().is_none() {
                return Ok(());
            }
            tokio::time::sleep(MEND_POLL).await;

            for (index, part) in progress.parts.iter().enumerate() {
                let mended = match (&part.state, &part.subject) {
                    (State::Failed { .. }, Subject::Node(name)) => {
                        nodes::mended(self.objects, name).await?
                    }
                    (
                        State::Failed { .. },
                        Subject::Claim {
                            namespace,
                            name,
                            volume,
                        },
                    ) => {
                        claims::mended(
                            Objects {
                                namespace,
                                ..self.objects
                            },
                            name,
                            volume,
                        )
                        .await?
                    }
                    _ => None,
                };
                if let Some(state) = mended {
                    self.set(index, state).await?;
                }
            }
        }
    }

    /// Ends the replacements that this restore has ordered. Their claims keep the volumes that they have.
    async fn cancel(&self) {
        let progress = self.progress.lock().await.clone();
        for part in &progress.parts {
            if let Subject::Claim {
                namespace, name, ..
            } = &part.subject
                && matches!(part.state, State::Running | State::Retrying { .. })
                && let Err(error) = Operations::of(
                    Objects {
                        namespace,
                        ..self.objects
                    },
                    name,
                )
                .delete()
                .await
            {
                tracing::warn!("cannot cancel the restore of {}: {error}", part.subject);
            }
        }
    }

    async fn set(&self, index: usize, state: State) -> Result<(), anyhow::Error> {
        let change = move |progress: &mut Progress| {
            if let Some(part) = progress.parts.get_mut(index) {
                part.state = state;
            }
        };
        self.update(change).await.map(drop)
    }

    async fn update(&self, change: impl FnOnce(&mut Progress)) -> Result<Progress, anyhow::Error> {
        let mut stored = self.progress.lock().await;
        let mut progress = stored.clone();
        change(&mut progress);

        if progress != *stored {
            self.write(json!({PROGRESS: json!(progress).to_string()}))
                .await?;
            stored.clone_from(&progress);
        }
        Ok(progress)
    }

    async fn write(&self, data: Value) -> Result<(), anyhow::Error> {
        let patch = json!({"metadata": {"uid": self.uid}, "data": data});
        self.objects.patch(CONFIG_MAP, NAME, &patch).await?;
        Ok(())
    }
}
