//! Addresses and interfaces of pods, their routes to each other and to the outside, and the cleanup.

use super::lab::{Sandbox, config, host_state, in_own_namespace, outside, shell};
use crate::common::background::Background;
use crate::common::eventually;
use coracle_network::{Network, NetworkConfig};
use std::fs::File;
use std::net::Ipv4Addr;
use std::process::Command;

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn pods_reach_each_other_the_node_and_themselves_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::open(config(&dir)).await.unwrap();
        let (one, two) = (Sandbox::start(), Sandbox::start());
        let a = network.attach("one", one.pid(), &[]).await.unwrap().v4;
        let b = network.attach("two", two.pid(), &[]).await.unwrap().v4;
        assert_eq!(a, Ipv4Addr::new(10, 42, 7, 2));
        assert_eq!(b, Ipv4Addr::new(10, 42, 7, 3));
        assert!(one.reaches(b) && two.reaches(a));
        assert!(one.reaches(Ipv4Addr::new(10, 42, 7, 1)));
        assert!(one.reaches(a) && one.reaches(Ipv4Addr::LOCALHOST));
        assert!(shell(&format!("busybox ping -c 1 -W 3 {a}")).is_ok());
        // A /32 address sends every packet through the node, and so through its firewall rules.
        let addresses = one.run("ip -4 -o addr show eth0").unwrap();
        assert!(addresses.contains(&format!("{a}/32")), "{addresses}");
        let links = shell("ip -o link show master cor0").unwrap();
        assert_eq!(links, "");
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn pods_leave_under_the_nodes_address_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let outside = outside();
        let network = Network::open(config(&dir)).await.unwrap();
        let pod = Sandbox::start();
        network.attach("one", pod.pid(), &[]).await.unwrap();
        assert!(pod.reaches(Ipv4Addr::new(198, 51, 100, 2)));
        assert!(pod.run("ip link show eth0").unwrap().contains("mtu 1400"));
        assert_eq!(outside.run("ip -4 route").unwrap().lines().count(), 1);
        shell("nft delete table inet coracle").unwrap();
        let other = Ipv4Addr::new(198, 51, 100, 2);
        assert!(pod.run(&format!("busybox ping -c 1 -W 1 {other}")).is_err());
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn a_pod_that_asks_its_own_service_is_answered_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::open(config(&dir)).await.unwrap();
        let (one, two) = (Sandbox::start(), Sandbox::start());
        let a = network.attach("one", one.pid(), &[]).await.unwrap().v4;
        let b = network.attach("two", two.pid(), &[]).await.unwrap().v4;
        shell(&format!(
            "nft 'table inet services {{ chain in {{ type nat hook prerouting priority dstnat; \
             ip daddr 10.43.0.9 tcp dport 80 dnat ip to {a}:8080; }}; }}'"
        ))
        .unwrap();
        let _serving = one.serve_connections(8080);
        let request = "busybox timeout 5 busybox nc 10.43.0.9 80";
        let node = Ipv4Addr::new(10, 42, 7, 1);
        for (client, source) in [(&one, node), (&two, b)] {
            let answer = client.run(request).unwrap();
            assert!(answer.contains(&format!("ffff:{source}:")), "{answer}");
        }
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn a_restart_keeps_addresses_and_calls_can_be_repeated_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let (one, two) = (Sandbox::start(), Sandbox::start());
        let network = Network::open(config(&dir)).await.unwrap();
        network.attach("zero", one.pid(), &[]).await.unwrap();
        network.detach("zero").await.unwrap();
        let a = network.attach("one", one.pid(), &[]).await.unwrap().v4;
        let b = network.attach("two", two.pid(), &[]).await.unwrap().v4;
        drop(network);
        let network = Network::open(config(&dir)).await.unwrap();
        assert!(one.reaches(b), "links live on without the node process");
        assert_eq!(network.attach("two", two.pid(), &[]).await.unwrap().v4, b);
        assert_eq!(network.attach("one", one.pid(), &[]).await.unwrap().v4, a);
        assert!(one.reaches(b) && two.reaches(a));
        network.retain(&["two".to_owned()]).await.unwrap();
        assert!(!dir.path().join("leases").join(a.to_string()).exists());
        assert!(one.run("ip link show eth0").is_err());
        network.detach("one").await.unwrap();
        network.detach("never there").await.unwrap();
        let again = Sandbox::start();
        assert_eq!(
            network.attach("three", again.pid(), &[]).await.unwrap().v4,
            a
        );
        assert!(two.reaches(a), "a new pod under a used address answers");

        // As a VPN client does.
        two.run("ip route replace default dev lo").unwrap();
        network.attach("two", two.pid(), &[]).await.unwrap();
        let routes = two.run("ip route show default").unwrap();
        assert!(
            routes.contains("dev lo") && !routes.contains("eth0"),
            "{routes}"
        );
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn a_sandbox_made_anew_gets_the_same_address_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::open(config(&dir)).await.unwrap();
        let old = Sandbox::start();
        let a = network.attach("one", old.pid(), &[]).await.unwrap().v4;
        let new = Sandbox::start();
        assert_eq!(network.attach("one", new.pid(), &[]).await.unwrap().v4, a);
        assert!(new.reaches(Ipv4Addr::new(10, 42, 7, 1)));
        assert!(old.run("ip link show eth0").is_err());
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn remove_all_leaves_the_host_as_it_was_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let _outside = outside();
        shell("echo 0 > /proc/sys/net/ipv4/ip_forward").unwrap();
        let before = host_state();
        let network = Network::open(config(&dir)).await.unwrap();
        let pod = Sandbox::start();
        network.attach("one", pod.pid(), &[]).await.unwrap();
        assert_ne!(host_state(), before);
        drop(network);
        Network::remove_all(&config(&dir)).await.unwrap();
        assert_eq!(host_state(), before);
        assert!(!dir.path().join("leases").exists());
        Network::remove_all(&config(&dir)).await.unwrap();
        assert_eq!(host_state(), before);
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn remove_all_leaves_no_overlay_device_without_its_bridge_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        drop(Network::open(config(&dir)).await.unwrap());
        shell("ip tuntap add cor0vx mode tun").unwrap();

        let path = dir.path().join("events");
        let mut monitor = Command::new("ip");
        monitor.args(["-o", "monitor", "link"]);
        let _monitor = Background::spawn(monitor.stdout(File::create(&path).unwrap()));
        let events = || std::fs::read_to_string(&path).unwrap();
        assert!(eventually(|| {
            shell("ip link set cor0vx up && ip link set cor0vx down").unwrap();
            !events().is_empty()
        }));

        Network::remove_all(&config(&dir)).await.unwrap();
        let deleted = || -> Vec<String> {
            let name = |line: &str| Some(line.strip_prefix("Deleted ")?.split(": ").nth(1)?.into());
            events().lines().filter_map(name).collect()
        };
        assert!(eventually(|| deleted().len() >= 2));
        assert_eq!(deleted(), ["cor0vx", "cor0"]);
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn a_process_that_ended_and_a_bad_bridge_name_are_errors_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::open(config(&dir)).await.unwrap();
        let error = network.attach("one", i32::MAX, &[]).await.unwrap_err();
        assert!(error.to_string().contains("sandbox"), "{error}");
        for name in ["", "../x", "a-name-too-long-0"] {
            let bad = NetworkConfig {
                bridge: name.to_owned(),
                ..config(&dir)
            };
            assert!(Network::open(bad).await.is_err(), "{name:?}");
        }
    });
}
