//! The channel on a hub of two servers. Only the first has the directory, and sites dial the second.

use super::lab::{Lab, TIMEOUT, Task, TestSite, hub_settings, spawn, until};
use crate::HubSettings;
use crate::channel::{ChannelClient, ChannelServer};
use coracle_channel::publish::{Contents, Publisher};
use coracle_channel::{Blob, SigningKey};
use coracle_hub_api::report::{ApplicationState, Report, Verdict};
use coracle_hub_api::rollout::{ReleaseId, ReleaseReport, RolloutState};
use coracle_releases::Source;
use coracle_releases::hub::{HubChannel, Offer, Upstream, UpstreamError};
use futures::TryStreamExt;
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use tokio::time::timeout;

/// Publishes a release, and returns the file that a new site downloads.
fn publish(directory: &Path) -> PathBuf {
    let manifests = directory.join("shop.json");
    let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "shop"}});
    fs::write(&manifests, object.to_string()).unwrap();

    let root = directory.join("channel");
    let key = SigningKey::create(&directory.join("key")).unwrap();
    let contents = Contents {
        manifests,
        share: 100,
        ..Contents::default()
    };
    Publisher::open_or_create(&root, key)
        .unwrap()
        .build(&contents)
        .unwrap();

    let envelope: Value =
        serde_json::from_slice(&fs::read(root.join("channel.json")).unwrap()).unwrap();
    let channel: Value = serde_json::from_str(envelope["index"]["text"].as_str().unwrap()).unwrap();
    let blob = &channel["releases"][0]["files"][0]["encodings"][0]["blob"];
    root.join("blobs/sha256")
        .join(blob["sha256"].as_str().unwrap())
}

async fn start(directory: &Path) -> (Lab, Task) {
    let channel = Some(directory.join("channel").display().to_string());
    let lab = Lab::with(
        2,
        HubSettings {
            channel,
            ..hub_settings()
        },
    )
    .await;
    let client = lab.cluster.client.clone();
    RolloutState::update(&client, |state| state.timing.soak_seconds = 0)
        .await
        .unwrap();

    let [first, second] = [0, 1].map(|at| {
        ChannelServer::new(
            &lab.hubs[at],
            client.clone(),
            at.to_string(),
            &directory.join(at.to_string()),
            None,
        )
    });
    let leader = lab.hubs[0].clone();
    let task = spawn(async move {
        tokio::join!(
            first.run(),
            second.follow_state(),
            crate::rollout_controller::run(&leader, &client)
        );
    });
    (lab, task)
}

/// Asks again only when the hub announces a change.
async fn await_offer(client: &ChannelClient, allowed: usize) -> Offer {
    loop {
        match client.offer().await {
            Ok(offer) if offer.allowance.0.len() == allowed => return offer,
            _ => timeout(TIMEOUT, client.changed()).await.unwrap(),
        }
    }
}

async fn read(client: &ChannelClient, blob: &Blob, from: u64) -> Result<Vec<u8>, anyhow::Error> {
    Ok(client
        .read(blob, from)
        .await?
        .map_ok(Vec::from)
        .try_concat()
        .await?)
}

fn report(site: &TestSite, running: Option<ReleaseId>) {
    site.agent.reports().send_replace(Some(Report {
        verdict: Verdict::Well,
        release: Some(ReleaseReport {
            follows_hub: true,
            min_share: 1,
            running,
            ..ReleaseReport::default()
        }),
        application: Some(ApplicationState::Working),
        ..Report::default()
    }));
}

#[tokio::test]
async fn a_site_reads_the_files_that_the_channel_names_and_no_others() {
    let directory = tempfile::tempdir().unwrap();
    let path = publish(directory.path());
    let stray = Blob::of(b"stray");
    fs::write(path.with_file_name(stray.name()), "stray").unwrap();

    let (lab, _task) = start(directory.path()).await;
    let site = lab.approved_site(&lab.settings("shop")).await;
    let client = ChannelClient::new(site.agent.clone());
    let index = fs::read(directory.path().join("channel/channel.json")).unwrap();
    assert_eq!(await_offer(&client, 0).await.index, index);

    let content = fs::read(&path).unwrap();
    let blob = Blob::of(&content);
    assert_eq!(read(&client, &blob, 0).await.unwrap(), content);
    assert_eq!(read(&client, &blob, 9).await.unwrap(), content[9..]);
    assert!(read(&client, &blob, u64::MAX).await.is_err());
    assert!(read(&client, &stray, 0).await.is_err());

    // The hub's own copy outlasts the directory's.
    let stored = directory
        .path()
        .join("0/hub-channel/blobs/sha256")
        .join(blob.name());
    until("the hub's copy", || stored.exists()).await;
    let validator = client.validator(&blob).await.unwrap();
    fs::write(&path, &content[..9]).unwrap();
    assert_eq!(read(&client, &blob, 0).await.unwrap(), content);

    fs::write(&stored, &content[..9]).unwrap();
    assert!(read(&client, &blob, 0).await.is_err());
    assert_ne!(client.validator(&blob).await.unwrap(), validator);
}

#[tokio::test]
async fn a_site_hears_of_its_turn_and_of_a_pause() {
    let directory = tempfile::tempdir().unwrap();
    publish(directory.path());
    let (lab, _task) = start(directory.path()).await;
    let canary = lab.approved_site(&lab.settings("canary")).await;
    let other = lab.approved_site(&lab.settings("other")).await;
    let [first, second] = [&canary, &other].map(|site| ChannelClient::new(site.agent.clone()));

    report(&canary, None);
    let serial = await_offer(&first, 1).await.allowance.0[0].serial;
    report(&other, None);
    until("the report", || {
        lab.hubs[0].site("other").unwrap().status.report.is_some()
    })
    .await;
    await_offer(&second, 0).await;

    report(&canary, Some(ReleaseId { number: 1, serial }));
    await_offer(&second, 1).await;
    RolloutState::update(&lab.cluster.client, |state| state.pause(0))
        .await
        .unwrap();
    await_offer(&second, 0).await;
}

#[tokio::test]
async fn only_a_complete_directory_is_accepted() {
    let directory = tempfile::tempdir().unwrap();
    let mut upstream = Upstream::new(Source::Directory(directory.path().join("channel")), None);
    assert!(matches!(
        upstream.load().await,
        Err(UpstreamError::NoChannel)
    ));

    let path = publish(directory.path());
    let content = fs::read(&path).unwrap();
    fs::remove_file(&path).unwrap();
    assert!(matches!(
        upstream.load().await,
        Err(UpstreamError::Missing(_))
    ));
    for length in [content.len(), 9] {
        fs::write(&path, vec![0; length]).unwrap();
        assert!(matches!(
            upstream.load().await,
            Err(UpstreamError::Damaged(_))
        ));
    }

    fs::write(&path, &content).unwrap();
    assert!(upstream.load().await.unwrap().has(&Blob::of(&content)));
}

#[tokio::test]
async fn a_web_server_needs_all_files_but_no_ranges() {
    let directory = tempfile::tempdir().unwrap();
    let path = publish(directory.path());
    let content = fs::read(&path).unwrap();

    let root = directory.path().to_owned();
    let files = axum::Router::new().fallback(move |uri: http::Uri| {
        let found = fs::read(root.join(uri.path().trim_start_matches('/')));
        std::future::ready(found.map_err(|_| http::StatusCode::NOT_FOUND))
    });
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/channel", listener.local_addr().unwrap());
    let _server = spawn(async { axum::serve(listener, files).await.unwrap() });

    let mut upstream = Upstream::new(url.parse().unwrap(), None);
    fs::remove_file(&path).unwrap();
    assert!(matches!(
        upstream.load().await,
        Err(UpstreamError::Missing(_))
    ));

    fs::write(&path, &content).unwrap();
    let copy = upstream.load().await.unwrap();
    let rest = copy.read(&Blob::of(&content), 9).await.unwrap();
    assert_eq!(
        rest.map_ok(Vec::from).try_concat().await.unwrap(),
        content[9..]
    );
}
