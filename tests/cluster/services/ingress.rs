//! The built-in ingress behind its Service.

use super::clients::{
    CLIENT, CLUSTER_IP, PATH, await_answer, await_servers, from_node, from_outside, import_busybox,
    node_port, parse_answer, pool, servers, service,
};
use super::failover::await_holder;
use crate::common::{eventually, seen};
use crate::lab::Lab;
use std::io::{ErrorKind, Read, Write};
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::time::Duration;

const SERVICE: &str = "service/coracle-ingress";
const RULES: &str = r"
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: only-the-ingress}
spec:
  podSelector: {}
  ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}}]}]
  egress: [{to: [{namespaceSelector: {}, podSelector: {matchLabels: {app.kubernetes.io/name: coracle-ingress}}}]}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  ingressClassName: nginx
  defaultBackend: {service: {name: web, port: {number: 80}}}
---
";

/// Two of three servers run the ingress, and the third runs the pods.
pub fn service_address_and_policies() {
    let mut lab = Lab::new();
    lab.options = [
        "--ingress",
        "--ingress-http=[::]:8080",
        "--ingress-classes=nginx",
    ]
    .map(str::to_owned)
    .into();
    lab.start_first_server();
    lab.join_nodes(2, 0);
    lab.options.clear();
    let worker = lab.add_node();
    lab.join(worker, 0, &lab.token(&[]), "server");
    lab.await_ready(worker);
    lab.await_voters(0, 3);
    import_busybox(&lab, &[worker]);

    let node = &lab.nodes[worker];
    node.kubectl(&["cordon", &lab.nodes[0].name, &lab.nodes[1].name])
        .must();
    let web = servers("web", 1).replace("$REMOTE_ADDR", "${HTTP_X_REAL_IP:-$REMOTE_ADDR}");
    node.apply(
        &[
            RULES,
            &pool(&lab, 207),
            CLIENT,
            &web,
            &service("web", "web", "type: NodePort"),
        ]
        .concat(),
    );
    await_servers(node, "web", 1);

    let [a, b, c, _] = lab.address(0).octets();
    let front = SocketAddr::from(([a, b, c, 207], 80));
    node.wait_for(
        "default",
        "ingress/web",
        "{.status.loadBalancer.ingress[*].ip}",
        &front.ip().to_string(),
    );
    let (_, client) = await_answer(&lab, "the pool's address", || from_outside(front));
    let direct = SocketAddr::from((lab.address(0), 8080));
    assert_eq!(
        await_answer(&lab, "a server's own address", || from_outside(direct)).1,
        client
    );

    let address = |namespace, object, path| -> IpAddr {
        node.value(namespace, object, path).parse().unwrap()
    };
    let inside = SocketAddr::new(address("kube-system", SERVICE, CLUSTER_IP), 80);
    let (_, tunnel) = await_answer(&lab, "the cluster IP", || {
        let url = format!("http://{inside}{PATH}");
        let command = [
            "exec", "client", "--", "busybox", "timeout", "5", "busybox", "wget", "-qO-", &url,
        ];
        parse_answer(&node.kubectl(&command).stdout)
    });
    assert_eq!(tunnel, address("default", "pod/client", "{.status.podIP}"));

    // These have the same source address as the ingress.
    let masqueraded = SocketAddr::from((lab.address(0), node_port(node, "web")));
    assert_eq!(from_outside(masqueraded), None);
    assert_eq!(from_node(&lab, masqueraded), None);
    node.kubectl(&["delete", "networkpolicy", "only-the-ingress"])
        .must();
    await_answer(&lab, "the node port", || from_outside(masqueraded));

    let victim = await_holder(&lab, &[0, 1], front.ip());
    lab.nodes[victim].kill_hard();
    let slice = format!(
        "endpointslice/coracle-ingress-{}-ipv4",
        lab.nodes[victim].name
    );
    lab.nodes[worker].wait_for(
        "kube-system",
        &slice,
        "{.endpoints[0].conditions.ready}",
        "false",
    );
    assert_eq!(
        await_answer(&lab, "the standby", || from_outside(front)).1,
        client
    );

    returns_with_current_guards(&mut lab, victim, worker);

    for server in &mut lab.nodes[..2] {
        server.stop();
        server
            .options
            .retain(|option| !option.starts_with("--ingress"));
        server.up_unready();
    }
    assert!(eventually(|| {
        let listed =
            lab.nodes[worker].kubectl(&["get", "--all-namespaces", "services,endpointslices"]);
        listed.ok && !seen(listed.stdout).contains("coracle-ingress")
    }));
}

/// The site gets a guard while the server `absent` is off, which then starts without a quorum.
fn returns_with_current_guards(lab: &mut Lab, absent: usize, worker: usize) {
    let guard = "nginx.ingress.kubernetes.io/denylist-source-range=0.0.0.0/0";
    let annotate = ["annotate", "--overwrite", "ingress/web", guard];
    assert!(eventually(|| lab.nodes[worker].kubectl(&annotate).ok));
    lab.partition(&[absent], &[1 - absent, worker]);
    // After a shorter absence, a server whose run directory is a tmpfs goes on with its rules.
    std::thread::sleep(Duration::from_secs(15));
    lab.nodes[absent].up_unready();

    let address = SocketAddr::from((lab.address(absent), 8080));
    let response = || -> std::io::Result<String> {
        let mut stream = TcpStream::connect(address)?;
        // Longer than the ingress would try to reach the backend.
        stream.set_read_timeout(Some(Duration::from_secs(7)))?;
        stream.write_all(b"GET / HTTP/1.0\r\nHost: web\r\n\r\n")?;
        let mut text = String::new();
        stream.read_to_string(&mut text).map(|_| text)
    };
    assert!(eventually(|| TcpStream::connect(address).is_ok()));
    assert_eq!(response().unwrap_err().kind(), ErrorKind::WouldBlock);

    lab.heal();
    assert!(eventually(
        || response().is_ok_and(|text| seen(text).contains(" 403 "))
    ));
}
