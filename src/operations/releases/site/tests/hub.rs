//! A hub can delay a release, and nothing else.

use super::*;
use coracle_channel::Blob;
use coracle_channel::channel::{File, Role};
use coracle_channel::target::{Allowance, Allowed};

const WAVE: u8 = 50;

fn allowing(serials: &[u64], requests: &Value) -> Situation {
    let mut situation = situation(requests);
    let allowed = serials
        .iter()
        .rev()
        .map(|&serial| Allowed { serial, share: 100 });
    situation.channel.as_mut().unwrap().allowance = Some(Allowance(allowed.collect()));
    situation
}

fn site_that_kept(serials: &[u64]) -> State {
    let mut state = State {
        random_wave: WAVE,
        ..State::default()
    };
    for serial in serials {
        state.begin(
            state.choose(&allowing(&[*serial], &json!({}))).unwrap(),
            Vec::new(),
        );
        state.conclude(Verdict::Keep, &[]);
        state.finish(&Plan::default());
    }
    state
}

fn choice(state: &State, situation: &Situation) -> Option<u64> {
    state
        .choose(situation)
        .map(|attempt| attempt.release.number)
}

#[test]
fn an_allowance_never_moves_a_site_backwards_or_overrides_its_pin() {
    let state = site_that_kept(&[1, 2]);
    for (allowed, requests, expected) in [
        (&[][..], json!({}), None),
        (&[1], json!({}), None),
        (&[9], json!({}), None),
        (&[3], json!({}), Some(3)),
        (&[3], json!({"pin": "2"}), None),
        (&[], json!({"pin": "3"}), Some(3)),
        (&[], json!({"repair": "a"}), Some(2)),
    ] {
        assert_eq!(
            choice(&state, &allowing(allowed, &requests)),
            expected,
            "{allowed:?} {requests}"
        );
    }
}

#[test]
fn the_signed_share_still_holds() {
    let mut situation = allowing(&[3], &json!({}));
    situation.channel.as_mut().unwrap().releases[2].share = WAVE - 1;
    assert_eq!(choice(&site_that_kept(&[1]), &situation), None);
}

#[test]
fn a_trial_goes_on_without_its_allowance_and_does_not_fall_back_to_a_stopped_release() {
    let mut state = site_that_kept(&[1]);
    let situation = allowing(&[1, 3], &json!({}));
    state.begin(state.choose(&situation).unwrap(), Vec::new());
    assert_eq!(state.standing(&allowing(&[], &json!({}))), Standing::Wanted);

    state.conclude(Verdict::failed(String::new()), &[]);
    state.finish(&Plan::default());
    assert_eq!(choice(&state, &situation), None);
}

#[test]
fn a_withdrawal_needs_no_allowance() {
    let mut situation = allowing(&[], &json!({}));
    withdraw(situation.channel.as_mut().unwrap());
    assert_eq!(choice(&site_that_kept(&[1, 3]), &situation), Some(1));
}

#[test]
fn the_binary_of_a_withheld_later_release_is_not_installed() {
    let mut channel = allowing(&[2], &json!({})).channel.unwrap();
    for at in [0, 2] {
        channel.releases[at].files.push(File {
            role: Role::Binary(at.to_string()),
            content: Blob::of(b""),
            encodings: Vec::new(),
            architecture: None,
        });
    }
    assert_eq!(
        channel.binaries_to_apply(&release(2), 0),
        channel.releases[0].binaries()
    );
}

#[test]
fn a_new_site_waits_for_a_target_that_is_missing_or_has_failed() {
    let mut state = site_that_kept(&[]);
    let missing = allowing(&[1, 9], &json!({}));
    assert_eq!(choice(&state, &missing), None);
    assert_eq!(
        state.blocked_reason(&missing),
        Some(BlockedReason::TargetMissing)
    );

    let mut situation = allowing(&[1, 2, 3], &json!({}));
    assert_eq!(trials(&mut state, &situation, 1), [3]);

    situation.channel.as_mut().unwrap().releases[2]
        .files
        .push(File {
            role: Role::Sites,
            content: Blob::of(b"a corrected value"),
            encodings: Vec::new(),
            architecture: None,
        });
    assert_eq!(trials(&mut state, &situation, 1), [3]);
}

#[test]
fn a_withdrawal_leads_to_the_stable_release_with_and_without_a_hub() {
    for mut situation in [allowing(&[1], &json!({})), situation(&json!({}))] {
        let channel = situation.channel.as_mut().unwrap();
        channel.releases[1].share = WAVE;
        withdraw(channel);

        let ahead = site_that_kept(&[1, 2]);
        assert_eq!(ahead.older_target(channel), Some(1));
        assert_eq!(choice(&ahead, &situation), None);
        assert_eq!(choice(&site_that_kept(&[1]), &situation), None);

        let mut state = site_that_kept(&[1, 2, 3]);
        assert_eq!(trials(&mut state, &situation, 0), [1]);
        assert_eq!(
            state.blocked_reason(&situation),
            Some(BlockedReason::DowngradeFailed(3, 1, String::new()))
        );
    }
}
