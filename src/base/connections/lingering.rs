//! Discards the rest of a request's body that was answered early, for example because it is too large.
//!
//! Closing an HTTP/1.1 connection with unread data resets it. A client that is still sending then never sees the answer, and
//! its next request fails. Some clients, such as curl 7.88, also drop the answer when an HTTP/2 stream is reset.

use axum::body::{Body, Bytes, HttpBody};
use futures::StreamExt;
use http::{Request, header};
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// As nginx's `lingering_time`.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Once the body is dropped, up to `bytes_max` of its rest are read while the answer is sent. `on_read` is called for each piece
/// of the body.
pub fn enable(
    request: &mut Request<Body>,
    bytes_max: usize,
    on_read: impl Fn() + Clone + Send + Unpin + 'static,
) {
    if request.body().is_end_stream() {
        return;
    }

    *request.body_mut() = Body::new(Lingering {
        is_sending: !request.headers().contains_key(header::EXPECT),
        body: std::mem::take(request.body_mut()),
        bytes_max,
        on_read,
    });
}

struct Lingering<F: Fn() + Clone + Send + 'static> {
    body: Body,
    bytes_max: usize,
    on_read: F,
    /// A client that expects `100 Continue` gets it at the first read.
    is_sending: bool,
}

impl<F: Fn() + Clone + Send + Unpin + 'static> HttpBody for Lingering<F> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.is_sending = true;
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        self.is_sending = matches!(frame, Some(Ok(_)));
        (self.on_read)();
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl<F: Fn() + Clone + Send + 'static> Drop for Lingering<F> {
    fn drop(&mut self) {
        if !self.is_sending || self.body.is_end_stream() {
            return;
        }

        let mut rest = std::mem::take(&mut self.body).into_data_stream();
        let (mut room, on_read) = (self.bytes_max, self.on_read.clone());
        let discard = async move {
            while room > 0
                && let Some(Ok(piece)) = rest.next().await
            {
                room = room.saturating_sub(piece.len());
                on_read();
            }
        };
        coracle_containment::spawn(async { tokio::time::timeout(TIMEOUT, discard).await });
    }
}
