//! Counts failures by work, and decides what is set aside. Pure.

use crate::work::{Fields, Kind};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// How long a part waits, a request is refused, and an object that only caused caught panics is skipped.
pub const PAUSE: Duration = Duration::from_mins(5);
/// Failures that are further apart do not add up, and an older one is no longer shown.
const MEMORY: Duration = Duration::from_hours(1);
/// A single failure may be bad luck: the kernel ends a process wherever it is.
const FAILURES_MAX: u32 = 2;
/// A part pauses after this many deaths over any objects, such as the pods of one large Deployment.
const DEATHS_IN_PART_MAX: usize = 8;
const FAULTS_MAX: usize = 128;

/// The numbers are those in the record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Cause {
    Panic = 1,
    StackOverflow,
    /// Mostly an allocation that the system refused.
    Abort,
    Hang,
    OutOfMemory,
    CaughtPanic,
    Undecodable,
}

impl Cause {
    pub(crate) fn from_record(number: u32) -> Option<Cause> {
        let written = [
            Cause::Panic,
            Cause::StackOverflow,
            Cause::Abort,
            Cause::Hang,
        ];
        written.into_iter().find(|cause| *cause as u32 == number)
    }

    pub fn ends_process(self) -> bool {
        !matches!(self, Cause::CaughtPanic | Cause::Undecodable)
    }

    pub fn describe(self) -> &'static str {
        match self {
            Cause::Panic | Cause::CaughtPanic => "a panic",
            Cause::StackOverflow => "a stack overflow",
            Cause::Abort => "an abort",
            Cause::Hang => "a hang",
            Cause::OutOfMemory => "lack of memory",
            Cause::Undecodable => "an object that cannot be decoded",
        }
    }
}

/// The failures of one work.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Fault {
    pub kind: Kind,
    pub worker: String,
    /// An object's path in the API, or a request; empty for parts and tasks.
    pub subject: String,
    /// Of the object at the last failure.
    pub version: String,
    pub cause: Cause,
    /// Where the panic was, or why the object cannot be decoded.
    pub message: String,
    pub count: u32,
    /// Up to date in a [`Report`].
    pub set_aside: bool,
    /// The last failure, in seconds since the boot.
    pub uptime: u64,
}

/// A node's report for `coracle status`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    pub faults: Vec<Fault>,
    /// Since the boot or the last upgrade.
    pub caught_panics: u64,
    pub crashes: u64,
}

impl Fault {
    fn is_of(&self, work: Fields<'_>) -> bool {
        (self.kind, &*self.worker, &*self.subject) == (work.kind, work.worker, work.subject)
    }

    fn is_within(&self, time: Duration, now: u64) -> bool {
        now.saturating_sub(self.uptime) < time.as_secs()
    }

    fn is_set_aside(&self, now: u64) -> bool {
        let (is_fatal, is_recent) = (self.cause.ends_process(), self.is_within(PAUSE, now));
        let lasts = match self.kind {
            Kind::Read => true,
            Kind::Object => is_fatal || is_recent,
            Kind::Part => is_recent,
            Kind::Request => is_fatal && is_recent,
            Kind::Task => false,
        };
        lasts && self.count >= FAILURES_MAX
    }
}

/// A report, and the deaths of the last hour by part.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Faults {
    report: Report,
    deaths: Vec<(String, u64)>,
}

impl Faults {
    pub fn is_empty(&self) -> bool {
        self.report.faults.is_empty()
    }

    /// Blames the innermost of the notes. For a death that is the innermost that can be set aside.
    pub fn add(&mut self, notes: &str, cause: Cause, message: &str, now: u64) {
        let notes: Vec<Fields<'_>> = Fields::parse_all(notes).collect();
        let unknown = Fields {
            kind: Kind::Task,
            worker: "",
            subject: "",
            version: "",
        };
        let failures = if cause == Cause::Undecodable {
            FAILURES_MAX
        } else {
            1
        };
        self.report.caught_panics += u64::from(cause == Cause::CaughtPanic);
        self.report.crashes += u64::from(cause.ends_process());
        let part = notes.iter().rfind(|note| note.kind == Kind::Part);
        if let Some(part) = part.filter(|_| cause.ends_process()) {
            self.deaths
                .retain(|(_, at)| now.saturating_sub(*at) < MEMORY.as_secs());
            self.deaths.push((part.worker.to_owned(), now));
            if self
                .deaths
                .iter()
                .filter(|(name, _)| name == part.worker)
                .count()
                >= DEATHS_IN_PART_MAX
            {
                self.count(*part, cause, message, FAILURES_MAX, now);
            }
        }
        let named = notes
            .iter()
            .rfind(|note| note.kind != Kind::Task || !cause.ends_process());
        self.count(
            named.or(notes.last()).copied().unwrap_or(unknown),
            cause,
            message,
            failures,
            now,
        );
    }

    fn count(&mut self, work: Fields<'_>, cause: Cause, message: &str, failures: u32, now: u64) {
        let faults = &mut self.report.faults;
        faults.retain(|fault| fault.is_set_aside(now) || fault.is_within(MEMORY, now));
        let before = faults.extract_if(.., |fault| fault.is_of(work)).last();
        if faults.len() >= FAULTS_MAX {
            // What has ended the process is forgotten last.
            let harmless = faults.iter().position(|fault| !fault.cause.ends_process());
            faults.remove(harmless.unwrap_or(0));
        }
        faults.push(Fault {
            kind: work.kind,
            worker: work.worker.to_owned(),
            subject: work.subject.to_owned(),
            version: work.version.to_owned(),
            cause,
            message: message.to_owned(),
            count: before
                .map_or(0, |fault| fault.count)
                .saturating_add(failures),
            set_aside: false,
            uptime: now,
        });
    }

    pub fn forget(&mut self, work: Fields<'_>) {
        self.report.faults.retain(|fault| !fault.is_of(work));
    }

    pub fn set_aside_version(&self, work: Fields<'_>, now: u64) -> Option<&str> {
        let fault = self.report.faults.iter().find(|fault| fault.is_of(work))?;
        fault.is_set_aside(now).then_some(&fault.version)
    }

    pub fn report(&self, now: u64) -> Report {
        let mut report = self.report.clone();
        report.faults.retain_mut(|fault| {
            fault.set_aside = fault.is_set_aside(now);
            fault.set_aside || fault.is_within(MEMORY, now)
        });
        report
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(tag: char, subject: &str) -> String {
        format!("{tag}\x1fw\x1f{subject}\x1fv\x1e")
    }

    fn is_set_aside(faults: &Faults, note: &str, now: u64) -> bool {
        let work = Fields::parse_all(note).next().unwrap();
        faults.set_aside_version(work, now).is_some()
    }

    #[test]
    fn what_is_set_aside_and_for_how_long() {
        use Cause::{CaughtPanic, OutOfMemory, Undecodable};
        for (tag, cause, times, expected) in [
            ('O', OutOfMemory, &[0][..], [false, false]),
            ('O', OutOfMemory, &[0, 5], [true, true]),
            ('O', OutOfMemory, &[0, 4000], [false, false]),
            ('O', CaughtPanic, &[0, 5], [true, false]),
            ('I', CaughtPanic, &[0, 5], [true, true]),
            ('I', Undecodable, &[0], [true, true]),
            ('P', OutOfMemory, &[0, 5], [true, false]),
            ('R', OutOfMemory, &[0, 5], [true, false]),
            ('R', CaughtPanic, &[0, 5], [false, false]),
            ('T', OutOfMemory, &[0, 5], [false, false]),
        ] {
            let (mut faults, note) = (Faults::default(), note(tag, "s"));
            for time in times {
                faults.add(&note, cause, "", *time);
            }
            let last = times.last().unwrap();
            let found = [1, 100_000].map(|later| is_set_aside(&faults, &note, last + later));
            assert_eq!(found, expected, "{tag} {cause:?} {times:?}");
        }
    }

    #[test]
    fn a_part_pauses_after_deaths_over_many_objects() {
        let (mut faults, part) = (Faults::default(), note('P', ""));
        for number in 0..DEATHS_IN_PART_MAX {
            assert!(!is_set_aside(&faults, &part, 0));
            let notes = part.clone() + &note('O', &number.to_string());
            faults.add(&notes, Cause::StackOverflow, "", 0);
        }
        assert!(is_set_aside(&faults, &part, 0));
    }

    #[test]
    fn many_panics_do_not_displace_a_crash() {
        let (mut faults, fatal) = (Faults::default(), note('O', "fatal"));
        for _ in 0..2 {
            faults.add(&fatal, Cause::StackOverflow, "", 0);
        }
        for number in 0..1000 {
            faults.add(&note('R', &number.to_string()), Cause::CaughtPanic, "", 0);
        }
        assert!(is_set_aside(&faults, &fatal, 0));
        let report = faults.report(0);
        assert_eq!(
            (report.faults.len(), report.caught_panics, report.crashes),
            (FAULTS_MAX, 1000, 2)
        );
    }
}
