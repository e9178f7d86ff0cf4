//! A client whose requests are a user's own: authorized, admitted, limited and audited as if the user had sent them.

use axum::body::Body;
use coracle_api::{Api, User};
use coracle_client::{Client, ClientError, Transport};
use futures::future::BoxFuture;
use http::{Request, Response};
use std::sync::Arc;
use tokio_util::task::AbortOnDropHandle;

struct UserTransport {
    api: Api,
    user: User,
}

impl Transport for UserTransport {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let (api, user) = (self.api.clone(), self.user.clone());
        Box::pin(async move {
            // A heavy client's request holds its turn while it is polled, so one inside it would wait for that turn for ever.
            let handling =
                coracle_containment::spawn(async move { api.handle(Some(user), request).await });
            let response = AbortOnDropHandle::new(handling).await;
            response.map_err(|error| ClientError::Truncated(error.to_string()))
        })
    }
}

pub type Factory = Arc<dyn Fn(User) -> Client + Send + Sync>;

pub fn factory(api: Api) -> Factory {
    Arc::new(move |user| {
        let api = api.clone();
        Client::new(UserTransport { api, user })
    })
}
