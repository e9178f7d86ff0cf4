//! Flags of the built-in ingress controller.

use coracle_node::IngressListeners;
use std::net::SocketAddr;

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
}

impl IngressArgs {
    pub fn listen_addresses(&self) -> Option<IngressListeners> {
        self.ingress.then_some(IngressListeners {
            http: self.ingress_http,
            https: self.ingress_https,
        })
    }
}
