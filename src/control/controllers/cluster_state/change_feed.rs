//! Merges the informers of all kinds into one stream.

use super::ObjectChange;
use super::ownership_graph::Meta;
use coracle_client::discovery::{self, Discovery, Resource};
use coracle_client::informer::{Event, Scope, informer, informer_at};
use coracle_client::{Client, object_path};
use futures::StreamExt;
use futures::stream::{BoxStream, SelectAll};
use serde::de::DeserializeOwned;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Sleep;
use tokio_util::sync::CancellationToken;

/// Delay between discovery requests while the API does not answer.
const DISCOVERY_PAUSE: Duration = Duration::from_secs(1);
/// Delay until the next request for groups that are missing. A change of their server's availability ends it.
const FAILURE_PAUSE: Duration = Duration::from_mins(1);
/// A chart installs many definitions at once. One discovery covers all changes that are waiting, up to this number.
const CHANGES_PER_DISCOVERY_MAX: usize = 1000;

/// Changes of one kind.
pub type Stream = BoxStream<'static, ObjectChange>;

/// Nothing is buffered: watches are only read when the feed is polled.
pub struct ChangeFeed {
    streams: SelectAll<Stream>,
}

pub(super) fn watch_kind<K>(
    client: &Client,
    scope: Scope,
    wrap: fn(Box<Event<K>>) -> ObjectChange,
) -> Stream
where
    K: k8s_openapi::Resource + DeserializeOwned + Send + 'static,
{
    let mut client = client.clone();
    // The load balancer controller needs to know who has written an address.
    if K::KIND == "Service" {
        client = client.with_managed_fields();
    }
    informer::<K>(&client, scope)
        .map(move |event| wrap(Box::new(event)))
        .boxed()
}

/// Where the definitions of custom kinds are.
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// Watches the metadata of all objects of all kinds that can be listed and deleted. Kinds come and go with their
/// definitions and with extension servers.
pub(super) fn watch_metadata(client: &Client) -> Stream {
    let metadata_client = client.clone().with_metadata_only();
    let definitions =
        informer_at::<Meta>(&metadata_client, DEFINITIONS.to_owned(), Scope::default());
    let scope = Scope {
        label_selector: Some(discovery::EXTENSION_SERVERS_SELECTOR.to_owned()),
        ..Scope::default()
    };
    let servers = informer_at::<Meta>(client, discovery::EXTENSION_SERVERS.to_owned(), scope);
    let kinds = WatchedKinds {
        client: client.clone(),
        sources: futures::stream::select(definitions, servers)
            .ready_chunks(CHANGES_PER_DISCOVERY_MAX)
            .map(drop)
            .boxed(),
        retry: None,
        watched: Vec::new(),
        streams: SelectAll::new(),
        ready: VecDeque::new(),
    };
    let next = |mut kinds: WatchedKinds| async { Some((kinds.next().await, kinds)) };
    futures::stream::unfold(kinds, next).boxed()
}

struct WatchedKinds {
    client: Client,
    /// Yields at each change of a definition or extension server, and at the start.
    sources: BoxStream<'static, ()>,
    /// Ends when missing groups are requested again.
    retry: Option<Pin<Box<Sleep>>>,
    /// The watch of a kind ends when its token is cancelled.
    watched: Vec<(Arc<Resource>, CancellationToken)>,
    streams: SelectAll<Stream>,
    ready: VecDeque<ObjectChange>,
}

impl WatchedKinds {
    async fn next(&mut self) -> ObjectChange {
        loop {
            if let Some(change) = self.ready.pop_front() {
                return change;
            }
            let retry = async {
                match &mut self.retry {
                    Some(pause) => pause.await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                Some(()) = self.sources.next() => self.update().await,
                () = retry => self.update().await,
                Some(change) = self.streams.next() => return change,
                else => std::future::pending().await,
            }
        }
    }

    /// Watches new kinds, and forgets the objects of those that are gone. The watch of a kind whose version has changed
    /// starts again, with the objects that are known.
    async fn update(&mut self) {
        let discovery = discover(&self.client).await;
        let mut served: Vec<_> = discovery.resources.into_iter().map(Arc::new).collect();
        let failures = &discovery.failures;
        self.retry = (!failures.is_empty()).then(|| Box::pin(tokio::time::sleep(FAILURE_PAUSE)));
        // Kinds whose server does not answer at the moment still exist.
        let known = self.watched.iter().map(|(resource, _)| resource.clone());
        served.extend(known.filter(|resource| failures.contains_key(&resource.api_version)));
        let is_known = |(known, _): &(Arc<Resource>, _), resource: &Resource| {
            known.is_same_kind(resource)
                && known.api_version == resource.api_version
                && known.is_stored_version == resource.is_stored_version
        };
        let (kept, ended) = std::mem::take(&mut self.watched)
            .into_iter()
            .partition(|known| served.iter().any(|resource| is_known(known, resource)));
        self.watched = kept;
        for (resource, stop) in ended {
            stop.cancel();
            if served.iter().any(|served| served.is_same_kind(&resource)) {
                continue;
            }
            let nothing = Event::Restarted(Vec::new());
            self.ready.push_back(ObjectChange::Meta(resource, nothing));
        }
        self.ready.push_front(ObjectChange::Kinds(served.clone()));
        for resource in served {
            if self.watched.iter().any(|known| is_known(known, &resource)) {
                continue;
            }
            let stop = CancellationToken::new();
            self.streams
                .push(watch_objects(&self.client, &resource, &stop));
            self.watched.push((resource, stop));
        }
    }
}

fn watch_objects(client: &Client, resource: &Arc<Resource>, stop: &CancellationToken) -> Stream {
    let (group, version, plural) = (&resource.group, &resource.version, &resource.plural);
    let collection = object_path(group, version, plural, None, None, None);
    let (resource, stop) = (resource.clone(), stop.clone());
    let mut client = client.clone();
    // The server has the metadata of large kinds in memory. For others, plain objects are cheaper, because they come
    // without their field managers.
    let is_large = matches!(
        plural.as_str(),
        "secrets" | "configmaps" | "customresourcedefinitions"
    );
    if is_large || !resource.is_stored_version {
        client = client.with_metadata_only();
    }
    informer_at::<Meta>(&client, collection, Scope::default())
        .map(move |event| ObjectChange::Meta(resource.clone(), event))
        .take_until(stop.cancelled_owned())
        .boxed()
}

/// Retries until the API answers.
async fn discover(client: &Client) -> Discovery {
    loop {
        match discovery::discover(client).await {
            Ok(discovery) => return discovery,
            Err(error) => {
                tracing::warn!(%error, "API discovery failed; retrying");
                tokio::time::sleep(DISCOVERY_PAUSE).await;
            }
        }
    }
}

impl ChangeFeed {
    /// Includes every kind with a table, pod metrics and node leases.
    pub fn new(client: &Client) -> ChangeFeed {
        let polled = [
            super::pod_usage::stream(client),
            super::heartbeats::lease_rounds(client),
        ];
        ChangeFeed {
            streams: super::streams(client).into_iter().chain(polled).collect(),
        }
    }

    /// Waits for the next change.
    pub async fn next(&mut self) -> Option<ObjectChange> {
        self.streams.next().await
    }
}
