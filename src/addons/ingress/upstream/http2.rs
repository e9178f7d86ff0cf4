//! HTTP/2 to an endpoint, with one request at a time.

use super::connection::{BUFFER_BYTES_MAX, EndpointError, HEAD_BYTES_MAX, Stream};
use axum::body::{Body, Bytes, HttpBody};
use futures::future::{BoxFuture, FutureExt};
use http::{Request, Response};
use hyper::body::{Frame, Incoming, SizeHint};
use hyper::client::conn::TrySendError;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio_util::task::AbortOnDropHandle;

/// How far an endpoint may be ahead of a slow client.
const WINDOW_BYTES: u32 = 256 * 1024;

pub struct Http2 {
    sender: SendRequest<Body>,
    state: State,
    /// Its errors also reach the request.
    _driver: AbortOnDropHandle<hyper::Result<()>>,
}

enum State {
    Idle,
    Head(BoxFuture<'static, Result<Response<Incoming>, TrySendError<Request<Body>>>>),
    Body(Incoming),
}

impl Http2 {
    pub async fn new(stream: Box<dyn Stream>) -> Result<Http2, EndpointError> {
        let (sender, driver) = Builder::new(TokioExecutor::new())
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .max_send_buf_size(BUFFER_BYTES_MAX)
            .max_header_list_size(HEAD_BYTES_MAX as u32)
            .handshake(TokioIo::new(stream))
            .await?;
        Ok(Http2 {
            sender,
            state: State::Idle,
            _driver: AbortOnDropHandle::new(tokio::spawn(driver)),
        })
    }

    /// Takes the request's body.
    pub fn start(&mut self, request: &mut Request<Body>) {
        let (head, body) = std::mem::take(request).into_parts();
        *request = Request::from_parts(head.clone(), Body::empty());
        self.state = State::Head(
            self.sender
                .try_send_request(Request::from_parts(head, body))
                .boxed(),
        );
    }

    /// Puts the request back if it fails with [`EndpointError::Unsent`].
    pub fn poll_head(
        &mut self,
        context: &mut Context<'_>,
        request: &mut Request<Body>,
    ) -> Poll<Result<Response<()>, EndpointError>> {
        let State::Head(answer) = &mut self.state else {
            return Poll::Ready(Err(EndpointError::Closed));
        };
        let answer = ready!(answer.poll_unpin(context));
        self.state = State::Idle;

        let response = answer.map_err(|mut failure| match failure.take_message() {
            Some(unsent) => {
                *request = unsent;
                EndpointError::Unsent
            }
            None => failure.into_error().into(),
        })?;
        Poll::Ready(Ok(response.map(|body| {
            if !body.is_end_stream() {
                self.state = State::Body(body);
            }
        })))
    }

    pub fn poll_frame(
        &mut self,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Frame<Bytes>>, EndpointError>> {
        let State::Body(body) = &mut self.state else {
            return Poll::Ready(Ok(None));
        };
        let frame = ready!(Pin::new(&mut *body).poll_frame(context)).transpose()?;
        if frame.as_ref().is_none_or(Frame::is_trailers) || body.is_end_stream() {
            self.state = State::Idle;
        }
        Poll::Ready(Ok(frame))
    }

    pub fn is_end_stream(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    pub fn size_hint(&self) -> SizeHint {
        match &self.state {
            State::Body(body) => body.size_hint(),
            _ => SizeHint::new(),
        }
    }

    pub fn is_closed(&self) -> bool {
        self.sender.is_closed()
    }
}
