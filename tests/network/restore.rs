//! Firewall rules, devices and routes come back after something else removes them.

use super::lab::{Sandbox, config, in_own_namespace, shell};
use coracle_network::host_state::{self, Condition};
use coracle_network::{Network, NetworkConfig};
use std::net::SocketAddrV4;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Long enough for a busy machine.
const PATIENCE: Duration = Duration::from_mins(1);

/// Resources on the host that differ from the desired state.
async fn differences(config: &NetworkConfig) -> Vec<String> {
    let state = host_state::check_recorded(config).await.unwrap();
    assert!(!state.is_empty());
    let wrong = state.iter().filter(|one| one.condition != Condition::Ok);
    wrong
        .map(|one| format!("{}: {}", one.trace, one.condition))
        .collect()
}

async fn await_restored(config: &NetworkConfig, after: &str) {
    let start = Instant::now();
    loop {
        let wrong = differences(config).await;
        if wrong.is_empty() {
            return;
        }
        assert!(start.elapsed() < PATIENCE, "{after}: {wrong:?}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn what_others_remove_comes_back_as_root() {
    check_restored_after(&[
        "nft delete table inet coracle",
        "nft flush ruleset",
        "nft flush chain inet coracle pods-leaving",
        "ip link del cor0",
        "ip addr flush dev cor0",
        "ip link set cor0 down",
        "ip route flush dev $(ip -o link | grep -o 'veth[0-9a-f]*' | head -n 1)",
        "ip link del $(ip -o link | grep -o 'veth[0-9a-f]*' | head -n 1)",
        "echo 0 > /proc/sys/net/ipv4/ip_forward",
    ]);
}

/// In another PID namespace the node cannot tell its own transactions from others', and only counts the rules.
#[test]
#[ignore = "needs namespaces, host_pids, busybox, ip and nft"]
fn a_flushed_map_is_filled_again_as_root() {
    // After the first repair the node is known to watch the rules.
    check_restored_after(&[
        "nft flush chain inet coracle pods-leaving",
        "nft flush map inet coracle port-any",
    ]);
}

fn check_restored_after(harms: &'static [&'static str]) {
    in_own_namespace(move || async move {
        let dir = tempfile::tempdir().unwrap();
        let config = config(&dir);
        let network = Network::open(config.clone()).await.unwrap();
        let api =
            ["10.43.0.1:443", "10.42.7.1:6443"].map(|text| text.parse::<SocketAddrV4>().unwrap());
        network.forward_api_service(api[0], api[1]).await.unwrap();
        let (one, two) = (Sandbox::start(), Sandbox::start());
        let port = "tcp 0.0.0.0 80 8080".parse().unwrap();
        let a = network.attach("one", one.pid(), &[port]).await.unwrap().v4;
        let b = network.attach("two", two.pid(), &[]).await.unwrap().v4;
        let stop = CancellationToken::new();
        let keeping = tokio::spawn(network.clone().run_restore_loop(stop.clone()));
        await_restored(&config, "at first").await;
        let rules = || shell("nft list ruleset").unwrap();
        let before = rules();
        for harm in harms {
            shell(harm).unwrap();
            let start = Instant::now();
            // The state check does not cover elements of maps, so compare the printed rules.
            while rules() != before {
                assert!(start.elapsed() < PATIENCE, "{harm}:\n{}\n{before}", rules());
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            await_restored(&config, harm).await;
            assert!(one.reaches(b) && two.reaches(a), "{harm}");
        }
        await_restored(&config, "after all of these").await;
        stop.cancel();
        keeping.await.unwrap();
    });
}
