//! `get --local`: reads from the node on this host only.

use coracle_client::Client;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_kubectl::connect::{ClientArgs, Session};

/// Connects to an agent's replica, or to a server's own store, which may be behind the leader's.
pub fn session(args: &ClientArgs) -> Result<Session, anyhow::Error> {
    anyhow::ensure!(
        args.kubeconfig.is_none() && args.context.is_none(),
        "--local reads from the node on this host (--data-dir) and cannot be combined with --kubeconfig or --context"
    );
    let (client, certificate_authority) = match coracle_node::local_view::connect(&args.data_dir)? {
        Some(client) => (client, None),
        None => own_store(args)?,
    };
    Ok(Session {
        client,
        certificate_authority,
        namespace: args
            .namespace
            .clone()
            .unwrap_or_else(|| "default".to_owned()),
        namespace_explicit: args.namespace.is_some(),
    })
}

fn own_store(args: &ClientArgs) -> Result<(Client, Option<Vec<u8>>), anyhow::Error> {
    let own = args.data_dir.join("admin.kubeconfig");
    anyhow::ensure!(
        own.exists(),
        "{} is not the data directory of a node; set it with --data-dir",
        args.data_dir.display()
    );
    let sources = Sources {
        explicit: Some(own),
        ..Sources::default()
    };
    let endpoint = kubeconfig::load(&sources, None)?;
    let client = Client::new(HttpsTransport::new(&endpoint)?).with_cached_reads();
    Ok((client, endpoint.certificate_authority))
}
