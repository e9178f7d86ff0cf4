//! The site's side. Every server runs this; one of them, the follower, reads the channel and runs the trials.
//!
//! `state`, `choice`, `plan`, `overlap` and `judge` decide. `follower` is the loop around them, `prepare` everything
//! before a trial, and `trial` everything from its first change to its end.

pub(crate) mod adoption;
mod changes;
mod choice;
mod claims;
mod conflicts;
mod delivery;
mod dry_run;
mod error;
mod evidence;
mod follower;
mod gateway_routes;
mod holds;
pub(crate) mod inventory;
mod judge;
mod network_policies;
mod node_ports;
mod nodes;
mod observe;
mod overlap;
mod plan;
mod pod_causes;
mod prepare;
mod projects;
mod removal;
mod report;
mod settings;
mod stage;
pub(crate) mod state;
pub(crate) mod store;
#[cfg(test)]
mod tests;
mod trial;
mod upgrade;
mod versions;
mod visits;

pub use error::SiteError;
pub use evidence::load_evidence;
pub use settings::{InvalidSetting, Settings};
pub use store::trusted_keys;

/// The site's decisions without their I/O, for the simulation of a fleet.
pub mod decisions {
    pub use super::choice::Situation;
    pub use super::judge::{Fault, Judge, Observation};
    pub use super::plan::Plan;
    pub use super::report::describe;
    pub use super::state::{Retry, State, Verdict};
}

use crate::hub::HubChannel;
use crate::migration::site::{self as migration, Inheritance};
use coracle_channel::channel::File;
use coracle_channel::sealing::SiteKey;
use coracle_client::Client;
use coracle_client::back_off::BackOff;
use coracle_diagnosis::cluster::release::CONFIG_MAP;
use coracle_diagnosis::health::Health;
use coracle_image::archive_folders::ImageArchives;
use coracle_node_health::{HostCode, host_problems};
use coracle_upgrade::cluster::Upgrader;
use follower::channel_duty;
use futures::future::BoxFuture;
use state::State;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use store::Stored;

/// Exists while this server has options. It tells their removal from a new card that never had them.
const OPTIONS_MARKER: &str = "releases/configured";
const ELECTION_PAUSE_MIN: Duration = Duration::from_millis(200);

/// One server's means to follow a channel.
pub struct Site {
    pub node: String,
    pub data_dir: PathBuf,
    /// This server's own. Without any, it follows what another server has stored.
    pub options: Option<Settings>,
    /// Its user must be `system:coracle:releases`, the only one that the API lets write the state.
    pub client: Client,
    pub health: Arc<Health>,
    pub history: coracle_history::recorder::Recorder,
    pub archives: Arc<ImageArchives>,
    pub upgrader: Arc<Upgrader>,
    pub routes: coracle_ingress::RouteTrials,
    /// For `--release-channel hub`.
    pub hub: Option<Arc<dyn HubChannel>>,
}

/// The directory of the downloaded files.
pub fn files_dir(data_dir: &Path) -> PathBuf {
    data_dir.join("releases/files")
}

impl Site {
    /// Never returns. In a cluster without a channel it only holds one watch.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(self.serve())
    }

    async fn serve(self) {
        let mut back_off = BackOff::default();
        if self.options.is_none() && !self.data_dir.join(OPTIONS_MARKER).exists() {
            channel_duty(&Settings::default()).retire();
            store::until(&self.client, State::is_active).await;
        }

        loop {
            match Box::pin(self.serve_term()).await {
                Ok(()) | Err(SiteError::Outdated) => back_off.reset(),
                Err(error) => {
                    tracing::debug!("releases: {error}; retrying");
                    if let Some(options) = &self.options {
                        channel_duty(options).failed(&error);
                    }
                }
            }
            tokio::time::sleep(back_off.next_pause().max(ELECTION_PAUSE_MIN)).await;
        }
    }

    pub(crate) fn path(&self, file: &File) -> PathBuf {
        files_dir(&self.data_dir).join(file.content.name())
    }

    fn hub(&self, settings: &Settings) -> Option<&Arc<dyn HubChannel>> {
        self.hub.as_ref().filter(|_| settings.follows_hub())
    }

    /// Follows or stands by, until that may have to change.
    async fn serve_term(&self) -> Result<(), SiteError> {
        let nodes = nodes::readiness(&nodes::list(&self.client).await?);
        let mut stored = Stored::load(&self.client).await?;
        self.store_options(&mut stored, &nodes).await?;
        if stored.state().is_active() {
            stored
                .update(|state| state.elect(&self.node, &nodes))
                .await?;
        }

        let state = stored.state();
        let settings = state.settings.clone().unwrap_or_default();
        if state.is_active() && state.follower == self.node {
            std::fs::create_dir_all(files_dir(&self.data_dir))?;
            let has_ended = |now: &State| {
                now.follower != self.node || now.settings != state.settings || !now.is_active()
            };
            tokio::select! {
                () = Box::pin(follower::follow(self, &settings)) => {}
                () = store::until(&self.client, has_ended) => {}
            }
            return Ok(());
        }

        channel_duty(&settings).retire();
        host_problems::clear(HostCode::ReleaseUpgradeFailed);
        if state.trial.is_none() {
            prepare::clean(
                self,
                state
                    .running
                    .iter()
                    .map(|running| &running.release)
                    .collect(),
            )
            .await?;
        }
        if !state.is_active() {
            store::delete(&self.client, CONFIG_MAP).await?;
        }
        tokio::select! {
            () = nodes::changed(&self.client, &nodes), if state.is_active() => {}
            () = store::until(&self.client, |now| now != state) => {}
        }
        Ok(())
    }

    async fn store_options(
        &self,
        stored: &mut Stored,
        nodes: &state::Nodes,
    ) -> Result<(), SiteError> {
        let is_new = !stored.exists();
        if is_new && self.options.is_none() {
            return Ok(());
        }

        let manifest = inventory::read(&self.client).await?;
        let was_follower = migration::was_follower(&manifest, &self.node);
        let inheritance = if is_new || was_follower {
            Some(Inheritance::read(self).await?)
        } else {
            None
        };
        let marker = self.data_dir.join(OPTIONS_MARKER);
        let had_options = marker.try_exists()?;

        let change = |state: &mut State| {
            if is_new {
                state.site_key = SiteKey::generate().to_bytes();
                state.random_wave = rand::random_range(1..=100);
            }
            if let Some(inheritance) = inheritance {
                inheritance.apply(state);
            }
            match &self.options {
                Some(options) => state.configure(&self.node, options),
                None if had_options => state.unconfigure(&self.node, nodes),
                None => {}
            }
        };
        stored.update(change).await?;

        if was_follower {
            migration::claim(self, &manifest).await?;
        }
        if self.options.is_some() && !had_options {
            std::fs::create_dir_all(files_dir(&self.data_dir))?;
            coracle_host::replace_durably(&marker, b"")?;
        } else if self.options.is_none() && had_options {
            coracle_host::remove_if_present(marker)?;
        }
        Ok(())
    }
}
