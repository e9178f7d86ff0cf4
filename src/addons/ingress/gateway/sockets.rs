//! The sockets behind the Gateways' Services. They are on the node's addresses in the pod network.

use crate::certificates::{Resolver, server_config};
use crate::exchange::Server;
use crate::listen;
use crate::routes::Routes;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_node_health::path_checks::{Check, Observation};
use futures::StreamExt;
use futures::future::{BoxFuture, ready};
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

/// A socket serves one port of one Gateway for its whole life, and so do its connections.
pub struct Socket {
    listener: std::net::TcpListener,
    port: GatewayPort,
    stop: CancellationToken,
}

#[derive(Default)]
struct State {
    open: BTreeMap<SocketAddr, (GatewayPort, CancellationToken)>,
    errors: BTreeMap<u16, String>,
}

pub struct Sockets {
    addresses: Vec<IpAddr>,
    state: Mutex<State>,
    /// Bounded by the Gateways' ports.
    opened: mpsc::UnboundedSender<Socket>,
    stop: CancellationToken,
}

impl Sockets {
    /// `stop` closes all of them. The receiver is for [`serve`].
    pub fn new(
        addresses: Vec<IpAddr>,
        stop: CancellationToken,
    ) -> (Sockets, mpsc::UnboundedReceiver<Socket>) {
        let (opened, receiver) = mpsc::unbounded_channel();
        let state = Mutex::default();
        (
            Sockets {
                addresses,
                state,
                opened,
                stop,
            },
            receiver,
        )
    }

    /// Opens these target ports and closes all others. Returns the open sockets.
    pub(super) fn open_only(&self, targets: &BTreeMap<u16, GatewayPort>) -> BTreeSet<SocketAddr> {
        let State { open, errors } = &mut *self.state.lock();
        errors.clear();
        open.retain(|address, (port, stop)| {
            if targets.get(&address.port()) != Some(port) {
                stop.cancel();
            }
            !stop.is_cancelled()
        });

        for (number, port) in targets {
            for address in self
                .addresses
                .iter()
                .map(|own| SocketAddr::new(*own, *number))
            {
                if open.contains_key(&address) {
                    continue;
                }
                match coracle_connections::listen(address) {
                    Ok(listener) => {
                        let stop = self.stop.child_token();
                        open.insert(address, (port.clone(), stop.clone()));
                        drop(self.opened.send(Socket {
                            listener,
                            port: port.clone(),
                            stop,
                        }));
                    }
                    Err(error) => drop(errors.insert(*number, error.to_string())),
                }
            }
        }
        open.keys().copied().collect()
    }

    pub(super) fn has_errors(&self) -> bool {
        !self.state.lock().errors.is_empty()
    }
}

impl Check for Sockets {
    fn subject(&self) -> &'static str {
        "the ports of the Gateways"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        let state = self.state.lock();
        let observations = state
            .errors
            .iter()
            .map(|(port, error)| Observation::IngressPort {
                port: *port,
                error: Some(error.clone()),
            });
        Box::pin(ready(observations.collect()))
    }
}

/// Serves each socket as soon as the routes have its port, until `stop` and the end of their requests.
pub async fn serve(
    mut sockets: mpsc::UnboundedReceiver<Socket>,
    routes: watch::Receiver<Arc<Routes>>,
    certificates: Arc<Resolver>,
    server: Arc<Server>,
    stop: CancellationToken,
) {
    let serve_one = async |Socket {
                               listener,
                               port,
                               stop,
                           }| {
        let mut routes = routes.clone();
        let has_port = routes.wait_for(|routes| routes.gateways.ports().any(|own| *own == port));
        if stop.run_until_cancelled(has_port).await.is_none() {
            return;
        }

        let tls = port
            .is_tls
            .then(|| server_config(certificates.clone(), port.clone()));
        match TcpListener::from_std(listener) {
            Ok(listener) => listen::serve(listener, port, tls, server.clone(), stop).await,
            Err(error) => {
                tracing::error!("cannot serve port {} of a Gateway: {error}", port.number);
                stop.cancel();
            }
        }
    };

    let mut serving = FuturesUnordered::new();
    loop {
        tokio::select! {
            Some(socket) = sockets.recv() => serving.push(serve_one(socket)),
            Some(()) = serving.next() => {}
            () = stop.cancelled() => break,
        }
    }
    serving.collect::<()>().await;
}
