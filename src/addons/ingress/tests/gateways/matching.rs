//! Which rule takes a request.

use super::{GATEWAY, cluster, find, find_at, own_port, routes, with_pool};
use crate::routes::tests::ingress;
use coracle_ingress_rules::gateway::rule::GatewayPort;

#[test]
fn the_most_specific_match_wins_and_then_the_oldest() {
    let routes = routes(
        &cluster(&format!(
            "{GATEWAY}
            HTTPRoute n/all rules: [{{to: web}}]
            HTTPRoute n/younger rules: [{{to: web}}]
            HTTPRoute n/prefix rules: [{{to: web, matches: [{{path: {{value: /a/}}}}]}}]
            HTTPRoute n/query rules: [{{to: web, matches: [{{path: {{value: /a}}, queryParams: [{{name: q, value: a b}}]}}]}}]
            HTTPRoute n/header rules: [{{to: web, matches: [{{path: {{value: /a}}, headers: [{{name: V, type: RegularExpression, value: '1|2'}}]}}]}}]
            HTTPRoute n/method rules: [{{to: web, matches: [{{path: {{value: /a}}, method: POST}}]}}]
            HTTPRoute n/pattern rules: [{{to: web, matches: [{{path: {{type: RegularExpression, value: '/a/[0-9]+'}}}}]}}]
            HTTPRoute n/exact rules: [{{to: web, matches: [{{path: {{type: Exact, value: /a/1}}}}]}}]
            HTTPRoute n/wildcard hostnames: ['*.b'], rules: [{{to: web, matches: [{{path: {{value: /w}}}}]}}]
            HTTPRoute n/host hostnames: [x.b], rules: [{{to: web, matches: [{{path: {{value: /w}}}}]}}]
            GRPCRoute n/any-service rules: [{{to: web, matches: [{{method: {{method: Get}}}}]}}]
            GRPCRoute n/service rules: [{{to: web, matches: [{{method: {{service: p.S}}}}]}}]"
        )),
        &[],
    );
    for (request, expected) in [
        ("GET h/ab", "all"),
        ("GET h/a", "prefix"),
        ("GET h/a?q=a+b&q=c", "query"),
        ("GET h/a?q=c&q=a+b", "prefix"),
        ("GET h/a?q=a+b v=2", "header"),
        ("GET h/a v=12", "prefix"),
        ("GET h/a v=1 v=2", "prefix"),
        ("POST h/a v=2", "method"),
        ("POST h/a/12", "pattern"),
        ("GET h/a/12/x", "prefix"),
        ("GET h/A/12", "all"),
        ("GET h/a/1", "exact"),
        ("GET y.x.b/w", "wildcard"),
        ("GET x.b/w", "host"),
        ("GET x.b/a", "prefix"),
        ("GET b/w", "all"),
        ("POST h/p.S/Get", "service"),
        ("POST h/p.T/Get", "any-service"),
    ] {
        assert_eq!(find(&routes, request), expected, "{request}");
    }
}

#[test]
fn a_listener_keeps_its_hosts_and_its_connections() {
    let tls = "port: 443, protocol: HTTPS, tls: {certificateRefs: [{name: tls}]}";
    let cluster = with_pool(cluster(&format!(
        "Secret n/tls
        Gateway n/door gatewayClassName: coracle, listeners: [{{name: wide, hostname: '*.b', {tls}}}, {{name: narrow, hostname: x.b, {tls}}}]
        HTTPRoute n/wide parentRefs: [{{name: door, sectionName: wide}}], rules: [{{to: web}}]"
    )));
    let (routes, port) = (routes(&cluster, &[]), own_port("door", 443));

    assert_eq!(find_at(&routes, &port, "GET y.b/"), "wide");
    assert_eq!(find_at(&routes, &port, "GET x.b/"), "none");
    assert!(routes.is_misdirected("x.b", "y.b", &port));
    assert!(!routes.is_misdirected("z.b", "y.b", &port));
}

#[test]
fn with_a_pool_each_gateway_has_a_table_of_its_own() {
    let text = format!(
        "{GATEWAY}
        {}
        HTTPRoute n/public hostnames: [a], rules: [{{to: web}}]
        HTTPRoute n/private parentRefs: [{{name: inner}}], rules: [{{to: web}}]",
        GATEWAY.replace("n/door", "n/inner")
    );
    let site = [ingress("", &["c / Prefix web"])];
    let shared = GatewayPort::shared(false);
    let (own, sharing) = (
        routes(&with_pool(cluster(&text)), &site),
        routes(&cluster(&text), &site),
    );

    for (routes, port, expected) in [
        (&own, &own_port("door", 80), "public none none"),
        (&own, &own_port("inner", 80), "private private private"),
        (&own, &shared, "none none ingress"),
        // The younger Gateway's routes must not appear at the older one's address.
        (&sharing, &shared, "public none ingress"),
    ] {
        let found = ["GET a/", "GET b/", "GET c/"].map(|request| find_at(routes, port, request));
        assert_eq!(found.join(" "), expected, "{port:?}");
    }
}
