//! Translates the filters of a rule or a backend.

use super::objects::{CorsSpec, FilterSpec, HeaderModifier, UrlChange, ValueMatch};
use super::routes::Unsupported;
use super::rule::{Cors, Filters, HeaderChange, PathChange, Redirect};
use http::uri::PathAndQuery;
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};

/// The proxy frames messages and upgrades connections itself. Another value would let one request pass as two.
const FRAMING_HEADERS: [&str; 7] = [
    "connection",
    "content-length",
    "keep-alive",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];
const CORS_SECONDS: u32 = 5;

impl Filters {
    pub(super) fn with(mut self, specs: &[FilterSpec]) -> Result<Filters, Unsupported> {
        for spec in specs {
            self.add(spec)?;
        }
        Ok(self)
    }

    fn add(&mut self, spec: &FilterSpec) -> Result<(), Unsupported> {
        match (spec.kind.as_str(), spec) {
            (
                "RequestHeaderModifier",
                FilterSpec {
                    request_header_modifier: Some(modifier),
                    ..
                },
            ) => {
                self.request_headers.extend(header_changes(modifier)?);
            }
            (
                "ResponseHeaderModifier",
                FilterSpec {
                    response_header_modifier: Some(modifier),
                    ..
                },
            ) => {
                self.response_headers.extend(header_changes(modifier)?);
            }
            (
                "RequestRedirect",
                FilterSpec {
                    request_redirect: Some(change),
                    ..
                },
            ) => {
                self.redirect = Some(Box::new(redirect(change)?));
            }
            (
                "URLRewrite",
                FilterSpec {
                    url_rewrite: Some(change),
                    ..
                },
            ) => {
                if let Some(host) = &change.hostname {
                    self.request_headers
                        .push(HeaderChange::Set(header::HOST, value(host)?));
                }
                self.rewrite = path_change(change)?.or(self.rewrite.take());
            }
            (
                "CORS",
                FilterSpec {
                    cors: Some(spec), ..
                },
            ) => self.cors = Some(Box::new(cors(spec)?)),
            (
                _,
                FilterSpec {
                    extension_ref: Some(extension),
                    ..
                },
            ) => {
                return Err(Unsupported::Extension(extension.describe()));
            }
            (kind, _) => return Err(Unsupported::Filter(kind.to_owned())),
        }
        Ok(())
    }
}

fn header_changes(modifier: &HeaderModifier) -> Result<Vec<HeaderChange>, Unsupported> {
    let set = |own: &ValueMatch| Ok(HeaderChange::Set(name(&own.name)?, value(&own.value)?));
    let add = |own: &ValueMatch| Ok(HeaderChange::Add(name(&own.name)?, value(&own.value)?));
    let remove = |own: &String| name(own).map(HeaderChange::Remove);

    let changes = modifier.set.iter().map(set);
    changes
        .chain(modifier.add.iter().map(add))
        .chain(modifier.remove.iter().map(remove))
        .collect()
}

fn name(text: &str) -> Result<HeaderName, Unsupported> {
    let name = HeaderName::try_from(text).ok();
    name.filter(|name| !FRAMING_HEADERS.contains(&name.as_str()))
        .ok_or_else(|| Unsupported::Header(text.to_owned()))
}

/// The message leaves the value out, which may be a credential.
fn value(text: &str) -> Result<HeaderValue, Unsupported> {
    HeaderValue::from_bytes(text.trim().as_bytes()).map_err(|_| Unsupported::HeaderValue)
}

fn redirect(change: &UrlChange) -> Result<Redirect, Unsupported> {
    let code = change.status_code.unwrap_or(302);
    let status = StatusCode::from_u16(code).ok();
    let is_https = |scheme: &str| match scheme {
        "http" | "https" => Ok(scheme == "https"),
        _ => Err(Unsupported::Value(scheme.to_owned())),
    };
    Ok(Redirect {
        status: status
            .filter(StatusCode::is_redirection)
            .ok_or_else(|| Unsupported::Value(code.to_string()))?,
        is_https: change.scheme.as_deref().map(is_https).transpose()?,
        host: change.hostname.clone(),
        port: change.port,
        path: path_change(change)?,
    })
}

fn path_change(change: &UrlChange) -> Result<Option<PathChange>, Unsupported> {
    let Some(path) = &change.path else {
        return Ok(None);
    };
    let change = match (&path.replace_full_path, &path.replace_prefix_match) {
        (Some(whole), _) => PathChange::Whole(whole.clone()),
        (None, Some(start)) => PathChange::Prefix(start.clone()),
        (None, None) => return Err(Unsupported::Field("path.type".to_owned())),
    };

    let example = change.apply("");
    match PathAndQuery::try_from(example.as_str()) {
        Ok(_) => Ok(Some(change)),
        Err(_) => Err(Unsupported::Value(example)),
    }
}

fn cors(spec: &CorsSpec) -> Result<Cors, Unsupported> {
    let mut headers = HeaderMap::new();
    for (name, items) in [
        (header::ACCESS_CONTROL_ALLOW_METHODS, &spec.allow_methods),
        (header::ACCESS_CONTROL_ALLOW_HEADERS, &spec.allow_headers),
        (header::ACCESS_CONTROL_EXPOSE_HEADERS, &spec.expose_headers),
    ] {
        if !items.is_empty() {
            headers.insert(name, value(&items.join(", "))?);
        }
    }
    if spec.allow_credentials {
        let allowed = HeaderValue::from_static("true");
        headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, allowed);
    }
    let seconds = spec.max_age.unwrap_or(CORS_SECONDS);
    headers.insert(header::ACCESS_CONTROL_MAX_AGE, seconds.into());

    // Browsers leave the standard port out.
    let origin = |origin: &String| {
        let origin = origin.to_ascii_lowercase();
        let port = if origin.starts_with("https:") {
            ":443"
        } else {
            ":80"
        };
        origin.trim_end_matches(port).to_owned()
    };
    Ok(Cors {
        origins: spec.allow_origins.iter().map(origin).collect(),
        headers,
    })
}
