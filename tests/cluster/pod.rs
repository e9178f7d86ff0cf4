//! Pods on the lab's nodes, and commands in their network namespaces.

use crate::common::network::NetworkNamespace;
use crate::common::{CommandResult, eventually, run};
use crate::lab::Lab;
use std::net::Ipv4Addr;

pub struct Pod {
    pub name: String,
    pub address: Ipv4Addr,
    pub space: NetworkNamespace,
}

impl Pod {
    /// Starts a pod on one of the nodes.
    pub fn on(lab: &Lab, node: usize) -> Pod {
        let name = format!("meets-{node}");
        let on = &lab.nodes[node].name;
        lab.nodes[0].apply(&format!(
            r#"{{"apiVersion":"v1","kind":"Pod","metadata":{{"name":"{name}"}},"spec":{{"nodeName":"{on}",
            "containers":[{{"name":"main","image":"coracle.local/hello"}}]}}}}"#
        ));
        let pod = format!("pod/{name}");
        lab.nodes[0].wait_for("default", &pod, "{.status.phase}", "Running");
        let value = |path| lab.nodes[0].value("default", &pod, path);
        let process = container_process(&value("{.metadata.uid}"));
        Pod {
            address: value("{.status.podIP}").parse().unwrap(),
            space: NetworkNamespace::of_process(process),
            name,
        }
    }

    /// Runs a program of the host in the pod's network namespace.
    pub fn run(&self, line: &str) -> CommandResult {
        let (program, arguments) = line.split_once(' ').unwrap();
        run(self.space.command(program).args(arguments.split(' ')))
    }

    /// Pings the other pod until it answers.
    pub fn reaches(&self, other: &Pod) -> bool {
        let ping = format!("ping -c 1 -W 1 {}", other.address);
        eventually(|| self.run(&ping).ok)
    }
}

/// The ID of a process in the pod's container.
pub fn container_process(uid: &str) -> u32 {
    let plain = |text: &str| text.replace(['-', '_'], "");
    let uid = plain(uid);
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let numbers = processes.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    let mut own = numbers.filter(|pid| {
        let cgroup = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        plain(&cgroup).contains(&uid)
    });
    own.next().expect("a process of the pod")
}
