//! Discards the rest of an upload that was answered early.
//!
//! Closing an HTTP/1.1 connection with unread data resets it, and a client that is still sending never sees the answer.
//! Some clients, such as curl 7.88, also drop the answer when an HTTP/2 stream is reset.

use crate::headers::is_grpc;
use axum::body::{Body, Bytes, HttpBody};
use coracle_connections::Connection;
use futures::StreamExt;
use http::{Request, header};
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// As nginx's `lingering_time`. The connection is unprotected meanwhile.
const LINGER_TIMEOUT: Duration = Duration::from_secs(30);

pub fn enable(request: &mut Request<Body>, connection: &Connection) {
    if request.body().is_end_stream() || is_grpc(request.headers()) {
        return;
    }

    *request.body_mut() = Body::new(Lingering {
        is_sending: !request.headers().contains_key(header::EXPECT),
        body: std::mem::take(request.body_mut()),
        connection: connection.clone(),
    });
}

struct Lingering {
    body: Body,
    connection: Connection,
    /// A client that expects `100 Continue` gets it at the first read.
    is_sending: bool,
}

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_sending = true;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.is_sending = matches!(frame, Some(Ok(_)));
        // After the response, these bytes would count as the head of another request.
        self.connection.record_request();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if !self.is_sending || self.body.is_end_stream() {
            return;
        }

        let mut rest = std::mem::take(&mut self.body).into_data_stream();
        let connection = self.connection.clone();
        let discard = async move {
            while let Some(Ok(_)) = rest.next().await {
                connection.record_request();
            }
        };
        coracle_containment::spawn(async { tokio::time::timeout(LINGER_TIMEOUT, discard).await });
    }
}
