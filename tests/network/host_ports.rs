//! Host ports: ports of the node that are forwarded to pods.

use super::lab::{Sandbox, config, in_own_namespace, outside, shell};
use coracle_network::{HostPort, Network};
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn ports_of_the_node_lead_to_pods_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let outside = outside();
        let network = Network::open(config(&dir)).await.unwrap();
        let (pod, other) = (Sandbox::start(), Sandbox::start());
        let ports = ["tcp 0.0.0.0 80 8080", "tcp 198.51.100.1 81 8080"];
        let ports = ports.map(|line| line.parse::<HostPort>().unwrap());
        network.attach("pod", pod.pid(), &ports).await.unwrap();
        network.attach("other", other.pid(), &[]).await.unwrap();
        let _serving = pod.serve_connections(8080);
        let answers = || {
            let request = "busybox timeout 2 busybox nc";
            [
                outside.run(&format!("{request} 198.51.100.1 80")),
                outside.run(&format!("{request} 198.51.100.1 81")),
                shell(&format!("{request} 198.51.100.1 80")),
                shell(&format!("{request} 127.0.0.1 80")),
                other.run(&format!("{request} 198.51.100.1 80")),
                pod.run(&format!("{request} 198.51.100.1 80")),
            ]
            .map(|answer| answer.is_ok_and(|text| text.contains(":8080")))
        };
        assert_eq!(answers(), [true; 6]);
        // The port is open only on the address it was requested for.
        assert!(shell("busybox timeout 2 busybox nc 127.0.0.1 81").is_err());
        // Host ports stay open while the node process restarts.
        drop(network);
        assert_eq!(answers(), [true; 6]);
        let network = Network::open(config(&dir)).await.unwrap();
        assert_eq!(answers(), [true; 6]);
        network.detach("pod").await.unwrap();
        assert_eq!(answers(), [false; 6]);
        let left = shell("nft list map inet coracle port-any").unwrap();
        assert!(!left.contains("elements"), "{left}");
    });
}

#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn no_pod_reaches_the_nodes_loopback_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let network = Network::open(config(&dir)).await.unwrap();
        let pod = Sandbox::start();
        let port = "tcp 0.0.0.0 80 8080".parse().unwrap();
        network.attach("pod", pod.pid(), &[port]).await.unwrap();
        // A pod that may change its routes sends packets for loopback addresses to the node.
        pod.run("sh -c 'echo 1 > /proc/sys/net/ipv4/conf/eth0/route_localnet'")
            .unwrap();
        pod.run("ip addr flush dev lo").unwrap();
        pod.run("ip route add 127.0.0.0/8 via 10.42.7.1 dev eth0 onlink")
            .unwrap();
        assert!(!pod.reaches(Ipv4Addr::LOCALHOST));
        let rules = shell("nft list chain inet coracle port-guard").unwrap();
        assert!(rules.contains("drop"), "{rules}");
    });
}

/// A client that keeps sending from one port must reach the new pod: the old connection tracking entry has to be
/// removed.
#[test]
#[ignore = "needs namespaces, busybox, ip and nft"]
fn datagrams_reach_the_pod_that_has_the_port_now_as_root() {
    in_own_namespace(|| async {
        let dir = tempfile::tempdir().unwrap();
        let outside = outside();
        let network = Network::open(config(&dir)).await.unwrap();
        let client = outside.inside(|| {
            let socket = UdpSocket::bind(("198.51.100.2", 4000)).unwrap();
            socket.connect(("198.51.100.1", 53)).unwrap();
            socket
        });
        // Without a pod the packet is delivered to the node itself.
        client.send(b"?").unwrap();
        let pods = [Sandbox::start(), Sandbox::start()];
        let port: HostPort = "udp 0.0.0.0 53 5353".parse().unwrap();
        for (number, pod) in pods.iter().enumerate() {
            let uid = number.to_string();
            network.attach(&uid, pod.pid(), &[port]).await.unwrap();
            let server = pod.inside(|| UdpSocket::bind(("0.0.0.0", 5353)).unwrap());
            let patience = Some(Duration::from_millis(100));
            server.set_read_timeout(patience).unwrap();
            let is_received = (0..50).any(|_| {
                // The error of an earlier refused packet is reported here.
                let _ = client.send(b"?");
                server.recv(&mut [0; 8]).is_ok()
            });
            assert!(is_received, "pod {number} receives nothing");
            network.detach(&uid).await.unwrap();
        }
    });
}
