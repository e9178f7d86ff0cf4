//! A year of 30 shops, with nights without power, replaced boards, stale copies and bad releases that come again.
//!
//! The publisher's catalog, the hub's rollout and each site's choice, judge and reporter are the real ones. Files,
//! signatures and links are left out. Time jumps from event to event, and over the weeks in which all shops are current.
//! Nobody resumes, skips or retries anything. `FLEET_SEEDS` sets the number of years.

mod publisher;
mod shop;

use super::{DAY, Fleet, SOAK};
use coracle_channel::channel::Channel;
use coracle_channel::publish::Catalog;
use coracle_channel::target::Allowance;
use coracle_hub_api::report::ApplicationState;
use coracle_hub_api::rollout::Phase;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use shop::Shop;
use std::collections::{BTreeMap, BTreeSet};
use tokio::time::Instant;

const SEEDS: u64 = 20;
const SHOPS: usize = 30;
const FIRST_WAVE: usize = 2;
const SECOND_WAVE_END: usize = 8;
const HOUR: u64 = 3600;
/// The first half of each day.
const NIGHT: u64 = DAY / 2;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Defect {
    NeverStarts,
    /// So many seconds after its trial, or after a boot.
    CrashesAfter(u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Application {
    version: usize,
    defect: Option<Defect>,
}

/// A run can withhold from the decisions what one of these relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Safeguard {
    ReportOfFailure,
    ReportOfRetry,
    EarlierIndexes,
    MemoryOfRollouts,
}

#[derive(Debug, PartialEq, Eq)]
enum Violation {
    BadReleaseSpread,
    /// It was neither the newest release nor the stable one.
    WrongReleaseTried,
    GoodReleaseMissing,
    BinaryMissing,
    StaleCopyAccepted,
}

struct Power {
    is_on: bool,
    is_off_at_night: bool,
    returns_at: u64,
}

struct World {
    random: SmallRng,
    without: Option<Safeguard>,
    epoch: Instant,
    hub: Fleet,
    shops: Vec<Shop>,
    power: Vec<Power>,
    is_labelled: bool,
    /// Otherwise the publisher copies a directory, and does not know the stable release.
    is_pushed: bool,
    catalog: Catalog,
    /// By the SHA-256 of their index.
    channels: BTreeMap<[u8; 32], Channel>,
    /// By serial.
    applications: BTreeMap<u64, Application>,

    // The checks keep their own record.
    candidate: Option<u64>,
    stable: BTreeSet<u64>,
    canaries: BTreeMap<u64, usize>,
    binary_since: Option<u64>,
}

impl World {
    fn new(seed: u64, without: Option<Safeguard>) -> World {
        let mut random = SmallRng::seed_from_u64(seed);
        let is_labelled = random.random_ratio(2, 3);
        let mut labels = [""; SHOPS];
        if is_labelled {
            labels[..FIRST_WAVE].fill("1");
            labels[FIRST_WAVE..SECOND_WAVE_END].fill("2");
        }
        let power = (0..SHOPS).map(|_| Power {
            is_on: true,
            is_off_at_night: random.random_ratio(1, 3),
            returns_at: 0,
        });

        World {
            power: power.collect(),
            is_pushed: random.random(),
            random,
            without,
            epoch: Instant::now(),
            hub: Fleet::new(&labels),
            shops: (0..SHOPS).map(|_| Shop::new()).collect(),
            is_labelled,
            catalog: Catalog::default(),
            channels: BTreeMap::new(),
            applications: BTreeMap::new(),
            candidate: None,
            stable: BTreeSet::new(),
            canaries: BTreeMap::new(),
            binary_since: None,
        }
    }

    fn lacks(&self, safeguard: Safeguard) -> bool {
        self.without == Some(safeguard)
    }

    /// Returns the hub's allowance, unless the shop has seen it with the present channel.
    fn news(&self, at: usize) -> Option<Allowance> {
        let allowance = self.hub.state.allowance(self.hub.sites[at].name());
        let known = self.shops[at].situation.channel.as_ref();
        let is_known = known.is_some_and(|known| {
            known.serial == self.catalog.channel.serial
                && known.allowance.as_ref() == Some(&allowance)
        });
        (!is_known).then_some(allowance)
    }

    fn offer(&self, allowance: Allowance) -> Channel {
        let summary = self.hub.state.channel.as_ref().unwrap();
        let mut channel = self.channels[&summary.index.sha256].clone();
        if !self.lacks(Safeguard::EarlierIndexes) {
            for index in summary.earlier_indexes(&allowance) {
                let is_allowed =
                    |serial| allowance.0.iter().any(|allowed| allowed.serial == serial);
                channel.include(&self.channels[&index.sha256], is_allowed);
            }
        }
        channel.allowance = Some(allowance);
        channel
    }

    fn switch_power(&mut self) {
        let now = self.hub.seconds;
        for (at, power) in self.power.iter_mut().enumerate() {
            let is_on = now >= power.returns_at && !(power.is_off_at_night && now % DAY < NIGHT);
            if std::mem::replace(&mut power.is_on, is_on) != is_on {
                self.hub.set_silent(at, !is_on);
                if is_on {
                    self.shops[at].boot(now);
                }
            }
        }
    }

    fn step_shop(&mut self, at: usize) -> Result<(), Violation> {
        let now = self.hub.seconds;
        let is_due = self.shops[at].due_at.is_some_and(|time| time <= now);
        match self.news(at).map(|allowance| self.offer(allowance)) {
            Some(channel) => self.shops[at].read_channel(channel),
            None if !is_due => return Ok(()),
            None => {}
        }

        if let Some(serial) = self.shops[at].follow(&self.applications, now) {
            self.check_trial(at, serial)?;
            self.disturb_trial(at);
        } else if !is_due && self.shops[at].state.failures.is_empty() {
            return Ok(());
        }

        let mut report = self.shops[at].report(self.epoch, now);
        if self.lacks(Safeguard::ReportOfFailure) {
            report.application = Some(ApplicationState::Working);
        }
        if self.lacks(Safeguard::ReportOfRetry)
            && let Some(undone) = &mut report.release.as_mut().unwrap().undone
        {
            undone.serial = self.shops[at].state.failures.last().unwrap().serial;
        }
        *self.hub.report(at) = report;
        Ok(())
    }

    fn disturb_trial(&mut self, at: usize) {
        let now = self.hub.seconds;
        match self.random.random_range(0..200) {
            0 => (0..3).for_each(|_| self.shops[at].boot(now)),
            1 => self.power[at].returns_at = now + self.random.random_range(1..DAY),
            _ => {}
        }
    }

    fn check_trial(&mut self, at: usize, serial: u64) -> Result<(), Violation> {
        let canary = *self.canaries.entry(serial).or_insert(at);
        let is_first_wave = if self.is_labelled {
            at < FIRST_WAVE
        } else {
            at == canary
        };
        let release = &self.shops[at].state.trial.as_ref().unwrap().attempt.release;

        if self.applications[&serial].defect.is_some() && !is_first_wave {
            Err(Violation::BadReleaseSpread)
        } else if self.candidate != Some(serial) && self.stable.last() != Some(&serial) {
            Err(Violation::WrongReleaseTried)
        } else if self.binary_since.is_some_and(|since| since <= serial)
            && release.binaries().is_empty()
        {
            Err(Violation::BinaryMissing)
        } else {
            Ok(())
        }
    }

    /// `None`: nothing happens until the next change of the channel.
    fn next_event(&self) -> Option<u64> {
        let now = self.hub.seconds;
        let state = &self.hub.state;
        let is_under_way = state
            .candidate()
            .is_some_and(|(release, rollout)| state.phase(release, rollout) == Phase::Progressing);
        let dusk_or_dawn = (now / NIGHT + 1) * NIGHT;

        let of_shops = self.power.iter().enumerate().filter_map(|(at, power)| {
            let due_at = self.shops[at].due_at;
            if power.is_on {
                return due_at;
            }
            let returns_at = if power.returns_at > now {
                power.returns_at
            } else {
                dusk_or_dawn
            };
            (is_under_way || due_at.is_some() || self.news(at).is_some()).then_some(returns_at)
        });
        let of_hub = self.hub.timers.are_running().then_some(now + SOAK);
        of_shops
            .chain(of_hub)
            .min()
            .map(|time| time.min(dusk_or_dawn))
    }

    fn step_shops(&mut self) -> Result<(), Violation> {
        for at in 0..SHOPS {
            if self.power[at].is_on {
                self.step_shop(at)?;
            }
        }
        Ok(())
    }

    fn pass(&mut self, seconds: u64) -> Result<(), Violation> {
        let end = self.hub.seconds + seconds;
        while self.hub.seconds < end {
            self.switch_power();
            self.step_shops()?;

            // The hub decides again after each of its writes.
            let writes = self.hub.writes;
            if self.hub.state.candidate().is_some() || self.hub.timers.are_running() {
                self.hub.decide();
            }
            let stable = self.hub.state.stable().next();
            self.stable
                .extend(self.candidate.take_if(|serial| Some(*serial) == stable));
            if self.hub.writes == writes {
                self.hub.seconds = self.next_event().map_or(end, |time| time.min(end));
            }
        }
        Ok(())
    }

    /// Lets up to an hour pass, and then breaks something.
    fn disturb(&mut self) -> Result<(), Violation> {
        let seconds = self.random.random_range(1..HOUR);
        let divisor = self.random.random_range(1..5);
        self.pass(seconds / divisor)?;

        let among = if self.random.random() {
            FIRST_WAVE
        } else {
            SHOPS
        };
        let at = self.random.random_range(0..among);
        match self.random.random_range(0..4) {
            0 => self.shops[at] = Shop::new(),
            1 => {
                self.power[at].returns_at = self.hub.seconds + self.random.random_range(1..2 * DAY);
            }
            2 => {
                self.hub.change_leader();
                self.hub.unseen.clear();
            }
            _ => {}
        }
        Ok(())
    }
}

#[test]
fn good_releases_arrive_by_themselves_and_bad_ones_stay_in_the_first_wave() {
    let seeds = std::env::var("FLEET_SEEDS").map_or(SEEDS, |count| count.parse().unwrap());
    for seed in 0..seeds {
        let mut world = World::new(seed, None);
        let result = world.run_year();
        let Fleet { state, sites, .. } = &world.hub;
        assert_eq!(
            result,
            Ok(()),
            "seed {seed}: {:?}",
            state.status(sites.iter())
        );
    }
}

#[test]
fn each_safeguard_is_needed() {
    for (safeguard, violation) in [
        (Safeguard::ReportOfFailure, Violation::BadReleaseSpread),
        (Safeguard::ReportOfRetry, Violation::GoodReleaseMissing),
        (Safeguard::EarlierIndexes, Violation::GoodReleaseMissing),
        (Safeguard::MemoryOfRollouts, Violation::WrongReleaseTried),
    ] {
        let expected = Err(violation);
        assert!(
            (0..100).any(|seed| World::new(seed, Some(safeguard)).run_year() == expected),
            "{safeguard:?}"
        );
    }
}
