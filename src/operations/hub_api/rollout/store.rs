//! Keeps the state of the rollouts in a ConfigMap. Every write is conditional on the version that was read.

use super::state::RolloutState;
use coracle_client::back_off::BackOff;
use coracle_client::stored::{self, Document, NAMESPACE};
use coracle_client::{Client, ClientError};
use k8s_openapi::api::core::v1::ConfigMap;

pub const NAME: &str = "coracle-hub-rollout";
pub const KEY: &str = "state";
const CONFLICTS_MAX: u32 = 6;

#[derive(Debug, thiserror::Error)]
pub enum StateError {
    #[error(
        "the ConfigMap {NAMESPACE}/{NAME} is damaged; delete it, and rollouts begin again at the first wave"
    )]
    Damaged(#[from] serde_json::Error),
    #[error(transparent)]
    Api(#[from] ClientError),
}

pub type Stored = stored::Stored<RolloutState>;

impl Document for RolloutState {
    type Object = ConfigMap;
    type Error = StateError;

    const NAME: &str = NAME;
    const KEY: &str = KEY;

    fn damaged(cause: serde_json::Error) -> StateError {
        StateError::Damaged(cause)
    }
}

impl RolloutState {
    /// `None`: the cluster has neither a channel nor a setting for rollouts.
    pub async fn fetch(client: &Client) -> Result<Option<RolloutState>, StateError> {
        let state = Stored::load(client).await?.into_state();
        Ok((state != RolloutState::default()).then_some(state))
    }

    /// Changes the stored state. `change` runs again after a conflict.
    pub async fn update<T>(
        client: &Client,
        change: impl Fn(&mut RolloutState) -> T,
    ) -> Result<T, StateError> {
        let mut back_off = BackOff::default();
        let mut conflicts = 0;
        loop {
            let mut stored = Stored::load(client).await?;
            match stored.update(&change).await {
                Err(StateError::Api(error)) if error.is_conflict() && conflicts < CONFLICTS_MAX => {
                    conflicts += 1;
                }
                written => return written,
            }
            tokio::time::sleep(back_off.next_pause()).await;
        }
    }
}
