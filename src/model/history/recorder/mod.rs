//! One node's record. The last day is in memory, with a copy in the run directory for the next process.
//!
//! | file | content | on the card |
//! |---|---|---|
//! | `usage` | the last day or two ([`table`]) | every six hours, and at a stop |
//! | `events` | the [`journal`] | the same, and sooner for news, within a budget ([`schedule`]) |
//! | `day-NN` | 24 older hours ([`days`]) | once |
//!
//! Nothing here fails its caller. A file that cannot be read is a gap, an event, and a problem in `coracle status`.

mod days;
mod file;
mod journal;
mod saving;
mod schedule;
mod table;
#[cfg(test)]
pub(crate) mod tests;

pub(crate) use table::resolution;

use crate::event::{Event, ExitReason, Problem, What};
use crate::query::NodeQuery;
use crate::report::{Report, ReportBuilder};
use crate::usage::{Board, Sample};
use crate::{Workload, timestamp};
use coracle_object::clock;
use days::{Day, DayFile, Days};
use file::{Content, ReadError};
use jiff::Timestamp;
use journal::Journal;
use parking_lot::Mutex;
use schedule::{Schedule, Urgency};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use table::Table;
use tokio::sync::Notify;

const USAGE_FILE: &str = "usage";
const EVENTS_FILE: &str = "events";
/// Nodes' clocks agree this well, so an event of this moment is not in the reader's future.
const CLOCK_SLACK_SECONDS: i64 = 5;
/// A smaller step of the clock moves no row.
const CLOCK_STEP_SECONDS_MIN: i64 = 60;
/// More exits than the journal has room for.
const FAILURES_MAX: usize = 100;

/// Whether a check would have found the problems of this object. Only then has a missing one ended.
pub type WasChecked<'a> = &'a dyn Fn(Option<&Workload>) -> bool;

#[derive(Debug, Clone)]
pub struct Settings {
    pub node: String,
    /// The record's own directories, in memory and on the card. Their parents exist.
    pub run_dir: PathBuf,
    pub card_dir: PathBuf,
    /// Otherwise the run directory gets the usage only when the card does, because a copy each minute would wear a disk.
    pub is_run_dir_in_memory: bool,
    pub boot_id: String,
    pub version: String,
}

/// The content of [`USAGE_FILE`].
#[derive(Debug, Default, Serialize, Deserialize)]
struct Recent {
    table: Table,
    days: Days,
    schedule: Schedule,
}

impl Content for Recent {
    fn encode(&self) -> io::Result<Vec<u8>> {
        self.table.encode(self)
    }

    fn decode(bytes: &[u8]) -> Option<Recent> {
        Table::decode(bytes, |recent: &mut Recent| &mut recent.table)
    }
}

#[derive(Default)]
struct State {
    recent: Recent,
    journal: Journal,
    has_booted: bool,
    /// The cluster time's offset when [`Recorder::now`] has last followed it.
    clock_offset_ms: i64,
    /// The board has booted, or this process has recorded something. One that fails at each start must not wear the card.
    is_worth_saving: bool,
    is_journal_in_run_directory: bool,
    is_journal_on_card: bool,
    /// The exits since the last regular write. A repeated one is not urgent, so a crash loop leaves the budget to others.
    failures: Vec<(Workload, ExitReason)>,
}

impl State {
    fn add(&mut self, event: Event) {
        let failure = event
            .exit()
            .map(|exit| (exit.workload.clone(), exit.reason));
        let is_repeated = failure
            .as_ref()
            .is_some_and(|failure| self.failures.contains(failure));
        let urgency = match &event.what {
            _ if is_repeated => Urgency::None,
            What::Exit(_) => Urgency::Exit,
            What::Release { .. } | What::Upgrade { .. } => Urgency::News,
            _ => Urgency::None,
        };
        if self.journal.add(event) {
            self.journal_changed(urgency);
            self.is_worth_saving |= failure.is_some();
            if !is_repeated && self.failures.len() < FAILURES_MAX {
                self.failures.extend(failure);
            }
        }
    }

    /// A board without a clock chip boots with a wrong time, so a jump in the first hour corrects what was recorded since the
    /// boot. A later one leaves a gap.
    fn follow_clock(&mut self, now: Timestamp, seconds: i64) {
        if self.has_booted && self.recent.table.shift_own_rows(seconds) {
            self.journal.shift_own_events(seconds);
            self.journal_changed(Urgency::News);
        } else {
            // A problem that lasts begins again at the new time.
            self.journal.stop_observing();
        }
        self.add(Event::new(now, What::ClockStep { seconds }));
    }

    fn journal_changed(&mut self, urgency: Urgency) {
        self.is_journal_in_run_directory = false;
        self.is_journal_on_card = false;
        let schedule = &mut self.recent.schedule;
        schedule.urgency = schedule.urgency.max(urgency);
    }
}

/// A handle; clones share the record.
#[derive(Clone)]
pub struct Recorder(Arc<Shared>);

struct Shared {
    settings: Settings,
    /// Never held during I/O.
    state: Mutex<State>,
    /// Writers of a file must take turns. It counts the cost of the writes to the card.
    written_bytes: Mutex<u64>,
    changed: Notify,
}

impl Recorder {
    /// Adds a sample of the board, of workloads, or of both.
    pub fn add_usage(&self, now: Timestamp, board: Option<&Board>, pods: &[Sample]) {
        let mut state = self.0.state.lock();
        state.is_worth_saving = true;
        if state.recent.table.add(now.as_second(), board, pods) {
            self.0.changed.notify_one();
        }
    }

    pub fn add_event(&self, time: Timestamp, what: What) {
        self.0.state.lock().add(Event::new(time, what));
        self.0.changed.notify_one();
    }

    /// Completes the exits that a pod had before the node knew its namespace's UID.
    pub fn set_namespace_uid(&self, pod_uid: &str, namespace_uid: &str) {
        let mut state = self.0.state.lock();
        if state.journal.set_namespace_uid(pod_uid, namespace_uid) {
            state.journal_changed(Urgency::None);
            self.0.changed.notify_one();
        }
    }

    /// Takes the problems that a check has found, and sets their times.
    pub fn set_problems(&self, now: Timestamp, found: Vec<Problem>, was_checked: WasChecked) {
        let mut state = self.0.state.lock();
        if found.is_empty() && !state.journal.has_lasting_problems() {
            return;
        }

        let now = timestamp(now.as_second());
        if state.journal.set_problems(now, found, was_checked) {
            state.journal_changed(Urgency::News);
            self.0.changed.notify_one();
        } else {
            state.journal_changed(Urgency::None);
        }
    }

    /// Another server checks the cluster from now on.
    pub fn stop_observing(&self) {
        self.set_problems(Timestamp::default(), Vec::new(), &|_| false);
    }

    /// The cluster time, for what is added next. If that has jumped, the record follows it first.
    pub fn now(&self) -> Timestamp {
        let mut state = self.0.state.lock();
        let (offset_ms, now) = (clock::offset_ms(), clock::now());
        let seconds = (offset_ms - state.clock_offset_ms + 500).div_euclid(1000);
        if seconds.abs() >= CLOCK_STEP_SECONDS_MIN {
            state.clock_offset_ms = offset_ms;
            state.follow_clock(now, seconds);
        }
        now
    }

    /// Resolves when [`Recorder::save`] has something to do. Only one task may wait here.
    pub async fn changed(&self) {
        self.0.changed.notified().await;
    }

    /// Each workload's newest kill for memory within the last day, without its last lines.
    pub fn recent_kills(&self, now: Timestamp) -> Vec<Event> {
        let state = self.0.state.lock();
        let mut kills: Vec<Event> = state.journal.recent_kills(now).cloned().collect();
        kills.iter_mut().for_each(Event::remove_last_lines);
        kills
    }

    /// Blocks, if the query reaches back further than a day.
    pub fn read(&self, query: NodeQuery) -> Report {
        let node = &self.0.settings.node;
        let mut report = ReportBuilder::new(query.clone());
        if query.selection.node.iter().all(|wanted| wanted == node) {
            let days = {
                let state = self.0.state.lock();
                state.recent.table.read(node, &mut report);
                state.recent.days.list.clone()
            };
            for day in days {
                if query.overlaps(day.span.0, day.span.1) {
                    self.read_day(day, &mut report);
                }
            }
        }

        let has_workloads = report.has_workloads();
        let until = query.until.saturating_add(CLOCK_SLACK_SECONDS);
        for event in self.0.state.lock().journal.events() {
            let end = event.problem().map_or(event.time, |problem| problem.until);
            if end.as_second() >= query.events_since
                && event.time.as_second() <= until
                && query.selection.has_event(event, node, has_workloads)
                && (event.object().is_none() || query.has_namespace_uid(event.namespace_uid()))
            {
                report.add_event(node, event.clone());
            }
        }
        report.finish()
    }

    fn read_day(&self, day: Day, report: &mut ReportBuilder) {
        let Settings { node, card_dir, .. } = &self.0.settings;
        let name = day.file_name();
        match file::read::<DayFile>(&card_dir.join(&name)) {
            Ok(file) if file.day == day => file.table.read(node, report),
            // A newer day has replaced it.
            Ok(_) => {}
            Err(ReadError::Io(error)) => {
                saving::report_damage(&name);
                report.add_missing(node, format!("cannot read its file {name}: {error}"));
            }
            Err(ReadError::Missing | ReadError::Damaged) => {
                saving::report_damage(&name);
                (self.0.state.lock().recent.days.list).retain(|listed| *listed != day);
                self.add_event(timestamp(report.query().until), What::Damage { file: name });
            }
        }
    }
}

/// Reads `bytes` as the content of each kind of file, and uses what it gets. For the fuzzer, which cannot make checksums.
pub fn exercise_decoders(bytes: &[u8], query: &NodeQuery) -> Report {
    let mut report = ReportBuilder::new(query.clone());
    let tables = [
        Recent::decode(bytes).map(|recent| recent.table),
        DayFile::decode(bytes).map(|file| file.table),
    ];
    for mut table in tables.into_iter().flatten() {
        table.add(query.until, Some(&Board::default()), &[]);
        table.read("node", &mut report);
    }
    for event in Journal::decode(bytes).iter().flat_map(Journal::events) {
        report.add_event("node", event.clone());
    }
    report.finish()
}
