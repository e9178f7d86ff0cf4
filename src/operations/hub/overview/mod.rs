//! Shows a hub's sites in its status, in its metrics and at [`PATH`].

mod metrics;
#[cfg(test)]
mod tests;

use crate::Presence;
use coracle_hub_api::overview::summary::worst_first;
use coracle_hub_api::overview::{LiveState, OverviewError, problems};

use crate::Hub;
use axum::body::Body;
use coracle_api::status::{ApiError, ApiResult};
use coracle_client::Client;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::cluster::silences;
use coracle_diagnosis::health::Source;
use coracle_diagnosis::problem::{Code, Problem, Severity};
use coracle_exposition::TextEncoder;
use coracle_hub_api::Sites;
use coracle_hub_api::rollout::RolloutState;
use futures::future::BoxFuture;
use http::{Request, Response};
use serde_json::{Value, json};
use std::sync::OnceLock;
use std::time::Duration;

/// How long a request waits for a hub that is starting.
const START_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Overview {
    client: Client,
    hub: OnceLock<Hub>,
}

impl Overview {
    pub fn new(client: Client) -> Overview {
        Overview {
            client: client.with_cached_reads(),
            hub: OnceLock::new(),
        }
    }

    /// The API serves the overview before the hub exists.
    pub fn attach(&self, hub: Hub) {
        self.hub.get_or_init(|| hub);
    }

    async fn active_hub(&self) -> Result<&Hub, OverviewError> {
        let hub = self
            .hub
            .get()
            .filter(|hub| hub.settings().is_some())
            .ok_or(OverviewError::NoHub)?;
        let mut active = hub.active();
        match tokio::time::timeout(START_TIMEOUT, active.wait_for(|is_active| *is_active)).await {
            Ok(Ok(_)) => Ok(hub),
            _ => Err(OverviewError::NotStarted),
        }
    }

    /// Passes a request on to [`crate::channel::ChannelServer::serve`].
    pub async fn serve_channel(&self, request: Request<Body>) -> ApiResult<Response<Body>> {
        match self.active_hub().await.map(Hub::channel) {
            Ok(Some(channel)) => Box::pin(channel.serve(request)).await,
            Err(OverviewError::NoHub) if !self.was_hub().await => Err(ApiError::no_resource()),
            _ => Err(ApiError::unavailable(OverviewError::NotStarted.to_string())),
        }
    }

    /// A starting server serves its API before it knows its settings.
    async fn was_hub(&self) -> bool {
        !matches!(RolloutState::fetch(&self.client).await, Ok(None))
    }

    pub async fn live_state(&self) -> Result<LiveState, OverviewError> {
        let hub = self.active_hub().await?;
        let sites = hub.sites().borrow().clone();
        let mut live = presence(hub, &sites);

        let mut problems = problems::of_sites(&sites);
        silences::apply(
            &self.client,
            &mut problems,
            coracle_object::clock::now().as_second(),
        )
        .await;
        live.silenced_until = problems::silenced_sites(&problems);

        match RolloutState::fetch(&self.client).await {
            Ok(None) => {}
            Ok(Some(state)) => {
                live.rollouts = rollouts(&state, &sites);
                live.is_paused = state.status(std::iter::empty()).is_paused;

                let sites: Vec<_> = sites.values().map(AsRef::as_ref).collect();
                let problems = state.problems(&sites, coracle_object::clock::now().as_second());
                live.problems = problems.iter().map(|problem| json!(problem)).collect();
            }
            Err(error) => live.rollout_error = Some(error.to_string()),
        }
        Ok(live)
    }
}

fn rollouts(state: &RolloutState, sites: &Sites) -> Vec<Value> {
    let releases = state.status(sites.values().map(AsRef::as_ref)).releases;
    releases
        .iter()
        .filter(|release| !release.sites.is_empty())
        .map(|release| {
            json!({
                "number": release.number, "phase": release.phase, "summary": release.summary,
                "stoppedBy": release.stopped_by, "running": release.running, "total": release.total,
            })
        })
        .collect()
}

impl Source for Overview {
    fn problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(async {
            match self.active_hub().await {
                Ok(hub) => problems::of_sites(&hub.sites().borrow()),
                Err(OverviewError::NoHub) => Vec::new(),
                Err(error @ OverviewError::NotStarted) => {
                    let cause = Cause::new("cannot check the hub's sites")
                        .because(error.to_string())
                        .mend("try again; if it stays so, look at the server's log");
                    vec![Problem::without_object(Code::Unknown, Severity::Act, cause)]
                }
            }
        })
    }

    fn write_metrics(&self, page: &mut TextEncoder) {
        let Some(hub) = self.hub.get().filter(|hub| *hub.active().borrow()) else {
            return;
        };

        let sites = hub.sites().borrow().clone();
        let live = presence(hub, &sites);
        metrics::write(
            page,
            &worst_first(sites.values().map(AsRef::as_ref), Some(&live)),
        );
    }
}

fn presence(hub: &Hub, sites: &Sites) -> LiveState {
    let approved = sites.values().filter(|site| site.is_approved());
    let offline = approved.filter_map(|site| match hub.presence(site.name()) {
        Presence::Absent { last_contact } => Some((
            site.name().to_owned(),
            last_contact.map(|time| format!("{time:.0}")),
        )),
        _ => None,
    });
    LiveState {
        offline: offline.collect(),
        ..LiveState::default()
    }
}
