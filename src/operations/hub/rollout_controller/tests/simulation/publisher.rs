//! The publisher's year, and the release that the shops must run at the end of each month.

use super::shop::TRIAL_SECONDS;
use super::{Application, DAY, Defect, HOUR, SOAK, Safeguard, Violation, World};
use coracle_channel::Blob;
use coracle_channel::channel::{Channel, File, Release, Role};
use coracle_channel::summary::Summary;
use rand::RngExt;

impl World {
    pub(super) fn run_year(&mut self) -> Result<(), Violation> {
        for month in 0..12 {
            // Many rollouts begin just before closing time.
            let earliest = if self.random.random() {
                DAY - HOUR / 2
            } else {
                0
            };
            self.hub.seconds = month * 30 * DAY + self.random.random_range(earliest..DAY);

            match self.random.random_range(0..4) {
                0 if month > 0 => self.repeat_bad_release()?,
                1 if month > 0 => self.withdraw_hotfix()?,
                _ => self.roll_out_good_release()?,
            }
        }
        Ok(())
    }

    fn roll_out_good_release(&mut self) -> Result<(), Violation> {
        let has_binary = self.random.random_ratio(1, 8);
        let serial = self.publish(self.application(None), has_binary);
        self.disturb()?;
        self.expect(serial)
    }

    /// A nightly job publishes the same content again.
    fn repeat_bad_release(&mut self) -> Result<(), Violation> {
        let defect = if self.random.random_ratio(1, 3) {
            Defect::NeverStarts
        } else {
            Defect::CrashesAfter(self.random.random_range(1..SOAK))
        };
        let application = self.application(Some(defect));

        // Five push the stable release off the list.
        let nights = if self.random.random_ratio(1, 4) { 5 } else { 2 };
        for _ in 0..nights {
            self.publish(application, false);
            self.disturb()?;
            self.pass(DAY)?;
        }
        self.expect(*self.stable.last().unwrap())
    }

    fn withdraw_hotfix(&mut self) -> Result<(), Violation> {
        self.publish(self.application(None), false);
        self.disturb()?;
        let number = self.catalog.next_number();
        let hotfix = self.publish(self.application(None), false);
        self.disturb()?;

        let mut stale = self.catalog.channel.clone();
        if self.lacks(Safeguard::MemoryOfRollouts) {
            self.hub
                .state
                .rollouts
                .retain(|rollout| rollout.completed_share > 0);
        }
        self.begin_change();
        self.catalog.withdraw(number).unwrap();
        assert!(self.copy_to_hub(self.catalog.channel.clone()));
        self.candidate = None;
        self.stable.remove(&hotfix);

        // A colleague changes an old copy, which gives it the highest serial.
        stale.serial = self.catalog.channel.serial + 1;
        if self.copy_to_hub(stale) {
            return Err(Violation::StaleCopyAccepted);
        }
        self.expect(*self.stable.last().unwrap())
    }

    /// Every shop must come to run this release, or stay on a later one that is not withdrawn.
    fn expect(&mut self, serial: u64) -> Result<(), Violation> {
        self.pass(14 * DAY)?;

        let has_arrived = self.shops.iter().all(|shop| {
            shop.state.running.as_ref().is_some_and(|running| {
                running.release.serial >= serial
                    && !self.catalog.channel.is_withdrawn(&running.release)
            })
        });
        (has_arrived && self.stable.last() == Some(&serial))
            .then_some(())
            .ok_or(Violation::GoodReleaseMissing)
    }

    fn application(&self, defect: Option<Defect>) -> Application {
        Application {
            version: self.applications.len(),
            defect,
        }
    }

    fn begin_change(&mut self) {
        self.catalog.channel.serial += 1;
        if self.is_pushed {
            self.catalog.needed = self.hub.state.needed_serials();
        }
    }

    /// Returns the release's serial.
    fn publish(&mut self, application: Application, has_binary: bool) -> u64 {
        let binary = has_binary.then(|| File {
            role: Role::Binary(String::new()),
            content: Blob::default(),
            encodings: Vec::new(),
            architecture: None,
        });
        self.begin_change();
        self.catalog.add(Release {
            share: 100,
            ready_within_seconds: TRIAL_SECONDS,
            files: Vec::from_iter(binary),
            ..Release::default()
        });
        assert!(self.copy_to_hub(self.catalog.channel.clone()));

        let serial = self.catalog.channel.serial;
        self.applications.insert(serial, application);
        self.candidate = Some(serial);
        self.binary_since = self.binary_since.or(has_binary.then_some(serial));
        serial
    }

    /// Returns whether the hub has accepted it.
    fn copy_to_hub(&mut self, channel: Channel) -> bool {
        let state = &mut self.hub.state;
        if state
            .channel
            .as_ref()
            .is_some_and(|known| known.history.check(&channel).is_err())
        {
            return false;
        }

        let summary = Summary::new(&channel, &channel.serial.to_le_bytes());
        state.record_copy("hub", Ok(&summary), self.hub.seconds as i64);
        self.channels.insert(summary.index.sha256, channel);
        true
    }
}
