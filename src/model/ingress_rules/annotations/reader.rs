//! Hands out each annotation once, and judges those that nobody has taken.

use super::unsupported::{Meaning, is_read_on_services, meaning};
use super::values::Parsed;
use super::{Findings, SERVE_UNPROTECTED};
use crate::upstream::BackendProtocol;
use coracle_object::json_fields::{Fields, map, text};
use serde_json::Value;
use std::fmt::Display;

pub const NGINX: &str = "nginx.ingress.kubernetes.io/";
pub const TRAEFIK: &str = "traefik.ingress.kubernetes.io/";
const BACKEND_VERIFICATION: &str = "nginx.ingress.kubernetes.io/proxy-ssl-";

struct Annotation<'a> {
    key: &'a str,
    value: &'a str,
    /// It is a default of the class.
    is_inherited: bool,
}

pub struct Reader<'a> {
    unread: Vec<Annotation<'a>>,
    /// If false, faults only cause warnings.
    pub fails_closed: bool,

    findings: Findings,
}

impl<'a> Reader<'a> {
    pub fn new(object: &'a Value) -> Reader<'a> {
        let annotations = map(object, "/metadata/annotations").iter();
        let annotations = annotations.map(|(key, value)| Annotation {
            key,
            value: text(value, "").trim(),
            is_inherited: false,
        });

        Reader {
            unread: annotations
                .filter(|annotation| !annotation.value.is_empty())
                .collect(),
            fails_closed: object.field(["metadata", "annotations", SERVE_UNPROTECTED]) != "true",
            findings: Findings::default(),
        }
    }

    /// Annotations that no controller reads on a Service only cause warnings.
    pub fn of_service(service: &'a Value) -> Reader<'a> {
        let mut reader = Reader::new(service);
        reader.unread.retain(|Annotation { key, value, .. }| {
            let is_read = is_read_on_services(key);
            if !is_read && meaning(key, value).is_some_and(|meaning| meaning != Meaning::Off) {
                let warning = format!("{key} has no effect on a Service");
                reader.findings.warnings.push(warning);
            }
            is_read
        });
        reader
    }

    pub fn add_missing(&mut self, defaults: Reader<'a>, is_wanted: impl Fn(&str) -> bool) {
        for default in defaults.unread {
            if is_wanted(default.key) && !self.has("", default.key) {
                self.unread.push(Annotation {
                    is_inherited: true,
                    ..default
                });
            }
        }
    }

    /// Drops the possible protections against clients, each with a warning.
    pub fn drop_protections(&mut self) {
        self.unread.retain(|Annotation { key, value, .. }| {
            let protects = matches!(
                meaning(key, value),
                Some(Meaning::Protection | Meaning::HostProtection | Meaning::BackendTls)
            ) && !key.starts_with(BACKEND_VERIFICATION);
            if protects {
                self.findings.warnings.push(format!(
                    "{key} has no effect, because {SERVE_UNPROTECTED} is set"
                ));
            }
            !protects
        });
    }

    fn position(&self, prefix: &str, name: &str) -> Option<usize> {
        self.unread.iter().position(|annotation| {
            annotation
                .key
                .strip_prefix(prefix)
                .is_some_and(|own| own.eq_ignore_ascii_case(name))
        })
    }

    pub fn has(&self, prefix: &str, name: &str) -> bool {
        self.position(prefix, name).is_some()
    }

    /// HTTPS, if another controller's annotation asks for that.
    pub fn foreign_protocol(&self) -> Option<BackendProtocol> {
        let asks = |Annotation { key, value, .. }: &Annotation| {
            meaning(key, value) == Some(Meaning::BackendTls)
                && ["true", "https", "h1-ssl"].contains(&value.to_ascii_lowercase().as_str())
        };
        self.unread
            .iter()
            .any(asks)
            .then_some(BackendProtocol::Https)
    }

    /// Whether an unread annotation of ingress-nginx comes from the class. `None`: it is absent.
    pub fn is_inherited(&self, name: &str) -> Option<bool> {
        Some(self.unread.get(self.position(NGINX, name)?)?.is_inherited)
    }

    /// `None` if the annotation is absent or invalid. An invalid one closes the routes.
    pub fn take<T>(&mut self, prefix: &str, name: &str, parse: fn(&str) -> Parsed<T>) -> Option<T> {
        let Annotation { key, value, .. } = self.unread.remove(self.position(prefix, name)?);
        parse(value).map_err(|error| self.reject(key, &error)).ok()
    }

    /// Like `take`, for a setting that protects nothing: an invalid one only causes a warning.
    pub fn take_or_warn<T>(
        &mut self,
        prefix: &str,
        name: &str,
        parse: fn(&str) -> Parsed<T>,
    ) -> Option<T> {
        let fails_closed = std::mem::take(&mut self.fails_closed);
        let value = self.take(prefix, name, parse);
        self.fails_closed = fails_closed;
        value
    }

    pub fn nginx<T>(&mut self, name: &str, parse: fn(&str) -> Parsed<T>) -> Option<T> {
        self.take(NGINX, name, parse)
    }

    pub fn traefik<T>(&mut self, name: &str, parse: fn(&str) -> Parsed<T>) -> Option<T> {
        self.take(TRAEFIK, name, parse)
    }

    /// Reads `NAME` or `NAMESPACE/NAME`. An Ingress must not use the Secrets of other namespaces.
    pub fn secret_name(&mut self, annotation: &str, namespace: &str) -> Option<String> {
        let reference = self.nginx(annotation, |value| Ok(value.to_owned()))?;
        let name = reference
            .strip_prefix(&format!("{namespace}/"))
            .unwrap_or(&reference);
        if coracle_object::names::check_subdomain(name).is_err() {
            self.reject(
                &format!("{NGINX}{annotation}"),
                &"expected the name of a Secret in the Ingress's own namespace",
            );
            return None;
        }
        Some(name.to_owned())
    }

    pub fn reject(&mut self, subject: &str, why: &dyn Display) {
        if self.fails_closed {
            self.findings
                .invalid
                .push(format!("{subject} is invalid: {why}"));
        } else {
            self.warn(format!("{subject} has no effect: {why}"));
        }
    }

    pub fn warn(&mut self, warning: String) {
        self.findings.warnings.push(warning);
    }

    /// `protocol` is what the annotations have chosen for the backend.
    pub fn finish(self, protocol: Option<BackendProtocol>) -> Findings {
        let uses_tls = matches!(
            protocol,
            Some(BackendProtocol::Https | BackendProtocol::Grpcs)
        );
        let mut findings = self.findings;
        for Annotation { key, value, .. } in self.unread {
            match meaning(key, value) {
                None | Some(Meaning::Off) => {}
                Some(Meaning::BackendTls) if uses_tls => {}
                Some(meaning) if meaning == Meaning::Harmless || !self.fails_closed => {
                    findings
                        .warnings
                        .push(format!("{key} has no effect on the built-in ingress"));
                }
                Some(meaning) => {
                    findings.unsupported.push(key.to_owned());
                    findings.closes_hosts |= meaning == Meaning::HostProtection;
                }
            }
        }
        findings
    }
}
