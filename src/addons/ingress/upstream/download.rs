//! A response's body on its way from the endpoint. At its end, the connection returns to the pool.

use super::connection::{Connection, EndpointError};
use super::pool::Pool;
use super::upload::{Progress, blame};
use crate::error_response::ForwardError;
use axum::body::{Bytes, HttpBody};
use hyper::body::{Frame, SizeHint};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Instant;

pub struct Download {
    /// `None`: the body has ended.
    connection: Option<Box<Connection>>,
    pool: Arc<Pool>,
    upload: Option<Progress>,
    /// `None`: the endpoint may be silent for any time.
    read_timeout: Option<Duration>,
    waiting_since: Option<Instant>,
}

impl Download {
    pub fn new(
        connection: Box<Connection>,
        pool: Arc<Pool>,
        upload: Option<Progress>,
        read_timeout: Option<Duration>,
    ) -> Download {
        let is_empty = connection.is_end_stream();
        let mut download = Download {
            connection: Some(connection),
            pool,
            upload,
            read_timeout,
            waiting_since: None,
        };
        if is_empty {
            download.release();
        }
        download
    }

    fn release(&mut self) {
        let Some(mut connection) = self.connection.take() else {
            return;
        };
        let Some(upload) = self.upload.take().filter(|upload| !upload.has_ended()) else {
            return self.pool.put(connection);
        };

        // The endpoint has answered early, and may still want the rest.
        let pool = self.pool.clone();
        tokio::spawn(async move {
            if poll_fn(|context| upload.poll_end(context, &mut connection))
                .await
                .is_ok()
            {
                pool.put(connection);
            }
        });
    }
}

impl HttpBody for Download {
    type Data = Bytes;
    type Error = ForwardError;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, ForwardError>>> {
        let this = self.get_mut();
        let Some(connection) = &mut this.connection else {
            return Poll::Ready(None);
        };

        let Poll::Ready(frame) = connection.poll_frame(context) else {
            let Some(timeout) = this.read_timeout else {
                return Poll::Pending;
            };
            let since = *this.waiting_since.get_or_insert_with(Instant::now);
            let since = this
                .upload
                .as_ref()
                .map_or(since, |upload| upload.active_at().max(since));
            ready!(connection.poll_deadline(context, since + timeout));
            return Poll::Ready(Some(Err(
                EndpointError::ReadTimeout(timeout).at(connection.target.address)
            )));
        };
        this.waiting_since = None;

        let frame = frame.map_err(|error| blame(error, this.upload.as_ref(), connection))?;
        if connection.is_end_stream() {
            this.release();
        }
        Poll::Ready(frame.map(Ok))
    }

    fn is_end_stream(&self) -> bool {
        self.connection.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        self.connection
            .as_deref()
            .map_or(SizeHint::with_exact(0), Connection::size_hint)
    }
}
