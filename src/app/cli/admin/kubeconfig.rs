//! `coracle kubeconfig`: prints the administrator's kubeconfig of the node on this host.

use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::output;
use coracle_mesh::join::Role;
use coracle_node::ClusterConfig;
use std::path::Path;
use std::process::ExitCode;

pub fn run(data_dir: &Path) -> Outcome {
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
    output::write_bytes(coracle_node::portable_kubeconfig(&text).as_bytes());
    Ok(ExitCode::SUCCESS)
}
