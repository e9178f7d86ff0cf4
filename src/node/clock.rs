//! Raises the time floor from the system clock while that is synchronised.
//!
//! An NTP client marks the kernel's clock as synchronised. Other nodes get the time floor from servers' handshakes.
#![allow(unsafe_code)] // adjtimex(2) is not wrapped by nix.

use coracle_containment::storage::report_problem;
use coracle_mesh::TimeFloor;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio_util::sync::CancellationToken;

/// Interval between checks. The floor advances by itself; only jumps matter.
const CHECK_INTERVAL: Duration = Duration::from_mins(10);

/// A join token lasts an hour by default.
const AHEAD_MAX: Duration = Duration::from_mins(30);

/// Runs until `stop`.
pub async fn follow_system_clock(time: TimeFloor, stop: CancellationToken) {
    loop {
        match synchronised_now() {
            Some(now) if time.raise(now) => tracing::info!("the system clock is synchronised; the time floor is now {now}"),
            Some(now) if time.now() > now + AHEAD_MAX.as_secs() => report_problem(
                "a node's time floor is ahead of its synchronised clock, so it takes certificates and tokens for expired".to_owned(),
                "run `coracle certs reset-time` on a computer with the right time",
                CHECK_INTERVAL,
            ),
            _ => {}
        }
        tokio::select! {
            () = tokio::time::sleep(CHECK_INTERVAL) => {}
            () = stop.cancelled() => return,
        }
    }
}

/// Unix time, if the kernel reports a synchronised clock.
fn synchronised_now() -> Option<u64> {
    // SAFETY: the structure contains only numbers, so zero is valid; without a mode bit the kernel only fills it in.
    let (state, status) = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut timex), timex.status)
    };
    if !is_synchronised(state, status) {
        return None;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(now.as_secs())
}

/// Whether adjtimex(2) returned neither the state `TIME_ERROR` nor the status `STA_UNSYNC`.
fn is_synchronised(state: libc::c_int, status: libc::c_int) -> bool {
    state >= 0 && state != libc::TIME_ERROR && status & libc::STA_UNSYNC == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_clock_that_is_kept_right_vouches() {
        for (state, status, right) in [
            (libc::TIME_OK, libc::STA_PLL, true),
            (libc::TIME_OK, 0, true),
            (libc::TIME_OK, libc::STA_UNSYNC, false),
            (libc::TIME_ERROR, libc::STA_PLL | libc::STA_UNSYNC, false),
            (libc::TIME_ERROR, 0, false),
            (-1, 0, false),
        ] {
            assert_eq!(is_synchronised(state, status), right, "{state} {status}");
        }
    }
}
