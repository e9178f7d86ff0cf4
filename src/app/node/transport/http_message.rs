//! A short HTTP request and its response as one call over the mesh. A stream of its own takes two round trips, and three
//! times the packets.

use axum::body::{Body, HttpBody as _};
use bytes::Bytes;
use coracle_mesh::rpc::Message;
use http::{HeaderMap, Request, Response};
use serde::{Deserialize, Serialize};

/// Longest body of a request. Leases have less than 1 KiB.
const REQUEST_BYTES_MAX: u64 = 32 * 1024;
/// Longest body of a response: the largest object.
const RESPONSE_BYTES_MAX: usize = 4 * 1024 * 1024;

type Headers = Vec<(String, Bytes)>;

#[derive(Debug, Serialize, Deserialize)]
pub struct HttpRequest {
    method: String,
    uri: String,
    headers: Headers,
    body: Bytes,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct HttpResponse {
    status: u16,
    headers: Headers,
    body: Bytes,
}

impl Message for HttpRequest {
    const NUMBER: u16 = 1;
    type Answer = HttpResponse;
}

impl HttpRequest {
    /// Whether the request's body is known to be short enough.
    pub fn can_carry(request: &Request<Body>) -> bool {
        let bytes = request.body().size_hint().upper();
        bytes.is_some_and(|bytes| bytes <= REQUEST_BYTES_MAX)
    }

    pub async fn read(request: Request<Body>) -> Result<HttpRequest, axum::Error> {
        let (head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        Ok(HttpRequest {
            method: head.method.to_string(),
            uri: path.to_owned(),
            headers: headers(&head.headers),
            body: axum::body::to_bytes(body, REQUEST_BYTES_MAX as usize).await?,
        })
    }

    pub fn to_http(&self) -> Result<Request<Body>, http::Error> {
        let mut request = Request::builder()
            .method(self.method.as_str())
            .uri(&self.uri);
        for (name, value) in &self.headers {
            request = request.header(name, &value[..]);
        }
        request.body(self.body.clone().into())
    }
}

impl HttpResponse {
    pub async fn read(response: Response<Body>) -> Result<HttpResponse, axum::Error> {
        let (head, body) = response.into_parts();
        Ok(HttpResponse {
            status: head.status.as_u16(),
            headers: headers(&head.headers),
            body: axum::body::to_bytes(body, RESPONSE_BYTES_MAX).await?,
        })
    }

    pub fn into_http(self) -> Result<Response<Body>, http::Error> {
        let mut response = Response::builder().status(self.status);
        for (name, value) in &self.headers {
            response = response.header(name, &value[..]);
        }
        response.body(self.body.into())
    }
}

fn headers(map: &HeaderMap) -> Headers {
    let pairs = map.iter();
    pairs
        .map(|(name, value)| (name.to_string(), Bytes::copy_from_slice(value.as_bytes())))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_request_keeps_its_query_and_repeated_headers() {
        let request = Request::put("https://server/apis/x?dryRun=All")
            .header("impersonate-group", "a")
            .header("impersonate-group", "b")
            .body(Body::from("{}"))
            .unwrap();
        let headers = request.headers().clone();
        assert!(HttpRequest::can_carry(&request));
        let carried = HttpRequest::read(request).await.unwrap().to_http().unwrap();
        assert_eq!(carried.method(), "PUT");
        assert_eq!(carried.uri(), "/apis/x?dryRun=All");
        assert_eq!(carried.headers(), &headers);
        let body = axum::body::to_bytes(carried.into_body(), 2).await;
        assert_eq!(body.unwrap(), "{}");
    }

    #[test]
    fn long_bodies_and_those_of_unknown_length_need_a_stream() {
        let unknown = futures::stream::pending::<std::io::Result<Bytes>>();
        for body in [Body::from(vec![0; 40_000]), Body::from_stream(unknown)] {
            assert!(!HttpRequest::can_carry(&Request::new(body)));
        }
    }
}
