//! Keeps a node down after SIGPWR, although its service starts it again at once. The hold ends by itself, because the power
//! may return before the UPS cuts it.

use super::stop_signals::{StopReason, StopSignals};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

/// In the run directory: the boot's ID and the uptime at the signal.
const FILE: &str = "power-failure";
/// In the run directory: the next signal comes from `coracle move-data`. If that command is killed, the node must return at once.
pub const NO_HOLD_FILE: &str = "no-power-hold";
/// A UPS signals when it has some minutes left.
const HOLD_TIME: Duration = Duration::from_mins(10);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A time that does not depend on the wall clock.
struct BootTime {
    boot: String,
    seconds: f64,
}

impl BootTime {
    fn now_as_text() -> io::Result<String> {
        Ok(fs::read_to_string("/proc/sys/kernel/random/boot_id")?
            + &fs::read_to_string("/proc/uptime")?)
    }

    fn parse(text: &str) -> Option<BootTime> {
        let mut words = text.split_whitespace();
        Some(BootTime {
            boot: words.next()?.to_owned(),
            seconds: words.next()?.parse().ok()?,
        })
    }
}

/// A damaged file holds nothing: the node must not stay down for good.
fn holds(signalled: &str, now: &str) -> bool {
    BootTime::parse(signalled)
        .zip(BootTime::parse(now))
        .is_some_and(|(signalled, now)| {
            signalled.boot == now.boot
                && (0.0..HOLD_TIME.as_secs_f64()).contains(&(now.seconds - signalled.seconds))
        })
}

pub struct PowerHold {
    file: PathBuf,
}

impl PowerHold {
    pub fn new(run_dir: &Path) -> PowerHold {
        PowerHold {
            file: run_dir.join(FILE),
        }
    }

    pub fn begin(&self) {
        if fs::remove_file(self.file.with_file_name(NO_HOLD_FILE)).is_ok() {
            return;
        }
        if let Err(error) = BootTime::now_as_text().and_then(|now| fs::write(&self.file, now)) {
            tracing::warn!(%error, "cannot record the power failure, so the next start runs the pods at once");
        }
    }

    fn is_active(&self) -> bool {
        let checked = fs::read_to_string(&self.file)
            .and_then(|text| Ok(holds(&text, &BootTime::now_as_text()?)));
        checked.unwrap_or_else(|error| {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read {}; starting anyway", self.file.display());
            }
            false
        })
    }

    /// Waits until the node may start. Breaks if a signal stops it first.
    pub async fn wait(&self, signals: &mut StopSignals, data_dir: &Path) -> ControlFlow<()> {
        if self.is_active() {
            tracing::warn!(
                "the power is failing: the node starts {} minutes after the last SIGPWR, or when {} is deleted",
                HOLD_TIME.as_secs() / 60,
                self.file.display()
            );
        }

        while self.is_active() {
            match tokio::time::timeout(CHECK_INTERVAL, signals.next_reason(data_dir)).await {
                Ok(StopReason::PowerFailure) => self.begin(),
                Ok(_) => return ControlFlow::Break(()),
                Err(_) => {}
            }
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hold_ends_with_its_time_or_its_boot() {
        assert!(holds("a\n100.5 7", "a\n700.0 9"));
        assert!(!holds("a\n100.5 7", "a\n701.0 9"));
        assert!(!holds("a\n100.5 7", "b\n101.0 9"));
        assert!(!holds("", "a\n1 1") && !holds("a inf", "a\n1 1"));
    }
}
