//! Servers and clients for the Service tests.

use crate::busybox::{self, IMAGE};
use crate::common::{TestNode, eventually, run, tail};
use crate::lab::Lab;
use std::io::{Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

/// A Deployment whose web page shows the pod's name and the client's address. Port 9000 is an echo server.
pub fn servers(name: &str, replicas: u8) -> String {
    format!(
        r"
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
  replicas: {replicas}
  selector: {{matchLabels: {{app: {name}}}}}
  strategy: {{rollingUpdate: {{maxUnavailable: 0, maxSurge: 1}}}}
  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      terminationGracePeriodSeconds: 10
      containers:
      - name: main
        image: {IMAGE}
        command: [sh, -c]
        args:
        - |
          mkdir -p /www/cgi-bin
          printf '#!/bin/sh\necho\necho $(hostname) $REMOTE_ADDR\n' > /www/cgi-bin/who
          chmod +x /www/cgi-bin/who
          nc -ll -p 9000 -e cat &
          exec httpd -f -p 8080 -h /www
        ports: [{{name: web, containerPort: 8080}}]
        readinessProbe: {{httpGet: {{path: /cgi-bin/who, port: web}}, periodSeconds: 1}}
        lifecycle: {{preStop: {{exec: {{command: [sleep, '3']}}}}}}
---
"
    )
}

pub fn service(name: &str, of: &str, spec: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\nspec:\n  selector: {{app: {of}}}\n  \
         ports: [{{name: web, port: 80, targetPort: web}}, {{name: echo, port: 9000}}]\n  {spec}\n---\n"
    )
}

pub const CLIENT: &str = r"
apiVersion: v1
kind: Pod
metadata: {name: client}
spec:
  terminationGracePeriodSeconds: 1
  containers: [{name: main, image: test.local/busybox:1, command: [sleep, '10000']}]
---
";

/// Starts a cluster of one node that has the busybox image.
pub fn start() -> Lab {
    let mut lab = Lab::new();
    lab.start_first_server();
    import_busybox(&lab, &[0]);
    lab
}

pub fn import_busybox(lab: &Lab, nodes: &[usize]) {
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().join("busybox.tar");
    busybox::write_archive(&archive);
    let archive = archive.to_string_lossy();
    for node in nodes {
        let name = &lab.nodes[*node].name;
        lab.nodes[0]
            .coracle(&["image", "import", &archive, "--node", name])
            .must();
    }
}

/// A ConfigMap with one address for Services of type `LoadBalancer`: the bridge's subnet with this last byte.
pub fn pool(lab: &Lab, last: u8) -> String {
    let [a, b, c, _] = lab.address(0).octets();
    let metadata = "{name: coracle-load-balancer, namespace: kube-system}";
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {metadata}\ndata: {{addresses: {a}.{b}.{c}.{last}}}\n---\n"
    )
}

pub fn await_servers(node: &TestNode, name: &str, replicas: u8) {
    let object = format!("deployment/{name}");
    node.wait_for(
        "default",
        &object,
        "{.status.availableReplicas}",
        &replicas.to_string(),
    );
}

/// The name of the answering pod and the client address that it saw. `None`: no answer.
pub type Answer = Option<(String, IpAddr)>;

/// Parses the last line: HTTP headers may come before it.
pub fn parse_answer(text: &str) -> Answer {
    let mut words = text.trim_end().lines().last()?.split_whitespace();
    let (name, address) = (words.next()?, words.next()?);
    let address: IpAddr = address.trim_matches(['[', ']']).parse().ok()?;
    Some((name.to_owned(), address.to_canonical()))
}

pub const PATH: &str = "/cgi-bin/who";

/// Sends a request from the host, which is outside the cluster.
pub fn from_outside(address: SocketAddr) -> Answer {
    let within = Duration::from_secs(3);
    let mut stream = TcpStream::connect_timeout(&address, within).ok()?;
    stream.set_read_timeout(Some(within)).ok()?;
    write!(stream, "GET {PATH} HTTP/1.0\r\nHost: web\r\n\r\n").ok()?;
    let mut text = String::new();
    stream.read_to_string(&mut text).ok()?;
    parse_answer(&text)
}

/// The shell command that sends the request, in a pod or on a node.
pub fn request_command(address: SocketAddr) -> String {
    let (ip, port) = (address.ip(), address.port());
    format!("printf 'GET {PATH} HTTP/1.0\\r\\n\\r\\n' | busybox nc -w 3 {ip} {port}")
}

pub fn from_node(lab: &Lab, address: SocketAddr) -> Answer {
    from_nth_node(lab, 0, address)
}

pub fn from_nth_node(lab: &Lab, node: usize, address: SocketAddr) -> Answer {
    let response = run(lab
        .command_in(node, "sh")
        .args(["-c", &request_command(address)]));
    parse_answer(&response.stdout)
}

pub fn from_pod(lab: &Lab, pod: &str, address: SocketAddr) -> Answer {
    let command = ["exec", pod, "--", "sh", "-c", &request_command(address)];
    parse_answer(&lab.nodes[0].kubectl(&command).stdout)
}

/// The address that `path` selects in a Service, with port 80.
pub fn address(node: &TestNode, service: &str, path: &str) -> SocketAddr {
    let object = format!("service/{service}");
    let mut found = String::new();
    let is_there = eventually(|| {
        found = node.value("default", &object, path);
        !found.is_empty()
    });
    assert!(is_there, "{service} has no {path}");
    SocketAddr::new(found.parse().unwrap(), 80)
}

pub fn node_port(node: &TestNode, service: &str) -> u16 {
    let object = format!("service/{service}");
    let port = node.value("default", &object, "{.spec.ports[0].nodePort}");
    port.parse().unwrap()
}

pub const CLUSTER_IP: &str = "{.spec.clusterIP}";

#[track_caller]
pub fn await_answer(lab: &Lab, target: &str, request: impl Fn() -> Answer) -> (String, IpAddr) {
    let mut answer = None;
    let is_reached = eventually(|| {
        answer = request();
        answer.is_some()
    });
    assert!(is_reached, "{target} does not answer\n{}", diagnostics(lab));
    answer.unwrap()
}

/// The node's Services, endpoints, firewall rules and log, for failure messages.
pub fn diagnostics(lab: &Lab) -> String {
    let kubectl = |arguments: &[&str]| lab.nodes[0].kubectl(arguments).stdout;
    let rules = run(lab.command_in(0, "nft").args(["list", "ruleset"])).stdout;
    format!(
        "{}{}{rules}\n{}",
        kubectl(&["get", "pods,services", "-o", "wide"]),
        kubectl(&["get", "endpointslices"]),
        tail(&lab.nodes[0].log(), 30)
    )
}
