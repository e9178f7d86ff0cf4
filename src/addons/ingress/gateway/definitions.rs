//! Finds the kinds to watch: those of Gateway API, and other controllers' policies for them.

use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_ingress_rules::gateway::{
    CLASS, CONTROLLER, Kind, TARGET_FIELDS, may_define_foreign_policies,
};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::text;
use futures::future::ready;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use http::Method;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::Notify;

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn own_kind(definition: &str) -> Option<Kind> {
    Kind::ALL
        .into_iter()
        .find(|kind| kind.definition() == definition)
}

pub fn is_of_interest(definition: &str) -> bool {
    may_define_foreign_policies(definition) || own_kind(definition).is_some()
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
    // The previous process has got past this.
    let metadata_only = client.clone().with_metadata_only();
    if metadata_only.has_inherited(DEFINITIONS) {
        return;
    }

    let mut events = watch(client, Scope::named(&Kind::Gateway.definition()));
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
    #[serde(default)]
    status: Value,
}

impl Definition {
    /// Until then it has no objects, and their list is not found.
    fn is_established(&self) -> bool {
        has_condition(&json!({"status": self.status}), "Established")
    }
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
#[derive(Debug, Serialize, Deserialize)]
pub struct Collection {
    /// `None`: another controller's policy.
    #[serde(skip)]
    pub kind: Option<Kind>,
    pub kind_name: String,
    /// Such as `/apis/GROUP/VERSION`.
    pub prefix: String,
    pub plural: String,
}

impl Collection {
    /// `None`: it serves nothing that matters here.
    fn of(name: &str, Definition { spec, .. }: Definition) -> Option<Collection> {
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

/// Waits until the definition is established, and then follows its objects. In place of the large definition, only its
/// collection is saved, under its `revision`.
pub fn watch_objects(client: &Client, name: String, revision: &str) -> BoxStream<'static, Update> {
    let mut saved = client.saved_list(format!("{DEFINITIONS}/{name}/{revision}"));
    let inherited = saved.as_mut().and_then(|list| list.take_inherited()?.pop());
    let collections = match inherited.and_then(|json| serde_json::from_slice(&json).ok()) {
        Some(collection) => stream::iter([Found::Established(collection)]).boxed(),
        None => find_collection(client.clone(), name.clone()),
    };

    let client = client.clone();
    // The end of the stream would drop the saved collection.
    let collections = collections.chain(stream::pending());
    let updates = collections.flat_map(move |found| {
        let Found::Established(collection) = found else {
            return stream::once(ready(None)).boxed();
        };
        if let Some(saved) = &mut saved {
            let json = json!(collection).to_string().into_bytes();
            saved.record("", Event::Restarted(vec![json]));
        }

        match collection {
            Some(collection) => {
                let kind = own_kind(&name);
                follow(client.clone(), Arc::new(Collection { kind, ..collection }))
            }
            None => stream::once(ready(None)).boxed(),
        }
    });
    updates.boxed()
}

enum Found {
    NotEstablished,
    /// With the result of [`Collection::of`].
    Established(Option<Collection>),
}

/// Ends when the definition is established.
fn find_collection(client: Client, name: String) -> BoxStream<'static, Found> {
    let opening = async move {
        client.catch_up().await;
        let client = client.with_saver(None);
        let mut versions = informer_at(&client, DEFINITIONS.to_owned(), Scope::named(&name))
            .filter_map(|event| {
                ready(match event {
                    Event::Restarted(mut all) => all.pop(),
                    Event::Applied(definition) => Some(definition),
                    Event::Deleted(_) => None,
                })
            });

        let first = versions.next().await.filter(Definition::is_established);
        let meanwhile = stream::iter(first.is_none().then_some(Found::NotEstablished));
        let established = async move {
            let mut all = stream::iter(first)
                .chain(versions)
                .filter(|own| ready(own.is_established()));
            Found::Established(all.next().await.and_then(|own| Collection::of(&name, own)))
        };
        meanwhile.chain(established.into_stream())
    };
    opening.flatten_stream().boxed()
}

/// Also creates our class whenever it is missing.
fn follow(client: Client, collection: Arc<Collection>) -> BoxStream<'static, Update> {
    let path = format!("{}/{}", collection.prefix, collection.plural);
    let events = informer_at::<Value>(&client, path.clone(), Scope::default());

    let is_missing = Arc::new(Notify::new());
    let notice = is_missing.clone();
    let updates = events.map(move |event| {
        let is_ours = |class: &Value| text(class, "/metadata/name") == CLASS;
        let lacks_ours = match &event {
            Event::Restarted(all) => !all.iter().any(is_ours),
            Event::Applied(_) => false,
            Event::Deleted(class) => is_ours(class),
        };
        if lacks_ours && collection.kind == Some(Kind::GatewayClass) {
            notice.notify_one();
        }
        Some((collection.clone(), event))
    });

    let creating = async move {
        loop {
            is_missing.notified().await;
            create_class(&client, &path).await;
        }
    };
    stream::select(updates, creating.into_stream()).boxed()
}

/// An existing one stays unchanged, because users may have edited it.
async fn create_class(client: &Client, collection: &str) {
    let class = json!({
        "apiVersion": collection.trim_start_matches("/apis/").rsplit_once('/').map(|(version, _)| version),
        "kind": Kind::GatewayClass.name(),
        "metadata": {"name": CLASS},
        "spec": {"controllerName": CONTROLLER},
    });
    let mut back_off = BackOff::default();
    loop {
        let content = Some(("application/json", &class));
        match client.send_value(Method::POST, collection, content).await {
            Err(error) if error.code() != Some(409) => {
                tracing::debug!("cannot create GatewayClass {CLASS} yet: {error}");
                tokio::time::sleep(back_off.next_pause()).await;
            }
            _ => return,
        }
    }
}
