//! Hosts as people have them: addresses that come late and change, other programs' firewalls and routing tables, and
//! networks that collide with ours.

use crate::common::host::require_programs;
use crate::common::{CommandResult, eventually, program, run, seen};
use crate::lab::Lab;
use crate::pod::Pod;
use std::fs;
use std::time::{Duration, Instant};

tests![
    addresses_and_resolvers_come_late_and_change,
    pods_pass_dockers_policy_a_vpn_and_a_crashing_nft,
    a_new_cluster_avoids_the_hosts_networks,
    hosts_with_only_ipv6_need_no_options,
];

/// Below the 30 s after which a dead connection times out.
const RECOVERY_MAX: Duration = Duration::from_secs(20);

fn shell(lab: &Lab, node: usize, script: &str) -> CommandResult {
    lab.network_namespace(node).shell(script)
}

/// Runs `coracle` on a node.
fn coracle(lab: &Lab, node: usize, line: &str) -> CommandResult {
    let data_dir = lab.nodes[node].data_dir();
    shell(
        lab,
        node,
        &format!(
            "env -u KUBECONFIG HOME=/none {} {line} --data-dir {}",
            program().display(),
            data_dir.display()
        ),
    )
}

#[track_caller]
fn await_status(lab: &Lab, text: &str) {
    assert!(
        eventually(|| coracle(lab, 0, "status").stdout.contains(text)),
        "{}",
        lab.nodes[0].log()
    );
}

fn addresses_and_resolvers_come_late_and_change() {
    require_programs(&["curl", "ping"]);
    let mut lab = Lab::new();
    let (files, first) = (tempfile::tempdir().unwrap(), lab.add_node());
    let resolv_conf = files.path().join("resolv.conf");
    fs::write(&resolv_conf, "search lan\n").unwrap();
    shell(&lab, first, "ip addr flush dev eth0").must();
    lab.nodes[0].options = vec![
        format!("--resolv-conf={}", resolv_conf.display()),
        "--tls-san=api.example".to_owned(),
    ];
    lab.nodes[0].up_unready();
    await_status(&lab, "has no network address");
    coracle(
        &lab,
        0,
        r#"run home --image=coracle.local/hello --overrides='{"spec":{"hostNetwork":true}}'"#,
    )
    .must();
    assert!(eventually(|| coracle(&lab, 0, "get pod home")
        .stdout
        .contains("Running")));

    // A switch without a router.
    let address = lab.address(0).to_string();
    shell(&lab, 0, &format!("ip addr add {address}/24 dev eth0")).must();
    fs::write(&resolv_conf, "nameserver 192.0.2.53\n").unwrap();
    let server = &lab.nodes[0];
    let kubeconfig = server.data_dir().join("admin.kubeconfig");
    assert!(eventually(|| fs::read_to_string(&kubeconfig)
        .unwrap()
        .contains(&address)));
    server.wait_for(
        "default",
        "endpointslice/kubernetes",
        "{.endpoints[0].addresses[0]}",
        &address,
    );
    server.wait_for(
        "default",
        "pod/home",
        "{.status.podIP} {.status.hostIP}",
        &format!("{address} {address}"),
    );
    let of_pod =
        server
            .run_dir()
            .join("pods")
            .join(server.value("default", "pod/home", "{.metadata.uid}"));
    assert!(eventually(|| seen(
        fs::read_to_string(of_pod.join("resolv.conf")).unwrap()
    ) == "nameserver 192.0.2.53\n"));
    for name in ["api.example", &format!("{}.local", server.name)] {
        server
            .kubectl(&["--tls-server-name", name, "get", "nodes"])
            .must();
    }
    server
        .kubectl(&["--tls-server-name=other.example", "get", "nodes"])
        .must_fail_with("not other.example");
    shell(&lab, 0, "curl -sk --max-time 9 https://10.43.0.1/livez").must();

    // The second agent joins at the first.
    let token = lab.token(&["--role=agent"]);
    for number in [1, 2] {
        lab.add_node();
        let through = format!("--join=https://{}:6443", lab.address(number - 1));
        lab.nodes[number].options = vec![
            through,
            format!("--token={token}"),
            "--role=agent".to_owned(),
        ];
        lab.nodes[number].up_unready();
        lab.await_ready(number);
    }
    lab.nodes[2].stop();
    let pods = [Pod::on(&lab, 0), Pod::on(&lab, 1)];
    assert!(pods[0].reaches(&pods[1]));
    for (nodes, last_byte) in [(&[1][..], 50), (&[0, 1], 60)] {
        let began = Instant::now();
        for node in nodes {
            lab.change_address_to(*node, last_byte + *node as u8);
        }
        assert!(pods[0].reaches(&pods[1]), "{}", lab.nodes[0].log());
        assert!(
            began.elapsed() < RECOVERY_MAX,
            "{nodes:?}: {:?}",
            began.elapsed()
        );
    }
    let agent = format!("node/{}", lab.nodes[1].name);
    lab.nodes[0].wait_for(
        "",
        &agent,
        r"{.metadata.annotations.coracle\.dev/mesh}",
        &format!("{}:7443", lab.address(1)),
    );

    // This card was prepared before the server got its new address.
    let late = lab.add_node();
    let stale_options = lab.nodes[1].options.clone();
    lab.nodes[late].options = stale_options;
    lab.nodes[late].up_unready();
    lab.await_ready(late);
}

/// Puts a program in the place of `nft` that crashes while the file `crash` is beside it.
pub const FRAGILE_NFT: &str = r#"cp /usr/sbin/nft "$FILES/nft" &&
    printf '#!/bin/sh\n[ "$1" = --check ] || [ ! -e "$FILES/crash" ] || kill -SEGV $$\nexec "$FILES/nft" "$@"\n' > "$FILES/fragile" &&
    chmod +x "$FILES/fragile" && mount --bind "$FILES/fragile" /usr/sbin/nft"#;

fn pods_pass_dockers_policy_a_vpn_and_a_crashing_nft() {
    require_programs(&["iptables", "ping"]);
    let (mut lab, files) = (Lab::new(), tempfile::tempdir().unwrap());
    lab.add_node();
    lab.nodes[0].own_mounts = Some(FRAGILE_NFT);
    lab.nodes[0]
        .environment
        .push(("FILES", files.path().display().to_string()));
    lab.nodes[0].up();
    lab.join_nodes(1, 1);
    let pods = [Pod::on(&lab, 0), Pod::on(&lab, 1)];
    let vpn = format!(
        "ip link add vpn up type bridge; ip route add default dev vpn table 52; ip route add throw {}/32 table 52; \
         ip route add throw {}/32 table 52; ip rule add priority 5270 lookup 52",
        lab.address(0),
        lab.host()
    );
    for (node, change) in [
        (0, "iptables -P FORWARD DROP"),
        (1, "iptables -P FORWARD DROP"),
        (1, "iptables -F"),
        (1, &vpn),
    ] {
        shell(&lab, node, change).must();
        assert!(
            pods[0].reaches(&pods[1]),
            "{change}\n{}",
            lab.nodes[node].log()
        );
    }
    let doctor = || coracle(&lab, 0, "doctor").stdout;
    assert!(
        seen(doctor()).contains("ok    firewall: lets the packets"),
        "{}",
        doctor()
    );
    let wall = "nft 'add table inet wall { chain input { type filter hook input priority 0; udp dport {7443, 10053} drop; }; }'";
    shell(&lab, 0, wall).must();
    assert!(
        doctor().contains("it blocks pods' DNS, UDP 7443 from other nodes - accept"),
        "{}",
        doctor()
    );
    shell(&lab, 0, "nft delete table inet wall").must();

    lab.nodes[0].stop();
    fs::write(files.path().join("crash"), "").unwrap();
    lab.nodes[0].up();
    await_status(&lab, "`nft` crashes (signal 11)");
    fs::remove_file(files.path().join("crash")).unwrap();
    await_status(&lab, "Everything is well");

    lab.nodes[1].reset().must();
    let left = shell(&lab, 1, "iptables -S; ip rule").must().stdout;
    assert!(
        !left.contains("CORACLE") && !left.contains("10.42"),
        "{left}"
    );
}

fn a_new_cluster_avoids_the_hosts_networks() {
    let mut lab = Lab::new();
    lab.add_node();
    shell(
        &lab,
        0,
        "ip addr add 10.42.0.57/24 dev eth0; ip addr add 10.43.0.57/24 dev eth0",
    )
    .must();
    lab.nodes[0].options = vec!["--cluster-cidr=10.42.0.0/16".to_owned()];
    run(&mut lab.nodes[0].up_command())
        .must_fail_with("overlaps the host's network 10.42.0.0/24 on eth0");
    lab.nodes[0].options = vec!["--listen=192.0.2.99:6443".to_owned()];
    run(&mut lab.nodes[0].up_command()).must_fail_with("cannot listen");
    assert!(!lab.nodes[0].data_dir().join("cluster.json").exists());
    lab.nodes[0].options.clear();
    lab.nodes[0].up();
    lab.join_nodes(1, 1);
    // The ranges stay without their cause.
    shell(&lab, 0, "ip addr del 10.43.0.57/24 dev eth0").must();
    lab.nodes[0].stop();
    lab.nodes[0].up();
    let pod = Pod::on(&lab, 1);
    assert_eq!(pod.address.octets()[..3], [10, 52, 1]);
    assert!(eventually(|| pod
        .run("dig +short @10.53.0.10 kubernetes.default.svc.cluster.local")
        .stdout
        .trim()
        == "10.53.0.1"));
    pod.run("curl -sk --max-time 9 https://10.53.0.1/livez")
        .must();
    lab.nodes[0]
        .coracle(&["create", "service", "clusterip", "web", "--tcp=80"])
        .must();
    assert!(
        lab.nodes[0]
            .value("default", "service/web", "{.spec.clusterIP}")
            .starts_with("10.53.")
    );

    let (late, token) = (lab.add_node(), lab.token(&[]));
    shell(&lab, late, "ip addr add 10.52.9.9/24 dev eth0").must();
    lab.nodes[late].options = vec![
        format!("--join={}", lab.address(0)),
        format!("--token={token}"),
    ];
    run(&mut lab.nodes[late].up_command())
        .must_fail_with("overlaps the host's network 10.52.9.0/24");
    shell(&lab, 1, "ip addr add 10.53.9.9/24 dev eth0").must();
    await_status(
        &lab,
        "10.53.0.0/16, overlaps the host's network 10.53.9.0/24 on eth0",
    );
}

fn hosts_with_only_ipv6_need_no_options() {
    let mut lab = Lab::new();
    for last in [1, 2] {
        let node = lab.add_node();
        shell(
            &lab,
            node,
            &format!("ip -4 addr flush dev eth0; ip addr add fd00:98::{last}/64 dev eth0 nodad"),
        )
        .must();
    }
    lab.nodes[0].up_unready();
    await_status(&lab, "Everything is well");
    let token = coracle(&lab, 0, "token create").must().stdout;
    lab.nodes[1].options = vec![
        "--join=fd00:98::1".to_owned(),
        format!("--token={}", token.trim()),
        "--role=agent".to_owned(),
    ];
    lab.nodes[1].up_unready();
    let placed = format!(r#"{{"spec":{{"nodeName":"{}"}}}}"#, lab.nodes[1].name);
    coracle(
        &lab,
        0,
        &format!("run far --image=coracle.local/hello --overrides='{placed}'"),
    )
    .must();
    assert!(eventually(|| shell(
        &lab,
        0,
        "curl -s --max-time 2 http://10.42.1.2:8080/"
    )
    .stdout
    .contains("Hello from far")));
    let kubeconfig = fs::read_to_string(lab.nodes[0].kubeconfig()).unwrap();
    assert!(kubeconfig.contains("https://[fd00:98::1]:6443"));
    coracle(&lab, 0, "get endpointslice kubernetes").must_say("fd00:98::1");
}
