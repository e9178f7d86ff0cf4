//! Decides from probes, their answers and inquiries whether one node is reachable. Pure.

use std::time::Duration;
use tokio::time::Instant;

/// Between probes while they are answered,
pub const INTERVAL: Duration = Duration::from_millis(400);
/// and after one was not. Many quick probes tell loss from an outage.
const QUICK_INTERVAL: Duration = Duration::from_millis(50);
/// The silence that makes an outage: longer than a stall of a second, as Wi-Fi has them.
const PATIENCE_MIN: Duration = Duration::from_millis(1100);
/// On a link that has had long silences, it is half as long again as those, up to this,
const PATIENCE_MAX: Duration = Duration::from_millis(2500);
/// for this long.
const PATIENCE_MEMORY: Duration = Duration::from_mins(10);
/// So that time in which this node did not run counts for nothing.
const UNANSWERED_MIN: u32 = 10;
/// An inquiry takes at most this long, so it begins that much before the patience ends.
pub const INQUIRY_TIME: Duration = Duration::from_millis(550);
/// Between inquiries about a node that gives no sign of life,
const INQUIRY_PAUSE: Duration = Duration::from_secs(5);
/// and about one that does.
const QUICK_INQUIRY_PAUSE: Duration = Duration::from_millis(300);
/// A node that may have rebooted, or that comes and goes, is avoided for this long after it has returned.
const HOLD_DOWN: Duration = Duration::from_secs(10);
/// A second outage within this time means that it comes and goes.
const FLAP_WINDOW: Duration = Duration::from_mins(1);
/// The longest pause of probes to a node that is alive but answers none, as behind a firewall.
const DEAF_PAUSE_MAX: Duration = Duration::from_mins(1);

/// The result of an inquiry over the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Finding {
    Serving,
    /// It answers, but does not forward packets yet.
    Starting,
    ReachedByOthers,
    Silent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    Reached,
    Avoided,
    Gone { since: Instant },
}

#[derive(Debug)]
pub struct Detector {
    next_probe: Instant,
    /// When the first probe after the last answer was sent, and how many were.
    silence: Option<(Instant, u32)>,
    patience: (Duration, Instant),
    /// `None`: an inquiry is under way.
    next_inquiry: Option<Instant>,
    /// What the inquiry about this silence has found, if it was no answer.
    finding: Option<Finding>,
    /// Since when it is down, and whether for others too.
    outage: Option<(Instant, bool)>,
    /// When the last outage ended, and whether the node is held down after it.
    returned: Option<(Instant, bool)>,
    deaf_pause: Duration,
}

impl Detector {
    pub fn new(now: Instant) -> Detector {
        Detector {
            next_probe: now,
            silence: None,
            patience: (PATIENCE_MIN, now),
            next_inquiry: Some(now),
            finding: None,
            outage: None,
            returned: None,
            deaf_pause: Duration::ZERO,
        }
    }

    pub fn next_probe(&self) -> Instant {
        self.next_probe
    }

    /// Whether it has missed a probe, or is down.
    pub fn is_doubted(&self) -> bool {
        self.outage.is_some() || self.silence.is_some_and(|(_, count)| count > 3)
    }

    fn patience(&self, now: Instant) -> Duration {
        if now - self.patience.1 < PATIENCE_MEMORY {
            self.patience.0
        } else {
            PATIENCE_MIN
        }
    }

    /// Whether to send a probe now. Pass on all answers that have arrived first.
    pub fn begin_probe(&mut self, now: Instant, interval: Duration) -> bool {
        if now < self.next_probe {
            return false;
        }
        let (since, count) = self.silence.unwrap_or((now, 0));
        self.silence = Some((since, count.saturating_add(1)));
        self.next_probe = now
            + if count > 0 && self.outage.is_none() {
                QUICK_INTERVAL
            } else {
                interval
            };
        true
    }

    pub fn answered(&mut self, now: Instant) {
        let Some((since, count)) = self.silence.take() else {
            return;
        };
        (self.finding, self.deaf_pause) = (None, Duration::ZERO);
        let lasted = now - since;
        if count > 1 && lasted < PATIENCE_MAX && lasted * 3 / 2 > PATIENCE_MIN {
            self.patience = (
                (lasted * 3 / 2).clamp(self.patience(now), PATIENCE_MAX),
                now,
            );
        }
        if count > 1 {
            self.next_inquiry = self.next_inquiry.map(|_| now);
        }
    }

    /// Whether to begin an inquiry now.
    pub fn begin_inquiry(&mut self, now: Instant) -> bool {
        let is_suspected = self.finding.is_none()
            && self.silence.is_some_and(|(since, count)| {
                count > 3 && now - since + INQUIRY_TIME >= self.patience(now)
            });
        let is_due = (is_suspected || self.outage.is_some())
            && self.next_inquiry.is_some_and(|at| at <= now);
        if is_due {
            self.next_inquiry = None;
        }
        is_due
    }

    pub fn inquired(&mut self, finding: Finding, now: Instant) {
        let is_silent = self.silence.is_some_and(|(_, count)| count > 3);
        let pause = if self.outage.is_none() {
            Duration::ZERO
        } else if is_silent && finding == Finding::Silent {
            INQUIRY_PAUSE
        } else {
            QUICK_INQUIRY_PAUSE
        };
        self.next_inquiry = Some(now + pause);
        match (finding, self.outage) {
            (Finding::Serving, _) | (Finding::Starting, None) => {
                if let Some((since, _)) = self.outage.take() {
                    let is_flapping = self
                        .returned
                        .is_some_and(|(at, _)| since.saturating_duration_since(at) < FLAP_WINDOW);
                    self.returned = Some((now, is_flapping || now - since > HOLD_DOWN));
                }
                if is_silent {
                    (self.silence, self.finding, self.next_probe) =
                        (None, None, now + self.deaf_pause);
                    self.deaf_pause = (self.deaf_pause * 2 + INTERVAL).min(DEAF_PAUSE_MAX);
                }
            }
            (Finding::Starting, Some(_)) => {}
            (_, None) => self.finding = is_silent.then_some(finding),
            (Finding::ReachedByOthers, Some((since, _))) => self.outage = Some((since, false)),
            (Finding::Silent, Some((since, was_gone))) => {
                self.outage = Some(if is_silent && !was_gone {
                    (now, true)
                } else {
                    (since, was_gone)
                });
            }
        }
    }

    pub fn verdict(&mut self, now: Instant) -> Verdict {
        if let (None, Some(finding), Some((since, count))) =
            (self.outage, self.finding, self.silence)
            && count >= UNANSWERED_MIN
            && now - since >= self.patience(now)
        {
            self.outage = Some((since, finding == Finding::Silent));
        }
        match self.outage {
            Some((since, true)) => Verdict::Gone { since },
            Some(_) => Verdict::Avoided,
            None if self
                .returned
                .is_some_and(|(at, is_held)| is_held && now - at < HOLD_DOWN) =>
            {
                Verdict::Avoided
            }
            None => Verdict::Reached,
        }
    }
}
