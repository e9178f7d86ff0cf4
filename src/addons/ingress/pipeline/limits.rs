//! Limits the requests of each client address to an Ingress, like nginx's `limit_req` and `limit_conn`.

use coracle_client::token_bucket::{Rate, TokenBucket};
use coracle_ingress_rules::route::{ClientLimits, Route};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// For each of the two generations. A client takes about 100 bytes.
const CLIENTS_MAX: usize = 3500;

#[derive(Debug, thiserror::Error)]
#[error("too many requests from this address; try again later")]
pub struct LimitExceeded;

/// A request counts as running until this is dropped.
pub type Permit = Arc<()>;

#[derive(Default)]
struct Usage {
    second: TokenBucket,
    minute: TokenBucket,
    running: Permit,
}

impl Usage {
    /// A refused request uses no token.
    fn admit(
        &mut self,
        limits: &ClientLimits,
        now: Duration,
    ) -> Result<Option<Permit>, LimitExceeded> {
        if limits
            .concurrent
            .is_some_and(|limit| Arc::strong_count(&self.running) > limit.get() as usize)
        {
            return Err(LimitExceeded);
        }

        let take = |mut bucket: TokenBucket, limit: Option<NonZeroU32>, period: Duration| {
            let rate = limit.map(|limit| Rate {
                burst: limit
                    .get()
                    .saturating_mul(limits.burst_multiplier)
                    .saturating_add(1),
                interval: period / limit.get(),
            });
            let has_token = rate.is_none_or(|rate| bucket.take(rate, now));
            has_token.then_some(bucket).ok_or(LimitExceeded)
        };
        let second = take(self.second, limits.per_second, Duration::from_secs(1))?;
        self.minute = take(self.minute, limits.per_minute, Duration::from_mins(1))?;
        self.second = second;
        Ok(limits.concurrent.map(|_| self.running.clone()))
    }
}

/// Forgets a client that sends nothing while a whole generation fills.
#[derive(Default)]
struct Clients {
    current: HashMap<u64, Usage>,
    previous: HashMap<u64, Usage>,
}

impl Clients {
    fn usage(&mut self, key: u64) -> &mut Usage {
        if self.current.len() >= CLIENTS_MAX {
            self.previous = std::mem::take(&mut self.current);
        }
        self.current
            .entry(key)
            .or_insert_with(|| self.previous.remove(&key).unwrap_or_default())
    }
}

pub struct Limiter {
    clients: Mutex<Clients>,
    hasher: RandomState,
    started: Instant,
}

impl Limiter {
    pub fn new() -> Limiter {
        Limiter {
            clients: Mutex::default(),
            hasher: RandomState::new(),
            started: Instant::now(),
        }
    }

    pub fn admit(&self, route: &Route, address: IpAddr) -> Result<Option<Permit>, LimitExceeded> {
        let Some(limits) = &route.policy.limits else {
            return Ok(None);
        };
        if limits
            .exempt
            .iter()
            .any(|network| network.contains(&address))
        {
            return Ok(None);
        }

        // A bucket is valid only for its rate, so changed limits start afresh.
        let key = self
            .hasher
            .hash_one((&route.namespace, &route.owner, limits, address));
        self.clients
            .lock()
            .usage(key)
            .admit(limits, self.started.elapsed())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routes::tests::{annotated, ingress};
    use coracle_ingress_rules::annotations::translate;

    fn route(annotations: &[&str]) -> Arc<Route> {
        translate(
            &annotated(ingress("web", &[]), annotations),
            &serde_json::Value::Null,
        )
        .routes
        .routes
        .remove(0)
    }

    #[test]
    fn a_burst_is_followed_by_the_rate() {
        for (annotations, expected) in [
            (&["limit-rps=2"][..], [11, 2, 11]),
            (
                &["limit-rps=2", "limit-rpm=4", "limit-burst-multiplier=1"],
                [3, 2, 2],
            ),
        ] {
            let route = route(annotations);
            let limits = route.policy.limits.as_ref().unwrap();
            let mut usage = Usage::default();

            let admitted = [0, 1, 30]
                .map(Duration::from_secs)
                .map(|now| (0..50).filter(|_| usage.admit(limits, now).is_ok()).count());
            assert_eq!(admitted, expected);
        }
    }

    #[test]
    fn many_other_clients_neither_grow_the_table_nor_free_a_busy_one() {
        let route = route(&["limit-connections=1", "limit-whitelist=0.0.0.1"]);
        let limiter = Limiter::new();
        let admit = |number: usize| limiter.admit(&route, (number as u32).to_be_bytes().into());

        let running = [admit(0), admit(1), admit(1)].map(Result::unwrap);
        for other in 2..3 * CLIENTS_MAX {
            assert!(admit(other).is_ok() && admit(0).is_err());
        }
        assert!(limiter.clients.lock().current.len() <= CLIENTS_MAX);

        drop(running);
        assert!(admit(0).is_ok());
    }
}
