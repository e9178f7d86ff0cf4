//! Certificates: every node's certificate is valid for its name and addresses, and the certificate authority is rotated
//! without downtime. OpenSSL's strict verification passes before, during and after the rotation.

use crate::common::{CommandResult, TestNode, eventually, run};
use crate::lab::Lab;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::path::Path;
use std::process::Command;

tests![the_certificate_authority_is_rotated_without_downtime];

/// Lines of `coracle certs` without the header: kind, name, authority, expiry, state.
fn certs(node: &TestNode) -> Vec<Vec<String>> {
    let output = node.coracle(&["certs"]).must().stdout;
    let lines = output.lines().skip(1);
    lines
        .map(|line| {
            let cells = line.split("   ").map(str::trim);
            cells
                .filter(|cell| !cell.is_empty())
                .map(str::to_owned)
                .collect()
        })
        .collect()
}

fn authorities(node: &TestNode) -> Vec<String> {
    let lines = certs(node).into_iter();
    lines
        .filter(|line| line[0] == "authority")
        .map(|line| line[2].clone())
        .collect()
}

/// Waits until all nodes have certificates of the current authority.
fn await_current(node: &TestNode, nodes: usize, authorities_count: usize) {
    let reached = eventually(|| {
        let lines = certs(node);
        let current = lines
            .iter()
            .filter(|line| line[0] == "node" && line.last().unwrap() == "current")
            .count();
        current == nodes && lines.len() == nodes + authorities_count
    });
    assert!(reached, "{:?}\n{}", certs(node), node.log());
}

fn get_nodes_through(kubeconfig: &Path, server: &str) -> CommandResult {
    run(Command::new("kubectl")
        .args(["get", "nodes", "-o", "name", "--request-timeout=10s"])
        .arg(format!("--kubeconfig={}", kubeconfig.display()))
        .arg(format!("--server=https://{server}:6443")))
}

/// Gets a client certificate through a CertificateSigningRequest, and returns its chain.
fn request_certificate(server: &TestNode, subject: &str) -> Vec<u8> {
    let options = "req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -subj";
    let directory = tempfile::tempdir().unwrap();
    let mut openssl = Command::new("openssl");
    openssl.current_dir(&directory).args(options.split(' '));
    let request = run(openssl.arg(subject)).must().stdout;
    let object = json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": "client"},
        "spec": {
            "request": STANDARD.encode(request),
            "signerName": "kubernetes.io/kube-apiserver-client",
            "usages": ["client auth"],
        },
    });

    server.apply(&object.to_string());
    server.kubectl(&["certificate", "approve", "client"]).must();
    let issued = server.kubectl(&["get", "csr/client", "-o=jsonpath={.status.certificate}"]);
    server.kubectl(&["delete", "csr/client"]).must();
    STANDARD.decode(issued.must().stdout).unwrap()
}

/// Verifies all nodes' ports and certificates, and those of clients, strictly and with `root` as the only authority.
fn verify_strictly(lab: &Lab, root: &Path) {
    let openssl = |verb: &str| {
        let mut command = Command::new("openssl");
        command.args([verb, "-x509_strict", "-CAfile"]).arg(root);
        command
    };
    let verify =
        |chain: &Path| run(openssl("verify").arg("-untrusted").args([chain, chain])).must();

    for (index, node) in lab.nodes.iter().enumerate() {
        verify(&node.data_dir().join("identity/node.crt"));
        for port in [node.port, node.kubelet_port] {
            let address = format!("{}:{port}", lab.address(index));
            let options = ["-verify_return_error", "-connect", &address];
            // An agent forwards to a server, which may have just restarted.
            assert!(
                eventually(|| run(openssl("s_client").args(options)).ok),
                "{address}"
            );
        }
    }

    let server = &lab.nodes[0];
    verify(&server.data_dir().join("pki/admin.crt"));
    for subject in ["/O=crew/CN=jo", "/"] {
        let chain = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&chain, request_certificate(server, subject)).unwrap();
        verify(chain.path());
    }
}

fn the_certificate_authority_is_rotated_without_downtime() {
    let mut lab = Lab::cluster(2, 1);
    let addresses: Vec<String> = (0..4).map(|node| lab.address(node).to_string()).collect();
    await_current(&lab.nodes[0], 3, 1);
    // Programs with a right clock accept the certificates for a year, also if this machine's is not marked synchronised.
    let soon = (jiff::Timestamp::now() + jiff::SignedDuration::from_hours(360 * 24)).to_string();
    for line in certs(&lab.nodes[0]) {
        assert!(line[3] > soon, "{line:?}");
    }
    let first = authorities(&lab.nodes[0]);
    let directory = tempfile::tempdir().unwrap();
    let old = directory.path().join("old.kubeconfig");
    std::fs::copy(lab.nodes[0].kubeconfig(), &old).unwrap();
    let old_token = lab.token(&["--role=agent", "--description=first-authority"]);
    // An agent's certificate covers its own address too, although it only forwards to a server.
    assert!(eventually(|| get_nodes_through(&old, &addresses[2]).ok));
    let root = lab.nodes[0].data_dir().join("pki/ca.crt");
    let old_root = directory.path().join("old.crt");
    std::fs::copy(&root, &old_root).unwrap();
    verify_strictly(&lab, &root);

    lab.nodes[1].coracle(&["certs", "rotate-ca"]).must();
    await_current(&lab.nodes[0], 3, 2);
    let both = authorities(&lab.nodes[1]);
    assert_eq!(both[1], first[0]);
    lab.nodes[0]
        .coracle(&["certs", "rotate-ca"])
        .must_fail_with("still trusted");
    lab.token(&["--description=second-authority"]);
    // Older kubeconfigs and join tokens are still valid on every node.
    for address in &addresses[..3] {
        get_nodes_through(&old, address).must();
    }
    lab.add_node();
    lab.join(3, 0, &old_token, "agent");
    lab.await_ready(3);
    await_current(&lab.nodes[0], 4, 2);
    assert!(eventually(|| {
        let map = lab.nodes[0].kubectl(&["get", "configmap", "kube-root-ca.crt", "-o", "yaml"]);
        map.stdout.matches("BEGIN CERTIFICATE").count() == 2
    }));
    verify_strictly(&lab, &old_root);
    verify_strictly(&lab, &root);
    // A server that was off during the rotation can still rejoin.
    lab.nodes[1].stop();
    lab.nodes[1].up();

    // A node that is off would be locked out when the rotation finishes, even if the server has not seen it since its
    // own start.
    lab.nodes[3].stop();
    lab.nodes[0].stop();
    lab.nodes[0].up();
    let away = lab.nodes[3].name.clone();
    lab.nodes[0]
        .coracle(&["certs", "rotate-ca", "--finish"])
        .must_fail_with(&away);
    lab.nodes[3].up_unready();
    await_current(&lab.nodes[0], 4, 2);
    lab.nodes[0]
        .coracle(&["certs", "rotate-ca", "--finish"])
        .must();
    await_current(&lab.nodes[1], 4, 1);
    assert_eq!(authorities(&lab.nodes[0]), both[..1]);
    let tokens = lab.nodes[0].coracle(&["token", "list"]).must().stdout;
    assert!(
        tokens.contains("second-authority") && !tokens.contains("first-authority"),
        "{tokens}"
    );
    for address in &addresses {
        let refused = get_nodes_through(&old, address);
        assert!(!refused.ok, "{}", refused.stdout);
        get_nodes_through(&lab.nodes[0].kubeconfig(), address).must();
    }
    lab.nodes[0]
        .coracle(&["certs", "rotate-ca", "--finish"])
        .must_fail_with("no rotation is in progress");
    verify_strictly(&lab, &root);
    // All nodes are still members, also after a restart.
    lab.nodes[2].stop();
    lab.nodes[2].up_unready();
    lab.await_ready(2);
}
