//! Finds the kinds to watch: those of Gateway API, and other controllers' policies for them.

use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_ingress_rules::gateway::{CLASS, CONTROLLER, GROUP, Kind, TARGET_FIELDS};
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use http::Method;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

pub fn name_of(kind: Kind) -> String {
    format!("{}.{GROUP}", kind.plural())
}

fn own_kind(definition: &str) -> Option<Kind> {
    Kind::ALL
        .into_iter()
        .find(|kind| name_of(*kind) == definition)
}

pub fn is_of_interest(definition: &str) -> bool {
    let plural = definition.split('.').next().unwrap_or_default();
    plural.ends_with("policies") || own_kind(definition).is_some()
}

/// Only their metadata, because a definition can have megabytes.
pub fn watch(client: &Client, scope: Scope) -> BoxStream<'static, Event<Value>> {
    informer_at(
        &client.clone().with_metadata_only(),
        DEFINITIONS.to_owned(),
        scope,
    )
}

/// Returns when the kind Gateway exists.
pub async fn wait(client: &Client, when_absent: impl Fn()) {
    let mut events = watch(client, Scope::named(&name_of(Kind::Gateway)));
    while let Some(event) = events.next().await {
        match event {
            Event::Restarted(all) if all.is_empty() => when_absent(),
            Event::Deleted(_) => {}
            Event::Restarted(_) | Event::Applied(_) => return,
        }
    }
}

#[derive(Deserialize)]
struct Definition {
    spec: Spec,
}

#[derive(Deserialize)]
struct Spec {
    group: String,
    names: Names,
    versions: Vec<Version>,
}

#[derive(Deserialize)]
struct Names {
    kind: String,
    plural: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Version {
    name: String,
    served: bool,
    storage: bool,
    schema: Validation,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Validation {
    #[serde(rename = "openAPIV3Schema")]
    root: Properties<BTreeMap<String, Properties<BTreeMap<String, Field>>>>,
}

/// Only its name matters.
type Field = Option<IgnoredAny>;

#[derive(Default, Deserialize)]
#[serde(default)]
struct Properties<T> {
    properties: T,
}

impl Version {
    fn may_have_targets(&self) -> bool {
        let spec = self.schema.root.properties.get("spec");
        let fields = spec
            .map(|spec| &spec.properties)
            .filter(|fields| !fields.is_empty());
        fields.is_none_or(|fields| {
            TARGET_FIELDS
                .iter()
                .any(|field| fields.contains_key(*field))
        })
    }
}

/// Where the objects of a definition are.
#[derive(Debug)]
pub struct Collection {
    /// `None`: another controller's policy.
    pub kind: Option<Kind>,
    pub kind_name: String,
    /// Such as `/apis/GROUP/VERSION`.
    pub prefix: String,
    pub plural: String,
}

impl Collection {
    /// `None`: it serves nothing that matters here.
    fn of(name: &str, Definition { spec }: Definition) -> Option<Collection> {
        let kind = own_kind(name);
        // The stored version needs no conversion, whose webhook may have gone with its controller.
        let served = spec.versions.iter().filter(|version| version.served);
        let version = served.max_by_key(|version| version.storage)?;
        (kind.is_some() || version.may_have_targets()).then(|| Collection {
            kind,
            kind_name: spec.names.kind.clone(),
            prefix: format!("/apis/{}/{}", spec.group, version.name),
            plural: spec.names.plural.clone(),
        })
    }
}

/// An event of a definition's objects. `None`: they need no watch.
pub type Update = Option<(Arc<Collection>, Event<Value>)>;

/// Reads the definition, and then follows its objects.
pub fn watch_objects(client: &Client, name: String) -> BoxStream<'static, Update> {
    let client = client.clone();
    let opening = async move {
        let mut versions = informer_at(&client, DEFINITIONS.to_owned(), Scope::named(&name));
        let definition = match versions.next().await {
            Some(Event::Restarted(mut all)) => all.pop(),
            _ => None,
        };
        // It was deleted, and its stream will be dropped. Until then its objects are unknown.
        let Some(definition) = definition else {
            return stream::pending().boxed();
        };
        let Some(collection) = Collection::of(&name, definition).map(Arc::new) else {
            return stream::once(ready(None)).boxed();
        };

        let path = format!("{}/{}", collection.prefix, collection.plural);
        let is_class = collection.kind == Some(Kind::GatewayClass);
        let creating = is_class.then(|| create_class(client.clone(), path.clone()).into_stream());
        let creating = stream::iter(creating)
            .flatten()
            .filter_map(|()| ready(None));

        let events = informer_at(&client, path, Scope::default());
        let updates = events.map(move |event| Some((collection.clone(), event)));
        stream::select(updates, creating).boxed()
    };
    opening.flatten_stream().boxed()
}

/// An existing one stays unchanged, because users may have edited it.
async fn create_class(client: Client, collection: String) {
    let class = json!({
        "apiVersion": collection.trim_start_matches("/apis/").rsplit_once('/').map(|(version, _)| version),
        "kind": Kind::GatewayClass.name(),
        "metadata": {"name": CLASS},
        "spec": {"controllerName": CONTROLLER},
    });
    let mut back_off = BackOff::default();
    loop {
        let content = Some(("application/json", &class));
        match client.send_value(Method::POST, &collection, content).await {
            Err(error) if error.code() != Some(409) => {
                tracing::debug!("cannot create GatewayClass {CLASS} yet: {error}");
                tokio::time::sleep(back_off.next_pause()).await;
            }
            _ => return,
        }
    }
}
