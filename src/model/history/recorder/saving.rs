//! Loads the record, and writes it to the run directory and the card. All of this blocks.

use super::days::Days;
use super::file::{self, Content, Packed, ReadError};
use super::journal::Journal;
use super::schedule::{self, Urgency};
use super::{EVENTS_FILE, Recent, Recorder, Settings, Shared, State, USAGE_FILE};
use crate::event::{Ending, Event, What};
use crate::timestamp;
use coracle_node_health::HostCode;
use coracle_node_health::host_problems::{self, HostProblem};
use jiff::Timestamp;
use parking_lot::Mutex;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const DAMAGE_SHOWN: Duration = Duration::from_hours(24);
const REMEDY: &str = "check its disk with `sudo coracle doctor --verify`; only history is lost";

fn problem(predicate: String) -> HostProblem {
    HostProblem {
        predicate,
        remedy: REMEDY.to_owned(),
        is_urgent: false,
    }
}

pub(super) fn report_damage(file: &str) {
    let problem = problem(format!("cannot read the file {file} of its history"));
    host_problems::set_for_a_while(HostCode::HistoryIncomplete, "damage", problem, DAMAGE_SHOWN);
}

fn report_saving(subject: &str, directory: &Path, saved: &io::Result<()>) {
    let failure = saved.as_ref().err().map(|error| {
        let directory = directory.display();
        problem(format!("cannot save its history in {directory}: {error}"))
    });
    host_problems::set_for(HostCode::HistoryIncomplete, subject, failure);
}

/// The newest whole copy. If it has passed over one that is not whole, the name goes into `damaged`.
fn load<T: Content>(settings: &Settings, name: &str, damaged: &mut Vec<String>) -> Option<T> {
    let mut note = |error: &ReadError| {
        damaged.extend((!matches!(error, ReadError::Missing)).then(|| name.to_owned()));
    };
    if let Ok(content) = file::read(&settings.run_dir.join(name)).inspect_err(&mut note) {
        return Some(content);
    }

    // A damaged copy may have been the newer one.
    let copies = file::copies(&settings.card_dir, name);
    let contents = copies.map(|(_, copy)| copy?.decode());
    let [first, second] = contents.map(|content| content.inspect_err(&mut note).ok());
    first.or(second)
}

/// It does not create the parent, which would be on the wrong disk if the data directory's has gone.
fn create_directory(directory: &Path) -> io::Result<()> {
    match std::fs::create_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        created => created,
    }
}

impl Recorder {
    /// Continues the record of the last process, and notes how that has ended.
    pub fn open(settings: Settings, now: Timestamp) -> Recorder {
        let mut damaged = Vec::new();
        let mut journal: Journal = load(&settings, EVENTS_FILE, &mut damaged).unwrap_or_default();
        let mut recent = load(&settings, USAGE_FILE, &mut damaged).unwrap_or_else(|| Recent {
            days: Days::scan(&settings.card_dir, &mut damaged),
            ..Recent::default()
        });

        let has_booted = journal.boot_id != settings.boot_id || !settings.run_dir.exists();
        let after = journal.ending(has_booted);
        let last_record = recent.table.last_start().map(timestamp);
        let last_record = last_record.max(journal.events().next_back().map(|event| event.time));
        let from = std::mem::replace(&mut journal.version, settings.version.clone());
        journal.boot_id.clone_from(&settings.boot_id);
        journal.is_stopped = false;
        journal.stop_observing();

        if matches!(after, Ending::PowerCut | Ending::Nothing) {
            recent.schedule.expect_power_cuts();
        }

        let mut state = State {
            recent,
            journal,
            has_booted,
            clock_offset_ms: coracle_object::clock::offset_ms(),
            is_worth_saving: has_booted,
            ..State::default()
        };
        state.add(Event::new(now, What::Start { after, last_record }));
        if after != Ending::Nothing && from != settings.version {
            let to = settings.version.clone();
            state.add(Event::new(now, What::Upgrade { from, to }));
        }
        damaged.dedup();
        for file in damaged {
            report_damage(&file);
            state.add(Event::new(now, What::Damage { file }));
        }
        // After a crash, the card still says that the node runs.
        state.journal_changed(match after {
            Ending::Crash => Urgency::None,
            _ => Urgency::Start,
        });

        Recorder(Arc::new(Shared {
            settings,
            state: Mutex::new(state),
            written_bytes: Mutex::new(0),
            changed: Notify::new(),
        }))
    }

    /// Writes what is due. It is told the running time since the last call.
    pub fn save(&self, elapsed_seconds: u64) {
        let mut written_bytes = self.0.written_bytes.lock();
        self.0.state.lock().recent.schedule.advance(elapsed_seconds);
        // Before the card, which may stall, and after it for the schedule.
        self.save_in_run_directory(self.0.settings.is_run_dir_in_memory);
        if self.save_on_card(false, &mut written_bytes) {
            self.save_in_run_directory(true);
        }
    }

    /// Writes everything, and that this process has stopped in order.
    pub fn close(&self) {
        let mut written_bytes = self.0.written_bytes.lock();
        {
            let mut state = self.0.state.lock();
            state.journal.stop_observing();
            state.journal.is_stopped = true;
            state.journal_changed(Urgency::None);
        }
        self.save_in_run_directory(true);
        self.save_on_card(true, &mut written_bytes);
    }

    /// What this process has cost the card, with an estimate for the file system.
    pub fn written_bytes(&self) -> u64 {
        *self.0.written_bytes.lock()
    }

    fn save_in_run_directory(&self, has_usage: bool) {
        let directory = &self.0.settings.run_dir;
        let write = || {
            create_directory(directory)?;
            if let Some(packed) =
                self.unsaved_journal(|state| &mut state.is_journal_in_run_directory)?
            {
                coracle_host::replace_private(&directory.join(EVENTS_FILE), &packed.into_file(0))?;
            }
            if !has_usage {
                return Ok(());
            }
            let packed = Packed::of(&self.0.state.lock().recent)?;
            coracle_host::replace(&directory.join(USAGE_FILE), &packed.into_file(0))
        };

        let saved = write();
        self.0.state.lock().is_journal_in_run_directory &= saved.is_ok();
        report_saving("run", directory, &saved);
    }

    /// The journal's file, if it has changed since `is_saved` was set. Sets that.
    fn unsaved_journal(&self, is_saved: fn(&mut State) -> &mut bool) -> io::Result<Option<Packed>> {
        let mut state = self.0.state.lock();
        let was_saved = std::mem::replace(is_saved(&mut state), true);
        (!was_saved).then(|| Packed::of(&state.journal)).transpose()
    }

    /// Returns whether it has tried to write.
    fn save_on_card(&self, is_last: bool, written_bytes: &mut u64) -> bool {
        let directory = &self.0.settings.card_dir;
        let is_regular = {
            let state = self.0.state.lock();
            let schedule = &state.recent.schedule;
            if !state.is_worth_saving || !(is_last || schedule.may_write()) {
                return false;
            }
            is_last || schedule.is_regular_due()
        };

        let mut has_tried = false;
        let mut write = |name: &str, packed: Packed| {
            has_tried = true;
            *written_bytes += schedule::cost(packed.size());
            create_directory(directory)?;
            if [EVENTS_FILE, USAGE_FILE].contains(&name) {
                file::overwrite_older_copy(directory, name, packed)
            } else {
                coracle_host::replace_private(&directory.join(name), &packed.into_file(0))
            }
        };
        let saved = if is_regular {
            self.write_all(is_last, &mut write)
        } else {
            self.write_urgent_events(&mut write)
        };

        if saved.is_err() {
            let mut state = self.0.state.lock();
            state.is_journal_on_card = false;
            state.recent.schedule.note_failure();
        }
        if has_tried {
            report_saving("card", directory, &saved);
        }
        has_tried
    }

    fn write_urgent_events(&self, write: Writer) -> io::Result<()> {
        let mut state = self.0.state.lock();
        if state.recent.schedule.urgency == Urgency::None {
            return Ok(());
        }
        let packed = Packed::of(&state.journal)?;
        if !state.recent.schedule.admit_urgent(packed.size()) {
            return Ok(());
        }

        state.recent.schedule.urgency = Urgency::None;
        state.is_journal_on_card = true;
        drop(state);
        write(EVENTS_FILE, packed)
    }

    fn write_all(&self, keeps_minutes: bool, write: Writer) -> io::Result<()> {
        self.write_full_day(write)?;
        {
            let mut state = self.0.state.lock();
            state.recent.schedule.urgency = Urgency::None;
            state.recent.schedule.note_regular();
            state.failures.clear();
        }
        if let Some(packed) = self.unsaved_journal(|state| &mut state.is_journal_on_card)? {
            write(EVENTS_FILE, packed)?;
        }

        let state = self.0.state.lock();
        let recent = &state.recent;
        let packed = if keeps_minutes {
            Packed::of(recent)?
        } else {
            let fields = (
                recent.table.without_minutes(),
                &recent.days,
                &recent.schedule,
            );
            Packed::of_bytes(&recent.table.encode(&fields)?)
        };
        drop(state);
        write(USAGE_FILE, packed)
    }

    /// Until the next `usage` is on the card, the old one has these hours and does not list the file. So none counts twice.
    fn write_full_day(&self, write: Writer) -> io::Result<()> {
        let day_file = {
            let recent = &self.0.state.lock().recent;
            (recent.table.full_day()).map(|table| recent.days.next_file(table))
        };
        let Some(day_file) = day_file else {
            return Ok(());
        };
        write(&day_file.day.file_name(), Packed::of(&day_file)?)?;

        let mut state = self.0.state.lock();
        state.recent.table.remove_full_day();
        state.recent.days.push(day_file.day);
        if let Some(horizon) = state.recent.days.horizon() {
            let in_memory = state.recent.table.span().map_or(horizon, |span| span.0);
            state.journal.remove_before(horizon.min(in_memory));
            state.journal_changed(Urgency::None);
        }
        Ok(())
    }
}

/// Writes a file to the card.
type Writer<'a> = &'a mut dyn FnMut(&str, Packed) -> io::Result<()>;
