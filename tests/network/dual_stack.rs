//! Pods with IPv4 and IPv6 addresses.

use super::lab::{Sandbox, config, in_own_namespace, shell};
use coracle_network::host_state::{self, Condition};
use coracle_network::{Network, NetworkConfig};
use std::net::IpAddr;

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn pods_have_both_families_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let config = NetworkConfig {
            cluster_cidr6: Some("fd42::/48".parse().unwrap()),
            ..config(&dir)
        };
        let out = Sandbox::start();
        shell(&format!(
            "ip link add up0 type veth peer name out0 netns {} && ip link set up0 up && \
             ip addr add fd99::1/64 dev up0 nodad",
            out.pid()
        ))
        .unwrap();
        out.run("ip link set out0 up").unwrap();
        out.run("ip addr add fd99::2/64 dev out0 nodad").unwrap();
        let network = Network::open(config.clone()).await.unwrap();
        let (one, two) = (Sandbox::start(), Sandbox::start());
        let port = "tcp 0.0.0.0 80 8080".parse().unwrap();
        let a = network.attach("one", one.pid(), &[port]).await.unwrap();
        let b = network.attach("two", two.pid(), &[]).await.unwrap();
        assert_eq!(a.to_string(), "10.42.7.2,fd42::a2a:702");
        for (from, to) in [(&one, b), (&two, a)] {
            assert!(to.iter().all(|address| from.reaches(address)));
        }
        assert!(one.reaches("fd42::a2a:701".parse::<IpAddr>().unwrap()));
        assert!(shell(&format!("busybox ping -c 1 -W 3 {}", a.v6.unwrap())).is_ok());
        // Outgoing traffic uses the node's address: the outside has no route to pods.
        assert!(one.reaches("fd99::2".parse::<IpAddr>().unwrap()));
        let _serving = one.serve_connections(8080);
        let answer = out.run("busybox timeout 5 busybox nc fd99::1 80").unwrap();
        assert!(answer.contains(":8080"), "{answer}");
        let state = host_state::check_recorded(&config).await.unwrap();
        assert!(
            state.iter().all(|one| one.condition == Condition::Ok),
            "{state:?}"
        );
        drop(network);
        Network::remove_all(&config).await.unwrap();
        assert_eq!(
            shell("cat /proc/sys/net/ipv6/conf/all/forwarding").unwrap(),
            "0\n"
        );
        assert_eq!(
            shell("cat /proc/sys/net/ipv6/conf/up0/accept_ra").unwrap(),
            "1\n"
        );
    });
}
