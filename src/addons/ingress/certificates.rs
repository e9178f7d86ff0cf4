//! Chooses the TLS certificate for a host name, from the Secrets that Ingresses and Gateways refer to.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#tls>

use crate::named_objects::ObjectReference;
use crate::pipeline::host_name;
use crate::routes::GatewayTable;
use coracle_client::informer::Scope;
use coracle_ingress_rules::certificate_index::CertificateIndex;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::tls_secret::{self, Leaf};
use coracle_object::json_fields::{list, text};
use coracle_object::names::check_subdomain;
use k8s_openapi::api::core::v1::Secret;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

/// Name in the self-signed certificate for hosts without a Secret. Deliberately invalid, so that nobody trusts it.
const SELF_SIGNED_NAME: &str = "coracle-ingress.invalid";

/// Namespace and name of a Secret.
pub type SecretName = (String, String);

impl ObjectReference for SecretName {
    type Kind = Secret;
    type Content = Certificate;

    fn scope(&self) -> Scope {
        Scope::named_in(&self.0, &self.1)
    }

    fn parse(&self, secret: Value) -> Option<Certificate> {
        Certificate::of(secret)
    }
}

pub struct Certificate {
    key: Arc<CertifiedKey>,
    names: Vec<String>,
}

impl Certificate {
    /// Logs why a Secret is unusable.
    pub fn of(secret: Value) -> Option<Certificate> {
        let parsed = tls_secret::parse(&secret).and_then(|key| {
            let names = Leaf::of_key(&key)?.names;
            Ok(Certificate { key, names })
        });
        if let Err(error) = &parsed {
            let namespace = text(&secret, "/metadata/namespace");
            let name = text(&secret, "/metadata/name");
            tracing::warn!("cannot use Secret {namespace}/{name} as a TLS certificate: {error}");
        }
        parsed.ok()
    }
}

type Certificates = CertificateIndex<Arc<CertifiedKey>>;

/// `ingresses` come oldest first.
pub fn index<'a>(
    ingresses: &[&Value],
    find: impl Fn(&SecretName) -> Option<&'a Certificate>,
) -> Certificates {
    let mut index = Certificates::default();
    for ingress in ingresses {
        let rules = list(ingress, "/spec/rules").iter();
        let rule_hosts: Vec<_> = rules.map(|rule| text(rule, "/host")).collect();
        for tls in list(ingress, "/spec/tls") {
            if let Some(Certificate { key, names }) = find(&secret_of(ingress, tls)) {
                let hosts: Vec<_> = list(tls, "/hosts")
                    .iter()
                    .filter_map(Value::as_str)
                    .collect();
                index.add(key.clone(), names, &hosts, &rule_hosts);
            }
        }
    }
    index
}

fn secret_of(ingress: &Value, tls: &Value) -> SecretName {
    let namespace = text(ingress, "/metadata/namespace");
    (namespace.to_owned(), text(tls, "/secretName").to_owned())
}

/// Names of the Secrets that `ingresses` refer to.
pub fn referenced_secrets<'a>(
    ingresses: impl IntoIterator<Item = &'a Value>,
) -> BTreeSet<SecretName> {
    let ingresses = ingresses.into_iter();
    let of = |ingress: &'a Value| {
        let tls = list(ingress, "/spec/tls").iter();
        tls.map(move |tls| secret_of(ingress, tls))
    };
    ingresses
        .flat_map(of)
        .filter(|(_, name)| check_subdomain(name).is_ok())
        .collect()
}

/// Provides certificates for TLS handshakes. New certificates apply to the next handshake.
pub struct Resolver {
    own: Arc<CertifiedKey>,
    now: RwLock<Arc<Certificates>>,
    gateways: RwLock<Arc<GatewayTable>>,
}

impl Resolver {
    /// Starts with a self-signed certificate for names without a Secret.
    pub fn new() -> Result<Resolver, rcgen::Error> {
        // No client can verify it, so rcgen's default of P-384 would only slow the handshakes down.
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
        let params = rcgen::CertificateParams::new([SELF_SIGNED_NAME.to_owned()])?;
        let certificate = params.self_signed(&key)?;

        let key = PrivateKeyDer::try_from(key.serialize_der());
        let signer = key.ok().and_then(|key| any_supported_type(&key).ok());
        let signer = signer.ok_or(rcgen::Error::UnsupportedSignatureAlgorithm)?;
        Ok(Resolver {
            own: Arc::new(CertifiedKey::new(vec![certificate.der().clone()], signer)),
            now: RwLock::default(),
            gateways: RwLock::default(),
        })
    }

    pub fn replace(&self, certificates: Certificates) {
        *self.now.write() = Arc::new(certificates);
    }

    pub fn replace_gateways(&self, table: Arc<GatewayTable>) {
        *self.gateways.write() = table;
    }

    /// `None` ends the handshake: no listener of a Gateway's own port has a certificate for the host.
    fn find(&self, port: &GatewayPort, name: &str) -> Option<Arc<CertifiedKey>> {
        let (ingresses, gateways) = (self.now.read().clone(), self.gateways.read().clone());
        let listener = gateways.listener(port, name);
        let of_listener = listener.and_then(|listener| listener.certificate(name));
        if port.service.is_some() {
            return of_listener.cloned();
        }

        let of_ingress = ingresses
            .find(name)
            .filter(|choice| choice.is_for_host || of_listener.is_none());
        let found = of_ingress.map(|choice| choice.certificate).or(of_listener);
        Some(found.unwrap_or(&self.own).clone())
    }
}

struct PortResolver {
    certificates: Arc<Resolver>,
    port: GatewayPort,
}

impl fmt::Debug for PortResolver {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.port.fmt(formatter)
    }
}

impl ResolvesServerCert for PortResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let name = host_name(hello.server_name().unwrap_or_default());
        self.certificates.find(&self.port, &name)
    }
}

/// TLS settings for HTTP/2 and HTTP/1.1.
pub fn server_config(certificates: Arc<Resolver>, port: GatewayPort) -> Arc<ServerConfig> {
    let provider = coracle_tls::public_server_provider();
    // The provider supports all versions that are not obsolete.
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(rustls::DEFAULT_VERSIONS);
    let Ok(builder) = builder else {
        unreachable!("ring speaks TLS 1.2 and 1.3")
    };
    let mut config = builder
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(PortResolver { certificates, port }));
    coracle_tls::set_cipher_order(&mut config);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Arc::new(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use coracle_ingress_rules::tls_secret::{CertificateError, parse};
    use serde_json::json;
    use std::collections::BTreeMap;

    fn secret(name: &str) -> Value {
        let generated = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        let (certificate, key) = (generated.cert.pem(), generated.signing_key.serialize_pem());
        json!({"data": {"tls.crt": STANDARD.encode(certificate), "tls.key": STANDARD.encode(key)}})
    }

    #[test]
    fn chooses_the_most_specific_certificate() {
        let secrets: BTreeMap<SecretName, _> = ["a", "star", "rest", "late"]
            .map(|name| {
                (
                    ("n".to_owned(), name.to_owned()),
                    Certificate::of(secret(name)).unwrap(),
                )
            })
            .into();
        let tls = |hosts: Value, secret: &str| json!({"hosts": hosts, "secretName": secret});
        let ingress = |tls: Value| json!({"metadata": {"namespace": "n"}, "spec": {"tls": tls}});
        let first = ingress(json!([
            tls(json!(["a.example.com"]), "a"),
            tls(json!(["*.Example.com"]), "star"),
            tls(json!(["gone.example.com"]), "gone"),
            tls(json!(null), "rest"),
        ]));
        let second = ingress(json!([tls(json!(["a.example.com", "b.org"]), "late")]));
        let all = [&first, &second];
        assert_eq!(referenced_secrets(all).len(), 5);
        let certificates = index(&all, |name| secrets.get(name));
        for (name, expected) in [
            ("A.example.com", "a"),
            ("b.example.com", "star"),
            ("gone.example.com", "star"),
            ("c.b.example.com", "rest"),
            ("example.com", "rest"),
            ("b.org", "late"),
            ("late", "late"),
            ("", "rest"),
        ] {
            let found = certificates.find(name).unwrap();
            let certificate = &secrets[&("n".to_owned(), expected.to_owned())];
            assert!(Arc::ptr_eq(found.certificate, &certificate.key), "{name}");
        }
    }

    #[test]
    fn rejects_invalid_secrets() {
        let good = secret("a");
        let mut mixed = good.clone();
        mixed["data"]["tls.key"] = secret("b")["data"]["tls.key"].clone();
        let with = |name: &str, value: Value| {
            let mut secret = good.clone();
            secret["data"][name] = value;
            parse(&secret).unwrap_err().to_string()
        };
        assert_eq!(parse(&mixed).unwrap_err(), CertificateError::Mismatch);
        assert!(with("tls.crt", Value::Null).contains("tls.crt"));
        assert!(with("tls.crt", json!("")).contains("tls.crt"));
        assert!(with("tls.key", json!("eA==")).contains("tls.key"));
        assert!(with("tls.key", json!("?")).contains("tls.key"));
    }
}
