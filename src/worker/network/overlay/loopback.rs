//! Lets the node reach other nodes' pods from its loopback address, for the Services that answer there.

use super::OverlayConfig;
use crate::nft::{self, Chain};
use crate::{NetworkError, sysctl};

/// Keeps others from the programs that listen on the node's loopback only. Answers pass, because they get their loopback
/// address back later.
pub fn guard(config: &OverlayConfig) -> Chain {
    let device = &config.device;
    Chain::base("overlay-guard", "type filter hook prerouting priority raw")
        .rule(format!("iifname \"{device}\" ip daddr 127.0.0.0/8 drop"))
        .rule(format!("iifname \"{device}\" ip saddr 127.0.0.0/8 drop"))
}

/// Routes loopback addresses on the device, but never without the guard.
pub async fn ensure(config: &OverlayConfig) -> Result<(), NetworkError> {
    let guarded = nft::apply(nft::replace(&config.table, "", &[guard(config)])).await;
    if guarded.is_ok() {
        sysctl::allow_loopback_routing(&config.device)?;
    }
    nft::survive_crash(guarded)
}
