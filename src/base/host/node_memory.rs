//! The board's memory, from `/proc/meminfo`.

use std::{fs, io};

/// The node's memory, bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NodeMemory {
    pub total: u64,
    pub free: u64,
    /// The kernel's `MemAvailable`, and the signal `memory.available`. Upstream counts active file cache as used, and
    /// evicts pods for memory that the kernel would reclaim at once.
    pub available: u64,
    /// Anonymous pages.
    pub rss: u64,
    pub swap_total: u64,
    pub swap_free: u64,
}

impl NodeMemory {
    pub fn read() -> io::Result<NodeMemory> {
        NodeMemory::parse(&fs::read_to_string("/proc/meminfo")?)
    }

    /// procfs would convert all fifty lines, and an idle node reads them every few seconds.
    fn parse(meminfo: &str) -> io::Result<NodeMemory> {
        let bytes = |name: &str| {
            let kibibytes = meminfo
                .split_once(name)
                .and_then(|(_, rest)| rest.split_ascii_whitespace().next()?.parse::<u64>().ok());
            kibibytes
                .map(|kibibytes| kibibytes.saturating_mul(1024))
                .ok_or_else(|| io::Error::other(format!("/proc/meminfo lacks {}", name.trim())))
        };

        Ok(NodeMemory {
            total: bytes("MemTotal:")?,
            free: bytes("\nMemFree:")?,
            available: bytes("\nMemAvailable:")?,
            rss: bytes("\nAnonPages:")?,
            swap_total: bytes("\nSwapTotal:")?,
            swap_free: bytes("\nSwapFree:")?,
        })
    }

    /// Includes the kernel's reserve of free pages where the working set would otherwise be larger.
    pub fn usage(&self) -> u64 {
        self.total.saturating_sub(self.free.min(self.available))
    }
    /// Memory that cannot be reclaimed easily.
    pub fn working_set(&self) -> u64 {
        self.total.saturating_sub(self.available)
    }
    pub fn swap_usage(&self) -> u64 {
        self.swap_total.saturating_sub(self.swap_free)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MEMINFO: &str = "MemTotal:  923000 kB\nMemFree:  40000 kB\nMemAvailable:  745000 kB\nActive(file):  720000 kB\n\
        SwapTotal:  100 kB\nSwapFree:  60 kB\nAnonPages:  12345 kB\nAnonHugePages:  0 kB\n";

    #[test]
    fn active_file_cache_is_available() {
        let memory = NodeMemory::parse(MEMINFO).unwrap();

        assert_eq!(memory.usage(), (923_000 - 40_000) * 1024);
        assert_eq!(memory.working_set(), (923_000 - 745_000) * 1024);
        assert_eq!(memory.rss, 12_345 * 1024);
        assert_eq!((memory.swap_total, memory.swap_free), (102_400, 61_440));
    }

    #[test]
    fn a_missing_figure_is_not_zero() {
        for damaged in [
            MEMINFO.replace("MemAvailable", "Other"),
            MEMINFO.replace("745000", "many"),
        ] {
            let error = NodeMemory::parse(&damaged).unwrap_err();
            assert_eq!(error.to_string(), "/proc/meminfo lacks MemAvailable:");
        }
    }
}
