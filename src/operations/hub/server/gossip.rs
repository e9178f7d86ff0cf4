//! Each server of a hub follows the links of every other, on one stream each.

use super::Hub;
use super::links::{Holder, LinkChange};
use crate::protocol::stream::consent;
use crate::protocol::{ANSWER_TIMEOUT, OpenError, Stream, frames};
use crate::servers::{self, HEARTBEAT_INTERVAL, Members, Request};
use crate::{OnDrop, update};
use coracle_mesh::PeerId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

const MEMBERS_INTERVAL: Duration = Duration::from_secs(1);
/// A leader that runs a hub is followed within this time.
const DEPUTY_DELAY: Duration = Duration::from_secs(10);

impl Hub {
    /// Follows the other servers, and finds out whether this one coordinates.
    pub(super) async fn follow_servers(&self) {
        let mut tasks = BTreeMap::<PeerId, AbortOnDropHandle<()>>::new();
        let mut deputy_since = Instant::now();
        loop {
            let members = self.members();
            tasks.retain(|server, task| members.others.contains_key(server) && !task.is_finished());
            for &server in members.others.keys() {
                tasks.entry(server).or_insert_with(|| {
                    let task = coracle_containment::task(
                        "links of a hub server",
                        self.clone().follow_links(server),
                    );
                    AbortOnDropHandle::new(coracle_containment::spawn(task))
                });
            }

            if !is_deputy(&members, &self.0.links.lock().followed) {
                deputy_since = Instant::now();
            }
            let is_chosen =
                members.leader == Some(members.own) || deputy_since.elapsed() >= DEPUTY_DELAY;
            update(
                &self.0.coordinates,
                is_chosen && *self.0.has_quorum.borrow(),
            );
            sleep(MEMBERS_INTERVAL).await;
        }
    }

    async fn follow_links(self, server: PeerId) {
        let Ok(mut stream) = servers::ask(&*self.0.servers, server, Request::WatchSites).await
        else {
            return;
        };
        self.0.links.lock().followed.insert(server);
        let _following = OnDrop(|| self.0.links.lock().forget_server(server));

        while let Ok(Ok(change)) = timeout(
            ANSWER_TIMEOUT,
            frames::read::<Option<LinkChange>>(&mut stream),
        )
        .await
        {
            if let Some(change) = change {
                self.0.links.lock().apply(Holder::Server(server), &change);
            }
        }
    }

    /// Answers [`Request::WatchSites`]. `None` is a heartbeat.
    pub(crate) async fn send_links(&self, mut stream: Stream) {
        let is_active = || *self.0.active.borrow();
        let subscription = is_active().then(|| self.0.links.lock().subscribe());
        let Some(mut changes) =
            consent(&mut stream, subscription.ok_or(OpenError::Unsupported)).await
        else {
            return;
        };

        while is_active() {
            let change = match timeout(HEARTBEAT_INTERVAL, changes.recv()).await {
                Ok(None) => return,
                received => received.ok().flatten(),
            };
            if frames::write(&mut stream, &change).await.is_err() {
                return;
            }
        }
    }
}

/// Whether the leader runs no hub, and this server is the first of those that do.
fn is_deputy(members: &Members, followed: &BTreeSet<PeerId>) -> bool {
    members
        .leader
        .is_some_and(|leader| leader != members.own && !followed.contains(&leader))
        && followed.iter().all(|other| members.own < *other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_server_stands_in_for_a_leader_without_a_hub() {
        for (leader, followed, expected) in [
            (Some(1), vec![3], true),
            (Some(3), vec![], true),
            (Some(3), vec![1], false),
            (Some(3), vec![3], false),
            (None, vec![3], false),
        ] {
            let members = Members {
                own: PeerId(2),
                leader: leader.map(PeerId),
                others: BTreeMap::new(),
            };
            let followed = followed.into_iter().map(PeerId).collect();
            assert_eq!(
                is_deputy(&members, &followed),
                expected,
                "{leader:?} {followed:?}"
            );
        }
    }
}
