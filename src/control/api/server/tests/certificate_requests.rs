//! CertificateSigningRequests, from the request to the certificate.

use super::{User, server};
use axum::body::Body;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_mesh::identity::read_subject;
use coracle_object::json_fields::text;
use coracle_tls::certificate::certificates;
use http::Request;
use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};
use serde_json::{Value, json};

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const CLIENT: &str = "kubernetes.io/kube-apiserver-client";

fn request(name: &str, subject: (&str, &str), signer: &str, usages: &[&str]) -> Value {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params
        .distinguished_name
        .push(DnType::CommonName, subject.0);
    params
        .distinguished_name
        .push(DnType::OrganizationName, subject.1);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let pem = params.serialize_request(&key).unwrap().pem().unwrap();
    json!({"metadata": {"name": name}, "spec": {
        "request": STANDARD.encode(pem), "signerName": signer, "usages": usages, "username": "somebody else"}})
}

fn approved() -> Value {
    json!({"status": {"conditions": [{"type": "Approved", "status": "True", "reason": "known"}]}})
}

#[tokio::test]
async fn approved_requests_are_signed() {
    let server = server().await;
    let create = format!("POST {REQUESTS}");
    let body = request(
        "jo",
        ("jo", "crew"),
        CLIENT,
        &["client auth", "digital signature"],
    );
    let (code, created) = server.request(&create, body).await;
    assert_eq!(
        (code, text(&created, "/spec/username")),
        (201, "kubernetes-admin"),
        "{created}"
    );
    // Approval needs its own subresource.
    for (part, code) in [("", 200), ("/status", 422)] {
        let (got, answer) = server
            .request(&format!("PATCH {REQUESTS}/jo{part}"), approved())
            .await;
        assert_eq!(got, code, "{answer}");
    }
    let approval = format!("PATCH {REQUESTS}/jo/approval");
    let (code, signed) = server.request(&approval, approved()).await;
    assert_eq!(code, 200, "{signed}");
    assert!(signed["status"]["conditions"][0]["lastUpdateTime"].is_string());
    let pem = STANDARD
        .decode(text(&signed, "/status/certificate"))
        .unwrap();
    let chain = certificates(std::str::from_utf8(&pem).unwrap()).unwrap();
    let named = read_subject(&chain[0]).unwrap();
    assert_eq!(
        (named.common_name.as_str(), &named.organisations[..]),
        ("jo", &["crew".to_owned()][..])
    );

    for group in ["system:masters", "coracle:servers"] {
        let asked = request("root", ("jo", group), CLIENT, &["client auth"]);
        let (code, answer) = server.request(&create, asked).await;
        assert_eq!(code, 403, "{answer}");
    }
    // An update through `status` keeps the conditions.
    let note = json!({"metadata": {"annotations": {"a": "b"}}, "status": {"x": 1}});
    let (code, answer) = server
        .request(&format!("PATCH {REQUESTS}/jo/status"), note)
        .await;
    assert_eq!(code, 200, "{answer}");

    // Invalid requests get a failed condition; requests for other signers stay unsigned.
    for (name, signer, usages, condition) in [
        ("usage", CLIENT, "server auth", "Failed"),
        ("theirs", "example.com/signer", "server auth", ""),
    ] {
        let asked = request(name, ("x", "y"), signer, &[usages]);
        assert_eq!(server.request(&create, asked).await.0, 201);
        let approval = format!("PATCH {REQUESTS}/{name}/approval");
        let (_, answer) = server.request(&approval, approved()).await;
        assert_eq!(
            text(&answer, "/status/conditions/1/type"),
            condition,
            "{answer}"
        );
        assert_eq!(text(&answer, "/status/certificate"), "");
    }
}

#[tokio::test]
async fn kubelets_get_client_certificates_without_an_administrator() {
    let server = server().await;
    let rbac = "POST /apis/rbac.authorization.k8s.io/v1/clusterrolebindings";
    for (role, group) in [("nodeclient", "new"), ("selfnodeclient", "nodes")] {
        let name = format!("system:certificates.k8s.io:certificatesigningrequests:{role}");
        let binding = json!({
            "metadata": {"name": role}, "subjects": [{"kind": "Group", "name": group}],
            "roleRef": {"kind": "ClusterRole", "name": name},
        });
        server.request_ok(rbac, binding).await;
    }
    let create = json!({
        "metadata": {"name": "create"}, "subjects": [{"kind": "Group", "name": "system:authenticated"}],
        "roleRef": {"kind": "ClusterRole", "name": "system:node-bootstrapper"},
    });
    server.request_ok(rbac, create).await;
    let usages = &["client auth", "digital signature"][..];
    let node = ("system:node:a", "system:nodes");
    for (user, group, subject, usages, reason) in [
        ("token", "new", node, usages, "AutoApproved"),
        ("token", "others", node, usages, ""),
        ("token", "new", ("system:node:a", "crew"), usages, ""),
        ("token", "new", node, &usages[..1], ""),
        ("system:node:a", "nodes", node, usages, "AutoApproved"),
        ("system:node:b", "nodes", node, usages, ""),
    ] {
        let mut asked = request(
            "",
            subject,
            "kubernetes.io/kube-apiserver-client-kubelet",
            usages,
        );
        asked["metadata"] = json!({"generateName": "csr-"});
        let user = super::user(user, &[group, "system:authenticated"]);
        let (code, answer) = server
            .as_user(Some(user), &format!("POST {REQUESTS}"), asked)
            .await;
        assert_eq!(code, 201, "{answer}");
        assert_eq!(
            text(&answer, "/status/conditions/0/reason"),
            reason,
            "{answer}"
        );
        assert_eq!(
            text(&answer, "/status/certificate").is_empty(),
            reason.is_empty()
        );
    }
    server.raft.close().await;
}

#[tokio::test]
async fn approval_needs_a_permission_for_the_signer() {
    let server = server().await;
    for name in ["mine", "other"] {
        let signer = format!("{name}.example/x");
        let body = request(name, ("x", "y"), &signer, &["client auth"]);
        assert_eq!(
            server.request(&format!("POST {REQUESTS}"), body).await.0,
            201
        );
    }
    let rbac = "/apis/rbac.authorization.k8s.io/v1";
    let rules = json!([
        {"apiGroups": ["certificates.k8s.io"], "resources": ["certificatesigningrequests/approval"], "verbs": ["patch"]},
        {"apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": ["mine.example/*"], "verbs": ["approve"]},
    ]);
    let role = json!({"metadata": {"name": "approver"}, "rules": rules});
    let binding = json!({"metadata": {"name": "approver"}, "subjects": [{"kind": "User", "name": "jo"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "approver"}});
    for (kind, object) in [("clusterroles", role), ("clusterrolebindings", binding)] {
        assert_eq!(
            server
                .request(&format!("POST {rbac}/{kind}"), object)
                .await
                .0,
            201
        );
    }
    let jo = User {
        name: "jo".into(),
        ..User::default()
    };
    let annotated = json!({"metadata": {"annotations": {"a": "b"}}});
    for (name, patch, code) in [
        ("mine", approved(), 200),
        ("other", approved(), 403),
        ("other", annotated, 403),
    ] {
        let request = Request::patch(format!("{REQUESTS}/{name}/approval"))
            .header("content-type", "application/merge-patch+json")
            .body(Body::from(patch.to_string()))
            .unwrap();
        let response = server.api.handle(Some(jo.clone()), request).await;
        assert_eq!(response.status(), code, "{name}");
    }
}

#[tokio::test]
async fn old_requests_are_deleted() {
    let server = server().await;
    for name in ["signed", "waiting"] {
        let body = request(name, ("jo", "crew"), CLIENT, &["client auth"]);
        server.request_ok(&format!("POST {REQUESTS}"), body).await;
    }
    let approval = format!("PATCH {REQUESTS}/signed/approval");
    server.request_ok(&approval, approved()).await;
    let now = jiff::Timestamp::now();
    for (hours, left) in [(0, 2), (2, 1), (25, 0)] {
        let later = now + jiff::SignedDuration::from_hours(hours);
        crate::server::objects::expiry::expire_all(&server.api, later)
            .await
            .unwrap();
        let (_, list) = server.get(REQUESTS).await;
        assert_eq!(list["items"].as_array().unwrap().len(), left, "{hours} h");
    }
    server.raft.close().await;
}

#[tokio::test]
async fn the_bundle_of_a_signer_needs_a_permission() {
    let server = server().await;
    let rbac = "POST /apis/rbac.authorization.k8s.io/v1";
    let rules = json!([
        {"apiGroups": ["certificates.k8s.io"], "resources": ["clustertrustbundles"], "verbs": ["*"]},
        {"apiGroups": ["certificates.k8s.io"], "resources": ["signers"], "resourceNames": ["mine.example/*"], "verbs": ["attest"]},
    ]);
    let role = json!({"metadata": {"name": "a"}, "rules": rules});
    server
        .request_ok(&format!("{rbac}/clusterroles"), role)
        .await;
    let binding = json!({"metadata": {"name": "a"}, "subjects": [{"kind": "User", "name": "jo"}],
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "a"}});
    server
        .request_ok(&format!("{rbac}/clusterrolebindings"), binding)
        .await;
    let mut params = CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let pem = params
        .self_signed(&KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
        .unwrap()
        .pem();
    let jo = User {
        name: "jo".into(),
        ..User::default()
    };
    for (signer, name, code) in [
        ("", "a", 201),
        ("mine.example/x", "mine.example:x:a", 201),
        ("other.example/x", "other.example:x:a", 403),
    ] {
        let bundle =
            json!({"metadata": {"name": name}, "spec": {"signerName": signer, "trustBundle": pem}});
        let create = "POST /apis/certificates.k8s.io/v1/clustertrustbundles";
        let (found, answer) = server.as_user(Some(jo.clone()), create, bundle).await;
        assert_eq!(found, code, "{answer}");
        if code == 403 {
            let expected = "user not permitted to attest for signerName \"other.example/x\"";
            assert!(text(&answer, "/message").ends_with(expected), "{answer}");
        }
    }
    server.raft.close().await;
}
