//! URLs as Go's `net/url` reads them, which accepts more than browsers do.

use super::strings::{new_text, string};
use super::{Function, argument};
use crate::evaluator::value::{Error, Key, List, Result, Value};
use coracle_object::text::split_while;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::rc::Rc;

#[derive(Debug, PartialEq, Eq)]
pub struct Url {
    scheme: String,
    user: Option<String>,
    host: String,
    /// Escaped.
    path: String,
    query: String,
    fragment: String,
}

/// Parses an absolute URL or an absolute path. A fragment is allowed, although upstream's own check ignores it.
pub fn parse(text: &str) -> std::result::Result<Url, String> {
    parse_parts(text).map_err(|fault| format!("parse {}: {fault}", super::strings::quote(text)))
}

fn parse_parts(text: &str) -> std::result::Result<Url, String> {
    if text.bytes().any(|byte| byte.is_ascii_control()) {
        return Err("net/url: invalid control character in URL".into());
    }
    if text.is_empty() {
        return Err("empty url".into());
    }
    let (scheme, rest) = split_scheme(text)?;
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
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

fn split_scheme(text: &str) -> std::result::Result<(String, &str), String> {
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

fn check_host(host: &str) -> std::result::Result<(), String> {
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
        return Err(format!(
            "invalid port {} after host",
            super::strings::quote(port)
        ));
    }
    match host.chars().find(|c| {
        matches!(
            c,
            ' ' | '"' | '<' | '>' | '\\' | '^' | '`' | '{' | '|' | '}'
        )
    }) {
        Some(character) => Err(format!(
            "invalid character {} in host name",
            super::strings::quote(&character.to_string())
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
    format!(
        "invalid URL escape {}",
        super::strings::quote(&format!("%{part}"))
    )
}

/// Resolves `%20`. In queries, `+` is a space too.
fn unescape(text: &str, is_query: bool) -> Option<Vec<u8>> {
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

    /// The host without brackets, and the port.
    fn host_and_port(&self) -> (&str, &str) {
        if let Some(address) = self.host.strip_prefix('[') {
            let (address, port) = address.split_once(']').unwrap_or((address, ""));
            return (address, port.trim_start_matches(':'));
        }
        self.host.split_once(':').unwrap_or((&self.host, ""))
    }

    fn query<'a>(&self) -> Value<'a> {
        let decode = |text| {
            let text = unescape(text, true)?;
            Some(Value::text(String::from_utf8_lossy(&text)))
        };
        let mut parameters = BTreeMap::new();
        for parameter in self.query.split('&') {
            let (key, value) = parameter.split_once('=').unwrap_or((parameter, ""));
            if parameter.is_empty() || parameter.contains(';') {
                continue;
            }
            let key = decode(key).and_then(|key| Key::new(&key));
            if let (Some(key), Some(value)) = (key, decode(value)) {
                let values = parameters
                    .entry(key)
                    .or_insert_with(|| Value::list(Vec::new()));
                if let Value::List(List::Built(values, _)) = values
                    && let Some(values) = Rc::get_mut(values)
                {
                    values.elements.push(value);
                }
            }
        }
        Value::map(parameters)
    }
}

pub fn find(name: &str) -> Option<Function> {
    Some(match name {
        "url" => |meter, arguments| {
            let text = string(argument(arguments, 0)?)?;
            meter.allocate(text.len())?;
            let url = parse(text).map_err(|fault| {
                Error::new(format!(
                    "URL parse error during conversion from string: {fault}"
                ))
            })?;
            Ok(Value::Url(Rc::new(url)))
        },
        "isURL" => |meter, arguments| {
            let text = string(argument(arguments, 0)?)?;
            meter.allocate(text.len())?;
            Ok(Value::Bool(parse(text).is_ok()))
        },
        ".getScheme" => |meter, arguments| new_text(meter, &url(arguments)?.scheme),
        ".getHost" => |meter, arguments| new_text(meter, &url(arguments)?.host),
        ".getHostname" => |meter, arguments| new_text(meter, url(arguments)?.host_and_port().0),
        ".getPort" => |meter, arguments| new_text(meter, url(arguments)?.host_and_port().1),
        ".getEscapedPath" => |meter, arguments| new_text(meter, &url(arguments)?.path),
        ".getQuery" => |meter, arguments| {
            let url = url(arguments)?;
            let parameters = url.query.split('&').count();
            meter.allocate(url.query.len() * 3 + parameters * 8 * size_of::<Value>())?;
            Ok(url.query())
        },
        _ => return None,
    })
}

fn url<'v>(arguments: &'v [Value]) -> Result<&'v Url> {
    match argument(arguments, 0)? {
        Value::Url(url) => Ok(url),
        _ => Err(Error::no_overload()),
    }
}
