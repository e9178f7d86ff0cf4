//! Services of every type, as clients reach them from a pod, from the node, and from a machine outside the cluster
//! (this process).

pub mod clients;
mod failover;
mod gateway;
mod ingress;
mod ports;

use crate::common::seen;
use crate::common::{WAIT_TIMEOUT, eventually, run};
use crate::lab::Lab;
use clients::{
    Answer, CLIENT, CLUSTER_IP, address, await_answer, await_servers, diagnostics, from_node,
    from_outside, from_pod, import_busybox, node_port, pool, request_command, servers, service,
    start,
};
use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream, UdpSocket};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::{Duration, Instant};

tests![
    every_type_is_reachable_from_pod_node_and_outside,
    session_affinity,
    traffic_policies_and_source_ranges,
    udp_clients_move_to_a_new_endpoint,
    a_rollout_and_a_restart_lose_no_request,
    a_load_balancer_address_moves_when_its_node_is_lost,
    traffic_distribution_prefers_near_endpoints,
    addresses_and_requests_go_on_without_any_server = failover::without_servers,
    an_address_leaves_a_stopped_killed_or_hung_process = failover::without_the_process,
    a_node_that_loses_only_the_cluster_yields_its_address = failover::rivals,
    the_api_address_and_pods_follow_the_survivors = failover::fast,
    pods_leave_a_board_that_has_shut_down = failover::shutdown,
    the_ingress_has_a_name_an_address_and_an_identity = ingress::service_address_and_policies,
    a_gateway_keeps_serving_through_changes_and_a_failover = gateway::address_changes_and_failover,
    a_port_stays_with_its_holder_on_every_node = ports::contested,
];

/// Like [`servers`], with one pod on each node.
fn servers_everywhere(name: &str, replicas: u8) -> String {
    let spread = format!(
        "      topologySpreadConstraints: [{{maxSkew: 1, topologyKey: kubernetes.io/hostname, \
         whenUnsatisfiable: DoNotSchedule, labelSelector: {{matchLabels: {{app: {name}}}}}}}]\n      containers:\n"
    );
    servers(name, replicas).replace("      containers:\n", &spread)
}

fn every_type_is_reachable_from_pod_node_and_outside() {
    let lab = start();
    let node = &lab.nodes[0];
    let there = lab.address(0);
    let external = format!("externalIPs: ['{there}']");
    node.apply(
        &[
            CLIENT.to_owned(),
            pool(&lab, 201),
            servers("web", 2),
            service("plain", "web", ""),
            service("ported", "web", "type: NodePort"),
            service("balanced", "web", "type: LoadBalancer"),
            service("external", "web", &external),
            service("none", "nobody", "type: NodePort"),
        ]
        .concat(),
    );
    await_servers(node, "web", 2);
    node.wait_for("default", "pod/client", "{.status.phase}", "Running");

    for name in ["plain", "ported", "balanced", "external"] {
        let at = address(node, name, CLUSTER_IP);
        await_answer(&lab, &format!("{name} from a pod"), || {
            from_pod(&lab, "client", at)
        });
        await_answer(&lab, &format!("{name} from the node"), || {
            from_node(&lab, at)
        });
    }
    let port = SocketAddr::new(there.into(), node_port(node, "ported"));
    let balanced = address(node, "balanced", "{.status.loadBalancer.ingress[0].ip}");
    for (destination, at) in [
        ("a node port", port),
        ("an external address", SocketAddr::new(there.into(), 80)),
        ("a balancer's address", balanced),
    ] {
        await_answer(&lab, &format!("{destination} from outside"), || {
            from_outside(at)
        });
        await_answer(&lab, &format!("{destination} from the node"), || {
            from_node(&lab, at)
        });
        await_answer(&lab, &format!("{destination} from a pod"), || {
            from_pod(&lab, "client", at)
        });
    }

    // A pod can reach itself through its Service: with a single endpoint, the answer must come from the same pod.
    node.kubectl(&["scale", "deployment/web", "--replicas=1"])
        .must();
    let at = address(node, "plain", CLUSTER_IP);
    let path = "{.items[*].endpoints[*].addresses[0]}";
    let label = "endpointslices";
    assert!(eventually(|| {
        let slices = node.kubectl(&[
            "get",
            label,
            "-l",
            "kubernetes.io/service-name=plain",
            "-o",
            &format!("jsonpath={path}"),
        ]);
        slices.stdout.split_whitespace().count() == 1
    }));
    await_answer(&lab, "a pod by its own Service", || {
        from_pod(&lab, "deployment/web", at)
    });

    // A Service without endpoints refuses connections at once instead of dropping packets.
    let nobody = address(node, "none", CLUSTER_IP);
    let refuses = |command: &mut Command| {
        let started = Instant::now();
        let result = run(command);
        let text = result.stdout + &result.stderr;
        let at_once = started.elapsed() < WAIT_TIMEOUT / 4;
        assert!(text.contains("refused") && at_once, "{text}");
    };
    let question = request_command(nobody);
    let mut kubectl = node.kubectl_command();
    refuses(kubectl.args(["exec", "client", "--", "sh", "-c", &question]));
    refuses(lab.command_in(0, "sh").args(["-c", &question]));
    let closed = SocketAddr::new(there.into(), node_port(node, "none"));
    let refused = TcpStream::connect_timeout(&closed, WAIT_TIMEOUT / 4).unwrap_err();
    assert_eq!(refused.kind(), std::io::ErrorKind::ConnectionRefused);

    // Restarting the host's own firewall also removes Coracle's rules; they must come back.
    run(lab.command_in(0, "nft").args(["flush", "ruleset"])).must();
    await_answer(&lab, "a node port whose rules were removed", || {
        from_outside(port)
    });

    // The same with `kubectl expose`.
    node.kubectl(&[
        "expose",
        "deployment",
        "web",
        "--port=81",
        "--target-port=8080",
        "--name=shown",
        "--type=NodePort",
    ])
    .must();
    let published = SocketAddr::new(there.into(), node_port(node, "shown"));
    await_answer(&lab, "an exposed deployment", || from_outside(published));
}

/// Names of the pods that answer.
fn answering(times: u8, request: impl Fn() -> Answer) -> BTreeSet<String> {
    (0..times)
        .filter_map(|_| request())
        .map(|(name, _)| name)
        .collect()
}

fn session_affinity() {
    let lab = start();
    let node = &lab.nodes[0];
    node.apply(
        &[
            servers("web", 2),
            service("free", "web", "type: NodePort"),
            service("kept", "web", "type: NodePort\n  sessionAffinity: ClientIP"),
        ]
        .concat(),
    );
    await_servers(node, "web", 2);
    let at = |name: &str| SocketAddr::new(lab.address(0).into(), node_port(node, name));
    let (free, kept) = (at("free"), at("kept"));
    await_answer(&lab, "the Service", || from_outside(free));
    // Without session affinity both pods answer sooner or later.
    assert!(eventually(|| seen(answering(10, || from_outside(free)))
        .len()
        == 2));
    let (first, _) = await_answer(&lab, "the Service with session affinity", || {
        from_outside(kept)
    });
    assert_eq!(
        answering(20, || from_outside(kept)),
        BTreeSet::from([first.clone()])
    );
    // When the endpoint is deleted, the client is sent to the other one.
    node.kubectl(&["delete", "pod", &first]).must();
    let (next, _) = await_answer(&lab, "the Service after its endpoint was deleted", || {
        from_outside(kept).filter(|(name, _)| *name != first)
    });
    assert_eq!(answering(20, || from_outside(kept)), BTreeSet::from([next]));
}

fn traffic_policies_and_source_ranges() {
    let lab = start();
    let node = &lab.nodes[0];
    let balanced = "type: LoadBalancer\n  externalTrafficPolicy: Local";
    node.apply(
        &[
            pool(&lab, 202),
            servers("web", 1),
            service("through", "web", "type: NodePort"),
            service("kept", "web", balanced),
        ]
        .concat(),
    );
    await_servers(node, "web", 1);
    let me: IpAddr = lab.host().into();
    let there: IpAddr = lab.address(0).into();
    let at = |name: &str| SocketAddr::new(there, node_port(node, name));
    let (_, source) = await_answer(&lab, "policy Cluster", || from_outside(at("through")));
    assert_ne!(source, me);
    let (_, client) = await_answer(&lab, "policy Local", || from_outside(at("kept")));
    assert_eq!(client, me);
    let balanced = address(node, "kept", "{.status.loadBalancer.ingress[0].ip}");
    let (_, client) = await_answer(&lab, "a balancer's address", || from_outside(balanced));
    assert_eq!(client, me);

    let health = node.value("default", "service/kept", "{.spec.healthCheckNodePort}");
    let health = SocketAddr::new(there, health.parse().unwrap());
    let answers = |expected: &str| {
        eventually(|| {
            let mut text = String::new();
            let result = TcpStream::connect(health).and_then(|mut stream| {
                write!(stream, "GET /healthz HTTP/1.0\r\n\r\n")?;
                stream.read_to_string(&mut text)
            });
            result.is_ok() && text.contains(expected)
        })
    };
    assert!(
        answers("200 OK") && answers("\"localEndpoints\":1"),
        "{}",
        diagnostics(&lab)
    );
    node.kubectl(&["scale", "deployment/web", "--replicas=0"])
        .must();
    assert!(
        answers("503") && answers("\"localEndpoints\":0"),
        "{}",
        diagnostics(&lab)
    );

    // Clients outside `loadBalancerSourceRanges` get no answer.
    node.kubectl(&["scale", "deployment/web", "--replicas=1"])
        .must();
    await_answer(&lab, "a balancer's address", || from_outside(balanced));
    let closed = r#"{"spec":{"loadBalancerSourceRanges":["192.0.2.0/24"]}}"#;
    node.kubectl(&["patch", "service", "kept", "-p", closed])
        .must();
    assert!(eventually(|| seen(from_outside(balanced)).is_none()));
    let open = format!(r#"{{"spec":{{"loadBalancerSourceRanges":["192.0.2.0/24","{me}/32"]}}}}"#);
    node.kubectl(&["patch", "service", "kept", "-p", &open])
        .must();
    await_answer(&lab, "a balancer's address", || from_outside(balanced));
}

/// A Service without a selector, whose EndpointSlice the user changes from one server on this machine to another. The
/// client keeps its port, so a stale connection tracking entry would keep its old endpoint.
fn udp_clients_move_to_a_new_endpoint() {
    let lab = start();
    let node = &lab.nodes[0];
    let servers: Vec<UdpSocket> = ["one", "two"]
        .into_iter()
        .map(|name| {
            let socket = UdpSocket::bind((lab.host(), 0)).unwrap();
            let serving = socket.try_clone().unwrap();
            std::thread::spawn(move || {
                let mut buffer = [0; 64];
                while let Ok((length, client)) = serving.recv_from(&mut buffer) {
                    if &buffer[..length] == b"end" {
                        return;
                    }
                    let _ = serving.send_to(name.as_bytes(), client);
                }
            });
            socket
        })
        .collect();
    let slice = |server: &UdpSocket| {
        let port = server.local_addr().unwrap().port();
        format!(
            "apiVersion: discovery.k8s.io/v1\nkind: EndpointSlice\nmetadata: {{name: own, labels: {{kubernetes.io/service-name: \
             datagrams}}}}\naddressType: IPv4\nports: [{{name: '', protocol: UDP, port: {port}}}]\n\
             endpoints: [{{addresses: ['{}']}}]\n---\n",
            lab.host()
        )
    };
    let service = "apiVersion: v1\nkind: Service\nmetadata: {name: datagrams}\n\
                   spec: {type: NodePort, ports: [{port: 7, protocol: UDP}]}\n---\n";
    node.apply(&format!("{service}{}", slice(&servers[0])));
    let client = UdpSocket::bind((lab.host(), 0)).unwrap();
    client
        .set_read_timeout(Some(Duration::from_millis(200)))
        .unwrap();
    client
        .connect((lab.address(0), node_port(node, "datagrams")))
        .unwrap();
    let answered = |name: &str| {
        eventually(|| {
            let mut buffer = [0; 64];
            let _ = client.send(b"who?");
            let length = client.recv(&mut buffer).unwrap_or(0);
            &buffer[..length] == name.as_bytes()
        })
    };
    assert!(answered("one"), "{}", diagnostics(&lab));
    node.apply(&slice(&servers[1]));
    assert!(answered("two"), "{}", diagnostics(&lab));
    for server in &servers {
        let _ = server.send_to(b"end", server.local_addr().unwrap());
    }
}

fn a_rollout_and_a_restart_lose_no_request() {
    let mut lab = start();
    lab.nodes[0].apply(&[servers("web", 2), service("web", "web", "type: NodePort")].concat());
    await_servers(&lab.nodes[0], "web", 2);
    let there = lab.address(0);
    let at = SocketAddr::new(there.into(), node_port(&lab.nodes[0], "web"));
    await_answer(&lab, "the Service", || from_outside(at));

    // A connection that stays open during the whole test and echoes now and then.
    let ports = lab.nodes[0].value("default", "service/web", "{.spec.ports[1].nodePort}");
    let mut open = TcpStream::connect((there, ports.parse::<u16>().unwrap())).unwrap();
    open.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    let mut echo = |text: &str| {
        open.write_all(text.as_bytes()).unwrap();
        let mut answer = vec![0; text.len()];
        open.read_exact(&mut answer).unwrap();
        assert_eq!(answer, text.as_bytes());
    };
    echo("hello");

    let (ended, requests) = (
        Arc::new(AtomicBool::new(false)),
        Arc::new(AtomicU32::new(0)),
    );
    let client = {
        let (ended, asked) = (ended.clone(), requests.clone());
        std::thread::spawn(move || {
            let mut failures = Vec::new();
            while !ended.load(Ordering::Relaxed) {
                if from_outside(at).is_none() {
                    failures.push(asked.load(Ordering::Relaxed));
                }
                asked.fetch_add(1, Ordering::Relaxed);
            }
            failures
        })
    };
    // The Service is changed, and gets more endpoints.
    lab.nodes[0]
        .kubectl(&[
            "patch",
            "service",
            "web",
            "-p",
            r#"{"spec":{"sessionAffinity":"ClientIP"}}"#,
        ])
        .must();
    lab.nodes[0]
        .kubectl(&["scale", "deployment/web", "--replicas=3"])
        .must();
    await_servers(&lab.nodes[0], "web", 3);
    echo("still there");

    let before = requests.load(Ordering::Relaxed);
    lab.nodes[0].kill_hard();
    echo("while the node process is down");
    assert!(eventually(
        || seen(requests.load(Ordering::Relaxed)) > before + 20
    ));
    lab.nodes[0].up();
    echo("after its restart");
    lab.nodes[0]
        .kubectl(&[
            "patch",
            "service",
            "web",
            "-p",
            r#"{"spec":{"sessionAffinity":"None"}}"#,
        ])
        .must();

    lab.nodes[0]
        .kubectl(&["rollout", "restart", "deployment/web"])
        .must();
    lab.nodes[0]
        .kubectl(&["rollout", "status", "deployment/web", "--timeout=120s"])
        .must();
    ended.store(true, Ordering::Relaxed);
    let failures = client.join().unwrap();
    let asked = requests.load(Ordering::Relaxed);
    assert!(
        failures.is_empty(),
        "{failures:?} of {asked} failed\n{}",
        diagnostics(&lab)
    );
}

/// One node answers for a load balancer address. When that node's link is cut another one takes over, and neighbours
/// learn of it.
fn a_load_balancer_address_moves_when_its_node_is_lost() {
    let mut lab = Lab::new();
    lab.options = vec!["--node-monitor-grace-period=15s".to_owned()];
    lab.start_first_server();
    lab.join_nodes(1, 1);
    import_busybox(&lab, &[0, 1]);
    let name = |number: usize| lab.nodes[number].name.clone();
    let node = &lab.nodes[0];
    let excluded = "node.kubernetes.io/exclude-from-external-load-balancers";
    let label = |suffix: &str| {
        node.kubectl(&["label", "node", &name(0), &format!("{excluded}{suffix}")])
            .must();
    };
    label("=yes");
    let balanced = "type: LoadBalancer\n  externalTrafficPolicy: Local";
    node.apply(
        &[
            pool(&lab, 203),
            servers_everywhere("web", 2),
            service("web", "web", balanced),
        ]
        .concat(),
    );
    await_servers(node, "web", 2);
    let announcer = "{.metadata.annotations.coracle\\.dev/announced-by}";
    node.wait_for("default", "service/web", announcer, &name(1));
    let at = address(node, "web", "{.status.loadBalancer.ingress[0].ip}");
    await_answer(&lab, "the address on the first node", || from_outside(at));

    label("-");
    node.wait_for("default", "service/web", announcer, &name(1));
    run(lab
        .command_in(1, "ip")
        .args(["link", "set", "eth0", "down"]))
    .must();
    node.wait_for("default", "service/web", announcer, &name(0));
    await_answer(&lab, "the address on the next node", || from_outside(at));
    run(lab.command_in(1, "ip").args(["link", "set", "eth0", "up"])).must();
}

fn traffic_distribution_prefers_near_endpoints() {
    let lab = Lab::cluster(1, 1);
    import_busybox(&lab, &[0, 1]);
    let node = &lab.nodes[0];
    let near = |value| format!("type: NodePort\n  trafficDistribution: {value}");
    node.apply(
        &[
            servers_everywhere("web", 2),
            service("any", "web", "type: NodePort"),
            service("same-node", "web", &near("PreferSameNode")),
            service("same-zone", "web", &near("PreferSameZone")),
        ]
        .concat(),
    );
    await_servers(node, "web", 2);
    let at = |number: usize, name: &str| {
        SocketAddr::new(lab.address(number).into(), node_port(node, name))
    };
    let answers = |at: SocketAddr, count: usize| {
        let is_so = eventually(|| seen(answering(12, || from_outside(at))).len() == count);
        assert!(
            is_so,
            "requests to {at} do not reach {count} endpoints\n{}",
            diagnostics(&lab)
        );
        answering(12, || from_outside(at))
    };
    for number in [0, 1] {
        answers(at(number, "any"), 2);
        // The nodes have no zone labels yet.
        answers(at(number, "same-zone"), 2);
    }
    let own = [0, 1].map(|number| answers(at(number, "same-node"), 1));
    assert_ne!(own[0], own[1]);

    let label = |number: usize, zone: &str| {
        let zone = format!("topology.kubernetes.io/zone={zone}");
        node.kubectl(&[
            "label",
            "--overwrite",
            "node",
            &lab.nodes[number].name,
            &zone,
        ])
        .must();
    };
    label(0, "a");
    label(1, "b");
    for (number, own) in own.iter().enumerate() {
        assert_eq!(answers(at(number, "same-zone"), 1), *own);
    }
    label(1, "a");
    answers(at(0, "same-zone"), 2);
    // Distant endpoints are used when there are no near ones.
    node.kubectl(&["scale", "deployment/web", "--replicas=1"])
        .must();
    answers(at(0, "same-node"), 1);
    answers(at(1, "same-node"), 1);
}
