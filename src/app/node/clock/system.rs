//! Whether the system clock is synchronised. An NTP client marks the kernel's clock as such.
#![allow(unsafe_code)] // adjtimex(2) is not wrapped by nix.

pub fn is_clock_synchronised() -> bool {
    // SAFETY: the structure contains only numbers, so zero is valid; without a mode bit the kernel only fills it in.
    let (state, status) = unsafe {
        let mut timex: libc::timex = std::mem::zeroed();
        (libc::adjtimex(&raw mut timex), timex.status)
    };
    is_synchronised(state, status)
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
