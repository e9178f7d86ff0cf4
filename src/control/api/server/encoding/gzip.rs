//! Compresses large lists for clients beyond the LAN, while they are sent.

use crate::Api;
use crate::server::audit::Source;
use axum::body::Body;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt;
use http::{HeaderValue, Request, Response, header};
use std::io::{self, Write};
use std::net::IpAddr;

/// Upstream's `defaultGzipThresholdBytes`: shorter responses are sent faster than they are compressed.
const BYTES_MIN: usize = 128 * 1024;

/// Marks a response of at least [`BYTES_MIN`], as its extension.
#[derive(Clone)]
struct Large;

/// Notes whether a response of about `bytes` is worth compressing.
pub(crate) fn mark_by_size(bytes: usize, mut response: Response<Body>) -> Response<Body> {
    if bytes >= BYTES_MIN {
        response.extensions_mut().insert(Large);
    }
    response
}

/// A client that accepts gzip.
pub(crate) struct Recipient {
    /// `None` for a request through the mesh or a hub, whose link may be metered.
    address: Option<IpAddr>,
}

impl Recipient {
    pub(crate) fn of(request: &Request<Body>) -> Option<Recipient> {
        let is_gzip = |coding: &str| {
            let (name, weight) = coding.split_once(';').unwrap_or((coding, ""));
            let weight = weight.trim().strip_prefix("q=").map(str::parse::<f32>);
            name.trim().eq_ignore_ascii_case("gzip") && weight != Some(Ok(0.0))
        };
        let accepted = request.headers().get(header::ACCEPT_ENCODING)?;
        let address = request.extensions().get::<Source>().map(|source| source.0);
        let accepts_gzip = accepted.to_str().ok()?.split(',').any(is_gzip);
        accepts_gzip.then_some(Recipient { address })
    }
}

impl Api {
    /// Compresses a large response, unless the client's link carries it faster than a board compresses it.
    pub(crate) fn compress_for(
        &self,
        recipient: &Recipient,
        response: Response<Body>,
    ) -> Response<Body> {
        let is_near = |address: IpAddr| {
            let own = self.inner.address.lock().ip();
            address.is_loopback() || address == own || (self.inner.settings.is_on_lan)(address)
        };
        // The size comes first, because `is_on_lan` reads all of the host's links.
        let is_large = response.extensions().get::<Large>().is_some();
        if is_large && !recipient.address.is_some_and(is_near) {
            compress(response)
        } else {
            response
        }
    }
}

fn compress(response: Response<Body>) -> Response<Body> {
    let (mut head, body) = response.into_parts();
    let headers = &mut head.headers;
    headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    let encoder = GzEncoder::new(Vec::new(), Compression::new(2));
    let start = Some((body.into_data_stream(), encoder));
    let chunks = futures::stream::try_unfold(start, async |state| {
        let Some((mut chunks, mut encoder)) = state else {
            return io::Result::Ok(None);
        };
        let Some(chunk) = chunks.next().await else {
            return Ok(Some((Bytes::from(encoder.finish()?), None)));
        };
        // A chunk takes a small board some milliseconds, and other requests must not wait for the whole list.
        tokio::task::yield_now().await;
        encoder.write_all(&chunk.map_err(io::Error::other)?)?;
        let compressed = Bytes::from(std::mem::take(encoder.get_mut()));
        Ok(Some((compressed, Some((chunks, encoder)))))
    });
    Response::from_parts(head, Body::from_stream(chunks))
}
