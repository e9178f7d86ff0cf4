//! Limits of one ConfigMap. Every node keeps its rules in memory, and goes through them for each question.

use crate::issue::Reason;

/// Parsing takes a multiple of a key's size in memory.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// In one list of zones. A network such as 10.0.0.0/9 has 128 reverse zones.
pub const ZONES_MAX: usize = 128;
/// With more, all outside names fail. It leaves room for a skipped list of blocked hosts.
pub const CLOSED_ZONES_MAX: usize = 16_384;
/// Nobody reads more.
pub const ISSUES_MAX: usize = 16;

pub struct Quota {
    used: usize,
    max: usize,
    what: &'static str,
}

impl Quota {
    pub fn take(&mut self, count: usize) -> Result<(), Reason> {
        if self.used + count > self.max {
            return Err(Reason::TooMany(self.max, self.what));
        }
        self.used += count;
        Ok(())
    }
}

/// Skipped blocks count too, which also limits the time for reading.
pub struct Quotas {
    pub directives: Quota,
    pub zones: Quota,
    pub hosts: Quota,
    pub patterns: Quota,
    pub upstreams: Quota,
}

impl Default for Quotas {
    fn default() -> Quotas {
        let quota = |max, what| Quota { used: 0, max, what };
        Quotas {
            directives: quota(512, "directives"),
            zones: quota(2048, "zones"),
            hosts: quota(4096, "host names"),
            patterns: quota(32, "regular expressions"),
            upstreams: quota(32, "forwards"),
        }
    }
}
