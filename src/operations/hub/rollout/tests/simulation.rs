//! Seeded fleets with good and bad releases, outages, pins, new sites, new labels and new leaders.

use super::*;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const SEEDS: u64 = 200;
const STEPS: usize = 150;
const STEP_SECONDS: u64 = 150;

/// What a release does to every site that tries it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Effect {
    Works,
    FailsTrial,
    CausesProblem,
    CutsLink,
}

struct Simulation {
    seed: u64,
    random: StdRng,
    fleet: Fleet,
    labels: &'static [&'static str],
    /// By serial, from 1.
    effects: Vec<Effect>,
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut random = StdRng::seed_from_u64(seed);
        let labels: &[&str] = if random.random() {
            &[""]
        } else {
            &["1", "2", "2", "", "", ""]
        };
        let mut fleet = Fleet::new(&labels[..1]);
        for _ in 0..random.random_range(1..14) {
            fleet.approve(labels.choose(&mut random).unwrap());
        }
        Simulation {
            seed,
            random,
            fleet,
            labels,
            effects: Vec::new(),
        }
    }

    fn publish(&mut self, effect: Effect) {
        self.effects.push(effect);
        self.fleet.publish(self.effects.len() as u64, 100);
    }

    fn effect(&self, release: ReleaseId) -> Effect {
        self.effects[release.serial as usize - 1]
    }

    fn disturb(&mut self) {
        let site = self.random.random_range(1..self.fleet.sites.len());
        let label = self.labels.choose(&mut self.random).unwrap();
        let now = self.fleet.seconds as i64;
        let running = self.fleet.release(site).running.map(|id| self.effect(id));
        match self.random.random_range(0..60) {
            0 => self.publish(Effect::Works),
            1 => {
                let bad = [Effect::FailsTrial, Effect::CausesProblem, Effect::CutsLink];
                let effect = *bad.choose(&mut self.random).unwrap();
                self.publish(effect);
            }
            2 if !self.fleet.state.listed().is_empty() => self.fleet.withdraw_newest(),
            3 => self.fleet.set_silent(site, true),
            4..12 if running != Some(Effect::CutsLink) => self.fleet.set_silent(site, false),
            12 => self.fleet.approve(label),
            13 => self.fleet.label(site, label),
            14 => self.fleet.release(site).pinned = Some(1),
            15 | 16 => self.fleet.change_leader(),
            17 => self.fleet.state.pause(now),
            18..24 => drop(self.fleet.state.resume(&self.fleet.sites, now)),
            _ => {}
        }
    }

    fn move_site(&mut self, site: usize) {
        self.fleet.unseen.remove(&site);
        if self.fleet.sites[site].condition(SILENT).is_some() {
            return;
        }

        let allowance = self.fleet.state.allowance(&name(site));
        let release = self.fleet.release(site);
        let Some(tried) = release.trying.take() else {
            let running = release.running.unwrap_or_default().serial;
            let mut allowed = allowance.0.iter().map(|allowed| id(allowed.serial));
            release.trying = allowed.find(|id| {
                id.serial > running && Some(*id) != release.undone && release.pinned.is_none()
            });
            return;
        };

        let effect = self.effect(tried);
        if effect == Effect::FailsTrial {
            self.fleet.release(site).undone = Some(tried);
            return;
        }
        let code = format!("Problem{}", tried.serial);
        let problems = Vec::from_iter((effect == Effect::CausesProblem).then_some(code.as_str()));
        self.fleet.release(site).running = Some(tried);
        self.fleet.set_problems(site, &problems);
        self.fleet.set_silent(site, effect == Effect::CutsLink);
    }

    fn step(&mut self, is_calm: bool) {
        let before = self.fleet.state.clone();
        if !is_calm {
            self.disturb();
        }
        for site in 0..self.fleet.sites.len() {
            if is_calm || self.random.random() {
                self.move_site(site);
            }
        }
        self.fleet.wait(STEP_SECONDS);
        self.check(&before);
    }

    /// A bad release reaches only the first wave or one canary, and is never complete.
    fn check(&self, before: &RolloutState) {
        let seed = self.seed;
        for rollout in &self.fleet.state.rollouts {
            if self.effect(id(rollout.serial)) == Effect::Works {
                continue;
            }
            assert_eq!(rollout.completed_share, 0, "seed {seed}");

            let earlier = before
                .rollouts
                .iter()
                .find(|earlier| earlier.serial == rollout.serial);
            let channel = self.fleet.state.channel.as_ref().unwrap();
            let mut exposed: Vec<_> = self.fleet.sites.iter().filter_map(Observed::of).collect();
            exposed.retain(|site| site.standing(rollout, channel).is_admitted());
            for site in &exposed {
                let is_new =
                    earlier.is_none_or(|earlier| !earlier.admitted.contains_key(site.name));
                assert!(
                    !is_new || site.wave.to_string() == "1" || exposed.len() == 1,
                    "seed {seed}: {}",
                    site.name
                );
            }
        }
    }

    fn settle(&mut self) {
        for _ in 0..30 {
            self.step(true);
        }
    }
}

#[test]
fn bad_releases_stay_in_the_first_wave_and_good_ones_arrive() {
    let mut stops = 0;
    for seed in 0..SEEDS {
        let mut run = Simulation::new(seed);
        for _ in 0..STEPS {
            run.step(false);
        }

        // Without help, the rollout ends or raises an alarm, and stops writing.
        run.settle();
        let writes = run.fleet.writes;
        run.fleet.wait(DAY);
        assert_eq!(run.fleet.writes, writes, "seed {seed}");
        if !run.fleet.state.listed().is_empty() {
            let is_over = matches!(run.fleet.phase(), Phase::Complete | Phase::Idle);
            assert_eq!(is_over, run.fleet.alarms().is_empty(), "seed {seed}");
            stops += u64::from(run.fleet.phase() == Phase::Stopped);
        }

        // Once the sites are back, a mended release reaches all of them.
        for site in 0..run.fleet.sites.len() {
            run.fleet.set_silent(site, false);
            run.fleet.release(site).pinned = None;
            run.fleet.release(site).trying = None;
        }
        run.fleet.state.paused_at = None;
        run.publish(Effect::Works);
        run.settle();
        let newest = run
            .fleet
            .state
            .status(run.fleet.sites.iter())
            .releases
            .remove(0);
        assert_eq!(
            (newest.phase, newest.running),
            (Phase::Complete, newest.total),
            "seed {seed}"
        );
    }
    assert!(stops > SEEDS / 10, "only {stops} runs have ended at a stop");
}
