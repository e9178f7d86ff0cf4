//! The objects on which the Service depends.

use super::write::SLICES;
use coracle_client::Client;
use coracle_client::cache::ObjectCache;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_object::address_pool::{AddressPool, POOL, POOL_KEY};
use coracle_object::json_fields::{Fields, boolean, text};
use coracle_records::annotations::ingress::{NAMESPACE, SERVICE};
use futures::StreamExt;
use futures::stream::BoxStream;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// As in `addressType`.
pub const FAMILIES: [&str; 2] = ["IPv4", "IPv6"];

/// By `NAMESPACE/NAME`.
type Objects = ObjectCache<String, Value>;

#[derive(Default)]
pub struct State {
    /// Ours, and those of type `LoadBalancer`.
    pub services: Objects,
    /// Those that servers write.
    pub slices: Objects,
    pub pools: Objects,
    /// Only this server's.
    pub nodes: Objects,
}

pub fn key(object: &Value) -> String {
    format!(
        "{}/{}",
        text(object, "/metadata/namespace"),
        text(object, "/metadata/name")
    )
}

pub fn slice_name(node: &str, family: &str) -> String {
    format!("{SERVICE}-{node}-{}", family.to_lowercase())
}

/// The server of a slice, by its name, which cannot be edited.
pub fn node_of(slice: &Value) -> Option<&str> {
    let rest = text(slice, "/metadata/name")
        .strip_prefix(SERVICE)?
        .strip_prefix('-')?;
    rest.strip_suffix("-ipv4")
        .or_else(|| rest.strip_suffix("-ipv6"))
}

pub fn is_ready(slice: &Value) -> bool {
    boolean(slice, "/endpoints/0/conditions/ready")
}

pub fn has_our_name(service: &Value) -> bool {
    text(service, "/metadata/namespace") == NAMESPACE && text(service, "/metadata/name") == SERVICE
}

impl State {
    pub fn is_synced(&self) -> bool {
        [&self.services, &self.slices, &self.pools, &self.nodes]
            .iter()
            .all(|objects| objects.is_synced())
    }

    pub fn service(&self) -> Option<&Value> {
        self.services
            .objects()
            .values()
            .find(|service| has_our_name(service))
    }

    pub fn slices(&self) -> impl Iterator<Item = &Value> {
        self.slices.objects().values()
    }

    pub fn ready_nodes(&self) -> BTreeSet<&str> {
        self.slices()
            .filter(|slice| is_ready(slice))
            .filter_map(node_of)
            .collect()
    }

    pub fn node(&self) -> Option<&Value> {
        self.nodes.objects().values().next()
    }

    pub fn pool_text(&self) -> Option<&str> {
        self.pools
            .objects()
            .values()
            .next()?
            .field(["data", POOL_KEY])
            .as_str()
    }

    /// An invalid pool gives no addresses either.
    pub fn pool(&self) -> Option<AddressPool> {
        self.pool_text()?.parse().ok()
    }
}

type Events = BoxStream<'static, Event<Value>>;

pub struct Watches {
    services: Events,
    slices: Events,
    pools: Events,
    nodes: Events,
}

impl Watches {
    pub fn new(client: &Client, node: &str) -> Watches {
        let watch = |path: &str, name: Option<&str>| {
            let scope = Scope {
                field_selector: name.map(|name| format!("metadata.name={name}")),
                ..Scope::default()
            };
            informer_at(client, path.to_owned(), scope)
        };
        Watches {
            services: watch("/api/v1/services", None),
            slices: watch(SLICES, None),
            pools: watch(
                &format!("/api/v1/namespaces/{}/configmaps", POOL.0),
                Some(POOL.1),
            ),
            nodes: watch("/api/v1/nodes", Some(node)),
        }
    }

    pub async fn apply_next(&mut self, state: &mut State) {
        let service = |service: Value| {
            (has_our_name(&service) || text(&service, "/spec/type") == "LoadBalancer")
                .then_some(service)
        };
        let slice = |slice: Value| node_of(&slice).is_some().then_some(slice);
        let node = |node: Value| Some(json!({"metadata": node.field("metadata")}));

        tokio::select! {
            Some(event) = self.services.next() => state.services.apply(event, key, service),
            Some(event) = self.slices.next() => state.slices.apply(event, key, slice),
            Some(event) = self.pools.next() => state.pools.apply(event, key, Some),
            Some(event) = self.nodes.next() => state.nodes.apply(event, key, node),
        }
    }
}
