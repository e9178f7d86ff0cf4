//! A port of the ingress. While another program has it, the node runs without it and says so.

use coracle_node_health::path_checks::{Check, Observation};
use futures::future::{BoxFuture, ready};
use parking_lot::Mutex;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::sync::watch;

const RETRY_DELAY: Duration = Duration::from_secs(5);

pub struct ListenPort {
    address: SocketAddr,
    /// The node's addresses on the pod network, to which the ingress's Service leads.
    gateways: Vec<IpAddr>,
    endpoints: watch::Sender<Vec<SocketAddr>>,
    /// Until the ingress takes it.
    listener: Mutex<Option<std::net::TcpListener>>,
    error: Mutex<Option<String>>,
}

impl ListenPort {
    /// An address that is in use is no error.
    pub fn open(address: SocketAddr, gateways: &[IpAddr]) -> io::Result<ListenPort> {
        let port = ListenPort {
            address,
            gateways: gateways.to_vec(),
            endpoints: watch::Sender::default(),
            listener: Mutex::default(),
            error: Mutex::default(),
        };
        match port.bind() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                tracing::error!("the ingress waits for {address}, which another program uses");
            }
            bound => *port.listener.lock() = Some(bound?),
        }
        Ok(port)
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    pub(crate) fn number(&self) -> u16 {
        self.address.port()
    }

    fn bind(&self) -> io::Result<std::net::TcpListener> {
        let bound = coracle_connections::listen(self.address);
        *self.error.lock() = bound.as_ref().err().map(ToString::to_string);
        bound
    }

    pub(crate) fn is_on_all_addresses(&self) -> bool {
        self.address.ip().is_unspecified()
    }

    /// Where this port accepts the connections of the Service.
    pub(crate) fn endpoints(&self) -> watch::Receiver<Vec<SocketAddr>> {
        self.endpoints.subscribe()
    }

    /// Waits until the port is free. Also listens on the gateways that its address does not include.
    pub(crate) async fn listeners(&self) -> Vec<TcpListener> {
        let first = self.listener().await;
        let bound = first.local_addr().unwrap_or(self.address);

        let mut listeners = vec![first];
        let mut endpoints = Vec::new();
        for gateway in &self.gateways {
            let endpoint = SocketAddr::new(*gateway, bound.port());
            let is_included = bound == endpoint
                || bound.ip().is_unspecified() && (bound.is_ipv6() || gateway.is_ipv4());
            match (!is_included).then(|| listen(endpoint)).transpose() {
                Ok(listener) => {
                    listeners.extend(listener);
                    endpoints.push(endpoint);
                }
                Err(error) => tracing::error!(
                    "the ingress cannot listen on {endpoint} for its Service: {error}"
                ),
            }
        }

        self.endpoints.send_replace(endpoints);
        listeners
    }

    async fn listener(&self) -> TcpListener {
        let mut bound = self.listener.lock().take();
        loop {
            // Only now does it belong to a runtime: the one that serves it.
            match bound.map(TcpListener::from_std) {
                Some(Ok(listener)) => return listener,
                Some(Err(error)) => *self.error.lock() = Some(error.to_string()),
                None => {}
            }
            tokio::time::sleep(RETRY_DELAY).await;
            bound = self.bind().ok();
        }
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    coracle_connections::listen(address).and_then(TcpListener::from_std)
}

impl Check for ListenPort {
    fn subject(&self) -> &'static str {
        "the ports of the ingress"
    }

    fn observe(&self) -> BoxFuture<'_, Vec<Observation>> {
        Box::pin(ready(vec![Observation::IngressPort {
            port: self.address.port(),
            error: self.error.lock().clone(),
        }]))
    }
}
