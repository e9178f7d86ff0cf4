//! The values of a request for the variables of templates. Pure.

use coracle_ingress_rules::route::{PathMatch, Route, SetHeader};
use coracle_ingress_rules::template::{Template, Variable};
use http::{HeaderMap, HeaderValue, Method};
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use std::net::IpAddr;

const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');
/// A path may contain these, but they have a meaning in a query or are not allowed there.
const QUERY_SIGNS: &AsciiSet = &CONTROLS.add(b'&').add(b';').add(b'=').add(b'+').add(b'"');

#[derive(Clone, Copy)]
pub struct Variables<'a> {
    pub route: &'a Route,
    pub address: IpAddr,
    pub method: &'a Method,
    pub scheme: &'a str,
    /// The host and the path are normalized.
    pub host: &'a str,
    pub port: Option<u16>,
    pub path: &'a str,
    pub query: Option<&'a str>,
}

impl Variables<'_> {
    pub fn get(&self, variable: Variable) -> String {
        match variable {
            Variable::Scheme => self.scheme.to_owned(),
            Variable::Host => self.host.to_owned(),
            Variable::HostAndPort => authority(self.host, self.port),
            Variable::Method => self.method.to_string(),
            Variable::Path => self.path.to_owned(),
            Variable::Query => self.query.unwrap_or_default().to_owned(),
            Variable::QueryMark => self.query.map_or("", |_| "?").to_owned(),
            Variable::PathAndQuery => match self.query {
                Some(query) => format!("{}?{query}", self.path),
                None => self.path.to_owned(),
            },
            Variable::EscapedPathAndQuery => {
                utf8_percent_encode(&self.get(Variable::PathAndQuery), RESERVED).collect()
            }
            Variable::ClientAddress => self.address.to_string(),
            Variable::Namespace => self.route.namespace.to_string(),
            Variable::ServiceName => self.route.backend.service.to_string(),
            Variable::ServicePort => self.route.backend.port.to_string(),
            Variable::Capture(group) => match &self.route.matching {
                PathMatch::Pattern(pattern) => pattern
                    .capture(self.path, group)
                    .unwrap_or_default()
                    .to_owned(),
                _ => String::new(),
            },
        }
    }

    pub fn expand(&self, template: &Template) -> String {
        template.expand(&|variable, text| text.push_str(&self.get(variable)))
    }

    /// Escapes parts of the path, so that they cannot add parameters.
    pub fn expand_query(&self, template: &Template) -> String {
        template.expand(&|variable, text| match variable {
            Variable::Capture(_) | Variable::Path => {
                text.extend(utf8_percent_encode(&self.get(variable), QUERY_SIGNS));
            }
            _ => text.push_str(&self.get(variable)),
        })
    }

    pub fn set_headers(&self, settings: &[SetHeader], headers: &mut HeaderMap) {
        for SetHeader { name, value } in settings {
            match HeaderValue::try_from(self.expand(value).into_bytes()) {
                Ok(value) if !value.is_empty() => headers.insert(name, value),
                _ => headers.remove(name),
            };
        }
    }
}

pub fn authority(host: &str, port: Option<u16>) -> String {
    port.map_or_else(|| host.to_owned(), |port| format!("{host}:{port}"))
}
