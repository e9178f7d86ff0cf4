//! Resolves names outside the cluster from the cache or with resolvers: the node's, or those of one domain or pod.

mod outage;

use super::cache::{Cache, CachedAnswer, Key};
use super::exchange::{self, Response};
use super::health::Health;
use super::query_limit::QueryLimit;
use super::request::Request;
use super::resolvers::{PORT, Resolvers};
use super::stored_answer::StoredAnswer;
use coracle_dns_rules::Upstream;
use coracle_node_health::duties::Duty;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::fs::File;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Timeout for all resolvers together. The C library gives up after five seconds.
const TIMEOUT: Duration = Duration::from_millis(4500);

/// `None`: no resolver answered.
type SharedAnswer = Option<Arc<StoredAnswer>>;
type InFlight = Shared<BoxFuture<'static, SharedAnswer>>;

#[derive(Debug)]
pub struct Forwarder {
    inner: Mutex<Inner>,
    /// Notified when a question gets no conclusive answer.
    failure: Notify,
    /// `None` for the node's resolvers.
    zone: Option<String>,
    forces_tcp: bool,
    duty: Duty,
    /// The network namespace of the pod that has named the resolvers. They are no duty of the node.
    pod: Option<Arc<File>>,
    pub(super) limit: QueryLimit,
}

#[derive(Debug)]
struct Inner {
    resolvers: Resolvers,
    health: Health,
    cache: Cache,
    /// Questions in progress. Equal questions share one answer; that also ends the loop if a resolver sends our own
    /// question back to us.
    in_flight: HashMap<Key, InFlight>,
    last_answered: Option<Key>,
    /// The last question, if it has failed.
    last_failed: Option<Key>,
}

impl Key {
    pub fn of(request: &Request) -> Key {
        Key {
            question: request.question_bytes.to_ascii_lowercase().into(),
            dnssec: request.edns.is_some_and(|edns| edns.dnssec),
            checking_disabled: request.checking_disabled,
        }
    }
}

impl Forwarder {
    pub fn new(resolvers: Resolvers, cache_bytes: usize) -> Arc<Forwarder> {
        Arc::new(Forwarder::with_resolvers(resolvers, cache_bytes))
    }

    pub(super) fn for_domain(upstream: &Upstream, cache_bytes: usize) -> Arc<Forwarder> {
        Arc::new(Forwarder {
            zone: Some(upstream.zone.clone()),
            forces_tcp: upstream.forces_tcp,
            duty: outage::duty_of(upstream),
            ..Forwarder::with_resolvers(Resolvers::fixed(upstream.servers.clone()), cache_bytes)
        })
    }

    /// As under Docker, nothing is cached, and the questions obey the pod's routes and policies, such as those of a VPN.
    pub(crate) fn for_pod(servers: &[IpAddr], namespace: Arc<File>) -> Arc<Forwarder> {
        let servers = servers.iter().map(|server| SocketAddr::new(*server, PORT));
        Arc::new(Forwarder {
            pod: Some(namespace),
            ..Forwarder::with_resolvers(Resolvers::fixed(servers.collect()), 0)
        })
    }

    fn with_resolvers(resolvers: Resolvers, cache_bytes: usize) -> Forwarder {
        let inner = Mutex::new(Inner {
            resolvers,
            health: Health::default(),
            cache: Cache::new(cache_bytes),
            in_flight: HashMap::new(),
            last_answered: None,
            last_failed: None,
        });
        Forwarder {
            inner,
            failure: Notify::new(),
            zone: None,
            forces_tcp: false,
            duty: outage::FORWARDING,
            pod: None,
            limit: QueryLimit::default(),
        }
    }

    /// Locked for look-ups only, never across an await.
    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock()
    }

    /// The cached answer, if any.
    pub fn cached(&self, key: &Key) -> Option<CachedAnswer> {
        self.inner().cache.get(key, Instant::now())
    }

    /// The answer, or an expired one if no resolver has a newer one. `None`: no resolver answered.
    ///
    /// Do not drop this future early: other callers may depend on it to drive the shared question.
    pub async fn resolve(self: &Arc<Self>, key: &Key) -> Option<CachedAnswer> {
        let pending = {
            let mut inner = self.inner();
            let mut fresh = || self.clone().query(key.clone()).boxed().shared();
            inner
                .in_flight
                .entry(key.clone())
                .or_insert_with(&mut fresh)
                .clone()
        };
        let answer = pending.await;
        if answer.as_ref().is_none_or(|answer| !answer.is_conclusive()) {
            let stale = self.inner().cache.get_stale(key, Instant::now());
            if stale.is_some() {
                return stale;
            }
        }
        answer.map(|answer| CachedAnswer { answer, age_s: 0 })
    }

    async fn query(self: Arc<Self>, key: Key) -> SharedAnswer {
        let mut fallback = None;
        let result = tokio::time::timeout(TIMEOUT, self.query_each(&key, &mut fallback)).await;
        let answer = result.ok().flatten().or(fallback).map(Arc::new);
        let mut inner = self.inner();
        inner.in_flight.remove(&key);
        if answer.as_ref().is_some_and(|answer| answer.is_conclusive()) {
            inner.last_answered = Some(key.clone());
            inner.last_failed = None;
            if self.pod.is_none() {
                self.duty.succeeded();
            }
        } else {
            inner.last_failed = Some(key.clone());
            self.failure.notify_one();
        }

        if let Some(answer) = &answer {
            inner.cache.put(key, answer.clone(), Instant::now());
        }
        answer
    }

    /// Asks the reachable resolvers one after the other, until one answers conclusively. The best other response is
    /// left in `untold`.
    async fn query_each(
        &self,
        key: &Key,
        untold: &mut Option<StoredAnswer>,
    ) -> Option<StoredAnswer> {
        while untold.is_none() {
            let servers = self.reachable();
            if servers.is_empty() {
                return None;
            }
            for server in servers {
                match self.query_one(server, key).await {
                    Ok(answer) if answer.is_conclusive() => return Some(answer),
                    // A truncated answer is better than none.
                    Ok(answer) if untold.is_none() || answer.is_truncated() => {
                        *untold = Some(answer);
                    }
                    Ok(_) => {}
                    // Connection errors return at once; count them, or this loop would repeat without a pause.
                    Err(_) => self.inner().health.timed_out(server, Instant::now()),
                }
            }
        }
        None
    }

    async fn query_one(&self, server: SocketAddr, key: &Key) -> io::Result<StoredAnswer> {
        // Clients that want signatures (DNSSEC) need EDNS.
        let mut edns = key.dnssec || self.inner().health.use_edns(server, Instant::now());
        loop {
            let response = if self.forces_tcp {
                exchange::query_without_udp(server, key, edns).await?
            } else {
                exchange::query(server, self.pod.as_ref(), key, edns).await?
            };
            let mut inner = self.inner();
            match response {
                Response::Answer(answer) => {
                    inner.health.answered(server, edns, Instant::now());
                    return Ok(answer);
                }
                // Only returned for questions with EDNS.
                Response::NoEdns => {
                    inner.health.refused_edns(server, Instant::now());
                    edns = false;
                }
            }
        }
    }

    fn reachable(&self) -> Vec<SocketAddr> {
        let now = Instant::now();
        let inner = &mut *self.inner();
        let servers = inner.resolvers.current(now);
        inner.health.reachable(servers, now)
    }
}

#[cfg(test)]
mod tests;
