//! A node's events, within their limits, and how its last process has ended.

use super::WasChecked;
use super::file::Content;
use crate::event::{Ending, Event, Problem, ProblemState, What, plain};
use crate::query::DAY;
use crate::timestamp;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::io;
use std::mem::discriminant;

const EXITS_MAX: usize = 50;
const EXITS_OF_WORKLOAD_MAX: usize = 5;
const PROBLEMS_MAX: usize = 100;
const SPANS_OF_PROBLEM_MAX: usize = 10;
const TITLE_CHARS_MAX: usize = 160;
/// For each other kind, so that a crash loop displaces no power cut. It is a boot or a release a day.
const EVENTS_OF_KIND_MAX: usize = 40;

/// JSON, so that later versions can add to it.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct Journal {
    pub boot_id: String,
    pub version: String,
    /// The process that wrote this has stopped in order.
    pub is_stopped: bool,
    /// In the order in which they were added.
    entries: Vec<Entry>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct Entry {
    event: Event,
    /// This process has added it.
    #[serde(skip)]
    is_own: bool,
}

impl Content for Journal {
    fn encode(&self) -> io::Result<Vec<u8>> {
        Ok(serde_json::to_vec(self)?)
    }

    fn decode(bytes: &[u8]) -> Option<Journal> {
        serde_json::from_slice(bytes).ok()
    }
}

impl Journal {
    pub fn events(&self) -> impl DoubleEndedIterator<Item = &Event> {
        self.entries.iter().map(|entry| &entry.event)
    }

    fn problems_mut(&mut self) -> impl DoubleEndedIterator<Item = &mut Problem> {
        (self.entries.iter_mut()).filter_map(|entry| entry.event.problem_mut())
    }

    pub fn ending(&self, has_booted: bool) -> Ending {
        match (has_booted, self.is_stopped) {
            _ if self.version.is_empty() => Ending::Nothing,
            (true, false) => Ending::PowerCut,
            (true, true) => Ending::Shutdown,
            (false, false) => Ending::Crash,
            (false, true) => Ending::Stop,
        }
    }

    /// Returns false for an exit that it has already: a new process finds the same ended containers.
    pub fn add(&mut self, event: Event) -> bool {
        let run = event.exit().map(|exit| &exit.run);
        if run.is_some() && (self.events()).any(|known| known.exit().map(|exit| &exit.run) == run) {
            return false;
        }

        let same_type = |known: &Event| discriminant(&known.what) == discriminant(&event.what);
        match &event.what {
            What::Exit(exit) => {
                let same_workload =
                    |known: &Event| same_type(known) && known.object() == Some(&exit.workload);
                self.make_room(EXITS_OF_WORKLOAD_MAX, event.time, same_workload);
                self.make_room(EXITS_MAX, event.time, same_type);
            }
            What::Problem(problem) => {
                let same_problem =
                    |known: &Event| known.problem().map(Problem::key) == Some(problem.key());
                self.make_room(SPANS_OF_PROBLEM_MAX, event.time, same_problem);
                self.make_room(PROBLEMS_MAX, event.time, same_type);
            }
            What::Start { after, .. } => self.make_room(
                EVENTS_OF_KIND_MAX,
                event.time,
                |known| matches!(&known.what, What::Start { after: known, .. } if known == after),
            ),
            _ => self.make_room(EVENTS_OF_KIND_MAX, event.time, same_type),
        }
        self.entries.push(Entry {
            event,
            is_own: true,
        });
        true
    }

    /// Completes the exits of a pod. Returns whether it has changed any.
    pub fn set_namespace_uid(&mut self, pod_uid: &str, namespace_uid: &str) -> bool {
        let mut has_changed = false;
        for entry in &mut self.entries {
            if let What::Exit(exit) = &mut entry.event.what
                && exit.namespace_uid.is_none()
                && exit
                    .run
                    .split_once('/')
                    .is_some_and(|(uid, _)| uid == pod_uid)
            {
                exit.namespace_uid = Some(namespace_uid.to_owned());
                has_changed = true;
            }
        }
        has_changed
    }

    /// Removes one event of a full group: the oldest that `coracle status` does not need, or else the oldest.
    fn make_room(&mut self, max: usize, now: Timestamp, is_member: impl Fn(&Event) -> bool) {
        let members: Vec<(usize, &Event)> = (self.events().enumerate())
            .filter(|(_, event)| is_member(event))
            .collect();
        if members.len() < max {
            return;
        }

        let is_needed = |event: &Event| {
            let is_lasting = (event.problem()).is_some_and(|it| it.state == ProblemState::Lasting);
            is_lasting || self.recent_kills(now).any(|kill| std::ptr::eq(kill, event))
        };
        let spare = members.iter().find(|(_, event)| !is_needed(event));
        if let Some(&(at, _)) = spare.or(members.first()) {
            self.entries.remove(at);
        }
    }

    /// Each workload's newest kill for memory within the last day.
    pub fn recent_kills(&self, now: Timestamp) -> impl Iterator<Item = &Event> {
        let mut seen = Vec::new();
        self.events().rev().filter(move |event| {
            let Some(exit) = event.kill() else {
                return false;
            };
            let age = now.as_second() - event.time.as_second();
            let is_newest = age.abs() < DAY && !seen.contains(&&exit.workload);
            if is_newest {
                seen.push(&exit.workload);
            }
            is_newest
        })
    }

    /// Takes the result of a check, and returns whether an urgent problem is new.
    pub fn set_problems(
        &mut self,
        now: Timestamp,
        found: Vec<Problem>,
        was_checked: WasChecked,
    ) -> bool {
        for known in self.problems_mut() {
            if known.state != ProblemState::Lasting {
                continue;
            }
            match found.iter().find(|found| found.key() == known.key()) {
                // However long ago the last check was, this is no new problem.
                Some(_) => known.until = now,
                None if was_checked(known.object.as_ref()) => {
                    (known.state, known.until) = (ProblemState::Ended, now);
                }
                None => known.state = ProblemState::Unobserved,
            }
        }

        let mut has_news = false;
        for mut problem in found {
            problem.until = now;
            let known = (self.problems_mut()).rfind(|known| known.key() == problem.key());
            if !known.is_some_and(|known| known.until <= now && known.absorb(now, &problem)) {
                has_news |= problem.is_urgent;
                problem.title = plain(&problem.title, TITLE_CHARS_MAX);
                self.add(Event::new(now, What::Problem(Box::new(problem))));
            }
        }
        has_news
    }

    pub fn has_lasting_problems(&self) -> bool {
        (self.events().filter_map(Event::problem))
            .any(|problem| problem.state == ProblemState::Lasting)
    }

    pub fn stop_observing(&mut self) {
        self.set_problems(Timestamp::default(), Vec::new(), &|_| false);
    }

    /// Moves the events of this process to another time.
    pub fn shift_own_events(&mut self, seconds: i64) {
        let shift = |time: &mut Timestamp| *time = timestamp(time.as_second() + seconds);
        for entry in self.entries.iter_mut().filter(|entry| entry.is_own) {
            shift(&mut entry.event.time);
            if let Some(problem) = entry.event.problem_mut() {
                shift(&mut problem.until);
            }
        }
    }

    /// Last lines stay no longer than the usage.
    pub fn remove_before(&mut self, start: i64) {
        self.entries.retain(|Entry { event, .. }| {
            let end = event.problem().map_or(event.time, |problem| problem.until);
            end.as_second() >= start
        });
    }
}
