//! What the verbs of the cluster may ask of the node on this host.

use crate::admin::{backup_disk, host};
use anyhow::Context;
use coracle_client::Client;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_mesh::Role;
use coracle_node::ClusterConfig;
use coracle_node::data_dir::host_record::HostRecord;
use coracle_node::membership::cluster_seed::ClusterSeed;
use coracle_records::join_token::text::Token;
use coracle_upgrade::stamp::own_version;
use coracle_verbs::local_node::{LocalNode, MakeToken};
use std::path::Path;

pub struct ThisHost;

impl LocalNode for ThisHost {
    fn version(&self) -> String {
        own_version().to_string()
    }

    fn name(&self, data_dir: &Path) -> Option<String> {
        coracle_node::name_of(data_dir)
    }

    fn session(&self, args: &ClientArgs) -> Result<Session, anyhow::Error> {
        anyhow::ensure!(
            args.kubeconfig.is_none() && args.context.is_none(),
            "--local reads from the node on this host (--data-dir) and cannot be combined with --kubeconfig or --context"
        );
        let (client, certificate_authority) =
            match coracle_node::local_view::connect(&args.data_dir)? {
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

    fn kubeconfig(&self, data_dir: &Path) -> Result<String, anyhow::Error> {
        let path = data_dir.join("admin.kubeconfig");
        let config = ClusterConfig::read(data_dir).ok().flatten();
        anyhow::ensure!(
            path.exists() || config.is_none_or(|known| known.role == Role::Server),
            "this node is not a server and has no administrator's kubeconfig: run `coracle kubeconfig` on a server"
        );
        let text = std::fs::read_to_string(&path).with_context(|| {
            format!(
                "cannot read {}: run this as root, after the node has started (`coracle up`)",
                path.display()
            )
        })?;
        Ok(coracle_node::portable_kubeconfig(&text))
    }

    fn recover_volume(
        &self,
        data_dir: &Path,
        name: &str,
        force: bool,
    ) -> Result<(), anyhow::Error> {
        host::require_root("volume recover")?;
        let host = HostRecord::read(data_dir)?;
        let host = host.context("no node runs here; name one with --node")?;
        Ok(coracle_volumes::recover_here(&host.run_dir, name, force)?)
    }

    fn add_to_seed(&self, path: &Path, make_token: MakeToken) -> Result<Token, anyhow::Error> {
        let mut seed = ClusterSeed::read_or_generate(path)?;
        let (token, stored) = make_token(seed.certificate.as_bytes())?;
        seed.add_token(&stored);
        seed.write(path)?;
        Ok(token)
    }

    fn disk_warning(
        &self,
        directory: &Path,
        data_dir: &Path,
    ) -> Result<Option<String>, anyhow::Error> {
        backup_disk::warning(directory, data_dir)
    }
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
