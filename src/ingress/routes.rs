//! Finds the backend of a request by host and path. Pure.
//! <https://kubernetes.io/docs/concepts/services-networking/ingress/#ingress-rules>

use coracle_object::json_fields::{list, present, text};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

/// A port of a Service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Port {
    Number(u16),
    Name(Box<str>),
}

/// The Service and port that receive requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    pub namespace: Box<str>,
    /// Empty if the backend is not a Service, which is not supported.
    pub service: Box<str>,
    pub port: Port,
}

#[derive(Debug, PartialEq, Eq)]
struct Route {
    /// Without a trailing slash, unless the path type is `Exact`.
    path: Box<str>,
    is_exact: bool,
    backend: Arc<Backend>,
}

/// The rules for one host, most specific first.
#[derive(Debug, Default, PartialEq, Eq)]
struct Host {
    routes: Vec<Route>,
    /// Default backend of the Ingresses with rules for this host.
    fallback: Option<Arc<Backend>>,
}

/// Rules of all our Ingresses.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Routes {
    exact: BTreeMap<Box<str>, Host>,
    /// Rules for `*.example.com`, by the domain after `*.`.
    wildcard: BTreeMap<Box<str>, Host>,
    any: Host,
}

impl Routes {
    /// If several Ingresses have the same host and path, the first one is used.
    pub fn new<'a>(ingresses: impl IntoIterator<Item = &'a Value>) -> Routes {
        let mut routes = Routes::default();
        for ingress in ingresses {
            routes.add(ingress);
        }
        let hosts = routes
            .exact
            .values_mut()
            .chain(routes.wildcard.values_mut());
        for host in hosts.chain([&mut routes.any]) {
            // The stable sort keeps the first of equal rules first.
            host.routes
                .sort_by_key(|route| std::cmp::Reverse((route.path.len(), route.is_exact)));
        }
        routes
    }

    fn add(&mut self, ingress: &Value) {
        let namespace = text(ingress, "/metadata/namespace");
        let fallback = ingress["spec"]
            .get("defaultBackend")
            .and_then(|default| backend(default, namespace));
        if let Some(fallback) = &fallback {
            self.any.fallback.get_or_insert_with(|| fallback.clone());
        }
        for rule in list(ingress, "/spec/rules") {
            let name = text(rule, "/host").to_ascii_lowercase();
            let host = match name.strip_prefix("*.") {
                Some(rest) => self.wildcard.entry(rest.into()).or_default(),
                None if name.is_empty() => &mut self.any,
                None => self.exact.entry(name.as_str().into()).or_default(),
            };
            if let Some(fallback) = &fallback {
                host.fallback.get_or_insert_with(|| fallback.clone());
            }
            let paths = list(rule, "/http/paths").iter();
            host.routes
                .extend(paths.filter_map(|path| route(path, namespace)));
        }
    }

    /// The backend for a request; `host` has no port. Rules for the exact host come first, then wildcard rules, then
    /// rules for any host. An exact path comes before a prefix of the same length.
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Backend>> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let exact = self.exact.get(host.as_str());
        let above = host
            .split_once('.')
            .and_then(|(_, rest)| self.wildcard.get(rest));
        let hosts = || exact.into_iter().chain(above).chain([&self.any]);
        let mut routes = hosts().flat_map(|host| &host.routes);
        let found = routes.find(|route| route.matches(path));
        found
            .map(|route| &route.backend)
            .or_else(|| hosts().find_map(|host| host.fallback.as_ref()))
    }
}

impl Route {
    fn matches(&self, path: &str) -> bool {
        match path.strip_prefix(&*self.path) {
            Some("") => true,
            // Prefixes match whole path elements: `/a` does not match `/ab`.
            Some(rest) => !self.is_exact && (rest.starts_with('/') || self.path.is_empty()),
            None => false,
        }
    }
}

fn route(path: &Value, namespace: &str) -> Option<Route> {
    let is_exact = text(path, "/pathType") == "Exact";
    let path_text = text(path, "/path");
    Some(Route {
        // Path type `ImplementationSpecific` is treated as `Prefix`.
        path: if is_exact {
            path_text
        } else {
            path_text.trim_end_matches('/')
        }
        .into(),
        is_exact,
        backend: backend(&path["backend"], namespace)?,
    })
}

fn backend(backend: &Value, namespace: &str) -> Option<Arc<Backend>> {
    if backend.is_null() {
        return None;
    }
    let port = if present(backend, "/service/port/name") {
        Port::Name(text(backend, "/service/port/name").into())
    } else {
        let number = backend
            .pointer("/service/port/number")
            .and_then(Value::as_u64);
        Port::Number(
            number
                .and_then(|number| number.try_into().ok())
                .unwrap_or(0),
        )
    };
    Some(Arc::new(Backend {
        namespace: namespace.into(),
        service: text(backend, "/service/name").into(),
        port,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// An Ingress with rules `host path type service`, and an optional default backend.
    fn ingress(fallback: &str, rules: &[&str]) -> Value {
        let service = |name: &str| json!({"service": {"name": name, "port": {"number": 80}}});
        let rules: Vec<Value> = rules
            .iter()
            .map(|rule| {
                let words: Vec<&str> = rule.split(' ').collect();
                let path =
                    json!({"path": words[1], "pathType": words[2], "backend": service(words[3])});
                json!({"host": words[0].trim_matches('-'), "http": {"paths": [path]}})
            })
            .collect();
        let mut object = json!({"metadata": {"namespace": "n"}, "spec": {"rules": rules}});
        if !fallback.is_empty() {
            object["spec"]["defaultBackend"] = service(fallback);
        }
        object
    }

    fn find(routes: &Routes, url: &str) -> String {
        let (host, path) = url.split_at(url.find('/').unwrap_or(url.len()));
        let found = routes.find(host, path);
        found.map_or_else(|| "none".to_owned(), |backend| backend.service.to_string())
    }

    #[test]
    fn paths_match_as_documented() {
        for (kind, path, request, matches) in [
            ("Prefix", "/", "/any/path", true),
            ("Exact", "/foo", "/foo", true),
            ("Exact", "/foo", "/bar", false),
            ("Exact", "/foo", "/foo/", false),
            ("Exact", "/foo/", "/foo", false),
            ("Prefix", "/foo", "/foo", true),
            ("Prefix", "/foo", "/foo/", true),
            ("Prefix", "/foo/", "/foo", true),
            ("Prefix", "/foo/", "/foo/", true),
            ("Prefix", "/aaa/bb", "/aaa/bbb", false),
            ("Prefix", "/aaa/bbb", "/aaa/bbb", true),
            ("Prefix", "/aaa/bbb/", "/aaa/bbb", true),
            ("Prefix", "/aaa/bbb", "/aaa/bbb/", true),
            ("Prefix", "/aaa/bbb", "/aaa/bbb/ccc", true),
            ("Prefix", "/aaa/bbb", "/aaa/bbbxyz", false),
            ("ImplementationSpecific", "", "/any", true),
            ("ImplementationSpecific", "/a", "/a/b", true),
        ] {
            let object = ingress("", &[&format!("- {path} {kind} it")]);
            let routes = Routes::new([&object]);
            let found = find(&routes, &format!("h{request}"));
            assert_eq!(found == "it", matches, "{kind} {path} {request}");
        }
    }

    #[test]
    fn most_specific_rule_wins() {
        let first = ingress(
            "rest",
            &[
                "a.example.com / Prefix a",
                "a.example.com /x Prefix ax",
                "a.example.com /x/y Prefix axy",
                "a.example.com /x Exact ax-exact",
                "*.example.com / Prefix star",
                "- /open Prefix open",
            ],
        );
        let second = ingress(
            "late",
            &["a.example.com / Prefix late", "B.example.org /b Prefix b"],
        );
        let routes = Routes::new([&first, &second]);
        for (url, expected) in [
            ("a.example.com/", "a"),
            ("A.Example.COM./", "a"),
            ("a.example.com/x", "ax-exact"),
            ("a.example.com/x/", "ax"),
            ("a.example.com/x/yz", "ax"),
            ("a.example.com/x/y/z", "axy"),
            ("b.example.com/open", "star"),
            ("b.c.example.com/open", "open"),
            ("example.com/open/x", "open"),
            ("example.com/other", "rest"),
            ("b.example.org/b", "b"),
            ("b.example.org/c", "late"),
            ("192.0.2.1/", "rest"),
        ] {
            assert_eq!(find(&routes, url), expected, "{url}");
        }
        assert_eq!(find(&Routes::default(), "a/"), "none");
    }
}
