//! Simulated sites: the real dialler and channel client, each with its own key and socket, without a node.

use crate::common::fleet::Fleet;
use crate::common::nat::{Nat, Uplink};
use coracle_hub::channel::ChannelClient;
use coracle_hub::{Agent, LinkState, SiteSettings};
use coracle_hub_api::Key;
use coracle_hub_api::report::{ApplicationState, Report, Verdict};
use coracle_hub_api::rollout::{ReleaseId, ReleaseReport};
use coracle_releases::hub::HubChannel;
use std::time::Instant;
use tokio::sync::watch;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Sites behind one NAT, as a mobile carrier has it. They stop when this is dropped.
pub struct Group {
    pub nat: Nat,
    /// Since when each site has had its link.
    links: Vec<watch::Receiver<Option<Instant>>>,
    _stop: DropGuard,
}

impl Group {
    pub fn start(
        fleet: &mut Fleet,
        count: usize,
        uplink: Uplink,
        keep_alive_seconds: u64,
    ) -> Group {
        let nat = Nat::new(&mut fleet.lab, uplink, fleet.files.path());
        let board = nat.add_board(&mut fleet.lab, 1);
        let token = fleet.create_token();

        let mut links = Vec::new();
        let mut sites = Vec::new();
        for number in 0..count {
            let name = format!("shop-{board}-{number}");
            let mut settings = SiteSettings::new(fleet.addresses.clone(), token.clone(), name);
            settings.keep_alive_seconds = keep_alive_seconds;

            let linked_at = watch::Sender::new(None);
            links.push(linked_at.subscribe());
            sites.push(run(settings, linked_at));
        }

        let stop = CancellationToken::new();
        let stopped = stop.clone().cancelled_owned();
        fleet.lab.network_namespace(board).spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            for site in sites {
                runtime.spawn(site);
            }
            runtime.block_on(stopped);
        });
        Group {
            nat,
            links,
            _stop: stop.drop_guard(),
        }
    }

    /// The number of sites whose link is newer than `time`.
    pub fn linked_since(&self, time: Instant) -> usize {
        self.links
            .iter()
            .filter(|link| *link.borrow() > Some(time))
            .count()
    }
}

async fn run(settings: SiteSettings, linked_at: watch::Sender<Option<Instant>>) {
    let agent = Agent::default();
    let key = Key::generate().unwrap();
    let mut states = agent.state();
    let follow_link = async {
        while states.changed().await.is_ok() {
            let is_linked = matches!(
                *states.borrow(),
                LinkState::Pending { .. } | LinkState::Approved { .. }
            );
            linked_at.send_replace(is_linked.then(Instant::now));
        }
    };
    tokio::join!(
        agent.run(&settings, &key),
        follow_link,
        follow_channel(&agent, &key)
    );
}

/// Reports the release as running once the hub allows it. It downloads only the channel's index.
async fn follow_channel(agent: &Agent, key: &Key) {
    let channel = ChannelClient::new(agent.clone());
    let mut release = ReleaseReport {
        follows_hub: true,
        min_share: 1,
        ..ReleaseReport::default()
    };
    loop {
        if let Ok(offer) = channel.offer().await
            && let Some(allowed) = offer.allowance.0.first()
        {
            release.running = Some(ReleaseId {
                number: 1,
                serial: allowed.serial,
            });
        }

        agent.reports().send_replace(Some(Report {
            verdict: Verdict::Well,
            nodes: 3,
            ready_nodes: 3,
            versions: vec![env!("CARGO_PKG_VERSION").to_owned()],
            release: Some(release.clone()),
            application: Some(ApplicationState::Working),
            // It has about the length of a sealing key.
            sealing_key: key.fingerprint(),
            ..Report::default()
        }));
        channel.changed().await;
    }
}
