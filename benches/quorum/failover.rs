//! Time from the death of the leader to the next acknowledged write, for clients of the other members; beside etcd.

use crate::common::eventually;
use crate::etcd::Etcd;
use crate::gauge::{Comparison, Rows};
use crate::lab::Lab;
use crate::write_client::{self, WriteClient};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

const ROUNDS: usize = 5;
/// Interval between a client's attempts.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(50);
/// Clients write for this long before the kill, so that the leader dies under load.
const WARM_UP: Duration = Duration::from_millis(500);

/// Time from the kill to the first acknowledged write that began after it, through any of these clients. Attempts
/// overlap, so one that hangs with the old leader does not delay later ones.
async fn outage(connections: Vec<WriteClient>, kill: impl FnOnce()) -> Duration {
    let killed: Arc<OnceLock<Instant>> = Arc::default();
    let (sender, mut receiver) = tokio::sync::mpsc::channel(1);
    let mut clients = JoinSet::new();
    for (number, connection) in connections.into_iter().enumerate() {
        let (killed, tell) = (killed.clone(), sender.clone());
        clients.spawn(async move {
            let mut attempts = JoinSet::new();
            loop {
                let (door, killed, tell) = (connection.clone(), killed.clone(), tell.clone());
                attempts.spawn(async move {
                    let start = Instant::now();
                    let done = door.put(&format!("failover-{number}"), "value").await;
                    if done && killed.get().is_some_and(|at| *at <= start) {
                        // Another write may have been first.
                        let _ = tell.try_send(Instant::now());
                    }
                });
                tokio::time::sleep(ATTEMPT_INTERVAL).await;
                while attempts.try_join_next().is_some() {}
            }
        });
    }
    tokio::time::sleep(WARM_UP).await;
    tokio::task::block_in_place(kill);
    let at = *killed.get_or_init(Instant::now);
    receiver.recv().await.unwrap() - at
}

pub fn run(runtime: &Runtime, rows: &mut Rows) {
    let mut lab = Lab::cluster(3, 0);
    let mut leader = lab.await_voters(0, 3);
    for number in 0..2 {
        let created = runtime.block_on(async {
            let client = write_client::api(&lab.nodes[leader]);
            client.create(&format!("failover-{number}")).await
        });
        assert!(created);
    }
    let mut outages = Vec::new();
    for _ in 0..ROUNDS {
        let others: Vec<usize> = (0..3).filter(|node| *node != leader).collect();
        let mut clients = Vec::new();
        for other in &others {
            clients.push(write_client::api(&lab.nodes[*other]));
        }
        let node = &mut lab.nodes[leader];
        outages.push(runtime.block_on(outage(clients, || node.kill_hard())));
        lab.nodes[leader].up_unready();
        lab.await_ready(leader);
        leader = lab.await_voters(others[0], 3);
    }
    let mut times = Comparison::new(vec!["Coracle", "etcd"]);
    for (index, outages) in [outages, etcd_outages(&lab, runtime)].iter().enumerate() {
        for outage in outages {
            times.add(index, outage.as_secs_f64() * 1000.0);
        }
    }
    let what = "leader killed to next acknowledged write, ms";
    rows.push(what, times.to_string(), "≤ 1500");
}

fn etcd_outages(lab: &Lab, runtime: &Runtime) -> Vec<Duration> {
    let Some(mut etcd) = Etcd::start(lab, runtime) else {
        return Vec::new();
    };
    let mut outages = Vec::new();
    for _ in 0..ROUNDS {
        let mut found = None;
        assert!(eventually(|| {
            found = (0..3).find_map(|member| Etcd::leader(lab, runtime, member));
            found.is_some()
        }));
        let leader = found.unwrap();
        let others = (0..3).filter(|node| *node != leader);
        let doors: Vec<WriteClient> = others
            .map(|node| write_client::etcd(lab.address(node)))
            .collect();
        let watched = doors[0].clone();
        outages.push(runtime.block_on(outage(doors, || etcd.kill(leader))));
        etcd.begin(lab, leader);
        let back = write_client::etcd(lab.address(leader));
        assert!(eventually(|| runtime.block_on(back.create("back"))));
        assert!(runtime.block_on(watched.create("back")));
    }
    outages
}
