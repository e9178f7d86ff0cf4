//! Links while networks and servers fail.

use super::lab::{Group, Lab, TestSite, approved, echo, echoes, hub_settings, until};
use super::router::{Passes, Router};
use crate::{Agent, Hub, HubSettings, LinkState, OpenError, Presence, Refusal, StreamKind};
use coracle_hub_api::report::Report;
use coracle_hub_api::site::{CLONED, SILENT};
use coracle_hub_api::{Approval, Key};
use std::sync::Arc;

fn version(hub: &Hub) -> Option<String> {
    hub.site("shop").unwrap().metadata.resource_version.clone()
}

/// They mostly wait for the protocol's timeouts, so they share that time.
#[tokio::test]
async fn links_survive_faults() {
    let scenarios = [
        tokio::spawn(blocked_udp()),
        tokio::spawn(a_new_port_and_a_power_cut_are_no_clone()),
        tokio::spawn(a_clone_is_named_and_not_reached()),
        tokio::spawn(a_hub_server_without_a_quorum_passes_its_sites_on_without_a_write()),
        tokio::spawn(silence_begins_and_ends()),
        tokio::spawn(one_server_of_a_site_holds_the_link()),
    ];
    for outcome in futures::future::join_all(scenarios).await {
        outcome.unwrap();
    }
}

async fn blocked_udp() {
    let lab = Lab::start(1).await;
    let router = Router::start(&lab, Passes::Tcp).await;
    let site = lab.approved_site(&router.settings).await;
    assert!(echoes(&mut lab.hubs[0].open("shop", StreamKind::Api).await.unwrap()).await);

    lab.set_approval("shop", Approval::Revoked).await;
    site.reaches(LinkState::Refused(Refusal::Revoked)).await;
}

async fn a_new_port_and_a_power_cut_are_no_clone() {
    let lab = Lab::start(1).await;
    let hub = &lab.hubs[0];
    let router = Router::start(&lab, Passes::Udp).await;
    let site = lab.approved_site(&router.settings).await;
    let before = version(hub);

    let mut stream = hub.open("shop", StreamKind::Api).await.unwrap();
    router.passes.send_replace(Passes::Udp);
    for _ in 0..2 {
        assert!(echoes(&mut stream).await);
    }

    router.passes.send_replace(Passes::Nothing);
    let restarted = TestSite::with(Agent::default(), &site.key, &lab.settings("shop"));
    restarted.agent.serve(StreamKind::Api, echo);
    restarted.reaches(approved("shop")).await;
    lab.until_connected("shop").await;

    assert!(echoes(&mut hub.open("shop", StreamKind::Api).await.unwrap()).await);
    assert_eq!(version(hub), before);
}

async fn a_clone_is_named_and_not_reached() {
    let lab = Lab::start(2).await;
    let is_marked = || {
        lab.hubs[0]
            .site("shop")
            .unwrap()
            .condition(CLONED)
            .is_some()
    };
    let mut settings = lab.settings("shop");
    let site = lab.approved_site(&settings).await;

    settings.addresses = vec![lab.hubs[0].address().unwrap().to_string()];
    let clone = TestSite::with(Agent::default(), &site.key, &settings);
    clone.agent.reports().send_replace(Some(Report::default()));
    for cluster in [&site, &clone] {
        cluster
            .reaches(LinkState::Cloned {
                name: "shop".to_owned(),
            })
            .await;
    }

    assert!(is_marked());
    for hub in &lab.hubs {
        assert_eq!(
            hub.open("shop", StreamKind::Api).await.err(),
            Some(OpenError::Ambiguous)
        );
        assert_eq!(hub.site("shop").unwrap().status.report, None);
    }

    drop(clone);
    until("the end of the condition", || !is_marked()).await;
    site.reaches(approved("shop")).await;
}

async fn a_hub_server_without_a_quorum_passes_its_sites_on_without_a_write() {
    let lab = Lab::start(2).await;
    let is_current = || lab.hubs[0].presence("shop") == Presence::Connected { is_current: true };
    let mut settings = lab.settings("shop");
    let site = lab.approved_site(&settings).await;
    site.agent.reports().send_replace(Some(Report {
        nodes: 3,
        ..Report::default()
    }));
    until("the report", is_current).await;
    let revision = lab.cluster.server.raft.store.revision();

    lab.group.cut_off.lock().insert(1);
    until("the end of the link", || !is_current()).await;
    settings
        .addresses
        .push(lab.hubs[0].address().unwrap().to_string());
    let moved = TestSite::with(Agent::default(), &site.key, &settings);
    moved
        .agent
        .reports()
        .send_replace(site.agent.reports().borrow().clone());

    until("the same report", is_current).await;
    assert_eq!(lab.cluster.server.raft.store.revision(), revision);
}

async fn silence_begins_and_ends() {
    let lab = Lab::with(
        2,
        HubSettings {
            silent_after_seconds: 1,
            ..hub_settings()
        },
    )
    .await;
    let silence = || lab.hubs[0].site("shop").unwrap().condition(SILENT).cloned();
    let router = Router::start(&lab, Passes::Udp).await;
    let site = lab.approved_site(&router.settings).await;

    router.passes.send_replace(Passes::Nothing);
    until("silence", || silence().is_some()).await;
    assert!(silence().unwrap().last_heartbeat_time.is_some());
    assert!(matches!(site.state(), LinkState::Unreachable(_)));

    router.passes.send_replace(Passes::Udp);
    until("contact", || silence().is_none()).await;
}

async fn one_server_of_a_site_holds_the_link() {
    let lab = Lab::start(1).await;
    lab.hubs[0].serve(StreamKind::Channel, |_, stream| echo(stream));
    let group = Arc::<Group>::default();
    let key = Key::generate().unwrap();
    let start_server = || {
        TestSite::with(
            group.add(&lab.cluster.client).agent,
            &key,
            &lab.settings("shop"),
        )
    };

    // Both sides of a partition dial.
    group.cut_off.lock().insert(1);
    let first = start_server();
    lab.set_approval("shop", Approval::Approved).await;
    let before = version(&lab.hubs[0]);
    let second = start_server();
    second.reaches(approved("shop")).await;

    group.cut_off.lock().clear();
    second.reaches(LinkState::Standby).await;
    assert!(echoes(&mut second.agent.open(StreamKind::Channel).await.unwrap()).await);

    // The last server has no quorum.
    drop(first);
    group.cut_off.lock().insert(1);
    second.reaches(approved("shop")).await;
    assert_eq!(version(&lab.hubs[0]), before);
}
