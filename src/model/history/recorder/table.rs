//! Usage over time. A row has one span of time, and moves to a coarser tier when enough newer rows have come.
//!
//! Rows age by their number and not by the clock, so a wrong clock expires nothing.

use crate::Workload;
use crate::query::{DAY, HOUR};
use crate::report::ReportBuilder;
use crate::usage::{Add, Board, BoardState, Sample, Usage};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::io;

pub(super) const MINUTE: i64 = 60;
const QUARTER: i64 = 15 * MINUTE;
/// An hour, and the parts of a minute at both of its ends.
const MINUTES_KEPT: usize = 62;
/// A day, in a step of up to an hour.
const QUARTERS_KEPT: usize = 100;
pub(super) const HOURS_IN_FILE: usize = 24;
/// While the card takes no files, the oldest hours are dropped.
const HOURS_KEPT: usize = 2 * HOURS_IN_FILE;
/// Beyond this many in a table, the smallest workloads are summed as "others".
pub(super) const WORKLOADS_MAX: usize = 100;

/// The finest step that the record has for all of a period.
pub fn resolution(period: i64) -> i64 {
    match period {
        ..=HOUR => MINUTE,
        _ if period <= DAY => QUARTER,
        _ => HOUR,
    }
}

type Id = u16;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
struct Row {
    /// Unix seconds.
    start: i64,
    board: Option<(Usage, BoardState)>,
    workloads: Vec<(Id, Usage)>,
}

impl Row {
    fn board(&self) -> Option<Board> {
        self.board.map(|(usage, state)| Board { usage, state })
    }

    fn add_board(&mut self, added: &Board) {
        let mut board = self.board().unwrap_or_default();
        board.add(added);
        self.board = Some((board.usage, board.state));
    }

    fn add_workload(&mut self, id: Id, added: &Usage) {
        if let Some((_, usage)) = self.workloads.iter_mut().find(|(known, _)| *known == id) {
            usage.add(added);
        } else {
            self.workloads.reserve_exact(1);
            self.workloads.push((id, *added));
        }
    }

    fn add(&mut self, other: &Row) {
        if let Some(board) = other.board() {
            self.add_board(&board);
        }
        for (id, usage) in &other.workloads {
            self.add_workload(*id, usage);
        }
    }
}

/// The newest row of each tier is its last.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Table {
    names: BTreeMap<Id, Workload>,
    minutes: VecDeque<Row>,
    quarters: VecDeque<Row>,
    hours: VecDeque<Row>,
    /// Of the names whose namespace is known. See [`Table::encode`].
    #[serde(skip)]
    namespace_uids: BTreeMap<Id, String>,
    /// The rows of this process. One of an earlier process is never continued, because it may have had another clock.
    #[serde(skip)]
    own_rows: usize,
}

impl Table {
    /// Encodes a file's content, which has this table. The UIDs follow it, so that a file without them still opens.
    pub fn encode(&self, content: &impl Serialize) -> io::Result<Vec<u8>> {
        postcard::to_vec(&(content, &self.namespace_uids)).map_err(io::Error::other)
    }

    pub fn decode<T: DeserializeOwned>(
        bytes: &[u8],
        table_of: fn(&mut T) -> &mut Table,
    ) -> Option<T> {
        let (mut content, rest) = postcard::take_from_bytes(bytes).ok()?;
        if !rest.is_empty() {
            table_of(&mut content).namespace_uids = postcard::from_bytes(rest).ok()?;
        }
        Some(content)
    }

    /// Returns whether a new minute has begun.
    pub fn add(&mut self, now: i64, board: Option<&Board>, samples: &[Sample]) -> bool {
        let start = now - now.rem_euclid(MINUTE);
        let is_new = self.own_rows == 0 || self.minutes.back().is_none_or(|row| row.start != start);
        if is_new {
            self.age();
            self.minutes.push_back(Row {
                start,
                board: None,
                // With its exact size, it fills the hole that an old row has just left in the heap.
                workloads: Vec::with_capacity(samples.len()),
            });
            self.own_rows += 1;
        }

        let ids: Vec<Id> = (samples.iter())
            .map(|sample| self.id(&sample.workload, sample.namespace_uid.as_ref()))
            .collect();
        if let Some(row) = self.minutes.back_mut() {
            if let Some(board) = board {
                row.add_board(board);
            }
            for (id, sample) in ids.into_iter().zip(samples) {
                row.add_workload(id, &sample.usage);
            }
        }
        if self.names.len() > WORKLOADS_MAX {
            self.limit_names();
        }
        is_new
    }

    /// Namespaces of the same name share no ID.
    fn id(&mut self, workload: &Workload, namespace_uid: Option<&String>) -> Id {
        let is_same = |(id, known): &(&Id, &Workload)| {
            *known == workload && self.namespace_uids.get(id) == namespace_uid
        };
        if let Some((id, _)) = self.names.iter().find(is_same) {
            return *id;
        }

        let free = (0..Id::MAX).find(|id| !self.names.contains_key(id));
        let id = free.unwrap_or(Id::MAX);
        self.names.insert(id, workload.clone());
        (self.namespace_uids).extend(namespace_uid.map(|uid| (id, uid.clone())));
        id
    }

    fn retain_ids(&mut self, is_kept: impl Fn(&Id) -> bool) {
        self.names.retain(|id, _| is_kept(id));
        self.namespace_uids.retain(|id, _| is_kept(id));
    }

    /// Makes room for another minute.
    fn age(&mut self) {
        let old = self.minutes.len().saturating_sub(MINUTES_KEPT - 1);
        fold(self.minutes.drain(..old), &mut self.quarters, QUARTER);
        let old = self.quarters.len().saturating_sub(QUARTERS_KEPT);
        fold(self.quarters.drain(..old), &mut self.hours, HOUR);
        self.hours
            .drain(..self.hours.len().saturating_sub(HOURS_KEPT));
    }

    fn rows(&self) -> impl DoubleEndedIterator<Item = &Row> {
        self.hours.iter().chain(&self.quarters).chain(&self.minutes)
    }

    /// Forgets unused names, and sums up the smallest workloads. Those that run now come first, or a new one would never get in.
    fn limit_names(&mut self) {
        let mut ranks: BTreeMap<Id, (u32, u128)> = BTreeMap::new();
        for (age, row) in self.rows().rev().enumerate() {
            for (id, usage) in &row.workloads {
                let (present_size, weight) = ranks.entry(*id).or_default();
                *weight += usage.weight();
                // The newest row may have only a part of the running workloads yet.
                if age < 2 {
                    *present_size = usage.memory_mean.0.max(*present_size).max(1);
                }
            }
        }
        self.retain_ids(|id| ranks.contains_key(id));
        if self.names.len() <= WORKLOADS_MAX {
            return;
        }

        let others = self.id(&Workload::others(), None);
        let mut smallest: Vec<Id> = ranks.keys().copied().filter(|id| *id != others).collect();
        smallest.sort_by_key(|id| ranks.get(id));
        smallest.truncate(self.names.len() - WORKLOADS_MAX);
        self.retain_ids(|id| !smallest.contains(id));

        let tiers = [&mut self.hours, &mut self.quarters, &mut self.minutes];
        for row in tiers.into_iter().flatten() {
            let is_small = |(id, _): &mut (Id, Usage)| smallest.contains(id);
            let small: Vec<_> = row.workloads.extract_if(.., is_small).collect();
            for (_, usage) in small {
                row.add_workload(others, &usage);
            }
        }
    }

    /// Moves the rows of this process to another time. Fails once some of them have left the finest tier.
    pub fn shift_own_rows(&mut self, seconds: i64) -> bool {
        let Some(first) = self.minutes.len().checked_sub(self.own_rows) else {
            return false;
        };
        let whole_minutes = (seconds + MINUTE / 2).div_euclid(MINUTE) * MINUTE;
        for row in self.minutes.range_mut(first..) {
            row.start += whole_minutes;
        }
        true
    }

    /// The table as the card gets it: a third smaller, with only the last minute, which tells when a gap begins. It has the
    /// table's fields in their order. A copy of all rows would leave holes in the heap.
    pub fn without_minutes(&self) -> impl Serialize + '_ {
        let mut newest_quarters = VecDeque::new();
        let older_minutes = self.minutes.range(..self.minutes.len().saturating_sub(1));
        fold(older_minutes.cloned(), &mut newest_quarters, QUARTER);

        let quarters = self.quarters.iter().map(Cow::Borrowed);
        let quarters = quarters.chain(newest_quarters.into_iter().map(Cow::Owned));
        let last_minute = Vec::from_iter(self.minutes.back());
        (
            &self.names,
            last_minute,
            Vec::from_iter(quarters),
            &self.hours,
        )
    }

    /// The oldest hours, once they fill a file. The newest hour is not among them, because it may still grow.
    pub fn full_day(&self) -> Option<Table> {
        (self.hours.len() > HOURS_IN_FILE).then(|| {
            let mut day = Table {
                names: self.names.clone(),
                namespace_uids: self.namespace_uids.clone(),
                hours: self.hours.iter().take(HOURS_IN_FILE).cloned().collect(),
                ..Table::default()
            };
            day.limit_names();
            day
        })
    }

    /// Call it when the result of [`Table::full_day`] is on the card.
    pub fn remove_full_day(&mut self) {
        self.hours.drain(..HOURS_IN_FILE.min(self.hours.len()));
        self.limit_names();
    }

    /// The earliest and the latest start of a row.
    pub fn span(&self) -> Option<(i64, i64)> {
        let starts = || self.rows().map(|row| row.start);
        starts().min().zip(starts().max())
    }

    /// The start of the row that was written last.
    pub fn last_start(&self) -> Option<i64> {
        self.rows().next_back().map(|row| row.start)
    }

    pub fn read(&self, node: &str, report: &mut ReportBuilder) {
        let mut by_workload: BTreeMap<Id, Vec<(i64, &Usage)>> = BTreeMap::new();
        for row in self.rows() {
            let Some(slot) = report.query().slot(row.start) else {
                continue;
            };
            if let Some(board) = row.board() {
                report.add_board(node, slot, &board);
            }
            for (id, usage) in &row.workloads {
                by_workload.entry(*id).or_default().push((slot, usage));
            }
        }

        for (id, rows) in by_workload {
            let namespace_uid = self.namespace_uids.get(&id).map(String::as_str);
            if let Some(workload) = self.names.get(&id)
                && report.query().has_namespace_uid(namespace_uid)
            {
                report.add_workload(node, workload, &rows);
            }
        }
    }
}

/// Adds rows to a tier whose rows span `step` seconds.
fn fold(rows: impl Iterator<Item = Row>, into: &mut VecDeque<Row>, step: i64) {
    for row in rows {
        let start = row.start.saturating_sub(row.start.rem_euclid(step));
        match into.back_mut() {
            Some(last) if last.start == start => last.add(&row),
            _ => into.push_back(Row { start, ..row }),
        }
    }
}
