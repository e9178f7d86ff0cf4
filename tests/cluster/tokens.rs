//! Join tokens: those from before the cluster exists, and what refused joins and removed nodes leave behind.

use crate::common::seen;
use crate::common::{coracle, eventually, run};
use crate::lab::Lab;

tests![
    refused_joins_and_removed_nodes_leave_nothing_behind,
    nodes_join_with_tokens_from_before_the_first_start,
];

fn nodes_join_with_tokens_from_before_the_first_start() {
    let card = tempfile::tempdir().unwrap();
    let [config, seed] = ["coracle.toml", "cluster-seed.json"].map(|name| card.path().join(name));
    std::fs::write(&config, "").unwrap();
    let create = |role: &str| {
        let create = ["token", "create", "--role", role, "--seed"];
        run(coracle().args(create).arg(&seed))
    };
    let mut lab = Lab::new();
    lab.add_node();
    lab.nodes[0].options = vec![format!("--config={}", config.display())];

    // A damaged seed must not give a cluster that none of the other cards can join.
    std::fs::write(&seed, "{").unwrap();
    create("agent").must_fail_with("not a cluster's seed");
    run(&mut lab.nodes[0].up_command()).must_fail_with("not a cluster's seed");
    std::fs::remove_file(&seed).unwrap();

    let tokens = ["server", "agent"].map(|role| (role, create(role).must().stdout));
    let copy = std::fs::read(&seed).unwrap();
    lab.nodes[0].up();
    assert!(!seed.exists(), "the cluster's key is still on the card");
    for (role, token) in &tokens {
        let number = lab.add_node();
        lab.join(number, 0, token.trim(), role);
        lab.await_ready(number);
    }

    // As on a card that cannot be written: the seed is still there at the next start.
    let id = &tokens[1].1.split_once("::").unwrap().1[..6];
    let listed = |lab: &Lab| lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    assert!(listed(&lab).contains(id));
    lab.nodes[0].coracle(&["token", "revoke", id]).must();
    std::fs::write(&seed, copy).unwrap();
    lab.nodes[0].kill_hard();
    lab.nodes[0].up();
    assert!(!listed(&lab).contains(id), "a revoked token came back");
}

fn refused_joins_and_removed_nodes_leave_nothing_behind() {
    let mut lab = Lab::new();
    lab.start_first_server();
    lab.add_node();
    let token = lab.token(&["--uses=1", "--role=agent"]);
    let (server, own) = (lab.nodes[0].name.clone(), lab.nodes[1].name.clone());
    let join = vec![
        format!("--join={}", lab.address(0)),
        format!("--token={token}"),
        "--role=agent".to_owned(),
    ];

    lab.nodes[1].options = [&join[..], &["--seed=seed.json".to_owned()]].concat();
    run(&mut lab.nodes[1].up_command()).must_fail_with("--seed creates a cluster");

    // The name is taken, so the join is refused. The token's single use is still there for the next attempt.
    lab.nodes[1].name.clone_from(&server);
    lab.nodes[1].options.clone_from(&join);
    run(&mut lab.nodes[1].up_command()).must_fail_with(&format!("coracle node remove {server}"));
    lab.nodes[1].reset().must();
    lab.nodes[1].name.clone_from(&own);
    lab.nodes[1].up_unready();
    lab.await_ready(1);

    // An agent has no kubeconfig file, so its log points to a server.
    let log = || lab.nodes[1].log();
    let has_hint = || log().contains("`coracle kubeconfig` on a server");
    assert!(eventually(has_hint), "{}", log());
    assert!(!log().contains("admin.kubeconfig"), "{}", log());

    // A node that is gone blocks the end of a rotation only until it is removed.
    lab.nodes[1].reset().must();
    let founder = &lab.nodes[0];
    founder.coracle(&["certs", "rotate-ca"]).must();
    let finish = ["certs", "rotate-ca", "--finish"];
    founder.coracle(&finish).must_fail_with(&own);
    founder.coracle(&["node", "remove", &own]).must();
    let listed = || founder.coracle(&["certs"]).must().stdout;
    assert!(
        eventually(|| seen(listed())
            .lines()
            .filter(|line| line.starts_with("node"))
            .count()
            == 1),
        "{}",
        listed()
    );
    assert!(eventually(|| founder.coracle(&finish).ok), "{}", listed());

    // After its reset, the removed board joins again with a new token.
    let token = lab.token(&["--role=agent"]);
    lab.join(1, 0, &token, "agent");
    lab.await_ready(1);

    // `--force` finishes a rotation without a node that is off.
    lab.nodes[1].stop();
    let founder = &lab.nodes[0];
    founder.coracle(&["certs", "rotate-ca"]).must();
    founder.coracle(&finish).must_fail_with(&own);
    let force = ["certs", "rotate-ca", "--finish", "--force"];
    assert!(eventually(|| founder.coracle(&force).ok));
}
