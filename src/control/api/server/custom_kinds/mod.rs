//! The kinds that CustomResourceDefinitions add.
//!
//! Each server reads them from its own store and follows all changes, so a kind is served as soon as its definition is
//! established. Schemas are compiled when an object of the kind is first used.

mod definition_watch;
mod establish;
mod finalize;
mod request_conversions;
mod webhook_conversion;

pub use definition_watch::DefinitionWatch;
pub use establish::run as establish;
pub use finalize::mark_deleted;
pub use request_conversions::RequestConversions;

use crate::kinds::custom::compiled_cache::CompiledCache;
use crate::kinds::custom::{Compiled, CustomVersion, PREFIX, Slot};
use crate::kinds::{Kind, Subresource};
use crate::status::ApiResult;
use coracle_object::json_fields::text;
use coracle_object::selector::SelectableField;
use coracle_store::{Change, Key, Store, Watch};
use parking_lot::{Mutex, MutexGuard};
use serde::Deserialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::Semaphore;
pub use webhook_conversion::Converter;
use webhook_conversion::{CONCURRENT_REQUESTS, WebhookClients};

/// Definitions read from the store at a time. Each may have a megabyte.
const CHUNK_ROWS: usize = 10;

/// Whether these are definitions.
pub fn is_definition(kind: &Kind) -> bool {
    kind.group == "apiextensions.k8s.io"
}

/// All custom kinds, as of the last call.
pub struct CustomKinds {
    store: Store,
    state: Mutex<State>,
    clients: Arc<WebhookClients>,
    cache: Arc<CompiledCache>,
}

#[derive(Default)]
struct State {
    /// `None`: nothing was read yet, or changes were missed.
    watch: Option<Watch>,
    /// By name: `widgets.example.com`.
    definitions: BTreeMap<String, Served>,
    /// Kinds live as long as the process, so that requests can refer to them. An equal kind is used again.
    leaked: HashMap<String, &'static Kind>,
}

/// An established definition.
struct Served {
    slot: Arc<Slot>,
    /// A kind for each served version, the preferred one first.
    kinds: Vec<&'static Kind>,
    /// The `clientConfig` of its conversion webhook, if it has versions to convert between.
    webhook: Option<Value>,
}

/// The fields of a definition that discovery needs. Its schemas are skipped.
#[derive(Debug, Deserialize)]
struct Summary {
    metadata: Metadata,
    spec: Spec,
    #[serde(default)]
    status: Status,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    #[serde(default)]
    resource_version: String,
    #[serde(default)]
    deletion_timestamp: Option<String>,
}

#[derive(Debug, Deserialize)]
struct Spec {
    group: String,
    scope: String,
    versions: Vec<VersionSummary>,
    #[serde(default)]
    conversion: Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct Status {
    conditions: Option<Vec<Condition>>,
    accepted_names: ResourceNames,
}

#[derive(Debug, Deserialize)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct ResourceNames {
    plural: String,
    singular: String,
    kind: String,
    list_kind: String,
    short_names: Option<Vec<String>>,
    categories: Option<Vec<String>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct VersionSummary {
    name: String,
    served: bool,
    #[serde(default)]
    storage: bool,
    #[serde(default)]
    deprecated: bool,
    #[serde(default)]
    deprecation_warning: Option<String>,
    #[serde(default)]
    subresources: Option<Subresources>,
    #[serde(default)]
    selectable_fields: Option<Vec<SelectablePath>>,
}

#[derive(Debug, Deserialize)]
struct Subresources {
    #[serde(default)]
    status: Option<serde::de::IgnoredAny>,
    #[serde(default)]
    scale: Option<serde::de::IgnoredAny>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SelectablePath {
    json_path: String,
}

impl Summary {
    fn is_established(&self) -> bool {
        let conditions = self.status.conditions.iter().flatten();
        let mut established = conditions.filter(|condition| condition.kind == "Established");
        established.any(|condition| condition.status == "True")
    }
}

impl CustomKinds {
    pub fn new(store: Store) -> CustomKinds {
        CustomKinds {
            store,
            state: Mutex::default(),
            clients: Arc::default(),
            cache: Arc::default(),
        }
    }

    /// The kind for a path's group, version and resource.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
        let state = self.current().ok()?;
        let served = state.definitions.get(&format!("{plural}.{group}"))?;
        let mut kinds = served.kinds.iter();
        kinds.find(|kind| kind.version == version).copied()
    }

    /// All kinds in all served versions.
    pub fn all(&self) -> Vec<&'static Kind> {
        self.try_all().unwrap_or_else(|error| {
            tracing::error!("cannot read custom resource definitions: {}", error.message);
            Vec::new()
        })
    }

    fn try_all(&self) -> ApiResult<Vec<&'static Kind>> {
        let state = self.current()?;
        let definitions = state.definitions.values();
        Ok(definitions
            .flat_map(|served| served.kinds.clone())
            .collect())
    }

    /// The state after all changes of this server's store.
    fn current(&self) -> ApiResult<MutexGuard<'_, State>> {
        let mut state = self.state.lock();
        if state.watch.is_some() {
            loop {
                match state.watch.as_mut().map(Watch::poll) {
                    Some(Ok(Some(change))) => self.update(&mut state, &change),
                    Some(Ok(None)) => return Ok(state),
                    // The history was compacted.
                    _ => break,
                }
            }
        }
        self.read(&mut state)?;
        Ok(state)
    }

    /// Unchanged definitions keep their kinds and compiled schemas.
    fn read(&self, state: &mut State) -> ApiResult<()> {
        let revision = self.store.revision();
        // Before the scan, because the history may have moved on after it.
        let watch = self.store.watch(PREFIX, revision)?;

        let mut deleted: BTreeSet<String> = state.definitions.keys().cloned().collect();
        for item in self.store.scan(PREFIX, CHUNK_ROWS).at(revision) {
            let item = item?;
            let name = item.key.0.trim_start_matches(PREFIX);
            deleted.remove(name);

            let known = state.definitions.get(name);
            let known = known.map(|served| served.slot.revision.load(Ordering::Relaxed));
            if known != Some(item.revision.0) {
                // It may have been deleted and created again.
                self.remove(state, name);
                self.insert(state, &item.key, &item.json);
            }
        }
        for name in deleted {
            self.remove(state, &name);
        }

        state.watch = Some(watch);
        Ok(())
    }

    fn update(&self, state: &mut State, change: &Change) {
        match &change.after {
            Some(json) => self.insert(state, &change.key, json),
            None => self.remove(state, change.key.0.trim_start_matches(PREFIX)),
        }
    }

    fn remove(&self, state: &mut State, name: &str) {
        self.clients.remove(name);
        if let Some(served) = state.definitions.remove(name) {
            served.slot.forget();
        }
    }

    fn insert(&self, state: &mut State, key: &Key, json: &[u8]) {
        let name = key.0.trim_start_matches(PREFIX).to_owned();
        let present = state.definitions.remove(&name);
        let slot = present.map(|served| served.slot);
        if let Some(slot) = &slot {
            slot.forget();
        }
        let summary: Summary = match serde_json::from_slice(json) {
            Ok(summary) => summary,
            Err(error) => {
                tracing::error!(definition = name, "cannot be read: {error}");
                return;
            }
        };
        if !summary.is_established() {
            return;
        }
        let slot = slot.unwrap_or_else(|| {
            Arc::new(Slot {
                store: self.store.clone(),
                name: name.clone(),
                compiled: Mutex::new(Compiled::NotYet),
                cache: self.cache.clone(),
                revision: AtomicU64::new(0),
                stored_version: Mutex::new(None),
                has_webhook: AtomicBool::new(false),
                is_terminating: AtomicBool::new(false),
                conversions: Semaphore::new(CONCURRENT_REQUESTS),
            })
        });
        let revision = summary.metadata.resource_version.parse();
        slot.revision
            .store(revision.unwrap_or_default(), Ordering::Relaxed);
        let is_terminating = summary.metadata.deletion_timestamp.is_some();
        slot.is_terminating.store(is_terminating, Ordering::Relaxed);
        let has_webhook = text(&summary.spec.conversion, "/strategy") == "Webhook";
        slot.has_webhook.store(has_webhook, Ordering::Relaxed);
        let stored = summary.spec.versions.iter().find(|version| version.storage);
        *slot.stored_version.lock() = stored.map(|version| version.name.clone());
        let mut served: Vec<&VersionSummary> = summary
            .spec
            .versions
            .iter()
            .filter(|version| version.served)
            .collect();
        served.sort_by(|one, two| coracle_custom_resources::compare_versions(&two.name, &one.name));
        let kinds = served
            .into_iter()
            .map(|version| leak(&mut state.leaked, &slot, &summary, version));
        let kinds = kinds.collect();
        let webhook = summary.spec.conversion.pointer("/webhook/clientConfig");
        let webhook = webhook.filter(|_| summary.spec.versions.len() > 1).cloned();
        state.definitions.insert(
            name,
            Served {
                slot,
                kinds,
                webhook,
            },
        );
    }
}

/// The warning for clients of a deprecated version.
fn deprecation(summary: &Summary, version: &VersionSummary) -> String {
    if let Some(warning) = &version.deprecation_warning {
        return warning.clone();
    }
    let versions = summary.spec.versions.iter();
    let current = versions.filter(|version| version.served && !version.deprecated);
    coracle_custom_resources::deprecation_warning(
        &summary.spec.group,
        &summary.status.accepted_names.kind,
        &version.name,
        current.map(|version| version.name.as_str()),
    )
}

/// A kind that lives as long as the process. Definitions change rarely, and only their names are kept.
fn leak(
    leaked: &mut HashMap<String, &'static Kind>,
    slot: &Arc<Slot>,
    summary: &Summary,
    version: &VersionSummary,
) -> &'static Kind {
    let deprecation = version.deprecated.then(|| deprecation(summary, version));
    let identity = format!(
        "{:p} {:?} {} {:?} {:?}",
        Arc::as_ptr(slot),
        summary.status.accepted_names,
        summary.spec.scope,
        version,
        deprecation
    );
    if let Some(kind) = leaked.get(&identity) {
        return kind;
    }
    let text = |text: &str| -> &'static str { Box::leak(text.to_owned().into_boxed_str()) };
    let texts = |texts: &Option<Vec<String>>| -> &'static [&'static str] {
        let texts = texts.iter().flatten().map(|part| text(part));
        Box::leak(texts.collect::<Vec<_>>().into_boxed_slice())
    };
    let (names, group) = (&summary.status.accepted_names, &summary.spec.group);
    let parts = version.subresources.as_ref();
    let mut subresources = Vec::new();
    if parts.is_some_and(|parts| parts.status.is_some()) {
        subresources.push(Subresource::Status);
    }
    if parts.is_some_and(|parts| parts.scale.is_some()) {
        subresources.push(Subresource::Scale);
    }
    let paths = version.selectable_fields.iter().flatten();
    let selectable = paths.map(|path| {
        let path = path.json_path.trim_start_matches('.');
        let pointer = format!("/{}", path.replace('.', "/"));
        (text(path), text(&pointer), "")
    });
    // Named like the others, so that an unknown field is answered as for built-in kinds with fields of their own.
    let own_name: SelectableField = ("metadata.name", "/metadata/name", "");
    let selectable: Vec<SelectableField> = selectable.chain([own_name]).collect();
    let custom = CustomVersion {
        slot: slot.clone(),
        version: text(&version.name),
        list_kind: text(&names.list_kind),
        has_status: subresources.contains(&Subresource::Status),
    };
    let strategy: &'static CustomVersion = Box::leak(Box::new(custom));
    let kind = Kind {
        version: text(&version.name),
        short_names: texts(&names.short_names),
        categories: texts(&names.categories),
        namespaced: summary.spec.scope != "Cluster",
        subresources: Box::leak(subresources.into_boxed_slice()),
        selectable: Box::leak(selectable.into_boxed_slice()),
        deprecated: deprecation.as_deref().map(text),
        ..Kind::new(
            text(group),
            text(&names.kind),
            [text(&names.plural), text(&names.singular)],
            strategy,
        )
    };
    let kind: &'static Kind = Box::leak(Box::new(kind));
    leaked.insert(identity, kind);
    kind
}
