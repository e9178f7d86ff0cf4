//! The answer of a node or of the whole cluster, and how it is added up.

use crate::event::Event;
use crate::query::{NodeQuery, SINGLE_POINTS_MAX};
use crate::usage::{Add, Board, SAMPLE_SECONDS, Usage};
use crate::{Workload, timestamp};
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Beyond this many, the smallest workloads are summed as "others".
const WORKLOADS_MAX: usize = 200;
/// For a query that has points for each workload.
const CHARTED_WORKLOADS_MAX: usize = 40;

/// What `coracle history -o json` prints.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The start of the first slot.
    pub since: Timestamp,
    pub until: Timestamp,
    pub step_seconds: i64,
    pub nodes: Vec<NodeUsage>,
    /// The largest first. They have points only in the report of a namespace.
    pub workloads: Vec<WorkloadUsage>,
    /// The oldest first.
    pub events: Vec<Event>,
    /// What these nodes have recorded is unknown.
    pub missing: Vec<Missing>,
    /// What the user's rights have kept out.
    pub withheld: BTreeSet<Withheld>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeUsage {
    pub name: String,
    #[serde(flatten)]
    pub series: Series<Board>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadUsage {
    #[serde(flatten)]
    pub workload: Workload,
    pub nodes: BTreeSet<String>,
    #[serde(flatten)]
    pub series: Series<Usage>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Series<T> {
    pub total: T,
    /// The oldest first. A slot without a point is a gap.
    pub points: Vec<Point<T>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point<T> {
    /// The start of its slot.
    pub time: Timestamp,
    #[serde(flatten)]
    pub value: T,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Missing {
    pub node: String,
    pub reason: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Withheld {
    LastLines,
    Nodes,
    Namespaces,
    Problems,
    #[serde(other)]
    Other,
}

impl<T: Add> Series<T> {
    fn add_point(&mut self, time: Timestamp, value: &T) {
        let at = self.points.partition_point(|point| point.time < time);
        match self.points.get_mut(at).filter(|point| point.time == time) {
            Some(point) => point.value.add(value),
            None => self.points.insert(
                at,
                Point {
                    time,
                    value: *value,
                },
            ),
        }
    }

    fn add(&mut self, other: &Series<T>) {
        self.total.add(&other.total);
        for point in &other.points {
            self.add_point(point.time, &point.value);
        }
    }
}

impl Report {
    /// Ends the report before its last slot, if the nodes may not have sampled that yet. It would look like a gap.
    pub fn drop_young_slot(&mut self) {
        let until = self.until.as_second();
        let age = (until - self.since.as_second()) % self.step_seconds.max(1);
        let start = timestamp(until - age);
        let has_event = self.events.iter().any(|event| event.time >= start);
        if age > SAMPLE_SECONDS + 2 || has_event || start == self.since {
            return;
        }

        self.until = timestamp(start.as_second() - 1);
        for node in &mut self.nodes {
            node.series.points.pop_if(|point| point.time == start);
        }
        for workload in &mut self.workloads {
            workload.series.points.pop_if(|point| point.time == start);
        }
    }

    /// A value for each slot. `None` is a gap.
    pub fn slots<'a, T>(&self, series: &'a Series<T>) -> Vec<Option<&'a T>> {
        let starts = (self.since.as_second()..=self.until.as_second())
            .step_by(self.step_seconds.max(1) as usize);
        let value_at = |start: i64| {
            let at = (series.points).binary_search_by_key(&start, |point| point.time.as_second());
            Some(&series.points.get(at.ok()?)?.value)
        };
        starts
            .take(SINGLE_POINTS_MAX as usize + 1)
            .map(value_at)
            .collect()
    }
}

/// Adds up a node's rows, or the reports of several nodes.
pub struct ReportBuilder {
    query: NodeQuery,
    nodes: BTreeMap<String, Series<Board>>,
    workloads: BTreeMap<Workload, (BTreeSet<String>, Series<Usage>)>,
    events: Vec<Event>,
    missing: BTreeSet<Missing>,
}

impl ReportBuilder {
    pub fn new(query: NodeQuery) -> ReportBuilder {
        ReportBuilder {
            query,
            nodes: BTreeMap::new(),
            workloads: BTreeMap::new(),
            events: Vec::new(),
            missing: BTreeSet::new(),
        }
    }

    pub(crate) fn query(&self) -> &NodeQuery {
        &self.query
    }

    pub(crate) fn has_workloads(&self) -> bool {
        !self.workloads.is_empty()
    }

    pub(crate) fn add_board(&mut self, node: &str, slot: i64, board: &Board) {
        if self.query.selection.namespace.is_none() {
            let series = self.nodes.entry(node.to_owned()).or_default();
            series.total.add(board);
            series.add_point(timestamp(slot), board);
        }
    }

    /// `rows` has the slots and the usage of one workload.
    pub(crate) fn add_workload(&mut self, node: &str, workload: &Workload, rows: &[(i64, &Usage)]) {
        if rows.is_empty() || !self.query.selection.has(workload) {
            return;
        }

        let (nodes, series) = self.workloads.entry(workload.clone()).or_default();
        nodes.insert(node.to_owned());
        for (slot, usage) in rows {
            series.total.add(usage);
            if self.query.selection.namespace.is_some() {
                series.add_point(timestamp(*slot), usage);
            }
        }
    }

    pub(crate) fn add_event(&mut self, node: &str, event: Event) {
        let node = node.to_owned();
        self.events.push(Event { node, ..event });
    }

    pub fn add_missing(&mut self, node: &str, reason: String) {
        let node = node.to_owned();
        self.missing.insert(Missing { node, reason });
    }

    /// A node speaks only for itself, whichever names its report has.
    pub fn add_report(&mut self, node: &str, report: Report) {
        for usage in &report.nodes {
            let series = self.nodes.entry(node.to_owned()).or_default();
            series.add(&usage.series);
        }
        for usage in report.workloads {
            let (nodes, series) = self.workloads.entry(usage.workload).or_default();
            nodes.insert(node.to_owned());
            series.add(&usage.series);
        }
        for event in report.events {
            self.add_event(node, event);
        }
        for missing in report.missing {
            self.add_missing(node, missing.reason);
        }
    }

    pub fn finish(self) -> Report {
        let nodes = self.nodes.into_iter();
        let workloads = self.workloads.into_iter();
        let workloads = workloads.map(|(workload, (nodes, series))| WorkloadUsage {
            workload,
            nodes,
            series,
        });
        let workloads_max = match self.query.selection.namespace {
            Some(_) => CHARTED_WORKLOADS_MAX,
            None => WORKLOADS_MAX,
        };

        Report {
            since: timestamp(self.query.since),
            until: timestamp(self.query.until),
            step_seconds: self.query.step,
            nodes: (nodes.map(|(name, series)| NodeUsage { name, series })).collect(),
            workloads: largest(workloads.collect(), workloads_max),
            events: timeline(self.events),
            missing: self.missing.into_iter().collect(),
            withheld: BTreeSet::new(),
        }
    }
}

fn largest(mut workloads: Vec<WorkloadUsage>, count: usize) -> Vec<WorkloadUsage> {
    let others = Workload::others();
    workloads.sort_by_key(|usage| {
        (
            usage.workload == others,
            Reverse(usage.series.total.weight()),
        )
    });
    if workloads.len() <= count {
        return workloads;
    }

    let mut sum = WorkloadUsage {
        workload: others,
        nodes: BTreeSet::new(),
        series: Series::default(),
    };
    for usage in workloads.drain(count - 1..) {
        sum.nodes.extend(usage.nodes);
        sum.series.add(&usage.series);
    }
    workloads.push(sum);
    workloads
}

/// Sorts the events, joins the parts of a problem that several leaders have seen, and words them.
fn timeline(mut events: Vec<Event>) -> Vec<Event> {
    events.sort_by_key(|event| event.time);

    let mut joined: Vec<Event> = Vec::with_capacity(events.len());
    for event in events {
        let is_absorbed = event.problem().is_some_and(|later| {
            let mut earlier = joined.iter_mut().rev().filter_map(Event::problem_mut);
            (earlier.find(|earlier| earlier.key() == later.key()))
                .is_some_and(|earlier| earlier.absorb(event.time, later))
        });
        if !is_absorbed {
            joined.push(event);
        }
    }

    for event in &mut joined {
        event.summary = event.describe();
    }
    joined
}
