//! Predicts when a file system will be full. Pure.
//!
//! Usage is sampled on several time scales. A scale has a trend if usage has grown in each of its last steps, so a burst
//! is none. A short observation only predicts a short time ahead.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::{Duration, Instant};

const STEPS: usize = 6;
/// With more time left, nobody has to act yet.
const URGENT_WITHIN: Duration = Duration::from_hours(48);
/// Copying a large file may last for all steps of a shorter scale.
const SUSTAINED_STEP: Duration = Duration::from_mins(10);

struct Scale {
    step: Duration,
    horizon: Duration,
}

const SCALES: [Scale; 4] = [
    Scale {
        step: Duration::from_secs(30),
        horizon: Duration::from_mins(30),
    },
    Scale {
        step: SUSTAINED_STEP,
        horizon: Duration::from_hours(12),
    },
    Scale {
        step: Duration::from_hours(4),
        horizon: Duration::from_hours(4 * 24),
    },
    Scale {
        step: Duration::from_hours(24),
        horizon: Duration::from_hours(14 * 24),
    },
];

/// Of bytes or of inodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Usage {
    pub used: u64,
    pub free: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Forecast {
    /// "space" or "inodes".
    pub resource: &'static str,
    pub time_left: Duration,
    /// The growth has lasted for an hour or more, and the end is near.
    pub is_urgent: bool,
}

impl Forecast {
    /// "in about 6 hours". It is coarse, so that it rarely changes.
    pub fn when(&self) -> String {
        match self.time_left.as_secs().saturating_add(1800) / 3600 {
            0 => "in less than an hour".to_owned(),
            1 => "in about an hour".to_owned(),
            hours @ 2..6 => format!("in about {hours} hours"),
            hours @ 6..42 => format!("in about {} hours", (hours + 1) / 3 * 3),
            hours => format!("in about {} days", (hours + 12) / 24),
        }
    }
}

#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    used: u64,
}

#[derive(Debug, Default)]
struct Series(VecDeque<Sample>);

impl Series {
    /// Returns the time until nothing is free, if even the slowest step gets there within the horizon.
    fn observe(&mut self, scale: &Scale, usage: Usage, now: Instant) -> Option<Duration> {
        if self
            .0
            .back()
            .is_none_or(|last| now.saturating_duration_since(last.at) >= scale.step)
        {
            if self.0.len() > STEPS {
                self.0.pop_front();
            }
            self.0.push_back(Sample {
                at: now,
                used: usage.used,
            });
        }

        let steps = self.0.iter().zip(self.0.iter().skip(1));
        let estimates = steps.map(|(from, to)| {
            let growth = u128::from(to.used.checked_sub(from.used)?);
            let seconds = u128::from(to.at.saturating_duration_since(from.at).as_secs());
            let left = (u128::from(usage.free) * seconds).checked_div(growth)?;
            Some(Duration::from_secs(left.try_into().ok()?)).filter(|left| *left <= scale.horizon)
        });
        let mut estimates: Vec<Duration> = estimates.collect::<Option<_>>()?;
        estimates.sort_unstable();
        estimates
            .get(STEPS / 2)
            .copied()
            .filter(|_| estimates.len() == STEPS)
    }
}

/// The recent usage of one file system.
#[derive(Debug, Default)]
pub struct Trend {
    bytes: [Series; SCALES.len()],
    inodes: [Series; SCALES.len()],
}

impl Trend {
    /// Adds a measurement, and returns the most pressing forecast.
    pub fn observe(&mut self, bytes: Usage, inodes: Usage, now: Instant) -> Option<Forecast> {
        let mut forecasts = Vec::new();
        for (resource, all, usage) in [
            ("space", &mut self.bytes, bytes),
            ("inodes", &mut self.inodes, inodes),
        ] {
            for (series, scale) in all.iter_mut().zip(&SCALES) {
                forecasts.extend(series.observe(scale, usage, now).map(|time_left| Forecast {
                    resource,
                    time_left,
                    is_urgent: scale.step >= SUSTAINED_STEP && time_left <= URGENT_WITHIN,
                }));
            }
        }
        forecasts
            .into_iter()
            .min_by_key(|forecast| (!forecast.is_urgent, forecast.time_left))
    }
}
