//! No route shadows a guarded Ingress, reaches another namespace without a grant, or serves without a protection.

use super::{ALLOW_LIST, GATEWAY, cluster, find, find_at, own_port, routes, status, with_pool};
use crate::routes::tests::{annotated, ingress};
use crate::tests::guards::assert_has;
use coracle_ingress_rules::gateway::rule::GatewayPort;
use coracle_ingress_rules::gateway::{Kind, resolve};
use coracle_ingress_rules::upstream::{BackendProtocol, BackendTls};
use proptest::prelude::*;
use serde_json::Value;

fn guarded(rule: &str) -> Value {
    annotated(
        ingress("", &[rule]),
        &["allowlist-source-range=198.51.100.1"],
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn no_route_takes_a_request_past_the_guards_of_an_ingress(
        rule in r"(a\.b|\*\.b|-) /admin Prefix web",
        hosts in r"(a\.b|'\*\.b')?",
        matching in "(Exact|PathPrefix|RegularExpression), value: '/(admin|admin/x|ADMIN|ADMIN/x|\\.\\*|)'",
        condition in "(, method: GET)?",
        namespace in "n|far",
        path in "/(admin|ADMIN|%61dmin|admin;p|x/\\.\\./admin)(/x|%2Fx)?",
    ) {
        let text = format!(
            "{GATEWAY}\nHTTPRoute {namespace}/open hostnames: [{hosts}], rules: [{{to: web, matches: [{{path: {{type: {matching}}}{condition}}}]}}]"
        );
        let (request, site) = (format!("GET a.b{path}"), [guarded(&rule)]);

        let found = find(&routes(&cluster(&text), &site), &request);
        prop_assert_ne!(&found, "open");
        if find(&routes(&cluster(GATEWAY), &site), &request) == "ingress!" {
            prop_assert_eq!(found, "ingress!");
        }
    }
}

#[test]
fn at_its_own_address_a_route_keeps_the_guards_of_its_namespaces_ingress() {
    let cluster = with_pool(cluster(&format!(
        "{GATEWAY}
        HTTPRoute n/moved hostnames: [a], rules: [{{to: web}}]
        HTTPRoute far/stranger hostnames: [b], rules: [{{to: web}}]"
    )));
    let routes = routes(
        &cluster,
        &[guarded("a /admin Prefix web"), guarded("b / Prefix web")],
    );
    for (request, expected) in [
        ("GET a/", "moved"),
        ("GET a/admin/x", "moved!"),
        ("GET a/Admin", "moved!"),
        ("GET b/", "stranger"),
    ] {
        assert_eq!(
            find_at(&routes, &own_port("door", 80), request),
            expected,
            "{request}"
        );
    }
}

#[test]
fn no_other_spelling_or_rule_avoids_the_guards_of_a_route() {
    let cluster = cluster(&format!(
        "{GATEWAY}
        HTTPRoute n/open hostnames: [a], rules: [{{to: web}}]
        HTTPRoute n/admin hostnames: [a, b], rules: [{{to: web, matches: [{{path: {{value: /admin}}}}]}}] @ {ALLOW_LIST}
        HTTPRoute n/pattern hostnames: [a], rules: [{{to: web, matches: [{{path: {{type: RegularExpression, value: '/keys.*'}}}}]}}] @ {ALLOW_LIST}
        HTTPRoute n/writes hostnames: [a], rules: [{{to: web, matches: [{{method: PUT}}]}}] @ {ALLOW_LIST}"
    ));
    let sites = [
        ingress("", &["b /admin Prefix web", "b / Prefix web"]),
        guarded("- / Prefix web"),
    ];
    let routes = routes(&cluster, &sites);
    for (request, expected) in [
        ("GET a/", "open"),
        ("PUT a/", "writes!"),
        ("GET a/admin", "admin!"),
        ("GET a/ADMIN;x", "open!"),
        ("GET a/keys1", "pattern!"),
        ("GET a/Keys1", "open!"),
        ("GET a/x/..%2Fadmin", "ambiguous"),
        ("GET b/", "ingress"),
        ("GET b/admin", "ingress!"),
        ("GET b/ADMIN", "ingress!"),
    ] {
        assert_eq!(find(&routes, request), expected, "{request}");
    }
}

#[test]
fn a_route_inherits_the_guards_of_its_gateway_and_of_the_ingress() {
    let route = "HTTPRoute far/site rules: [{to: web}]";
    let mut by_class = cluster(&format!(
        "{GATEWAY}\n{route} @ coracle.dev/serve-unprotected: 'true'"
    ));
    let key = "nginx.ingress.kubernetes.io/allowlist-source-range";
    by_class
        .ingress_defaults
        .insert(key.into(), "192.0.2.1".into());
    assert_eq!(find(&routes(&by_class, &[]), "GET a/"), "site!");

    // The Gateway's `satisfy` does not make the class's list optional.
    let password = "NGINX/auth-type: basic, NGINX/auth-secret: users, NGINX/satisfy: any";
    let mut by_both = cluster(&format!("{GATEWAY} @ {password}\n{route}"));
    by_both.ingress_defaults = by_class.ingress_defaults;
    let routes = routes(&by_both, &[]);
    let guards = &routes.entries().next().unwrap().route.policy.guards;
    assert!(guards.refuses([10, 0, 0, 1].into()));
    assert_eq!(guards.password.as_ref().unwrap().secret.namespace, "n");
    assert_has(
        &status(&by_both, Kind::HttpRoute, "far/site").to_string(),
        "Secret n/users does not exist",
    );
}

#[test]
fn a_protection_that_cannot_be_given_closes_the_route_and_keeps_its_paths() {
    let rule = "to: web, matches: [{path: {value: /admin}}]";
    let plain = format!("rules: [{{{rule}}}]");
    let extension = "filters: [{type: ExtensionRef, extensionRef: {group: traefik.io, kind: Middleware, name: auth}}]";
    for (route, other, cause) in [
        (
            format!("rules: [{{{rule}, {extension}}}]"),
            "",
            "Middleware.traefik.io auth",
        ),
        (
            format!("rules: [{{{rule}, filters: [{{type: ExternalAuth}}]}}]"),
            "",
            "filter ExternalAuth",
        ),
        (
            format!("rules: [{{{rule}, ofNextYear: 1}}]"),
            "",
            "field ofNextYear",
        ),
        (
            plain.replace(
                "to: web",
                &format!("backendRefs: [{{name: web, port: 80, {extension}}}]"),
            ),
            "",
            "Middleware",
        ),
        (
            format!("{plain} @ NGINX/auth-tls-secret: a"),
            "",
            "auth-tls-secret",
        ),
        (
            format!("{plain} @ NGINX/allowlist-source-range: nonsense"),
            "",
            "is invalid",
        ),
        (
            format!("{plain} @ NGINX/server-snippet: x, coracle.dev/serve-unprotected: 'true'"),
            "",
            "server-snippet",
        ),
        (
            format!(
                "{} @ {ALLOW_LIST}",
                plain.replace(
                    "value: /admin",
                    "type: RegularExpression, value: '/admin(?=x)'"
                )
            ),
            "",
            "look-",
        ),
        (
            plain.replace("to: web", "to: other"),
            "Service n/other ports: [{port: 80}] @ haproxy.org/allow-list: 192.0.2.1",
            "haproxy.org/allow-list",
        ),
        (
            plain.clone(),
            "SecurityPolicy n/p targetRefs: [{kind: HTTPRoute, name: admin}], oidc: {}",
            "n/p asks for oidc",
        ),
        (
            plain.clone(),
            "SecurityPolicy n/p targetSelectors: [{kind: HTTPRoute, matchLabels: {name: admin}}], jwt: {}",
            "jwt",
        ),
    ] {
        let cluster = cluster(&format!(
            "{GATEWAY}\nHTTPRoute n/open rules: [{{to: web}}]\nHTTPRoute n/admin {route}\n{other}"
        ));
        let routes = routes(&cluster, &[]);
        let found = ["GET a/", "GET a/admin", "GET a/ADMIN"].map(|request| find(&routes, request));
        assert_eq!(found, ["open", "closed", "closed"], "{route} {other}");

        let accepted = &status(&cluster, Kind::HttpRoute, "n/admin")["parents"][0]["conditions"][0];
        assert_has(
            &accepted.to_string(),
            &format!("False|UnsupportedValue|{cause}"),
        );
    }
}

#[test]
fn policies_close_only_what_they_may_protect() {
    let target = "targetRef: {kind: Gateway, name: door";
    for (other, expected) in [
        (
            format!("SecurityPolicy n/p {target}}}, basicAuth: {{}}"),
            "closed",
        ),
        (
            format!(
                "ClientTrafficPolicy n/p {target}}}, tls: {{clientValidation: {{optional: false}}}}"
            ),
            "closed",
        ),
        (
            format!("ClientTrafficPolicy n/p {target}}}, tls: {{minVersion: '1.2'}}, http3: {{}}"),
            "site",
        ),
        (
            format!("SecurityPolicy n/p {target}, sectionName: https}}, basicAuth: {{}}"),
            "site",
        ),
        (
            format!("SecurityPolicy far/p {target}, namespace: 'n'}}, basicAuth: {{}}"),
            "site",
        ),
        (
            "BackendTLSPolicy n/p targetRefs: unreadable".to_owned(),
            "closed",
        ),
    ] {
        let cluster = cluster(&format!(
            "{GATEWAY}\nHTTPRoute n/site rules: [{{to: web}}]\n{other}"
        ));
        assert_eq!(find(&routes(&cluster, &[]), "GET a/"), expected, "{other}");
    }
}

#[test]
fn a_gateway_that_asks_for_what_it_cannot_get_serves_nothing() {
    let ranges = "infrastructure: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}}";
    for (fields, expected) in [
        ("addresses: [{type: IPAddress}]", "site"),
        ("tls: {frontend: {default: {}}}", "none"),
        ("addresses: [{value: 192.0.2.1}]", "none"),
        (
            "infrastructure: {annotations: {lbipam.cilium.io/ips: 192.0.2.1}}",
            "none",
        ),
        (
            "infrastructure: {parametersRef: {kind: EnvoyProxy, name: p}}",
            "none",
        ),
        (ranges, "none"),
    ] {
        let cluster = cluster(&format!(
            "Secret n/tls
            Gateway n/door gatewayClassName: coracle, {fields}, listeners: [{{name: l, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: tls}}]}}}}]
            HTTPRoute n/site rules: [{{to: web}}]"
        ));
        let found = find_at(&routes(&cluster, &[]), &GatewayPort::shared(true), "GET a/");
        assert_eq!(found, expected, "{fields}");
    }
}

#[test]
fn another_namespace_needs_a_grant_for_the_same_kinds_and_names() {
    let objects = "Secret far/web
        Gateway n/door gatewayClassName: coracle, listeners: [{name: http, port: 80, protocol: HTTP}, \
            {name: https, port: 443, protocol: HTTPS, tls: {certificateRefs: [{namespace: far, name: web}]}}]
        HTTPRoute n/site rules: [{backendRefs: [{namespace: far, name: web, port: 80}]}]";
    for (namespace, from, to, reaches_service, reads_secret) in [
        ("far", "HTTPRoute, namespace: 'n'", "Service", true, false),
        (
            "far",
            "HTTPRoute, namespace: 'n'",
            "Service, name: other",
            false,
            false,
        ),
        ("far", "HTTPRoute, namespace: 'n'", "Secret", false, false),
        ("far", "GRPCRoute, namespace: 'n'", "Service", false, false),
        (
            "far",
            "HTTPRoute, namespace: third",
            "Service",
            false,
            false,
        ),
        ("n", "HTTPRoute, namespace: 'n'", "Service", false, false),
        (
            "far",
            "Gateway, namespace: 'n'",
            "Secret, name: web",
            false,
            true,
        ),
        ("far", "Gateway, namespace: 'n'", "Service", false, false),
    ] {
        let grant = format!(
            "ReferenceGrant {namespace}/g from: [{{group: gateway.networking.k8s.io, kind: {from}}}], to: [{{group: '', kind: {to}}}]"
        );
        let cluster = cluster(&format!("{objects}\n{grant}"));
        let resolution = resolve(&cluster);
        let has_certificate = resolution
            .listeners
            .iter()
            .any(|own| !own.certificates.is_empty());

        let found = find(&routes(&cluster, &[]), "GET a/");
        assert_eq!(
            found,
            if reaches_service {
                "site"
            } else {
                "no backend"
            },
            "{grant}"
        );
        assert_eq!(has_certificate, reads_secret, "{grant}");
        assert_eq!(
            resolution.sources.secrets.len(),
            usize::from(reads_secret),
            "{grant}"
        );
    }
}

#[test]
fn a_backend_with_a_tls_policy_gets_no_plain_text() {
    for (section, authority, is_served) in [
        ("", "kind: Secret, name: ca", true),
        (", sectionName: http", "kind: Secret, name: ca", true),
        (", sectionName: htpt", "kind: Secret, name: ca", false),
        ("", "kind: ConfigMap, name: ca", false),
        ("", "kind: Bundle, name: ca", false),
    ] {
        let cluster = cluster(&format!(
            "{GATEWAY}
            Secret n/ca
            HTTPRoute n/site rules: [{{to: web}}]
            BackendTLSPolicy n/p targetRefs: [{{kind: Service, name: web{section}}}], validation: {{hostname: a, caCertificateRefs: [{{{authority}}}]}}"
        ));
        let routes = routes(&cluster, &[]);
        let route = &routes.entries().next().unwrap().route;
        let verifies = route.upstream.protocol == Some(BackendProtocol::Https)
            && matches!(route.upstream.tls.as_deref(), Some(BackendTls::Policy(_)));
        assert_eq!(
            [route.forwards(), verifies],
            [is_served; 2],
            "{section} {authority}"
        );

        let accepted =
            &status(&cluster, Kind::BackendTlsPolicy, "n/p")["ancestors"][0]["conditions"][0];
        assert_eq!(accepted["status"] == "True", is_served, "{accepted}");
    }
}

#[test]
fn a_route_restricts_only_the_ingresses_of_its_own_application() {
    let admin = "to: web, matches: [{path: {value: /admin}}]";
    let mirror = "filters: [{type: RequestMirror}]";
    let (open, locked) = (ingress("", &["a / Prefix web"]), guarded("a / Prefix web"));
    for (site, route, expected) in [
        (
            &open,
            format!("n/r rules: [{{to: web, {mirror}}}]"),
            "closed",
        ),
        (
            &open,
            format!("far/r rules: [{{to: web, {mirror}}}]"),
            "ingress",
        ),
        (
            &open,
            format!("far/r rules: [{{to: web}}] @ {ALLOW_LIST}"),
            "ingress",
        ),
        (
            &locked,
            format!("n/r rules: [{{to: web, {mirror}}}]"),
            "ingress!",
        ),
        (
            &locked,
            format!("n/r rules: [{{{admin}, {mirror}}}]"),
            "closed",
        ),
        (
            &locked,
            format!("n/r rules: [{{{admin}}}] @ {ALLOW_LIST}"),
            "ingress!!",
        ),
    ] {
        let route = route.replace("/r ", "/r hostnames: [a], ");
        let cluster = cluster(&format!("{GATEWAY}\nHTTPRoute {route}"));
        let routes = routes(&cluster, std::slice::from_ref(site));
        assert_eq!(find(&routes, "GET a/admin"), expected, "{route}");
    }
}

#[test]
fn a_guarded_route_keeps_its_paths_while_its_listener_has_no_certificate() {
    let cluster = cluster(&format!(
        "Gateway n/door gatewayClassName: coracle, listeners: [{{name: l, port: 443, protocol: HTTPS, tls: {{certificateRefs: [{{name: 'a,b'}}]}}}}]
        HTTPRoute n/admin hostnames: [a], rules: [{{to: web, matches: [{{path: {{value: /admin}}}}]}}] @ {ALLOW_LIST}"
    ));
    let routes = routes(&cluster, &[ingress("", &["a / Prefix web"])]);
    let found = ["GET a/", "GET a/admin"]
        .map(|request| find_at(&routes, &GatewayPort::shared(true), request));
    assert_eq!(found, ["ingress", "closed"]);

    // A watch for such a name would never list, and would hold up all Gateways.
    assert_eq!(resolve(&cluster).sources.secrets.len(), 0);
}

#[test]
fn a_guarded_route_keeps_its_paths_while_its_gateway_is_refused() {
    let listeners = "listeners: [{name: l, port: 80, protocol: HTTP}]";
    let admin = "hostnames: [a], rules: [{to: web, matches: [{path: {value: /admin}}]}]";
    let ranges = "infrastructure: {annotations: {service.beta.kubernetes.io/load-balancer-source-ranges: 10.0.0.0/8}}";
    for (older, fields) in [
        ("", "addresses: [{value: 192.0.2.1}]"),
        ("", "infrastructure: {parametersRef: {kind: K, name: p}}"),
        ("", "ofNextYear: 1"),
        ("", ranges),
        (&*GATEWAY.replace("n/door", "n/rival"), "addresses: []"),
    ] {
        for (annotation, expected) in [(ALLOW_LIST, "closed"), ("a: b", "ingress")] {
            let cluster = cluster(&format!(
                "{older}
                Gateway n/door gatewayClassName: coracle, {fields}, {listeners}
                HTTPRoute n/admin {admin} @ {annotation}"
            ));
            let routes = routes(&cluster, &[ingress("", &["a / Prefix web"])]);
            let found =
                ["GET a/", "GET a/admin", "GET a/ADMIN"].map(|request| find(&routes, request));
            assert_eq!(found, ["ingress", expected, expected], "{fields}");
        }
    }
}

#[test]
fn a_refused_gateway_takes_no_request_from_a_served_one() {
    let cluster = cluster(&format!(
        "Gateway n/slip gatewayClassName: coracle, ofNextYear: 1, listeners: [{{name: l, port: 80, protocol: HTTP, hostname: a}}]
        {GATEWAY}
        HTTPRoute n/both parentRefs: [{{name: slip}}, {{name: door}}], rules: [{{to: web, matches: [{{path: {{value: /admin}}}}]}}] @ {ALLOW_LIST}
        HTTPRoute n/lost parentRefs: [{{name: slip}}], rules: [{{to: web}}] @ {ALLOW_LIST}
        HTTPRoute n/open rules: [{{to: web, matches: [{{path: {{value: /shop}}}}]}}]"
    ));
    let routes = routes(&cluster, &[]);
    let found = ["GET a/admin", "GET a/shop", "GET a/", "GET b/"];
    assert_eq!(
        found.map(|request| find(&routes, request)),
        ["both!", "open", "closed", "none"]
    );
}
