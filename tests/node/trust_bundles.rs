//! ClusterTrustBundles in projected volumes.

use crate::probes::wait_for_event;
use crate::volumes::{apply, output, pod};
use serde_json::{Value, json};

tests![pods_get_the_bundles_that_they_select];

const SPACE: &str = "trust-bundles";
const SIGNER: &str = "example.com/roots";
const COUNT: usize = 101;

fn root_certificate() -> String {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params
        .self_signed(&rcgen::KeyPair::generate().unwrap())
        .unwrap()
        .pem()
}

fn bundle_name(index: usize) -> String {
    format!("example.com:roots:{index}")
}

/// A pod with one volume for each query. It prints their files, each followed by `#`.
fn reader(name: &str, queries: &[&Value]) -> String {
    let (mut volumes, mut mounts) = (Vec::new(), Vec::new());
    for (index, &query) in queries.iter().enumerate() {
        let (name, mut source) = (format!("v{index:03}"), query.clone());
        source["path"] = "roots".into();
        volumes.push(
            json!({"name": name, "projected": {"sources": [{"clusterTrustBundle": source}]}}),
        );
        mounts.push(json!({"name": name, "mountPath": format!("/v/{name}")}));
    }
    let script = "for volume in /v/*; do cat $volume/roots; echo '#'; done";
    pod(
        name,
        "Never",
        script,
        &format!("  volumes: {}", json!(volumes)),
        &format!("    volumeMounts: {}", json!(mounts)),
    )
}

fn pods_get_the_bundles_that_they_select() {
    let node = crate::namespace(SPACE);
    let roots: Vec<String> = (0..COUNT).map(|_| root_certificate()).collect();
    let bundle = |name: &str, signer: &str, is_live: bool, root: &str| {
        json!({"apiVersion": "certificates.k8s.io/v1", "kind": "ClusterTrustBundle",
            "metadata": {"name": name, "labels": {"live": is_live.to_string()}},
            "spec": {"signerName": signer, "trustBundle": root}})
        .to_string()
    };
    let mut bundles = bundle(
        "example.com:other:0",
        "example.com/other",
        true,
        &root_certificate(),
    );
    bundles.extend(
        (0..COUNT).map(|index| bundle(&bundle_name(index), SIGNER, index < 2, &roots[index])),
    );
    node.kubectl_input(&["create", "--validate=false", "-f", "-"], &bundles)
        .must();

    let nothing = json!({"matchLabels": {"live": "never"}});
    let mut cases = vec![
        (json!({"signerName": SIGNER, "labelSelector": {}}), 0..COUNT),
        (
            json!({"signerName": SIGNER, "labelSelector": {"matchLabels": {"live": "true"}}}),
            0..2,
        ),
        (
            json!({"signerName": SIGNER, "labelSelector": nothing, "optional": true}),
            0..0,
        ),
        (json!({"signerName": SIGNER, "optional": true}), 0..0),
    ];
    cases.extend((0..COUNT).map(|index| (json!({"name": bundle_name(index)}), index..index + 1)));
    let queries: Vec<&Value> = cases.iter().map(|(query, _)| query).collect();
    let printed = output(&node, SPACE, "all", &reader("all", &queries));
    let mut files = printed.split("#\n");
    for (query, range) in cases {
        let mut expected = roots[range].to_vec();
        expected.sort();
        assert_eq!(files.next(), Some(&*expected.concat()), "{query}");
    }

    for (name, query, message) in [
        ("absent", json!({"name": "absent"}), "\"absent\" not found"),
        (
            "unmatched",
            json!({"signerName": SIGNER, "labelSelector": nothing}),
            "matched zero",
        ),
    ] {
        apply(&node, SPACE, &reader(name, &[&query]));
        wait_for_event(&node, SPACE, "FailedMount", message);
        assert_eq!(
            node.value(SPACE, &format!("pod/{name}"), "{.status.phase}"),
            "Pending"
        );
    }
}
