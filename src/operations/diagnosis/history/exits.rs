//! What `status` and `why` say about the exits in the history.

use super::ask;
use crate::cause::{Cause, PodFault, shell_word};
use crate::problem::{Code, Problem};
use coracle_client::{Client, ClientError};
use coracle_history::Workload;
use coracle_history::event::{Event, Exit};
use coracle_history::query::{DAY, PERIOD_MAX, POINTS_MAX, Query, Selection};
use coracle_history::report::Report;
use coracle_history::usage::Kib;
use coracle_object::time::human_duration;
use jiff::Timestamp;
use std::fmt::Write;

const EXITS_MAX: usize = 5;

/// A container was killed for memory.
#[derive(Debug, Clone)]
pub struct Kill {
    pub time: Timestamp,
    pub exit: Exit,
}

impl Kill {
    /// What the peak says about the memory that it needs. `present_limit` is that of the workload's newest pod.
    pub fn reason(&self, present_limit: Kib) -> String {
        let (peak, limit) = (self.exit.memory_peak, self.exit.memory_limit);
        let has_changed = present_limit != limit;
        let which = if has_changed { "the old" } else { "its" };
        let seen = match (peak, limit) {
            (Kib::NONE, Kib::NONE) => "it had no limit, so its pod or its node ran out".to_owned(),
            (Kib::NONE, _) => format!("its limit was {limit}, and its peak is not known"),
            _ if peak.reaches(limit) => {
                format!("its peak of {peak} is only {which} limit, so it needed more than that")
            }
            (_, Kib::NONE) => {
                format!("its peak was {peak}, and it had no limit, so its pod or its node ran out")
            }
            _ => format!("its peak was {peak} of {limit}, so its pod or its node ran out"),
        };

        match present_limit {
            _ if !has_changed => seen,
            Kib::NONE => format!("{seen}; it has no limit now"),
            _ => format!("{seen}; the limit is {present_limit} now"),
        }
    }

    /// The title has no age, because a hub gets each change of it.
    pub fn cause(&self, present_limit: Kib) -> Cause {
        let Exit {
            workload,
            pod,
            container,
            memory_peak: peak,
            memory_limit: limit,
            ..
        } = &self.exit;
        let advice = if present_limit != *limit {
            "see in its history whether its peaks now stay below the limit".to_owned()
        } else if *peak == Kib::NONE || peak.reaches(*limit) {
            "raise resources.limits.memory, or find out in its history why it grows".to_owned()
        } else {
            format!(
                "request at least {peak} for it, or find out in the history what else took the memory"
            )
        };

        let time = self.time.strftime("%H:%M UTC on %-d %B");
        Cause::new(format!(
            "container {container} of pod {pod} ran out of memory at {time}"
        ))
        .because(self.reason(present_limit))
        .mend(advice)
        .command(history_command(workload))
    }
}

fn history_command(workload: &Workload) -> String {
    let words = [&workload.namespace, &workload.to_string()].map(|word| shell_word(word));
    format!("coracle history {}", words.join(" "))
}

/// Indented. They come from a program, by way of a node or a site, and must not move a terminal's cursor.
pub fn quoted_lines(exit: &Exit, count: usize) -> String {
    let lines = (exit.last_lines.iter()).skip(exit.last_lines.len().saturating_sub(count));
    lines
        .map(|line| format!("   | {}\n", line.replace(char::is_control, " ")))
        .collect()
}

/// For each problem that is about a kill, the end of that container's output, if the user may read its log. The status itself
/// never has that. Other problems get an empty text.
pub async fn last_lines(client: &Client, problems: &[Problem], count: usize) -> Vec<String> {
    let is_kill = |problem: &Problem| {
        problem.code == Code::ContainerOutOfMemory
            || (problem.pod.iter()).any(|pod| pod.cause == PodFault::OutOfMemory)
    };
    let query = Query {
        selection: Selection::default(),
        period: DAY,
        points: 0,
    };
    let answer = if problems.iter().any(is_kill) {
        ask(client, &query).await
    } else {
        Ok(Report::default())
    };

    let lines_of = |problem: &Problem| match &answer {
        _ if !is_kill(problem) => String::new(),
        Ok(report) => {
            let mut kills = report.events.iter().rev().filter_map(Event::kill);
            let kill = kills.find(|exit| problem.concerns(&(&exit.workload).into()));
            kill.map_or_default(|exit| lines_of_kill(exit, count))
        }
        Err(error) if is_refused(error) => String::new(),
        Err(error) => format!("   Its last lines cannot be read: {error}\n"),
    };
    problems.iter().map(lines_of).collect()
}

fn lines_of_kill(exit: &Exit, count: usize) -> String {
    match &exit.log_error {
        Some(error) => format!(
            "   Its last lines are missing: {}.\n",
            error.replace(char::is_control, " ")
        ),
        None if exit.last_lines.is_empty() => String::new(),
        None => format!("   Its last lines:\n{}", quoted_lines(exit, count)),
    }
}

/// The user may not read the history, or the server's version has none.
fn is_refused(error: &ClientError) -> bool {
    matches!(error.code(), Some(403 | 404))
}

/// The abnormal exits of the last month, for `why`.
#[derive(Default)]
pub struct Exits {
    pub has_any: bool,
    /// It also says what could not be read.
    pub paragraph: String,
}

impl Exits {
    /// With `pod`, only those of that pod.
    pub async fn read(client: &Client, selection: Selection, pod: Option<&str>) -> Exits {
        let mut query = Query {
            selection,
            period: PERIOD_MAX,
            points: 0,
        };
        let mut report = match ask(client, &query).await {
            Ok(report) => report,
            Err(error) if is_refused(&error) => return Exits::default(),
            Err(error) => {
                return Exits {
                    has_any: false,
                    paragraph: format!("\nIts history cannot be read: {error}\n"),
                };
            }
        };
        let is_wanted = |exit: &Exit| pod.is_none_or(|pod| exit.pod == pod);
        (report.events).retain(|event| event.exit().is_some_and(is_wanted));

        // Only the time since the kill, in the finest step that the record has for it.
        let mut later = None;
        if let Some(kill) = report.events.iter().rfind(|event| event.kill().is_some()) {
            query.selection = kill.object().map_or_default(Selection::of);
            query.period = (report.until.as_second() - kill.time.as_second()).max(1);
            query.points = POINTS_MAX;
            later = ask(client, &query).await.ok();
        }

        let paragraph = describe(&report, later.as_ref());
        Exits {
            has_any: !report.events.is_empty(),
            paragraph: paragraph.replace(|it: char| it.is_control() && it != '\n', " "),
        }
    }
}

/// `later` has the workload's usage since its newest kill.
fn describe(report: &Report, later: Option<&Report>) -> String {
    let mut out = String::new();
    let newest_kill = report.events.iter().rfind(|event| event.kill().is_some());
    for (rank, event) in report.events.iter().rev().enumerate() {
        let is_newest_kill = newest_kill == Some(event);
        let Some(exit) = event.exit().filter(|_| rank < EXITS_MAX || is_newest_kill) else {
            continue;
        };
        if rank == 0 {
            out.push_str("\nAbnormal exits in its history, the newest first:\n");
        }

        let age = human_duration(report.until.as_second() - event.time.as_second());
        let _ = writeln!(out, "{age} ago, on node {}: {}", event.node, event.summary);
        if rank == 0 || is_newest_kill {
            out.push_str(&quoted_lines(exit, usize::MAX));
        }
        if let Some(later) = later.filter(|_| is_newest_kill) {
            out.push_str(&peak_since(event.time, later));
        }
    }

    if !report.missing.is_empty() {
        let nodes: Vec<&str> = report.missing.iter().map(|it| it.node.as_str()).collect();
        let _ = writeln!(out, "\nThe history of {} cannot be read.", nodes.join(", "));
    }
    out
}

/// The slot of the kill itself has the old limit as its peak, so it is left out.
fn peak_since(time: Timestamp, report: &Report) -> String {
    let points = report
        .workloads
        .iter()
        .flat_map(|usage| &usage.series.points);
    let later = points.filter(|point| point.time > time);
    let Some(highest) = later.max_by_key(|point| point.value.memory_peak) else {
        return String::new();
    };
    match (highest.value.memory_peak, highest.value.memory_limit) {
        (Kib::NONE, _) => String::new(),
        (peak, Kib::NONE) => format!("   Since then, a pod's peak has been {peak}.\n"),
        (peak, limit) => {
            format!("   Since then, a pod's peak has been {peak}, with a limit of {limit}.\n")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn kill(time: &str, [peak, limit]: [u64; 2]) -> Value {
        json!({
            "time": time, "node": "pi", "summary": "It ran out.", "type": "exit", "reason": "OOMKilled", "exitCode": 137,
            "workload": {"kind": "Deployment", "namespace": "shop", "name": "web"}, "pod": "web-1", "container": "app", "run": "r",
            "memoryPeakBytes": peak << 20, "memoryLimitBytes": limit << 20, "lastLines": ["loading", "\u{1b}[2Jall"],
        })
    }

    #[test]
    fn advice_says_when_the_peak_is_only_the_limit() {
        for (then, present, expected) in [
            (
                [64, 64],
                64,
                "its peak of 64 MiB is only its limit, so it needed more than that",
            ),
            (
                [63, 64],
                128,
                "its peak of 63 MiB is only the old limit, so it needed more than that; the limit is 128 MiB now",
            ),
            (
                [700, 0],
                0,
                "its peak was 700 MiB, and it had no limit, so its pod or its node ran out",
            ),
            (
                [300, 900],
                0,
                "its peak was 300 MiB of 900 MiB, so its pod or its node ran out; it has no limit now",
            ),
            (
                [0, 64],
                64,
                "its limit was 64 MiB, and its peak is not known",
            ),
        ] {
            let event: Event = serde_json::from_value(kill("2027-01-09T03:12:00Z", then)).unwrap();
            let (time, exit) = (event.time, event.exit().unwrap().clone());
            let cause = Kill { time, exit }.cause(Kib(present << 10));
            assert_eq!(cause.because, [expected]);
            assert!(cause.problem.ends_with("at 03:12 UTC on 9 January"));
            assert!(!format!("{cause:?}").contains("loading"));
        }
    }

    #[test]
    fn a_kill_has_its_last_lines_and_the_peak_since() {
        let point = |time: &str, peak: u64, limit: u64| {
            json!({
                "time": time, "milliseconds": 1, "memoryMeanBytes": null, "memoryPeakBytes": peak << 20, "memoryLimitBytes": limit << 20,
                "cpuMeanMicrocores": 0, "cpuPeakMicrocores": 0, "diskBytes": null, "restarts": 0,
            })
        };
        let points = [
            point("2027-01-09T03:00:00Z", 64, 64),
            point("2027-01-09T03:15:00Z", 41, 128),
        ];
        let report: Report = serde_json::from_value(json!({
            "until": "2027-01-09T08:12:00Z", "events": [kill("2027-01-09T03:12:00Z", [64, 64])],
            "workloads": [{"kind": "Deployment", "name": "web", "nodes": [], "total": points[0], "points": points}],
            "missing": [{"node": "attic", "reason": ""}],
        }))
        .unwrap();

        let expected = "\nAbnormal exits in its history, the newest first:\n\
            5h ago, on node pi: It ran out.\n   | loading\n   |  [2Jall\n   \
            Since then, a pod's peak has been 41 MiB, with a limit of 128 MiB.\n\n\
            The history of attic cannot be read.\n";
        assert_eq!(describe(&report, Some(&report)), expected);
    }
}
