//! Fills and renews the TLS Secrets of Ingresses and Gateways, from an ACME authority (RFC 8555) or a local one.
//!
//! Input: the settings of `coracle tls`, Ingresses, Gateways with their routes, and their Secrets. Output: those Secrets, and a report.
//!
//! Each set of names has one [`record::Record`] in `kube-system`, with its certificate, its open order and its recent
//! history. The Secrets that they name are copies, so deleting one orders nothing. `plan` and `schedule` decide,
//! `controller` and `job` act.
//!
//! Invariants: whatever counts against a rate limit is recorded before it is requested. The search for a rejected name
//! counts as one order. An order is due only if it is due by the authority's clock. A Secret is overwritten only while
//! it has the certificate that we wrote, or that a user has handed over. A Gateway needs a grant for a Secret in another namespace.
//! Only the leader runs this, and without settings it costs one watch.

mod acme;
mod certificate;
pub mod constraints;
mod controller;
pub mod credentials;
mod dns;
mod error;
mod gateway_watches;
mod gateways;
mod job;
pub mod local;
pub mod losses;
mod plan;
pub mod record;
mod schedule;
pub mod settings;
pub mod store;
pub mod target;
#[cfg(test)]
mod tests;
mod wanted;

pub use error::Error;

use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer_at};
use coracle_ingress_rules::issuance::REPORT_NAME;
use coracle_ingress_rules::tls_secret::CHALLENGES_SECRET;
use coracle_node_health::HostCode;
use coracle_node_health::duties::Duty;
use futures::StreamExt;
use serde_json::Value;
use settings::Settings;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;

/// Covers the loop itself. The report has the failures of single certificates.
const DUTY: Duty = Duty {
    code: HostCode::CertificateNotRenewed,
    subject: Cow::Borrowed("ingresses"),
    task: Cow::Borrowed("issue and renew the certificates of Ingresses and Gateways"),
    remedy: "check the settings with `coracle tls`, and set them again if they are damaged",
    is_urgent: true,
    timeout: Duration::from_mins(15),
    retry_time: Duration::from_mins(1),
};

#[derive(Clone)]
pub struct Deps {
    pub client: Client,
    /// Returns the node's current resolvers.
    pub resolvers: Arc<dyn Fn() -> Vec<SocketAddr> + Send + Sync>,
    /// The HTTP port of this server's ingress, if it runs one.
    pub ingress_port: Option<u16>,
}

/// Runs until `stop`.
pub async fn run(deps: Deps, stop: CancellationToken) {
    stop.run_until_cancelled(follow_settings(&deps)).await;
    DUTY.retire();
}

/// Starts again with each change of the settings. Open orders are resumed from their records.
async fn follow_settings(deps: &Deps) {
    let scope = Scope::named(settings::SECRET);
    let mut changes = informer_at::<Value>(&deps.client, store::OWN_SECRETS.to_owned(), scope);

    let mut next = changes.next().await;
    while let Some(event) = next {
        let secret = match event {
            Event::Restarted(mut all) => all.pop(),
            Event::Applied(secret) => Some(secret),
            Event::Deleted(_) => None,
        };
        next = tokio::select! {
            event = changes.next() => event,
            () = apply_settings(deps, secret) => changes.next().await,
        };
    }
}

async fn apply_settings(deps: &Deps, secret: Option<Value>) {
    match Settings::read(&secret.unwrap_or_default()) {
        Err(error) => DUTY.failed(&error),
        Ok(settings) if settings.is_off() => Box::pin(turn_off(&deps.client)).await,
        Ok(settings) => Box::pin(controller::run(&job::Context::new(deps.clone(), settings))).await,
    }
}

async fn turn_off(client: &Client) {
    DUTY.retire();
    let mut back_off = BackOff::default();
    for (collection, name) in [
        (store::OWN_CONFIG_MAPS, REPORT_NAME),
        (store::OWN_SECRETS, CHALLENGES_SECRET),
    ] {
        while let Err(error) = store::delete(client, collection, name).await {
            tracing::debug!("cannot delete {name}: {error}; retrying");
            tokio::time::sleep(back_off.next_pause()).await;
        }
    }
}
