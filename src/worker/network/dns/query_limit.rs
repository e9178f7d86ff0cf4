//! Limits the questions that wait for one forwarder, in total and per client. So a dead resolver holds up only its
//! own domain.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Limit in total. Each question holds a socket and some KiB.
const TOTAL_MAX: u32 = 256;
/// Limit per client. A browser looks up dozens of names at once; a pod that floods leaves three quarters to the others.
const PER_CLIENT_MAX: u32 = 64;

/// Clones share the same counts.
#[derive(Debug, Clone, Default)]
pub struct QueryLimit(Arc<Mutex<HashMap<IpAddr, u32>>>);

/// Counted until dropped.
#[derive(Debug)]
pub struct QueryPermit {
    shares: QueryLimit,
    asker: IpAddr,
}

impl QueryLimit {
    /// `None`: the client, or all clients together, reached the limit.
    pub fn acquire(&self, asker: IpAddr) -> Option<QueryPermit> {
        let mut counts = self.0.lock();
        let all: u32 = counts.values().sum();
        let own = counts.get(&asker).copied().unwrap_or_default();
        if all >= TOTAL_MAX || own >= PER_CLIENT_MAX {
            return None;
        }
        counts.insert(asker, own + 1);
        Some(QueryPermit {
            shares: self.clone(),
            asker,
        })
    }
}

impl Drop for QueryPermit {
    fn drop(&mut self) {
        let mut counts = self.shares.0.lock();
        if let Some(own) = counts.get_mut(&self.asker) {
            *own -= 1;
            if *own == 0 {
                counts.remove(&self.asker);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_each_client() {
        let shares = QueryLimit::default();
        let asker = |number: u8| IpAddr::from([10, 42, 0, number]);
        let flood: Vec<_> = (0..1000).filter_map(|_| shares.acquire(asker(2))).collect();
        assert_eq!(flood.len() as u32, PER_CLIENT_MAX);
        assert!(shares.acquire(asker(3)).is_some());
        drop(flood);
        assert!(shares.0.lock().is_empty());
        let many = (0..=200u8)
            .cycle()
            .take(1000)
            .filter_map(|number| shares.acquire(asker(number)));
        assert_eq!(many.collect::<Vec<_>>().len() as u32, TOTAL_MAX);
    }
}
