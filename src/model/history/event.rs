//! The entries of the timeline.

use crate::Workload;
use crate::usage::Kib;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// A problem that is seen again within this time continues the earlier one. The leader's checks are at most ten minutes apart.
const RECURRENCE_SECONDS: i64 = 15 * 60;
const LINES_MAX: usize = 10;
const LINE_CHARS_MAX: usize = 200;
/// For all last lines of an exit. Fifty exits then fit the budget for writes.
const LINES_BYTES_MAX: usize = 1024;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub time: Timestamp,
    /// The node that has recorded it. Only reports have it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub node: String,
    /// A sentence for people. Only reports have it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub summary: String,
    #[serde(flatten)]
    pub what: What,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    tag = "type",
    rename_all = "camelCase",
    rename_all_fields = "camelCase"
)]
pub enum What {
    Exit(Box<Exit>),
    Problem(Box<Problem>),
    /// The node's process has started. Between `last_record` and this event, the record has a gap.
    Start {
        after: Ending,
        last_record: Option<Timestamp>,
    },
    /// The node runs another version, also after a rollback.
    Upgrade {
        from: String,
        to: String,
    },
    /// The cluster time has jumped.
    ClockStep {
        seconds: i64,
    },
    /// A file of the record could not be read.
    Damage {
        file: String,
    },
    Release {
        number: u64,
        stage: ReleaseStage,
    },
    /// Of a later version.
    #[serde(other)]
    Unknown,
}

/// How the node's previous process has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Ending {
    /// The board has booted, and the process had not stopped. A reset or a hung kernel looks the same.
    PowerCut,
    Shutdown,
    /// On the same boot, without a stop.
    Crash,
    Stop,
    /// There is no earlier record.
    #[serde(other)]
    Nothing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ReleaseStage {
    Trial,
    Kept,
    Undone,
    Refused,
    #[serde(other)]
    Other,
}

/// A container has failed, or was killed or stopped for a fault.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Exit {
    pub workload: Workload,
    /// See [`Event::namespace_uid`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    pub pod: String,
    pub container: String,
    /// Tells runs apart, also those of pods with the same name. It begins with the pod's UID and a slash.
    pub run: String,
    pub reason: ExitReason,
    pub exit_code: i32,
    /// Of this run.
    #[serde(rename = "memoryPeakBytes")]
    pub memory_peak: Kib,
    #[serde(rename = "memoryLimitBytes")]
    pub memory_limit: Kib,
    /// Only for those who may read the pod's log.
    pub last_lines: Vec<String>,
    /// Why it has no last lines, although the container may have printed some. It quotes nothing of the pod.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitReason {
    #[serde(rename = "OOMKilled")]
    OutOfMemory,
    Error,
    /// A liveness or startup probe has failed.
    Unhealthy,
    Evicted,
    StartError,
    #[serde(other)]
    Unknown,
}

/// The end of a log, within the limits. A program's output must not move a terminal's cursor.
pub fn last_lines(log: &str) -> Vec<String> {
    let mut room = LINES_BYTES_MAX;
    let mut lines: Vec<String> = (log.trim_end().lines().rev().take(LINES_MAX))
        .map(|line| plain(line, LINE_CHARS_MAX))
        .take_while(|line| {
            let fits = line.len() <= room;
            room = room.saturating_sub(line.len());
            fits
        })
        .collect();
    lines.reverse();
    lines
}

pub(crate) fn plain(text: &str, chars_max: usize) -> String {
    coracle_object::excerpt::excerpt(text, chars_max).replace(char::is_control, " ")
}

/// A problem of `coracle status`. The event's time is when it was first seen.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    pub code: String,
    /// Of any kind.
    pub object: Option<Workload>,
    /// See [`Event::namespace_uid`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace_uid: Option<String>,
    pub subject: String,
    pub title: String,
    /// At some time somebody had to act.
    pub is_urgent: bool,
    /// When it was found gone, or else last seen.
    pub until: Timestamp,
    pub state: ProblemState,
    /// How often it has come back soon after its end.
    pub recurrences: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum ProblemState {
    Lasting,
    Ended,
    /// Its end was not seen: the server stopped, lost the lead, or could not check everything.
    #[serde(other)]
    Unobserved,
}

impl Problem {
    pub(crate) fn key(&self) -> (&str, Option<&Workload>, Option<&str>, &str) {
        let namespace_uid = self.namespace_uid.as_deref();
        (
            &self.code,
            self.object.as_ref(),
            namespace_uid,
            &self.subject,
        )
    }

    /// Takes in `later`, which began at `began`, if that is the same problem going on. Returns whether it has.
    pub(crate) fn absorb(&mut self, began: Timestamp, later: &Problem) -> bool {
        let is_soon = began.as_second() - self.until.as_second() <= RECURRENCE_SECONDS;
        if self.key() != later.key() || !is_soon {
            return false;
        }

        let has_come_back = self.state == ProblemState::Ended && began >= self.until;
        let added = later.recurrences.saturating_add(has_come_back.into());
        self.recurrences = self.recurrences.saturating_add(added);
        self.is_urgent |= later.is_urgent;
        if later.until >= self.until {
            (self.until, self.state) = (later.until, later.state);
        }
        true
    }
}

impl Event {
    pub fn new(time: Timestamp, what: What) -> Event {
        Event {
            time: crate::timestamp(time.as_second()),
            node: String::new(),
            summary: String::new(),
            what,
        }
    }

    pub fn exit(&self) -> Option<&Exit> {
        match &self.what {
            What::Exit(exit) => Some(exit),
            _ => None,
        }
    }

    /// The exit, if it was a kill for memory.
    pub fn kill(&self) -> Option<&Exit> {
        self.exit()
            .filter(|exit| exit.reason == ExitReason::OutOfMemory)
    }

    pub fn problem(&self) -> Option<&Problem> {
        match &self.what {
            What::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    pub(crate) fn problem_mut(&mut self) -> Option<&mut Problem> {
        match &mut self.what {
            What::Problem(problem) => Some(problem),
            _ => None,
        }
    }

    /// The workload or other object that it is about. `None`: it is about a node or the whole cluster.
    pub fn object(&self) -> Option<&Workload> {
        match &self.what {
            What::Exit(exit) => Some(&exit.workload),
            What::Problem(problem) => problem.object.as_ref(),
            _ => None,
        }
    }

    /// The UID of its object's namespace, because an earlier namespace of the same name may have been somebody else's.
    /// `None`: it is unknown, or there is no such namespace.
    pub fn namespace_uid(&self) -> Option<&str> {
        match &self.what {
            What::Exit(exit) => exit.namespace_uid.as_deref(),
            What::Problem(problem) => problem.namespace_uid.as_deref(),
            _ => None,
        }
    }

    pub fn remove_last_lines(&mut self) {
        if let What::Exit(exit) = &mut self.what {
            exit.last_lines.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_lines_are_few_short_and_plain() {
        let many: String = (0..50).map(|number| format!("line {number}\n")).collect();
        assert_eq!(last_lines(&many).len(), LINES_MAX);
        assert_eq!(last_lines("a\r\n\x1b[2Jb\n\n"), ["a", " [2Jb"]);

        let long = format!("{}\nthe end", format!("{}\n", "ü".repeat(5000)).repeat(9));
        let kept = last_lines(&long);
        assert_eq!(kept.last().unwrap(), "the end");
        assert!((500..=LINES_BYTES_MAX).contains(&kept.concat().len()));
    }

    #[test]
    fn an_event_of_a_later_version_is_no_error() {
        let json = r#"{"time": "2027-01-09T12:00:00Z", "type": "eclipse", "moon": 1}"#;
        let event: Event = serde_json::from_str(json).unwrap();
        assert_eq!(event.what, What::Unknown);
    }
}
