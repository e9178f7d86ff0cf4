//! Limits Endpoints to 1000 addresses, ready ones first.
//! <https://kubernetes.io/docs/concepts/services-networking/service/#over-capacity-endpoints>

use k8s_openapi::api::core::v1::{EndpointAddress, EndpointSubset};

pub const OVER_CAPACITY: &str = "endpoints.kubernetes.io/over-capacity";
/// Maximum number of addresses in one object (upstream's `maxCapacity`).
const ADDRESSES_MAX: usize = 1000;

/// Returns whether addresses were dropped. Each subset keeps a proportional number.
pub fn truncate(subsets: &mut Vec<EndpointSubset>) -> bool {
    let count = |list: &Option<Vec<EndpointAddress>>| list.as_ref().map_or(0, Vec::len);
    let ready: usize = subsets.iter().map(|s| count(&s.addresses)).sum();
    let waiting: usize = subsets.iter().map(|s| count(&s.not_ready_addresses)).sum();
    if ready + waiting <= ADDRESSES_MAX {
        return false;
    }
    let remaining = ADDRESSES_MAX.saturating_sub(ready);
    for subset in subsets.iter_mut() {
        truncate_list(&mut subset.addresses, ADDRESSES_MAX, ready);
        truncate_list(&mut subset.not_ready_addresses, remaining, waiting);
    }
    subsets.retain(|s| s.addresses.is_some() || s.not_ready_addresses.is_some());
    true
}

/// Shortens the list in proportion: `room` of `all` addresses may stay.
fn truncate_list(list: &mut Option<Vec<EndpointAddress>>, limit: usize, all: usize) {
    if let Some(addresses) = list
        && all > limit
    {
        addresses.truncate(addresses.len().saturating_mul(limit) / all.max(1));
        if addresses.is_empty() {
            *list = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ready_addresses_stay_first() {
        let list =
            |count: usize| Some(vec![EndpointAddress::default(); count]).filter(|l| !l.is_empty());
        let subset = |ready, waiting| EndpointSubset {
            addresses: list(ready),
            not_ready_addresses: list(waiting),
            ports: None,
        };
        let sizes = |subsets: &[EndpointSubset]| -> Vec<(usize, usize)> {
            let count = |l: &Option<Vec<EndpointAddress>>| l.as_ref().map_or(0, Vec::len);
            subsets
                .iter()
                .map(|s| (count(&s.addresses), count(&s.not_ready_addresses)))
                .collect()
        };
        for (before, cut, left) in [
            (vec![(600, 400)], false, vec![(600, 400)]),
            (vec![(800, 400)], true, vec![(800, 200)]),
            (vec![(1500, 10), (500, 0)], true, vec![(750, 0), (250, 0)]),
        ] {
            let mut subsets: Vec<_> = before.into_iter().map(|(r, w)| subset(r, w)).collect();
            assert_eq!((truncate(&mut subsets), sizes(&subsets)), (cut, left));
        }
    }
}
