//! The admin kubeconfig of a server, and the server's names and addresses.

use super::NodeConfig;
use anyhow::Context;
use base64::Engine as _;
use coracle_mesh::PeerId;
use coracle_mesh::identity::{Authority, CertificateSubject, Credential, ServerNames};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

const ADMIN: &str = "admin";

/// Writes the kubeconfig if it is missing or outdated. During a rotation it trusts both authorities.
pub fn write(
    path: &Path,
    authority: &Authority,
    config: &NodeConfig,
    port: u16,
    member: PeerId,
) -> Result<(), anyhow::Error> {
    let holder = CertificateSubject {
        common_name: "kubernetes-admin".into(),
        organisations: vec!["system:masters".into()],
    };
    let admin = authority.client(ADMIN, &holder, member)?;
    // Use the node's public address, or the listening address if there is only one.
    let address = if config.listen.ip().is_unspecified() {
        // The address may have changed since the start. Without a network connection the last one stays.
        let now = config.current_address.map(|ask| ask());
        now.filter(|now| !now.is_loopback())
            .unwrap_or(config.advertise)
    } else {
        config.listen.ip()
    };
    let server = format!("https://{}", SocketAddr::new(address, port));
    let text = text(&server, &authority.trusted_pem(), &admin);
    if std::fs::read(path).is_ok_and(|present| present == text.as_bytes()) {
        return Ok(());
    }
    coracle_host::replace_private(path, text.as_bytes()).with_context(|| path.display().to_string())
}

/// <https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/>
fn text(server: &str, authority_pem: &str, admin: &Credential) -> String {
    let base64 = |text: &str| base64::engine::general_purpose::STANDARD.encode(text);
    format!(
        "apiVersion: v1\nkind: Config\nclusters:\n- name: coracle\n  cluster:\n    server: {server}\n    certificate-authority-data: {}\n\
         users:\n- name: {ADMIN}\n  user:\n    client-certificate-data: {}\n    client-key-data: {}\n\
         contexts:\n- name: coracle\n  context:\n    cluster: coracle\n    user: {ADMIN}\ncurrent-context: coracle\n",
        base64(authority_pem),
        base64(&admin.certificate_pem),
        base64(&admin.key_pem),
    )
}

/// All names and addresses of the API, inside and outside the cluster.
pub fn server_names(config: &NodeConfig) -> ServerNames {
    let mut dns = API_NAMES.map(str::to_owned).to_vec();
    if !dns.contains(&config.node_name) {
        dns.push(config.node_name.clone());
    }
    let mut addresses: Vec<IpAddr> = vec![
        Ipv4Addr::LOCALHOST.into(),
        Ipv6Addr::LOCALHOST.into(),
        Ipv4Addr::new(10, 43, 0, 1).into(),
    ];
    for address in [config.advertise, config.listen.ip()] {
        if !address.is_unspecified() && !addresses.contains(&address) {
            addresses.push(address);
        }
    }
    ServerNames { dns, addresses }
}

/// The name of the API that every server has.
pub const API_NAME: &str = "kubernetes.default.svc";
/// Names of the API that are the same in every cluster; no node may use one.
pub const API_NAMES: [&str; 5] = [
    "localhost",
    "kubernetes",
    "kubernetes.default",
    API_NAME,
    "kubernetes.default.svc.cluster.local",
];
