//! Services that use another's network, and fixed addresses.

use crate::common::background::Background;
use crate::common::network::NetworkNamespace;
use crate::common::{TestNode, eventually, run, seen};
use crate::compose_selection::Project;
use std::fs;
use std::path::Path;

tests![
    services_behind_a_vpn_change_singly,
    a_vpn_that_ends_without_a_node_process_leaves_no_route,
    a_fixed_address_holds_inside_its_project,
];

fn output(project: &Project, line: &str) -> String {
    project.run(line).must().stdout.trim().to_owned()
}

#[track_caller]
fn await_output(project: &Project, line: &str, is_right: impl Fn(&str) -> bool) {
    let has_it = || {
        let result = project.run(line);
        result.ok && is_right(seen(result.stdout).trim())
    };
    assert!(eventually(has_it), "{line}");
}

fn services_behind_a_vpn_change_singly() {
    const APP: &str = "network_mode: 'service:vpn', ipc: 'service:vpn', depends_on: {vpn: {condition: service_healthy}}";
    let vpn = (
        "vpn",
        "command: [sh, -c, 'echo nameserver 127.0.0.9 > /etc/resolv.conf; touch /dev/shm/up; until rm /tmp/end; do sleep 0.2; done 2>&-'], \
         healthcheck: {test: 'test -e /dev/shm/up', interval: 1s}",
    );
    let other = ("other", "network_mode: 'service:vpn'");
    let project = Project::new("compose-vpn", &[vpn, ("app", APP), other]);
    let network_of = |service: &str| {
        output(
            &project,
            &format!("exec {service} readlink /proc/self/ns/net"),
        )
    };
    project.run("up -d").must();
    let first = network_of("vpn");
    assert_eq!(network_of("app"), first);
    assert_eq!(
        output(&project, "exec app cat /etc/resolv.conf"),
        "nameserver 127.0.0.9"
    );
    assert_eq!(output(&project, "exec app ls /dev/shm"), "up");
    assert_eq!(output(&project, "exec other ls /dev/shm"), "");
    assert_eq!(
        output(&project, "run --rm -T app readlink /proc/self/ns/net"),
        first
    );

    let (vpn_pod, app_pod) = (project.pod_of("vpn"), project.pod_of("app"));
    project.run("stop other").must();
    assert_eq!(output(&project, "ps --services"), "app\nvpn");
    assert_eq!(project.pod_of("app"), app_pod);
    project.write(&[vpn, ("app", &format!("{APP}, environment: [A=b]")), other]);
    project.run("up -d").must();
    assert_eq!(
        output(&project, "exec app sh -c env")
            .matches("A=b")
            .count(),
        1
    );
    assert_eq!(project.pod_of("vpn"), vpn_pod);
    assert_eq!(
        [network_of("app"), network_of("other")],
        [first.as_str(); 2]
    );

    // Nothing leaves beside the tunnel of a VPN that has ended, and its next run takes the others along.
    project.run("exec app touch /own").must();
    for end in ["exec vpn touch /tmp/end", "stop vpn"] {
        project.run(end).must();
        await_output(&project, "exec app cat /proc/net/dev", |links| {
            !links.contains("eth0")
        });
        await_output(&project, "ps --services", |names| names == "app\nother");

        project.run("start vpn").must();
        let next = network_of("vpn");
        for service in ["app", "other"] {
            await_output(
                &project,
                &format!("exec {service} readlink /proc/self/ns/net"),
                |own| own == next,
            );
        }
        project.run("exec app ls /own").must();
    }

    project.run("restart vpn").must();
    let next = network_of("vpn");
    await_output(&project, "exec app readlink /proc/self/ns/net", |own| {
        own == next
    });
    project.run("exec app cat /proc/net/dev").must_say("eth0");
    project.remove();
}

/// The host's ID of a process in this network namespace whose root has this file.
fn process_with(network: &str, file: &str) -> String {
    let mut processes = fs::read_dir("/proc").unwrap().flatten();
    let found = processes.find(|process| {
        let path = process.path();
        fs::read_link(path.join("ns/net")).is_ok_and(|own| own == Path::new(network))
            && fs::read_to_string(path.join("comm")).is_ok_and(|name| name == "sleep\n")
            && path.join("root").join(file).exists()
    });
    found.expect(file).file_name().into_string().unwrap()
}

fn a_vpn_that_ends_without_a_node_process_leaves_no_route() {
    let mut node = TestNode::start();
    crate::import_busybox(&node);
    let services = [
        ("vpn", "restart: always"),
        ("app", "network_mode: 'service:vpn'"),
    ];
    let project = Project::new("compose-vpn", &services);
    let compose = |node: &TestNode, line: &str| run(&mut project.command(node, line));
    let network_of = |node: &TestNode, service: &str| {
        let link = compose(node, &format!("exec {service} readlink /proc/self/ns/net"));
        link.ok.then(|| link.stdout.trim().to_owned())
    };

    compose(&node, "up -d").must();
    compose(&node, "exec vpn touch /of-vpn").must();
    compose(&node, "exec app touch /of-app").must();
    let first = network_of(&node, "app").unwrap();
    let (vpn, app) = (
        process_with(&first, "of-vpn"),
        process_with(&first, "of-app"),
    );
    let routes = || fs::read_to_string(format!("/proc/{app}/net/route")).unwrap();
    assert!(routes().contains("eth0"));

    node.kill_hard();
    let vpn = nix::unistd::Pid::from_raw(vpn.parse().unwrap());
    nix::sys::signal::kill(vpn, nix::sys::signal::Signal::SIGKILL).unwrap();
    assert!(eventually(|| !seen(routes()).contains("eth0")));

    // The next process gives both a new network, and the old one never gets a route.
    let changes = tempfile::NamedTempFile::new().unwrap();
    let mut ip = NetworkNamespace::of_process(&app).command("ip");
    ip.args(["-4", "monitor", "route"]);
    let mut monitor = Background::spawn(ip.stdout(changes.reopen().unwrap()));
    node.up();
    assert!(eventually(|| {
        let next = network_of(&node, "app");
        next.as_ref().is_some_and(|next| *next != first) && next == network_of(&node, "vpn")
    }));
    compose(&node, "exec app cat /of-app /proc/net/route").must_say("eth0");

    assert!(!monitor.has_ended());
    let changes = fs::read_to_string(&changes).unwrap();
    assert!(
        changes.lines().all(|line| line.starts_with("Deleted")),
        "{changes}"
    );
    drop(monitor);
    node.reset().must();
}

fn a_fixed_address_holds_inside_its_project() {
    let resolver = (
        "resolver",
        "ports: ['80'], networks: {fixed: {ipv4_address: 172.28.0.53}}, command: httpd -vvf -p 172.28.0.53:80 -h /etc",
    );
    let proxy = ("proxy", "networks: {fixed: {ipv4_address: 172.28.0.10}}");
    let services = [
        resolver,
        proxy,
        ("plain", "networks: [fixed]"),
        ("outside", ""),
    ];
    let project = Project::new("compose-fixed", &services);
    let fetch = |service: &str, host: &str| {
        format!("exec {service} timeout 3 wget -qO- http://{host}/hostname")
    };
    project.run("up -d").must();

    for (service, host) in [
        ("proxy", "172.28.0.53"),
        ("plain", "172.28.0.53"),
        ("plain", "resolver"),
    ] {
        await_output(&project, &fetch(service, host), |name| name == "resolver");
    }
    await_output(&project, "logs --no-log-prefix resolver", |log| {
        log.contains("172.28.0.10:") && log.lines().all(|line| line.starts_with("172.28.0."))
    });
    assert_eq!(output(&project, "exec proxy hostname -i"), "172.28.0.10");
    assert!(!project.run(&fetch("outside", "172.28.0.53")).ok);

    let own_port = fetch("resolver", "resolver-node-ports");
    await_output(&project, &own_port, |name| name == "resolver");

    project.run("up -d --force-recreate resolver").must();
    await_output(&project, &fetch("proxy", "172.28.0.53"), |name| {
        name == "resolver"
    });
    project.remove();
}
