//! Answers the HTTP-01 challenges of the cluster's own ACME orders (RFC 8555, section 8.3).
//!
//! The answers are read for each request, not watched: so a server never lags behind the leader that has published
//! them, and a cluster without orders pays nothing.

use coracle_client::Client;
use coracle_ingress_rules::tls_secret::{CHALLENGE_PATH, CHALLENGES_SECRET, is_challenge_token};
use k8s_openapi::api::core::v1::Secret;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Without a quorum, requests for other solvers' tokens go on after this time.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// Anybody can send such requests. Those that arrive within this time share one read.
const READ_INTERVAL: Duration = Duration::from_millis(100);

struct Read {
    started: Instant,
    secret: Option<Secret>,
}

pub struct Challenges {
    client: Client,
    last: Mutex<Option<Read>>,
}

impl Challenges {
    pub fn new(client: Client) -> Challenges {
        Challenges {
            client,
            last: Mutex::new(None),
        }
    }

    /// The body of the response, if `path` asks for one of our tokens. Other requests take their usual route.
    pub async fn answer(&self, path: &str) -> Option<String> {
        let token = path.strip_prefix(CHALLENGE_PATH)?;
        if !is_challenge_token(token) {
            return None;
        }
        // Boxed, so that the future of every other request stays small.
        Box::pin(tokio::time::timeout(READ_TIMEOUT, self.look_up(token)))
            .await
            .ok()?
    }

    async fn look_up(&self, token: &str) -> Option<String> {
        let arrived = Instant::now();
        let mut last = self.last.lock().await;

        if last.as_ref().is_none_or(|read| read.started < arrived) {
            if let Some(read) = &*last {
                tokio::time::sleep_until(read.started + READ_INTERVAL).await;
            }
            let started = Instant::now();
            let secret = self
                .client
                .get(Some("kube-system"), CHALLENGES_SECRET)
                .await;
            let secret = secret
                .inspect_err(|error| tracing::debug!("cannot read the ACME challenges: {error}"));
            *last = Some(Read {
                started,
                secret: secret.ok(),
            });
        }

        let answers = last.as_ref()?.secret.as_ref()?.data.as_ref()?;
        String::from_utf8(answers.get(token)?.0.clone()).ok()
    }
}
