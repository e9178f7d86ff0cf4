//! Checks a token's times, on boards whose clock may be wrong.
//!
//! Many boards have no battery-backed clock. Until they learn the time, their clock is behind, and so are the times of
//! tokens that they issue. Hence three rules:
//! 1. A clock that is earlier than this program's build is wrong, and tokens are not checked against it.
//! 2. A token that was issued before that date comes from such a clock. If it is bound to an object, it is valid as
//!    long as the object exists. Otherwise it expires once the clock is right, because nothing else would end it.
//! 3. Otherwise the token's times count. But a pod's token from the future is valid: the clock was set back since, and the
//!    token ends with its pod.

use super::Claims;

/// The earliest time that a correct clock can show: the date of the build
/// (<https://reproducible-builds.org/specs/source-date-epoch/>), or else of the source.
pub const FLOOR_SECONDS: i64 = match option_env!("SOURCE_DATE_EPOCH") {
    Some(text) => match i64::from_str_radix(text, 10) {
        Ok(seconds) if seconds > SOURCE_DATE_SECONDS => seconds,
        _ => SOURCE_DATE_SECONDS,
    },
    None => SOURCE_DATE_SECONDS,
};

/// 2026-11-01.
const SOURCE_DATE_SECONDS: i64 = 1_793_491_200;

/// Tolerated difference between the clocks of two nodes, so that a new token works on both.
const CLOCK_SKEW_SECONDS: i64 = 300;

/// Whether a token's times are valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Validity {
    Valid,
    NotYetValid,
    Expired,
}

/// Checks `claims` at the time `now`. `floor` is the earliest correct time. Both are in Unix seconds.
pub fn validity(claims: &Claims, now: i64, floor: i64) -> Validity {
    if now < floor {
        return Validity::Valid;
    }
    if claims.issued_at < floor {
        return if claims.bound().is_some() {
            Validity::Valid
        } else {
            Validity::Expired
        };
    }
    if now > claims.expires_at {
        Validity::Expired
    } else if claims.pod.is_none() && now.saturating_add(CLOCK_SKEW_SECONDS) < claims.not_before {
        Validity::NotYetValid
    } else {
        Validity::Valid
    }
}

/// Waits until the clock shows `time` (Unix seconds); for ever without one.
pub async fn sleep_until(time: Option<i64>) {
    /// The clock may be set meanwhile.
    const STEP_SECONDS: u64 = 60;
    let Some(time) = time else {
        return std::future::pending().await;
    };
    let left = || time.saturating_sub(coracle_object::clock::now().as_second());
    while let Ok(seconds @ 1..) = u64::try_from(left()) {
        tokio::time::sleep(std::time::Duration::from_secs(seconds.min(STEP_SECONDS))).await;
    }
}

#[cfg(test)]
mod tests {
    use super::super::claims::{BoundObject, Object};
    use super::*;

    #[test]
    fn tokens_are_checked_only_by_a_correct_clock() {
        let claims = |issued_at: i64, bound: bool| Claims {
            issued_at,
            not_before: issued_at,
            expires_at: issued_at + 3600,
            pod: bound.then(|| Object::new("p", "u")),
            ..Claims::default()
        };
        let floor = 1_000_000;
        for (issued_at, bound, now, expected) in [
            (floor + 10, false, floor + 20, Validity::Valid),
            (floor + 10, false, floor + 3610, Validity::Valid),
            (floor + 10, false, floor + 3611, Validity::Expired),
            (floor + 10, true, floor + 3611, Validity::Expired),
            (floor + 1000, false, floor + 800, Validity::Valid),
            (floor + 1000, false, floor + 600, Validity::NotYetValid),
            (floor + 1000, true, floor + 600, Validity::Valid),
            // The clock fell back to 1970: no token is checked.
            (floor + 10, false, 5, Validity::Valid),
            // Issued while the clock was wrong.
            (100, true, floor + 5000, Validity::Valid),
            (100, false, floor + 5000, Validity::Expired),
            (100, false, 200, Validity::Valid),
        ] {
            let claims = claims(issued_at, bound);
            assert_eq!(
                validity(&claims, now, floor),
                expected,
                "{issued_at} {bound} {now}"
            );
            assert_eq!(matches!(claims.bound(), Some(BoundObject::Pod(_))), bound);
        }
    }
}
