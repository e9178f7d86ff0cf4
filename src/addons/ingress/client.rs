//! Who sent a request. Turns the headers that the client sent into those that guards and backends may believe.

use super::access_log::RequestFields;
use super::headers;
use super::metrics::Counters;
use super::trusted_proxies::{InvalidForwardedFor, TrustedProxies, last_item};
use super::upstream::Tunnel;
use axum::body::{Body, Bytes};
use coracle_connections::Connection;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_shares::Permit;
use http::uri::Authority;
use http::{HeaderValue, Method, Request, Version, header};
use parking_lot::Mutex;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock, Weak};

/// The connection that a request arrived on.
pub struct Origin {
    pub connection: Connection,
    address: IpAddr,
    pub port: GatewayPort,
    /// The host that the client has named in its TLS handshake.
    pub server_name: Box<str>,
    /// Formatted once for all requests.
    address_text: HeaderValue,
}

impl Origin {
    pub fn new(connection: Connection, address: IpAddr, port: GatewayPort) -> Origin {
        Origin {
            connection,
            address,
            port,
            server_name: Box::default(),
            address_text: address_text(address),
        }
    }
}

pub struct Client {
    /// The real address, also behind trusted proxies.
    pub address: IpAddr,
    /// Whether the client uses HTTPS, to the ingress or to a trusted proxy.
    pub is_secure: bool,
    /// Whether the request arrived on a port with TLS.
    pub is_tls: bool,
    /// As sent by the client, possibly with a port.
    pub host: Authority,
    /// The protocol that the client wants to switch to.
    pub upgrade: Option<HeaderValue>,
    pub accepts_trailers: bool,
    pub connection: Connection,
    /// Set if the request's route has an access log.
    pub logged: OnceLock<Box<RequestFields>>,
    /// Set once the request counts against its backend's share.
    pub share: OnceLock<Permit>,
    /// Set if the endpoint has switched protocols.
    pub tunnel: Mutex<Option<Box<Tunnel>>>,
    /// Weak, so that a long response does not keep the metrics of a deleted Ingress.
    counters: OnceLock<Weak<Counters>>,
}

#[derive(Debug, thiserror::Error)]
pub enum BadRequest {
    #[error("the request has no Host header")]
    NoHost,
    #[error("the request's Host header is invalid or repeated")]
    InvalidHost,
    #[error("the method CONNECT is not supported")]
    Connect,
    #[error(transparent)]
    ForwardedFor(#[from] InvalidForwardedFor),
}

impl Client {
    /// Also removes the request's hop-by-hop headers, and replaces its forwarding headers.
    pub fn identify(
        request: &mut Request<Body>,
        origin: &Origin,
        proxies: &TrustedProxies,
    ) -> Result<Client, BadRequest> {
        if request.method() == Method::CONNECT {
            return Err(BadRequest::Connect);
        }
        let host_text = host_of(request)?;
        let host =
            Authority::from_maybe_shared(host_text.clone()).map_err(|_| BadRequest::InvalidHost)?;
        let host_text =
            HeaderValue::from_maybe_shared(host_text).map_err(|_| BadRequest::InvalidHost)?;

        let can_upgrade = request.version() == Version::HTTP_11;
        let headers = request.headers_mut();
        let is_trusted = proxies.contains(origin.address);
        let reported = |name| is_trusted.then(|| last_item(headers, name)).flatten();
        let scheme = reported(headers::X_FORWARDED_PROTO);
        let forwarded_host = reported(headers::X_FORWARDED_HOST).and_then(|host| host.parse().ok());
        let port = reported(headers::X_FORWARDED_PORT).and_then(|port| port.parse().ok());
        let client = Client {
            address: proxies.client_address(origin.address, headers)?,
            is_secure: scheme.map_or(origin.port.is_tls, is_secure_scheme),
            is_tls: origin.port.is_tls,
            host,
            upgrade: headers::upgrade(headers).filter(|_| can_upgrade),
            accepts_trailers: headers::has_token(headers, &header::TE, "trailers"),
            connection: origin.connection.clone(),
            logged: OnceLock::new(),
            share: OnceLock::new(),
            tunnel: Mutex::new(None),
            counters: OnceLock::new(),
        };

        let scheme_port = HeaderValue::from_static(if client.is_secure { "443" } else { "80" });
        let port = port
            .or(client.host.port_u16())
            .map_or(scheme_port, HeaderValue::from);
        let address = if is_trusted {
            address_text(client.address)
        } else {
            origin.address_text.clone()
        };

        headers::clean_request(headers, is_trusted);
        headers.reserve(8);
        headers.insert(header::HOST, host_text.clone());
        headers.insert(headers::X_FORWARDED_FOR, address.clone());
        headers.insert(headers::X_REAL_IP, address);
        headers.insert(
            headers::X_FORWARDED_PROTO,
            HeaderValue::from_static(client.scheme()),
        );
        headers.insert(
            headers::X_FORWARDED_HOST,
            forwarded_host.unwrap_or(host_text),
        );
        headers.insert(headers::X_FORWARDED_PORT, port);
        Ok(client)
    }

    pub fn scheme(&self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }

    /// Counts the request for an Ingress. The first call decides.
    pub fn count_for(&self, counters: &Arc<Counters>) {
        self.counters.get_or_init(|| Arc::downgrade(counters));
    }

    pub fn counters(&self) -> Weak<Counters> {
        self.counters.get().cloned().unwrap_or_default()
    }
}

fn is_secure_scheme(scheme: &str) -> bool {
    scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss")
}

fn address_text(address: IpAddr) -> HeaderValue {
    let Ok(text) = address.to_string().try_into() else {
        unreachable!("an address is printable ASCII")
    };
    text
}

/// The host as the client sent it. With HTTP/2 and proxy clients it is part of the URI.
fn host_of(request: &Request<Body>) -> Result<Bytes, BadRequest> {
    let mut values = request.headers().get_all(header::HOST).iter();
    let header = values.next().map(HeaderValue::as_bytes);
    if values.next().is_some() {
        return Err(BadRequest::InvalidHost);
    }

    let named = request
        .uri()
        .authority()
        .map(|host| host.as_str().as_bytes());
    // Drop a user name before the host.
    let host = named
        .or(header)
        .and_then(|host| host.rsplit(|byte| *byte == b'@').next());
    host.filter(|host| !host.is_empty())
        .map(Bytes::copy_from_slice)
        .ok_or(BadRequest::NoHost)
}
