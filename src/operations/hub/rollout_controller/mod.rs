//! The leader's loop: it advances the rollouts whenever a site, the channel or a timer has changed.

#[cfg(test)]
mod tests;

use crate::{Hub, Presence};
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_diagnosis::cause::Cause;
use coracle_diagnosis::health::Source;
use coracle_diagnosis::problem::{Code, Problem, Severity};
use coracle_hub_api::Site;
use coracle_hub_api::rollout::observed::{Contact, Observed};
use coracle_hub_api::rollout::state::RolloutState;
use coracle_hub_api::rollout::store::{StateError, Stored};
use coracle_hub_api::rollout::waves::{Now, Timers, advance};
use coracle_object::clock;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use k8s_openapi::api::core::v1::Node;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The least time between two decisions. It grows with the fleet, so that returning sites share a write.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_PER_SITE: Duration = Duration::from_millis(3);
const REMOVED_SERVERS_INTERVAL: Duration = Duration::from_mins(5);

/// Runs on the server that coordinates the hub. Never returns.
pub async fn run(hub: &Hub, client: &Client) {
    if hub
        .settings()
        .is_some_and(|settings| settings.channel.is_none())
    {
        let mut back_off = BackOff::default();
        while let Err(StateError::Api(_)) =
            RolloutState::update(client, |state| state.set_source(None)).await
        {
            sleep(back_off.next_pause()).await;
        }
    }
    tokio::join!(decide(hub, client), forget_removed_servers(client));
}

async fn decide(hub: &Hub, client: &Client) {
    let began = Instant::now();
    let mut states = Stored::watch(client);
    let mut sites = hub.sites();
    let mut presence = hub.presence_changes();
    let mut stored: Option<Stored> = None;
    let mut timers = Timers::default();
    let mut back_off = BackOff::default();

    loop {
        // A damaged state is among the hub's problems, and nothing is decided until it is deleted.
        tokio::select! {
            Some(next) = states.next() => stored = next.ok(),
            Ok(()) = sites.changed() => {}
            Ok(()) = presence.changed() => {}
            () = sleep(PAUSE_MIN), if timers.are_running() || back_off.has_failed() => {}
        }
        while let Some(Some(next)) = states.next().now_or_never() {
            stored = next.ok();
        }
        let Some(stored) = stored
            .as_mut()
            .filter(|stored| stored.state().channel.is_some())
        else {
            continue;
        };

        let all: Vec<Arc<Site>> = sites.borrow_and_update().values().cloned().collect();
        let observed: Vec<_> = all.iter().filter_map(|site| observe(hub, site)).collect();
        let now = Now {
            steady: began.elapsed(),
            unix_seconds: clock::now().as_second(),
        };
        let mut state = stored.state().clone();
        let mut next_timers = timers.clone();
        advance(&mut state, &mut next_timers, &observed, now);

        match stored.replace(state).await {
            Ok(()) => {
                timers = next_timers;
                back_off.reset();
            }
            Err(error) => {
                if back_off.has_failed() {
                    tracing::warn!("cannot store the state of the rollouts: {error}");
                }
                sleep(back_off.next_pause()).await;
            }
        }
        sleep(PAUSE_MIN + PAUSE_PER_SITE * observed.len() as u32).await;
    }
}

fn observe<'a>(hub: &Hub, site: &'a Site) -> Option<Observed<'a>> {
    let stored = Observed::of(site)?;
    let contact = match hub.presence(stored.name) {
        Presence::Connected { is_current: true } => Contact::Current,
        Presence::Connected { is_current: false } => Contact::Lagging,
        Presence::Cloned => Contact::Cloned,
        Presence::Ambiguous | Presence::Absent { .. } => stored.contact,
    };
    Some(Observed { contact, ..stored })
}

/// Otherwise the copy of a removed server would count for ever.
async fn forget_removed_servers(client: &Client) {
    let forget = || async {
        let state = RolloutState::fetch(client).await?.unwrap_or_default();
        for name in state.servers.keys().chain(state.replicas.keys()) {
            match client.get::<Node>(None, name).await {
                Err(error) if error.is_not_found() => {
                    RolloutState::update(client, |state| state.forget_server(name)).await?;
                }
                found => drop(found?),
            }
        }
        Ok::<_, StateError>(())
    };

    loop {
        sleep(REMOVED_SERVERS_INTERVAL).await;
        if let Err(error) = forget().await {
            tracing::debug!("cannot look for removed servers: {error}");
        }
    }
}

/// The problems of the rollouts and of the channel. Any server can tell them.
pub struct RolloutProblems {
    pub hub: Hub,
    pub client: Client,
}

impl Source for RolloutProblems {
    fn problems(&self) -> BoxFuture<'_, Vec<Problem>> {
        Box::pin(problems(&self.hub, &self.client))
    }
}

async fn problems(hub: &Hub, client: &Client) -> Vec<Problem> {
    if hub.settings().is_none() {
        return Vec::new();
    }

    match RolloutState::fetch(client).await {
        Ok(state) => {
            let sites = hub.sites();
            let sites = sites.borrow();
            let sites: Vec<&Site> = sites.values().map(AsRef::as_ref).collect();
            state
                .unwrap_or_default()
                .problems(&sites, clock::now().as_second())
        }
        Err(error) => {
            let cause = Cause::new("the hub cannot read the state of its rollouts")
                .said(&error.to_string());
            vec![Problem::without_object(
                Code::SiteRolloutStalled,
                Severity::Act,
                cause,
            )]
        }
    }
}
