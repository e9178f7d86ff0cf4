//! Prints the server's warnings about writes to standard error, each text once.

use axum::body::Body;
use coracle_client::{ClientError, Transport};
use futures::future::BoxFuture;
use http::{Request, Response};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A command that runs for long forgets what it has printed.
const REMEMBERED_MAX: usize = 1024;

pub struct PrintingWarnings<T> {
    transport: T,
    printed: Arc<Mutex<BTreeSet<String>>>,
}

impl<T> PrintingWarnings<T> {
    pub fn new(transport: T) -> Self {
        PrintingWarnings {
            transport,
            printed: Arc::default(),
        }
    }
}

impl<T: Transport> Transport for PrintingWarnings<T> {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        if request.method().is_safe() {
            return self.transport.call(request);
        }

        let calling = self.transport.call(request);
        let printed = self.printed.clone();
        Box::pin(async move {
            let response = calling.await?;
            let mut printed = printed.lock();
            if printed.len() > REMEMBERED_MAX {
                printed.clear();
            }

            for text in coracle_manifests::warnings::texts(response.headers()) {
                if printed.insert(text.clone()) {
                    eprintln!("Warning: {text}");
                }
            }
            Ok(response)
        })
    }
}
