//! Keeps the state of the rollouts in a ConfigMap. Every write is conditional on the version that was read.

use super::state::RolloutState;
use coracle_client::back_off::BackOff;
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, ClientError};
use futures::{Stream, StreamExt};
use k8s_openapi::api::core::v1::ConfigMap;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

const NAMESPACE: &str = "kube-system";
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

#[derive(Default)]
pub(crate) struct Stored {
    /// `None`: the ConfigMap does not exist.
    version: Option<String>,
    pub state: RolloutState,
}

impl Stored {
    fn parse(config_map: ConfigMap) -> Result<Stored, StateError> {
        let json = config_map
            .data
            .unwrap_or_default()
            .remove(KEY)
            .unwrap_or_default();
        Ok(Stored {
            version: config_map.metadata.resource_version,
            state: serde_json::from_str(&json)?,
        })
    }

    async fn load(client: &Client) -> Result<Stored, StateError> {
        match client.get(Some(NAMESPACE), NAME).await {
            Err(error) if error.is_not_found() => Ok(Stored::default()),
            found => Stored::parse(found?),
        }
    }

    /// The present state, and each later one.
    pub fn watch(
        client: &Client,
    ) -> impl Stream<Item = Result<Stored, StateError>> + Unpin + use<> {
        let scope = Scope {
            namespace: Some(NAMESPACE.to_owned()),
            field_selector: Some(format!("metadata.name={NAME}")),
            label_selector: None,
        };
        informer(client, scope).map(|event| {
            let found = match event {
                Event::Restarted(mut all) => all.pop(),
                Event::Applied(config_map) => Some(config_map),
                Event::Deleted(_) => None,
            };
            found.map_or_else(|| Ok(Stored::default()), Stored::parse)
        })
    }

    /// Writes only if `state` differs.
    pub async fn replace(
        &mut self,
        client: &Client,
        state: RolloutState,
    ) -> Result<(), StateError> {
        if state == self.state {
            return Ok(());
        }

        let config_map = ConfigMap {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                namespace: Some(NAMESPACE.to_owned()),
                resource_version: self.version.clone(),
                ..ObjectMeta::default()
            },
            data: Some([(KEY.to_owned(), serde_json::to_string(&state)?)].into()),
            ..ConfigMap::default()
        };
        let written = match self.version {
            Some(_) => client.replace(Some(NAMESPACE), NAME, &config_map).await?,
            None => client.create(Some(NAMESPACE), &config_map).await?,
        };
        *self = Stored {
            version: written.metadata.resource_version,
            state,
        };
        Ok(())
    }
}

impl RolloutState {
    /// `None`: the cluster has no `--hub-channel`.
    pub async fn fetch(client: &Client) -> Result<Option<RolloutState>, StateError> {
        let state = Stored::load(client).await?.state;
        Ok((!state.source.is_empty()).then_some(state))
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
            let mut state = stored.state.clone();
            let result = change(&mut state);
            match stored.replace(client, state).await {
                Err(StateError::Api(error)) if error.is_conflict() && conflicts < CONFLICTS_MAX => {
                    conflicts += 1;
                }
                written => return written.map(|()| result),
            }
            tokio::time::sleep(back_off.next_pause()).await;
        }
    }
}
