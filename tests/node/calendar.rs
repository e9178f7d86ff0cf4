//! Cron schedules that behave the same whenever a test runs.

use jiff::{SignedDuration, Timestamp};
use std::sync::LazyLock;

/// A full minute about a day before the suite started.
pub fn yesterday() -> Timestamp {
    static NOW: LazyLock<Timestamp> = LazyLock::new(Timestamp::now);
    let minute = Timestamp::from_second(NOW.as_second() / 60 * 60).expect("a time");
    minute - SignedDuration::from_hours(24)
}

/// A schedule in UTC that is due at `time`, and then not for a year.
pub fn yearly_at(time: Timestamp) -> String {
    time.strftime("%-M %-H %-d %-m *").to_string()
}
