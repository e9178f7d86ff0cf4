//! Remembers the pauses that servers ask for (RFC 9110, section 10.2.3), for all clients of this process.

use coracle_object::time::parse_http_date;
use http::header::{DATE, RETRY_AFTER};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use reqwest::Url;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// One wrong answer must not silence a site for longer.
const DELAY_MAX: Duration = Duration::from_hours(1);
/// More than a node's images, webhooks and channels that fail at one time.
const URLS_MAX: usize = 128;

static PAUSE_ENDS: Mutex<BTreeMap<Url, Instant>> = Mutex::new(BTreeMap::new());

/// The pause that a failed response asks for, up to an hour.
pub fn requested_delay(status: StatusCode, headers: &HeaderMap) -> Option<Duration> {
    if status != StatusCode::TOO_MANY_REQUESTS && !status.is_server_error() {
        return None;
    }
    Some(retry_after(headers)?.min(DELAY_MAX))
}

/// The header's value, without a limit. A date counts from the server's own, because a board's clock may be wrong.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    let until_date = || {
        let now = headers
            .get(DATE)
            .and_then(|date| parse_http_date(date.as_bytes()));
        let now = now.unwrap_or_else(coracle_object::clock::now);
        u64::try_from(parse_http_date(value.as_bytes())?.as_second() - now.as_second()).ok()
    };

    let seconds = value.parse().ok().or_else(until_date)?;
    Some(Duration::from_secs(seconds))
}

pub fn defer(url: Url, delay: Duration) {
    let now = Instant::now();
    let mut ends = PAUSE_ENDS.lock();
    ends.retain(|_, end| *end > now);
    if ends.len() < URLS_MAX {
        ends.insert(url, now + delay);
    }
}

pub fn remaining(url: &Url) -> Option<Duration> {
    PAUSE_ENDS
        .lock()
        .get(url)?
        .checked_duration_since(Instant::now())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds(status: u16, value: &str) -> Option<u64> {
        let headers = HeaderMap::from_iter([
            (DATE, "Wed, 21 Oct 2015 07:28:00 GMT".parse().unwrap()),
            (RETRY_AFTER, value.parse().unwrap()),
        ]);
        requested_delay(status.try_into().unwrap(), &headers).map(|delay| delay.as_secs())
    }

    #[test]
    fn seconds_and_dates_count() {
        assert_eq!(seconds(429, " 5 "), Some(5));
        assert_eq!(seconds(503, "Wed, 21 Oct 2015 07:38:00 GMT"), Some(600));
        assert_eq!(seconds(503, "Wed, 21 Oct 2015 07:18:00 GMT"), None);
        assert_eq!(seconds(200, "5"), None);
    }

    proptest::proptest! {
        #[test]
        fn no_value_asks_for_more_than_an_hour(value in "[ -~]{0,30}|[0-9]{1,25}") {
            proptest::prop_assert!(seconds(429, &value) <= Some(3600));
        }
    }
}
