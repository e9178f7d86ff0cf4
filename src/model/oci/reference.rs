//! Image references, normalised as by docker and containerd (github.com/distribution/reference).

use super::ImageError;
use super::digest::Digest;

/// Maximum length of a reference: 255 for the repository (distribution-spec), a tag of 128, a digest and a host.
const NAME_BYTES_MAX: usize = 1024;

/// Maximum length of a repository path, as in docker.
const REPOSITORY_BYTES_MAX: usize = 255;

/// Maximum length of a tag (distribution-spec).
const TAG_BYTES_MAX: usize = 128;

const DOCKER_HUB: &str = "docker.io";

/// A full image reference: registry, repository, and a tag or a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    registry: String,
    path: String,
    tag: Option<String>,
    digest: Option<Digest>,
}

impl Reference {
    /// Parses `busybox`, `busybox:1.36`, `ghcr.io/a/b@sha256:…` and others. No I/O.
    pub fn parse(text: &str) -> Result<Reference, ImageError> {
        parse_parts(text).map_err(|why| ImageError::InvalidReference {
            reference: text.chars().take(NAME_BYTES_MAX).collect(),
            why,
        })
    }

    /// Host and port as written, or `docker.io`.
    pub fn registry(&self) -> &str {
        &self.registry
    }

    /// The repository inside the registry: `library/busybox`.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Registry and repository: `docker.io/library/busybox`.
    pub fn repository(&self) -> String {
        format!("{}/{}", self.registry, self.path)
    }

    /// The full name with its tag; `None` if it has only a digest.
    pub fn with_tag(&self) -> Option<String> {
        self.tag
            .as_ref()
            .map(|tag| format!("{}:{tag}", self.repository()))
    }

    /// The full name with `digest`.
    pub fn with_digest(&self, digest: impl std::fmt::Display) -> String {
        format!("{}@{digest}", self.repository())
    }

    pub fn digest(&self) -> Option<&Digest> {
        self.digest.as_ref()
    }

    /// The digest if there is one, otherwise the tag: what to request from the registry.
    pub fn digest_or_tag(&self) -> String {
        match (&self.digest, &self.tag) {
            (Some(digest), _) => digest.to_string(),
            (None, Some(tag)) => tag.clone(),
            (None, None) => "latest".to_owned(),
        }
    }

    /// The name in the image store: with the digest if there is one, otherwise with the tag.
    pub fn store_key(&self) -> String {
        match &self.digest {
            Some(digest) => self.with_digest(digest),
            None => self.with_tag().unwrap_or_else(|| self.repository()),
        }
    }

    /// The name to show to users: with the tag if there is one, otherwise with the digest.
    pub fn display_name(&self) -> String {
        self.with_tag().unwrap_or_else(|| self.store_key())
    }

    /// Whether the registry runs on this machine, where plain HTTP is safe and usual.
    #[cfg(test)]
    fn is_loopback(&self) -> bool {
        is_loopback(&self.registry)
    }
}

/// Whether `host[:port]` is this machine.
pub fn is_loopback(registry: &str) -> bool {
    let host = match registry.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => registry.split(':').next().unwrap_or_default(),
    };
    host == "localhost"
        || host
            .parse::<std::net::IpAddr>()
            .is_ok_and(|address| address.is_loopback())
}

/// `Err` has the reason in upstream's wording.
fn parse_parts(text: &str) -> Result<Reference, String> {
    let invalid = || "invalid reference format".to_owned();
    if text.len() > NAME_BYTES_MAX {
        return Err("invalid reference format: name is too long".to_owned());
    }
    let (rest, digest) = match text.split_once('@') {
        None => (text, None),
        Some((rest, digest)) => (rest, Some(digest)),
    };
    let (registry, rest) = split_registry(rest);
    // The first colon after the registry, which may have a port, starts the tag.
    let (path, tag) = match rest.split_once(':') {
        None => (rest, None),
        Some((path, tag)) => (path, Some(tag)),
    };
    let path = if registry == DOCKER_HUB && !path.contains('/') && !path.is_empty() {
        format!("library/{path}")
    } else {
        path.to_owned()
    };
    if !is_registry(registry) || tag.is_some_and(|tag| !is_tag(tag)) {
        return Err(invalid());
    }
    if !is_path(&path) {
        let lower = path.to_ascii_lowercase();
        if lower != path && is_path(&lower) {
            return Err(format!(
                "invalid reference format: repository name ({path}) must be lowercase"
            ));
        }
        return Err(invalid());
    }
    if path.len() > REPOSITORY_BYTES_MAX {
        return Err(format!(
            "repository name must not be more than {REPOSITORY_BYTES_MAX} characters"
        ));
    }
    let digest = digest.map(parse_digest).transpose()?;
    let tag = match (tag, &digest) {
        (Some(tag), _) => Some(tag.to_owned()),
        (None, Some(_)) => None,
        (None, None) => Some("latest".to_owned()),
    };
    Ok(Reference {
        registry: registry.to_owned(),
        path,
        tag,
        digest,
    })
}

fn parse_digest(text: &str) -> Result<Digest, String> {
    if let Some(hex) = text.strip_prefix("sha256:") {
        return Digest::from_hex(hex).ok_or_else(|| "invalid reference format".to_owned());
    }
    match text.split_once(':') {
        Some(("sha384" | "sha512", _)) => {
            Err("unsupported digest algorithm, only sha256 is".to_owned())
        }
        _ => Err("invalid reference format".to_owned()),
    }
}

/// The first component is a registry if it cannot be a Docker Hub user.
fn split_registry(text: &str) -> (&str, &str) {
    match text.split_once('/') {
        Some((first, rest))
            if first.contains(['.', ':'])
                || first == "localhost"
                || first.bytes().any(|byte| byte.is_ascii_uppercase()) =>
        {
            let hub = matches!(first, "index.docker.io" | "registry-1.docker.io");
            (if hub { DOCKER_HUB } else { first }, rest)
        }
        _ => (DOCKER_HUB, text),
    }
}

fn is_registry(text: &str) -> bool {
    let (host, port) = if let Some(rest) = text.strip_prefix('[') {
        let Some((address, after)) = rest.split_once(']') else {
            return false;
        };
        if address.parse::<std::net::Ipv6Addr>().is_err() {
            return false;
        }
        match after {
            "" => return true,
            _ => ("", after.strip_prefix(':')),
        }
    } else {
        match text.split_once(':') {
            None => (text, Some("1")),
            Some((host, port)) => (host, Some(port)),
        }
    };
    let is_label = |label: &str| {
        !label.is_empty()
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    port.is_some_and(|port| !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit()))
        && (host.is_empty() && text.starts_with('[') || host.split('.').all(is_label))
}

/// Components of lower-case letters and digits, separated by `.`, `_`, `__` or any number of `-`.
fn is_path(text: &str) -> bool {
    text.split('/').all(|component| {
        let alphanumeric = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
        let bytes = component.as_bytes();
        let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
            return false;
        };
        alphanumeric(*first)
            && alphanumeric(*last)
            && component
                .split(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit())
                .all(|between| {
                    matches!(between, "" | "." | "_" | "__") || between.bytes().all(|b| b == b'-')
                })
    })
}

fn is_tag(text: &str) -> bool {
    let word = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    text.len() <= TAG_BYTES_MAX
        && text.bytes().next().is_some_and(word)
        && text
            .bytes()
            .all(|byte| word(byte) || matches!(byte, b'.' | b'-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    const HEX: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

    #[test]
    fn references_are_normalised_like_docker() {
        for (text, key) in [
            ("busybox", "docker.io/library/busybox:latest"),
            ("busybox:1.36", "docker.io/library/busybox:1.36"),
            ("a/b", "docker.io/a/b:latest"),
            ("docker.io/busybox", "docker.io/library/busybox:latest"),
            ("index.docker.io/a/b:c", "docker.io/a/b:c"),
            ("localhost/x", "localhost/x:latest"),
            ("localhost:5000/x:1", "localhost:5000/x:1"),
            ("127.0.0.1:5000/a/b/c:1", "127.0.0.1:5000/a/b/c:1"),
            ("ghcr.io/a/b", "ghcr.io/a/b:latest"),
            ("coracle.local/hello", "coracle.local/hello:latest"),
            ("registry.k8s.io/pause:3.9", "registry.k8s.io/pause:3.9"),
        ] {
            assert_eq!(Reference::parse(text).unwrap().store_key(), key, "{text}");
        }
        let by_digest = Reference::parse(&format!("busybox:1@sha256:{HEX}")).unwrap();
        assert_eq!(
            by_digest.store_key(),
            format!("docker.io/library/busybox@sha256:{HEX}")
        );
        let digest_only = Reference::parse(&format!("busybox@sha256:{HEX}")).unwrap();
        assert_eq!(digest_only.with_tag(), None);
    }

    #[test]
    fn invalid_references_have_the_kubelets_message() {
        for text in [
            "",
            " ",
            "busybox:",
            "busybox::1",
            "-x",
            "a//b",
            "busybox@sha256:12",
            "http://x/y",
            "a b",
            "busybox:la test",
            "x:y:z",
        ] {
            let error = Reference::parse(text).unwrap_err().to_string();
            assert!(
                error.starts_with(&format!(
                    "couldn't parse image name {text:?}: invalid reference format"
                )),
                "{error}"
            );
        }
        let upper = Reference::parse("Busy/Box").unwrap_err().to_string();
        assert!(
            upper.ends_with("repository name (Box) must be lowercase"),
            "{upper}"
        );
        assert!(Reference::parse(&"a".repeat(5000)).is_err());
    }

    #[test]
    fn only_this_machine_is_loopback() {
        for (text, loopback) in [
            ("localhost:5000/x", true),
            ("localhost/x", true),
            ("127.0.0.1:5000/x", true),
            ("127.1.2.3/x", true),
            ("localhost.example.com/x", false),
            ("busybox", false),
            ("10.0.0.1:5000/x", false),
        ] {
            assert_eq!(
                Reference::parse(text).unwrap().is_loopback(),
                loopback,
                "{text}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_refused_or_has_a_stable_key(text in "([a-z0-9]{1,4}|[/:@._-]|sha256:|\\PC){0,12}") {
            if let Ok(reference) = Reference::parse(&text) {
                let key = reference.store_key();
                proptest::prop_assert_eq!(Reference::parse(&key).unwrap().store_key(), key);
            }
        }
    }
}
