//! URLs as Go's `net/url` reads them, which accepts more than browsers do.

use super::text::{quote, split_while};
use std::fmt::Write;

/// A boolean in a query, as upstream reads it. Python's clients write `False`.
pub fn is_true(value: &str) -> bool {
    value != "0" && !value.eq_ignore_ascii_case("false")
}

#[derive(Debug, PartialEq, Eq)]
pub struct Url {
    pub scheme: String,
    user: Option<String>,
    pub host: String,
    /// Escaped.
    pub path: String,
    pub query: String,
    fragment: String,
}

/// Parses an absolute URL or an absolute path. A fragment is allowed, although upstream's own check ignores it.
pub fn parse(text: &str) -> Result<Url, String> {
    parse_parts(text, true).map_err(|fault| format!("parse {}: {fault}", quote(text)))
}

/// Whether a request may ask for `text` (`ParseRequestURI`). A `#` is an ordinary character there.
pub fn is_request_uri(text: &str) -> bool {
    text == "*" || parse_parts(text, false).is_ok()
}

fn parse_parts(text: &str, has_fragment: bool) -> Result<Url, String> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".into());
    }
    if text.is_empty() {
        return Err("empty url".into());
    }
    let (scheme, rest) = split_scheme(text)?;
    let (rest, fragment) = (rest.split_once('#').filter(|_| has_fragment)).unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    if !rest.starts_with('/') && scheme.is_empty() {
        return Err("invalid URI for request".into());
    }
    let (mut user, mut host, mut path) = (None, "", rest);
    if !scheme.is_empty()
        && let Some(authority) = rest.strip_prefix("//")
    {
        let end = authority.find('/').unwrap_or(authority.len());
        (host, path) = authority.split_at(end);
        if let Some((info, rest)) = host.rsplit_once('@') {
            let is_valid = info
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-._:~!$&'()*+,;=%@".contains(&byte));
            if !is_valid {
                return Err("net/url: invalid userinfo".into());
            }
            user = Some(info.to_owned());
            host = rest;
        }
        check_host(host)?;
    }
    if !path.starts_with('/') {
        // An opaque URL, such as `mailto:a@b`, has no path.
        path = "";
    }
    let decoded = unescape(path, false).ok_or_else(|| invalid_escape(path))?;
    Ok(Url {
        scheme,
        user,
        host: host.into(),
        path: if is_escaped(path) {
            path.into()
        } else {
            escape(&decoded)
        },
        query: query.into(),
        fragment: fragment.into(),
    })
}

/// The scheme in lower case, which may be empty, and what follows its colon.
pub fn split_scheme(text: &str) -> Result<(String, &str), String> {
    let (scheme, rest) = split_while(text, |c| {
        c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.')
    });
    match rest.strip_prefix(':') {
        None => Ok((String::new(), text)),
        Some(_) if scheme.is_empty() => Err("missing protocol scheme".into()),
        Some(rest) if scheme.starts_with(|c: char| c.is_ascii_alphabetic()) => {
            Ok((scheme.to_ascii_lowercase(), rest))
        }
        Some(_) => Err("first path segment in URL cannot contain colon".into()),
    }
}

/// Checks a host with an optional port.
pub fn check_host(host: &str) -> Result<(), String> {
    let port = if let Some(address) = host.strip_prefix('[') {
        address.rsplit_once(']').ok_or("missing ']' in host")?.1
    } else {
        split_while(host, |c| c != ':').1
    };
    let is_valid = port.is_empty()
        || port
            .strip_prefix(':')
            .is_some_and(|port| port.bytes().all(|byte| byte.is_ascii_digit()));
    if !is_valid {
        return Err(format!("invalid port {} after host", quote(port)));
    }
    unescape(host, false).ok_or_else(|| invalid_escape(host))?;
    let is_allowed = |c: char| {
        !c.is_ascii() || c.is_ascii_alphanumeric() || "-_.~!$&'()*+,;=:[]<>\"%".contains(c)
    };
    match host.chars().find(|c| !is_allowed(*c)) {
        Some(character) => Err(format!(
            "invalid character {} in host name",
            quote(&character.to_string())
        )),
        None => Ok(()),
    }
}

fn invalid_escape(text: &str) -> String {
    let part = text.split('%').skip(1).find(|part| {
        part.get(..2)
            .is_none_or(|hex| u8::from_str_radix(hex, 16).is_err())
    });
    let part: String = part.unwrap_or_default().chars().take(2).collect();
    format!("invalid URL escape {}", quote(&format!("%{part}")))
}

/// Resolves `%20`. In queries, `+` is a space too.
pub fn unescape(text: &str, is_query: bool) -> Option<Vec<u8>> {
    let mut output = Vec::with_capacity(text.len());
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        output.push(match byte {
            b'%' => {
                let digits =
                    [bytes.next()?, bytes.next()?].map(|digit| char::from(digit).to_digit(16));
                (digits[0]? * 16 + digits[1]?) as u8
            }
            b'+' if is_query => b' ',
            _ => byte,
        });
    }
    Some(output)
}

fn is_path_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"-_.~$&+,/:;=@".contains(&byte)
}

/// Whether a path needs no further escaping.
fn is_escaped(path: &str) -> bool {
    path.bytes()
        .all(|byte| is_path_byte(byte) || b"!'()*[]%".contains(&byte))
}

fn escape(path: &[u8]) -> String {
    let mut output = String::new();
    for byte in path {
        if is_path_byte(*byte) {
            output.push(char::from(*byte));
        } else {
            let _ = write!(output, "%{byte:02X}");
        }
    }
    output
}

impl Url {
    /// The length of the parts.
    pub fn bytes(&self) -> usize {
        let parts = [
            &self.scheme,
            &self.host,
            &self.path,
            &self.query,
            &self.fragment,
        ];
        parts.into_iter().chain(&self.user).map(String::len).sum()
    }

    pub fn host_and_port(&self) -> (&str, &str) {
        split_host_port(&self.host)
    }
}

/// The host without brackets, and the port.
pub fn split_host_port(authority: &str) -> (&str, &str) {
    if let Some(address) = authority.strip_prefix('[') {
        let (address, port) = address.split_once(']').unwrap_or((address, ""));
        return (address, port.trim_start_matches(':'));
    }
    authority.split_once(':').unwrap_or((authority, ""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn request_uris() {
        for text in [
            "*",
            "/a%20b",
            "/a#b",
            "http://u:p@[::1]:80/a?%zz",
            "mailto:%zz",
        ] {
            assert!(is_request_uri(text), "{text}");
        }
        for text in [
            "",
            "a",
            ":a",
            "/%zz",
            "http://h:x",
            "http://h#f",
            "http://[::1",
            "http://%zz",
        ] {
            assert!(!is_request_uri(text), "{text}");
        }
    }

    proptest! {
        #[test]
        fn paths_are_escaped(text in "(/|a://|a:)\\PC{0,20}") {
            if let Ok(url) = parse(&text) {
                prop_assert!(is_escaped(&url.path), "{url:?}");
            }
        }
    }
}
