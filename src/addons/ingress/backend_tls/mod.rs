//! The settings for TLS to backends. They are read when a request or a status needs them, because most clusters have
//! none, and no kind ServersTransport to watch.
//!
//! Invariant: if they cannot be read, no request is sent.

mod alternative_names;
mod check;
mod load;

pub use check::SettingsCheck;
pub use load::SettingsError;

use alternative_names::AlternativeNames;
use coracle_client::Client;
use coracle_client::verified_tls::{self, Trust};
use coracle_ingress_rules::gateway::objects::SubjectAltName;
use coracle_ingress_rules::upstream::{Backend, BackendTls};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::CertifiedKey;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

/// A changed Secret applies within this time.
const CACHE_TIME: Duration = Duration::from_secs(3);

/// Only requests with equal settings share a connection.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Settings {
    verifies: bool,
    /// Empty: those of the node's system.
    authorities: Vec<CertificateDer<'static>>,
    certificate: Option<ClientCertificate>,
    pub server_name: Option<Box<str>>,
    /// If there are any, they are verified in place of the server's name.
    alternative_names: Vec<SubjectAltName>,
}

#[derive(Debug)]
struct ClientCertificate(Arc<CertifiedKey>);

impl PartialEq for ClientCertificate {
    fn eq(&self, other: &ClientCertificate) -> bool {
        self.0.cert == other.0.cert
    }
}

impl Eq for ClientCertificate {}

impl Settings {
    /// Verifies with the authorities of the node's system.
    pub fn system() -> Arc<Settings> {
        Arc::new(Settings {
            verifies: true,
            ..Settings::default()
        })
    }

    /// `protocol` is offered by ALPN.
    pub async fn connect(
        &self,
        name: &str,
        stream: TcpStream,
        protocol: &[u8],
    ) -> io::Result<TlsStream<TcpStream>> {
        let trust = match &*self.authorities {
            _ if !self.verifies => Trust::Any,
            [] => Trust::System(Vec::new()),
            authorities => Trust::Only(authorities.to_vec()),
        };
        let certificate = self.certificate.as_ref().map(|own| own.0.clone());
        let mut config = verified_tls::config(trust, certificate).map_err(io::Error::other)?;
        config.alpn_protocols = vec![protocol.to_vec()];
        if !self.alternative_names.is_empty() {
            let verifier = AlternativeNames::new(&self.alternative_names, &self.authorities);
            config
                .dangerous()
                .set_certificate_verifier(Arc::new(verifier));
        }

        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        TlsConnector::from(Arc::new(config))
            .connect(name, stream)
            .await
    }
}

type Loaded = Result<Arc<Settings>, Arc<SettingsError>>;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Key {
    namespace: Box<str>,
    source: BackendTls,
}

struct Cached {
    loaded: Loaded,
    since: Instant,
}

pub struct SettingsCache {
    client: Client,
    entries: Mutex<BTreeMap<Key, Cached>>,
}

impl SettingsCache {
    pub fn new(client: Client) -> SettingsCache {
        // Sites must work without a quorum.
        SettingsCache {
            client: client.with_cached_reads(),
            entries: Mutex::default(),
        }
    }

    pub async fn get(&self, backend: &Backend, source: &BackendTls) -> Loaded {
        let key = Key {
            namespace: backend.namespace.clone(),
            source: source.clone(),
        };
        let is_fresh = |cached: &Cached| cached.since.elapsed() < CACHE_TIME;
        if let Some(cached) = self
            .entries
            .lock()
            .get(&key)
            .filter(|cached| is_fresh(cached))
        {
            return cached.loaded.clone();
        }

        let loaded = load::settings(&self.client, &key.namespace, source).await;
        let loaded = loaded.map(Arc::new).map_err(Arc::new);
        let mut entries = self.entries.lock();
        entries.retain(|_, cached| is_fresh(cached));
        entries.insert(
            key,
            Cached {
                loaded: loaded.clone(),
                since: Instant::now(),
            },
        );
        loaded
    }
}
