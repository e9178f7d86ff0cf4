//! The options of `coracle up` for the death of a board.

use coracle_api::kinds::TOLERATION_SECONDS;
use coracle_node::FailoverSettings;
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Failover, on servers")]
pub struct FailoverArgs {
    /// A free address of the LAN at which a healthy server answers for the API. Use the same on every server.
    #[arg(long, value_name = "ADDRESS")]
    api_address: Option<IpAddr>,
    /// Start pods that may run twice elsewhere when their node has been gone for 8 s. It applies to the whole cluster, and
    /// is stored in the ConfigMap kube-system/coracle-failover.
    #[arg(long, value_name = "BOOL", num_args = 0..=1, default_missing_value = "true")]
    fast_failover: Option<bool>,
    /// How long new pods stay on a node that is not ready. Use the same on every server [default: 300].
    #[arg(long, value_name = "SECONDS")]
    default_not_ready_toleration_seconds: Option<u32>,
    /// How long new pods stay on a node that is lost. Use the same on every server [default: 300].
    #[arg(long, value_name = "SECONDS")]
    default_unreachable_toleration_seconds: Option<u32>,
}

impl FailoverArgs {
    /// `listen`: where the API listens.
    pub fn settings(&self, is_agent: bool, listen: SocketAddr) -> anyhow::Result<FailoverSettings> {
        let given = [
            self.default_not_ready_toleration_seconds,
            self.default_unreachable_toleration_seconds,
        ];
        anyhow::ensure!(
            !is_agent || self.fast_failover.is_none() && given == [None; 2],
            "--fast-failover and the default tolerations work only on servers"
        );
        if let Some(address) = self.api_address {
            anyhow::ensure!(
                !is_agent,
                "--api-address works only on servers; an agent can use that address with --join"
            );
            anyhow::ensure!(
                !address.is_unspecified() && !address.is_loopback() && !address.is_multicast(),
                "--api-address needs a free address of the LAN, and {address} is none"
            );
            anyhow::ensure!(
                listen.ip().is_unspecified() && (listen.is_ipv6() || address.is_ipv4()),
                "with --listen {listen}, the API would not answer at --api-address {address}"
            );
        }
        let ([not_ready, unreachable], [first, second]) = (given, TOLERATION_SECONDS);
        Ok(FailoverSettings {
            api_address: self.api_address,
            is_fast: self.fast_failover,
            toleration_seconds: [
                not_ready.map_or(first, i64::from),
                unreachable.map_or(second, i64::from),
            ],
        })
    }
}
