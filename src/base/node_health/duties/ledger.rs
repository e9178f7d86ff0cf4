//! Decides which duties are overdue. The time is an argument.

use super::{Delay, Delays, Duty, DutyStatus};
use crate::host_problems::{HostProblem, Report, key};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// An error may quote a server's answer.
const ERROR_CHARS_MAX: usize = 500;
/// A shorter delay is not worth a write.
const KEPT_SECONDS_MIN: u64 = 16;
/// Without an error, a run that has used less than one part in this many of its timeout is on time.
const USUAL_SHARE: u32 = 8;

struct Entry {
    duty: Duty,
    due: Option<Instant>,
    /// How late it was in earlier processes.
    inherited: Duration,
    last_success: Option<Instant>,
    error: Option<String>,
}

impl Entry {
    fn allowed_delay(&self) -> Duration {
        match self.error {
            Some(_) => self.duty.retry_time,
            None => self.duty.timeout,
        }
    }

    /// In this process. `None`: it is not due.
    fn own_delay(&self, now: Instant) -> Option<Duration> {
        now.checked_duration_since(self.due?)
    }

    fn is_overdue(&self, now: Instant) -> bool {
        self.own_delay(now)
            .is_some_and(|own| own.saturating_add(self.inherited) >= self.allowed_delay())
    }

    fn problem(&self) -> HostProblem {
        let task = &self.duty.task;
        let predicate = match &self.error {
            Some(error) => format!("cannot {task}: {error}"),
            None => format!("has failed to {task} in time, and no error is known"),
        };
        let remedy = match self.error {
            Some(_) => self.duty.remedy,
            None => {
                "look for a hanging disk or mount in its log and its kernel's log, and restart the node"
            }
        };
        HostProblem {
            predicate,
            remedy: remedy.to_owned(),
            is_urgent: self.duty.is_urgent,
        }
    }

    /// Counts this process's part in powers of two, and stops once the duty is overdue.
    fn kept_delay(&self, now: Instant) -> Option<Delay> {
        let is_unusual =
            |own: &Duration| self.error.is_some() || *own >= self.duty.timeout / USUAL_SHARE;
        let own = self
            .own_delay(now)
            .filter(is_unusual)
            .unwrap_or_default()
            .as_secs();
        let seconds = if self.is_overdue(now) {
            self.allowed_delay().as_secs()
        } else if own >= KEPT_SECONDS_MIN {
            self.inherited.as_secs().saturating_add(1 << own.ilog2())
        } else {
            self.inherited.as_secs()
        };
        (seconds > 0).then(|| Delay {
            seconds,
            error: self.error.clone(),
        })
    }
}

/// Times, ports and counts differ at each try, and each new text is a write to the Node.
fn is_same_error(old: &str, new: &str) -> bool {
    let without_counts = |text: &str| {
        // Three digits are usually an HTTP status.
        let is_status = |word: &str| word.len() == 3;
        let words = text.split(' ').map(|word| {
            word.replace(
                |letter: char| letter.is_ascii_digit() && !is_status(word),
                "",
            )
        });
        words.collect::<String>()
    };
    without_counts(old) == without_counts(new)
}

#[derive(Default)]
pub struct Ledger {
    entries: BTreeMap<String, Entry>,
    /// Of duties that are not registered yet.
    pub inherited: Delays,
}

impl Ledger {
    fn entry(&mut self, duty: &Duty) -> &mut Entry {
        let entry = self.entries.entry(key(duty.code, &duty.subject));
        entry
            .and_modify(|entry| entry.duty.clone_from(duty))
            .or_insert_with_key(|key| {
                let delay = self.inherited.remove(key).unwrap_or_default();
                Entry {
                    duty: duty.clone(),
                    due: None,
                    inherited: Duration::from_secs(delay.seconds),
                    last_success: None,
                    error: delay.error,
                }
            })
    }

    pub fn due_in(&mut self, duty: &Duty, delay: Duration, now: Instant) {
        let entry = self.entry(duty);
        entry.due = entry.due.into_iter().chain(now.checked_add(delay)).min();
    }

    pub fn succeeded(&mut self, duty: &Duty, now: Instant) {
        let entry = self.entry(duty);
        entry.due = None;
        entry.inherited = Duration::ZERO;
        entry.last_success = Some(now);
        entry.error = None;
    }

    pub fn failed(&mut self, duty: &Duty, error: &str, now: Instant) {
        self.due_in(duty, Duration::ZERO, now);

        let error: String = error.chars().take(ERROR_CHARS_MAX).collect();
        let known = &mut self.entry(duty).error;
        if !known
            .as_ref()
            .is_some_and(|known| is_same_error(known, &error))
        {
            *known = Some(error);
        }
    }

    pub fn retire(&mut self, duty: &Duty) {
        let key = key(duty.code, &duty.subject);
        self.entries.remove(&key);
        self.inherited.remove(&key);
    }

    pub fn overdue(&self, now: Instant) -> Report {
        let overdue = self
            .entries
            .iter()
            .filter(|(_, entry)| entry.is_overdue(now));
        overdue
            .map(|(key, entry)| (key.clone(), entry.problem()))
            .collect()
    }

    pub fn delays(&self, now: Instant) -> Delays {
        self.entries
            .iter()
            .filter_map(|(key, entry)| Some((key.clone(), entry.kept_delay(now)?)))
            .collect()
    }

    pub fn list(&self, now: Instant) -> Vec<DutyStatus> {
        let status = |entry: &Entry| DutyStatus {
            code: entry.duty.code.as_str().to_owned(),
            subject: entry.duty.subject.to_string(),
            task: entry.duty.task.to_string(),
            seconds_since_success: entry
                .last_success
                .map(|at| now.saturating_duration_since(at).as_secs()),
            error: entry.error.clone(),
            overdue: entry.is_overdue(now),
        };
        self.entries.values().map(status).collect()
    }
}
