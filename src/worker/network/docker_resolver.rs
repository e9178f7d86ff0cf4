//! Leads Docker's resolver address, which the configuration of many proxies names, to the cluster's DNS.
//!
//! It takes rules in the pod's own network namespace. A socket there would take port 53 from a service such as Pi-hole.

use super::{NetworkError, nft, sysctl, veth};
use std::fs::File;
use std::net::Ipv4Addr;
use std::sync::Arc;

const ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

pub async fn ensure(namespace: Arc<File>, resolver: Ipv4Addr) -> Result<(), NetworkError> {
    veth::in_namespace(namespace, veth::POD_LINK.to_owned(), move || {
        // The setting comes last, so it shows that an earlier process has finished.
        if sysctl::allows_loopback_routing(veth::POD_LINK)? {
            return Ok(());
        }
        let redirect =
            |protocol| format!("ip daddr {ADDRESS} {protocol} dport 53 dnat ip to {resolver}");
        let chains = [
            nft::Chain::base("resolver", "type nat hook output priority -100")
                .rule(redirect("udp"))
                .rule(redirect("tcp")),
            nft::Chain::base(
                "resolver-source",
                "type nat hook postrouting priority srcnat",
            )
            .rule(format!(
                "ip saddr 127.0.0.0/8 ip daddr {resolver} masquerade"
            )),
        ];
        nft::run_nft(&["-f", "-"].map(str::to_owned), || {
            nft::replace("coracle", "", &chains)
        })?;
        sysctl::allow_loopback_routing(veth::POD_LINK)
    })
    .await
}
