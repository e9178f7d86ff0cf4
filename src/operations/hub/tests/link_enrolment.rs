//! Who gets in, and under which name.

use super::lab::{Lab, RawLink, TestSite, approved, echo, echoes, pending, until};
use crate::protocol::{SiteMessage, frames};
use crate::{LinkState, OpenError, Refusal, SiteSettings, StreamKind};
use coracle_hub_api::report::Report;
use coracle_hub_api::token::{self, SiteToken};
use coracle_hub_api::{Approval, Key, Site};
use coracle_records::join_token::text::Token;

#[tokio::test]
async fn only_a_valid_token_of_this_hub_lets_a_key_ask() {
    let lab = Lab::start(1).await;
    let client = &lab.cluster.client;
    let expired = token::create(
        client,
        SiteToken {
            ttl_seconds: Some(0),
            ..SiteToken::default()
        },
    )
    .await
    .unwrap();
    let removed = token::create(client, SiteToken::default()).await.unwrap();
    token::remove(client, removed.id()).await.unwrap();
    let mut of_other_hub: Token = lab.token.parse().unwrap();
    of_other_hub.fingerprint[0] ^= 1;

    for (token, expected) in [
        (format!("{}a", lab.token), Refusal::Token),
        (expired.to_string(), Refusal::Token),
        (removed.to_string(), Refusal::Token),
        (of_other_hub.to_string(), Refusal::OtherHub),
    ] {
        let site = TestSite::start(&SiteSettings {
            token,
            ..lab.settings("shop")
        });
        site.reaches(LinkState::Refused(expected)).await;
    }
    assert!(lab.hubs[0].sites().borrow().is_empty());
}

#[tokio::test]
async fn a_leaked_token_fills_only_its_own_share_and_takes_no_name() {
    let lab = Lab::start(1).await;
    let hub = &lab.hubs[0];
    let shop = lab.approved_site(&lab.settings("shop")).await;

    let leaked = token::create(
        &lab.cluster.client,
        SiteToken {
            max_pending: 3,
            ..SiteToken::default()
        },
    )
    .await
    .unwrap();
    let settings = SiteSettings {
        token: leaked.to_string(),
        ..lab.settings("shop")
    };
    let strangers: Vec<TestSite> = (0..12).map(|_| TestSite::start(&settings)).collect();
    let is_decided = |site: &TestSite| {
        [
            pending(&format!("shop-{:.6}", site.key.fingerprint())),
            LinkState::Refused(Refusal::Full),
        ]
        .contains(&site.state())
    };
    until("all decisions", || strangers.iter().all(is_decided)).await;

    assert_eq!(hub.sites().borrow().len(), 4);
    assert_eq!(hub.site("shop").unwrap().spec.key, shop.key.fingerprint());
    TestSite::start(&lab.settings("<Barn>"))
        .reaches(pending("barn"))
        .await;
}

#[tokio::test]
async fn the_report_of_a_pending_site_is_not_stored() {
    let lab = Lab::start(1).await;
    let report_of = |name| lab.hubs[0].site(name).unwrap().status.report.clone();
    let mut stranger = RawLink::open(&lab.settings("stranger"), &Key::generate().unwrap())
        .await
        .unwrap();
    let message = SiteMessage {
        report: Some(Report::default()),
        ..SiteMessage::default()
    };
    frames::write(&mut stranger.output, &message).await.unwrap();

    let shop = lab.approved_site(&lab.settings("shop")).await;
    shop.agent.reports().send_replace(message.report);
    until("the later report", || report_of("shop").is_some()).await;
    assert_eq!(report_of("stranger"), None);
}

#[tokio::test]
async fn a_revocation_ends_the_streams_through_every_server() {
    let lab = Lab::start(2).await;
    lab.hubs[1].serve(StreamKind::Channel, |_, stream| echo(stream));
    let site = lab.approved_site(&lab.settings("shop")).await;
    let mut streams = vec![site.agent.open(StreamKind::Channel).await.unwrap()];
    for hub in &lab.hubs {
        streams.push(hub.open("shop", StreamKind::Api).await.unwrap());
    }
    for stream in &mut streams {
        assert!(echoes(stream).await);
    }

    lab.set_approval("shop", Approval::Revoked).await;
    site.reaches(LinkState::Refused(Refusal::Revoked)).await;

    for stream in &mut streams {
        assert!(!echoes(stream).await);
    }
    assert_eq!(
        lab.hubs[0].open("shop", StreamKind::Api).await.err(),
        Some(OpenError::NotApproved)
    );
    assert_eq!(
        RawLink::open(&lab.settings("other"), &site.key).await.err(),
        Some(Refusal::Revoked)
    );
}

#[tokio::test]
async fn a_hub_that_has_forgotten_site_and_token_asks_a_person_again() {
    let lab = Lab::start(1).await;
    let client = &lab.cluster.client;
    let site = lab.approved_site(&lab.settings("shop")).await;

    token::remove(client, lab.token.parse::<Token>().unwrap().id())
        .await
        .unwrap();
    client
        .delete::<Site>(None, "shop", &Default::default())
        .await
        .unwrap();
    site.reaches(pending("shop")).await;

    lab.set_approval("shop", Approval::Approved).await;
    site.reaches(approved("shop")).await;
}

#[tokio::test]
async fn malformed_messages_and_floods_end_the_link() {
    let lab = Lab::start(1).await;
    for bytes in [
        b"\xff\xff".to_vec(),
        b"\0\x03<b>".to_vec(),
        b"\0\x02{}".repeat(2000),
    ] {
        let mut raw = RawLink::open(&lab.settings("shop"), &Key::generate().unwrap())
            .await
            .unwrap();
        raw.output.write_all(&bytes).await.unwrap();
        assert_eq!(raw.refusal().await, Some(Refusal::Protocol));
    }
}
