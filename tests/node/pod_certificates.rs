//! Pods get keys from their node, and certificates from a signer, which this test plays with OpenSSL.

use crate::busybox::IMAGE;
use crate::common::{eventually, run, seen};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use std::process::Command;

tests![a_pod_starts_when_its_signer_has_answered];

const NAMESPACE: &str = "pod-certificates";

fn openssl(directory: &Path, line: &str) -> String {
    run(Command::new("openssl")
        .args(line.split(' '))
        .current_dir(directory))
    .must()
    .stdout
}

/// The status with which a signer issues a certificate of a day.
fn issue(directory: &Path, request: &Value) -> Value {
    fs::write(
        directory.join("request"),
        STANDARD
            .decode(request["spec"]["stubPKCS10Request"].as_str().unwrap())
            .unwrap(),
    )
    .unwrap();
    openssl(
        directory,
        "req -x509 -newkey ed25519 -nodes -subj /CN=signer -keyout signer.key -out signer.crt",
    );
    openssl(
        directory,
        "x509 -req -inform DER -in request -CA signer.crt -CAkey signer.key -days 1 -subj /CN=pod -out pod.crt",
    );
    let start = openssl(
        directory,
        "x509 -in pod.crt -noout -startdate -dateopt iso_8601",
    );
    let start: Timestamp = start
        .trim()
        .trim_start_matches("notBefore=")
        .parse()
        .unwrap();
    let after = |hours| (start + SignedDuration::from_hours(hours)).to_string();
    json!({
        "conditions": [{"type": "Issued", "status": "True", "reason": "Signed", "message": "", "lastTransitionTime": after(0)}],
        "certificateChain": fs::read_to_string(directory.join("pod.crt")).unwrap(),
        "notBefore": after(0), "beginRefreshAt": after(12), "notAfter": after(24),
    })
}

fn a_pod_starts_when_its_signer_has_answered() {
    let node = crate::namespace(NAMESPACE);
    let kubectl = |arguments: &[&str]| node.kubectl(&[&["-n", NAMESPACE], arguments].concat());
    let directory = tempfile::tempdir().unwrap();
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
        let mut request = Value::Null;
        assert!(eventually(|| {
            let found = kubectl(&[
                "get",
                "podcertificaterequests",
                &format!("--field-selector=spec.podName={pod}"),
                "-ojson",
            ])
            .must();
            request = serde_json::from_str::<Value>(&found.stdout).unwrap()["items"][0].clone();
            !request.is_null()
        }));
        assert_eq!(
            request["spec"]["unverifiedUserAnnotations"],
            json!({"example.com/role": "web"})
        );
        assert_eq!(
            node.value(NAMESPACE, &format!("pod/{pod}"), "{.status.phase}"),
            "Pending"
        );
        let name = request["metadata"]["name"].as_str().unwrap();
        let answer = |status: &Value| {
            kubectl(&[
                "patch",
                "podcertificaterequest",
                name,
                "--subresource=status",
                "--type=merge",
                "-p",
                &json!({"status": status}).to_string(),
            ])
        };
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
