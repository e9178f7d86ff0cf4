//! Chooses the cluster time from the servers' clocks. Pure.
//!
//! The leader keeps the time, and all others follow it. It steps the time only to what most servers' system clocks show, so
//! neither one wrong clock nor an election moves it.

use serde::{Deserialize, Serialize};

/// Clocks that were set by hand agree this well.
const AGREEMENT_MS: i64 = 30_000;
/// Smaller differences may come from the network's delay, and are not corrected.
pub const TOLERANCE_MS: i64 = 1000;

/// Where a node's cluster time comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Source {
    /// It has heard of no leader's time since its start.
    SystemClock,
    Cluster,
    /// It is the leader.
    Leader,
}

/// A node's clocks at one moment.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct Clocks {
    pub system_ms: i64,
    pub is_synchronised: bool,
    pub cluster_ms: i64,
    pub source: Source,
}

impl Clocks {
    /// Counts the times from `origin_ms`, which makes readings of different moments comparable.
    pub fn since(self, origin_ms: i64) -> Clocks {
        Clocks {
            system_ms: self.system_ms.saturating_sub(origin_ms),
            cluster_ms: self.cluster_ms.saturating_sub(origin_ms),
            ..self
        }
    }
}

pub fn is_within(one_ms: i64, other_ms: i64, limit_ms: i64) -> bool {
    one_ms.saturating_sub(other_ms).saturating_abs() <= limit_ms
}

/// The cluster time so far: this node's, or else another server's.
fn established(own: &Clocks, servers: &[Clocks]) -> Option<i64> {
    let mut all = std::iter::once(own).chain(servers);
    all.find(|clocks| clocks.source != Source::SystemClock)
        .map(|clocks| clocks.cluster_ms)
}

/// The time of a node that does not lead. `None`: no cluster time is known yet.
pub fn follow(own: &Clocks, servers: &[Clocks]) -> Option<i64> {
    let leader = servers
        .iter()
        .find(|clocks| clocks.source == Source::Leader);
    leader
        .map(|leader| leader.cluster_ms)
        .or_else(|| established(own, servers))
}

/// The time of the leader. `server_count` includes itself, and servers that have not answered.
pub fn lead(own: &Clocks, servers: &[Clocks], server_count: usize, floor_ms: i64) -> i64 {
    let all = || std::iter::once(own).chain(servers);
    let synchronised = all().filter(|clocks| clocks.is_synchronised).count();
    let voters = all().filter(|clocks| clocks.is_synchronised || synchronised == 0);
    let mut times: Vec<i64> = voters.map(|clocks| clocks.system_ms).collect();
    times.sort_unstable();

    let voter_count = if synchronised == 0 {
        server_count
    } else {
        synchronised
    };
    let majority = times.windows(voter_count / 2 + 1).find_map(|group| {
        let (first, last) = (*group.first()?, *group.last()?);
        is_within(first, last, AGREEMENT_MS).then_some((first, last))
    });

    match (majority, established(own, servers)) {
        (Some((first, last)), current) => current.unwrap_or(last).clamp(first, last),
        (None, Some(current)) => current,
        // All servers have restarted. The clock that follows the last known time most closely causes the smallest jump.
        (None, None) => {
            let next = times.iter().find(|time| **time >= floor_ms);
            next.or(times.last()).copied().unwrap_or(own.system_ms)
        }
    }
}

/// The time to step to, if `target_ms` is worth a step. A system clock that is close to it is more exact than a remote reading.
pub fn step(own: &Clocks, target_ms: i64) -> Option<i64> {
    if is_within(own.cluster_ms, target_ms, TOLERANCE_MS) {
        None
    } else if is_within(own.system_ms, target_ms, TOLERANCE_MS) {
        Some(own.system_ms)
    } else {
        Some(target_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    fn running(system_hours: i64) -> Clocks {
        Clocks {
            system_ms: system_hours * HOUR,
            is_synchronised: false,
            cluster_ms: 0,
            source: Source::Cluster,
        }
    }

    fn restarted(hours: i64) -> Clocks {
        Clocks {
            cluster_ms: hours * HOUR,
            source: Source::SystemClock,
            ..running(hours)
        }
    }

    #[test]
    fn only_most_servers_or_synchronised_ones_move_the_time() {
        let ntp = |hours| Clocks {
            is_synchronised: true,
            ..running(hours)
        };
        for (case, all, count, hours) in [
            ("alone", vec![running(-2)], 1, -2),
            (
                "a wrong leader",
                vec![running(9), running(0), running(0)],
                3,
                0,
            ),
            (
                "all differ",
                vec![running(9), running(-5), running(2)],
                3,
                0,
            ),
            (
                "two were set",
                vec![running(0), running(4), running(4)],
                3,
                4,
            ),
            ("the other is away", vec![running(4)], 2, 0),
            ("one has NTP", vec![running(0), running(0), ntp(7)], 3, 7),
            ("wrong NTP", vec![ntp(3), running(3), ntp(7)], 3, 0),
            ("a restarted leader", vec![restarted(9), running(5)], 3, 0),
            (
                "a power cut",
                vec![restarted(9), restarted(-5), restarted(2)],
                3,
                2,
            ),
            ("all in the past", vec![restarted(-9), restarted(-5)], 3, -5),
        ] {
            assert_eq!(lead(&all[0], &all[1..], count, 0), hours * HOUR, "{case}");
        }
    }

    #[test]
    fn others_follow_the_leader_and_keep_its_time_without_it() {
        let leader = Clocks {
            source: Source::Leader,
            ..restarted(3)
        };
        assert_eq!(follow(&running(9), &[running(1), leader]), Some(3 * HOUR));
        assert_eq!(follow(&running(9), &[]), Some(0));
        assert_eq!(follow(&restarted(9), &[running(1)]), Some(0));
        assert_eq!(follow(&restarted(9), &[restarted(1)]), None);
    }

    #[test]
    fn the_networks_delay_causes_no_step() {
        let steps = [300, HOUR + 300, 2 * HOUR].map(|target| step(&running(1), target));
        assert_eq!(steps, [None, Some(HOUR), Some(2 * HOUR)]);
    }
}
