//! URLs of HTTP probes and redirects. Pure; accepts any input. RFC 3986, section 5.2.

use super::outcome::join_host_port;
use coracle_object::url;
use std::fmt::{self, Write as _};

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Url {
    pub is_https: bool,
    /// A name or an address, without brackets.
    pub host: String,
    pub port: u16,
    /// Path and query, ready to be sent.
    pub target: String,
}

/// `{:#}` leaves out the query, which may have a token.
impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_https { "https" } else { "http" };
        let target = match self.target.split_once('?') {
            Some((path, _)) if f.alternate() => path,
            _ => &self.target,
        };
        write!(f, "{scheme}://{}{target}", self.authority())
    }
}

impl Url {
    /// The value for the `Host` header.
    pub fn authority(&self) -> String {
        join_host_port(&self.host, self.port)
    }

    /// Resolves a redirect's `location` relative to this URL.
    pub fn join(&self, location: &str) -> Result<Url, String> {
        let broken = || format!("failed to parse Location header {location:?}");
        if location.bytes().any(|b| b.is_ascii_control()) {
            return Err(broken());
        }
        let (scheme, rest) = match split_scheme(location) {
            Some((scheme, rest)) => (Some(scheme), rest),
            None => (None, location),
        };
        let is_https = match scheme.as_deref() {
            None => self.is_https,
            Some("http") => false,
            Some("https") => true,
            Some(other) => return Err(format!("unsupported protocol scheme {other:?}")),
        };
        if let Some(rest) = rest.strip_prefix("//") {
            let (authority, path) = split_authority(rest);
            let (host, port) = host_and_port(authority).ok_or_else(broken)?;
            return Ok(Url {
                is_https,
                host: host.to_string(),
                port: port.unwrap_or(if is_https { 443 } else { 80 }),
                target: request_target(&without_dots(path)),
            });
        }
        if scheme.is_some() {
            return Err(broken());
        }
        let own_path = self.target.split('?').next().unwrap_or("/");
        let target = match rest.chars().next() {
            None | Some('#') => self.target.clone(),
            Some('/') => without_dots(rest),
            Some('?') => format!("{own_path}{rest}"),
            Some(_) => {
                let directory = own_path.rsplit_once('/').map_or("", |(above, _)| above);
                without_dots(&format!("{directory}/{rest}"))
            }
        };
        Ok(Url {
            target: request_target(&target),
            ..self.clone()
        })
    }
}

/// The host with its port, and what follows them.
fn split_authority(text: &str) -> (&str, &str) {
    let split = text
        .find(['/', '?', '#'])
        .and_then(|end| text.split_at_checked(end));
    split.unwrap_or((text, ""))
}

/// The scheme at the start of `text` in lower case, and what follows its colon.
fn split_scheme(text: &str) -> Option<(String, &str)> {
    url::split_scheme(text)
        .ok()
        .filter(|(scheme, _)| !scheme.is_empty())
}

fn host_and_port(authority: &str) -> Option<(&str, Option<u16>)> {
    let authority = authority.rsplit('@').next()?;
    url::check_host(authority).ok()?;
    match url::split_host_port(authority) {
        ("", _) => None,
        (host, "") => Some((host, None)),
        (host, port) => Some((host, Some(port.parse().ok()?))),
    }
}

/// Removes `.` and `..` from the path; the query stays.
fn without_dots(text: &str) -> String {
    let end = text.find(['?', '#']).unwrap_or(text.len());
    let (path, rest) = text.split_at(end);
    let mut segments: Vec<&str> = Vec::new();
    let mut parts = path.split('/').skip(1).peekable();
    while let Some(part) = parts.next() {
        let is_last = parts.peek().is_none();
        match part {
            "." | ".." => {
                if part == ".." {
                    segments.pop();
                }
                if is_last {
                    segments.push("");
                }
            }
            part => segments.push(part),
        }
    }
    format!("/{}{rest}", segments.join("/"))
}

/// A probe's path and query as sent in the request: scheme, authority and fragment are removed, invalid characters
/// escaped.
pub fn request_target(path: &str) -> String {
    let path = path.split('#').next().unwrap_or_default();
    let path = match split_scheme(path).and_then(|(_, rest)| rest.strip_prefix("//")) {
        Some(rest) => split_authority(rest).1,
        None => path,
    };
    let mut target = String::with_capacity(path.len() + 1);
    if !path.starts_with('/') {
        target.push('/');
    }
    let bytes = path.as_bytes();
    for (at, byte) in bytes.iter().enumerate() {
        let escaped = || {
            let digits = bytes.get(at + 1..at + 3);
            digits.is_some_and(|digits| digits.iter().all(u8::is_ascii_hexdigit))
        };
        let stays = match byte {
            b'%' => escaped(),
            b'"' | b'<' | b'>' | b'\\' | b'^' | b'`' | b'{' | b'|' | b'}' => false,
            byte => byte.is_ascii_graphic(),
        };
        if stays {
            target.push(char::from(*byte));
        } else {
            let _ = write!(target, "%{byte:02X}");
        }
    }
    target
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn base() -> Url {
        Url {
            is_https: false,
            host: "10.0.0.1".into(),
            port: 8080,
            target: "/a/b?x=1".into(),
        }
    }

    #[test]
    fn targets() {
        for (path, expected) in [
            ("/healthz", "/healthz"),
            ("", "/"),
            ("healthz", "/healthz"),
            ("?a=b", "/?a=b"),
            ("/a b%20c%zz", "/a%20b%20c%25zz"),
            ("/ä#top", "/%C3%A4"),
            ("http://other:1/x?y", "/x?y"),
            ("http://other", "/"),
        ] {
            assert_eq!(request_target(path), expected, "{path}");
        }
    }

    #[test]
    fn redirects() {
        for (location, expected) in [
            ("/c", "http://10.0.0.1:8080/c"),
            ("c?d", "http://10.0.0.1:8080/a/c?d"),
            ("../../c/./d/..", "http://10.0.0.1:8080/c/"),
            ("?q", "http://10.0.0.1:8080/a/b?q"),
            ("", "http://10.0.0.1:8080/a/b?x=1"),
            ("https://10.0.0.1/s", "https://10.0.0.1:443/s"),
            ("//example.org/s", "http://example.org:80/s"),
            ("http://[fd00::1]:81", "http://[fd00::1]:81/"),
            ("HTTP://u:p@h:1/", "http://h:1/"),
        ] {
            assert_eq!(
                base().join(location).unwrap().to_string(),
                expected,
                "{location}"
            );
        }
        for broken in [
            "ftp://a/",
            "mailto:a",
            "http://",
            "http://a:99999/",
            "/a\nb",
        ] {
            assert!(base().join(broken).is_err(), "{broken}");
        }
    }

    proptest! {
        #[test]
        fn whatever_is_said_makes_a_sendable_target(text in "(http://|[/:?#%.@\\[\\]]|\\PC){0,40}") {
            let target = request_target(&text);
            prop_assert!(target.starts_with('/') && target.bytes().all(|b| b.is_ascii_graphic()));
            if let Ok(url) = base().join(&text) {
                prop_assert!(url.target.starts_with('/'));
            }
        }
    }
}
