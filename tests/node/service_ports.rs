//! Each port of a Service leads to its own endpoints, by name and protocol.

use crate::common::{TestNode, eventually, seen};
use crate::dns::{find_sleep_process, in_network_of};
use crate::volumes::pod;
use serde_json::json;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

tests![ports_follow_their_slices_and_protocols];

const TIMEOUT: Duration = Duration::from_millis(500);

/// Runs in a network namespace of its own, because the other tests' nodes have the same cluster IPs.
fn ports_follow_their_slices_and_protocols() {
    let test = std::thread::spawn(|| {
        crate::common::network::isolate();
        let node = TestNode::start();
        crate::import_busybox(&node);
        let [client, a, b] =
            [("client", 86421), ("a", 86422), ("b", 86423)].map(|(name, seconds)| {
                node.apply(&pod(
                    name,
                    "Never",
                    &format!("exec sleep {seconds}"),
                    "",
                    "",
                ));
                node.wait_for(
                    "default",
                    &format!("pod/{name}"),
                    "{.status.phase}",
                    "Running",
                );
                find_sleep_process(seconds)
            });
        check_slices(&node, client, [a, b]);
        check_protocols(&node, client, a);
    });
    test.join().unwrap();
}

fn apply_service(node: &TestNode, name: &str, spec: &serde_json::Value) -> std::net::IpAddr {
    let service =
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec});
    // Client-side apply cannot tell two ports of one number apart.
    node.kubectl_input(
        &["apply", "--server-side", "--validate=false", "-f", "-"],
        &service.to_string(),
    )
    .must();
    node.value("default", &format!("service/{name}"), "{.spec.clusterIP}")
        .parse()
        .unwrap()
}

fn listen(pid: i32, port: u16) -> TcpListener {
    let listener = in_network_of(pid, || TcpListener::bind(("0.0.0.0", port)).unwrap());
    listener.set_nonblocking(true).unwrap();
    listener
}

/// Whether a connection from the pod of process `client` to `address` arrives at `listener`.
fn connects(client: i32, address: SocketAddr, listener: &TcpListener) -> bool {
    in_network_of(client, || TcpStream::connect_timeout(&address, TIMEOUT)).is_ok()
        && listener.accept().is_ok()
}

/// A Service without a selector has one EndpointSlice for each port. Two of them name the same pod.
fn check_slices(node: &TestNode, client: i32, [a, b]: [i32; 2]) {
    let ports = [(81, "a", a), (82, "a", a), (83, "b", b)];
    let spec =
        json!({"ports": ports.map(|(port, ..)| json!({"name": format!("p{port}"), "port": port}))});
    let ip = apply_service(node, "sliced", &spec);
    let slices = ports.map(|(port, pod, _)| {
        json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice", "addressType": "IPv4",
            "metadata": {"name": format!("p{port}"), "labels": {"kubernetes.io/service-name": "sliced"}},
            "ports": [{"name": format!("p{port}"), "port": 8000 + port}],
            "endpoints": [{"addresses": [node.value("default", &format!("pod/{pod}"), "{.status.podIP}")]}]}).to_string()
    });
    node.apply(&slices.concat());
    for (port, _, pid) in ports {
        let listener = listen(pid, 8000 + port);
        assert!(
            eventually(|| connects(client, (ip, port).into(), &listener)),
            "port {port}"
        );
    }
}

fn check_protocols(node: &TestNode, client: i32, server: i32) {
    let listener = listen(server, 7);
    let bind = |pid, port| in_network_of(pid, || UdpSocket::bind(("0.0.0.0", port)).unwrap());
    let receiver = bind(server, 7);
    receiver.set_read_timeout(Some(TIMEOUT)).unwrap();
    for protocols in [&["TCP", "UDP"][..], &["TCP"], &["UDP"]] {
        let ports = protocols.iter().map(
            |protocol| json!({"name": protocol.to_lowercase(), "port": 7, "protocol": protocol}),
        );
        let spec = json!({"selector": {"app": "a"}, "ports": ports.collect::<Vec<_>>()});
        let address = (apply_service(node, "both", &spec), 7).into();
        let delivers =
            || bind(client, 0).send_to(b"a", address).is_ok() && receiver.recv(&mut [0]).is_ok();
        let expected = ["TCP", "UDP"].map(|protocol| protocols.contains(&protocol));
        assert!(
            eventually(|| seen([connects(client, address, &listener), delivers()]) == expected),
            "{protocols:?}"
        );
    }
}
