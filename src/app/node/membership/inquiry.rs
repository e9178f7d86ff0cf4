//! Lets `coracle reset` ask the cluster whether it needs this node's volumes, also in the name of a stopped node.

use super::{ClusterConfig, mesh_config};
use crate::network::overlay;
use coracle_mesh::identity::NodeIdentity;
use coracle_mesh::{Mesh, TimeFloor};
use coracle_volumes::StoredCopy;
use futures::future::join_all;
use std::net::Ipv6Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Time to reach a node, also through a relay.
const TIMEOUT: Duration = Duration::from_secs(5);
/// In the run directory, once the servers have said that they do not need this removed node's volumes.
const RELEASED_FILE: &str = "released";

pub(crate) async fn note_release(mesh: Mesh, run_dir: PathBuf) {
    let (mut released, file) = (mesh.released(), run_dir.join(RELEASED_FILE));
    loop {
        let noted = if *released.borrow_and_update() {
            std::fs::write(&file, "")
        } else {
            coracle_host::remove_if_present(&file)
        };
        if let Err(error) = noted {
            tracing::warn!("{}: {error}", file.display());
        }
        if released.changed().await.is_err() {
            return;
        }
    }
}

/// Clears [`StoredCopy::may_be_last`] where the cluster proves another copy: `node remove` has checked that, or a partner
/// answers.
pub async fn find_other_copies(
    data_dir: &Path,
    run_dir: &Path,
    is_running: bool,
    copies: &mut [StoredCopy],
) -> Result<(), anyhow::Error> {
    let is_doubtful = |copy: &&mut StoredCopy| copy.may_be_last && !copy.partners.is_empty();
    let mut doubtful: Vec<_> = copies.iter_mut().filter(is_doubtful).collect();
    let mut is_released = run_dir.join(RELEASED_FILE).exists();

    if !doubtful.is_empty() && !is_released && !is_running {
        let mesh = connect(data_dir)?;
        let asking = join_all(doubtful.iter_mut().map(|copy| ask(&mesh, data_dir, copy)));
        let mut released = mesh.released();
        tokio::select! {
            _ = tokio::time::timeout(TIMEOUT, asking) => {}
            _ = released.wait_for(|is_released| *is_released) => {}
        }
        is_released = *released.borrow();
        mesh.stop().await;
    }

    for copy in doubtful {
        copy.may_be_last &= !is_released;
    }
    Ok(())
}

fn connect(data_dir: &Path) -> Result<Mesh, anyhow::Error> {
    let identity = NodeIdentity::open(&data_dir.join("identity"))?;
    let time = TimeFloor::new(super::read_time(data_dir));
    let any_port = (Ipv6Addr::UNSPECIFIED, 0).into();
    let mesh = Mesh::start(mesh_config(data_dir, any_port, &identity, time)?)?;

    let contacts = ClusterConfig::read(data_dir)?.map(|config| config.contacts);
    for contact in contacts.into_iter().flatten().filter(|node| node.server) {
        mesh.add_peer(contact.id, contact.addresses);
    }
    Ok(mesh)
}

async fn ask(mesh: &Mesh, data_dir: &Path, copy: &mut StoredCopy) {
    let nodes = overlay::saved_nodes(data_dir);
    let partners = copy.partners.iter().filter_map(|name| nodes.get(name));
    let stored = &*copy;
    let answers = partners.map(|partner| async move {
        mesh.add_peer(partner.peer, partner.addresses.clone());
        let asking = async {
            mesh.connected(partner.peer).await;
            stored.is_current_on(mesh, partner.peer).await
        };
        tokio::time::timeout(TIMEOUT / 2, asking).await == Ok(true)
    });
    let has_other = join_all(answers).await.contains(&true);
    copy.may_be_last = !has_other;
}
