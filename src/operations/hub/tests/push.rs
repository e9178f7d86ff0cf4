//! Pushes to a hub of three servers, and copies that must not replace its channel.

use super::lab::{Lab, Task, spawn, until};
use crate::channel::ChannelServer;
use axum::body::Body;
use coracle_api::status::ApiError;
use coracle_channel::publish::{self, Contents, Declaration, Publisher};
use coracle_channel::{Blob, SigningKey};
use coracle_client::{Client, ClientError, Transport};
use coracle_hub_api::checkout::{Checkout, Scope};
use coracle_hub_api::publishing::FILES;
use coracle_hub_api::rollout::RolloutState;
use futures::future::BoxFuture;
use http::{Request, Response};
use serde_json::json;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

struct Direct(Arc<ChannelServer>);

impl Transport for Direct {
    fn call(
        &self,
        request: Request<Body>,
    ) -> BoxFuture<'static, Result<Response<Body>, ClientError>> {
        let server = self.0.clone();
        Box::pin(async move {
            Ok(server
                .serve(request)
                .await
                .unwrap_or_else(ApiError::into_response))
        })
    }
}

struct Fixture {
    lab: Lab,
    servers: Vec<Arc<ChannelServer>>,
    key: SigningKey,
    directory: tempfile::TempDir,
}

impl Fixture {
    /// The servers do not copy files in the background.
    async fn start() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let lab = Lab::start(3).await;
        let servers = lab.hubs.iter().zip(["0", "1", "2"]).map(|(hub, name)| {
            let data = directory.path().join(name);
            ChannelServer::new(
                hub,
                lab.cluster.client.clone(),
                name.to_owned(),
                &data,
                None,
            )
        });

        Fixture {
            servers: servers.collect(),
            lab,
            key: SigningKey::create(&directory.path().join("key")).unwrap(),
            directory,
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn run(&self, server: usize) -> Task {
        let server = self.servers[server].clone();
        spawn(async move { Box::pin(server.run()).await })
    }

    async fn checkout(&self, computer: &str, server: usize, scope: Scope) -> Checkout {
        let client = Client::new(Direct(self.servers[server].clone()));
        let checkout = Checkout::open(client, self.path(computer)).await.unwrap();
        checkout.pull(scope).await.unwrap();
        checkout
    }

    /// Returns the release's number.
    fn build(&self, checkout: &Checkout, text: &str, values: &[&str]) -> u64 {
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}, "data": {"a": text}});
        fs::write(self.path("shop.json"), object.to_string()).unwrap();
        let values = values.iter().map(|name| Declaration {
            name: (*name).to_owned(),
            ..Declaration::default()
        });
        let contents = Contents {
            manifests: self.path("shop.json"),
            values: values.collect(),
            share: 100,
            ..Contents::default()
        };

        let publisher = Publisher::open_or_create(checkout.directory(), self.key.clone()).unwrap();
        let publisher = publisher.for_hub(checkout.head.serial, checkout.head.needed.clone());
        publisher.build(&contents).unwrap().release.number
    }

    async fn push(&self, computer: &str, text: &str, values: &[&str]) -> u64 {
        let checkout = self.checkout(computer, 0, Scope::All).await;
        let number = self.build(&checkout, text, values);
        checkout.push().await.unwrap();
        number
    }

    async fn index(&self) -> Option<Blob> {
        let state = RolloutState::fetch(&self.lab.cluster.client).await.unwrap();
        state?.index().cloned()
    }

    async fn assert_refused(&self, checkout: &Checkout, why: &str) {
        let before = self.index().await;
        let error = checkout.push().await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
        assert_eq!(self.index().await, before);
    }

    async fn lose_state(&self) {
        let forget = |state: &mut RolloutState| state.channel = None;
        RolloutState::update(&self.lab.cluster.client, forget)
            .await
            .unwrap();
    }
}

#[tokio::test]
async fn one_of_two_pushes_wins_and_outlives_its_server() {
    let hub = Fixture::start().await;
    let first = hub.checkout("first", 0, Scope::All).await;
    let second = hub.checkout("second", 0, Scope::All).await;
    hub.build(&first, "a", &[]);
    hub.build(&second, "b", &[]);

    let (one, other) = tokio::join!(first.push(), second.push());
    assert_ne!(one.is_ok(), other.is_ok());
    let [winner, loser] = if one.is_ok() {
        [first, second]
    } else {
        [second, first]
    };
    winner.push().await.unwrap();
    hub.assert_refused(&loser, "somebody else").await;

    hub.lab.group.cut_off.lock().insert(0);
    let third = hub.checkout("third", 2, Scope::All).await;
    assert!(
        publish::list(third.directory(), None)
            .unwrap()
            .damaged_files
            .is_empty()
    );
    assert_eq!(hub.build(&third, "c", &[]), 2);
    third.push().await.unwrap();
}

#[tokio::test]
async fn a_push_that_is_incomplete_or_forgets_a_value_changes_nothing() {
    let hub = Fixture::start().await;
    hub.push("laptop", "${TOWN}", &["TOWN"]).await;

    let rebuilt = hub.checkout("job", 1, Scope::Nothing).await;
    hub.build(&rebuilt, "${TOWN}", &[]);
    hub.assert_refused(&rebuilt, "${TOWN} as plain text").await;

    let incomplete = hub.checkout("job", 1, Scope::All).await;
    hub.build(&incomplete, "new", &[]);
    let index = Blob::of(&fs::read(hub.path("job/channel.json")).unwrap());
    for file in fs::read_dir(hub.path("job/blobs/sha256"))
        .unwrap()
        .flatten()
    {
        if !file.path().ends_with(index.name()) {
            fs::remove_file(file.path()).unwrap();
        }
    }
    hub.assert_refused(&incomplete, "has the file").await;
}

#[tokio::test]
async fn a_bad_upload_leaves_no_file() {
    let hub = Fixture::start().await;
    let name = Blob::of(b"whole").name();
    for (body, bytes, code) in [
        ("who", 5, 400),
        ("other", 5, 400),
        ("whole", 4, 400),
        ("", u64::MAX, 507),
    ] {
        let request = Request::put(format!("{FILES}{name}/{bytes}")).body(body.into());
        let error = hub.servers[0].serve(request.unwrap()).await.unwrap_err();
        assert_eq!(error.code, code, "{body}");
    }
    assert_eq!(
        fs::read_dir(hub.path("0/hub-channel/blobs/sha256"))
            .unwrap()
            .count(),
        0
    );
}

#[tokio::test]
async fn a_lost_channel_returns_from_a_server_or_from_the_publisher() {
    let hub = Fixture::start().await;
    hub.push("laptop", "a", &[]).await;
    hub.lose_state().await;
    assert_eq!(hub.push("laptop", "b", &[]).await, 2);

    let index = hub.index().await;
    let task = hub.run(2);
    until("the head", || {
        hub.path("2/hub-channel/pushed.json").exists()
    })
    .await;
    drop(task);
    hub.lose_state().await;

    let _tasks = [hub.run(1), hub.run(2)];
    until("the channel", || {
        hub.path("1/hub-channel/pushed.json").exists()
    })
    .await;
    assert_eq!(hub.index().await, index);
}

#[tokio::test]
async fn nothing_is_pruned_while_an_index_is_unreadable() {
    let hub = Fixture::start().await;
    hub.push("laptop", "a", &[]).await;
    let state = RolloutState::fetch(&hub.lab.cluster.client).await.unwrap();
    let mut summary = state.unwrap().channel.unwrap();

    let blobs = hub.path("0/hub-channel/blobs/sha256");
    let [_, last_copy] = ["no index", "image"].map(|content| {
        let path = blobs.join(Blob::of(content.as_bytes()).name());
        fs::write(&path, content).unwrap();
        path
    });

    for index in ["no index", "lost"] {
        summary.earlier.insert(1, Blob::of(index.as_bytes()));
        let result = Box::pin(hub.servers[0].sync(Some(&summary), Duration::ZERO)).await;
        assert!(result.is_err(), "{index}");
        assert!(last_copy.exists(), "{index}");
    }

    summary.earlier.clear();
    Box::pin(hub.servers[0].sync(Some(&summary), Duration::ZERO))
        .await
        .unwrap();
    assert!(!last_copy.exists());
}
