//! Sends the leader's heartbeats. openraft's own timer would also wake followers and a server that is alone.

use super::core::Core;
use super::peer_client::HEARTBEAT_INTERVAL;
use openraft::ServerState;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

pub async fn run(core: Arc<Core>, stop: CancellationToken) {
    stop.run_until_cancelled(beat(&core)).await;
}

/// Ends with openraft.
async fn beat(core: &Core) -> Option<()> {
    let mut metrics = core.raft.server_metrics();
    loop {
        let has_followers = metrics.wait_for(|metrics| {
            let mut members = metrics.membership_config.nodes();
            metrics.state == ServerState::Leader && members.any(|(id, _)| *id != core.number())
        });
        drop(has_followers.await.ok()?);
        tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        core.raft.trigger().heartbeat().await.ok()?;
    }
}
