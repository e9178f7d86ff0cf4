//! Reads the Secrets of `proxy-ssl-secret` and of Gateways, and Traefik's ServersTransports.

use super::{ClientCertificate, Settings};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_client::{Client, ClientError, object_path, verified_tls};
use coracle_ingress_rules::tls_secret::{self, CertificateError};
use coracle_ingress_rules::upstream::{BackendTls, PolicyTls};
use coracle_object::json_fields::{Fields, list, present, text};
use coracle_object::names::check_subdomain;
use http::Method;
use rustls::pki_types::CertificateDer;
use serde_json::Value;

const TRANSPORTS: &str = "/apis/traefik.io/v1alpha1/serverstransports";

#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error(transparent)]
    Read(#[from] ClientError),
    #[error("{0:?} is not the name of a Secret or ConfigMap")]
    Name(String),
    #[error("{0} has no certificate in PEM format under the key ca.crt")]
    NoAuthority(String),
    #[error("the client certificate in Secret {0} is unusable: {1}")]
    ClientCertificate(String, CertificateError),
    #[error(
        "ServersTransport {0} does not exist; create it, or set nginx.ingress.kubernetes.io/proxy-ssl-verify on the Ingress to on or off"
    )]
    NoTransport(String),
    #[error("several ServersTransports are called {0}; rename one")]
    AmbiguousTransport(String),
    #[error("the ServersTransport has {0}, which the built-in ingress does not support")]
    Unsupported(&'static str),
}

/// `namespace` is that of the backend.
pub async fn settings(
    client: &Client,
    namespace: &str,
    source: &BackendTls,
) -> Result<Settings, SettingsError> {
    match source {
        BackendTls::Policy(policy) => of_policy(client, policy).await,
        BackendTls::Transport(reference) => {
            of_transport(client, namespace, &find_transport(client, reference).await?).await
        }
        BackendTls::Annotations {
            verifies,
            verifies_by_default,
            secret,
            server_name,
        } => {
            let mut settings = Settings {
                verifies: verifies.unwrap_or(*verifies_by_default),
                server_name: server_name.clone(),
                ..Settings::default()
            };
            if let Some(name) = secret {
                let secret = get(client, "secrets", namespace, name).await?;
                if settings.verifies {
                    settings.authorities = authorities(&secret)?;
                }
                if !text(&secret, "/data/tls.key").is_empty() {
                    settings.certificate = Some(client_certificate(&secret)?);
                }
            }
            Ok(settings)
        }
    }
}

async fn of_policy(client: &Client, policy: &PolicyTls) -> Result<Settings, SettingsError> {
    let mut settings = Settings {
        verifies: true,
        authorities: policy.authorities.iter().cloned().map(Into::into).collect(),
        certificate: None,
        server_name: Some(policy.server_name.clone()),
        alternative_names: policy.alternative_names.clone(),
    };
    if let Some(secret) = &policy.client_secret {
        let secret = get(client, "secrets", &secret.namespace, &secret.name).await?;
        settings.certificate = Some(client_certificate(&secret)?);
    }
    Ok(settings)
}

/// The reference does not show where its namespace ends, so this compares it with all transports.
async fn find_transport(client: &Client, reference: &str) -> Result<Value, SettingsError> {
    let all = match client.send_value(Method::GET, TRANSPORTS, None).await {
        // The cluster lacks Traefik's definition of the kind.
        Err(error) if error.is_not_found() => Value::Null,
        listed => listed?,
    };

    let mut matching = list(&all, "/items").iter().filter(|transport| {
        let namespace = text(transport, "/metadata/namespace");
        let name = text(transport, "/metadata/name");
        let own = format!("{namespace}-{name}@kubernetescrd");
        own == reference || own.replace('.', "-") == reference
    });
    match (matching.next(), matching.next()) {
        (Some(transport), None) => Ok(transport.clone()),
        (None, _) => Err(SettingsError::NoTransport(reference.to_owned())),
        _ => Err(SettingsError::AmbiguousTransport(reference.to_owned())),
    }
}

async fn of_transport(
    client: &Client,
    backend_namespace: &str,
    transport: &Value,
) -> Result<Settings, SettingsError> {
    let namespace = text(transport, "/metadata/namespace");
    let spec = transport.field("spec");
    if present(spec, "/spiffe") || !text(spec, "/peerCertURI").is_empty() {
        return Err(SettingsError::Unsupported("spiffe or peerCertURI"));
    }

    let name = text(spec, "/serverName");
    let mut settings = Settings {
        verifies: spec.field("insecureSkipVerify").as_bool() != Some(true),
        server_name: (!name.is_empty()).then(|| name.into()),
        ..Settings::default()
    };
    if settings.verifies {
        for root in list(spec, "/rootCAsSecrets")
            .iter()
            .chain(list(spec, "/rootCAs"))
        {
            let object = match root.as_str().unwrap_or(text(root, "/secret")) {
                "" => get(client, "configmaps", namespace, text(root, "/configMap")).await?,
                name => get(client, "secrets", namespace, name).await?,
            };
            settings.authorities.extend(authorities(&object)?);
        }
    }

    settings.certificate = match list(spec, "/certificatesSecrets") {
        [] => None,
        // Any Service can name any transport, and must not borrow another namespace's identity.
        [name] if namespace == backend_namespace => Some(client_certificate(
            &get(client, "secrets", namespace, text(name, "")).await?,
        )?),
        _ => {
            return Err(SettingsError::Unsupported(
                "several client certificates, or one of another namespace",
            ));
        }
    };
    Ok(settings)
}

async fn get(
    client: &Client,
    plural: &str,
    namespace: &str,
    name: &str,
) -> Result<Value, SettingsError> {
    check_subdomain(name).map_err(|_| SettingsError::Name(name.to_owned()))?;
    let path = object_path("", "v1", plural, Some(namespace), Some(name), None);
    Ok(client.send_value(Method::GET, &path, None).await?)
}

/// Those of a Secret or ConfigMap. There is at least one.
fn authorities(object: &Value) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let kind = text(object, "/kind");
    let parse = |key: &str| {
        let value = object.field(["data", key]).as_str()?;
        let pem = match kind {
            "ConfigMap" => value.as_bytes().to_vec(),
            _ => STANDARD.decode(value).ok()?,
        };
        verified_tls::certificates(&pem).ok()
    };
    parse("tls.ca").or_else(|| parse("ca.crt")).ok_or_else(|| {
        SettingsError::NoAuthority(format!("{kind} {}", text(object, "/metadata/name")))
    })
}

fn client_certificate(secret: &Value) -> Result<ClientCertificate, SettingsError> {
    tls_secret::parse(secret)
        .map(ClientCertificate)
        .map_err(|error| {
            SettingsError::ClientCertificate(text(secret, "/metadata/name").to_owned(), error)
        })
}
