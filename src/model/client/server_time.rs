//! Takes the cluster time from the server's first response, so that ages are right whatever this computer's clock shows.

use crate::{Client, ClientError, Transport};
use axum::body::Body;
use coracle_object::{clock, time};
use futures::future::BoxFuture;
use http::{Request, Response, header};
use jiff::{SignedDuration, Timestamp};
use std::sync::Once;

/// The header has whole seconds, and the response takes time.
const TOLERANCE: SignedDuration = SignedDuration::from_secs(5);

/// The cluster time, for a command that needs it before its first request.
pub async fn ask(client: &Client) -> Result<Timestamp, ClientError> {
    client
        .send_value(http::Method::GET, "/version", None)
        .await?;
    Ok(clock::now())
}

pub struct WithServerTime<T>(pub T);

impl<T: Transport> Transport for WithServerTime<T> {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        static FIRST: Once = Once::new();
        let response = self.0.call(request);
        Box::pin(async move {
            let response = response.await?;
            FIRST.call_once(|| {
                if let Some(date) = response.headers().get(header::DATE)
                    && let Some(date) = time::parse_http_date(date.as_bytes())
                    && date.duration_since(Timestamp::now()).abs() > TOLERANCE
                {
                    clock::start(date);
                }
            });
            Ok(response)
        })
    }
}
