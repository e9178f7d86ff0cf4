//! Conditional writes of stored state, against the real API.

use super::lab::{Cluster, hub_settings};
use crate::options::ClusterOptions;
use coracle_client::stored::Stored;
use coracle_hub_api::secrets::{self, OPTIONS, StateError};

#[tokio::test]
async fn only_the_reader_of_the_newest_state_may_write() {
    let cluster = Cluster::start().await;
    let load = || Stored::<ClusterOptions>::load(&cluster.client);
    let is_conflict = |result| matches!(result, Err(StateError::Api(error)) if error.is_conflict());

    let mut winner = load().await.unwrap();
    winner.update(|_| ()).await.unwrap();
    assert!(!load().await.unwrap().exists());

    // The first round creates the Secret, and the second replaces it.
    for server in ["a", "b"] {
        let change =
            |options: &mut ClusterOptions| options.hub.set(server, Some(&hub_settings()), &[]);
        let mut loser = load().await.unwrap();
        winner.update(change).await.unwrap();

        winner.confirm().await.unwrap();
        assert!(is_conflict(loser.confirm().await));
        assert!(is_conflict(loser.update(change).await));
        assert!(loser.state() != winner.state());
    }

    let mut secret = secrets::get(&cluster.client, OPTIONS)
        .await
        .unwrap()
        .unwrap();
    assert_eq!(secret.type_.as_deref(), Some(secrets::STATE_TYPE));
    assert!(secrets::json::<ClusterOptions>(&secret).unwrap() == *winner.state());

    secret.data = None;
    secrets::write(&cluster.client, &secret).await.unwrap();
    assert!(matches!(load().await, Err(StateError::Damaged(_))));
}
