//! Limits the memory and time of a build. Small files can make large objects: by YAML's aliases, by shared bases, and by
//! changes that apply to every object.

use anyhow::ensure;
use coracle_object::decode::YamlError;
use coracle_object::json_fields::memory_bytes;
use serde_json::Value;
use std::cell::Cell;

/// The memory of a map with one field, which a path creates for each missing level.
pub const LEVEL_BYTES: usize = 400;
/// How often a build may look at an object: 10,000 objects times 2,000 changes that search all of them.
pub(crate) const VISITS_MAX: usize = 20_000_000;

#[derive(Debug)]
pub struct Budget {
    bytes_max: usize,
    bytes: Cell<usize>,
    visits: Cell<usize>,
}

impl Budget {
    /// `bytes_max`: the memory that the objects may take.
    pub fn new(bytes_max: usize) -> Budget {
        Budget {
            bytes_max,
            bytes: Cell::new(0),
            visits: Cell::new(0),
        }
    }

    /// For a command: a quarter of this machine's memory, because objects are copied on their way, and at most 1 GiB.
    pub fn for_command() -> Budget {
        let memory = coracle_host::memory_limit().unwrap_or(u64::MAX);
        Budget::new((memory / 4).min(1 << 30) as usize)
    }

    pub fn bytes_max(&self) -> usize {
        self.bytes_max
    }

    /// A budget of what is left, for values that are dropped soon.
    pub fn rest(&self) -> Budget {
        Budget {
            bytes: self.bytes.clone(),
            ..Budget::new(self.bytes_max)
        }
    }

    pub fn allocate(&self, bytes: usize) -> Result<(), anyhow::Error> {
        self.bytes.set(self.bytes.get().saturating_add(bytes));
        ensure!(
            self.bytes.get() <= self.bytes_max,
            "the objects exceed the limit of {} bytes of memory",
            self.bytes_max
        );
        Ok(())
    }

    /// Counts a decoded document, before the next one of its file is decoded.
    pub fn keep(&self, document: Value) -> Result<Value, YamlError> {
        match self.allocate(memory_bytes(&document)) {
            Ok(()) => Ok(document),
            Err(error) => Err(YamlError {
                line: 1,
                problem: error.to_string(),
            }),
        }
    }

    #[cfg(test)]
    pub(crate) fn visits(&self) -> usize {
        self.visits.get()
    }

    /// Before some changes look at each of the objects.
    pub(crate) fn visit(&self, changes: usize, objects: usize) -> Result<(), anyhow::Error> {
        let visits = changes.saturating_mul(objects);
        self.visits.set(self.visits.get().saturating_add(visits));
        ensure!(
            self.visits.get() <= VISITS_MAX,
            "the objects times the changes that search them exceed the limit of {VISITS_MAX}: \
             give patches a target with a plain name, or use several kustomizations"
        );
        Ok(())
    }
}
