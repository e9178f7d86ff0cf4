//! Lets the leader carry through the restore of the whole cluster.

use crate::Node;
use crate::membership::removal::NodeRemover;
use anyhow::Context;
use coracle_mesh::{Mesh, PeerId};
use coracle_records::node::KEY_ANNOTATION;
use coracle_restores::cluster::{self, Server};
use coracle_restores::objects::annotation;
use futures::future::BoxFuture;
use serde_json::Value;
use std::sync::Arc;
use tokio::sync::watch;

struct ThisServer {
    name: String,
    mesh: Mesh,
    remover: NodeRemover,
}

impl Server for ThisServer {
    fn name(&self) -> &str {
        &self.name
    }

    fn is_connected(&self, node: &str) -> bool {
        let mut peers = self.mesh.peers().into_iter();
        peers.any(|peer| peer.is_connected() && peer.name.as_deref() == Some(node))
    }

    fn remove<'a>(&'a self, node: &'a Value) -> BoxFuture<'a, Result<(), anyhow::Error>> {
        Box::pin(async move {
            let key = annotation(node, KEY_ANNOTATION)
                .context("no board has joined under its name; delete the Node")?;
            let key = u64::from_str_radix(key, 16).context("the key in its Node is damaged")?;
            self.remover.remove(PeerId(key), true).await?;
            Ok(())
        })
    }
}

impl Node {
    pub(crate) fn start_cluster_restore(
        &mut self,
        leads: &watch::Receiver<bool>,
        name: &str,
        mesh: &Mesh,
        remover: &NodeRemover,
    ) {
        let server = Arc::new(ThisServer {
            name: name.to_owned(),
            mesh: mesh.clone(),
            remover: remover.clone(),
        });
        self.run_leading("restore of the cluster", leads, move |term| {
            let restoring = cluster::run(server.remover.client.clone(), server.clone());
            async move {
                term.run_until_cancelled(restoring).await;
            }
        });
    }
}
