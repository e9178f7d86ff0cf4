//! Limits the requests that one server has open to sites, so that slow sites leave room for the others and for the hub.

use parking_lot::Mutex;
use std::sync::Arc;

/// Half of the API's connections.
const REQUESTS_MAX: usize = 128;
/// Enough for the watches of a dashboard.
pub(crate) const SITE_REQUESTS_MAX: usize = 48;
/// This many are kept for sites that have fewer than [`FEW_REQUESTS`] open.
const RESERVED_REQUESTS: usize = 32;
const FEW_REQUESTS: usize = 2;

/// The site of each open request.
#[derive(Clone, Default)]
pub(super) struct RequestLimit(Arc<Mutex<Vec<String>>>);

pub(super) struct Permit {
    limit: RequestLimit,
    site: String,
}

impl RequestLimit {
    pub fn acquire(&self, site: &str) -> Option<Permit> {
        let mut open = self.0.lock();
        let own = open.iter().filter(|name| *name == site).count();
        let reserved = if own < FEW_REQUESTS {
            0
        } else {
            RESERVED_REQUESTS
        };
        if own >= SITE_REQUESTS_MAX || open.len() + reserved >= REQUESTS_MAX {
            return None;
        }

        open.push(site.to_owned());
        Some(Permit {
            limit: self.clone(),
            site: site.to_owned(),
        })
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut open = self.limit.0.lock();
        if let Some(index) = open.iter().position(|name| *name == self.site) {
            open.swap_remove(index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_sites_leave_room_for_others() {
        let limit = RequestLimit::default();
        let fill = |site: usize| {
            std::iter::from_fn(|| limit.acquire(&site.to_string())).collect::<Vec<_>>()
        };

        let permits: Vec<_> = (0..20).map(fill).collect();
        let counts: Vec<_> = permits.iter().map(Vec::len).collect();
        assert_eq!(counts[..4], [48, 48, 2, 2]);
        assert_eq!(counts.iter().sum::<usize>(), REQUESTS_MAX);

        drop(permits);
        assert_eq!(fill(19).len(), SITE_REQUESTS_MAX);
    }
}
