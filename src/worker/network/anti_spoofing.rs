//! Drops packets from pods with a forged source address.
//!
//! Each pod's address has a route to its link, so a packet is valid if the route back to its source is the link it came
//! from. The check runs before all other rules, because policies and Services rely on addresses.

use super::NetworkConfig;
use super::nft::Chain;

pub fn chain(config: &NetworkConfig) -> Chain {
    Chain::base("source-own", "type filter hook prerouting priority raw").rule(format!(
        "iifgroup {} fib saddr . iif oif missing counter drop",
        config.pod_link_group()
    ))
}
