//! Handles WATCH: streams changes since a revision as JSON lines.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>

use super::delete::last_state;
use super::read::{Selectors, needs_conversion};
use super::selection::{DEFERRED_BYTES_MIN, Need};
use super::watch_events::{EventId, line, value_line};
use crate::Api;
use crate::kinds::Kind;
use crate::kinds::objects::managed_fields;
use crate::kinds::table::IncludeObject;
use crate::server::authz::node_limits::foreign_pods::{PodReader, reduced};
use crate::server::custom_kinds::DefinitionWatch;
use crate::server::encoding::negotiate::Form;
use crate::server::encoding::{encode, form};
use crate::server::objects::lease_cache::{self, RenewalWatch};
use crate::server::prefix;
use crate::server::request::call::Call;
use crate::status::{ApiError, ApiResult, json_response};
use axum::body::Body;
use bytes::Bytes;
use coracle_client::frugal;
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::json_text;
use coracle_store::{Change, Key, ListOptions, Revision, StoreError, Stored, Watch};
use futures::future::{BoxFuture, FutureExt};
use http::{HeaderValue, Response, header};
use rand::RngExt;
use serde_json::json;
use std::collections::VecDeque;
use std::pin::Pin;
use std::time::Duration;
use tokio::time::{Instant, Sleep, sleep_until};

/// A watch without a timeout ends after this time, up to doubled at random, so that clients do not all reconnect at
/// once.
const WATCH_SECONDS_MIN: u64 = 1800;

/// How long a watch may be quiet before it gets a bookmark, if it allows them.
const BOOKMARK_INTERVAL: Duration = Duration::from_mins(1);

/// Changes whose objects a webhook converts in one request, if they are there already.
const CONVERTED_TOGETHER: usize = 100;

/// The annotation of the bookmark that ends the initial events.
const INITIAL_EVENTS_END: &str = "k8s.io/initial-events-end";

struct WatchStream {
    kind: &'static Kind,
    selectors: Selectors,
    form: Form,
    include: IncludeObject,
    /// A Table has its column definitions in the first event only.
    headers_sent: bool,
    bookmarks: bool,
    /// Whether removed pods are sent in their [`last_state`]. Our own components do not need it.
    marks_removed_pods: bool,
    pod_reader: Option<PodReader>,
    watch: Watch,
    ready: VecDeque<Bytes>,
    /// Objects of the initial state that were not sent yet.
    initial: Option<Box<dyn Iterator<Item = ApiResult<Stored>> + Send>>,
    initial_end: Option<Revision>,
    bookmark_interval: Duration,
    next_bookmark: Instant,
    ends: Instant,
    /// Fires no later than `ends` and the next bookmark. It is only set again then, not for each event.
    timer: Pin<Box<Sleep>>,
    /// Ends the watch of a custom kind.
    definition: Option<DefinitionWatch>,
    /// Ends the watch, so that the client connects to another server: see [`Api::wait_until_outdated`].
    outdated: BoxFuture<'static, ()>,
    /// Renewals of Leases, which are not in the store.
    renewals: Option<RenewalWatch>,
    api: Api,
    ended: bool,
}

impl Api {
    /// A revision that cannot be served is reported as an event. client-go's RetryWatcher gives up on that event, but
    /// repeats a refused request for ever.
    pub(crate) async fn watch(&self, call: &Call<'_>) -> ApiResult<Response<Body>> {
        let is_list = call.query.flag("sendInitialEvents");
        match self.open_watch(call).await {
            Err(error) if error.code == 410 || error.code == 504 && is_list => {
                Ok(json_response(200, value_line("ERROR", &error.to_value())))
            }
            other => other,
        }
    }

    async fn open_watch(&self, call: &Call<'_>) -> ApiResult<Response<Body>> {
        let (selectors, form) = (Selectors::of(call)?, call.form()?);
        let store = &self.inner.store;
        let prefix = selectors.narrow(call, prefix(call.kind, call.path.namespace.as_deref()));
        let bookmarks = call.query.flag("allowWatchBookmarks");
        let send_initial = call.query.optional_flag("sendInitialEvents");
        let initial_events = send_initial == Some(true);
        let asked = call.query.revision()?.filter(|revision| revision.0 > 0);
        let current = store.revision();
        if let Some(asked) = asked.filter(|asked| *asked > current) {
            return Err(StoreError::Future { asked, current }.into());
        }
        let renewals = lease_cache::is_lease(call.kind).then(|| {
            let lease_cache = &self.inner.lease_cache;
            let asked = call
                .query
                .text("resourceVersion")
                .and_then(|text| text.parse().ok());
            let asked = asked.filter(|asked| *asked > 0);
            // The initial state already includes all renewals until now.
            let now = || lease_cache.list_revision(call.kind, current).0;
            lease_cache.watch_renewals(&prefix, asked.unwrap_or_else(now))
        });
        // With a revision, only later changes are sent; without one, the current state comes first.
        let (from, initial) = match asked {
            Some(from) if !initial_events => (from, None),
            None if send_initial == Some(false) => (current, None),
            _ => {
                let options = ListOptions {
                    prefix: prefix.clone(),
                    ..ListOptions::default()
                };
                let converter = needs_conversion(form, &selectors)
                    .then(|| self.converter(call.kind))
                    .flatten();
                let need = Need::for_answer(form);
                let selection = self
                    .select(call, options, &selectors, converter.as_ref(), need)
                    .await?;
                (selection.page.revision, Some(selection))
            }
        };
        let is_frugal = call.query.flag(frugal::PARAMETER);
        let (seconds_min, bookmark_interval) = if is_frugal {
            (frugal::WATCH_SECONDS_MIN, frugal::BOOKMARK_INTERVAL)
        } else {
            (WATCH_SECONDS_MIN, BOOKMARK_INTERVAL)
        };
        let timeout = match call.query.number::<u64>("timeoutSeconds")? {
            Some(seconds) if seconds > 0 => seconds.min(WATCH_SECONDS_MIN * 4),
            _ => rand::rng().random_range(seconds_min..seconds_min * 2),
        };
        let now = Instant::now();
        let watch = match selectors.node(&prefix) {
            Some(node) => self.inner.pod_index.watch(node, &prefix, from)?,
            None => store.watch(&prefix, from)?,
        };
        let stream = WatchStream {
            kind: call.requested_kind,
            selectors,
            form,
            include: form::include_object(&call.query)?,
            headers_sent: false,
            bookmarks,
            marks_removed_pods: !call.is_from_component(),
            pod_reader: PodReader::of(call),
            watch,
            ready: VecDeque::new(),
            initial: initial.map(|selection| Box::new(self.objects_of(call.kind, selection)) as _),
            initial_end: (initial_events && bookmarks).then_some(from),
            bookmark_interval,
            next_bookmark: now + bookmark_interval,
            ends: now + Duration::from_secs(timeout),
            timer: Box::pin(sleep_until(
                now + bookmark_interval.min(Duration::from_secs(timeout)),
            )),
            definition: DefinitionWatch::start(store, call.kind)?,
            outdated: {
                let api = self.clone();
                let is_lease = renewals.is_some();
                async move {
                    tokio::select! {
                        () = api.wait_until_outdated() => {}
                        () = api.wait_for_other_leader(), if is_lease => {}
                    }
                }
                .boxed()
            },
            renewals,
            api: self.clone(),
            ended: false,
        };
        // Boxed, because the state is moved several times for each event.
        let lines = futures::stream::unfold(Box::new(stream), |mut stream| async move {
            let line = stream.next().await?;
            Some((Ok::<_, std::convert::Infallible>(line), stream))
        });
        if !is_frugal {
            return Ok(json_response(200, Body::from_stream(lines)));
        }
        let mut window = frugal::Window::default();
        let mut response = json_response(
            200,
            Body::from_stream(futures::TryStreamExt::map_ok(lines, move |line| {
                window.encode(&line)
            })),
        );
        response.headers_mut().insert(
            header::CONTENT_ENCODING,
            HeaderValue::from_static(frugal::CONTENT_ENCODING),
        );
        Ok(response)
    }
}

impl WatchStream {
    /// The next line. `None` ends the watch.
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(line) = self.ready.pop_front() {
                return Some(line);
            }
            if self.ended {
                return None;
            }
            if let Some(initial) = &mut self.initial {
                match initial.next() {
                    Some(Ok(stored)) => {
                        self.push_event("ADDED", &stored.json);
                        if stored.json.len() >= DEFERRED_BYTES_MIN {
                            tokio::task::yield_now().await;
                        }
                    }
                    Some(Err(error)) => self.push_error(&error),
                    None => self.initial = None,
                }
                continue;
            }
            if let Some(revision) = self.initial_end.take() {
                self.push_bookmark(revision, true);
                continue;
            }
            let renewed = async {
                match &self.renewals {
                    Some(renewals) => renewals.changed().await,
                    None => std::future::pending().await,
                }
            };
            let defined = async {
                match &mut self.definition {
                    Some(definition) => definition.changed().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                change = self.watch.next() => match change {
                    Ok(Some(change)) => self.push_changes(change).await,
                    Ok(None) => self.ended = true,
                    Err(error) => self.push_store_error(error),
                },
                () = renewed => self.push_renewals(),
                () = &mut self.timer => self.on_timer().await,
                () = &mut self.outdated => self.ended = true,
                () = defined => self.ended = true,
            }
        }
    }

    /// Ends the watch, or sends a bookmark if one is due.
    async fn on_timer(&mut self) {
        let now = Instant::now();
        self.ended = now >= self.ends;
        if self.bookmarks && now >= self.next_bookmark {
            match self.watch.poll() {
                Ok(Some(change)) => self.push_changes(change).await,
                Ok(None) => self.push_bookmark(self.watch.progress(), false),
                Err(error) => self.push_store_error(error),
            }
        }
        let next = if self.bookmarks {
            self.next_bookmark
        } else {
            self.ends
        };
        self.timer.as_mut().reset(next.min(self.ends));
    }

    /// Sends a change. If a webhook has to convert objects, it gets those of the next changes too.
    async fn push_changes(&mut self, first: Change) {
        let converter = needs_conversion(self.form, &self.selectors)
            .then(|| self.api.converter(self.kind))
            .flatten();
        let Some(converter) = converter else {
            return self.push_change(first);
        };
        let mut changes = vec![first];
        while changes.len() < CONVERTED_TOGETHER
            // An error comes again with the next change.
            && let Ok(Some(next)) = self.watch.poll()
        {
            changes.push(next);
        }
        let objects = changes.iter_mut().flat_map(|change| {
            let needs_before = change.after.is_none() || !self.selectors.is_empty();
            let before = change.before.as_mut().filter(|_| needs_before);
            before.into_iter().chain(&mut change.after)
        });
        if let Err(error) = converter.convert_stored(objects.collect()).await {
            return self.push_error(&error);
        }
        for change in changes {
            self.push_change(change);
        }
    }

    /// Sends renewals of Leases, after the stored changes that they are based on.
    fn push_renewals(&mut self) {
        loop {
            match self.watch.poll() {
                Ok(Some(change)) => self.push_change(change),
                Ok(None) => break,
                Err(error) => return self.push_store_error(error),
            }
        }
        let renewals = self
            .renewals
            .as_mut()
            .map(|renewals| renewals.take(&self.api.inner.store));
        match renewals.unwrap_or_else(|| Ok(Vec::new())) {
            Ok(leases) => {
                for json in leases {
                    if self.selectors.match_json(&json) {
                        self.push_event("MODIFIED", &json);
                    }
                }
            }
            Err(error) => self.push_error(&error),
        }
    }

    /// Sends a change. With selectors, an object that starts to match is sent as added, and one that stops matching as
    /// deleted.
    fn push_change(&mut self, change: Change) {
        let is_removed = change.after.is_none();
        let chosen = |json: Option<Bytes>| json.filter(|json| self.selectors.match_json(json));
        let (event_type, json) = match (chosen(change.before), chosen(change.after)) {
            (None, Some(after)) => ("ADDED", after),
            (Some(_), Some(after)) => ("MODIFIED", after),
            (Some(before), None) => ("DELETED", self.with_last_renewal(&change.key, before)),
            (None, None) => return,
        };

        if is_removed
            && self.marks_removed_pods
            && let Some(last) = last_state(self.kind, &json)
        {
            // A client that resumes between the two events must still get the second.
            let earlier = Revision(change.revision.0.saturating_sub(1));
            for (event_type, revision) in [("MODIFIED", earlier), ("DELETED", change.revision)] {
                self.push_event(event_type, &encode::with_other_revision(&last, revision));
            }
            return;
        }

        let encode = || {
            // The last state of a deleted object gets the revision of the deletion.
            let revision = lease_cache::client_revision(self.kind, change.revision);
            self.encode(event_type, &encode::with_other_revision(&json, revision))
        };
        // A Table has ages, and its columns only once. Custom objects change with their definition.
        let line = if self.form == Form::Table || self.kind.strategy.custom().is_some() {
            encode()
        } else {
            let id = EventId {
                revision: change.revision,
                key: &change.key,
                event_type,
                kind: self.kind,
                form: self.form,
                is_reduced: self.is_reduced(&json),
            };
            self.api.inner.watch_events.get_or_encode(&id, encode)
        };
        self.push_line(line);
    }

    /// The last event of a Lease must not be older than the renewals before it.
    fn with_last_renewal(&self, key: &Key, json: Bytes) -> Bytes {
        if self.renewals.is_none() {
            return json;
        }
        let revision = json_text::text(&json, "/metadata/resourceVersion").parse();
        let Ok(revision) = revision.map(Revision) else {
            return json;
        };

        let stored = Stored {
            key: key.clone(),
            revision,
            json,
        };
        self.api
            .inner
            .lease_cache
            .with_renewal(self.kind, stored)
            .json
    }

    fn push_event(&mut self, event_type: &str, json: &[u8]) {
        self.push_line(self.encode(event_type, json));
    }

    fn push_line(&mut self, line: ApiResult<Bytes>) {
        match line {
            Ok(line) => self.ready.push_back(line),
            Err(error) => self.push_error(&error),
        }
        self.headers_sent = true;
        self.next_bookmark = Instant::now() + self.bookmark_interval;
    }

    fn is_reduced(&self, json: &[u8]) -> bool {
        let reader = self.pod_reader.as_ref();
        reader.is_some_and(|reader| reader.is_foreign(json))
    }

    /// The line of an event with a stored object.
    fn encode(&self, event_type: &str, json: &[u8]) -> ApiResult<Bytes> {
        let pod = self.is_reduced(json).then(|| reduced(json)).transpose()?;
        let json = pod.as_deref().unwrap_or(json);
        Ok(match self.form {
            Form::Json | Form::WithoutManagedFields | Form::Discovery => {
                let converted = form::to_version(self.kind, json)?;
                let json = converted.as_deref().unwrap_or(json);
                line(event_type, json.len() * 3 / 2, |line| {
                    managed_fields::write(json, self.form == Form::Json, line);
                })
            }
            Form::Metadata => {
                let partial = form::partial(json)?;
                line(event_type, partial.len(), |line| {
                    line.extend_from_slice(&partial);
                })
            }
            Form::Table => {
                let object = form::decode_row(self.kind, json)?;
                let metadata =
                    json!({"resourceVersion": object.field(["metadata", "resourceVersion"])});
                let headers = !self.headers_sent;
                let table = form::table(self.kind, &[object], metadata, self.include, headers);
                value_line(event_type, &table)
            }
        })
    }

    fn push_bookmark(&mut self, revision: Revision, initial_end: bool) {
        let revision = lease_cache::client_revision(self.kind, revision);
        let mut metadata =
            json!({"resourceVersion": revision.0.to_string(), "creationTimestamp": null});
        if initial_end {
            metadata.set("annotations", json!({INITIAL_EVENTS_END: "true"}));
        }
        let (kind, api_version) = match self.form {
            Form::Metadata => ("PartialObjectMetadata", "meta.k8s.io/v1".to_owned()),
            _ => (self.kind.kind, self.kind.api_version()),
        };
        let object = match self.form {
            Form::Table => form::table(self.kind, &[], metadata, self.include, false),
            _ => json!({"kind": kind, "apiVersion": api_version, "metadata": metadata}),
        };
        self.ready.push_back(value_line("BOOKMARK", &object));
        self.next_bookmark = Instant::now() + self.bookmark_interval;
    }

    fn push_store_error(&mut self, error: StoreError) {
        self.push_error(&ApiError::from(error));
    }

    fn push_error(&mut self, error: &ApiError) {
        self.ready.push_back(value_line("ERROR", &error.to_value()));
        self.ended = true;
    }
}
