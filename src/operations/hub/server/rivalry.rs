//! Decides about several links with one key. No I/O.
//!
//! After a restart, a failover or a new NAT mapping, the old link is dead. In a partitioned site, only one side has a
//! quorum. Links that all keep answering, and are not explained in this way, come from clones.

use super::links::LinkRecord;
use crate::protocol::{ANSWER_TIMEOUT, Origin};
use std::time::Duration;
use tokio::time::Instant;

pub const PROBE_INTERVAL: Duration = Duration::from_secs(2);
/// Long enough for dead rivals to be closed.
const CONFIRM_AFTER: Duration = ANSWER_TIMEOUT.saturating_add(PROBE_INTERVAL);

fn replaces(link: Origin, other: Origin) -> bool {
    link.process == other.process && link.sequence > other.sequence
}

/// Whether both may come from one cluster, for which `link` speaks rather than `other`.
pub fn outranks(link: Origin, other: Origin) -> bool {
    let is_minority = link.server != other.server && !other.has_quorum;
    replaces(link, other) || is_minority && (link.has_quorum || link.server < other.server)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Wait,
    Probe,
    Close,
}

/// The check of one link. The holders of its rivals run their own.
#[derive(Default)]
pub struct Rivalry {
    rival_ids: Vec<u64>,
    began: Option<Instant>,
    probed_at: Option<Instant>,
    awaits_answer: bool,
    pub is_confirmed: bool,
}

impl Rivalry {
    /// Whether [`Rivalry::step`] has to be called although nothing changes.
    pub fn is_running(&self) -> bool {
        self.began.is_some()
    }

    pub fn answered(&mut self) {
        self.awaits_answer = false;
    }

    pub fn step(&mut self, own: Origin, rivals: &[LinkRecord], now: Instant) -> Step {
        if rivals.iter().any(|rival| replaces(rival.origin, own)) {
            return Step::Close;
        }
        if rivals.is_empty() {
            *self = Rivalry::default();
        } else if rivals
            .iter()
            .any(|rival| !self.rival_ids.contains(&rival.id))
        {
            self.began.get_or_insert(now);
        }
        self.rival_ids = rivals.iter().map(|rival| rival.id).collect();

        let Some(began) = self.began else {
            return Step::Wait;
        };
        match self.probed_at {
            Some(at) if self.awaits_answer && now - at >= ANSWER_TIMEOUT => Step::Close,
            Some(_) if self.awaits_answer => Step::Wait,
            Some(at) if at >= began + CONFIRM_AFTER => self.conclude(own, rivals),
            Some(at) if now - at < PROBE_INTERVAL => Step::Wait,
            _ => {
                self.probed_at = Some(now);
                self.awaits_answer = true;
                Step::Probe
            }
        }
    }

    fn conclude(&mut self, own: Origin, rivals: &[LinkRecord]) -> Step {
        if rivals.iter().any(|rival| outranks(rival.origin, own)) {
            return Step::Close;
        }

        self.began = None;
        self.is_confirmed = true;
        Step::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Origin = Origin {
        server: 2,
        process: 20,
        sequence: 0,
        has_quorum: true,
    };

    /// The outcome for a link beside one rival that stays, and its second.
    fn outcome(own: Origin, origin: Origin, answers: bool) -> String {
        let rivals = [LinkRecord {
            origin,
            ..LinkRecord::default()
        }];
        let start = Instant::now();
        let mut rivalry = Rivalry::default();
        for second in 0..60 {
            match rivalry.step(own, &rivals, start + Duration::from_secs(second)) {
                Step::Close => return format!("closed {second}"),
                Step::Probe if answers => rivalry.answered(),
                _ if rivalry.is_confirmed => return format!("confirmed {second}"),
                _ => {}
            }
        }
        panic!("no outcome");
    }

    #[test]
    fn only_links_that_nothing_explains_are_confirmed() {
        let redialled = Origin { sequence: 1, ..OWN };
        let same_server = Origin { process: 21, ..OWN };
        let other_server = Origin {
            server: 3,
            process: 30,
            ..OWN
        };
        let cut_off = |origin| Origin {
            has_quorum: false,
            ..origin
        };

        for (case, own, rival, answers, expected) in [
            ("new NAT mapping", OWN, redialled, false, "closed 0"),
            ("restart", OWN, same_server, false, "closed 8"),
            ("failover", OWN, other_server, false, "closed 8"),
            ("minority", cut_off(OWN), other_server, true, "closed 11"),
            (
                "two minorities",
                cut_off(other_server),
                cut_off(OWN),
                true,
                "closed 11",
            ),
            ("copied card", OWN, same_server, true, "confirmed 11"),
            (
                "copied card, alone",
                cut_off(OWN),
                same_server,
                true,
                "confirmed 11",
            ),
            (
                "copy from a snapshot",
                OWN,
                other_server,
                true,
                "confirmed 11",
            ),
        ] {
            assert_eq!(outcome(own, rival, answers), expected, "{case}");
        }
    }
}
