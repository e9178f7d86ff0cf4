//! The way of a request: forwarding to the leader, impersonation, flow control and authorization, and then its path's handler.

use super::leader::{accepts_any_revision, without_body};
use super::timeout;
use crate::server::aggregation::AggregatedApi;
use crate::server::authz::{authorize, node_limits, rbac};
use crate::server::encoding::{etag, gzip, negotiate, pretty, yaml};
use crate::server::monitoring::request_metrics;
use crate::server::request::query::Query;
use crate::server::request::{Target, body, options};
use crate::server::verbs::{apply, watch_socket};
use crate::server::{accept, audit, discovery, flow_control, is_pod_connection, openapi, sites};
use crate::status::{ApiError, ApiResult, json_response};
use crate::{Api, LeaderRoute, User, tokens};
use axum::body::Body;
use coracle_exposition::TextEncoder;
use http::{Method, Request, Response, StatusCode};
use serde_json::Value;
use std::pin::pin;

/// Whether the client decides how long the request lasts.
fn is_long_lived(target: &Target, attributes: &rbac::Attributes) -> bool {
    // Each write of a batch takes a seat of its own.
    attributes.verb == "watch"
        || matches!(target, Target::ObjectVersions | Target::Batch(_))
        || is_forwarded(target)
}

/// Leases, health checks and nodes never wait for heavy clients.
fn shows_liveness(user: Option<&User>, path: &str) -> bool {
    path.starts_with("/apis/coordination.k8s.io/") && path.contains("/leases/")
        || matches!(path, "/healthz" | "/livez" | "/readyz")
        || user.and_then(node_limits::node_of).is_some()
}

/// Whether a kubelet, a pod or the admin API answers the request.
pub fn is_forwarded(target: &Target) -> bool {
    match target {
        Target::Resource(path) => is_pod_connection(path),
        Target::Admin => true,
        _ => false,
    }
}

impl Api {
    /// Handles a request of an authenticated user (`None`: anonymous).
    pub async fn handle(&self, user: Option<User>, mut request: Request<Body>) -> Response<Body> {
        if coracle_console::serves(request.uri().path()) {
            return coracle_console::respond(&request);
        }
        let upgrade = watch_socket::take_upgrade(&mut request);
        let info = audit::RequestInfo::of(&request);
        let gzip_recipient = gzip::Recipient::of(&request);
        let is_exempt = shows_liveness(user.as_ref(), request.uri().path());
        let loads = &self.inner.flow_control.loads;
        let client = loads.of(user.as_ref().map_or("system:anonymous", |user| &user.name));

        let responding = pin!(self.respond_contained(user.as_ref(), request, Some(info)));
        let response = if is_exempt {
            responding.await
        } else {
            loads.run(&client, responding).await
        };
        let response = match (upgrade, gzip_recipient) {
            (Some(upgrade), _) => return watch_socket::respond(upgrade, response),
            (None, Some(recipient)) => self.compress_for(&recipient, response),
            (None, None) => response,
        };
        response.map(|body| client.meter_body(body))
    }

    /// `info`: the request's details for the audit log, `None` for requests that are not audited.
    pub(crate) async fn respond(
        &self,
        user: Option<&User>,
        request: Request<Body>,
        info: Option<audit::RequestInfo>,
    ) -> Response<Body> {
        let began = std::time::Instant::now();
        let target = Target::parse(request.uri().path());
        let parsed = Query::parse(request.uri().query());
        // The handler reports an invalid query.
        let no_query = Query::default();
        let query = parsed.as_ref().unwrap_or(&no_query);
        let is_pretty = query.flag("pretty");
        let watches = query.flag("watch");
        let is_stream = watches || is_forwarded(&target);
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
            let limit = query
                .text("timeout")
                .filter(|_| !is_stream)
                .map(str::to_owned);
            let answer = pin!(self.try_handle(user, target, parsed, request, classification));
            timeout::within(limit.as_deref(), answer).await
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
            response = Box::pin(yaml::convert(response)).await;
        } else if is_pretty && !is_stream {
            response = pretty::indent(response);
        }
        classification.write_to(response.headers_mut());
        drop(running);
        let (code, waited) = (response.status().as_u16(), classification.waited);
        let metrics = &self.inner.request_metrics;
        metrics.record(label, code, began.elapsed(), waited);
        response
    }

    /// `classification`: receives the request's FlowSchema. `None`: the request is from this process and needs no seat.
    async fn try_handle(
        &self,
        user: Option<&User>,
        target: Target,
        query: ApiResult<Query>,
        mut request: Request<Body>,
        classification: Option<&mut flow_control::Classification>,
    ) -> ApiResult<Response<Body>> {
        let is_clients_write = classification.is_some() && !request.method().is_safe();
        // Forwarded before impersonation and authorization, which the leader checks by the newest rules.
        if let Some(user) = user
            && let Some(leader) = self.leader_transport_for(&target, is_clients_write)
        {
            let again = accepts_any_revision(&request)
                .then(|| without_body(request.method(), request.uri(), request.headers()));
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
        let sender = user;
        let impersonated = self.impersonate(user, request.headers())?;
        if let Some(site) = sites::site_of(&target) {
            let uri = request.uri().clone();
            let answer =
                Box::pin(self.forward_to_site(site, sender, impersonated.as_ref(), request)).await;
            return answer.map_err(|error| sites::with_warning(uri.path(), error));
        }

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
        let decision = self.authorize(user, &attributes);
        if let Some(sender) = sender.filter(|_| impersonated.is_none()) {
            self.note_decision(sender, &attributes, &decision);
        }
        decision?;
        if let Some(api) = self.aggregated_api(&target) {
            return Box::pin(self.forward_to_extension_server(&api, user, &target, request)).await;
        }
        if let Target::Resource(path) = &target {
            // The query of a proxied request is for the server behind the proxy.
            let query = if path.subresource.as_deref() == Some("proxy") {
                Query::default()
            } else {
                let query = query?;
                let applies = body::media_type(request.headers()) == apply::MEDIA_TYPE;
                options::check(request.method(), path.name.is_some(), applies, &query)?;
                query
            };
            if let Some(name) = path
                .name
                .as_deref()
                .filter(|_| request.method() == Method::PATCH)
            {
                coracle_containment::planted::fault("request", name);
            }
            let is_read = request.method() == Method::GET && !is_pod_connection(path);
            let reader = sender.filter(|_| is_read);
            let (head, body) = request.into_parts();
            return tokio::select! {
                biased;
                answer = self.handle_resource(user, path, query, &head, body) => answer,
                answer = self.forward_on_stall(&target, reader, &head) => Ok(answer),
            };
        }
        if target == Target::ObjectVersions {
            return self.object_versions(user);
        }
        if target == Target::WantedImages {
            return Box::pin(self.wanted_images()).await;
        }
        if let Target::Batch(namespace) = target {
            return self.write_batch(sender.cloned(), namespace, request).await;
        }
        if target == Target::Admin {
            // Some of its requests are authorized further, as their steps would be.
            if let Some(user) = user {
                request.extensions_mut().insert(user.clone());
            }
            let admin_api = self.inner.admin_api.get();
            return Ok(admin_api
                .ok_or_else(ApiError::no_resource)?
                .call(request)
                .await);
        }
        Box::pin(self.serve_document(target, request)).await
    }

    /// Answers the read-only paths that are no resources: discovery, OpenAPI, health and metrics.
    async fn serve_document(
        &self,
        target: Target,
        request: Request<Body>,
    ) -> ApiResult<Response<Body>> {
        if request.method() != Method::GET && request.method() != Method::HEAD {
            return Err(ApiError::method_not_allowed());
        }
        // Probes and scrapes must not pay for hundreds of custom kinds.
        let kinds = || self.all_kinds();
        let apis = &*self.inner.aggregated_apis.all();
        let accept = accept(request.headers());
        let aggregated = matches!(
            negotiate::form(accept, false),
            Ok(negotiate::Form::Discovery)
        );
        let host = crate::server::proxy::host(request.headers(), request.uri());
        let value: Value = match &target {
            Target::Health => {
                let uri = request.uri().clone();
                return Box::pin(self.health(&uri)).await;
            }
            Target::Version => discovery::version(),
            Target::Statusz => return Ok(self.statusz()),
            Target::Flagz => return Ok(self.flagz()),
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
                let list = discovery::aggregated(&kinds(), apis, &documents, core, version);
                let list = list.to_string();
                let media_type = if is_beta {
                    "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList"
                } else {
                    "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
                };
                let hash = etag::hash(&list);
                return Ok(etag::cacheable(
                    request.headers(),
                    &hash,
                    media_type,
                    || list.into(),
                ));
            }
            Target::CoreVersions => discovery::core_versions(&host),
            Target::Groups => discovery::groups(&kinds(), apis),
            Target::Group(name) => {
                discovery::group(&kinds(), apis, name).ok_or_else(ApiError::no_page)?
            }
            Target::Resources { group, version } => {
                discovery::resources(&kinds(), group, version).ok_or_else(ApiError::no_page)?
            }
            Target::OpenApiV2 | Target::OpenApiIndex | Target::OpenApi(_) => {
                let (uri, headers) = (request.uri().clone(), request.headers().clone());
                let custom = self.inner.custom_kinds.all();
                let extensions = match target {
                    Target::OpenApiV2 => Box::pin(self.open_api_extensions(apis)).await,
                    _ => openapi::Extensions::default(),
                };
                let apis = apis.iter().map(AggregatedApi::path).collect::<Vec<_>>();
                let cache = self.inner.open_api_cache.parts();
                // A document of many custom kinds has megabytes.
                let making = coracle_containment::spawn_blocking(move || {
                    openapi::respond(&target, &uri, &headers, &custom, &apis, &extensions, &cache)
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
            Target::Resource(_)
            | Target::Admin
            | Target::Batch(_)
            | Target::ObjectVersions
            | Target::WantedImages
            | Target::Unknown => {
                return Err(ApiError::no_resource());
            }
        };
        Ok(json_response(200, value.to_string()))
    }
}
