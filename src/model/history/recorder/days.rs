//! The hours before the last day. They are only on the card, in files that are written once.

use super::file::{self, Content, ReadError};
use super::table::Table;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::io;
use std::path::Path;

/// With the day in memory, these are a little more than 30 days.
const FILES_MAX: u64 = 30;

/// Which hours a file has, so that a reader opens only those that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Day {
    /// Counts the files that were ever written.
    pub number: u64,
    /// The earliest and the latest start of its rows.
    pub span: (i64, i64),
}

impl Day {
    /// The names repeat, so a new file replaces the oldest.
    pub fn file_name(self) -> String {
        file_name(self.number)
    }
}

fn file_name(number: u64) -> String {
    format!("day-{:02}", number % FILES_MAX)
}

#[derive(Serialize, Deserialize)]
pub(super) struct DayFile {
    pub day: Day,
    pub table: Table,
}

impl Content for DayFile {
    fn encode(&self) -> io::Result<Vec<u8>> {
        self.table.encode(self)
    }

    fn decode(bytes: &[u8]) -> Option<DayFile> {
        Table::decode(bytes, |file: &mut DayFile| &mut file.table)
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Days {
    /// The oldest first.
    pub list: VecDeque<Day>,
    next_number: u64,
}

impl Days {
    /// Finds the files again after the list was lost. The names of those that cannot be read go into `damaged`.
    pub fn scan(directory: &Path, damaged: &mut Vec<String>) -> Days {
        let mut found = Vec::new();
        for name in (0..FILES_MAX).map(file_name) {
            match file::read::<DayFile>(&directory.join(&name)) {
                Ok(file) => found.push(file.day),
                Err(ReadError::Missing) => {}
                Err(ReadError::Damaged | ReadError::Io(_)) => damaged.push(name),
            }
        }
        found.sort_by_key(|day| day.number);

        let mut days = Days::default();
        for day in found {
            days.push(day);
        }
        days
    }

    pub fn next_file(&self, table: Table) -> DayFile {
        let day = Day {
            number: self.next_number,
            span: table.span().unwrap_or_default(),
        };
        DayFile { day, table }
    }

    pub fn push(&mut self, day: Day) {
        self.list.retain(|old| old.file_name() != day.file_name());
        self.list.push_back(day);
        self.next_number = day.number.saturating_add(1);
    }

    /// The start of the earliest row, once files are being replaced.
    pub fn horizon(&self) -> Option<i64> {
        let earliest = self.list.iter().map(|day| day.span.0).min();
        earliest.filter(|_| self.next_number > FILES_MAX)
    }
}
