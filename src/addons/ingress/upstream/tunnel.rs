//! A connection after an upgrade, such as a WebSocket.

use super::connection::Stream;
use crate::metrics::{Counters, count_request_bytes, count_response_bytes};
use coracle_connections::Protection;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::sync::Weak;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::io::InspectReader;

pub struct Tunnel {
    pub client: OnUpgrade,
    pub endpoint: Box<dyn Stream>,
    pub counters: Weak<Counters>,
    /// `None`: both sides may be silent for any time.
    pub idle_timeout: Option<Duration>,
}

impl Tunnel {
    /// Copies bytes in both directions until both sides end.
    pub async fn run(self, socket: coracle_connections::Connection, _protection: Protection) {
        let client = match self.client.await {
            Ok(client) => client,
            Err(error) => return tracing::debug!("cannot upgrade a connection: {error}"),
        };

        let active_at = Mutex::new(Instant::now());
        let mut client_wait = None;
        let mut client = InspectReader::new(TokioIo::new(client), |bytes| {
            *active_at.lock() = Instant::now();
            count_request_bytes(&self.counters, bytes.len());
        });
        let mut endpoint = InspectReader::new(self.endpoint, |bytes| {
            *active_at.lock() = Instant::now();
            count_response_bytes(&self.counters, bytes.len());
            // Once the endpoint has closed, only the client keeps the connection.
            if bytes.is_empty() {
                client_wait.get_or_insert_with(|| socket.wait_for_client());
            }
        });
        let idle = async {
            let Some(timeout) = self.idle_timeout else {
                return std::future::pending().await;
            };
            let deadline = || *active_at.lock() + timeout;
            while Instant::now() < deadline() {
                tokio::time::sleep_until(deadline()).await;
            }
        };

        tokio::select! {
            biased;
            // Errors are expected: either side may close the connection at any time.
            _ = tokio::io::copy_bidirectional(&mut client, &mut endpoint) => {}
            () = idle => {}
            () = socket.closed() => {}
        }
    }
}
