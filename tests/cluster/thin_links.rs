//! Agents behind firewalls, proxies and metered links.

use crate::common::background::Background;
use crate::common::host::require_programs;
use crate::common::{eventually, program, run, seen};
use crate::health::receiver::Receiver;
use crate::lab::Lab;
use crate::pod::Pod;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

tests![
    an_agent_without_udp_goes_through_a_proxy,
    a_tunnel_from_an_agents_port_gets_no_packets,
    an_idle_agent_is_quiet
];

fn an_agent_without_udp_goes_through_a_proxy() {
    require_programs(&["tinyproxy"]);
    let (mut lab, files) = (Lab::cluster(1, 1), tempfile::tempdir().unwrap());
    let (host, settings) = (lab.host(), files.path().join("proxy.conf"));
    std::fs::write(
        &settings,
        format!("Listen {host}\nPort 3128\nConnectPort 7443\nBasicAuth boat sesame\n"),
    )
    .unwrap();
    let start_proxy = || {
        Background::spawn(
            Command::new("tinyproxy")
                .arg("-dc")
                .arg(&settings)
                .stdout(Stdio::null()),
        )
    };
    let (mut proxy, boat, token) = (start_proxy(), lab.add_node(), lab.token(&[]));
    let firewall = |lab: &Lab, rules: &str| {
        let script = format!(
            "add table inet boat; flush table inet boat; table inet boat {{ chain out {{ type filter hook output priority 0; {rules} }}; }}"
        );
        run(lab.command_in(boat, "nft").arg(script)).must();
    };
    let only_proxy = format!("oifname eth0 ip daddr != {host} drop;");
    firewall(&lab, &only_proxy);
    lab.nodes[boat].environment.extend([
        ("HTTPS_PROXY", format!("http://boat:sesame@{host}:3128")),
        ("NO_PROXY", String::new()),
        ("no_proxy", String::new()),
    ]);
    lab.join(boat, 0, &token, "agent");
    lab.await_ready(boat);
    let pods = [0, 1, boat].map(|node| Pod::on(&lab, node));
    let works = || {
        assert!(pods[0].reaches(&pods[boat]) && pods[1].reaches(&pods[boat]));
        assert!(eventually(|| lab.nodes[0]
            .kubectl(&["exec", &pods[boat].name, "--", "/coracle", "--version"])
            .ok));
    };
    let await_status = |text: &str| {
        assert!(eventually(|| seen(
            lab.nodes[0].coracle(&["status"]).stdout
        )
        .contains(text)));
    };
    works();
    await_status("only over TCP");

    drop(proxy);
    proxy = start_proxy();
    works();

    firewall(&lab, "");
    assert!(eventually(|| lab.nodes[boat]
        .log()
        .contains("UDP works again")));
    drop(proxy);
    works();
    await_status("Everything is well");

    firewall(&lab, "oifname eth0 meta l4proto udp drop;");
    // The server's packets still arrive, and keep the connection from timing out.
    lab.nodes[0]
        .kubectl(&["label", "pods", "--all", "news=1"])
        .must();
    await_status("only over TCP");
    works();
    let (log, server) = (lab.nodes[boat].log(), &lab.nodes[0].name);
    assert!(!log.contains(&format!("timed out peer={server}")), "{log}");
}

fn a_tunnel_from_an_agents_port_gets_no_packets() {
    let mut lab = Lab::cluster(1, 1);
    lab.nodes[1].stop();

    // As a pod of the agent could.
    let (from, to) = ((lab.address(1), 7443), (lab.address(0), 7443));
    let connecting = lab.network_namespace(1).spawn(move || {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind(from.into())?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()?;
        runtime.block_on(socket.connect(to.into()))?.into_std()
    });
    let stream = connecting.join().unwrap().unwrap();

    lab.nodes[1].up_unready();
    assert!(eventually(|| stream.peek(&mut [0]).is_ok()));
    assert_eq!(stream.peek(&mut [0]).unwrap(), 0);
}

fn an_idle_agent_is_quiet() {
    let mut lab = Lab::cluster(1, 1);
    lab.options = vec!["--metered=20".to_owned()];
    let (metered, token) = (lab.add_node(), lab.token(&[]));
    lab.join(metered, 0, &token, "agent");
    lab.await_ready(metered);
    let lease = |node: usize, field: &str| {
        lab.nodes[0].value(
            "kube-node-lease",
            &format!("lease/{}", lab.nodes[node].name),
            &format!("{{.spec.{field}}}"),
        )
    };
    let usage = |node: usize| {
        let report = run(Command::new(program())
            .args(["net", "-o=json", "--data-dir"])
            .arg(lab.nodes[node].data_dir()))
        .must()
        .stdout;
        serde_json::from_str::<serde_json::Value>(&report).unwrap()["usage"].clone()
    };
    let await_renewal = |node: usize| {
        let before = lease(node, "renewTime");
        assert!(eventually(|| lease(node, "renewTime") != before));
        Instant::now()
    };
    assert!(eventually(
        || seen(lease(metered, "leaseDurationSeconds")) == "80"
    ));
    let first = await_renewal(metered);
    assert!(
        usage(1)["api"]["received"].as_u64() > Some(1000),
        "{}",
        usage(1)
    );

    // Heartbeats go on while nothing is asked of the API.
    assert!(eventually(|| {
        let before = [usage(1), usage(metered)];
        await_renewal(metered);
        seen([usage(1), usage(metered)].map(|usage| usage["api"].clone()))
            == before.map(|usage| usage["api"].clone())
    }));
    assert!(first.elapsed() > Duration::from_secs(15));
    await_renewal(1);

    // Its first check of the authorities may have found no server; the next one then came after a minute.
    while await_renewal(metered) < first + Duration::from_mins(1) {}
    let checks = || [1, metered].map(|node| usage(node)["identity"].clone());
    let (before, since) = (checks(), Instant::now());
    while await_renewal(metered) < since + Duration::from_secs(65) {}
    let after = checks();
    assert_ne!(after[0], before[0]);
    assert_eq!(after[1], before[1]);

    // Routine checks spare it, and still see its problems.
    let asks = |path: &str| {
        let before = usage(metered)["kubelet"].clone();
        lab.nodes[0].kubectl(&["get", "--raw", path]).must();
        seen(usage(metered))["kubelet"] != before
    };
    assert!(eventually(|| !asks("/readyz/cluster")));
    assert!(asks("/coracle/status"));
    let receiver = Receiver::start(lab.host());
    lab.nodes[0]
        .coracle(&["alerts", "set", &receiver.url, "--after=1s"])
        .must();
    for (verb, states) in [("add", &["firing"][..]), ("del", &["firing", "resolved"])] {
        run(lab
            .command_in(metered, "ip")
            .args(["addr", verb, "10.43.0.57/24", "dev", "eth0"]))
        .must();
        assert!(eventually(|| seen(receiver.states()) == states));
    }
}
