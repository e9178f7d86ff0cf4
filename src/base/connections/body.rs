//! Response bodies that are tied to something outside them.

use axum::body::Body;
use hyper::body::{Bytes, Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};

/// The same body, which fails as soon as `failure` completes, with its text as the reason.
pub fn until(body: Body, failure: impl Future<Output = &'static str> + Send + 'static) -> Body {
    let failure = Some(Box::pin(failure));
    Body::new(Until { body, failure })
}

/// The same body, which keeps `guard` until it is dropped.
pub fn holding(body: Body, guard: impl Send + 'static) -> Body {
    until(body, async move {
        let _guard = guard;
        std::future::pending().await
    })
}

struct Until<F> {
    body: Body,
    /// `None`: it has completed.
    failure: Option<Pin<Box<F>>>,
}

impl<F: Future<Output = &'static str>> hyper::body::Body for Until<F> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let Some(failure) = &mut self.failure else {
            return Poll::Ready(None);
        };
        if let Poll::Ready(why) = failure.as_mut().poll(context) {
            self.failure = None;
            return Poll::Ready(Some(Err(axum::Error::new(why))));
        }
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
