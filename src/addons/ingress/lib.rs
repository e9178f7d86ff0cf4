//! The ingress controller: a small HTTP proxy that forwards external requests to Services by host and path, as Ingresses
//! and the routes of Gateway API define.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/>
//!
//! Input: Ingresses, their classes and the Secrets with their certificates, from the API; Services and endpoints, from
//! the node's catalog; HTTP/1.1, HTTP/2, gRPC and WebSockets, with and without TLS.
//!
//! Output: the same requests to an endpoint of the Service, with `X-Forwarded-*` headers for the client; its own Service,
//! and its addresses in the Ingresses' status; backends and ports that fail, for the node's report.
//!
//! Invariants: bodies are streamed, unless a route wants a length for an upload without one.
//! Only trusted proxies' forwarding headers are believed.
//! Changed objects apply to the next request, without closing connections. Each error response says what is missing,
//! and where. A route whose protection cannot be given is closed. No other route lets a request avoid a guard.
//!
//! It runs on servers only, because it reads the cluster's TLS Secrets, which agents must not. It does not know pods or
//! the node's nftables.

mod access_log;
mod backend_tls;
mod batched_writes;
mod catch_up;
mod certificates;
mod challenges;
mod classes;
mod client;
mod dns_cache;
mod endpoints;
mod error_response;
mod exchange;
mod external;
mod failures;
mod forward;
mod gateway;
mod guards;
mod headers;
mod lingering;
mod listen;
mod metrics;
mod named_objects;
mod pipeline;
mod port;
mod redirect;
mod rewrite;
mod route_trials;
mod routes;
mod saved_failures;
pub mod service;
mod shares;
mod socket_buffers;
mod status;
mod sticky;
mod sync;
mod trial;
mod trusted_proxies;
mod untyped;
mod upstream;
mod variables;

#[cfg(test)]
mod tests;

pub use coracle_records::annotations::RUNS_INGRESS as ANNOTATION;
pub use metrics::write_metrics;
pub use port::ListenPort;
pub use route_trials::RouteTrials;
pub use trial::is_failure;
pub use upstream::codec;

use coracle_client::Client;
use coracle_client::informer::ListSaver;
use coracle_containment::{DedicatedThreads, Work};
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_network::catalog::Catalog;
use coracle_node_health::path_checks::offer;
use futures::FutureExt;
use futures::future::OptionFuture;
use saved_failures::SavedFailures;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Dependencies of the ingress.
pub struct Deps {
    /// Needs permission to read Ingresses, their classes, Secrets, Services and Nodes, and to write Ingresses' status.
    pub client: Client,
    /// Keeps the inputs of the routes for the next process, with the Secrets that they name.
    pub saver: Arc<dyn ListSaver>,
    pub catalog: Catalog,
    pub http: ListenPort,
    pub https: ListenPort,
    pub service: service::Deps,
    /// Other classes to serve. `None` leaves the cluster's list as it is.
    pub other_classes: Option<Vec<String>>,
    /// Limit of connections, which also sizes the limits of requests and streams.
    pub connections_max: usize,
    /// Serve the connections, so that no other work of the node holds them up.
    pub threads: DedicatedThreads,
    /// Addresses whose `X-Forwarded-*` headers name the real client.
    pub trusted_proxies: Vec<ipnet::IpNet>,
    /// For large uploads that need a length, and for the lists of failing routes.
    pub data_dir: PathBuf,
    /// For the access log.
    pub run_dir: PathBuf,
    /// Cancelled by the ingress when it has its first routes.
    pub has_routes: CancellationToken,
    /// Filled by the ingress.
    pub trials: RouteTrials,
    /// Closes the ports.
    pub stop_serving: CancellationToken,
}

/// Follows the cluster until `stop`, and serves with its last routes until [`Deps::stop_serving`].
pub async fn run(parts: Deps, stop: CancellationToken) {
    let certificates = match certificates::Resolver::new() {
        Ok(certificates) => Arc::new(certificates),
        Err(error) => {
            return tracing::error!(
                "cannot start the ingress: cannot create its self-signed certificate: {error}"
            );
        }
    };
    listen::raise_descriptor_limit();
    let (routes, receiver) = watch::channel(Arc::default());
    let tls = certificates::server_config(certificates.clone(), GatewayPort::shared(true));
    let forwarder = Arc::new(forward::Forwarder::new(
        parts.catalog.clone(),
        parts.connections_max,
        &parts.service.node,
        backend_tls::SettingsCache::new(parts.service.client.clone()),
        upstream::RequestBuffers::new(parts.data_dir.clone()),
    ));
    parts.trials.begin(routes.subscribe(), forwarder.clone());
    let challenges = challenges::Challenges::new(parts.client.clone());
    let ports = redirect::Ports {
        http: parts.http.number(),
        https: parts.https.number(),
    };
    let shares = shares::Shares::new(parts.connections_max);
    let pipeline =
        pipeline::Pipeline::new(receiver, forwarder.clone(), shares, Some(challenges), ports);
    let failures = Arc::new(pipeline.failures.clone());
    let sign_in_services = pipeline.guard.sign_in_services.clone();
    let proxies = trusted_proxies::TrustedProxies(parts.trusted_proxies);
    let server = Arc::new(exchange::Server::new(pipeline, forwarder.clone(), proxies));
    let saving = |client: &Client| client.clone().with_saver(Some(parts.saver.clone()));
    let (client, ends) = (saving(&parts.client), stop.clone());
    let has_routes = parts.has_routes;
    let (sockets, opened) =
        gateway::Sockets::new(parts.service.gateways.clone(), parts.stop_serving.clone());
    let addresses = Arc::new(status::SharedAddresses::new(&client));
    let gateways = gateway::Controller {
        client: saving(&parts.service.client),
        node: parts.service.node.clone(),
        table: watch::Sender::default(),
        shared_addresses: addresses.subscribe(),
        sockets: Arc::new(sockets),
        problems: Arc::default(),
    };
    let start = || {
        sync::run(
            client.clone(),
            routes.clone(),
            certificates.clone(),
            gateways.table.subscribe(),
            status::StatusWriter::new(&parts.catalog, addresses.clone()),
            has_routes.clone(),
            ends.clone(),
        )
    };
    let watching = async {
        let is_resumed = catch_up::is_resumed(&client);
        let quorum_if = |is_due: bool| OptionFuture::from(is_due.then(|| catch_up::wait(&client)));
        let current = async { tokio::join!(quorum_if(!is_resumed), parts.catalog.wait_complete()) };
        ends.run_until_cancelled(current).await;
        let follow_gateways = || ends.run_until_cancelled(gateways.run()).map(drop);
        tokio::join!(
            ends.run_until_cancelled(quorum_if(is_resumed)),
            Work::restarting_part("ingress controller", &ends, start),
            Work::restarting_part("gateway controller", &ends, follow_gateways),
        );
    };

    let http = Arc::new(parts.http);
    let https = Arc::new(parts.https);
    let failures = SavedFailures::load(failures, &parts.data_dir, has_routes.clone());
    let sign_in_services =
        SavedFailures::load(sign_in_services, &parts.data_dir, has_routes.clone());
    let checks = futures::future::join_all([
        offer(http.clone()),
        offer(https.clone()),
        offer(gateways.sockets.clone()),
        offer(gateways.problems.clone()),
        offer(Arc::new(failures)),
        offer(Arc::new(metrics::ResponseCounts)),
        offer(Arc::new(sign_in_services)),
        offer(Arc::new(backend_tls::SettingsCheck {
            routes: routes.subscribe(),
            forwarder,
        })),
    ]);
    let class = classes::create_class(parts.service.client.clone(), parts.other_classes);
    let service = service::run(
        parts.service,
        [&http, &https],
        parts.catalog.clone(),
        routes.subscribe(),
        has_routes.clone(),
    );
    let log = server.access_log.clone();
    let log_path = parts.run_dir.join(access_log::FILE_NAME);

    // Before the first routes, clients wait in the backlog. They would get 404 and a self-signed certificate.
    let (ports, has_routes, ends) = (
        [http.clone(), https.clone()],
        has_routes.clone(),
        parts.stop_serving.clone(),
    );
    let serving_gateways = gateway::serve(
        opened,
        routes.subscribe(),
        certificates.clone(),
        server.clone(),
        ends.clone(),
    );
    let serving = parts.threads.run(async move {
        let [http, https] = ports;
        // Without routes, it must not serve the connections that have waited.
        let waiting = ends.run_until_cancelled(has_routes.cancelled());
        if waiting.await.is_none() {
            return;
        }
        let listening = pin!(async {
            tokio::join!(
                listen::serve_when_free(&http, None, server.clone(), ends.clone()),
                listen::serve_when_free(&https, Some(tls), server.clone(), ends.clone()),
                serving_gateways,
            );
        });
        Work::part("ingress", &ends, listening).await;
    });
    tokio::join!(
        watching,
        stop.run_until_cancelled(Box::pin(class)),
        stop.run_until_cancelled(Box::pin(service)),
        stop.run_until_cancelled(checks),
        parts
            .stop_serving
            .run_until_cancelled(log.write_to(&log_path)),
        serving,
    );
}
