//! The Kubernetes API server.
//!
//! It handles authenticated HTTP requests: it reads from the store, commits writes as raft transactions, and forwards
//! requests for logs, exec and images to a node's kubelet.
//!
//! A write is acknowledged only once it is durable, and compare-and-swap checks the revision that the client saw.
//! Objects are stored in the form that clients get, so GET, LIST and WATCH copy bytes unless the request has a selector
//! or asks for another form (Table, metadata only). All kinds share this code; their differences are in `kinds/`. Only
//! [`server`] handles sockets.

mod admission;
pub mod aggregation;
mod allocation;
pub mod audit;
mod authn;
mod authorize;
pub mod body;
pub mod bootstrap;
mod budgets;
mod call;
mod contained;
pub mod custom_kinds;
mod discovery;
mod encoding;
mod escalation_check;
pub mod expiry;
mod flow_control;
mod freshness;
mod health;
mod identity;
pub mod kinds;
mod kubelet_port;
mod leader;
mod lease_cache;
mod local_storage_class;
mod managed_fields;
mod metadata;
mod namespace_locks;
mod node_limits;
mod object_versions;
pub mod openapi;
mod options;
pub mod outbound;
mod proxy;
mod query;
pub mod rbac;
pub mod request;
mod request_metrics;
mod resource_metrics;
mod route;
pub mod server;
pub mod status;
pub mod table;
pub mod tokens;
mod transport;
mod validation;
mod verbs;
mod warnings;

#[cfg(test)]
mod standalone_server;
#[cfg(test)]
mod tests;

pub use authn::oidc::AuthenticationConfig;
pub use budgets::share_with_servers;
pub use discovery::{GIT_VERSION, SOURCE, Source, architecture};
pub use identity::{Identity, SignCertificate, has_signed};
pub use transport::{AdminApi, LeaderRoute, LeaderTransport, NodeTransport};

use aggregation::AggregatedApi;
use allocation::ip_families::ServiceNetworks;
use allocation::pod_cidrs;
use axum::body::Body;
use call::Call;
use coracle_client::{ClientError, Transport};
use coracle_exposition::TextEncoder;
use coracle_mesh::PeerId;
use coracle_object::json_fields::FieldsMut;
use coracle_raft::Writer;
use coracle_store::{Key, Revision, Store};
use encoding::{gzip, negotiate, yaml};
use futures::future::BoxFuture;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use kinds::Kind;
use leader::{accepts_any_revision, without_body};
use query::Query;
use rbac::PolicyCache;
use request::{ResourcePath, Target};
use serde_json::{Value, json};
use status::{ApiError, ApiResult, json_response, qualified};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokens::Verifier;
use tokio::sync::watch::Receiver;
use verbs::{apply, watch_events};

/// The group of every authenticated user.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The group of anonymous requests.
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// The user who sent a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct User {
    pub name: String,
    pub groups: Vec<String>,
    /// Empty if the credential has none, as with certificates.
    pub uid: String,
    /// Other attributes of the credential, by upstream's keys.
    pub extra: BTreeMap<String, Vec<String>>,
}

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
    request_metrics: request_metrics::RequestMetrics,
    audit: audit::Audit,
    outbound: outbound::Outbound,
    webhooks: admission::Webhooks,
    admission_policies: admission::Policies,
    identity: Identity,
    tokens: Verifier,
    toleration_seconds: OnceLock<[i64; 2]>,
    oidc: OnceLock<Arc<AuthenticationConfig>>,
    policy: PolicyCache,
    pod_index: node_limits::PodIndex,
    flow_control: flow_control::FlowControl,
    budgets: budgets::MemoryBudgets,
    /// Renewals of Leases that are not in the store.
    lease_cache: lease_cache::LeaseCache,
    watch_events: watch_events::EventCache,
    /// Serializes changes to the quotas and disruption budgets of a namespace.
    namespace_locks: namespace_locks::NamespaceLocks,
    /// Services may have IPv4 and IPv6 addresses.
    is_dual_stack: AtomicBool,
    /// Unset: the default.
    service_network: OnceLock<ipnet::Ipv4Net>,
    /// The current address of this server.
    address: parking_lot::Mutex<std::net::SocketAddr>,
    /// Unset in tests without an admin API.
    admin_api: OnceLock<Arc<dyn AdminApi>>,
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

/// Whether the client decides how long the request lasts.
fn is_long_lived(target: &Target, attributes: &rbac::Attributes) -> bool {
    attributes.verb == "watch" || *target == Target::ObjectVersions || is_forwarded(target)
}

/// Whether a kubelet, a pod or the admin API answers the request.
fn is_forwarded(target: &Target) -> bool {
    match target {
        Target::Resource(path) => is_pod_connection(path),
        Target::Admin => true,
        _ => false,
    }
}

fn is_pod_connection(path: &ResourcePath) -> bool {
    matches!(
        path.subresource.as_deref(),
        Some("log" | "exec" | "attach" | "portforward" | "proxy")
    )
}

/// The store key of an object.
fn key(kind: &Kind, namespace: Option<&str>, name: &str) -> Key {
    Key(format!("{}{name}", prefix(kind, namespace)))
}

/// The prefix of the store keys of a kind, or of its objects in one namespace.
fn prefix(kind: &Kind, namespace: Option<&str>) -> String {
    let resource = kind
        .stored_below
        .map_or_else(|| qualified(kind), str::to_owned);
    match namespace {
        Some(namespace) => format!("{resource}/{namespace}/"),
        None => format!("{resource}/"),
    }
}

impl Api {
    pub fn new(
        store: Store,
        writer: Writer,
        nodes: Arc<dyn NodeTransport>,
        identity: Identity,
    ) -> Api {
        let outbound = outbound::Outbound::new(store.clone(), nodes.clone());
        Api {
            inner: Arc::new(Inner {
                tokens: Verifier::new(store.clone(), identity.token_keys.clone()),
                policy: PolicyCache::new(store.clone()),
                pod_index: node_limits::PodIndex::new(store.clone()),
                flow_control: flow_control::FlowControl::new(store.clone()),
                budgets: budgets::MemoryBudgets::default(),
                custom_kinds: custom_kinds::CustomKinds::new(store.clone()),
                aggregated_apis: aggregation::AggregatedApis::new(store.clone(), kinds::all()),
                aggregated_documents: aggregation::Documents::default(),
                webhooks: admission::Webhooks::new(&store, &outbound),
                admission_policies: admission::Policies::new(&store),
                outbound,
                store,
                writer,
                nodes,
                kinds: kinds::all(),
                request_metrics: request_metrics::RequestMetrics::default(),
                audit: audit::Audit::default(),
                address: parking_lot::Mutex::new(identity.address),
                service_network: OnceLock::new(),
                identity,
                lease_cache: lease_cache::LeaseCache::default(),
                watch_events: watch_events::EventCache::default(),
                namespace_locks: namespace_locks::NamespaceLocks::default(),
                is_dual_stack: AtomicBool::new(false),
                admin_api: OnceLock::new(),
                leader: OnceLock::new(),
                removed_nodes: OnceLock::new(),
                witnesses: OnceLock::new(),
                agent_networks: OnceLock::new(),
                more_metrics: OnceLock::new(),
                oidc: OnceLock::new(),
                toleration_seconds: OnceLock::new(),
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

    /// The kind for a path's group, version and resource.
    fn find_kind(&self, group: &str, version: &str, plural: &str) -> Option<&'static Kind> {
        discovery::find(self.inner.kinds, group, version, plural)
            .or_else(|| self.inner.custom_kinds.find(group, version, plural))
    }

    /// Allows dual-stack Services, as the cluster's pods are dual-stack.
    pub fn enable_dual_stack(&self) {
        self.inner.is_dual_stack.store(true, Ordering::Relaxed);
    }

    /// Sets the IPv4 network of cluster IPs. Only the first call has an effect.
    pub fn set_service_network(&self, network: ipnet::Ipv4Net) {
        let _ = self.inner.service_network.set(network);
    }

    fn service_networks(&self) -> ServiceNetworks {
        ServiceNetworks {
            v4: self
                .inner
                .service_network
                .get()
                .copied()
                .unwrap_or(bootstrap::SERVICE_NETWORK),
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

    /// Sets how requests are forwarded to the leader. Only the first call has an effect.
    pub fn set_leader_transport(&self, leader: Arc<dyn LeaderTransport>) {
        let _ = self.inner.leader.set(leader);
    }

    /// Rejects the certificates of these nodes. Only the first call has an effect.
    pub fn set_removed_nodes(&self, removed: Receiver<BTreeSet<PeerId>>) {
        let _ = self.inner.removed_nodes.set(removed);
    }

    /// How long new pods tolerate a node that is not ready, and one that is unreachable, unless they say so themselves.
    pub fn set_toleration_seconds(&self, seconds: [i64; 2]) {
        let _ = self.inner.toleration_seconds.set(seconds);
    }

    /// Adds metrics to those of `/metrics`. Only the first call has an effect.
    pub fn set_more_metrics(&self, write: MetricsSource) {
        let _ = self.inner.more_metrics.set(write);
    }

    /// Handles a request of an authenticated user (`None`: anonymous).
    pub async fn handle(&self, user: Option<User>, request: Request<Body>) -> Response<Body> {
        if coracle_console::serves(request.uri().path()) {
            return coracle_console::respond(&request);
        }
        let info = audit::RequestInfo::of(&request);
        let wants_gzip = gzip::is_wanted(&request);
        let response = self
            .respond_contained(user.as_ref(), request, Some(info))
            .await;
        if wants_gzip {
            gzip::compress_if_large(response)
        } else {
            response
        }
    }

    /// `info`: the request's details for the audit log, `None` for requests that are not audited.
    async fn respond(
        &self,
        user: Option<&User>,
        request: Request<Body>,
        info: Option<audit::RequestInfo>,
    ) -> Response<Body> {
        let began = std::time::Instant::now();
        let target = Target::parse(request.uri().path());
        let watches = Query::parse(request.uri().query()).is_ok_and(|query| query.flag("watch"));
        let label = request_metrics::RequestLabels::of(
            self.inner.kinds,
            request.method(),
            &target,
            watches,
        );
        let yaml = negotiate::is_yaml(accept(request.headers()))
            && !is_forwarded(&target)
            && self.aggregated_api(&target).is_none();
        let running = self.inner.request_metrics.start(&label);
        let mut classification = flow_control::Classification::default();
        let answer = if yaml && watches {
            // A watch is always a stream of JSON lines.
            Err(ApiError::not_acceptable())
        } else {
            let classification = info.is_some().then_some(&mut classification);
            self.try_handle(user, target, request, classification).await
        };
        let answer = match answer {
            Err(error) if error.is_transient() && self.inner.writer.has_lost_quorum() => {
                Err(ApiError::no_quorum())
            }
            other => other,
        };
        if let Some(asked) = info {
            self.inner.audit.record(user, &asked, answer.as_ref());
        }
        let mut response = answer.unwrap_or_else(ApiError::into_response);
        if yaml {
            response = yaml::convert(response).await;
        }
        classification.write_to(response.headers_mut());
        drop(running);
        let (code, waited) = (response.status().as_u16(), classification.waited);
        let metrics = &self.inner.request_metrics;
        metrics.record(label, code, began.elapsed(), waited);
        response
    }

    /// A transport for components of this process, acting as `user`. A node in this process is a server, so it gets the
    /// servers' group, as from a server's certificate.
    pub fn in_process_transport(&self, mut user: User) -> impl Transport + use<> {
        if node_limits::node_of(&user).is_some() {
            user.groups.push(node_limits::SERVERS.to_owned());
        }
        InProcessTransport {
            api: self.clone(),
            user,
        }
    }

    /// `classification`: receives the request's FlowSchema. `None`: the request is from this process and needs no seat.
    async fn try_handle(
        &self,
        user: Option<&User>,
        target: Target,
        mut request: Request<Body>,
        classification: Option<&mut flow_control::Classification>,
    ) -> ApiResult<Response<Body>> {
        // Forwarded before impersonation and authorization, which the leader checks by the newest rules.
        if let Some(user) = user
            && let Some(leader) = self.leader_transport_for(&target)
        {
            let again = accepts_any_revision(&request).then(|| without_body(&request));
            let answer = match leader.forward(user, request) {
                LeaderRoute::Forwarded(answer) => Ok(answer.await),
                LeaderRoute::Unknown => Err(ApiError::unavailable(
                    "there is no leader at the moment: try again",
                )),
                LeaderRoute::Local => Err(ApiError::unavailable(
                    "this server has just become the leader: try again",
                )),
            };
            let unavailable = StatusCode::SERVICE_UNAVAILABLE;
            match (again, &answer) {
                // Without a leader, reads that accept any revision are answered from this server's store.
                (Some(again), Err(_)) => request = again,
                (Some(again), Ok(answer)) if answer.status() == unavailable => request = again,
                _ => return answer,
            }
        }
        let impersonated = self.impersonate(user, request.headers())?;
        let user = impersonated.as_ref().or(user);
        let attributes = authorize::attributes(request.method(), &target, request.uri());
        let _seat = match classification {
            Some(classification) => {
                let user = authorize::named(user);
                let flow_control = &self.inner.flow_control;
                *classification = flow_control.classify(&user, &attributes)?;
                if is_long_lived(&target, &attributes) {
                    None
                } else {
                    let began = std::time::Instant::now();
                    let seat = flow_control.admit(classification, &user, &attributes);
                    let seat = seat.await;
                    classification.waited = began.elapsed();
                    seat?
                }
            }
            None => None,
        };
        self.authorize(user, &attributes)?;
        if let Some(api) = self.aggregated_api(&target) {
            return Box::pin(self.forward_to_extension_server(&api, user, &target, request)).await;
        }
        if let Target::Resource(path) = target {
            // The query of a proxied request is for the server behind the proxy.
            if path.subresource.as_deref() != Some("proxy") {
                let query = Query::parse(request.uri().query())?;
                let applies = body::media_type(request.headers()) == apply::MEDIA_TYPE;
                options::check(request.method(), path.name.is_some(), applies, &query)?;
            }
            if let Some(name) = path
                .name
                .as_deref()
                .filter(|_| request.method() == Method::PATCH)
            {
                coracle_containment::planted::fault("request", name);
            }
            return self.handle_resource(user, &path, request).await;
        }
        if target == Target::ObjectVersions {
            return self.object_versions(user);
        }
        if target == Target::Admin {
            let admin_api = self.inner.admin_api.get();
            return Ok(admin_api
                .ok_or_else(ApiError::no_resource)?
                .call(request)
                .await);
        }
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return Err(ApiError::method_not_allowed());
        }
        let kinds = &*self.all_kinds();
        let apis = &*self.inner.aggregated_apis.all();
        let accept = accept(request.headers());
        let aggregated = matches!(
            negotiate::form(accept, false),
            Ok(negotiate::Form::Discovery)
        );
        let host = request
            .headers()
            .get(http::header::HOST)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        let value: Value = match &target {
            Target::Health => {
                let uri = request.uri().clone();
                return Box::pin(self.health(&uri)).await;
            }
            Target::Version => discovery::version(),
            Target::Audit => return Ok(self.inner.audit.list()),
            Target::Capacity => return self.capacity(),
            Target::Metrics => {
                let mut page = TextEncoder::default();
                self.inner.request_metrics.write_to(&mut page);
                self.inner.flow_control.write_metrics(&mut page);
                self.write_capacity_metrics(&mut page);
                self.inner.aggregated_apis.write_metrics(&mut page);
                if let Some(admin_api) = self.inner.admin_api.get() {
                    admin_api.write_metrics(&mut page);
                }
                if let Some(write) = self.inner.more_metrics.get() {
                    write(&mut page);
                }
                let mut response = Response::new(Body::from(page.finish()));
                let media = http::HeaderValue::from_static(coracle_exposition::MEDIA_TYPE);
                response
                    .headers_mut()
                    .insert(http::header::CONTENT_TYPE, media);
                return Ok(response);
            }
            Target::CoreVersions | Target::Groups if aggregated => {
                let core = matches!(target, Target::CoreVersions);
                let is_beta = accept.is_some_and(|accept| accept.contains("v=v2beta1"))
                    && !accept.is_some_and(|accept| accept.contains("v=v2;"));
                let version = if is_beta { "v2beta1" } else { "v2" };
                let (apis, documents) = if core {
                    (&[][..], Vec::new())
                } else {
                    (apis, self.aggregated_documents(apis).await)
                };
                let list = discovery::aggregated(kinds, apis, &documents, core, version);
                let mut response = json_response(200, list.to_string());
                response.headers_mut().insert(
                    http::header::CONTENT_TYPE,
                    http::HeaderValue::from_static(if is_beta {
                        "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
                    } else {
                        "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
                    }),
                );
                return Ok(response);
            }
            Target::CoreVersions => discovery::core_versions(host),
            Target::Groups => discovery::groups(kinds, apis),
            Target::Group(name) => {
                discovery::group(kinds, apis, name).ok_or_else(ApiError::no_page)?
            }
            Target::Resources { group, version } => {
                discovery::resources(kinds, group, version).ok_or_else(ApiError::no_page)?
            }
            Target::OpenApiV2 | Target::OpenApiIndex | Target::OpenApi(_) => {
                let (uri, headers) = (request.uri().clone(), request.headers().clone());
                let custom = self.inner.custom_kinds.all();
                let extensions = match target {
                    Target::OpenApiV2 => Box::pin(self.open_api_extensions(apis)).await,
                    _ => openapi::Extensions::default(),
                };
                let apis = apis.iter().map(AggregatedApi::path).collect::<Vec<_>>();
                // A document of many custom kinds has megabytes.
                let making = coracle_containment::spawn_blocking(move || {
                    openapi::respond(&target, &uri, &headers, &custom, &apis, &extensions)
                });
                return making
                    .await
                    .unwrap_or_else(|error| Err(ApiError::internal(error.to_string())));
            }
            Target::OpenIdConfiguration => {
                tokens::jwt::configuration(&self.inner.identity.address.to_string())
            }
            Target::OpenIdKeys => {
                let keys = self.inner.identity.token_keys.now();
                let retired = keys.retired.iter().map(|retired| &retired.key);
                let keys = tokens::jwt::key_set([keys.signing.public()].into_iter().chain(retired));
                let mut response = json_response(200, keys.to_string());
                response.headers_mut().insert(
                    http::header::CONTENT_TYPE,
                    http::HeaderValue::from_static("application/jwk-set+json"),
                );
                return Ok(response);
            }
            Target::Resource(_) | Target::Admin | Target::ObjectVersions | Target::Unknown => {
                return Err(ApiError::no_resource());
            }
        };
        Ok(json_response(200, value.to_string()))
    }
}

/// Decodes an object from the store.
fn decode_stored(json: &[u8]) -> ApiResult<Value> {
    budgets::stored::check_decodable("a stored object", json)?;
    serde_json::from_slice(json)
        .map_err(|error| ApiError::internal(format!("cannot decode a stored object: {error}")))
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
