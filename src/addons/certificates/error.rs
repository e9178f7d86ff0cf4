//! Why a certificate was not issued, and what helps.

use coracle_client::ClientError;
use coracle_ingress_rules::tls_secret::CertificateError;
use std::net::SocketAddr;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Api(#[from] ClientError),
    /// It has no details, because a parser's message may quote a key.
    #[error("`{key}` in the Secret kube-system/{secret} is missing or damaged")]
    Damaged { secret: String, key: &'static str },
    #[error("cannot encode a document: {0}")]
    Encode(#[from] serde_json::Error),
    #[error("cannot create a key or certificate: {0}")]
    Signing(#[from] rcgen::Error),
    #[error("the cluster's clock is in the past")]
    ClockBehind,
    #[error("the local authority's name constraints do not permit {}", .0.join(", "))]
    NotPermitted(Vec<String>),
    #[error("cannot reach the authority: {0}")]
    Unreachable(String),
    #[error("the authority has answered with HTTP status {0}")]
    Status(u16),
    #[error("the authority's answer is not valid ACME: {0}")]
    Protocol(String),
    #[error("the authority has not finished the order in time")]
    Slow,
    /// `kind` is the last part of the problem's type (RFC 8555, section 6.7).
    #[error("the authority refuses ({kind}): {detail}")]
    Refused {
        kind: String,
        detail: String,
        names: Vec<String>,
    },
    #[error("the authority could not validate {}: {detail}", names.join(", "))]
    Validation {
        names: Vec<String>,
        detail: String,
        by_dns: bool,
    },
    #[error("the authority has no profile {wanted:?}; it offers {offered:?}")]
    UnknownProfile {
        wanted: String,
        offered: Vec<String>,
    },
    #[error("the order has expired, or the authority no longer knows it")]
    OrderGone,
    #[error("the new certificate is unusable: {0}")]
    Unusable(#[from] CertificateError),
    #[error("the new certificate is not valid now, or lacks a name")]
    WrongCertificate,
    #[error("no server's ingress answers the HTTP-01 challenge")]
    NoIngress,
    #[error("DNS-01 for {name}: {cause}")]
    Dns { name: String, cause: DnsError },
}

#[derive(Debug, thiserror::Error)]
pub enum DnsError {
    #[error("invalid DNS name or message: {0}")]
    Encoding(#[from] hickory_proto::ProtoError),
    #[error("invalid TXT record: {0}")]
    Value(#[from] hickory_proto::serialize::txt::ParseError),
    #[error("no answer from the DNS server {0}: {1}")]
    Unreachable(String, std::io::Error),
    #[error("the resolver {0} answers \"{1}\"; choose another with --dns-resolver")]
    Resolver(SocketAddr, hickory_proto::op::ResponseCode),
    #[error("this server has no resolver; name one with --dns-resolver")]
    NoResolver,
    #[error("the CNAME records of {0} form a loop")]
    CnameLoop(String),
    #[error("the DNS provider has no zone for {0}, or the credentials may not read it")]
    NoZone(String),
    #[error("the DNS server refuses the TSIG key: {0}")]
    Tsig(&'static str),
    #[error("the DNS server answers the update of {0} with \"{1}\"")]
    Update(String, hickory_proto::op::ResponseCode),
    #[error("Cloudflare's API: {0}")]
    Cloudflare(String),
    #[error("the TXT record has not reached the name server {0}")]
    NotPropagated(SocketAddr),
}

impl Error {
    pub(crate) fn is_refusal(&self, wanted: &str) -> bool {
        matches!(self, Error::Refused { kind, .. } if kind == wanted)
    }

    /// Whether the authority has said no. After other errors the same order goes on, which costs nothing.
    pub(crate) fn is_final(&self) -> bool {
        match self {
            Error::Refused { kind, .. } => !matches!(
                kind.as_str(),
                "badNonce"
                    | "serverInternal"
                    | "rateLimited"
                    | "orderNotReady"
                    | "accountDoesNotExist"
            ),
            Error::Validation { .. }
            | Error::Unusable(_)
            | Error::WrongCertificate
            | Error::NotPermitted(_)
            | Error::UnknownProfile { .. } => true,
            _ => false,
        }
    }

    /// The names without which the order might succeed.
    pub(crate) fn bad_names(&self) -> &[String] {
        match self {
            Error::Refused { names, .. }
            | Error::Validation { names, .. }
            | Error::NotPermitted(names) => names,
            Error::Dns {
                name,
                cause:
                    DnsError::NoZone(_)
                    | DnsError::CnameLoop(_)
                    | DnsError::Update(..)
                    | DnsError::Resolver(..),
            } => std::slice::from_ref(name),
            _ => &[],
        }
    }

    pub(crate) fn advice(&self) -> &'static str {
        match self {
            Error::Damaged { .. } => {
                "restore that Secret, or delete it and set the authority again with `coracle tls`"
            }
            Error::UnknownProfile { .. } => {
                "correct --profile of `coracle tls acme`, or clear it with \"\""
            }
            Error::NotPermitted(_) => {
                "run `coracle tls local`, and install the output of `coracle tls export-ca` on your devices again"
            }
            Error::ClockBehind => "set the servers' clocks",
            Error::Unreachable(_) => {
                "check the servers' connection and clocks, and --directory and --ca-file of `coracle tls acme`"
            }
            Error::Status(400..=428) | Error::Protocol(_) => {
                "check --directory of `coracle tls acme`"
            }
            _ if self.is_refusal("externalAccountRequired") => {
                "pass --eab-key-id and --eab-key-file to `coracle tls acme`"
            }
            Error::Refused { .. } if self.is_final() => {
                "correct the Ingress's hosts, or the settings of `coracle tls acme`"
            }
            Error::Validation { by_dns: false, .. } => {
                "point the name's public A and AAAA records to this site and forward port 80 to a server, or use DNS-01"
            }
            Error::Validation { .. } => {
                "check that the DNS provider serves this zone to the public, and that its CAA records allow the authority"
            }
            Error::NoIngress => {
                "start a server with `--ingress` and keep its HTTP port free, or use DNS-01"
            }
            Error::Dns { .. } => {
                "check the zone, and the DNS provider's address and credentials in `coracle tls acme`"
            }
            _ => "wait for the next attempt",
        }
    }
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Error {
        match error {
            instant_acme::Error::Api(problem) => problem.into(),
            instant_acme::Error::Other(cause) => match cause.downcast::<Error>() {
                Ok(own) => *own,
                Err(cause) => Error::Protocol(cause.to_string()),
            },
            other => Error::Protocol(other.to_string()),
        }
    }
}

impl From<instant_acme::Problem> for Error {
    fn from(problem: instant_acme::Problem) -> Error {
        let kind = problem.r#type.unwrap_or_default();
        let identifiers = problem
            .subproblems
            .iter()
            .filter_map(|part| part.identifier.as_ref());
        Error::Refused {
            kind: kind.rsplit(':').next().unwrap_or_default().to_owned(),
            detail: problem.detail.unwrap_or_default(),
            names: identifiers
                .map(|identifier| identifier.authorized(false).to_string())
                .collect(),
        }
    }
}
