//! Writes the status of Gateway API's objects, one at a time. One server does it for all.

use super::definitions::Collection;
use super::problems::{Duty, Problems};
use super::services::Observed;
use coracle_client::back_off::BackOff;
use coracle_client::informer::Event;
use coracle_client::{Client, PatchType};
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::{Kind, Status};
use coracle_object::json_fields::{Fields, integer, text};
use futures::future::OptionFuture;
use http::Method;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until, timeout};

/// A write that was sent to a dead leader is repeated after this time.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);

/// Gateways come before their routes.
type Key = (Kind, Name);

struct Stored {
    collection: Arc<Collection>,
    version: String,
    generation: i64,
    /// As text, which is a fifth of a `Value`.
    status: String,
}

#[derive(Default)]
struct State {
    wanted: BTreeMap<Key, Status>,
    stored: BTreeMap<Key, Stored>,
    /// Their wanted or stored status has changed since they were compared.
    dirty: BTreeSet<Key>,
}

struct Patch {
    key: Key,
    path: String,
    body: Value,
}

#[derive(Default)]
pub struct Statuses {
    state: Mutex<State>,
    changed: Notify,
}

impl Statuses {
    pub fn want(&self, wanted: BTreeMap<Key, Status>) {
        let state = &mut *self.state.lock();
        let changed = wanted
            .iter()
            .filter(|(key, status)| state.wanted.get(key) != Some(status));
        state.dirty.extend(changed.map(|(key, _)| key.clone()));
        state.wanted = wanted;
        self.changed.notify_one();
    }

    pub fn store(&self, collection: &Arc<Collection>, event: &Event<Value>) {
        let Some(kind) = collection.kind else {
            return;
        };
        let objects = match event {
            Event::Restarted(all) => {
                self.forget(Some(kind));
                all.as_slice()
            }
            Event::Applied(object) => std::slice::from_ref(object),
            Event::Deleted(object) => {
                let key = (kind, Name::of(object));
                let mut state = self.state.lock();
                state.stored.remove(&key);
                state.wanted.remove(&key);
                state.dirty.remove(&key);
                return;
            }
        };

        let mut state = self.state.lock();
        for object in objects {
            let stored = Stored {
                collection: collection.clone(),
                version: text(object, "/metadata/resourceVersion").to_owned(),
                generation: integer(object, "/metadata/generation"),
                status: object.field("status").to_string(),
            };
            state.stored.insert((kind, Name::of(object)), stored);
            state.dirty.insert((kind, Name::of(object)));
        }
        self.changed.notify_one();
    }

    pub fn forget(&self, kind: Option<Kind>) {
        self.state
            .lock()
            .stored
            .retain(|(own, _), _| Some(*own) != kind);
    }

    /// Never ends.
    pub async fn write(
        &self,
        client: &Client,
        mut observed: watch::Receiver<Option<Observed>>,
        problems: &Problems,
    ) {
        let mut failed = BTreeSet::new();
        let mut retry_at = None;
        let mut back_off = BackOff::default();
        loop {
            if retry_at.take_if(|time| *time <= Instant::now()).is_some() {
                self.state.lock().dirty.append(&mut failed);
            }

            let is_writer = observed.borrow().as_ref().is_some_and(|own| own.is_writer);
            let key = is_writer
                .then(|| self.state.lock().dirty.pop_first())
                .flatten();
            let Some(key) = key else {
                if failed.is_empty() {
                    back_off.reset();
                    problems.set(Duty::Statuses, None);
                }
                tokio::select! {
                    () = self.changed.notified() => {}
                    Ok(()) = observed.changed() => {}
                    Some(()) = OptionFuture::from(retry_at.map(sleep_until)) => {}
                }
                continue;
            };

            let patch = self.state.lock().patch(key);
            match patch {
                Some(patch) => {
                    if let Err(why) = patch.send(client).await {
                        problems.set(Duty::Statuses, Some(why));
                        failed.insert(patch.key);
                        retry_at.get_or_insert_with(|| Instant::now() + back_off.next_pause());
                    }
                }
                None => tokio::task::coop::consume_budget().await,
            }
        }
    }
}

impl State {
    /// `None`: the status is current, or was made for another generation.
    fn patch(&self, key: Key) -> Option<Patch> {
        let stored = self.stored.get(&key)?;
        let wanted = self
            .wanted
            .get(&key)
            .filter(|own| own.generation == stored.generation)?;
        let now = coracle_object::clock::now().strftime("%Y-%m-%dT%H:%M:%SZ");
        let status = wanted.patch(
            &serde_json::from_str(&stored.status).ok()?,
            &now.to_string(),
        )?;

        let Collection { prefix, plural, .. } = &*stored.collection;
        let Name { namespace, name } = &key.1;
        let path = match namespace.as_str() {
            "" => format!("{prefix}/{plural}/{name}/status"),
            _ => format!("{prefix}/namespaces/{namespace}/{plural}/{name}/status"),
        };
        let body = json!({"metadata": {"resourceVersion": stored.version}, "status": status});
        Some(Patch { key, path, body })
    }
}

impl Patch {
    async fn send(&self, client: &Client) -> Result<(), String> {
        let content = Some((PatchType::Merge.content_type(), &self.body));
        let why = match timeout(
            WRITE_TIMEOUT,
            client.send_value(Method::PATCH, &self.path, content),
        )
        .await
        {
            Ok(Ok(_)) => return Ok(()),
            // The watch brings the newer object.
            Ok(Err(error)) if error.is_conflict() => return Ok(()),
            Ok(Err(error)) => error.to_string(),
            Err(elapsed) => elapsed.to_string(),
        };
        let (kind, name) = &self.key;
        Err(format!(
            "it cannot write the status of {} {name}: {why}",
            kind.name()
        ))
    }
}
