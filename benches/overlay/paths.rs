//! The compared paths between two network namespaces.

use crate::common::network::NetworkNamespace;
use crate::common::run;
use crate::gauge;
use crate::gauge::builds::{BUILDS, Build};
use crate::lab::Lab;
use crate::load::is_installed;
use crate::pod::Pod;
use crate::wireguard::Wireguard;
use std::net::Ipv4Addr;
use std::rc::Rc;

/// A path from one network namespace to an address in another.
pub struct Path {
    pub name: &'static str,
    pub title: &'static str,
    pub from: NetworkNamespace,
    pub to: NetworkNamespace,
    pub address: Ipv4Addr,
    /// Processes at both ends that forward the packets; empty if the kernel does it alone.
    pub processes: Vec<u32>,
    /// RSS of one such process before the first measurement.
    pub rss_before: u64,
    /// What the path needs; dropped with it.
    _wireguard: Option<Wireguard>,
    _lab: Rc<Lab>,
}

impl Path {
    /// RSS in bytes of the forwarding process that uses most.
    pub fn rss(&self) -> u64 {
        let all = self.processes.iter().map(|pid| gauge::rss_bytes(*pid));
        all.max().unwrap_or(0)
    }
}

/// Joins the first two nodes of a lab by a pair of veth devices and routes their traffic to each other over it. Both
/// keep their addresses and their route to this machine.
fn join(lab: &Lab) {
    let other = lab.network_namespace(1).0;
    let pair = format!(
        "link add pair type veth peer name pair netns {}",
        other.display()
    );
    ip(lab, 0, &pair);
    for (node, other) in [(0, 1), (1, 0)] {
        let (own, there) = (lab.address(node), lab.address(other));
        ip(lab, node, "link set pair up");
        ip(
            lab,
            node,
            &format!("route add {there}/32 dev pair src {own}"),
        );
    }
}

fn ip(lab: &Lab, node: usize, line: &str) {
    run(lab.command_in(node, "ip").args(line.split(' '))).must();
}

/// Opens all paths that are selected and possible on this machine.
pub fn open(is_selected: impl Fn(&str) -> bool) -> Vec<Path> {
    let mut paths = Vec::new();
    if ["veth", "kernel-vxlan", "kernel-vxlan-pods", "wireguard-go"]
        .into_iter()
        .any(&is_selected)
    {
        let mut lab = Lab::new();
        for _ in 0..4 {
            lab.add_node();
        }
        join(&lab);
        let lab = Rc::new(lab);
        if is_selected("veth") {
            paths.push(between_namespaces(
                "veth",
                "veth",
                &lab,
                lab.address(1),
                None,
            ));
        }
        let there = vxlan(&lab);
        if is_selected("kernel-vxlan") {
            let title = "the kernel's VXLAN";
            paths.push(between_namespaces("kernel-vxlan", title, &lab, there, None));
        }
        if is_selected("kernel-vxlan-pods") {
            let title = "the kernel's VXLAN, between guests behind two nodes";
            let there = add_guests(&lab);
            paths.push(Path {
                from: lab.network_namespace(2),
                to: lab.network_namespace(3),
                ..between_namespaces("kernel-vxlan-pods", title, &lab, there, None)
            });
        }
        if is_selected("wireguard-go") {
            if is_installed("wireguard-go") {
                let (wireguard, there) = Wireguard::start(&lab);
                paths.push(between_namespaces(
                    "wireguard-go",
                    "wireguard-go",
                    &lab,
                    there,
                    Some(wireguard),
                ));
            } else {
                eprintln!(
                    "wireguard-go is not on this machine (Debian: wireguard-go); its figures are NOT RUN"
                );
            }
        }
    }
    for (name, title) in [("quic", "Coracle"), ("vxlan", "Coracle, `--overlay vxlan`")] {
        if is_selected(name) {
            paths.push(between_pods(name, title, &BUILDS[0], name));
        }
    }
    if is_selected("quic") {
        let others = BUILDS[1..].iter();
        paths.extend(others.map(|build| between_pods(&build.name, &build.name, build, "quic")));
    }
    paths
}

/// A path without Coracle, between the two namespaces.
fn between_namespaces(
    name: &'static str,
    title: &'static str,
    lab: &Rc<Lab>,
    address: Ipv4Addr,
    wireguard: Option<Wireguard>,
) -> Path {
    let carriers = wireguard.as_ref().map(Wireguard::pids).unwrap_or_default();
    Path {
        name,
        title,
        from: lab.network_namespace(0),
        to: lab.network_namespace(1),
        address,
        processes: carriers,
        rss_before: 0,
        _wireguard: wireguard,
        _lab: lab.clone(),
    }
    .with_idle_rss()
}

impl Path {
    fn with_idle_rss(mut self) -> Path {
        self.rss_before = self.rss();
        self
    }
}

/// Creates a VXLAN link between both nodes. Returns the second node's address on it.
fn vxlan(lab: &Lab) -> Ipv4Addr {
    for (node, other) in [(0, 1), (1, 0)] {
        let remote = lab.address(other);
        ip(
            lab,
            node,
            &format!("link add peer type vxlan id 7 dstport 4789 remote {remote} dev pair"),
        );
        ip(
            lab,
            node,
            &format!("addr add 10.95.0.{}/24 dev peer", node + 1),
        );
        ip(lab, node, "link set peer up");
    }
    Ipv4Addr::new(10, 95, 0, 2)
}

/// Adds a guest behind each end of the VXLAN link, connected like a pod: over a pair of veth devices, with its node
/// forwarding. There are no firewall rules. Returns the second guest's address.
fn add_guests(lab: &Lab) -> Ipv4Addr {
    for (node, other) in [(0, 1), (1, 0)] {
        let guest = node + 2;
        let there = lab.network_namespace(guest).0;
        let forward = ["-qw", "net.ipv4.ip_forward=1"];
        run(lab.command_in(node, "sysctl").args(forward)).must();
        let pair = "link add guest mtu 1450 type veth peer name node mtu 1450 netns";
        ip(lab, node, &format!("{pair} {}", there.display()));
        let addresses = [(node, "guest", 1), (guest, "node", 2)];
        for (space, link, last) in addresses {
            let address = format!("addr add 10.93.{node}.{last}/24 dev {link}");
            ip(lab, space, &address);
            ip(lab, space, &format!("link set {link} up"));
        }
        let route = format!("route add 10.93.{other}.0/24 via");
        ip(lab, node, &format!("{route} 10.95.0.{}", other + 1));
        ip(lab, guest, &format!("{route} 10.93.{node}.1"));
    }
    Ipv4Addr::new(10, 93, 1, 2)
}

/// A path between pods on two nodes.
fn between_pods(name: &'static str, title: &'static str, build: &Build, overlay: &str) -> Path {
    let lab = Lab::cluster_of(
        build.binary.clone(),
        &[&format!("--overlay={overlay}")],
        2,
        0,
    );
    join(&lab);
    let (from, to) = (Pod::on(&lab, 0), Pod::on(&lab, 1));
    Path {
        name,
        title,
        from: from.space,
        to: to.space,
        address: to.address,
        processes: lab.nodes.iter().map(|node| node.pid()).collect(),
        rss_before: 0,
        _wireguard: None,
        _lab: Rc::new(lab),
    }
    .with_idle_rss()
}
