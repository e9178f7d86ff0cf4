//! Parses names for reverse look-ups: `5.0.42.10.in-addr.arpa` (RFC 1035, section 3.5), `….ip6.arpa` (RFC 3596).

use hickory_proto::rr::Name;
use std::net::IpAddr;

/// `None`: the name is not a reverse name, or stands for a whole network.
pub fn address(name: &Name) -> Option<IpAddr> {
    let network = name.parse_arpa_name().ok()?;
    let is_one = network.prefix_len() == network.max_prefix_len();
    is_one.then(|| network.addr())
}
