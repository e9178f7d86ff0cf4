//! Options and keys, which a cluster keeps for all its servers.

use super::lab::{
    Cluster, Group, Lab, Server, TIMEOUT, Task, approved, hub_settings, spawn, until,
};
use crate::secrets::{self, HUB_KEY, NAMESPACE};
use crate::site::REENROL_ANNOTATION;
use crate::supervisor::Supervisor;
use crate::{Approval, LinkState, Options};
use k8s_openapi::api::core::v1::Secret;
use serde_json::json;
use std::sync::Arc;

struct Node {
    server: Server,
    directory: tempfile::TempDir,
}

impl Node {
    fn pair(cluster: &Cluster) -> [Node; 2] {
        let group = Arc::<Group>::default();
        [(); 2].map(|()| Node {
            server: group.add(&cluster.client),
            directory: tempfile::tempdir().unwrap(),
        })
    }

    fn start(&self, cluster: &Cluster, options: Options) -> Task {
        let supervisor = Supervisor {
            node: self.server.hub.members().own.0.to_string(),
            data_dir: self.directory.path().to_owned(),
            options,
            client: cluster.client.clone(),
            hub: self.server.hub.clone(),
            agent: self.server.agent.clone(),
        };
        spawn(async move { supervisor.run().await })
    }

    fn is_hub(&self) -> bool {
        self.server.hub.address().is_some()
    }

    fn link(&self) -> LinkState {
        self.server.agent.state().borrow().clone()
    }
}

#[tokio::test]
async fn a_hub_and_its_key_last_until_the_option_is_removed() {
    let cluster = Cluster::start().await;
    let read_key = async || {
        secrets::read_key(&cluster.client, HUB_KEY)
            .await
            .unwrap()
            .map(|key| key.fingerprint())
    };
    let [first, second] = Node::pair(&cluster);
    let running = first.start(
        &cluster,
        Options {
            hub: Some(hub_settings()),
            site: None,
        },
    );
    until("the first server", || first.is_hub()).await;
    let key = read_key().await;

    drop(running);
    let _second = second.start(&cluster, Options::default());
    until("the second server", || second.is_hub()).await;

    cluster
        .client
        .delete::<Secret>(Some(NAMESPACE), HUB_KEY, &Default::default())
        .await
        .unwrap();
    let restored = async {
        while read_key().await.is_none() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(TIMEOUT, restored).await.unwrap();
    assert_eq!(read_key().await, key);

    let _first = first.start(&cluster, Options::default());
    until("the end of the hub", || !second.is_hub()).await;
}

#[tokio::test]
async fn a_site_keeps_its_key_on_another_server_until_the_hub_asks_for_a_new_one() {
    let lab = Lab::start(1).await;
    let cluster = Cluster::start().await;
    let [first, second] = Node::pair(&cluster);
    let running = first.start(
        &cluster,
        Options {
            hub: None,
            site: Some(lab.settings("shop")),
        },
    );
    lab.set_approval("shop", Approval::Approved).await;

    let _second = second.start(&cluster, Options::default());
    until("the stored receipt", || {
        second.server.agent.receipt().borrow().is_some()
    })
    .await;
    drop(running);
    until("the second server's link", || {
        second.link() == approved("shop")
    })
    .await;

    lab.patch("shop", json!({"metadata": {"annotations": {REENROL_ANNOTATION: "true"}}, "spec": {"approval": "Revoked"}})).await;
    until(
        "a new enrolment",
        || matches!(second.link(), LinkState::Pending { name } if name.starts_with("shop-")),
    )
    .await;
    assert_eq!(lab.hubs[0].sites().borrow().len(), 2);
}
