//! Nodes join with a token and form one cluster.

use crate::common::{coracle, eventually, run};
use crate::lab::Lab;

tests![
    servers_and_an_agent_are_one_cluster,
    invalid_tokens_are_refused
];

const WEB: &str = r"
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: main, image: coracle.local/hello}]
";

fn servers_and_an_agent_are_one_cluster() {
    let lab = Lab::cluster(3, 1);
    lab.await_voters(0, 3);
    // An object written through one server is visible on all; a pod runs on each node, the agent included.
    lab.nodes[1].apply(WEB);
    let third = &lab.nodes[2];
    third.wait_for("default", "daemonset/web", "{.status.numberReady}", "4");
    let pods = third.kubectl(&[
        "get",
        "pods",
        "-l",
        "app=web",
        "-o",
        "jsonpath={range .items[*]}{.metadata.name}:{.spec.nodeName}:{.status.podIP} {end}",
    ]);
    let mut networks = std::collections::BTreeSet::new();
    for pod in pods.must().stdout.split_whitespace() {
        let parts: Vec<&str> = pod.split(':').collect();
        let [name, node, address] = parts[..] else {
            panic!("{pod}")
        };
        // Each node has its own pod subnet.
        networks.insert(address.rsplit_once('.').unwrap().0.to_owned());
        // Logs and exec work on every node through any server.
        for server in &lab.nodes[..3] {
            server.kubectl(&["logs", name]).must();
            let arguments = ["exec", name, "--", "/coracle", "hello", "--say", node];
            let answer = server.kubectl(&arguments).must();
            assert_eq!(answer.stdout, format!("{node}\n"));
        }
    }
    assert_eq!(networks.len(), 4);
    // The agent's own port forwards to the API.
    let server = format!("--server=https://{}:6443", lab.address(3));
    let named = [
        "--tls-server-name=kubernetes",
        "get",
        "nodes",
        "-o",
        "name",
        &server,
    ];
    let nodes = lab.nodes[0].kubectl(&named).must().stdout;
    assert_eq!(nodes.lines().count(), 4, "{nodes}");
}

fn invalid_tokens_are_refused() {
    let mut lab = Lab::new();
    lab.add_node();
    lab.add_node();
    lab.nodes[0].up();
    let good = lab.token(&[]);
    let id = |token: &str| {
        token
            .split("::")
            .nth(1)
            .unwrap()
            .split('.')
            .next()
            .unwrap()
            .to_owned()
    };
    let revoked = lab.token(&[]);
    lab.nodes[0]
        .coracle(&["token", "revoke", &revoked])
        .must_say(&id(&revoked));
    let brief = lab.token(&["--ttl=1s"]);
    let agents = lab.token(&["--role=agent"]);
    let (head, secret) = good.rsplit_once('.').unwrap();
    let forged = format!("{head}.{}", secret.chars().rev().collect::<String>());
    let lists = || lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    let expired = |line: &str| line.contains(&id(&brief)) && line.contains("expired");
    assert!(eventually(|| lists().lines().any(expired)), "{}", lists());
    for (token, role, message) in [
        (&revoked, "server", "the token is invalid"),
        (&forged, "server", "the token is invalid"),
        (&brief, "server", "expired"),
        (&agents, "server", "allows the role agent"),
    ] {
        let server = format!("--join={}", lab.address(0));
        let node = &mut lab.nodes[1];
        node.options = vec![server, format!("--token={token}"), format!("--role={role}")];
        run(&mut node.up_command()).must_fail_with(message);
    }
    // A plain token has a single use: the next node is refused.
    let single = lab.token(&[]);
    lab.join(1, 0, &single, "agent");
    lab.await_ready(1);
    lab.add_node();
    let server = format!("--join={}", lab.address(0));
    lab.nodes[2].options = vec![
        server,
        format!("--token={single}"),
        "--role=agent".to_owned(),
    ];
    run(&mut lab.nodes[2].up_command()).must_fail_with("has no uses left (--uses=1)");
    lab.nodes[2].options.pop();
    run(&mut lab.nodes[2].up_command()).must_fail_with("allows the role agent");
    let listed = lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    assert!(listed.contains("1 of 1"), "{listed}");
    // The API stores a hash of the token's secret, not the token.
    let stored = lab.nodes[0]
        .kubectl(&["-n", "kube-system", "get", "secrets", "-o", "yaml"])
        .must();
    assert!(!stored.stdout.contains(secret));
    run(coracle().args(["up", "--join", "127.0.0.1", "--token", "nonsense"]))
        .must_fail_with("not a join token");
}
