//! Finds pods whose outgoing TCP connections all fail, by the counters of their network namespace. Pure.

/// A client may pause for this many checks between its attempts.
pub const PAUSE_CHECKS: u8 = 2;

/// A counter of `/proc/net/snmp` or `netstat`, where a line of names precedes each line of values.
pub fn counter(table: &str, name: &str) -> Option<u64> {
    table
        .lines()
        .zip(table.lines().skip(1))
        .find_map(|(names, values)| {
            let column = names.split(' ').position(|found| found == name)?;
            values.split(' ').nth(column)?.parse().ok()
        })
}

#[derive(Clone, Copy, Default)]
pub struct Counters {
    opened: u64,
    refused: u64,
    /// A program that gives up before the kernel does shows only here.
    repeated: u64,
}

impl Counters {
    pub fn parse(snmp: &str, netstat: &str) -> Option<Counters> {
        Some(Counters {
            opened: counter(snmp, "ActiveOpens")?,
            refused: counter(snmp, "AttemptFails")?,
            repeated: counter(netstat, "TCPSynRetrans")?,
        })
    }
}

#[derive(Default)]
pub struct Attempts {
    last: Counters,
    /// The checks for which the last failure still counts.
    failing_checks: u8,
}

impl Attempts {
    pub fn are_failing(&mut self, now: Counters) -> bool {
        let last = std::mem::replace(&mut self.last, now);
        let opened = now.opened.saturating_sub(last.opened);
        let failed = now
            .refused
            .saturating_sub(last.refused)
            .saturating_add(now.repeated.saturating_sub(last.repeated));

        self.failing_checks = match opened {
            0 if failed > 0 => self.failing_checks,
            0 => self.failing_checks.saturating_sub(1),
            _ if failed >= opened => PAUSE_CHECKS + 1,
            _ => 0,
        };
        self.failing_checks > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_success_or_a_long_pause_ends_the_failure() {
        let mut attempts = Attempts::default();
        for (opened, refused, repeated, want) in [
            (2, 2, 0, true),
            (4, 3, 0, false),
            (5, 3, 2, true),
            (5, 3, 2, true),
            (5, 3, 2, true),
            (5, 3, 2, false),
            (5, 3, 9, false),
        ] {
            assert_eq!(
                attempts.are_failing(Counters {
                    opened,
                    refused,
                    repeated
                }),
                want
            );
        }
    }

    #[test]
    fn the_kernel_counts_a_refused_connection() {
        let table = |name| std::fs::read_to_string(format!("/proc/net/{name}")).unwrap();
        let read = || Counters::parse(&table("snmp"), &table("netstat")).unwrap();
        let before = read();

        std::net::TcpStream::connect("127.0.0.1:0").unwrap_err();
        assert!(read().opened > before.opened && read().refused > before.refused);
    }
}
