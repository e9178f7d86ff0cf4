//! Translates an Ingress and the annotations of other controllers into typed routes.
//! <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/>

mod access;
mod backends;
mod defaults;
mod filters;
mod gateway_routes;
mod limits;
mod reader;
mod rules;
#[cfg(test)]
mod tests;
mod unsupported;
mod values;

pub(crate) use access::networks;
pub use backends::ServiceOptions;
pub use defaults::protections;
pub use gateway_routes::{RouteAnnotations, RouteSettings};

use crate::classes::class_of;
use crate::route::{HttpsRedirect, Listener, PathMatch, Policy, RouteSet};
use crate::upstream::Dialect;
use coracle_object::json_fields::{list, map, text};
use reader::{NGINX, Reader, TRAEFIK};
use rules::Rule;
use serde_json::Value;
use std::sync::Arc;

/// With `true`, the Ingress is served to everybody, without the access control that it asks for.
/// - On: Ingress
/// - Set by: Editor
/// - Section: Names that you set
pub const SERVE_UNPROTECTED: &str = "coracle.dev/serve-unprotected";

/// The parts of an Ingress that cannot be obeyed.
#[derive(Debug, Default)]
pub struct Findings {
    /// A sentence for each value that cannot be used.
    invalid: Vec<String>,
    /// The keys of possible protections that are not implemented.
    unsupported: Vec<String>,
    /// One of these guards the other paths of its hosts too.
    closes_hosts: bool,
    /// A sentence for each setting without effect.
    pub warnings: Vec<String>,
}

impl Findings {
    /// Why the Ingress is not served. `None`: it is.
    pub fn refusal(&self) -> Option<String> {
        const NAMED_MAX: usize = 8;
        let unsupported = self.unsupported.chunks(NAMED_MAX).next().map(|keys| {
            format!("it asks for a protection that the built-in ingress does not give, or does not know: {}", keys.join(", "))
        });

        let reasons: Vec<_> = self
            .invalid
            .iter()
            .take(NAMED_MAX)
            .cloned()
            .chain(unsupported)
            .collect();
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }

    /// Whether the Ingress is closed only for missing features that are no access control, such as response headers.
    pub fn lacks_only_features(&self) -> bool {
        self.invalid.is_empty() && !self.unsupported.is_empty() && !self.lacks_access_control()
    }

    fn lacks_access_control(&self) -> bool {
        let mut keys = self.unsupported.iter();
        keys.any(|key| unsupported::is_access_control(key))
    }

    /// What to do about the [`Self::refusal`]. [`SERVE_UNPROTECTED`] also drops the guards that work, so it comes last.
    pub fn advice(&self) -> String {
        const CORRECT: &str = "correct that setting on the Ingress or its class";
        const REMOVE: &str = "remove that annotation from the Ingress or its class";

        let replacement = self.replacement();
        if self.lacks_access_control() {
            format!(
                "{}, or install the controller that it was written for. Removing a protection opens the site to \
                 everybody, and so does {SERVE_UNPROTECTED}=true",
                replacement.as_deref().unwrap_or(CORRECT)
            )
        } else if self.lacks_only_features() {
            replacement.map_or(REMOVE.to_owned(), |first| format!("{first}, or {REMOVE}"))
        } else {
            CORRECT.to_owned()
        }
    }

    /// How to get the same protection from the built-in ingress, if there is a way.
    fn replacement(&self) -> Option<String> {
        self.unsupported.iter().find_map(|key| replacement_of(key))
    }
}

fn replacement_of(key: &str) -> Option<String> {
    const COMMON: &str = "force-ssl-redirect, auth-type, auth-url or allowlist-source-range";

    let (_, name) = key.split_once('/')?;
    Some(match name {
        "router.middlewares" => {
            format!("replace the middlewares with annotations of {NGINX}, such as {COMMON}")
        }
        "configuration-snippet" | "server-snippet" => format!(
            "replace the snippet with annotations such as {COMMON}, and let the application set its headers"
        ),
        "ssl-passthrough" => {
            format!("replace {key} with {NGINX}backend-protocol=HTTPS and force-ssl-redirect=true")
        }
        _ if unsupported::BACKEND_TLS.contains(&name) => {
            format!("add {NGINX}backend-protocol=HTTPS to the Ingress")
        }
        _ if name.starts_with("limit-") || name.starts_with("rate-limit") => {
            format!("replace {key} with {NGINX}limit-rps, limit-rpm or limit-connections")
        }
        "rewrites" | "path-rewrite" => format!("replace {key} with {NGINX}rewrite-target"),
        "hsts" => format!("replace {key} with {NGINX}hsts"),
        "auth-type" | "auth-secret" | "auth-url" | "whitelist-source-range"
            if !key.starts_with(NGINX) =>
        {
            format!("give these annotations the prefix {NGINX}")
        }
        _ => return None,
    })
}

impl Dialect {
    fn of(ingress: &Value) -> Dialect {
        match class_of(ingress) {
            Some(class) if class.contains("nginx") => Dialect::Nginx,
            Some(class) if class.contains("traefik") => Dialect::Traefik,
            _ => Dialect::Plain,
        }
    }
}

pub struct Translation {
    pub routes: RouteSet,
    /// All routes of an Ingress share it.
    pub policy: Arc<Policy>,
    pub findings: Findings,
}

/// `class` is the IngressClass that serves it, or null.
pub fn translate(ingress: &Value, class: &Value) -> Translation {
    let mut reader = Reader::new(ingress);
    let is_unprotected = !reader.fails_closed;
    if is_unprotected {
        reader.drop_protections();
    }
    // A canary gets the settings of its main Ingress.
    let canary = map(ingress, "/metadata/annotations").get(&format!("{NGINX}canary"));
    if !canary.is_some_and(|value| matches!(values::boolean(text(value, "").trim()), Ok(true))) {
        defaults::inherit_all(&mut reader, std::slice::from_ref(class));
    }

    let hosts: Vec<_> = list(ingress, "/spec/rules")
        .iter()
        .map(rules::host_of)
        .collect();
    let target = reader.nginx("rewrite-target", |target| Ok(target.to_owned()));
    let rules = Rule::all(ingress, &mut reader, target.as_deref());
    let mut upstream = backends::upstream(&mut reader, Dialect::of(ingress));
    let mut policy = filters::policy(&mut reader, target.as_deref());

    // An unprotected Ingress has only the protections of its class left, and cannot waive those.
    reader.fails_closed = true;
    let dialect = if is_unprotected {
        Dialect::Plain
    } else {
        Dialect::of(ingress)
    };
    let namespace = text(ingress, "/metadata/namespace");
    upstream.tls = backends::tls(&mut reader, namespace, upstream.dialect).map(Box::new);
    policy.guards = access::guards(&mut reader, namespace, class);
    add_protections(&mut policy, &mut reader, has_tls(ingress), &hosts, dialect);

    let findings = reader.finish(upstream.protocol);
    policy.is_closed = findings.refusal().is_some();
    let policy = Arc::new(policy);

    let routes = rules
        .into_iter()
        .flat_map(|rule| rule.routes(ingress, &policy, &upstream));
    let routes = RouteSet {
        namespace: namespace.into(),
        routes: routes.map(Arc::new).collect(),
        closed_hosts: if findings.closes_hosts {
            hosts.clone()
        } else {
            Vec::new()
        },
        tls_hosts: if has_tls(ingress) { hosts } else { Vec::new() },
    };
    Translation {
        routes,
        policy,
        findings,
    }
}

/// For an Ingress whose class nobody serves: closes its paths if it guards them, so that no open route takes them.
pub fn reserve_guarded_paths(ingress: &Value) -> RouteSet {
    let closed = Policy::closed();
    let mut set = translate(ingress, &Value::Null).routes;
    set.tls_hosts.clear();
    set.routes.retain(|route| {
        route.policy.restricts_access() && !matches!(route.matching, PathMatch::Fallback)
    });
    for route in &mut set.routes {
        Arc::make_mut(route).policy = closed.clone();
    }
    set
}

fn has_tls(ingress: &Value) -> bool {
    !list(ingress, "/spec/tls").is_empty()
}

/// # Annotations: Redirects
/// - `hsts`: Turns the header `Strict-Transport-Security` on or off.
fn add_protections(
    policy: &mut Policy,
    reader: &mut Reader,
    has_tls: bool,
    hosts: &[Box<str>],
    dialect: Dialect,
) {
    let asks_own_host = policy
        .guards
        .sign_in
        .as_ref()
        .is_some_and(|sign_in| sign_in.url.host.is_none());
    if asks_own_host
        && (hosts.is_empty()
            || hosts
                .iter()
                .any(|host| host.is_empty() || host.starts_with('*')))
    {
        let why = "with $host each rule needs an exact host, or clients could choose their sign-in service";
        reader.reject(&format!("{NGINX}auth-url"), &why);
    }

    let is_nginx = dialect == Dialect::Nginx;
    policy.sends_hsts = reader.nginx("hsts", values::boolean).unwrap_or(is_nginx);
    policy.limits = limits::limits(reader);

    // Traefik is often set up to redirect all hosts. An Ingress with credentials was written for ingress-nginx.
    let leaves_it_to_traefik =
        dialect == Dialect::Traefik && !reader.has(TRAEFIK, "router.entrypoints");
    let redirects = is_nginx || leaves_it_to_traefik || policy.guards.needs_credentials();
    policy.https = access::https_redirect(reader, has_tls, redirects);
    policy.listener = access::listener(reader);
    if policy.listener == Some(Listener::Https) {
        policy.https = HttpsRedirect::Always;
    }
}
