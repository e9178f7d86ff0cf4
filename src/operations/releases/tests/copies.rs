//! Stale and rebuilt copies of a channel, as hubs and sites judge them.

use super::*;
use crate::hub::{Offer, Upstream, UpstreamError};
use crate::source::Source;
use coracle_channel::history::Regression;
use coracle_channel::index::IndexError;
use coracle_channel::summary::Summary;
use coracle_channel::target::{Allowance, Allowed};
use std::collections::BTreeSet;

fn secret(text: &str) -> [Value; 1] {
    [object("Secret", json!({"stringData": {"a": text}}))]
}

fn config(text: &str) -> [Value; 1] {
    [object("ConfigMap", json!({"data": {"a": text}}))]
}

impl Fixture {
    fn index(&self) -> Vec<u8> {
        fs::read(self.root().join(INDEX)).unwrap()
    }

    fn summary(&self) -> Summary {
        Summary::new(&self.verify().channel, &self.index())
    }

    /// Makes it newer than `known`, as any later command does.
    fn overtake(&self, known: &Summary) {
        self.open()
            .for_hub(known.serial, BTreeSet::new())
            .commit()
            .unwrap();
    }

    fn declare_token(&mut self, is_secret: bool) {
        self.contents.values = vec![Declaration {
            name: "TOKEN".to_owned(),
            default: None,
            is_secret,
        }];
    }

    fn add_site(&self) {
        let change = SiteChange::Add(SiteKey::generate().public());
        self.open().change_site("shop", change).unwrap();
    }

    async fn refusal(&self, known: &Summary) -> Option<Regression> {
        let mut upstream = Upstream::new(Source::Directory(self.root()), None);
        match upstream.load().await.unwrap().check(Some(known)).await {
            Ok(()) => None,
            Err(UpstreamError::Refused(regression)) => Some(regression),
            Err(error) => panic!("{error}"),
        }
    }
}

#[tokio::test]
async fn a_stale_copy_undoes_neither_a_withdrawal_nor_a_revocation() {
    let fixture = Fixture::new();
    let [key, spare] = [1, 9].map(|seed| SigningKey::from_seed(&[seed; 32]).unwrap().public());
    let mut stale = Vec::new();
    fixture.build(&config("a")).unwrap();
    stale.push((fixture.index(), Regression::LacksWithdrawal(2)));
    fixture.build(&config("b")).unwrap();
    stale.push((fixture.index(), Regression::ListsWithdrawn(2)));
    fixture.open().withdraw(2).unwrap();
    stale.push((fixture.index(), Regression::RevokedKey(spare)));
    fixture.open().add_key(spare).unwrap();
    stale.push((fixture.index(), Regression::RevokedKey(spare)));
    fixture.open().revoke_key(spare).unwrap();

    let known = fixture.summary();
    let seen = fixture.verify().seen;
    for (index, expected) in stale {
        fs::write(fixture.root().join(INDEX), index).unwrap();
        fixture.overtake(&known);
        let at_site = verify(&fixture.index(), &[key], &seen);
        assert!(matches!(at_site, Err(IndexError::Regression(found)) if found == expected));
        assert_eq!(fixture.refusal(&known).await, Some(expected));
    }

    fixture.open().revoke_key(spare).unwrap();
    assert_eq!(fixture.refusal(&known).await, None);

    let rebuilt = Fixture::new();
    rebuilt.overtake(&known);
    rebuilt.build(&config("c")).unwrap();
    assert_eq!(rebuilt.refusal(&known).await, None);
}

#[tokio::test]
async fn a_rebuilt_channel_needs_the_secrets_that_it_uses() {
    let mut laptop = Fixture::new();
    laptop.declare_token(true);
    laptop.add_site();
    laptop.build(&secret("${TOKEN}")).unwrap();
    let known = laptop.summary();

    let name = || "TOKEN".to_owned();
    let undeclared = Regression::Undeclared {
        number: 1,
        name: name(),
    };
    for (text, is_secret, has_site, expected) in [
        ("${TOKEN}", None, false, Some(undeclared)),
        (
            "${TOKEN}",
            Some(false),
            true,
            Some(Regression::SecretAsValue(name())),
        ),
        (
            "${TOKEN}",
            Some(true),
            false,
            Some(Regression::LacksSites(name())),
        ),
        ("${TOKEN}", Some(true), true, None),
        ("${HOME}", None, false, None),
    ] {
        let mut job = Fixture::new();
        job.overtake(&known);
        if let Some(is_secret) = is_secret {
            job.declare_token(is_secret);
        }
        if has_site {
            job.add_site();
        }
        // Only a ConfigMap may have an undeclared placeholder.
        let objects = is_secret.map_or_else(|| config(text), |_| secret(text));
        job.build(&objects).unwrap();
        assert_eq!(job.refusal(&known).await, expected);
    }
}

#[test]
fn a_site_gets_a_dropped_release_only_with_a_trusted_signature() {
    let first = Fixture::new();
    let serial = first.build(&config("a")).unwrap().serial;
    let second = Fixture::new();
    second.overtake(&first.summary());
    second.build(&config("b")).unwrap();

    let allowance = Allowance(vec![Allowed { serial, share: 100 }]);
    let kept = second.summary().after(&first.summary(), &[serial].into());
    assert_eq!(kept.earlier_indexes(&allowance), [first.summary().index]);
    assert_eq!(second.summary().after(&kept, &[serial].into()), kept);
    assert_eq!(second.summary().after(&kept, &[].into()), second.summary());

    let releases = || {
        let offer = Offer {
            index: second.index().into(),
            earlier: vec![first.index().into()],
            allowance: allowance.clone(),
        };
        let verified = offer.verify(
            &[SigningKey::from_seed(&[1; 32]).unwrap().public()],
            &Seen::default(),
        );
        verified.unwrap().channel.releases.len()
    };
    assert_eq!(releases(), 2);
    second
        .open()
        .change_key(SigningKey::from_seed(&[2; 32]).unwrap())
        .unwrap();
    assert_eq!(releases(), 1);
}
