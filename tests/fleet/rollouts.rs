//! Releases go out in waves. The sites' own ReplicaSets prove who had which release, and when.

use crate::common::fleet::{Fleet, Quality, REPORT_DELAY, STABLE_SECONDS, Site, json};
use crate::common::{eventually_after, wait_for_output};
use crate::monitoring::{await_alert, receive_alerts};

const SOAK_SECONDS: i64 = 5;

/// One site, then two, then the rest.
fn waves(fleet: &Fleet) -> Vec<&[Site]> {
    let (first, rest) = fleet.sites.split_at(1);
    let (second, last) = rest.split_at(rest.len().min(2));
    [first, second, last]
        .into_iter()
        .filter(|wave| !wave.is_empty())
        .collect()
}

/// The Unix time at which the site has applied a release.
fn applied_at(fleet: &Fleet, site: &Site, release: u64) -> Option<i64> {
    let sets = json(fleet.at(
        site,
        &format!("get replicasets -l release={release} -o json"),
    ));
    let time = sets["items"][0]["metadata"]["creationTimestamp"].as_str()?;
    Some(time.parse::<jiff::Timestamp>().unwrap().as_second())
}

/// Publishes a release, and kills the hub's leader when the first site has applied it.
fn publish_and_kill_leader(fleet: &mut Fleet, quality: Quality) -> u64 {
    let release = fleet.publish(quality);
    let has_begun = eventually_after(REPORT_DELAY, || {
        applied_at(fleet, &fleet.sites[0], release).is_some()
    });
    assert!(has_begun, "{}", fleet.hub("site rollout status").stdout);

    fleet.kill_leader();
    release
}

fn await_everywhere(fleet: &Fleet, release: u64) {
    for wave in waves(fleet) {
        fleet.await_release(wave, release);
    }
    fleet.await_rollout("Complete");

    for site in &fleet.sites {
        fleet
            .at(site, "logs deploy/till")
            .must_say(&format!("release {release} "));
    }
}

pub fn first_release(fleet: &mut Fleet) {
    fleet.hub("site approve --all").must();
    await_everywhere(fleet, 1);
}

pub fn good_release(fleet: &mut Fleet) {
    fleet
        .hub(&format!("site rollout set --soak={SOAK_SECONDS}"))
        .must();
    for (number, wave) in (1..).zip(waves(fleet)) {
        for site in wave {
            fleet
                .hub(&format!(
                    "label site {} coracle.dev/wave={number}",
                    site.name
                ))
                .must();
        }
    }
    fleet.await_state(&fleet.sites, "Well");

    let release = publish_and_kill_leader(fleet, Quality::Good);
    await_everywhere(fleet, release);

    let applied = |site| applied_at(fleet, site, release).unwrap();
    for pair in waves(fleet).windows(2) {
        let gap =
            pair[1].iter().map(applied).min().unwrap() - pair[0].iter().map(applied).max().unwrap();
        assert!(
            gap >= STABLE_SECONDS + SOAK_SECONDS,
            "a wave has begun {gap} s after the one before"
        );
    }
}

pub fn bad_release(fleet: &mut Fleet) {
    fleet.restart_dead_servers();
    let receiver = receive_alerts(fleet);
    let release = publish_and_kill_leader(fleet, Quality::Crashing);

    let first = &fleet.sites[0];
    assert_eq!(fleet.await_rollout("Stopped")["stoppedBy"], first.name);
    wait_for_output(
        || fleet.kubectl(first, "logs deploy/till"),
        &[&format!("release {} ", release - 1)],
    );

    await_alert(&receiver, "SiteRolloutStopped");
    let alerts = receiver.bodies("POST").concat();
    assert!(!alerts.contains("SiteSilent"), "{alerts}");
    for site in &fleet.sites[1..] {
        assert_eq!(applied_at(fleet, site, release), None, "{}", site.name);
    }
}
