//! The status of a namespace or of one pod, on a server. Each call has a client with only the rights of the user who asks.

use crate::cluster::{ClusterStatus, collect_namespace};
use crate::gather::gather;
use crate::pod::{pod_problem, probe_details};
use crate::problem::Problem;
use coracle_client::{Client, ClientError};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::timeout;

/// Each holds a page of objects in memory. Alerts have other permits, so that no tenant can hold them up.
const COLLECTIONS_MAX: usize = 2;
const TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Debug, thiserror::Error)]
pub enum UserStatusError {
    #[error(transparent)]
    Api(#[from] ClientError),
    #[error("the status could not be collected in {} s; try again", TIMEOUT.as_secs())]
    Timeout,
}

pub struct UserStatus {
    permits: Semaphore,
}

impl Default for UserStatus {
    fn default() -> UserStatus {
        UserStatus {
            permits: Semaphore::new(COLLECTIONS_MAX),
        }
    }
}

impl UserStatus {
    pub async fn of_namespace(
        &self,
        client: &Client,
        name: &str,
    ) -> Result<ClusterStatus, UserStatusError> {
        self.limited(Box::pin(collect_namespace(client, name)))
            .await
    }

    /// The pod's own problem, also if its controller has replaced it.
    pub async fn of_pod(
        &self,
        client: &Client,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Problem>, UserStatusError> {
        let client = client.clone().with_cached_reads();
        let facts = self
            .limited(Box::pin(gather(&client, namespace, name)))
            .await?;
        Ok(pod_problem(&probe_details::remove(facts)))
    }

    async fn limited<T>(
        &self,
        collecting: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, UserStatusError> {
        let in_turn = async {
            let _permit = self.permits.acquire().await;
            collecting.await
        };
        let answer = timeout(TIMEOUT, in_turn).await;
        Ok(answer.map_err(|_| UserStatusError::Timeout)??)
    }
}
