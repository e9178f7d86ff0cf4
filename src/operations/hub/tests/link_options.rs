//! Options and keys, which a cluster keeps for all its servers.

use super::lab::{
    Cluster, Group, Lab, Server, TIMEOUT, Task, approved, hub_settings, pending, spawn, until,
};
use crate::supervisor::Supervisor;
use crate::{LinkState, Options, Refusal, SiteSettings};
use coracle_channel::SigningKey;
use coracle_hub_api::hub_keys::{self, HubKeys};
use coracle_hub_api::secrets::{self, HUB_KEY, NAMESPACE, NEXT_HUB_KEY};
use coracle_hub_api::site::REENROL_ANNOTATION;
use coracle_hub_api::token::{self, SiteToken};
use coracle_hub_api::{Approval, Key};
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
            mode: tokio::sync::watch::channel(coracle_records::generation::ServingMode::Full).1,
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

async fn until_secret(cluster: &Cluster, name: &str, condition: fn(&Option<Secret>) -> bool) {
    let polling = async {
        while !condition(&secrets::get(&cluster.client, name).await.unwrap()) {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, polling).await.unwrap();
}

/// Returns a release key that the cluster trusts.
async fn follow_a_channel(cluster: &Cluster) -> SigningKey {
    let key = SigningKey::create(&tempfile::tempdir().unwrap().path().join("key")).unwrap();
    let state = json!({"settings": {"channel": "hub", "keys": [key.public()]}});
    let secret = secrets::new(
        "coracle-release-state",
        "Opaque",
        state.to_string().as_bytes(),
    );

    let follower = coracle_api::User {
        name: "system:coracle:releases".to_owned(),
        groups: vec!["system:masters".to_owned()],
        ..Default::default()
    };
    let client = coracle_client::Client::new(cluster.server.api.in_process_transport(follower));
    secrets::write(&client, &secret).await.unwrap();
    key
}

#[tokio::test]
async fn a_site_follows_rotations_and_never_returns_to_an_old_key() {
    let hub = Cluster::start().await;
    let [hub_node, _] = Node::pair(&hub);
    // The port must outlast the hub's restarts, so it is on a loopback address of this test alone.
    let mut settings = hub_settings();
    settings.listen = (
        [127, 66, rand::random(), rand::random()],
        crate::protocol::PORT,
    )
        .into();
    let addresses = vec![settings.listen.to_string()];
    let _hub = hub_node.start(
        &hub,
        Options {
            hub: Some(settings),
            site: None,
        },
    );
    until("the hub", || hub_node.is_hub()).await;
    let token = token::create(&hub.client, SiteToken::default())
        .await
        .unwrap();
    let first_keys = HubKeys::fetch(&hub.client).await.unwrap();

    // Whoever cannot read the key cannot replace it.
    let unproven = HubKeys::from(Key::generate().unwrap());
    secrets::write(&hub.client, &unproven.to_secret(NEXT_HUB_KEY).unwrap())
        .await
        .unwrap();
    until_secret(&hub, NEXT_HUB_KEY, Option::is_none).await;
    assert!(HubKeys::fetch(&hub.client).await.unwrap() == first_keys);

    // The site is off during two rotations.
    let site = Cluster::start().await;
    let signers = [follow_a_channel(&site).await];
    for now in [10, 20] {
        hub_keys::request(&hub.client, &signers, now).await.unwrap();
        until_secret(&hub, NEXT_HUB_KEY, Option::is_none).await;
    }
    let [node, _] = Node::pair(&site);
    let _site = node.start(
        &site,
        Options {
            hub: None,
            site: Some(SiteSettings::new(
                addresses,
                token.to_string(),
                "shop".to_owned(),
            )),
        },
    );
    until_secret(&site, secrets::PINNED_HUB_KEY, Option::is_some).await;

    // A stolen server and an old snapshot both have only the first key.
    let mut stored = secrets::get(&hub.client, HUB_KEY).await.unwrap().unwrap();
    stored.data = first_keys.to_secret(HUB_KEY).unwrap().data;
    secrets::write(&hub.client, &stored).await.unwrap();
    until("the refusal", || {
        node.link() == LinkState::Refused(Refusal::OtherHub)
    })
    .await;

    hub_keys::request(&hub.client, &signers, 30).await.unwrap();
    until("the link", || node.link() == pending("shop")).await;
}
