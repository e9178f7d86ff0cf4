//! The options of `coracle backup` and `volume backup` that a schedule stores. One that is left out keeps its value.

use crate::setting_changes::SettingChanges;
use coracle_records::backup_settings::Settings;
use coracle_records::claim_backup::PAUSE_SECONDS_MAX;
use std::collections::BTreeSet;

#[derive(Debug, Default, PartialEq, Eq, clap::Args)]
pub struct SettingArgs {
    /// When, as in a CronJob. At first, and with an empty value: 0 3 * * *.
    #[arg(long)]
    schedule: Option<String>,
    /// How many of the newest backups are kept. At first 3.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    keep_last: Option<u32>,
    /// For how many days one is kept. At first 7.
    #[arg(long)]
    keep_daily: Option<u32>,
    /// For how many weeks one is kept. At first 4.
    #[arg(long)]
    keep_weekly: Option<u32>,
    /// For how many months one is kept. At first 6.
    #[arg(long)]
    keep_monthly: Option<u32>,
    /// A backup fails rather than pause the claim's pods for longer. At first, and with 0: 120.
    #[arg(long, value_parser = clap::value_parser!(u64).range(..=PAUSE_SECONDS_MAX))]
    pause_seconds: Option<u64>,
    /// How much of the repository each backup reads back and verifies: a size such as 500M, a share such as 5%, or 0. At first 32M.
    #[arg(long, value_name = "AMOUNT", value_parser = parse_read_back)]
    read_back: Option<String>,
    /// Accept that this repository has no disk of its own: it is beside the claim's data, below an empty mount point or in RAM. =false takes that back.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    same_disk: Option<bool>,
}

fn parse_read_back(amount: &str) -> Result<String, &'static str> {
    let is_within = |number: &str, max: u32| number.parse().is_ok_and(|n: u32| n > 0 && n <= max);
    let share = amount.strip_suffix('%');
    let size = amount.strip_suffix(['K', 'M', 'G', 'T']);

    let is_valid = amount == "0"
        || share.is_some_and(|share| is_within(share, 100))
        || size.is_some_and(|size| is_within(size, 1_000_000));
    is_valid
        .then(|| amount.to_owned())
        .ok_or("expected a size such as 500M, a share such as 5%, or 0")
}

impl SettingArgs {
    pub fn is_given(&self) -> bool {
        *self != SettingArgs::default()
    }

    pub fn apply(&self, settings: &mut Settings) {
        let defaults = Settings::default();
        match self.schedule.as_deref() {
            Some("") => settings.schedule = defaults.schedule,
            Some(schedule) => schedule.clone_into(&mut settings.schedule),
            None => {}
        }
        for (period, count) in [
            ("last", self.keep_last),
            ("daily", self.keep_daily),
            ("weekly", self.keep_weekly),
            ("monthly", self.keep_monthly),
        ] {
            if let Some(count) = count {
                settings.set_kept(period, &count.to_string());
            }
        }
        settings.pause_seconds = match self.pause_seconds {
            Some(0) => defaults.pause_seconds,
            seconds => seconds.unwrap_or(settings.pause_seconds),
        };
        if let Some(amount) = &self.read_back {
            settings.read_back.clone_from(amount);
        }
        settings.allows_same_disk = self.same_disk.unwrap_or(settings.allows_same_disk);
    }
}

/// The settings for a repository that the schedule has not used so far. They keep what the repository's `recorded` ones have kept.
pub fn for_another_repository(scheduled: Option<Settings>, recorded: Option<Settings>) -> Settings {
    let Some(mut settings) = scheduled else {
        return recorded.unwrap_or_default();
    };
    // The owner has accepted the disk of the previous repository.
    settings.allows_same_disk = false;

    // Without a rule, all backups are kept.
    if let Some(recorded) = recorded.filter(|_| !settings.keep.is_empty()) {
        let count = |value: &str| value.parse::<u32>().ok();
        for (period, value) in rules(&recorded) {
            if settings
                .kept(period)
                .is_none_or(|own| count(own) < count(value))
            {
                settings.set_kept(period, value);
            }
        }
    }
    settings
}

fn rules(settings: &Settings) -> impl Iterator<Item = (&str, &str)> {
    settings.keep.iter().filter_map(|rule| rule.split_once('='))
}

pub fn compare(old: Option<&Settings>, new: &Settings, changes: &mut SettingChanges) {
    changes.value(
        "schedule",
        old.map(|old| &old.schedule),
        Some(&new.schedule),
    );
    let periods: BTreeSet<&str> = rules(new).map(|(period, _)| period).collect();
    for period in periods {
        let before = old.and_then(|old| old.kept(period));
        changes.value(&format!("keep-{period}"), before, new.kept(period));
    }
    changes.value(
        "pause-seconds",
        old.map(|old| old.pause_seconds),
        Some(new.pause_seconds),
    );
    changes.value(
        "read-back",
        old.map(|old| &old.read_back),
        Some(&new.read_back),
    );
    let before = old.is_some_and(|old| old.allows_same_disk);
    changes.value("same-disk", Some(before), Some(new.allows_same_disk));
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keeping(period: &str, count: &str) -> Settings {
        let mut settings = Settings::default();
        settings.set_kept(period, count);
        settings
    }

    #[test]
    fn only_the_given_options_change() {
        let stored = keeping("monthly", "24");
        let args = SettingArgs {
            schedule: Some("0 4 * * *".to_owned()),
            keep_weekly: Some(0),
            ..SettingArgs::default()
        };
        let (mut settings, mut changes) = (stored.clone(), SettingChanges::default());
        args.apply(&mut settings);
        compare(Some(&stored), &settings, &mut changes);

        assert_eq!(settings.kept("monthly"), Some("24"));
        assert_eq!(
            changes.to_string(),
            "schedule: 0 3 * * * -> 0 4 * * *\nkeep-weekly: 4 -> 0\n"
        );
    }

    #[test]
    fn another_repository_loses_no_backup_and_gets_no_consent() {
        let archive = keeping("monthly", "24");
        assert_eq!(for_another_repository(None, Some(archive.clone())), archive);

        let scheduled = Settings {
            allows_same_disk: true,
            ..keeping("daily", "30")
        };
        let settings = for_another_repository(Some(scheduled), Some(archive));
        assert_eq!(
            settings.keep,
            ["last=3", "daily=30", "weekly=4", "monthly=24"]
        );
        assert!(!settings.allows_same_disk);
    }
}
