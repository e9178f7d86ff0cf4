//! Writes Events about objects in the background, and combines repeated ones.
//! <https://kubernetes.io/docs/reference/kubernetes-api/cluster-resources/event-v1/>

use super::{Client, ClientError, PatchType};
use k8s_openapi::api::core::v1::{Event, EventSource, ObjectReference};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Events that wait to be written; further ones are dropped, because events are best effort, as upstream.
const QUEUE_MAX: usize = 256;
/// Different events to keep while no server is available; then the oldest one is dropped.
const UNSENT_MAX: usize = 256;
/// Pause between attempts to write them.
const RETRY: Duration = Duration::from_secs(10);
/// Different events whose repeats are counted. If the oldest one is forgotten, its next repeat creates a new event.
const REMEMBERED_MAX: usize = 512;
/// A repeat is written if the count is a power of two, or if the last write is at least this long ago.
const REPEAT_WRITE_MS: i64 = 300_000;
/// Longest message; upstream's limit.
const MESSAGE_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Normal,
    Warning,
}

#[derive(Debug, Clone)]
struct PendingEvent {
    component: &'static str,
    about: ObjectReference,
    kind: Kind,
    reason: &'static str,
    message: String,
    at_ms: i64,
    /// [`unique_time_ns`] when the event was recorded.
    name_time_ns: u64,
}

/// The component that reports events.
#[derive(Debug, Clone)]
pub struct Source {
    /// `kubelet`, `deployment-controller`, …
    pub component: &'static str,
    /// The node, for components that run on every node.
    pub host: Option<String>,
}

/// Records events without blocking. Clones share the queue.
#[derive(Clone)]
pub struct Recorder {
    queue: mpsc::Sender<PendingEvent>,
    component: &'static str,
}

impl Recorder {
    /// Returns a recorder, and the future that writes its events until `stop`.
    pub fn new(
        client: Client,
        source: Source,
        stop: CancellationToken,
    ) -> (Recorder, impl Future<Output = ()> + Send) {
        let (queue, notes) = mpsc::channel(QUEUE_MAX);
        let recorder = Recorder {
            queue,
            component: source.component,
        };
        (recorder, write_all(client, source.host, notes, stop))
    }

    /// A recorder for another component with the same queue.
    pub fn with_component(&self, component: &'static str) -> Recorder {
        Recorder {
            queue: self.queue.clone(),
            component,
        }
    }

    pub fn record(
        &self,
        about: ObjectReference,
        kind: Kind,
        reason: &'static str,
        mut message: String,
    ) {
        if message.len() > MESSAGE_BYTES_MAX {
            let mut end = MESSAGE_BYTES_MAX - 3;
            while !message.is_char_boundary(end) {
                end -= 1;
            }
            message.truncate(end);
            message.push_str("...");
            message.shrink_to_fit();
        }
        let note = PendingEvent {
            component: self.component,
            about,
            kind,
            reason,
            message,
            at_ms: coracle_object::clock::now().as_millisecond(),
            name_time_ns: unique_time_ns(),
        };
        if self.queue.try_send(note).is_err() {
            tracing::debug!(reason, "event dropped: the queue is full");
        }
    }
}

/// Milliseconds since the epoch as API time, which has a resolution of a second.
fn time(ms: i64) -> Time {
    Time(jiff::Timestamp::from_second(ms.div_euclid(1000)).unwrap_or(jiff::Timestamp::UNIX_EPOCH))
}

/// Events with the same key are repeats.
type EventKey = (String, String, &'static str, String);

/// The number of repeats, and what was last written to the API.
#[derive(Debug, Clone)]
struct WrittenEvent {
    name: String,
    count: i32,
    written_ms: i64,
}

/// Counts repeats and decides when to write them. Does no I/O.
#[derive(Default)]
struct RepeatCounter {
    seen: HashMap<EventKey, WrittenEvent>,
    order: VecDeque<EventKey>,
}

#[derive(Debug, PartialEq, Eq)]
enum WriteAction {
    Create { name: String },
    UpdateCount { name: String, count: i32 },
    Skip,
}

impl RepeatCounter {
    fn count(&mut self, key: EventKey, name: impl FnOnce() -> String, now_ms: i64) -> WriteAction {
        if let Some(event) = self.seen.get_mut(&key) {
            event.count = event.count.saturating_add(1);
            if event.count.count_ones() == 1 || now_ms - event.written_ms >= REPEAT_WRITE_MS {
                event.written_ms = now_ms;
                return WriteAction::UpdateCount {
                    name: event.name.clone(),
                    count: event.count,
                };
            }
            return WriteAction::Skip;
        }
        let name = name();
        self.insert(key, name.clone(), 1, now_ms);
        WriteAction::Create { name }
    }

    /// Remembers an event that exists in the API with this count.
    fn insert(&mut self, key: EventKey, name: String, count: i32, written_ms: i64) {
        if self.order.len() >= REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.seen.remove(&oldest);
        }
        self.order.push_back(key.clone());
        let event = WrittenEvent {
            name,
            count,
            written_ms,
        };
        self.seen.insert(key, event);
    }

    fn forget(&mut self, key: &EventKey) {
        self.seen.remove(key);
        self.order.retain(|k| k != key);
    }
}

/// An event that could not be written because no server was available, with its repeats.
#[derive(Debug)]
struct UnsentEvent {
    /// The name from the first attempt, which may have succeeded without an answer.
    name: String,
    note: PendingEvent,
    count: i32,
    last_ms: i64,
}

/// Events to retry, oldest first; at most [`UNSENT_MAX`].
#[derive(Default)]
struct RetryQueue(VecDeque<(EventKey, UnsentEvent)>);

impl RetryQueue {
    /// Counts a repeat of a queued event; returns false if it is not queued.
    fn repeat(&mut self, key: &EventKey, at_ms: i64) -> bool {
        let Some((_, waiting)) = self.0.iter_mut().find(|(one, _)| one == key) else {
            return false;
        };
        waiting.count = waiting.count.saturating_add(1);
        waiting.last_ms = at_ms;
        true
    }

    fn push(&mut self, key: EventKey, name: String, note: PendingEvent) {
        if self.0.len() >= UNSENT_MAX {
            self.0.pop_front();
        }
        let last_ms = note.at_ms;
        let waiting = UnsentEvent {
            name,
            note,
            count: 1,
            last_ms,
        };
        self.0.push_back((key, waiting));
    }
}

/// Whether no server could be reached, or none that accepts writes.
fn is_unavailable(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { .. } | ClientError::Refused { .. } => true,
        other => matches!(other.code(), Some(429 | 502..=504)),
    }
}

struct Writer {
    client: Client,
    host: Option<String>,
    counter: RepeatCounter,
    queue: RetryQueue,
}

async fn write_all(
    client: Client,
    host: Option<String>,
    mut notes: mpsc::Receiver<PendingEvent>,
    stop: CancellationToken,
) {
    let mut writer = Writer {
        client,
        host,
        counter: RepeatCounter::default(),
        queue: RetryQueue::default(),
    };
    let mut again = Instant::now();
    loop {
        let waits = !writer.queue.0.is_empty();
        if !waits {
            again = Instant::now() + RETRY;
        }
        tokio::select! {
            () = stop.cancelled() => return,
            note = notes.recv() => match note {
                None => return,
                Some(note) => {
                    stop.run_until_cancelled(writer.write(note)).await;
                }
            },
            () = tokio::time::sleep_until(again), if waits => {
                stop.run_until_cancelled(writer.retry_unsent()).await;
                again = Instant::now() + RETRY;
            }
        }
    }
}

impl Writer {
    async fn write(&mut self, note: PendingEvent) {
        let key: EventKey = (
            note.about.uid.clone().unwrap_or_default(),
            note.about.field_path.clone().unwrap_or_default(),
            note.reason,
            note.message.clone(),
        );
        if self.queue.repeat(&key, note.at_ms) {
            return;
        }
        let name = || new_event_name(&note);
        let mut write = self.counter.count(key.clone(), name, note.at_ms);
        let host = self.host.as_deref();
        let mut result = write_one(&self.client, host, &note, &write).await;
        if result.is_err() && matches!(write, WriteAction::UpdateCount { .. }) {
            // The existing event is gone or unreachable: create a new one.
            self.counter.forget(&key);
            write = self.counter.count(key.clone(), name, note.at_ms);
            result = write_one(&self.client, host, &note, &write).await;
        }
        let Err(error) = result else { return };
        tracing::debug!(reason = note.reason, %error, "event not written");
        self.counter.forget(&key);
        if let WriteAction::Create { name } = write
            && is_unavailable(&error)
        {
            self.queue.push(key, name, note);
        }
    }

    /// Writes the queued events, until one fails because no server is available.
    async fn retry_unsent(&mut self) {
        while let Some((key, waiting)) = self.queue.0.pop_front() {
            let UnsentEvent {
                name,
                note,
                count,
                last_ms,
            } = &waiting;
            let host = self.host.as_deref();
            let event = event(note, host, name.clone(), *count, *last_ms);
            let namespace = event.metadata.namespace.clone();
            match self.client.create(namespace.as_deref(), &event).await {
                Ok(_) => self.counter.insert(key, name.clone(), *count, *last_ms),
                Err(error) if is_unavailable(&error) => {
                    self.queue.0.push_front((key, waiting));
                    return;
                }
                // Includes "already exists", if an earlier attempt succeeded without an answer.
                Err(error) => {
                    tracing::debug!(reason = note.reason, %error, "event not written");
                }
            }
        }
    }
}

fn new_event_name(note: &PendingEvent) -> String {
    event_name(
        note.about.name.as_deref().unwrap_or_default(),
        note.name_time_ns,
    )
}

/// The object's name and the time in hexadecimal, like client-go's recorder. Sorting an object's events by name also
/// sorts them by time.
pub fn event_name(object: &str, time_ns: u64) -> String {
    // Leaves space for the time in the 253 bytes of a name.
    let object: String = object.chars().take(236).collect();
    format!("{object}.{time_ns:016x}")
}

/// Nanoseconds since the epoch; strictly increasing in this process, even if the clock is coarse.
pub fn unique_time_ns() -> u64 {
    static LAST: AtomicU64 = AtomicU64::new(0);
    let now = u64::try_from(coracle_object::clock::now().as_nanosecond()).unwrap_or_default();
    let next = |last: u64| now.max(last + 1);
    let last = LAST.fetch_update(Ordering::Relaxed, Ordering::Relaxed, |last| {
        Some(next(last))
    });
    // The closure always returns a value, so the update cannot fail.
    last.map_or(now, next)
}

fn event(note: &PendingEvent, host: Option<&str>, name: String, count: i32, last_ms: i64) -> Event {
    let namespace = note.about.namespace.clone();
    Event {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: Some(namespace.unwrap_or_else(|| "default".to_string())),
            ..ObjectMeta::default()
        },
        involved_object: note.about.clone(),
        reason: Some(note.reason.to_string()),
        message: Some(note.message.clone()),
        type_: Some(format!("{:?}", note.kind)),
        first_timestamp: Some(time(note.at_ms)),
        last_timestamp: Some(time(last_ms)),
        count: Some(count),
        source: Some(EventSource {
            component: Some(note.component.to_string()),
            host: host.map(str::to_string),
        }),
        reporting_component: Some(note.component.to_string()),
        reporting_instance: Some(host.unwrap_or_default().to_string()),
        ..Event::default()
    }
}

async fn write_one(
    client: &Client,
    host: Option<&str>,
    note: &PendingEvent,
    write: &WriteAction,
) -> Result<(), ClientError> {
    match write {
        WriteAction::Skip => Ok(()),
        WriteAction::UpdateCount { name, count } => {
            let namespace = note.about.namespace.as_deref().unwrap_or("default");
            let patch = serde_json::json!({"count": count, "lastTimestamp": time(note.at_ms)});
            client
                .patch::<Event>(Some(namespace), name, None, PatchType::Merge, &patch)
                .await
                .map(|_| ())
        }
        WriteAction::Create { name } => {
            let event = event(note, host, name.clone(), 1, note.at_ms);
            let namespace = event.metadata.namespace.clone();
            client.create(namespace.as_deref(), &event).await.map(drop)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(message: &str) -> EventKey {
        (
            "u".to_string(),
            String::new(),
            "BackOff",
            message.to_string(),
        )
    }

    #[test]
    fn repeats_are_written_at_powers_of_two_or_after_five_minutes() {
        let mut counter = RepeatCounter::default();
        let written: Vec<i32> = (1..=20)
            .filter_map(|i| match counter.count(key("m"), || "n".to_string(), i) {
                WriteAction::Create { .. } => Some(1),
                WriteAction::UpdateCount { count, .. } => Some(count),
                WriteAction::Skip => None,
            })
            .collect();
        assert_eq!(written, [1, 2, 4, 8, 16]);
        let late = counter.count(key("m"), || "n".to_string(), 16 + REPEAT_WRITE_MS);
        assert!(matches!(late, WriteAction::UpdateCount { count: 21, .. }));
    }

    fn note(message: &str) -> PendingEvent {
        PendingEvent {
            component: "kubelet",
            about: ObjectReference::default(),
            kind: Kind::Normal,
            reason: "BackOff",
            message: message.to_string(),
            at_ms: 1000,
            name_time_ns: unique_time_ns(),
        }
    }

    #[test]
    fn names_sort_by_time() {
        let names: Vec<String> = (0..1000).map(|_| new_event_name(&note("m"))).collect();
        assert!(names.is_sorted_by(|one, next| one < next));
        let time = names[0].strip_prefix('.').unwrap_or_default();
        let now = jiff::Timestamp::now().as_nanosecond();
        let named = i128::from_str_radix(time, 16).unwrap_or_default();
        assert!((now - 60_000_000_000..=now).contains(&named), "{time}");
    }

    #[test]
    fn unsent_events_are_queued_and_counted() {
        let mut queue = RetryQueue::default();
        assert!(!queue.repeat(&key("m"), 1));
        queue.push(key("m"), "n".to_string(), note("m"));
        assert!(queue.repeat(&key("m"), 5000) && queue.repeat(&key("m"), 9000));
        let (_, waiting) = &queue.0[0];
        let event = event(
            &waiting.note,
            None,
            waiting.name.clone(),
            waiting.count,
            waiting.last_ms,
        );
        assert_eq!(
            (event.count, event.first_timestamp, event.last_timestamp),
            (Some(3), Some(time(1000)), Some(time(9000)))
        );
        for i in 0..UNSENT_MAX {
            queue.push(key(&i.to_string()), "n".to_string(), note("m"));
        }
        assert_eq!(queue.0.len(), UNSENT_MAX);
        assert!(!queue.repeat(&key("m"), 1), "the oldest is dropped");
    }

    #[test]
    fn memory_is_bounded() {
        let mut counter = RepeatCounter::default();
        for i in 0..2 * REMEMBERED_MAX {
            counter.count(key(&i.to_string()), || "n".to_string(), 0);
        }
        assert_eq!(counter.seen.len(), REMEMBERED_MAX);
        assert_eq!(counter.order.len(), REMEMBERED_MAX);
    }
}
