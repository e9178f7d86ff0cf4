//! Starts the parts with which a hub serves its release channel and rolls releases out.

use crate::Node;
use coracle_api::server::sites::HUB_USER;
use coracle_client::Client;
use coracle_hub::Hub;
use coracle_hub::channel::ChannelServer;
use coracle_hub::rollout_controller::{self, RolloutProblems};
use coracle_releases::site::Site;
use std::sync::Arc;

impl Node {
    /// They share the name, health and images of this server's own `follower`.
    pub(crate) fn start_rollouts(
        &mut self,
        hub: Hub,
        follower: &Site,
        client: &dyn Fn(&str, &[&str]) -> Client,
    ) {
        let client = client(HUB_USER, &["system:masters"]);
        follower.health.add_source(Arc::new(RolloutProblems {
            hub: hub.clone(),
            client: client.clone(),
        }));

        let images = follower.archives.images().clone();
        let server = ChannelServer::new(
            &hub,
            client.clone(),
            follower.node.clone(),
            &follower.data_dir,
            Some(images),
        );
        self.run_leading("hub channel", &hub.active(), move |term| {
            let server = server.clone();
            async move {
                term.run_until_cancelled(Box::pin(server.run())).await;
            }
        });

        self.run_leading("site rollouts", &hub.coordinates(), move |term| {
            let hub = hub.clone();
            let client = client.clone();
            async move {
                term.run_until_cancelled(Box::pin(rollout_controller::run(&hub, &client)))
                    .await;
            }
        });
    }
}
