//! What a workload or a board has used in a span of time.

use crate::Workload;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::num::NonZeroU32;

/// Three samples a minute keep a program's own period of a minute from deciding its mean.
pub const SAMPLE_SECONDS: i64 = 20;

/// A size of up to 4 TiB in four bytes. 0 means unknown or none. JSON has bytes, or `null`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kib(pub u32);

impl Kib {
    pub const NONE: Kib = Kib(0);

    pub fn from_bytes(bytes: u64) -> Kib {
        Kib(u32::try_from(bytes.div_ceil(1024)).unwrap_or(u32::MAX))
    }

    pub fn bytes(self) -> Option<u64> {
        (self != Kib::NONE).then(|| u64::from(self.0) * 1024)
    }

    /// The kernel charges memory in batches, so a cgroup that has run out may show a little less than its limit.
    pub fn reaches(self, limit: Kib) -> bool {
        limit != Kib::NONE && self.0 >= limit.0 - limit.0 / 20
    }
}

impl fmt::Display for Kib {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (number, unit) = match self.0 {
            0 => return f.write_str("-"),
            kib @ ..0x400 => (f64::from(kib), "KiB"),
            kib @ ..0x10_0000 => (f64::from(kib) / f64::from(0x400), "MiB"),
            kib => (f64::from(kib) / f64::from(0x10_0000), "GiB"),
        };
        let decimals = usize::from(number < 10.0 && number.fract() > 0.0);
        write!(f, "{number:.decimals$} {unit}")
    }
}

impl Serialize for Kib {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if serializer.is_human_readable() {
            self.bytes().serialize(serializer)
        } else {
            self.0.serialize(serializer)
        }
    }
}

impl<'de> Deserialize<'de> for Kib {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Kib, D::Error> {
        if deserializer.is_human_readable() {
            Ok(Option::deserialize(deserializer)?.map_or_default(Kib::from_bytes))
        } else {
            u32::deserialize(deserializer).map(Kib)
        }
    }
}

/// The figures are those of one pod, so that they compare with its limit: the mean of the pods that ran, and the peak of the
/// largest. One rule then adds up pods, nodes and times. A board counts as one pod.
///
/// The files have these fields by position, so a change needs a new version in `recorder/file.rs`. Those that rarely
/// change are neighbours, which lets LZ4 find them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The running time of all pods together.
    pub milliseconds: u64,
    /// The working set, as in `kubectl top`.
    #[serde(rename = "memoryMeanBytes")]
    pub memory_mean: Kib,
    #[serde(rename = "memoryPeakBytes")]
    pub memory_peak: Kib,
    #[serde(rename = "cpuMeanMicrocores")]
    pub cpu_mean: u32,
    /// The highest mean between two samples.
    #[serde(rename = "cpuPeakMicrocores")]
    pub cpu_peak: u32,
    /// A pod's claims, or the used part of a board's data disk.
    #[serde(rename = "diskBytes")]
    pub disk: Kib,
    #[serde(rename = "memoryLimitBytes")]
    pub memory_limit: Kib,
    #[serde(rename = "cpuLimitMicrocores")]
    pub cpu_limit: Option<NonZeroU32>,
    pub restarts: u32,
}

/// Figures that can be combined over pods, nodes and times.
pub trait Add: Copy + Default {
    fn add(&mut self, other: &Self);
}

impl Add for Usage {
    fn add(&mut self, other: &Usage) {
        let weights = [self.milliseconds, other.milliseconds].map(u128::from);
        let mean = |own: u32, added: u32| {
            let sum = u128::from(own) * weights[0] + u128::from(added) * weights[1];
            let weight = (weights[0] + weights[1]).max(1);
            ((sum + weight / 2) / weight) as u32
        };
        let memory_mean = match (self.memory_mean, other.memory_mean) {
            (Kib::NONE, known) | (known, Kib::NONE) => known,
            (own, added) => Kib(mean(own.0, added.0)),
        };

        *self = Usage {
            milliseconds: self.milliseconds.saturating_add(other.milliseconds),
            memory_mean,
            memory_peak: self.memory_peak.max(other.memory_peak),
            memory_limit: self.memory_limit.max(other.memory_limit),
            cpu_mean: mean(self.cpu_mean, other.cpu_mean),
            cpu_peak: self.cpu_peak.max(other.cpu_peak),
            cpu_limit: self.cpu_limit.max(other.cpu_limit),
            disk: self.disk.max(other.disk),
            restarts: self.restarts.saturating_add(other.restarts),
        };
    }
}

impl Usage {
    /// Memory times running time, by which workloads are ranked. Without a memory controller, only the time counts.
    pub fn weight(&self) -> u128 {
        u128::from(self.memory_mean.0.max(1)) * u128::from(self.milliseconds)
    }
}

/// What only a board has. The files have these fields by position too.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BoardState {
    #[serde(rename = "diskCapacityBytes")]
    pub disk_capacity: Kib,
    pub temperature_peak_celsius: Option<u8>,
    pub low_voltage: bool,
    pub throttled: bool,
}

/// A whole machine. Its limits are its memory and its cores.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Board {
    #[serde(flatten)]
    pub usage: Usage,
    #[serde(flatten)]
    pub state: BoardState,
}

impl Add for Board {
    fn add(&mut self, other: &Board) {
        self.usage.add(&other.usage);

        let (own, other) = (&mut self.state, other.state);
        own.disk_capacity = own.disk_capacity.max(other.disk_capacity);
        own.temperature_peak_celsius =
            (own.temperature_peak_celsius).max(other.temperature_peak_celsius);
        own.low_voltage |= other.low_voltage;
        own.throttled |= other.throttled;
    }
}

/// What a pod has used since its last sample.
#[derive(Debug, Clone)]
pub struct Sample {
    pub workload: Workload,
    /// See [`crate::event::Event::namespace_uid`].
    pub namespace_uid: Option<String>,
    pub usage: Usage,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn means_are_weighted_by_running_time() {
        let used = |milliseconds, memory, cpu| Usage {
            milliseconds,
            memory_mean: Kib(memory),
            memory_peak: Kib(memory),
            cpu_mean: cpu,
            restarts: 1,
            ..Usage::default()
        };
        let mut sum = used(3000, 100, 0);
        sum.add(&used(1000, 500, 800));
        assert_eq!(
            (sum.memory_mean, sum.memory_peak, sum.cpu_mean, sum.restarts),
            (Kib(200), Kib(500), 200, 2)
        );

        // A node without a memory controller does not halve the mean.
        sum.add(&used(4000, 0, 0));
        assert_eq!((sum.memory_mean, sum.cpu_mean), (Kib(200), 100));
    }

    #[test]
    fn an_unknown_size_is_not_zero() {
        let sizes = [Kib::NONE, Kib(4), Kib(1536), Kib(65536), Kib(3 << 20)];
        assert_eq!(
            sizes.map(|size| size.to_string()),
            ["-", "4 KiB", "1.5 MiB", "64 MiB", "3 GiB"]
        );

        let json = serde_json::to_string(&sizes[..2]).unwrap();
        assert_eq!(json, "[null,4096]");
        assert_eq!(serde_json::from_str::<Vec<Kib>>(&json).unwrap(), sizes[..2]);
    }
}
