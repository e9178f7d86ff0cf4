//! Errors of images, worded so that a user can act on them.

use coracle_client::reasons::pull::{PullFailure, PullReason};
use std::path::{Path, PathBuf};

/// Why an image could not be found, pulled, read, stored or removed.
#[derive(Debug, thiserror::Error)]
pub enum ImageError {
    /// The kubelet's wording of `InvalidImageName`.
    #[error("couldn't parse image name {reference:?}: {why}")]
    InvalidReference { reference: String, why: String },
    #[error(
        "registry {registry} cannot be reached: {why}; check the name, the network and that the registry runs"
    )]
    Unreachable { registry: String, why: String },
    #[error(
        "registry {registry} denies access to {reference}: unauthorized; check the image pull secret's user and password"
    )]
    Unauthorized { registry: String, reference: String },
    #[error(
        "{reference} not found: manifest unknown to the registry; check the repository name and the tag"
    )]
    NotFound { reference: String },
    #[error("registry {registry} responded with an error: {why}")]
    Registry { registry: String, why: String },
    /// `error` is that of the endpoint that matters most, `others` names the other ones with their reasons.
    #[error("{error}; also tried {others}")]
    EveryEndpoint {
        error: Box<ImageError>,
        others: String,
        /// The hosts of the other endpoints, each with its reason.
        reasons: Vec<(String, PullReason)>,
    },
    #[error(
        "the certificate of registry {registry} is not accepted: {why}; give its authority as `ca_file` in registries.yaml, and check the node's clock"
    )]
    Certificate { registry: String, why: String },
    /// A mirror's answer says more than the `error` of a registry that is out of reach, as it is on an offline site.
    #[error(
        "{reference} not found: the mirror does not have it; check the repository name and the tag. Besides, {error}"
    )]
    NotOnMirror {
        reference: String,
        error: Box<ImageError>,
    },
    /// `error` is that of the registry.
    #[error("{error}; {why}")]
    NotInCluster { error: Box<ImageError>, why: String },
    #[error("cannot check for a newer image: {why}; try again when the registry answers")]
    NotUpdated { why: String },
    #[error(
        "no node gives {what} any more, and this one cannot get it from the registry; the next pull tries again"
    )]
    NoNode { what: String },
    #[error(
        "{what} is damaged: expected digest {expected}, found {found}; it was discarded, pull or import the image again"
    )]
    DigestMismatch {
        what: String,
        expected: String,
        found: String,
    },
    #[error("{what} is not built for this machine ({platform}); available platforms: {offered}")]
    Platform {
        what: String,
        platform: String,
        offered: String,
    },
    #[error("{what} cannot be read: {why}")]
    Malformed { what: String, why: String },
    #[error("{what} cannot be run: media type {media_type:?}: {why}")]
    MediaType {
        what: String,
        media_type: String,
        why: String,
    },
    #[error("{path} is invalid: {why}; correct it, and the next pull reads it again")]
    InvalidConfig { path: PathBuf, why: String },
    #[error(
        "{path} names the credential helper docker-credential-{helper} for {registry}, but nodes do not run credential helpers; write an `auth` entry for the registry into config.json in the data directory, or give the pod an image pull secret"
    )]
    CredentialHelper {
        path: PathBuf,
        registry: String,
        helper: String,
    },
    #[error(
        "the archive cannot be read: {why}; nothing was imported, create or copy the archive again"
    )]
    Archive { why: String },
    #[error(
        "the archive names no image; save it under a full name (`docker save NAME:TAG`, `skopeo copy … oci-archive:FILE:NAME:TAG`)"
    )]
    Unnamed,
    #[error("layer {layer} cannot be unpacked: {path}: {why}")]
    Layer {
        layer: String,
        path: String,
        why: String,
    },
    #[error("{what}: {value} is more than the limit of {limit}")]
    Limit {
        what: String,
        value: u64,
        limit: u64,
    },
    #[error(
        "no space left on device: the disk of {path} is full; remove images (`coracle image rm`) or files and try again"
    )]
    DiskFull { path: PathBuf },
    #[error(
        "no space left on device: {what} needs at least {needed_bytes} bytes and the disk of {path} has {free_bytes} free; remove images (`coracle image rm`) or files and try again"
    )]
    InsufficientDisk {
        what: String,
        needed_bytes: u64,
        free_bytes: u64,
        path: PathBuf,
    },
    #[error("image {reference} is in use by a container; delete its pods first")]
    InUse { reference: String },
    #[error(
        "image {reference} stays until a newer version is on the disk; `coracle status` shows if that fails"
    )]
    SuccessorUnsynced { reference: String },
    #[error("image {reference} cannot be exported: {why}")]
    NotExportable {
        reference: String,
        why: &'static str,
    },
    #[error(
        "{what} was imported, and no node that answers has it; start a node that keeps it, or import it again"
    )]
    NoHolder { what: String },
    #[error("image {reference} is pinned: garbage collection keeps it")]
    Pinned { reference: String },
    #[error("no image {reference} on this node; `coracle image ls` lists the images")]
    NotOnNode { reference: String },
    #[error("cannot {action} {path}: {source}")]
    Io {
        action: &'static str,
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("image operation aborted: {0}")]
    Aborted(String),
}

impl ImageError {
    /// A file system error; a full disk has its own variant.
    pub fn io(action: &'static str, path: &Path, source: std::io::Error) -> ImageError {
        if is_full(&source) {
            ImageError::DiskFull { path: path.into() }
        } else {
            ImageError::Io {
                action,
                path: path.into(),
                source,
            }
        }
    }

    /// Adds the advice for archives to an error about platforms.
    pub fn in_archive(mut self) -> ImageError {
        if let ImageError::Platform {
            platform, offered, ..
        } = &mut self
        {
            *offered = format!(
                "{offered} in this archive; pull or build the image with `--platform {platform}`, and save it again"
            );
        }
        self
    }

    /// Extracts the error of a stream.
    pub fn from_stream(error: std::io::Error, what: &str) -> ImageError {
        let text = error.to_string();
        error
            .into_inner()
            .and_then(|inner| inner.downcast::<ImageError>().ok())
            .map_or_else(
                || ImageError::Malformed {
                    what: what.to_owned(),
                    why: text,
                },
                |inner| *inner,
            )
    }

    /// The first part of the message, without advice.
    pub fn cause(&self) -> String {
        let text = self.to_string();
        text.split("; ").next().unwrap_or_default().to_owned()
    }

    /// The registry or the network failed, not the image: complete layers are kept for the next attempt.
    pub fn is_transient(&self) -> bool {
        match self {
            ImageError::Unreachable { .. }
            | ImageError::Certificate { .. }
            | ImageError::NotOnMirror { .. }
            | ImageError::Registry { .. }
            | ImageError::NoNode { .. } => true,
            ImageError::EveryEndpoint { error, .. } | ImageError::NotInCluster { error, .. } => {
                error.is_transient()
            }
            _ => false,
        }
    }

    /// The image's registry refused it or does not have it. Many registries do not tell which.
    pub fn is_refusal(&self) -> bool {
        match self {
            ImageError::Unauthorized { .. } | ImageError::NotFound { .. } => true,
            ImageError::EveryEndpoint { error, .. } => error.is_refusal(),
            _ => false,
        }
    }

    /// This node failed, not the sender of a layer.
    pub fn is_of_this_node(&self) -> bool {
        matches!(
            self,
            ImageError::DiskFull { .. }
                | ImageError::InsufficientDisk { .. }
                | ImageError::Io { .. }
                | ImageError::Aborted(_)
        )
    }

    /// The registry's name gave no connection at all.
    pub fn is_unreachable(&self) -> bool {
        match self {
            ImageError::EveryEndpoint { error, .. } => error.is_unreachable(),
            error => matches!(error, ImageError::Unreachable { .. }),
        }
    }

    /// Adds the failures at other endpoints, each with its host.
    pub fn with_others(self, others: &[(String, ImageError)]) -> ImageError {
        if others.is_empty() {
            return self;
        }
        let reasons = others
            .iter()
            .map(|(host, error)| (host.clone(), error.pull_failure().reason))
            .collect();
        let others: Vec<String> = others
            .iter()
            .map(|(host, error)| format!("{host} ({})", error.reason()))
            .collect();
        ImageError::EveryEndpoint {
            error: Box::new(self),
            others: others.join(", "),
            reasons,
        }
    }

    /// Why the pull has failed, for programs.
    pub fn pull_failure(&self) -> PullFailure {
        match self {
            ImageError::EveryEndpoint { error, reasons, .. } => {
                most_telling(error.pull_failure(), reasons)
            }
            ImageError::NotOnMirror { error, .. } | ImageError::NotInCluster { error, .. } => {
                error.pull_failure()
            }
            ImageError::Unreachable { .. } => PullReason::Unreachable.into(),
            ImageError::Unauthorized { .. } => PullReason::Unauthorized.into(),
            ImageError::NotFound { .. } => PullReason::NotFound.into(),
            ImageError::Certificate { .. } => PullReason::UntrustedCertificate.into(),
            ImageError::Platform { .. } => PullReason::WrongPlatform.into(),
            ImageError::DiskFull { .. } | ImageError::InsufficientDisk { .. } => {
                PullReason::DiskFull.into()
            }
            ImageError::Registry { why, .. } if is_rate_limit(why) => {
                PullReason::RateLimited.into()
            }
            _ => PullReason::Other.into(),
        }
    }

    /// The reason in a few words, where the endpoint is already named.
    fn reason(&self) -> String {
        match self {
            // The last cause says most: `client error (Connect): dns error: no such host`.
            ImageError::Unreachable { why, .. } | ImageError::Certificate { why, .. } => {
                why.rsplit(": ").next().unwrap_or(why).to_owned()
            }
            ImageError::Unauthorized { .. } => {
                "unauthorized; check the user and password".to_owned()
            }
            // Not `not found`: the image may well exist at the other endpoints.
            ImageError::NotFound { .. } => "does not have it".to_owned(),
            ImageError::Registry { why, .. } => why.clone(),
            other => other.to_string(),
        }
    }
}

/// A mirror's failure if it says more than that of the registry, which may be out of reach on purpose.
fn most_telling(own: PullFailure, mirrors: &[(String, PullReason)]) -> PullFailure {
    let mut telling = vec![PullReason::Unauthorized, PullReason::WrongPlatform];
    if own.reason == PullReason::Unreachable {
        telling.extend([
            PullReason::RateLimited,
            PullReason::UntrustedCertificate,
            PullReason::NotFound,
        ]);
    }

    let found = telling
        .iter()
        .find_map(|wanted| mirrors.iter().find(|(_, reason)| reason == wanted));
    found.map_or(own, |(host, reason)| PullFailure {
        reason: *reason,
        mirror: Some(host.clone()),
    })
}

/// Reads the HTTP status and the text with which a registry has answered.
fn is_rate_limit(answer: &str) -> bool {
    let answer = answer.to_lowercase();
    ["too many requests", "toomanyrequests", "rate limit"]
        .iter()
        .any(|words| answer.contains(words))
}

/// `ENOSPC` or an exhausted quota.
fn is_full(error: &std::io::Error) -> bool {
    matches!(
        error.kind(),
        std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pulls_reason_does_not_depend_on_names() {
        let name = || "r.io:429/certificate".to_owned();
        let answer = |why: &str| ImageError::Registry {
            registry: name(),
            why: why.to_owned(),
        };
        for (error, reason) in [
            (
                ImageError::Unauthorized {
                    registry: name(),
                    reference: name(),
                },
                PullReason::Unauthorized,
            ),
            (
                ImageError::Unreachable {
                    registry: name(),
                    why: name(),
                },
                PullReason::Unreachable,
            ),
            (
                ImageError::Certificate {
                    registry: name(),
                    why: name(),
                },
                PullReason::UntrustedCertificate,
            ),
            (
                ImageError::NotFound { reference: name() },
                PullReason::NotFound,
            ),
            (
                ImageError::Platform {
                    what: name(),
                    platform: name(),
                    offered: name(),
                },
                PullReason::WrongPlatform,
            ),
            (
                ImageError::DiskFull {
                    path: name().into(),
                },
                PullReason::DiskFull,
            ),
            (
                ImageError::Malformed {
                    what: name(),
                    why: name(),
                },
                PullReason::Other,
            ),
            (answer("429 Too Many Requests"), PullReason::RateLimited),
            (answer("500 Internal Server Error"), PullReason::Other),
        ] {
            assert_eq!(error.pull_failure(), reason.into(), "{error}");
        }
    }

    #[test]
    fn each_endpoint_is_named_with_its_reason() {
        let unreachable = |registry: &str, why: &str| ImageError::Unreachable {
            registry: registry.to_owned(),
            why: why.to_owned(),
        };
        let (registry, reference) = ("m.lan".to_owned(), "m.lan/a:1".to_owned());
        let others = [
            (
                "m.lan".to_owned(),
                ImageError::Unauthorized {
                    registry,
                    reference: reference.clone(),
                },
            ),
            (
                "n.lan:5000".to_owned(),
                unreachable("n.lan:5000", "client error (Connect): connection refused"),
            ),
            ("o.lan".to_owned(), ImageError::NotFound { reference }),
        ];
        let error = unreachable("r.io", "dns error").with_others(&others);
        assert_eq!(
            error.to_string(),
            "registry r.io cannot be reached: dns error; check the name, the network and that the registry runs; also tried \
             m.lan (unauthorized; check the user and password), n.lan:5000 (connection refused), o.lan (does not have it)"
        );
        assert!(error.is_transient());
        assert_eq!(
            error.pull_failure().to_string(),
            "PullImage/Unauthorized/m.lan"
        );
        let lacking = unreachable("r.io", "dns error").with_others(&others[1..]);
        assert_eq!(
            lacking.pull_failure().to_string(),
            "PullImage/NotFound/o.lan"
        );
        let alone = unreachable("r.io", "dns error").with_others(&[]);
        assert!(matches!(alone, ImageError::Unreachable { .. }));
    }
}
