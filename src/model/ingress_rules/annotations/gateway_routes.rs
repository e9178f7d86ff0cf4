//! The annotations of an HTTPRoute or a GRPCRoute: those of an Ingress for which Gateway API has no field.

use super::reader::{NGINX, Reader};
use super::{Findings, SERVE_UNPROTECTED, access, add_protections, backends, defaults, filters};
use crate::gateway::objects::{Labels, Metadata};
use crate::route::Policy;
use crate::upstream::{Dialect, UpstreamOptions};
use serde_json::{Value, json};

/// Of the defaults for Ingresses, those that begin so apply to routes too.
const INHERITED: [&str; 7] = [
    "auth-",
    "allowlist-",
    "whitelist-",
    "denylist-",
    "satisfy",
    "limit-",
    "enable-access-log",
];

/// A route's own annotations, and then its defaults, the nearest first.
pub struct RouteAnnotations<'a> {
    pub route: &'a Metadata,
    pub gateway: &'a Metadata,
    pub class: &'a Labels,
    pub ingress_class: &'a Labels,
    pub hosts: &'a [Box<str>],
    /// The route is served by HTTPS too.
    pub has_tls: bool,
}

pub struct RouteSettings {
    pub policy: Policy,
    pub upstream: UpstreamOptions,
    pub findings: Findings,
}

impl RouteAnnotations<'_> {
    pub fn translate(&self) -> RouteSettings {
        let is_inherited = |key: &str| {
            key.strip_prefix(NGINX)
                .is_some_and(|name| INHERITED.iter().any(|start| name.starts_with(start)))
        };
        let own = object(&self.route.annotations, |key| key != SERVE_UNPROTECTED);
        let layers = [
            object(&self.gateway.annotations, |_| true),
            object(self.class, |_| true),
            object(self.ingress_class, is_inherited),
        ];

        let mut reader = Reader::new(&own);
        let has_own_password = reader.has(NGINX, "auth-secret");
        let [of_gateway, ..] = &layers;
        let uses_gateways_password =
            !has_own_password && Reader::new(of_gateway).has(NGINX, "auth-secret");
        defaults::inherit_all(&mut reader, &layers);

        // `satisfy=any` of one object must not weaken the guards of another.
        let protecting: Vec<&Value> = layers
            .iter()
            .filter(|layer| !defaults::protections(layer).is_empty())
            .collect();
        let only_layer = match protecting.as_slice() {
            [layer] => layer,
            _ => &Value::Null,
        };

        let owner = if uses_gateways_password {
            self.gateway
        } else {
            self.route
        };
        let mut policy = Policy {
            logs_requests: filters::logs_requests(&mut reader),
            guards: access::guards(&mut reader, &owner.namespace, only_layer),
            ..Policy::default()
        };
        add_protections(
            &mut policy,
            &mut reader,
            self.has_tls,
            self.hosts,
            Dialect::Plain,
        );

        let mut upstream = backends::upstream(&mut reader, Dialect::Plain);
        upstream.stays_in_namespace = true;
        if let Some(cookie) = upstream
            .sticky
            .as_mut()
            .filter(|cookie| cookie.path.is_empty())
        {
            cookie.path = "/".into();
        }
        RouteSettings {
            findings: reader.finish(upstream.protocol),
            policy,
            upstream,
        }
    }
}

fn object(annotations: &Labels, is_wanted: impl Fn(&str) -> bool) -> Value {
    let wanted = annotations.iter().filter(|(key, _)| is_wanted(key));
    let wanted: Value = wanted
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    json!({"metadata": {"annotations": wanted}})
}
