//! Watches all objects on which the Gateways' routes depend.

use super::definitions::{self, Update};
use super::statuses::Statuses;
use crate::named_objects::{NamedObjects, ObjectReference};
use coracle_client::Client;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_ingress_rules::classes::CLASS;
use coracle_ingress_rules::gateway::objects::{Labels, Name};
use coracle_ingress_rules::gateway::{
    Cluster, ForeignPolicy, Kind, Network, Resource, Service, Sources,
};
use coracle_object::json_fields::{Fields, integer, text};
use futures::StreamExt;
use futures::stream::{AbortHandle, BoxStream, SelectAll, abortable};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A cache with its informer.
pub struct Watched<V> {
    events: BoxStream<'static, Event<Value>>,
    pub cache: ObjectCache<Name, V>,
}

impl<V: PartialEq> Watched<V> {
    pub fn new(client: &Client, path: &str, scope: Scope) -> Watched<V> {
        Watched::of(informer_at(client, path.to_owned(), scope))
    }

    fn of(events: BoxStream<'static, Event<Value>>) -> Watched<V> {
        Watched {
            events,
            cache: ObjectCache::default(),
        }
    }

    /// Returns whether anything has changed. Safe to cancel.
    pub async fn apply_next(&mut self, fields: impl Fn(Value) -> Option<V>) -> bool {
        let event = self.events.next().await;
        event.is_some_and(|event| apply(&mut self.cache, event, fields))
    }
}

fn apply<V: PartialEq>(
    cache: &mut ObjectCache<Name, V>,
    event: Event<Value>,
    fields: impl Fn(Value) -> Option<V>,
) -> bool {
    let mut is_changed = !cache.is_synced();
    cache.apply_changes(event, Name::of, fields, |_, _, _| is_changed = true);
    is_changed
}

#[derive(Clone, PartialEq, Eq)]
struct Revision {
    uid: String,
    generation: i64,
}

/// The objects of one definition.
struct Defined {
    revision: Revision,
    watch: AbortHandle,
    kind: Option<Kind>,
    resources: ObjectCache<Name, Arc<Resource>>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SecretData(Name);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct ConfigMapData(Name);

impl ObjectReference for SecretData {
    type Kind = Secret;
    type Content = Arc<Value>;

    fn scope(&self) -> Scope {
        Scope::named_in(&self.0.namespace, &self.0.name)
    }

    fn parse(&self, secret: Value) -> Option<Arc<Value>> {
        Some(Arc::new(json!({"data": secret.field("data")})))
    }
}

impl ObjectReference for ConfigMapData {
    type Kind = ConfigMap;
    type Content = Arc<Value>;

    fn scope(&self) -> Scope {
        Scope::named_in(&self.0.namespace, &self.0.name)
    }

    fn parse(&self, map: Value) -> Option<Arc<Value>> {
        Some(Arc::new(json!({"data": map.field("data")})))
    }
}

pub struct Objects {
    client: Client,
    definitions: Watched<Revision>,
    /// By the definition's name.
    defined: BTreeMap<String, Defined>,
    updates: SelectAll<BoxStream<'static, (String, Update)>>,
    namespaces: Watched<Arc<Labels>>,
    services: Watched<Arc<Service>>,
    ingress_class: Watched<Labels>,
    secrets: NamedObjects<SecretData>,
    config_maps: NamedObjects<ConfigMapData>,
}

impl Objects {
    pub fn new(client: &Client) -> Objects {
        let classes = "/apis/networking.k8s.io/v1/ingressclasses";
        Objects {
            client: client.clone(),
            definitions: Watched::of(definitions::watch(client, Scope::default())),
            defined: BTreeMap::new(),
            updates: SelectAll::new(),
            namespaces: Watched::new(client, "/api/v1/namespaces", Scope::default()),
            services: Watched::new(client, "/api/v1/services", Scope::default()),
            ingress_class: Watched::new(client, classes, Scope::named(CLASS)),
            secrets: NamedObjects::new(),
            config_maps: NamedObjects::new(),
        }
    }

    /// Waits for one event. Returns whether it has changed an input of the routes. Safe to cancel.
    pub async fn apply_next(&mut self, statuses: &Statuses) -> bool {
        let strings = |object: Value, field: &str| {
            Labels::deserialize(object.field(["metadata", field])).unwrap_or_default()
        };
        let revision = |definition: Value| {
            definitions::is_of_interest(text(&definition, "/metadata/name")).then(|| Revision {
                uid: text(&definition, "/metadata/uid").to_owned(),
                generation: integer(&definition, "/metadata/generation"),
            })
        };

        tokio::select! {
            is_changed = self.definitions.apply_next(revision) => {
                self.watch_definitions(statuses);
                is_changed
            }
            Some((name, update)) = self.updates.next() => self.apply_update(&name, update, statuses),
            is_changed = self.namespaces.apply_next(|own| Some(Arc::new(strings(own, "labels")))) => is_changed,
            is_changed = self.services.apply_next(|own| Some(Arc::new(Service::of(&own)))) => is_changed,
            is_changed = self.ingress_class.apply_next(|own| Some(strings(own, "annotations"))) => is_changed,
            Some(()) = self.secrets.changed() => true,
            Some(()) = self.config_maps.changed() => true,
        }
    }

    /// Starts afresh for each changed definition, whose versions may be others.
    fn watch_definitions(&mut self, statuses: &Statuses) {
        let current = self.definitions.cache.objects();
        self.defined.retain(|name, defined| {
            if current.get(&Name::new("", name)) != Some(&defined.revision) {
                defined.watch.abort();
                statuses.forget(defined.kind);
            }
            !defined.watch.is_aborted()
        });

        for (Name { name, .. }, revision) in current {
            self.defined.entry(name.clone()).or_insert_with(|| {
                let version = format!("{}/{}", revision.uid, revision.generation);
                let updates = definitions::watch_objects(&self.client, name.clone(), &version);
                let (updates, watch) = abortable(updates);
                let name = name.clone();
                self.updates
                    .push(updates.map(move |update| (name.clone(), update)).boxed());
                Defined {
                    revision: revision.clone(),
                    watch,
                    kind: None,
                    resources: ObjectCache::default(),
                }
            });
        }
    }

    fn apply_update(&mut self, name: &str, update: Update, statuses: &Statuses) -> bool {
        let Some(defined) = self.defined.get_mut(name) else {
            return false;
        };
        let Some((collection, event)) = update else {
            return apply(&mut defined.resources, Event::Restarted(Vec::new()), |_| {
                None
            });
        };

        defined.kind = collection.kind;
        statuses.store(&collection, &event);
        apply(&mut defined.resources, event, |object| {
            let resource = match collection.kind {
                Some(kind) => Resource::parse(kind, &object),
                None => {
                    Resource::ForeignPolicy(ForeignPolicy::parse(&collection.kind_name, &object)?)
                }
            };
            Some(Arc::new(resource))
        })
    }

    fn resources(&self) -> impl Iterator<Item = &Arc<Resource>> {
        self.defined
            .values()
            .flat_map(|defined| defined.resources.objects().values())
    }

    /// The error names the objects that are not listed yet.
    pub fn snapshot(&self, network: Network) -> Result<Cluster, &str> {
        let others = [
            (
                "CustomResourceDefinitions",
                self.definitions.cache.is_synced(),
            ),
            ("Namespaces", self.namespaces.cache.is_synced()),
            ("Services", self.services.cache.is_synced()),
            ("IngressClasses", self.ingress_class.cache.is_synced()),
        ];
        let defined = self
            .defined
            .iter()
            .map(|(name, own)| (name.as_str(), own.resources.is_synced()));
        if let Some((name, _)) = defined.chain(others).find(|(_, is_synced)| !is_synced) {
            return Err(name);
        }

        let namespaces = self.namespaces.cache.objects().iter();
        let secrets = self.secrets.contents.iter();
        let config_maps = self.config_maps.contents.iter();
        let class = self.ingress_class.cache.objects().values().next();
        Ok(Cluster {
            resources: self.resources().cloned().collect(),
            namespaces: namespaces
                .map(|(own, labels)| (own.name.clone(), labels.clone()))
                .collect(),
            services: self.services.cache.objects().clone(),
            secrets: secrets
                .map(|(own, data)| (own.0.clone(), data.clone()))
                .collect(),
            config_maps: config_maps
                .map(|(own, data)| (own.0.clone(), data.clone()))
                .collect(),
            ingress_defaults: class.cloned().unwrap_or_default(),
            network,
        })
    }

    /// Returns whether the last snapshot had all of them that exist.
    pub fn watch_sources(&mut self, sources: &Sources) -> bool {
        let secrets: Vec<_> = sources.secrets.iter().cloned().map(SecretData).collect();
        let config_maps: Vec<_> = sources
            .config_maps
            .iter()
            .cloned()
            .map(ConfigMapData)
            .collect();
        self.secrets
            .watch_only(&self.client, &secrets.iter().collect());
        self.config_maps
            .watch_only(&self.client, &config_maps.iter().collect());
        self.secrets.is_synced() && self.config_maps.is_synced()
    }

    /// Of all Gateways, also those of other classes.
    pub fn gateway_generations(&self) -> BTreeMap<Name, i64> {
        let gateways = self.resources().filter_map(|resource| match &**resource {
            Resource::Gateway(gateway) => {
                Some((gateway.metadata.name(), gateway.metadata.generation))
            }
            _ => None,
        });
        gateways.collect()
    }

    /// As an owner. `None`: it has been deleted.
    pub fn gateway_definition(&self) -> Option<Value> {
        let name = Kind::Gateway.definition();
        let uid = &self.defined.get(&name)?.revision.uid;
        Some(
            json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "name": name, "uid": uid}),
        )
    }

    pub fn unreadable(&self) -> Option<String> {
        self.resources().find_map(|resource| match &**resource {
            Resource::Unreadable { why, .. } => Some(why.clone()),
            _ => None,
        })
    }
}
