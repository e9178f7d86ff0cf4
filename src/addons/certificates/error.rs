//! Why a certificate was not issued, and what helps.

use crate::settings::is_in;
use coracle_client::ClientError;
use coracle_ingress_rules::tls_secret::CertificateError;
use coracle_object::excerpt::excerpt;
use std::net::SocketAddr;

/// Leaves room for the cause in a failure's reason.
const NAMES_CHARS_MAX: usize = 500;
/// Let's Encrypt's link encodes up to 15 names, which takes less than 6 KiB.
const LINK_BYTES_MAX: usize = 8 << 10;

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
    #[error("the authority refuses {} ({kind}): {detail}", list_or_request(names))]
    Refused {
        kind: String,
        detail: String,
        names: Vec<String>,
    },
    /// Let's Encrypt refuses these names until a person has opened the link.
    #[error(
        "the authority has paused {} after too many failed validations",
        list_or_request(names)
    )]
    Paused { names: Vec<String>, link: String },
    #[error("the authority offers no usable {kind} challenge for {}", list(names))]
    NoChallenge {
        names: Vec<String>,
        kind: &'static str,
    },
    /// The authority works, but has no result for these names.
    #[error("the authority has not finished validating {}: {detail}", list(names))]
    Undecided { names: Vec<String>, detail: String },
    #[error("the authority could not validate {}: {detail}", list(names))]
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
    /// `cause` is that of the first name.
    #[error("DNS-01 for {}: {cause}", list(names))]
    Dns { names: Vec<String>, cause: DnsError },
    #[error("DNS-01: {0}")]
    DnsOutage(DnsError),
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

fn list(names: &[String]) -> String {
    excerpt(&names.join(", "), NAMES_CHARS_MAX).into_owned()
}

fn list_or_request(names: &[String]) -> String {
    if names.is_empty() {
        return "the request".to_owned();
    }
    list(names)
}

/// The host names in an authority's message, without those in links and email addresses.
fn mentioned_names(detail: &str) -> Vec<String> {
    let is_separator = |letter: char| !letter.is_ascii_alphanumeric() && !".-_*".contains(letter);
    detail
        .split_whitespace()
        .filter(|word| !word.contains("://") && !word.contains('@'))
        .flat_map(|word| word.split(is_separator))
        .map(|word| word.trim_matches('.').to_ascii_lowercase())
        .filter(|word| word.contains('.'))
        .collect()
}

/// Only this link tells Let's Encrypt's paused names from its rate limits.
fn unpause_link(detail: &str) -> Option<&str> {
    detail.split_whitespace().find(|word| {
        word.starts_with("https://")
            && word.contains("/unpause")
            && word.len() <= LINK_BYTES_MAX
            && word.bytes().all(|byte| byte.is_ascii_graphic())
    })
}

impl Error {
    pub(crate) fn is_refusal(&self, wanted: &str) -> bool {
        matches!(self, Error::Refused { kind, .. } if kind == wanted)
    }

    /// Whether a request got no answer, or a server error.
    pub(crate) fn is_outage(&self) -> bool {
        matches!(self, Error::Unreachable(_) | Error::Status(500..))
            || self.is_refusal("serverInternal")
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
            | Error::Paused { .. }
            | Error::NoChallenge { .. }
            | Error::Unusable(_)
            | Error::WrongCertificate
            | Error::NotPermitted(_)
            | Error::UnknownProfile { .. } => true,
            _ => false,
        }
    }

    /// The names of the order without which it might succeed.
    pub(crate) fn bad_names(&self, ordered: &[String]) -> Vec<String> {
        let named = match self {
            // Authorities send subproblems only for several names, and never for rate limits.
            Error::Refused { names, detail, .. } if names.is_empty() => mentioned_names(detail),
            Error::Refused { names, .. }
            | Error::Paused { names, .. }
            | Error::NoChallenge { names, .. }
            | Error::Undecided { names, .. }
            | Error::Validation { names, .. }
            | Error::Dns { names, .. }
            | Error::NotPermitted(names) => names.clone(),
            _ => Vec::new(),
        };

        let mut bad_names = ordered.to_vec();
        if named.iter().any(|name| ordered.contains(name)) {
            bad_names.retain(|name| named.contains(name));
        } else {
            // A rate limit or a CAA record may be that of a parent domain.
            bad_names.retain(|name| named.iter().any(|domain| is_in(name, domain)));
        }
        bad_names
    }

    pub(crate) fn advice(&self) -> String {
        let advice = match self {
            // Spaces surround the link, so that terminals add no punctuation to it.
            Error::Paused { link, .. } => {
                return format!(
                    "correct the name's DNS records, unpause it at {link} and run `coracle tls renew`"
                );
            }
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
                "correct the hosts of the Ingress, listener or route, or the settings of `coracle tls acme`"
            }
            Error::Validation { by_dns: false, .. } => {
                "point the name's public A and AAAA records to this site and forward port 80 to a server, or use DNS-01"
            }
            Error::Validation { .. } => {
                "check that the DNS provider serves this zone to the public, and that its CAA records allow the authority"
            }
            Error::Undecided { .. } => {
                "check that the authority can resolve the name and, for HTTP-01, that its port 80 leads to a server"
            }
            Error::NoChallenge { .. } => {
                "enable that challenge at the authority, or change the DNS provider in `coracle tls acme`"
            }
            Error::NoIngress => {
                "start a server with `--ingress` and keep its HTTP port free, or use DNS-01"
            }
            Error::Dns { .. } | Error::DnsOutage(_) => {
                "check the zone, and the DNS provider's address and credentials in `coracle tls acme`"
            }
            _ => "wait for the next attempt",
        };
        advice.to_owned()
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
        let kind = kind.rsplit(':').next().unwrap_or_default().to_owned();
        let detail = problem.detail.unwrap_or_default();
        if kind == "rateLimited"
            && let Some(link) = unpause_link(&detail)
        {
            return Error::Paused {
                names: mentioned_names(&detail),
                link: link.to_owned(),
            };
        }

        let identifiers = problem
            .subproblems
            .iter()
            .filter_map(|part| part.identifier.as_ref());
        Error::Refused {
            kind,
            detail,
            names: identifiers
                .map(|identifier| identifier.authorized(false).to_string())
                .collect(),
        }
    }
}
