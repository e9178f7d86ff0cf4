//! Pods get keys from their node, and certificates from a signer, which this test plays with OpenSSL.

use crate::busybox::IMAGE;
use crate::common::{CommandResult, TestNode, eventually, run, run_with_input, seen};
use crate::dns::find_sleep_process;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};

tests![
    a_pod_starts_when_its_signer_has_answered,
    two_pods_authenticate_each_other
];

const NAMESPACE: &str = "pod-certificates";

fn openssl(directory: &Path, line: &str) -> String {
    run(Command::new("openssl")
        .args(line.split(' '))
        .current_dir(directory))
    .must()
    .stdout
}

/// A directory with the files of a new certificate authority.
fn signer() -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    openssl(
        directory.path(),
        "req -x509 -newkey ed25519 -nodes -subj /CN=signer -keyout signer.key -out signer.crt",
    );
    let settings =
        "[pods]\ndatabase=index\nrand_serial=yes\npolicy=names\n[names]\ncommonName=supplied\n";
    fs::write(directory.path().join("settings"), settings).unwrap();
    fs::write(directory.path().join("index"), "").unwrap();
    directory
}

/// The status with which a signer issues a certificate for as long as the request allows.
fn issue(directory: &Path, request: &Value) -> Value {
    let spec = &request["spec"];
    let der = STANDARD
        .decode(spec["stubPKCS10Request"].as_str().unwrap())
        .unwrap();
    fs::write(directory.join("request"), der).unwrap();
    let start = Timestamp::from_second(Timestamp::now().as_second() - 1).unwrap();
    let lifetime = SignedDuration::from_secs(spec["maxExpirationSeconds"].as_i64().unwrap());
    let [from, until] =
        [start, start + lifetime].map(|time| time.strftime("%y%m%d%H%M%SZ").to_string());
    openssl(
        directory,
        &format!(
            "ca -batch -notext -config settings -name pods -md default -cert signer.crt -keyfile signer.key -inform DER -in request \
         -subj /CN={} -startdate {from} -enddate {until} -outdir . -out pod.crt",
            spec["podName"].as_str().unwrap()
        ),
    );
    let [start, refresh, end] =
        [start, start + lifetime / 2, start + lifetime].map(|time| time.to_string());
    json!({
        "conditions": [{"type": "Issued", "status": "True", "reason": "Signed", "message": "", "lastTransitionTime": start}],
        "certificateChain": fs::read_to_string(directory.join("pod.crt")).unwrap(),
        "notBefore": start, "beginRefreshAt": refresh, "notAfter": end,
    })
}

/// Waits for the request that the node makes for a pod.
fn request_of(node: &TestNode, space: &str, pod: &str) -> Value {
    let selector = format!("--field-selector=spec.podName={pod}");
    let mut request = Value::Null;
    assert!(eventually(|| {
        let found = node
            .kubectl(&[
                "-n",
                space,
                "get",
                "podcertificaterequests",
                &selector,
                "-ojson",
            ])
            .must();
        request = serde_json::from_str::<Value>(&found.stdout).unwrap()["items"][0].clone();
        !request.is_null()
    }));
    request
}

fn answer(node: &TestNode, request: &Value, status: &Value) -> CommandResult {
    let patch = format!("--patch={}", json!({"status": status}));
    node.kubectl_input(
        &[
            "patch",
            "-f-",
            "--subresource=status",
            "--type=merge",
            &patch,
        ],
        &request.to_string(),
    )
}

fn a_pod_starts_when_its_signer_has_answered() {
    let node = crate::namespace(NAMESPACE);
    let kubectl = |arguments: &[&str]| node.kubectl(&[&["-n", NAMESPACE], arguments].concat());
    let directory = signer();
    for (pod, key_type) in [
        ("a", "ED25519"),
        ("b", "ECDSAP256"),
        ("denied", "ECDSAP384"),
    ] {
        node.apply(&format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: {pod}, namespace: {NAMESPACE}}}
spec:
  terminationGracePeriodSeconds: 0
  containers: [{{name: c, image: {IMAGE}, command: [sleep, '3600'], volumeMounts: [{{name: v, mountPath: /v}}]}}]
  volumes:
  - name: v
    projected:
      sources:
      - podCertificate: {{signerName: example.com/pods, keyType: {key_type}, keyPath: key, certificateChainPath: chain, userAnnotations: {{example.com/role: web}}}}"
        ));
        let request = request_of(&node, NAMESPACE, pod);
        assert_eq!(
            request["spec"]["unverifiedUserAnnotations"],
            json!({"example.com/role": "web"})
        );
        assert_eq!(
            node.value(NAMESPACE, &format!("pod/{pod}"), "{.status.phase}"),
            "Pending"
        );
        let answer = |status: &Value| answer(&node, &request, status);
        let issued = issue(directory.path(), &request);
        if pod == "denied" {
            answer(&json!({"conditions": [{"type": "Denied", "status": "True", "reason": "Unknown", "message": "who is that", "lastTransitionTime": issued["notBefore"]}]})).must();
            answer(&issued).must_fail_with("immutable after");
            assert!(eventually(|| seen(kubectl(&["get", "events"]).stdout)
                .contains("Denied: Unknown: who is that")));
            continue;
        }
        let mut wrong = issued.clone();
        wrong["certificateChain"] = fs::read_to_string(directory.path().join("signer.crt"))
            .unwrap()
            .into();
        answer(&wrong).must_fail_with("for the requested key");
        answer(&issued).must();
        node.wait_for(
            NAMESPACE,
            &format!("pod/{pod}"),
            "{.status.phase}",
            "Running",
        );
        let read = |file: &str| kubectl(&["exec", pod, "--", "cat", file]).must().stdout;
        assert_eq!(read("/v/chain"), issued["certificateChain"]);
        fs::write(directory.path().join("pod.key"), read("/v/key")).unwrap();
        assert_eq!(
            openssl(directory.path(), "pkey -in pod.key -pubout"),
            openssl(directory.path(), "x509 -in pod.crt -noout -pubkey")
        );
    }
    kubectl(&["delete", "pods", "--all"]).must();
    node.wait_for(
        NAMESPACE,
        "podcertificaterequests",
        "{.items[*].metadata.name}",
        "",
    );
}

fn two_pods_authenticate_each_other() {
    let space = "mutual-tls";
    let node = crate::namespace(space);
    let directory = signer();
    let root = fs::read_to_string(directory.path().join("signer.crt")).unwrap();
    node.apply(
        &json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
        "metadata": {"name": space}, "spec": {"trustBundle": root}})
        .to_string(),
    );
    let create = |name: &str, sleep: u32, lifetime: Option<u32>| {
        let volumes = json!([{"name": "v", "projected": {"sources": [
            {"podCertificate": {"signerName": "example.com/pods", "keyType": "ECDSAP256", "credentialBundlePath": "own", "maxExpirationSeconds": lifetime}},
            {"clusterTrustBundle": {"name": space, "path": "roots"}},
        ]}}]);
        let mount = "    volumeMounts: [{name: v, mountPath: /v}]";
        let pod = crate::volumes::pod(
            name,
            "Never",
            &format!("exec sleep {sleep}"),
            &format!("  volumes: {volumes}"),
            mount,
        );
        node.kubectl_input(&["-n", space, "create", "--validate=false", "-f-"], &pod)
    };
    create("brief", 0, Some(3599)).must_fail_with("must be >= 3600");
    create("lasting", 0, Some(91 * 86400 + 1)).must_fail_with("must be <= 7862400");

    // The host's OpenSSL runs with each pod's network and files.
    let [mut server, mut client] =
        [("server", 86431, None), ("client", 86432, Some(3600))].map(|(name, sleep, lifetime)| {
            create(name, sleep, lifetime).must();
            let request = request_of(&node, space, name);
            assert_eq!(
                request["spec"]["maxExpirationSeconds"],
                lifetime.unwrap_or(86400)
            );
            answer(&node, &request, &issue(directory.path(), &request)).must();
            node.wait_for(space, &format!("pod/{name}"), "{.status.phase}", "Running");
            let pid = find_sleep_process(sleep);
            let mut command = Command::new("nsenter");
            let line = format!(
                "-t {pid} -n openssl s_{name} -cert own -CAfile roots -verify_return_error -quiet"
            );
            command
                .args(line.split(' '))
                .current_dir(format!("/proc/{pid}/root/v"));
            command
        });
    let address = format!(
        "{}:4433",
        node.value(space, "pod/server", "{.status.podIP}")
    );
    server.args(["-accept", &address, "-Verify", "1", "-www"]);
    client.args(["-connect", &address, "-verify_hostname", "server"]);
    let mut server = server.stderr(Stdio::null()).spawn().unwrap();
    // The server's page shows the client's certificate.
    let is_known = eventually(|| {
        run_with_input(&mut client, "GET / HTTP/1.0\r\n\r\n")
            .stdout
            .replace(' ', "")
            .contains("Subject:CN=client")
    });
    server.kill().unwrap();
    server.wait().unwrap();
    assert!(is_known);
}
