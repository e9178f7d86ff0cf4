//! A report as text: a table for many nodes or workloads, larger charts for one, and the timeline last. Pure.

use super::chart::{GAP, bars};
use coracle_diagnosis::history::quoted_lines;
use coracle_history::Workload;
use coracle_history::event::{Event, What};
use coracle_history::query::Selection;
use coracle_history::report::{Report, Series, Withheld};
use coracle_history::usage::{Board, Kib, Usage};
use coracle_kubectl::print::table::render as render_table;
use coracle_object::time::human_duration;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::num::NonZeroU32;

/// Of a chart on a line of its own, and of one in a table.
const WIDE_COLUMNS: i64 = 72;
const NARROW_COLUMNS: i64 = 24;
/// `-o json` has the others.
const WORKLOADS_MAX: usize = 10;
const EVENTS_MAX: usize = 200;
/// Of each exit, unless the page is about one workload.
const LINES_MAX: usize = 2;
/// A restart within this time is not worth the mention of its gap.
const GAP_SECONDS_MIN: i64 = 180;
const EXIT_MARK: char = '!';

pub fn columns(selection: &Selection) -> i64 {
    if selection.node.is_some() || selection.workload.is_some() {
        WIDE_COLUMNS
    } else {
        NARROW_COLUMNS
    }
}

pub fn render(report: &Report, selection: &Selection, zone: &TimeZone) -> String {
    let page = Page { report, zone };
    let mut out = format!(
        "From {} to {} {}. A bar is {}, and {GAP} is a gap in the record.\n",
        page.time(report.since),
        page.time(report.until),
        report.until.to_zoned(zone.clone()).strftime("%Z"),
        human_duration(report.step_seconds),
    );

    let parts = match (&selection.node, &selection.workload) {
        (Some(_), _) => [page.nodes_in_full(), page.largest_workloads()],
        (_, Some(_)) => [page.workloads_in_full(), String::new()],
        _ if selection.namespace.is_some() => [page.workload_table(), String::new()],
        _ => [page.node_table(), page.largest_workloads()],
    };
    let lines_max = selection
        .workload
        .as_ref()
        .map_or(LINES_MAX, |_| usize::MAX);
    for part in parts
        .into_iter()
        .chain([page.timeline(lines_max), page.notes()])
    {
        if !part.is_empty() {
            out = out + "\n" + &part;
        }
    }
    // Names and sentences come from nodes, or from a site.
    out.replace(|it: char| it.is_control() && it != '\n', " ")
}

fn millicores(microcores: u32) -> String {
    format!("{}m", microcores.div_ceil(1000))
}

fn known(size: Kib) -> Option<u32> {
    (size != Kib::NONE).then_some(size.0)
}

fn table<const N: usize>(head: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let rows = std::iter::once(head.map(str::to_owned)).chain(rows);
    let rows: Vec<Vec<String>> = rows.map(Vec::from).collect();
    match rows.len() {
        1 => String::new(),
        _ => render_table(&rows, &mut Vec::new()),
    }
}

struct Page<'a> {
    report: &'a Report,
    zone: &'a TimeZone,
}

impl Page<'_> {
    fn time(&self, time: Timestamp) -> String {
        (time.to_zoned(self.zone.clone()).strftime("%a %d %b %H:%M")).to_string()
    }

    fn chart<T>(
        &self,
        series: &Series<T>,
        limit: Option<u32>,
        value: impl Fn(&T) -> Option<u32>,
    ) -> String {
        let slots = self.report.slots(series).into_iter();
        bars(
            &slots.map(|slot| slot.and_then(&value)).collect::<Vec<_>>(),
            limit,
        )
    }

    /// The peaks of memory against its limit, and the means of CPU against their highest.
    fn usage_charts<T>(&self, series: &Series<T>, usage: fn(&T) -> &Usage) -> [String; 2] {
        let limit = known(usage(&series.total).memory_limit);
        [
            self.chart(series, limit, |value| known(usage(value).memory_peak)),
            self.chart(series, None, |value| Some(usage(value).cpu_mean)),
        ]
    }

    fn usage_row<T>(
        &self,
        name: String,
        series: &Series<T>,
        usage: fn(&T) -> &Usage,
    ) -> [String; 6] {
        let total = usage(&series.total);
        let [memory, cpu] = self.usage_charts(series, usage);
        let limit = present(series, usage).memory_limit;
        [
            name,
            memory,
            total.memory_peak.to_string(),
            limit.to_string(),
            cpu,
            millicores(total.cpu_mean),
        ]
    }

    fn node_table(&self) -> String {
        let nodes = self.report.nodes.iter();
        let rows =
            nodes.map(|node| self.usage_row(node.name.clone(), &node.series, |board| &board.usage));
        table(["NODE", "MEMORY", "PEAK", "OF", "CPU", "MEAN"], rows)
    }

    fn workload_table(&self) -> String {
        let workloads = self.report.workloads.iter();
        let rows =
            workloads.map(|it| self.usage_row(it.workload.to_string(), &it.series, |usage| usage));
        table(
            [
                "WORKLOAD",
                "MEMORY OF A POD",
                "PEAK",
                "LIMIT",
                "CPU OF A POD",
                "MEAN",
            ],
            rows,
        )
    }

    fn largest_workloads(&self) -> String {
        let workloads = self.report.workloads.iter().take(WORKLOADS_MAX);
        let rows = workloads.map(|it| {
            let total = it.series.total;
            [
                it.workload.namespace.clone(),
                it.workload.to_string(),
                total.memory_mean.to_string(),
                total.memory_peak.to_string(),
                total.memory_limit.to_string(),
                millicores(total.cpu_mean),
                total.disk.to_string(),
                total.restarts.to_string(),
            ]
        });
        let head = [
            "NAMESPACE",
            "LARGEST WORKLOADS",
            "MEMORY",
            "PEAK",
            "LIMIT",
            "CPU",
            "CLAIMS",
            "RESTARTS",
        ];
        table(head, rows)
    }

    /// `workload`: whose exits are marked. `None`: all.
    fn usage_in_full<T>(
        &self,
        series: &Series<T>,
        usage: fn(&T) -> &Usage,
        workload: Option<&Workload>,
    ) -> String {
        let (total, present) = (usage(&series.total), present(series, usage));
        let [memory, cpu] = self.usage_charts(series, usage);
        let of_memory =
            known(present.memory_limit).map_or_default(|_| format!(" of {}", present.memory_limit));
        let of_cpu = (present.cpu_limit.map(NonZeroU32::get))
            .map_or_default(|limit| format!(" of {}", millicores(limit)));

        let mut out = format!(
            "Memory: mean {}, peak {}{of_memory}\n   {memory}\n{}CPU: mean {}, peak {}{of_cpu}\n   {cpu}\n",
            total.memory_mean,
            total.memory_peak,
            self.exit_marks(workload),
            millicores(total.cpu_mean),
            millicores(total.cpu_peak.max(total.cpu_mean)),
        );
        if total.disk != Kib::NONE {
            let chart = self.chart(series, None, |value| known(usage(value).disk));
            let _ = writeln!(out, "Disk: at most {}\n   {chart}", total.disk);
        }
        out
    }

    /// A line that has a mark below each slot with an exit. Empty without any.
    fn exit_marks(&self, workload: Option<&Workload>) -> String {
        let Report {
            since,
            step_seconds,
            events,
            ..
        } = self.report;
        let mut marks = vec![' '; self.report.slots(&Series::<Usage>::default()).len()];
        for event in events.iter().filter(|event| event.exit().is_some()) {
            let slot = (event.time.as_second() - since.as_second()) / step_seconds.max(&1);
            if let Some(mark) = usize::try_from(slot)
                .ok()
                .and_then(|slot| marks.get_mut(slot))
                && workload.is_none_or(|workload| event.object() == Some(workload))
            {
                *mark = EXIT_MARK;
            }
        }

        match String::from_iter(marks).trim_end() {
            "" => String::new(),
            marks => format!("   {marks} exits\n"),
        }
    }

    fn workloads_in_full(&self) -> String {
        let parts = self.report.workloads.iter().map(|it| {
            let nodes = Vec::from_iter(it.nodes.iter().map(String::as_str)).join(", ");
            let charts = self.usage_in_full(&it.series, |usage| usage, Some(&it.workload));
            format!(
                "A pod of {}, on {nodes}\n{charts}Restarts: {}\n",
                it.workload, it.series.total.restarts
            )
        });
        parts.collect::<Vec<_>>().join("\n")
    }

    fn nodes_in_full(&self) -> String {
        let mut out = String::new();
        for node in &self.report.nodes {
            let (series, total) = (&node.series, node.series.total.state);
            out.push_str(&self.usage_in_full(series, |board| &board.usage, None));

            let celsius = |board: &Board| board.state.temperature_peak_celsius.map(u32::from);
            if let Some(peak) = total.temperature_peak_celsius {
                let _ = writeln!(
                    out,
                    "Heat: peak {peak} °C\n   {}",
                    self.chart(series, Some(100), celsius)
                );
            }
            if total.low_voltage {
                let chart = self.chart(series, None, |board| Some(board.state.low_voltage.into()));
                let _ = writeln!(out, "Low voltage\n   {chart}");
            }
            if total.throttled {
                let chart = self.chart(series, None, |board| Some(board.state.throttled.into()));
                let _ = writeln!(out, "Throttled\n   {chart}");
            }
        }
        out
    }

    fn timeline(&self, lines_max: usize) -> String {
        let events = &self.report.events;
        let hidden = events.len().saturating_sub(EVENTS_MAX);
        let mut out = match hidden {
            _ if events.is_empty() && self.report.missing.is_empty() => {
                "No event was recorded.\n".to_owned()
            }
            0 => String::new(),
            count => format!("`-o json` has {count} earlier events.\n"),
        };
        let mut previous_lines = BTreeMap::new();
        for event in events.iter().skip(hidden) {
            let _ = writeln!(
                out,
                "{}  {}{}",
                self.time(event.time),
                event.summary,
                self.gap_before(event)
            );
            // A crash loop prints the same each time.
            if let Some(exit) = event.exit()
                && previous_lines.insert(&exit.workload, &exit.last_lines) != Some(&exit.last_lines)
            {
                out.push_str(&quoted_lines(exit, lines_max));
            }
        }
        out
    }

    fn gap_before(&self, event: &Event) -> String {
        match event.what {
            What::Start {
                last_record: Some(last),
                ..
            } if event.time.as_second() - last.as_second() >= GAP_SECONDS_MIN => {
                format!(" Its last record before that is of {}.", self.time(last))
            }
            _ => String::new(),
        }
    }

    fn notes(&self) -> String {
        let missing = (self.report.missing.iter()).map(|it| {
            format!(
                "The history of node {} is missing: {}\n",
                it.node, it.reason
            )
        });
        let withheld = self.report.withheld.iter().map(|part| match part {
            Withheld::LastLines => "last lines",
            Withheld::Nodes => "nodes",
            Withheld::Namespaces => "workloads",
            Withheld::Problems => "the texts of problems",
            Withheld::Other => "other parts",
        });

        let withheld = withheld.collect::<Vec<_>>().join(", ");
        let withheld =
            (!withheld.is_empty()).then(|| format!("Left out for lack of rights: {withheld}.\n"));
        missing.chain(withheld).collect()
    }
}

/// The newest usage, which has the present limits.
fn present<T>(series: &Series<T>, usage: fn(&T) -> &Usage) -> Usage {
    *usage(
        series
            .points
            .last()
            .map_or(&series.total, |point| &point.value),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_workloads_page_has_gaps_marks_and_last_lines() {
        let point = |time: &str, peak: u64| {
            json!({
                "time": format!("2027-01-09T{time}:00Z"), "milliseconds": 1, "restarts": 1, "diskBytes": null,
                "memoryMeanBytes": 16 << 20, "memoryPeakBytes": peak << 20, "memoryLimitBytes": 64 << 20,
                "cpuMeanMicrocores": peak * 1000, "cpuPeakMicrocores": 90_000,
            })
        };
        let workload = json!({"kind": "Deployment", "namespace": "shop", "name": "web"});
        let report: Report = serde_json::from_value(json!({
            "since": "2027-01-09T00:00:00Z", "until": "2027-01-09T04:10:00Z", "stepSeconds": 3600,
            "workloads": [{
                "kind": "Deployment", "namespace": "shop", "name": "web", "nodes": ["pi"], "total": point("00:00", 64),
                "points": [point("00:00", 16), point("01:00", 64), point("04:00", 32)],
            }],
            "events": [
                {"time": "2027-01-09T01:12:00Z", "summary": "It ran \u{1b}out.", "type": "exit", "workload": workload, "pod": "p",
                 "container": "c", "run": "r", "reason": "OOMKilled", "exitCode": 137, "memoryPeakBytes": null, "memoryLimitBytes": null,
                 "lastLines": ["one", "two", "three"]},
                {"time": "2027-01-09T04:02:00Z", "summary": "It booted.", "type": "start", "after": "powerCut", "lastRecord": "2027-01-09T01:30:00Z"},
            ],
            "missing": [{"node": "attic", "reason": "it is off"}],
        }))
        .unwrap();

        let selection = Selection::of(&report.workloads[0].workload);
        let expected = "\
From Sat 09 Jan 01:00 to Sat 09 Jan 05:10 CET. A bar is 60m, and · is a gap in the record.

A pod of deployment/web, on pi
Memory: mean 16 MiB, peak 64 MiB of 64 MiB
   ▂█··▄
    ! exits
CPU: mean 64m, peak 90m
   ▂█··▄
Restarts: 1

Sat 09 Jan 02:12  It ran  out.
   | one
   | two
   | three
Sat 09 Jan 05:02  It booted. Its last record before that is of Sat 09 Jan 02:30.

The history of node attic is missing: it is off
";
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        assert_eq!(render(&report, &selection, &zone), expected);
    }
}
