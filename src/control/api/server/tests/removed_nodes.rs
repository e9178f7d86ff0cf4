//! Certificates of nodes that were removed from the cluster.

use super::server;
use crate::server::authn::authenticate::ClientCertificate;
use axum::body::Body;
use coracle_mesh::identity::{Authority, NodeIdentity, NodeSubject};
use coracle_tls::certificate::certificates;
use http::Request;
use std::collections::BTreeSet;
use tokio::sync::watch;

#[tokio::test]
async fn certificates_of_removed_nodes_are_rejected() {
    let server = server().await;
    let directory = tempfile::tempdir().unwrap();
    let authority = Authority::open(&directory.path().join("pki")).unwrap();
    let identity = |name: &str| {
        let node = NodeIdentity::open(&directory.path().join(name)).unwrap();
        let subject = NodeSubject {
            name: name.to_owned(),
            server: false,
        };
        let request = node.request().unwrap();
        let signed = authority.sign_request(&request, &subject, 0).unwrap();
        let certificate = certificates(&signed).unwrap().remove(0);
        (node.id(), ClientCertificate::read(&[certificate]))
    };
    let ((removed_id, of_removed), (_, of_other)) = (identity("gone"), identity("other"));
    let named = |shown: &ClientCertificate| {
        // Other credentials in the request do not help.
        let mut request = Request::get("/api")
            .header("authorization", "Bearer x")
            .body(Body::empty())
            .unwrap();
        let user = server.api.authenticate_connection(shown, &mut request);
        user.map(|user| user.unwrap().name)
            .map_err(|error| error.code)
    };
    let (remove, removed) = watch::channel(BTreeSet::new());
    server.api.set_removed_nodes(removed);
    assert_eq!(named(&of_removed).unwrap(), "system:node:gone");
    // Its open connections are closed too.
    let mut ending = std::pin::pin!(server.api.wait_for_rejection(&of_removed));
    assert!(futures::poll!(&mut ending).is_pending());
    remove.send_replace(BTreeSet::from([removed_id]));
    ending.await;
    assert_eq!(named(&of_removed), Err(401));
    assert_eq!(named(&of_other).unwrap(), "system:node:other");

    // Witnesses are known by their certificate, or by the membership if an older version signed it.
    let (old_id, of_old) = identity("old-witness");
    let (_witnesses, known) = watch::channel(BTreeSet::from([old_id]));
    server.api.set_witnesses(known);
    assert_eq!(named(&of_old), Err(401));
    let node = NodeIdentity::open(&directory.path().join("witness")).unwrap();
    let signed = authority.sign_witness(&node.request().unwrap(), "witness", 0);
    let of_witness = ClientCertificate::read(&certificates(&signed.unwrap()).unwrap());
    assert_eq!(named(&of_witness), Err(401));
    server.raft.close().await;
}
