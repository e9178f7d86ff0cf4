//! Turns the readings of a pod's cgroup into its usage between them. Pure.

use crate::spec::pod_resources::pod_limits;
use coracle_history::usage::{Kib, Usage};
use coracle_runtime::CgroupUsage;
use k8s_openapi::api::core::v1::Pod;
use std::num::NonZeroU32;

/// A run counts for at least this long, because its CPU time includes the container's set-up.
const RUN_MS_MIN: i64 = 1000;
/// After a stall, a reading says nothing about the memory before this. That time becomes a gap.
const SPAN_MS_MAX: i64 = 60_000;

#[derive(Debug, Clone, Copy, Default)]
pub struct Limits {
    pub memory: Kib,
    pub microcores: Option<NonZeroU32>,
}

impl Limits {
    pub fn of(pod: &Pod) -> Limits {
        let limits = pod_limits(pod);
        let limit = |name: &str| limits.get(name).map_or(0, |amount| amount.unsigned_abs());
        let microcores = limit("cpu").saturating_mul(1000);
        Limits {
            memory: Kib::from_bytes(limit("memory")),
            microcores: NonZeroU32::new(microcores.try_into().unwrap_or(u32::MAX)),
        }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub struct Reading {
    /// Steady time.
    pub at_ms: i64,
    pub usage: CgroupUsage,
    /// The kernel's high-water mark since the last reading.
    pub mark_bytes: Option<u64>,
    /// Of all its containers so far.
    pub restarts: u32,
}

/// The last reading. An adopted pod has none at first, so its counters' past is left out.
#[derive(Debug, Default)]
pub struct Meter(Option<Reading>);

impl Meter {
    pub fn of_new_pod(at_ms: i64, restarts: u32) -> Meter {
        Meter(Some(Reading {
            at_ms,
            restarts,
            ..Reading::default()
        }))
    }

    /// The kernel's mark at the last reading.
    pub fn last_mark(&self) -> Option<u64> {
        self.0?.mark_bytes
    }

    /// `started_ms`: since when a container has been running. Unless `is_running`, the last one has just ended.
    pub fn advance(
        &mut self,
        now: Reading,
        started_ms: i64,
        is_running: bool,
        limits: Limits,
    ) -> Option<Usage> {
        let before = self.0.replace(now)?;
        let is_new_run = started_ms >= before.at_ms;
        let span_ms = if is_new_run {
            (now.at_ms - started_ms).max(RUN_MS_MIN)
        } else {
            now.at_ms - before.at_ms
        };

        let working_set = Kib::from_bytes(now.usage.working_set_bytes());
        let marked = now.mark_bytes.map_or_default(|mark| {
            // Near its limit, a pod has given up its cache for the peak. Otherwise the cache may have gone only afterwards.
            let mut cache = now.usage.inactive_file_bytes;
            if !Kib::from_bytes(mark).reaches(limits.memory) {
                cache = cache.max(before.usage.inactive_file_bytes);
            }
            Kib::from_bytes(mark.saturating_sub(cache))
        });
        let peak = marked.max(working_set);
        // The memory of an ended program is free already.
        let mean = match (is_running, is_new_run) {
            (true, _) => working_set,
            (false, true) => peak,
            (false, false) => Kib::from_bytes(before.usage.working_set_bytes()),
        };

        Some(Usage {
            memory_mean: mean,
            memory_peak: peak.max(mean),
            memory_limit: limits.memory,
            cpu_limit: limits.microcores,
            restarts: now.restarts.saturating_sub(before.restarts),
            ..cpu_usage(
                span_ms,
                now.usage.cpu_ns.saturating_sub(before.usage.cpu_ns),
            )
        })
    }
}

/// A usage that has only its span and its CPU.
pub fn cpu_usage(span_ms: i64, cpu_ns: u64) -> Usage {
    let microcores = |span_ms: i64| {
        let rate = cpu_ns / span_ms.max(1).unsigned_abs();
        u32::try_from(rate).unwrap_or(u32::MAX)
    };
    Usage {
        milliseconds: span_ms.clamp(1, SPAN_MS_MAX).unsigned_abs(),
        cpu_mean: microcores(span_ms),
        cpu_peak: microcores(span_ms.max(RUN_MS_MIN)),
        ..Usage::default()
    }
}

/// The peak of a container that was killed for memory. Its own mark may be that of page cache long ago, so the last reading of
/// its pod decides: `recent_mark` as the kernel has it, and `recent_peak` without the cache.
pub fn peak_of_kill(container: &CgroupUsage, recent_mark: Option<u64>, recent_peak: Kib) -> Kib {
    let limit = container.memory_limit_bytes.map_or_default(Kib::from_bytes);
    let mark = match container.memory_max_bytes {
        // Linux before 5.19 has no mark, but counts how often the limit was reached.
        0 if container.memory_limit_hits > 0 => limit,
        0 => return recent_peak,
        mark => Kib::from_bytes(mark),
    };

    let is_recent = recent_mark.is_none_or(|mark| Kib::from_bytes(mark).reaches(limit));
    if mark.reaches(limit) && is_recent {
        mark.min(limit)
    } else {
        mark.min(recent_peak)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Memory is in MiB: without the cache, the cache, and the mark.
    fn reading(second: i64, cpu_ms: u64, [own, cache, mark]: [u64; 3]) -> Reading {
        Reading {
            at_ms: second * 1000,
            usage: CgroupUsage {
                cpu_ns: cpu_ms * 1_000_000,
                memory_bytes: (own + cache) * MIB,
                inactive_file_bytes: cache * MIB,
                ..CgroupUsage::default()
            },
            mark_bytes: Some(mark * MIB),
            restarts: 0,
        }
    }

    #[test]
    fn a_peak_between_readings_counts_and_page_cache_does_not() {
        let limits = Limits {
            memory: Kib(1000 << 10),
            microcores: None,
        };
        for (case, before, now, peak) in [
            ("a short peak", [20, 0, 20], [20, 0, 300], 300),
            ("a streamed file", [20, 0, 20], [20, 500, 520], 20),
            ("a deleted file", [20, 500, 520], [20, 0, 521], 21),
            (
                "a peak that displaces the cache",
                [50, 950, 1000],
                [50, 10, 1000],
                990,
            ),
        ] {
            let mut meter = Meter(Some(reading(100, 0, before)));
            let usage = meter
                .advance(reading(120, 0, now), 0, true, limits)
                .unwrap();
            assert_eq!(usage.memory_peak, Kib(peak << 10), "{case}");
            assert_eq!(usage.memory_mean, Kib::from_bytes(now[0] * MIB), "{case}");
        }
    }

    #[test]
    fn old_page_cache_is_not_the_peak_of_a_kill() {
        for (case, [limit, mark, recent_mark, recent_peak], peak) in [
            ("at its limit", [64, 64, 66, 40], 64),
            ("without a limit", [0, 2000, 200, 200], 200),
            ("the node has run out", [900, 900, 200, 200], 200),
            ("beside a larger container", [0, 100, 700, 700], 100),
        ] {
            let container = CgroupUsage {
                memory_limit_bytes: (limit > 0).then_some(limit * MIB),
                memory_max_bytes: mark * MIB,
                ..CgroupUsage::default()
            };
            let found = peak_of_kill(
                &container,
                Some(recent_mark * MIB),
                Kib::from_bytes(recent_peak * MIB),
            );
            assert_eq!(found, Kib(peak << 10), "{case}");
        }
    }

    #[test]
    fn only_running_time_counts() {
        let limits = Limits::default();
        let figures = |usage: Usage| {
            (
                usage.milliseconds,
                usage.cpu_mean,
                usage.memory_mean.0 >> 10,
            )
        };

        // An adopted pod's hours of CPU time are not those of its first sample.
        let mut adopted = Meter::default();
        assert_eq!(
            adopted.advance(reading(100, 9_000_000, [9, 0, 99]), 0, true, limits),
            None
        );
        let next = adopted.advance(reading(120, 9_002_000, [9, 0, 9]), 0, true, limits);
        assert_eq!(next.map(figures), Some((20_000, 100_000, 9)));
        let last = adopted.advance(reading(125, 9_002_000, [0, 0, 9]), 0, false, limits);
        assert_eq!(last.map(figures), Some((5000, 0, 9)));

        // It has waited for its image, and then has run for four seconds.
        let mut job = Meter::of_new_pod(0, 0);
        let run = job.advance(reading(300, 2000, [0, 0, 40]), 296_000, false, limits);
        assert_eq!(run.map(figures), Some((4000, 500_000, 40)));
    }
}
