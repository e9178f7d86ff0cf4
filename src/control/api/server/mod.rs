//! Serves requests. [`Api`] has the state that they share, and each module adds the methods of its step.
//!
//! A request passes [`connections`], `authn`, `routing`, [`authz`] and one of the `verbs`; a write also `admission`. Only
//! [`connections`] handles sockets.

mod account_health;
mod admission;
pub mod aggregation;
mod allocation;
pub mod audit;
mod authn;
pub mod authz;
pub mod bootstrap;
mod budgets;
pub mod connections;
mod contention;
pub mod custom_kinds;
mod discovery;
pub(crate) mod encoding;
mod flow_control;
mod migration;
mod monitoring;
pub mod objects;
pub mod openapi;
pub mod outbound;
mod proxy;
pub mod request;
mod routing;
mod settings;
pub mod sites;
pub mod user_limits;
mod verbs;
mod webhook_health;

#[cfg(test)]
mod tests;

pub use authn::oidc::AuthenticationConfig;
pub use authz::node_limits::writes as node_writes;
pub use budgets::share_with_servers;
pub use discovery::{GIT_VERSION, SOURCE, Source, architecture};
pub use routing::dispatch::is_forwarded;
pub use settings::Settings;

use crate::kinds::{self, Kind};
use crate::tokens::{self, Verifier};
use crate::{AdminApi, BackupRelay, Identity, LeaderTransport, NodeTransport, User};
use allocation::ip_families::ServiceNetworks;
use allocation::pod_cidrs;
use authz::rbac::PolicyCache;
use axum::body::Body;
use coracle_client::{ClientError, Transport};
use coracle_exposition::TextEncoder;
use coracle_mesh::PeerId;
use coracle_object::json_fields::FieldsMut;
use coracle_raft::Writer;
use coracle_store::{Key, Revision, Store};
use futures::future::BoxFuture;
use http::{HeaderMap, Request, Response};
use request::ResourcePath;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch::Receiver;
use verbs::watch_events;

/// Audiences of tokens for this API.
fn api_audiences() -> Vec<String> {
    vec![tokens::ISSUER.to_owned()]
}

/// Handles API requests, without any sockets. Clones share their state.
#[derive(Clone)]
pub struct Api {
    inner: Arc<Inner>,
}

struct Inner {
    store: Store,
    writer: Writer,
    nodes: Arc<dyn NodeTransport>,
    kinds: &'static [Kind],
    custom_kinds: custom_kinds::CustomKinds,
    aggregated_apis: aggregation::AggregatedApis,
    aggregated_documents: aggregation::Documents,
    open_api_cache: openapi::cache::Cache,
    request_metrics: monitoring::request_metrics::RequestMetrics,
    audit: audit::Audit,
    accounts: parking_lot::Mutex<account_health::Accounts>,
    contention: parking_lot::Mutex<contention::Ledger>,
    outbound: outbound::Outbound,
    webhooks: admission::Webhooks,
    admission_policies: admission::Policies,
    identity: Identity,
    started: std::time::Instant,
    tokens: Verifier,
    settings: Settings,
    policy: PolicyCache,
    pod_index: authz::node_limits::PodIndex,
    flow_control: flow_control::FlowControl,
    budgets: budgets::MemoryBudgets,
    /// Renewals of Leases that are not in the store.
    lease_cache: objects::lease_cache::LeaseCache,
    watch_events: watch_events::EventCache,
    /// Serializes changes to the quotas and disruption budgets of a namespace.
    namespace_locks: objects::namespace_locks::NamespaceLocks,
    /// Whether the cluster has a ResourceQuota, until the watch sees a change.
    any_quota: parking_lot::Mutex<Option<(bool, coracle_store::Watch)>>,
    /// Services may have IPv4 and IPv6 addresses.
    is_dual_stack: AtomicBool,
    /// The current address of this server.
    address: parking_lot::Mutex<std::net::SocketAddr>,
    batches: Arc<tokio::sync::Semaphore>,
    /// Unset in tests without an admin API.
    admin_api: OnceLock<Arc<dyn AdminApi>>,
    backup_relay: OnceLock<BackupRelay>,
    /// Set on a hub.
    site_proxy: parking_lot::Mutex<Option<std::sync::Weak<dyn sites::SiteProxy>>>,
    /// Unset on a single-server cluster.
    leader: OnceLock<Arc<dyn LeaderTransport>>,
    /// Nodes that were removed from the cluster. Unset without a mesh.
    removed_nodes: OnceLock<Receiver<BTreeSet<PeerId>>>,
    witnesses: OnceLock<Receiver<BTreeSet<PeerId>>>,
    agent_networks: OnceLock<pod_cidrs::AgentNetworksCheck>,
    /// Adds the metrics of this process's other parts to the API server's.
    more_metrics: OnceLock<MetricsSource>,
}

/// Writes metrics on a page.
pub type MetricsSource = Box<dyn Fn(&mut TextEncoder) + Send + Sync>;

fn accept(headers: &HeaderMap) -> Option<&str> {
    headers.get(http::header::ACCEPT)?.to_str().ok()
}

fn is_pod_connection(path: &ResourcePath) -> bool {
    matches!(
        path.subresource.as_deref(),
        Some("log" | "exec" | "attach" | "portforward" | "proxy")
    )
}

/// The store key of an object.
fn key(kind: &Kind, namespace: Option<&str>, name: &str) -> Key {
    let (resource, group) = kind
        .stored_below
        .map_or((kind.plural, kind.group), |resource| (resource, ""));
    let dot = if group.is_empty() { "" } else { "." };
    Key(match namespace {
        Some(namespace) => [resource, dot, group, "/", namespace, "/", name].concat(),
        None => [resource, dot, group, "/", name].concat(),
    })
}

/// The prefix of the store keys of a kind, or of its objects in one namespace.
fn prefix(kind: &Kind, namespace: Option<&str>) -> String {
    key(kind, namespace, "").0
}

impl Api {
    pub fn new(
        store: Store,
        writer: Writer,
        nodes: Arc<dyn NodeTransport>,
        identity: Identity,
        settings: Settings,
    ) -> Api {
        let outbound = outbound::Outbound::new(store.clone(), nodes.clone());
        Api {
            inner: Arc::new(Inner {
                tokens: Verifier::new(store.clone(), identity.token_keys.clone()),
                policy: PolicyCache::new(store.clone()),
                pod_index: authz::node_limits::PodIndex::new(store.clone()),
                flow_control: flow_control::FlowControl::new(store.clone()),
                budgets: budgets::MemoryBudgets::default(),
                custom_kinds: custom_kinds::CustomKinds::new(store.clone()),
                aggregated_apis: aggregation::AggregatedApis::new(store.clone(), kinds::all()),
                aggregated_documents: aggregation::Documents::default(),
                open_api_cache: openapi::cache::Cache::default(),
                accounts: parking_lot::Mutex::default(),
                contention: parking_lot::Mutex::default(),
                webhooks: admission::Webhooks::new(&store, &outbound),
                admission_policies: admission::Policies::new(&store),
                outbound,
                store,
                writer,
                nodes,
                kinds: kinds::all(),
                request_metrics: monitoring::request_metrics::RequestMetrics::default(),
                audit: audit::Audit::default(),
                address: parking_lot::Mutex::new(identity.address),
                identity,
                started: std::time::Instant::now(),
                lease_cache: objects::lease_cache::LeaseCache::default(),
                watch_events: watch_events::EventCache::default(),
                namespace_locks: objects::namespace_locks::NamespaceLocks::default(),
                any_quota: None.into(),
                is_dual_stack: AtomicBool::new(false),
                batches: Arc::new(tokio::sync::Semaphore::new(routing::batch::BATCHES_MAX)),
                admin_api: OnceLock::new(),
                backup_relay: OnceLock::new(),
                site_proxy: None.into(),
                leader: OnceLock::new(),
                removed_nodes: OnceLock::new(),
                witnesses: OnceLock::new(),
                agent_networks: OnceLock::new(),
                more_metrics: OnceLock::new(),
                settings,
            }),
        }
    }

    /// All kinds that are served at the moment.
    fn all_kinds(&self) -> Cow<'static, [Kind]> {
        let custom = self.inner.custom_kinds.all();
        if custom.is_empty() {
            return Cow::Borrowed(self.inner.kinds);
        }
        let custom = custom.into_iter().cloned();
        Cow::Owned(self.inner.kinds.iter().cloned().chain(custom).collect())
    }

    /// Whether this server's store has such an object in the namespace. `kind` is a name such as `Pod`, of any group.
    pub fn has_object(
        &self,
        kind: &str,
        namespace: &str,
        name: &str,
    ) -> crate::status::ApiResult<bool> {
        let kinds = self.inner.kinds.iter().chain(self.inner.custom_kinds.all());
        for found in kinds.filter(|known| known.namespaced && known.kind == kind) {
            if self
                .inner
                .store
                .get(&key(found, Some(namespace), name))?
                .is_some()
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The kind for a path's group, version and resource.
    fn find_kind(&self, group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
        discovery::find(self.inner.kinds, group, version, plural)
            .or_else(|| self.inner.custom_kinds.find(group, version, plural))
    }

    /// Allows dual-stack Services, as the cluster's pods are dual-stack.
    pub fn enable_dual_stack(&self) {
        self.inner.is_dual_stack.store(true, Ordering::Relaxed);
    }

    fn service_networks(&self) -> ServiceNetworks {
        ServiceNetworks {
            v4: self.inner.settings.service_network,
            is_dual: self.inner.is_dual_stack.load(Ordering::Relaxed),
        }
    }

    /// Replaces the address in [`Identity`], for the next [`bootstrap::bootstrap`].
    pub fn set_address(&self, address: std::net::IpAddr) {
        self.inner.address.lock().set_ip(address);
    }

    /// Sets the handler of requests below `/coracle/`. Only the first call has an effect.
    pub fn set_admin_api(&self, admin_api: Arc<dyn AdminApi>) {
        let _ = self.inner.admin_api.set(admin_api);
    }

    /// Sets the handler of requests below `/coracle-backup/`. Only the first call has an effect.
    pub fn set_backup_relay(&self, relay: BackupRelay) {
        let _ = self.inner.backup_relay.set(relay);
    }

    /// Sets how requests are forwarded to the leader. Only the first call has an effect.
    pub fn set_leader_transport(&self, leader: Arc<dyn LeaderTransport>) {
        let _ = self.inner.leader.set(leader);
    }

    /// Rejects the certificates of these nodes. Only the first call has an effect.
    pub fn set_removed_nodes(&self, removed: Receiver<BTreeSet<PeerId>>) {
        let _ = self.inner.removed_nodes.set(removed);
    }

    /// Adds metrics to those of `/metrics`. Only the first call has an effect.
    pub fn set_more_metrics(&self, write: MetricsSource) {
        let _ = self.inner.more_metrics.set(write);
    }

    /// A transport for components of this process, acting as `user`. A node in this process is a server, so it gets the
    /// servers' group, as from a server's certificate.
    pub fn in_process_transport(&self, mut user: User) -> impl Transport + use<> {
        if authz::node_limits::node_of(&user).is_some() {
            user.groups.push(authz::node_limits::SERVERS.to_owned());
        }
        InProcessTransport {
            api: self.clone(),
            user,
        }
    }
}

struct InProcessTransport {
    api: Api,
    user: User,
}

impl Transport for InProcessTransport {
    fn call(
        &self,
        mut request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        request.extensions_mut().insert(budgets::InProcess);
        if request.method() == http::Method::DELETE {
            self.api
                .inner
                .contention
                .lock()
                .forget(request.uri().path());
        }
        let (api, user) = (self.api.clone(), self.user.clone());
        Box::pin(async move { Ok(api.respond_contained(Some(&user), request, None).await) })
    }
}

/// The `metadata` of a list.
fn list_metadata(revision: Revision, next: Option<String>, remaining: Option<u64>) -> Value {
    let mut metadata = json!({"resourceVersion": revision.0.to_string()});
    if let Some(next) = next {
        metadata.set("continue", next);
        if let Some(remaining) = remaining {
            metadata.set("remainingItemCount", remaining);
        }
    }
    metadata
}
