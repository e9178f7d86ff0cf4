//! `coracle upgrade` on members of a cluster: agents, witnesses, and servers one at a time.

use crate::common::{eventually, program};
use crate::lab::Lab;
use crate::witness::{join_witness, witness_program};
use std::path::{Path, PathBuf};

tests![
    an_agent_and_a_witness_are_upgraded_and_servers_take_turns,
    of_two_servers_the_second_waits_while_the_first_is_away,
];

/// Copies the binary for one node: an upgrade replaces the file.
fn install(directory: &Path, name: &str, binary: &Path) -> PathBuf {
    let installed = directory.join(name);
    std::fs::copy(binary, &installed).unwrap();
    installed
}

fn an_agent_and_a_witness_are_upgraded_and_servers_take_turns() {
    const SERVER: usize = 1;
    const AGENT: usize = 2;
    const WITNESS: usize = 3;
    let directory = tempfile::tempdir().unwrap();
    let mut lab = Lab::new();
    lab.start_first_server();
    let token = lab.token(&["--uses=2"]);
    for (number, role) in [(SERVER, "server"), (AGENT, "agent")] {
        lab.add_node();
        lab.nodes[number].binary = Some(install(directory.path(), role, &program()));
        lab.join(number, 0, &token, role);
        lab.await_ready(number);
    }
    lab.add_node();
    let token = lab.token(&["--role=witness"]);
    join_witness(&mut lab, WITNESS, &token);
    lab.await_voters(0, 3);
    // A node that runs the small witness program upgrades to the large one.
    lab.nodes[WITNESS].stop();
    lab.nodes[WITNESS].options.clear();
    lab.nodes[WITNESS].binary = Some(install(directory.path(), "witness", &witness_program()));
    lab.nodes[WITNESS].up_unready();
    lab.await_voters(0, 3);
    let upgrade = |node: usize, binary: &Path| {
        let binary = format!("--binary={}", binary.display());
        let data_dir = format!("--data-dir={}", lab.nodes[node].data_dir().display());
        lab.nodes[node].coracle(&["upgrade", &binary, &data_dir])
    };
    for node in [AGENT, WITNESS] {
        let pid = lab.nodes[node].pid();
        upgrade(node, &program()).must_say("the node is ready with v");
        assert_eq!(lab.nodes[node].pid(), pid);
    }
    let installed = std::fs::metadata(directory.path().join("witness")).unwrap();
    let large = std::fs::metadata(program()).unwrap();
    assert_eq!(
        installed.len(),
        large.len(),
        "the witness's binary was not replaced"
    );

    // While the first server is being upgraded, the other one has to wait.
    claim_upgrade(&lab, 0);
    let message = format!("{} is being upgraded", lab.nodes[0].name);
    upgrade(SERVER, &program()).must_fail_with(&message);
    let delete = ["-n", "kube-system", "delete", "lease", "coracle-upgrade"];
    lab.nodes[0].kubectl(&delete).must();
    upgrade(SERVER, &program()).must_say("the node is ready with v");
    let free = || {
        !lab.nodes[0]
            .kubectl(&["-n", "kube-system", "get", "lease", "coracle-upgrade"])
            .ok
    };
    assert!(eventually(free), "the upgrade claim is not released");
    lab.await_voters(0, 3);
}

/// Creates the Lease with which `coracle upgrade` on a server claims the upgrade.
fn claim_upgrade(lab: &Lab, holder: usize) {
    let lease = r#"{"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "coracle-upgrade", "namespace": "kube-system"},
        "spec": {"holderIdentity": "HOLDER", "leaseDurationSeconds": 600, "acquireTime": "NOW"}}"#;
    let now = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S.000000Z");
    let lease = lease.replace("HOLDER", &lab.nodes[holder].name);
    lab.nodes[holder].apply(&lease.replace("NOW", &now.to_string()));
}

/// With one of two servers down there is no leader, so the second server cannot claim the upgrade.
fn of_two_servers_the_second_waits_while_the_first_is_away() {
    let mut lab = Lab::cluster(2, 0);
    claim_upgrade(&lab, 0);
    let lease = ["-n", "kube-system", "get", "lease", "coracle-upgrade"];
    assert!(eventually(|| lab.nodes[1].kubectl(&lease).ok));
    lab.nodes[0].stop();
    let binary = format!("--binary={}", program().display());
    let data_dir = format!("--data-dir={}", lab.nodes[1].data_dir().display());
    let message = format!(
        "{} is being upgraded, and only one server is upgraded at a time",
        lab.nodes[0].name
    );
    lab.nodes[1]
        .coracle(&["upgrade", &binary, &data_dir])
        .must_fail_with(&message);
}
