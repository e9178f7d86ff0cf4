//! Flags of the built-in ingress controller.

use coracle_node::{IngressAddress, IngressListeners, IngressSettings};
use ipnet::IpNet;
use std::net::{IpAddr, SocketAddr};

#[derive(Debug, clap::Args)]
pub struct IngressArgs {
    /// Serve the cluster's Ingresses on this server.
    #[arg(long)]
    ingress: bool,
    /// Listen address and port for HTTP.
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "[::]:80",
        requires = "ingress"
    )]
    ingress_http: SocketAddr,
    /// Listen address and port for HTTPS.
    #[arg(
        long,
        value_name = "ADDRESS",
        default_value = "[::]:443",
        requires = "ingress"
    )]
    ingress_https: SocketAddr,
    /// The ingress's address, out of --load-balancer-addresses; one for each IP family. It is stored in the cluster.
    /// `auto` takes a spare one, and `none` none [default: the stored address, or auto].
    #[arg(long, value_name = "IP[,IP]", requires = "ingress")]
    ingress_address: Option<IngressAddress>,
    /// Also serve Ingresses of these classes, nginx or traefik, unless another controller has the class. The list
    /// is stored in the cluster; `none` empties it.
    #[arg(long, value_name = "NAMES", value_delimiter = ',', value_parser = parse_class, requires = "ingress")]
    ingress_classes: Option<Vec<String>>,
    /// Addresses and networks of proxies or tunnels in front of the ingress, whose X-Forwarded-* headers it believes.
    /// Use the same on every server.
    #[arg(long, value_name = "CIDRS", value_delimiter = ',', value_parser = parse_proxy, requires = "ingress")]
    ingress_trusted_proxies: Vec<IpNet>,
}

fn parse_class(text: &str) -> Result<String, String> {
    let name = text.trim();
    if name == "none" || coracle_ingress_rules::classes::can_take_over(name) {
        return Ok(name.to_owned());
    }
    Err("write nginx, traefik or none; for another class, create an IngressClass with the controller coracle.dev/ingress".to_owned())
}

fn parse_proxy(text: &str) -> Result<IpNet, &'static str> {
    let text = text.trim();
    let address = text
        .parse::<IpAddr>()
        .map(|address| address.to_canonical().into());
    address
        .or_else(|_| text.parse())
        .map_err(|_| "write an address or a network, such as 10.42.0.0/16")
}

impl IngressArgs {
    pub fn settings(self) -> Result<Option<IngressSettings>, anyhow::Error> {
        let Some(listeners) = self.listen_addresses() else {
            return Ok(None);
        };
        let mut other_classes = self.ingress_classes;
        if let Some(names) = &mut other_classes
            && names.iter().any(|name| name == "none")
        {
            anyhow::ensure!(
                names.len() == 1,
                "--ingress-classes takes either `none` or names"
            );
            names.clear();
        }

        Ok(Some(IngressSettings {
            listeners,
            address: self.ingress_address,
            other_classes,
            trusted_proxies: self.ingress_trusted_proxies,
        }))
    }

    pub fn listen_addresses(&self) -> Option<IngressListeners> {
        self.ingress.then_some(IngressListeners {
            http: self.ingress_http,
            https: self.ingress_https,
        })
    }
}
