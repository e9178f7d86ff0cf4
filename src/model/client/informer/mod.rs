//! Lists objects, watches them, and lists again when the watch cannot continue. Controllers build their caches from
//! this.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>

mod saved;
mod sink;

pub use saved::{ListSaver, SavedList};

use super::back_off::BackOff;
use super::read_object::Reading;
pub use super::read_object::Unreadable;
use super::{Client, ClientError, Lines, ListParams, path, typed};
use coracle_object::json_text;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use http::Method;
use k8s_openapi::Resource;
use serde::de::DeserializeOwned;
use sink::{ObjectSink, Pages};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::time::Instant;

/// Servers end watches after some minutes. After one that ends within this time, the next request waits.
const SHORT_WATCH: Duration = Duration::from_secs(1);

/// A change of the watched objects.
#[derive(Debug, Clone)]
pub enum Event<K> {
    /// All objects: the first event, and after a gap in the watch.
    Restarted(Vec<K>),
    Applied(K),
    Deleted(K),
}

impl<T> Event<T> {
    pub fn map<U>(self, read: impl Fn(T) -> U) -> Event<U> {
        match self {
            Event::Restarted(list) => Event::Restarted(list.into_iter().map(read).collect()),
            Event::Applied(object) => Event::Applied(read(object)),
            Event::Deleted(object) => Event::Deleted(read(object)),
        }
    }

    /// The keys of the objects that are gone, and the objects that exist. `known`: all keys before the event, because a
    /// new list tells only by omission which objects are gone.
    pub fn split<'a, K: Ord + Clone + 'a>(
        self,
        known: impl Iterator<Item = &'a K>,
        key: impl Fn(&T) -> K,
    ) -> (Vec<K>, Vec<T>) {
        match self {
            Event::Restarted(list) => {
                let mut gone: BTreeSet<&K> = known.collect();
                for object in &list {
                    gone.remove(&key(object));
                }
                (gone.into_iter().cloned().collect(), list)
            }
            Event::Applied(object) => (Vec::new(), vec![object]),
            Event::Deleted(object) => (vec![key(&object)], Vec::new()),
        }
    }
}

/// Selects objects of a kind.
#[derive(Debug, Clone, Default)]
pub struct Scope {
    pub namespace: Option<String>,
    pub label_selector: Option<String>,
    pub field_selector: Option<String>,
}

impl Scope {
    /// The object with this name, where the kind or the collection's path needs no namespace.
    pub fn named(name: &str) -> Scope {
        Scope {
            field_selector: Some(format!("metadata.name={name}")),
            ..Scope::default()
        }
    }

    pub fn named_in(namespace: &str, name: &str) -> Scope {
        Scope {
            namespace: Some(namespace.to_owned()),
            ..Scope::named(name)
        }
    }
}

/// A stream without end: errors are logged and retried with back-off. Dropping it ends the watch. Nothing is buffered:
/// requests are only sent while the stream is polled.
///
/// It leaves out objects that are [`Unreadable`]; `coracle status` names them.
pub fn informer<K>(client: &Client, scope: Scope) -> BoxStream<'static, Event<K>>
where
    K: Resource + DeserializeOwned + Send + 'static,
{
    let collection = typed::resource_path::<K>(scope.namespace.as_deref(), None, None);
    informer_at(client, collection, scope)
}

/// The same for any collection path, which determines the namespace. `K` may have only some of the objects' fields.
pub fn informer_at<K>(
    client: &Client,
    collection: String,
    scope: Scope,
) -> BoxStream<'static, Event<K>>
where
    K: DeserializeOwned + Send + 'static,
{
    let state = Informer::new(client, collection, scope);
    Box::pin(futures::stream::unfold(state, |mut state| async move {
        let event = loop {
            match state.next().await {
                Event::Restarted(list) => {
                    break Event::Restarted(list.into_iter().filter_map(Result::ok).collect());
                }
                Event::Applied(Ok(object)) => break Event::Applied(object),
                Event::Applied(Err(_)) => {}
                Event::Deleted(Ok(object)) => break Event::Deleted(object),
                // The reader may have an earlier version of it, which a list removes.
                Event::Deleted(Err(_)) => state.version = None,
            }
        };
        Some((event, state))
    }))
}

/// Like [`informer`], for a reader that acts on the absence of an object.
pub fn informer_with_unreadable<K>(
    client: &Client,
    scope: Scope,
) -> BoxStream<'static, Event<Result<K, Unreadable>>>
where
    K: Resource + DeserializeOwned + Send + 'static,
{
    let collection = typed::resource_path::<K>(scope.namespace.as_deref(), None, None);
    let state = Informer::new(client, collection, scope);
    Box::pin(futures::stream::unfold(state, |mut state| async move {
        Some((state.next().await, state))
    }))
}

struct Informer {
    client: Client,
    /// Path of the collection.
    collection: String,
    scope: Scope,
    /// resourceVersion to watch from; `None`: list first.
    version: Option<String>,
    /// Whether a list has succeeded. Like client-go's reflectors, the first list accepts cached data, which needs no
    /// leader; later lists must not go back in time.
    listed: bool,
    watch: Option<Watch>,
    back_off: BackOff,
    /// When the server last accepted a watch or called its version expired.
    watched_at: Option<Instant>,
    /// Unlike `back_off`, it is not reset by events.
    short_watches: BackOff,
    saved: Option<Box<dyn SavedList>>,
}

struct Watch {
    lines: Lines,
    opened: Instant,
    has_received: bool,
}

/// An [`Event`] whose objects are in an [`ObjectSink`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum EventType {
    Restarted,
    Applied,
    Deleted,
}

/// A decoded line of a watch.
#[derive(Debug)]
enum WatchLine {
    Event {
        event: EventType,
        version: Option<String>,
    },
    Bookmark {
        version: Option<String>,
    },
    /// The resourceVersion has expired: list again.
    Expired,
    /// The server reported another error.
    Failed(String),
}

impl Informer {
    fn new(client: &Client, collection: String, scope: Scope) -> Informer {
        Informer {
            saved: client.saved_list(client.list_key(&collection, &scope)),
            client: client.clone(),
            collection,
            scope,
            version: None,
            listed: false,
            watch: None,
            back_off: BackOff::default(),
            watched_at: None,
            short_watches: BackOff::default(),
        }
    }

    async fn next<K: DeserializeOwned + Send>(&mut self) -> Event<Result<K, Unreadable>> {
        let mut objects = Vec::new();
        match self.next_boxed(&mut objects).await {
            EventType::Restarted => Event::Restarted(objects),
            EventType::Applied => Event::Applied(objects.swap_remove(0)),
            EventType::Deleted => Event::Deleted(objects.swap_remove(0)),
        }
    }

    /// The callers' crates would compile a plain future again.
    fn next_boxed<'a>(&'a mut self, sink: &'a mut dyn ObjectSink) -> BoxFuture<'a, EventType> {
        Box::pin(self.next_into(sink))
    }

    /// Leaves the whole list in the sink, or the one object that has changed.
    async fn next_into(&mut self, sink: &mut dyn ObjectSink) -> EventType {
        if let Some(objects) = self.saved.as_mut().and_then(|list| list.take_inherited()) {
            for json in &objects {
                sink.add(&Reading::of(&self.collection, json), json);
            }
            return EventType::Restarted;
        }

        loop {
            if self.watch.is_none() {
                self.pause_after_short_watch().await;
            }

            let failure = if self.version.is_none() {
                match self.list(sink).await {
                    Ok(()) => return EventType::Restarted,
                    Err(error) => error.to_string(),
                }
            } else if self.watch.is_none() {
                match self.open_watch().await {
                    Ok(()) => continue,
                    Err(error) if error.code() == Some(410) => {
                        self.watched_at = Some(Instant::now());
                        self.version = None;
                        continue;
                    }
                    Err(error) => error.to_string(),
                }
            } else {
                match self.read_line(sink).await {
                    Ok(Some(event)) => return event,
                    Ok(None) => continue,
                    Err(failure) => failure,
                }
            };
            let again = self.back_off.has_failed();
            let pause = self.back_off.next_pause();
            let (collection, pause_ms) = (&self.collection, pause.as_millis());
            // Servers may be down for days, so warn only once.
            if again {
                tracing::debug!(collection, pause_ms, "informer: {failure}; retrying");
            } else {
                tracing::warn!(collection, pause_ms, "informer: {failure}; retrying");
            }
            tokio::time::sleep(pause).await;
        }
    }

    async fn pause_after_short_watch(&mut self) {
        match self.watched_at.take() {
            Some(at) if at.elapsed() < SHORT_WATCH => {
                tokio::time::sleep(self.short_watches.next_pause()).await;
            }
            Some(_) => self.short_watches.reset(),
            None => {}
        }
    }

    async fn list(&mut self, sink: &mut dyn ObjectSink) -> Result<(), ClientError> {
        self.client.catch_up().await;

        let params = ListParams {
            label_selector: self.scope.label_selector.clone(),
            field_selector: self.scope.field_selector.clone(),
            limit: None,
            resource_version: (!self.listed).then(|| "0".to_owned()),
        };
        let collection = &self.collection;
        let is_saving = self.saved.as_ref().is_some_and(|list| list.is_saving());
        let mut pages = Pages {
            collection,
            sink,
            copies: is_saving.then(Vec::new),
        };
        let listed = self.client.list_into(collection, &params, &mut pages).await;
        let copies = pages.copies;
        let version = listed.inspect_err(|_| sink.reset())?;
        if let (Some(saved), Some(copies)) = (&mut self.saved, copies) {
            saved.record(&version, Event::Restarted(copies));
        }

        self.watch = None;
        self.listed = true;
        self.version = Some(version);
        Ok(())
    }

    async fn open_watch(&mut self) -> Result<(), ClientError> {
        let mut pairs = vec![
            ("watch", "1".to_owned()),
            ("allowWatchBookmarks", "true".to_owned()),
            ("resourceVersion", self.version.clone().unwrap_or_default()),
        ];
        if let Some(selector) = &self.scope.label_selector {
            pairs.push(("labelSelector", selector.clone()));
        }
        if let Some(selector) = &self.scope.field_selector {
            pairs.push(("fieldSelector", selector.clone()));
        }
        let uri = path::with_query(self.collection.clone(), &pairs);
        let request = typed::build(Method::GET, &uri, None)?;
        let response = self.client.request(request).await?;
        self.watched_at = Some(Instant::now());
        self.watch = Some(Watch {
            lines: Lines::new(response.into_body()),
            opened: Instant::now(),
            has_received: false,
        });
        Ok(())
    }

    /// Reads a line of the watch: returns an event, `None`, or an error after which to pause.
    async fn read_line(&mut self, sink: &mut dyn ObjectSink) -> Result<Option<EventType>, String> {
        let Some(watch) = &mut self.watch else {
            return Ok(None);
        };
        match watch.lines.next().await {
            None => {
                let short = watch.opened.elapsed() < SHORT_WATCH && !watch.has_received;
                self.watch = None;
                if short {
                    // The pause after an error is enough.
                    self.watched_at = None;
                    return Err("the watch ended immediately".to_owned());
                }
                Ok(None)
            }
            Some(Err(error)) => {
                self.watch = None;
                Err(error.to_string())
            }
            Some(Ok(line)) => {
                watch.has_received = true;
                match read(&self.collection, &line, sink) {
                    WatchLine::Event { event, version } => {
                        self.save(event, version.as_deref().unwrap_or_default(), &line);
                        self.advance(version);
                        Ok(Some(event))
                    }
                    WatchLine::Bookmark { version } => {
                        self.advance(version);
                        Ok(None)
                    }
                    WatchLine::Expired => {
                        self.version = None;
                        self.watch = None;
                        Ok(None)
                    }
                    WatchLine::Failed(why) => {
                        // Events may have been missed: list again.
                        self.version = None;
                        self.watch = None;
                        Err(why)
                    }
                }
            }
        }
    }

    fn save(&mut self, event: EventType, version: &str, line: &[u8]) {
        if let Some(saved) = &mut self.saved
            && let Some(json) = json_text::field(line, "object")
        {
            let change = match event {
                EventType::Deleted => Event::Deleted,
                EventType::Applied | EventType::Restarted => Event::Applied,
            };
            saved.record(version, change(json.to_vec()));
        }
    }

    fn advance(&mut self, version: Option<String>) {
        self.back_off.reset();
        if version.is_some() {
            self.version = version;
        }
    }
}

fn read(collection: &str, line: &[u8], sink: &mut dyn ObjectSink) -> WatchLine {
    let event = match &*json_text::text(line, "/type") {
        "ADDED" | "MODIFIED" => EventType::Applied,
        "DELETED" => EventType::Deleted,
        "BOOKMARK" => {
            let version = json_text::at(line, "/object/metadata/resourceVersion");
            let version = version.and_then(json_text::string).map(Cow::into_owned);
            return WatchLine::Bookmark { version };
        }
        "ERROR" if json_text::at(line, "/object/code") == Some(b"410") => {
            return WatchLine::Expired;
        }
        "ERROR" => {
            let message = json_text::text(line, "/object/message");
            return WatchLine::Failed(format!("the watch ended with an error: {message:?}"));
        }
        "" => return WatchLine::Failed("cannot decode a watch event: it has no type".to_owned()),
        other => return WatchLine::Failed(format!("unknown watch event type {other:?}")),
    };
    // A line that was cut off must not advance the version.
    let Some(json) = json_text::field(line, "object") else {
        return WatchLine::Failed("cannot decode a watch event: it has no object".to_owned());
    };
    let reading = Reading::of(collection, json);
    let is_readable = sink.add(&reading, json);
    if event == EventType::Deleted && !is_readable {
        reading.work.forget();
    }
    reading.work.blame_what_follows();
    let version = reading.resource_version.map(Cow::into_owned);
    WatchLine::Event { event, version }
}

#[cfg(test)]
mod tests;
