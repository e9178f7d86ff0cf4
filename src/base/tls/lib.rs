//! The cryptography for all TLS and QUIC of the process.
//!
//! Few small boards have AES instructions, and without them ChaCha20 is several times as fast. So a connection uses
//! ChaCha20 if either end lacks them: such a client lists it first, and such a server ignores the client's order.

pub mod certificate;
mod hybrid;

use rustls::crypto::CryptoProvider;
use rustls::{CipherSuite, ServerConfig};
use std::sync::{Arc, LazyLock};

const CHACHA20_SUITES: [CipherSuite; 3] = [
    CipherSuite::TLS13_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
    CipherSuite::TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
];

/// ring, with the cipher first that is faster on this processor.
pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> =
        LazyLock::new(|| Arc::new(provider_for(has_aes())));
    PROVIDER.clone()
}

/// [`provider`] with a post-quantum key exchange, for the servers that browsers and other programs reach.
pub fn public_server_provider() -> Arc<CryptoProvider> {
    let mut provider = CryptoProvider::clone(&provider());
    provider.kx_groups.push(&hybrid::X25519MlKem768);
    Arc::new(provider)
}

/// Makes [`provider`] the default, for libraries that build their own configuration.
pub fn install_default() {
    // Only a repeated call fails.
    let _ = CryptoProvider::clone(&provider()).install_default();
}

/// Lets a server that prefers ChaCha20 choose it whenever the client offers it. Other servers follow the client.
pub fn set_cipher_order(server: &mut ServerConfig) {
    let preferred = server.crypto_provider().cipher_suites.first();
    server.ignore_client_order =
        preferred.is_some_and(|suite| CHACHA20_SUITES.contains(&suite.suite()));
}

fn provider_for(has_aes: bool) -> CryptoProvider {
    #[expect(
        deprecated,
        reason = "ring has no post-quantum key exchange, but aws-lc would add a C library"
    )]
    let mut provider = rustls::crypto::ring::default_provider();
    if !has_aes {
        provider
            .cipher_suites
            .sort_by_key(|suite| !CHACHA20_SUITES.contains(&suite.suite()));
    }
    provider
}

fn has_aes() -> bool {
    #[cfg(target_arch = "x86_64")]
    return std::arch::is_x86_feature_detected!("aes");
    #[cfg(target_arch = "aarch64")]
    return std::arch::is_aarch64_feature_detected!("aes");
    #[cfg(not(any(target_arch = "x86_64", target_arch = "aarch64")))]
    return false;
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::PrivateKeyDer;
    use rustls::{
        ClientConfig, ClientConnection, RootCertStore, ServerConnection, SupportedProtocolVersion,
    };

    /// Returns the server after the client's first message.
    fn greet(
        client: CryptoProvider,
        server: CryptoProvider,
        version: &'static SupportedProtocolVersion,
    ) -> ServerConnection {
        let identity = rcgen::generate_simple_self_signed(["pi".to_owned()]).unwrap();
        let key = PrivateKeyDer::Pkcs8(identity.signing_key.serialize_der().into());
        let mut server = ServerConfig::builder_with_provider(server.into())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![identity.cert.der().clone()], key)
            .unwrap();
        set_cipher_order(&mut server);

        let client = ClientConfig::builder_with_provider(client.into())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_root_certificates(RootCertStore::empty())
            .with_no_client_auth();
        let mut client = ClientConnection::new(client.into(), "pi".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();

        let mut server = ServerConnection::new(server.into()).unwrap();
        server.read_tls(&mut hello.as_slice()).unwrap();
        server.process_new_packets().unwrap();
        server
    }

    fn chooses_chacha20(
        client: CryptoProvider,
        server: CryptoProvider,
        version: &'static SupportedProtocolVersion,
    ) -> bool {
        let server = greet(client, server, version);
        CHACHA20_SUITES.contains(&server.negotiated_cipher_suite().unwrap().suite())
    }

    #[test]
    fn aes_is_used_only_if_both_ends_have_its_instructions() {
        for version in rustls::ALL_VERSIONS {
            for (client, server) in [(true, true), (true, false), (false, true), (false, false)] {
                let is_chacha20 =
                    chooses_chacha20(provider_for(client), provider_for(server), version);
                assert_eq!(
                    is_chacha20,
                    !(client && server),
                    "{version:?}, {client}, {server}"
                );
            }
        }
    }

    #[test]
    fn our_clients_need_no_second_hello() {
        for server in [provider(), public_server_provider()] {
            let server = CryptoProvider::clone(&server);
            let server = greet(provider_for(true), server, &rustls::version::TLS13);
            assert_eq!(server.handshake_kind(), Some(rustls::HandshakeKind::Full));
        }
    }

    #[test]
    fn only_public_servers_have_the_hybrid_key_exchange() {
        let has_it = |provider: Arc<CryptoProvider>| {
            let mut groups = provider.kx_groups.iter();
            groups.any(|group| group.name() == rustls::NamedGroup::X25519MLKEM768)
        };
        assert!(has_it(public_server_provider()) && !has_it(provider()));
    }

    #[test]
    fn a_client_without_chacha20_is_served() {
        let mut client = provider_for(true);
        client
            .cipher_suites
            .retain(|suite| !CHACHA20_SUITES.contains(&suite.suite()));
        assert!(!chooses_chacha20(
            client,
            provider_for(false),
            &rustls::version::TLS13
        ));
    }
}
