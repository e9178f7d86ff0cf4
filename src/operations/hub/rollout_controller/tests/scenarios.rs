//! One test for each rule of the rollout.

use super::*;
use coracle_diagnosis::cluster::release::DelayKind;
use coracle_hub_api::rollout::CommandError;
use coracle_hub_api::rollout::soak::FAILURE_GRACE;

type Change = fn(&mut Fleet);

#[test]
fn waves_follow_their_numbers_and_the_soak_time() {
    let mut fleet = Fleet::new(&["", "10", "2", "2", "soon"]);
    fleet.publish(1, 100);
    fleet.release(2).running = Some(id(1));
    fleet.wait(SOAK);
    fleet.release(3).running = Some(id(1));
    fleet.wait(SOAK - 1);
    assert_eq!(fleet.allowed(1), [2, 3]);

    fleet.wait(1);
    assert_eq!(fleet.allowed(1), [1, 2, 3]);
    fleet.pass_wave(1);
    fleet.pass_wave(1);
    assert_eq!(fleet.phase(), Phase::Complete);
    assert!(!fleet.timers.are_running());
}

#[test]
fn a_thousand_unlabelled_sites_take_three_steps_and_seven_writes() {
    let mut fleet = Fleet::new(&[""; 1000]);
    fleet.publish(1, 100);
    for count in [1, 100, 1000] {
        let allowed = fleet.allowed(1);
        assert_eq!(allowed.len(), count);
        for batch in allowed.chunks(50) {
            for site in batch {
                fleet.release(*site).running = Some(id(1));
            }
            fleet.wait(60);
        }
        fleet.wait(SOAK);
    }
    assert_eq!((fleet.phase(), fleet.writes), (Phase::Complete, 7));
}

#[test]
fn a_failure_in_an_earlier_wave_stops_the_rollout_for_good() {
    let failures: [(&str, Change); 2] = [
        ("failing application", |fleet| {
            fleet.set_problems(0, &["PodsNotReady"]);
        }),
        ("gone back", |fleet| {
            fleet.release(0).pinned = Some(1);
            fleet.release(0).running = Some(id(1));
        }),
    ];
    for (reason, fail) in failures {
        let mut fleet = Fleet::new(&["1", "2", ""]);
        fleet.publish(2, 100);
        fleet.pass_wave(2);
        let healthy = fleet.sites.clone();
        fail(&mut fleet);
        fleet.wait(FAILURE_GRACE.as_secs());

        fleet.sites = healthy;
        fleet.wait(DAY);
        let status = fleet.state.status(fleet.sites.iter());
        assert!(status.releases[0].summary.contains(reason), "{status:?}");
        assert_eq!(fleet.alarms(), ["SiteRolloutStopped"]);
        assert!(fleet.allowed(2).is_empty());
    }
}

#[test]
fn other_problems_do_not_count_and_a_short_failure_restarts_the_soak() {
    let mut fleet = Fleet::new(&["1", ""]);
    fleet.set_problems(0, &["Throttled"]);
    fleet.publish(1, 100);
    fleet.release(0).running = Some(id(1));
    fleet.wait(SOAK - 1);

    fleet.set_problems(0, &["Throttled", "PodsNotReady"]);
    fleet.wait(5);
    fleet.set_problems(0, &["Throttled"]);
    fleet.wait(SOAK - 1);
    assert_eq!(fleet.allowed(1), [0]);
    fleet.wait(1);
    assert_eq!(fleet.allowed(1), [0, 1]);
}

#[test]
fn a_broken_site_proves_nothing_and_stays_the_canary() {
    for label in ["1", ""] {
        let mut fleet = Fleet::new(&[label, "", ""]);
        for (serial, phase) in [(1, Phase::Stopped), (2, Phase::Progressing)] {
            fleet.publish(serial, 100);
            fleet.set_problems(0, &["PodsNotReady"]);
            fleet.pass_wave(serial);
            assert_eq!(fleet.phase(), phase);
        }
        fleet.wait(DAY);
        assert_eq!(fleet.allowed(2), [0]);
        assert_eq!(fleet.alarms(), ["SiteRolloutStalled"]);

        fleet.set_problems(0, &[]);
        fleet.wait(SOAK);
        assert_eq!(fleet.allowed(2), [0, 1, 2]);
    }
}

#[test]
fn an_interruption_holds_the_wave_and_is_no_part_of_the_soak() {
    let interruptions: [Change; 4] = [
        |fleet| fleet.set_silent(0, true),
        |fleet| *fleet.report(0) = Report::default(),
        |fleet| fleet.set_problems(0, &["NodeNotReady"]),
        // Its board was replaced.
        |fleet| fleet.release(0).running = None,
    ];
    for interrupt in interruptions {
        let mut fleet = Fleet::new(&["1", ""]);
        fleet.publish(1, 100);
        fleet.release(0).running = Some(id(1));
        fleet.wait(SOAK - 1);

        let healthy = fleet.sites.clone();
        interrupt(&mut fleet);
        fleet.wait(DAY);
        fleet.sites = healthy;
        fleet.wait(SOAK - 1);
        assert_eq!(fleet.allowed(1), [0]);

        // After its turn, it may be off.
        fleet.wait(1);
        fleet.set_silent(0, true);
        fleet.pass_wave(1);
        assert_eq!(fleet.phase(), Phase::Complete);
    }
}

#[test]
fn a_long_soak_adds_up_over_the_nights() {
    let mut fleet = Fleet::new(&["1"]);
    fleet.state.timing.soak_seconds = DAY;
    fleet.publish(1, 100);
    fleet.release(0).running = Some(id(1));
    for is_night in [false, true, false] {
        assert_eq!(fleet.phase(), Phase::Progressing);
        fleet.set_silent(0, is_night);
        fleet.wait(DAY / 2);
    }
    assert_eq!(fleet.phase(), Phase::Complete);
}

fn fleet_on_release_1() -> Fleet {
    let mut fleet = Fleet::new(&["1", ""]);
    fleet.publish(1, 100);
    fleet.pass_wave(1);
    fleet.pass_wave(1);
    fleet
}

#[test]
fn a_withdrawn_hotfix_leads_to_the_stable_release_for_good() {
    for waves in 0..=2 {
        let mut fleet = fleet_on_release_1();
        fleet.publish(2, 100);
        fleet.publish(3, 100);
        for _ in 0..waves {
            fleet.pass_wave(3);
        }
        let stale = fleet.state.channel.clone().unwrap();
        fleet.withdraw_newest();
        fleet.wait(DAY);
        assert_eq!(fleet.allowed(1), [0, 1]);

        fleet.state.adopt(&stale);
        fleet.wait(DAY);
        assert_eq!(fleet.allowed(1), [0, 1]);
    }
}

#[test]
fn a_new_board_that_undoes_the_candidate_gets_the_stable_release() {
    let mut fleet = fleet_on_release_1();
    fleet.publish(2, 100);
    fleet.release(0).running = None;
    fleet.release(0).undone = Some(id(2));
    fleet.wait(0);
    assert_eq!(fleet.allowed(1), [0, 1]);
}

#[test]
fn a_fleet_without_a_stable_release_tries_an_older_one() {
    let mut fleet = Fleet::default();
    fleet.publish(1, 100);
    fleet.publish(2, 100);
    fleet.approve("");
    fleet.withdraw_newest();
    assert_eq!(fleet.allowed(1), [0]);
}

#[test]
fn one_canary_replaces_a_first_wave_that_takes_no_part() {
    let exclusions: [Change; 4] = [
        |fleet| fleet.release(0).pinned = Some(7),
        |fleet| fleet.release(0).follows_hub = false,
        |fleet| fleet.release(0).min_share = 90,
        |fleet| fleet.release(0).running = Some(id(9)),
    ];
    for exclude in exclusions {
        let mut fleet = Fleet::new(&["1", "2", "2", "2"]);
        exclude(&mut fleet);
        fleet.set_problems(1, &["Throttled"]);
        fleet.publish(1, 60);
        assert_eq!(fleet.allowed(1), [2]);
        fleet.pass_wave(1);
        assert_eq!(fleet.allowed(1), [1, 2, 3]);
    }
}

#[test]
fn a_wave_that_proves_nothing_raises_an_alarm_and_can_be_skipped() {
    let obstacles: [Change; 3] = [
        |fleet| fleet.set_silent(0, true),
        |fleet| fleet.release(0).delay = Some(DelayKind::Held),
        |fleet| {
            fleet.release(0).running = Some(id(1));
            fleet.release(0).is_upgrading = true;
        },
    ];
    for obstruct in obstacles {
        let mut fleet = Fleet::new(&["1", "", ""]);
        obstruct(&mut fleet);
        fleet.publish(1, 100);
        fleet.wait(SOAK);
        assert!(fleet.alarms().is_empty());
        fleet.wait(fleet.state.timing.alarm_after_seconds);
        assert_eq!(fleet.alarms(), ["SiteRolloutStalled"]);
        assert!(!fleet.allowed(1).contains(&1));

        fleet
            .state
            .skip(&[name(0)], &fleet.sites, fleet.seconds as i64)
            .unwrap();
        fleet.wait(0);
        assert_eq!(fleet.allowed(1), [1]);
        assert!(fleet.alarms().is_empty());
    }
}

#[test]
fn absent_sites_are_passed_over_unless_they_are_the_majority() {
    let mut fleet = Fleet::new(&["1", "1", ""]);
    fleet.set_silent(1, true);
    fleet.set_silent(2, true);
    fleet.publish(1, 100);
    fleet.pass_wave(1);
    assert_eq!(fleet.allowed(1), [0]);

    fleet.set_silent(2, false);
    fleet.wait(0);
    fleet.pass_wave(1);
    assert_eq!(fleet.allowed(1), [0, 1, 2]);
}

#[test]
fn later_waves_wait_for_a_site_that_has_never_reported() {
    let mut fleet = Fleet::new(&["1", ""]);
    let report = fleet.sites[0].status.report.take();
    fleet.set_silent(0, true);
    fleet.publish(1, 100);
    fleet.wait(DAY);
    fleet.sites[0].status.report = report;
    assert!(fleet.allowed(1).is_empty());

    fleet.set_silent(0, false);
    fleet.wait(0);
    assert_eq!(fleet.allowed(1), [0]);
}

#[test]
fn a_stopped_release_stays_closed_behind_a_newer_one() {
    let mut fleet = Fleet::new(&["1", ""]);
    fleet.publish(1, 100);
    fleet.release(0).undone = Some(id(1));
    fleet.wait(0);
    assert_eq!((fleet.phase(), fleet.allowed(1)), (Phase::Stopped, vec![0]));
    assert!(matches!(
        fleet.state.resume(&fleet.sites, 0),
        Err(CommandError::StillFailing { .. })
    ));

    fleet.publish(2, 100);
    fleet.state.resume(&fleet.sites, 0).unwrap();
    fleet.pass_wave(2);
    fleet.pass_wave(2);
    assert_eq!((fleet.allowed(1), fleet.allowed(2)), (vec![], vec![0, 1]));
    assert!(fleet.alarms().is_empty());

    fleet.withdraw_newest();
    assert_eq!(
        (fleet.phase(), fleet.allowed(1)),
        (Phase::Superseded, vec![])
    );
}

#[test]
fn a_higher_share_and_a_rebuilt_channel_get_waves_again() {
    let mut fleet = Fleet::new(&["", "", ""]);
    fleet.release(0).min_share = 10;
    fleet.publish(1, 10);
    fleet.pass_wave(1);
    assert_eq!(fleet.phase(), Phase::Complete);
    fleet.change_channel(|channel| channel.releases[0].share = 100);
    assert_eq!(fleet.allowed(1), [0, 1]);

    fleet.change_channel(|channel| channel.releases[0].serial = 9);
    fleet.wait(SOAK);
    assert_eq!(fleet.allowed(9), [0]);
}

#[test]
fn reports_count_only_from_a_sites_turn_on() {
    let mut fleet = Fleet::new(&["1", "2", "3", "3"]);
    fleet.release(1).running = Some(id(1));
    fleet.release(2).undone = Some(id(1));
    fleet.publish(1, 100);
    fleet.wait(SOAK);
    assert_eq!(
        (fleet.phase(), fleet.allowed(1)),
        (Phase::Progressing, vec![0])
    );

    // This is also what a restored hub finds. The last site must not slip through.
    fleet.pass_wave(1);
    fleet.pass_wave(1);
    assert_eq!((fleet.phase(), fleet.allowed(1)), (Phase::Stopped, vec![2]));
}

#[test]
fn a_new_leader_neither_stops_nor_advances_before_it_sees_the_sites() {
    let mut fleet = Fleet::new(&["1", ""]);
    fleet.publish(1, 100);
    fleet.change_leader();
    fleet.unseen.remove(&1);
    fleet.pass_wave(1);
    assert_eq!(fleet.allowed(1), [0]);

    fleet.unseen.clear();
    fleet.wait(SOAK);
    assert_eq!(fleet.allowed(1), [0, 1]);
}

#[test]
fn a_pause_takes_allowances_back_and_is_not_forgotten() {
    let mut fleet = Fleet::new(&["1", ""]);
    fleet.publish(1, 100);
    fleet.state.pause(0);
    fleet.wait(DAY);
    assert!(fleet.allowed(1).is_empty());
    assert_eq!(fleet.alarms(), ["SiteRolloutWaits"]);

    fleet.state.resume(&fleet.sites, DAY as i64).unwrap();
    assert_eq!(fleet.allowed(1), [0]);
    assert!(fleet.alarms().is_empty());
}

#[test]
fn a_stale_copy_is_named_and_never_replaces_the_channel() {
    let mut fleet = Fleet::default();
    fleet.publish(1, 100);
    let stale = fleet.state.channel.clone().unwrap();
    fleet.withdraw_newest();
    fleet.state.record_copy("b", Ok(&stale), 0);
    fleet.wait(DAY);
    assert_eq!(
        fleet.state.channel_errors().into_keys().collect::<Vec<_>>(),
        ["b"]
    );
    assert!(fleet.alarms().is_empty());

    fleet.state.record_copy("a", Err("gone"), 0);
    fleet.state.record_copy("b", Ok(&stale), 0);
    assert!(fleet.state.listed().is_empty());
    assert_eq!(fleet.alarms(), ["HubChannelUnreadable"]);
}

#[test]
fn the_soak_ends_after_the_last_site_of_the_wave() {
    let end = |fleet: &Fleet| {
        fleet
            .state
            .status(fleet.sites.iter())
            .releases
            .remove(0)
            .soak_ends_at
    };
    let mut fleet = Fleet::new(&["1", "1", ""]);
    fleet.publish(1, 100);
    fleet.release(0).running = Some(id(1));
    fleet.wait(60);
    assert_eq!(end(&fleet), None);

    fleet.release(1).running = Some(id(1));
    fleet.wait(60);
    assert_eq!(end(&fleet).unwrap(), "1970-01-01T00:11:00Z");

    fleet.change_leader();
    fleet.unseen.clear();
    fleet.wait(SOAK - 1);
    assert_eq!(end(&fleet).unwrap(), "1970-01-01T00:12:00Z");

    fleet.wait(1);
    assert_eq!(end(&fleet), None);
}

#[test]
fn a_skip_follows_a_renamed_site_and_leaves_its_old_name() {
    let mut fleet = Fleet::new(&["1", "1"]);
    fleet.publish(1, 100);
    fleet.state.skip(&[name(0)], &fleet.sites, 0).unwrap();

    fleet.state.copy_site(&name(0), &name(2));
    fleet.approve("1");
    fleet.wait(0);
    assert_eq!(fleet.allowed(1), [1]);

    fleet.state.forget_site(&name(0));
    fleet.wait(0);
    assert_eq!(fleet.allowed(1), [0, 1]);
}

#[test]
fn a_wrong_signature_is_one_problem() {
    let mut fleet = Fleet::new(&["1", "", ""]);
    fleet.publish(1, 100);
    for site in 0..3 {
        fleet.release(site).refuses_channel = true;
    }
    fleet.wait(SOAK);
    assert_eq!(fleet.alarms(), ["HubChannelRefused"]);
    assert_eq!(fleet.allowed(1), [0]);

    fleet.release(0).refuses_channel = false;
    fleet.release(1).refuses_channel = false;
    fleet.set_silent(2, true);
    assert!(fleet.alarms().is_empty());
}
