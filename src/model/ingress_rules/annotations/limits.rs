//! The annotations that limit each client's requests.

use super::access::networks;
use super::reader::Reader;
use super::values::number;
use crate::route::ClientLimits;
use std::num::NonZeroU32;

/// The default of ingress-nginx.
const BURST_MULTIPLIER: u32 = 5;

/// # Annotations: Rate limits
/// - `limit-rps`, `limit-rpm`: Requests a second or a minute.
/// - `limit-burst-multiplier`: A burst may exceed the rate by this many times the limit. The default is 5.
/// - `limit-connections`: Requests in progress. A WebSocket counts only during its handshake.
/// - `limit-allowlist`, `limit-whitelist`: Addresses and networks without limits.
pub fn limits(reader: &mut Reader) -> Option<ClientLimits> {
    let mut positive = |name| reader.nginx(name, number).and_then(NonZeroU32::new);
    let per_second = positive("limit-rps");
    let per_minute = positive("limit-rpm");
    let concurrent = positive("limit-connections");
    per_second.or(per_minute).or(concurrent)?;

    let burst_multiplier =
        positive("limit-burst-multiplier").map_or(BURST_MULTIPLIER, NonZeroU32::get);
    let exempt = reader
        .nginx("limit-allowlist", networks)
        .or_else(|| reader.nginx("limit-whitelist", networks));
    Some(ClientLimits {
        per_second,
        per_minute,
        burst_multiplier,
        concurrent,
        exempt: exempt.unwrap_or_default(),
    })
}
