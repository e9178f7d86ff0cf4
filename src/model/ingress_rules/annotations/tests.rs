use super::*;
use crate::route::Strictness::{Closed, Guarded, HttpsOnly, Open};
use crate::upstream::BackendProtocol;
use serde_json::json;
use std::time::Duration;

fn translate(ingress: &Value) -> Translation {
    super::translate(ingress, &Value::Null)
}

/// `annotations` are `name=value` pairs, separated by ` & `.
fn object(annotations: &str) -> Value {
    let path = json!({"path": "/a", "pathType": "Prefix", "backend": {"service": {"name": "web"}}});
    let mut object = json!({"metadata": {"namespace": "n"}, "spec": {"tls": [{}], "rules": [{"host": "a.test", "http": {"paths": [path]}}]}});
    for (name, value) in annotations
        .split(" & ")
        .filter_map(|pair| pair.split_once('='))
    {
        let prefix = match name {
            _ if name.contains('/') => "",
            _ if name.contains('.') => reader::TRAEFIK,
            _ => NGINX,
        };
        object["metadata"]["annotations"][format!("{prefix}{name}")] = value.into();
    }
    object
}

#[test]
#[rustfmt::skip]
fn protections_are_obeyed_and_the_rest_is_reported() {
    for (annotations, strictness, warnings) in [
        ("", Open, 0),
        ("proxy-body-size=0 & proxy-ssl-verify=off", Open, 0),
        ("proxy-ssl-secret=n/authority & proxy-ssl-verify=on & proxy-ssl-name=a.test", Open, 0),
        ("proxy-ssl-secret=authority", Open, 1),
        ("backend-protocol=HTTPS & ingress.kubernetes.io/protocol=https", Open, 0),
        ("haproxy.org/server-ssl=false & router.pathmatcher=PathPrefix & nginx.org/hsts=false", Open, 0),
        ("proxy-ssl-verify=on & coracle.dev/serve-unprotected=true", Open, 0),
        ("proxy-request-buffering=no & enable-access-log=yes", Open, 2),
        ("satisfy=any & allowlist-source-range=0.0.0.0/0 & auth-url=http://a.test", Guarded, 1),
        ("limit-rate=5 & session-cookie-name=a", Open, 2),
        ("kubernetes.io/ingress.class=traefik", HttpsOnly, 0),
        ("kubernetes.io/ingress.class=traefik & router.entrypoints=web", Open, 0),
        ("kubernetes.io/ingress.class=nginx", HttpsOnly, 0),
        ("kubernetes.io/ingress.class=nginx & ssl-redirect=false", Open, 0),
        ("ssl-redirect=false & force-ssl-redirect=True", HttpsOnly, 0),
        ("router.entryPoints=websecure", HttpsOnly, 0),
        ("router.entrypoints=web, websecure", Open, 0),
        ("router.tls.certresolver=acme", HttpsOnly, 1),
        ("auth-type=basic & auth-secret=n/users", Guarded, 0),
        ("denylist-source-range=192.0.2.1, 2001:db8::/32", Guarded, 0),
        ("auth-url=https://$host/auth & auth-snippet=proxy_set_header X-Forwarded-Host $http_host;\n", Guarded, 0),
        ("auth-url=http://a.test & proxy-body-size=x & coracle.dev/serve-unprotected=true", Open, 2),
    ] {
        let Translation { policy, findings, .. } = translate(&object(annotations));
        assert_eq!((policy.strictness(), findings.warnings.len()), (strictness, warnings), "{annotations}: {findings:?}");
    }
}

#[test]
fn a_refusal_names_the_annotation() {
    for annotations in [
        "auth-type=basic",
        "auth-secret=users",
        "auth-type=digest & auth-secret=users",
        "auth-secret=other/users & auth-type=basic",
        "auth-signin=https://a.test",
        "auth-url=a.test/auth",
        "auth-url=http://$args/",
        "auth-url=http://a.test:$args/",
        "auth-url=http://a.test/$cookie_a",
        "auth-snippet=return 403; & auth-url=http://a.test",
        "whitelist-source-range=,",
        "whitelist-source-range=192.0.2.0/33",
        "denylist-source-range=::ffff:192.0.2.0/120",
        "force-ssl-redirect=yes",
        "limit-rps=many",
        "haproxy.org/rate-limit-requests=5",
        "haproxy.org/server-ssl=true & backend-protocol=HTTP",
        "nginx.org/ssl-services=web",
        "nginx.org/rewrites=serviceName=web rewrite=/public",
        "nginx.org/hsts=true",
        "custom-headers=n/security-headers",
        "router.pathmatcher=Path",
        "router.entrypoints=internal",
        "proxy-ssl-verify=maybe",
        "proxy-ssl-secret=other/authority",
        "proxy-ssl-name=$host & proxy-ssl-verify=on",
        "proxy-body-size=99999999999999g",
        "backend-protocol=FCGI",
        "session-cookie-name=a;b & affinity=cookie",
        "permanent-redirect=https://a.test/\r\nx: y",
    ] {
        let translation = translate(&object(annotations));
        assert_eq!(translation.policy.strictness(), Closed, "{annotations}");

        let refusal = translation.findings.refusal().unwrap();
        assert!(
            refusal.contains(annotations.split('=').next().unwrap()),
            "{refusal}"
        );
    }
}

#[test]
fn only_missing_access_control_suggests_serving_unprotected() {
    for (annotations, words) in [
        ("custom-headers=n/headers", "remove that annotation"),
        ("nginx.org/hsts=true", "remove that annotation"),
        (
            "haproxy.org/rate-limit-requests=5",
            "remove that annotation",
        ),
        ("limit-rps=many", "correct that setting"),
        ("custom-headers=a & auth-tls-secret=a", SERVE_UNPROTECTED),
    ] {
        let advice = translate(&object(annotations)).findings.advice();
        assert!(advice.contains(words), "{advice}");
        assert_eq!(
            advice.contains(SERVE_UNPROTECTED),
            words == SERVE_UNPROTECTED
        );
    }
}

#[test]
fn replacements_are_named_where_they_exist() {
    for (annotation, exists) in [
        ("router.middlewares=a", true),
        ("ingress.kubernetes.io/auth-type=basic", true),
        ("configuration-snippet=a", true),
        ("auth-tls-secret=a", false),
    ] {
        assert_eq!(
            translate(&object(annotation))
                .findings
                .replacement()
                .is_some(),
            exists,
            "{annotation}"
        );
    }
}

#[test]
#[rustfmt::skip]
fn a_class_provides_defaults() {
    let list = "allowlist-source-range=192.0.2.1";
    let sign_in = "auth-url=http://a.test & auth-signin=/start";
    let unprotected = "coracle.dev/serve-unprotected=true & server-snippet=x";
    for (class, own, expected) in [
        (list, "", Guarded),
        (list, "allowlist-source-range=", Guarded),
        (list, "whitelist-source-range=192.0.2.2", Guarded),
        (list, unprotected, Guarded),
        (list, "canary=false", Guarded),
        ("allowlist-source-range=x", unprotected, Closed),
        ("router.middlewares=a", "", Closed),
        (sign_in, "enable-global-auth=true", Guarded),
        (sign_in, "enable-global-auth=false", Open),
        ("ssl-redirect=true", "", HttpsOnly),
        ("ssl-redirect=true", "ssl-redirect=false", Open),
    ] {
        assert_eq!(super::translate(&object(own), &object(class)).policy.strictness(), expected, "{class}, {own}");
    }
}

#[test]
fn clients_cannot_choose_their_sign_in_service() {
    for host in ["", "*.test"] {
        let mut ingress = object("auth-url=https://$host/auth");
        ingress["spec"]["rules"][0]["host"] = host.into();
        assert!(translate(&ingress).policy.is_closed);
    }
}

#[test]
fn unusable_patterns_close_the_ingress() {
    for (path, count, is_closed) in [
        ("/a", 256, false),
        ("/a", 257, true),
        ("/(?!a)", 1, true),
        ("/(a{999}){999}", 1, true),
    ] {
        let mut ingress = object("use-regex=true");
        ingress["spec"]["rules"][0]["http"]["paths"] = vec![json!({"path": path}); count].into();
        assert_eq!(translate(&ingress).policy.is_closed, is_closed, "{path}");
    }
}

#[test]
fn backends_get_their_options() {
    let ingress = object(
        "backend-protocol=GRPCS & proxy-read-timeout=90 & proxy-body-size=8M & affinity=cookie",
    );
    let options = translate(&ingress).routes.routes[0].upstream.clone();
    assert_eq!(options.protocol, Some(BackendProtocol::Grpcs));
    assert_eq!(options.read_timeout, Some(Duration::from_secs(90)));
    assert_eq!(options.body_bytes_max, Some(8 << 20));
    assert_eq!(&*options.sticky.unwrap().path, "/a");

    let foreign = translate(&object("ingress.kubernetes.io/protocol=https"));
    let protocol = foreign.routes.routes[0].upstream.protocol;
    assert_eq!(
        (protocol, foreign.findings.refusal()),
        (Some(BackendProtocol::Https), None)
    );

    let service = ServiceOptions::of(&object(
        "service.serversscheme=h2c & service.sticky.cookie.name=pod & auth-type=basic",
    ));
    assert_eq!(service.protocol, Some(BackendProtocol::Grpc));
    assert_eq!(&*service.sticky.unwrap().name, "pod");
    assert_eq!((service.warnings.len(), service.refusal), (1, None));
}

#[test]
fn a_protection_on_a_service_closes_its_routes() {
    for annotations in [
        "service.serversscheme=htps",
        "service.middlewares=n-password@kubernetescrd",
        "haproxy.org/allow-list=192.0.2.1",
    ] {
        let refusal = ServiceOptions::of(&object(annotations)).refusal;
        assert!(refusal.is_some(), "{annotations}");
    }
}

proptest::proptest! {
    #[test]
    fn no_value_of_a_guard_leaves_the_route_open(
        name in "auth-(url|type|secret|signin|snippet)|(white|allow|deny)list-source-range",
        value in "(http://|basic|192\\.0\\.2\\.1|[/:,$@{}a8é]){1,6}",
    ) {
        let ingress = object(&format!("{name}={value}"));
        proptest::prop_assert!(translate(&ingress).policy.restricts_access());
    }
}
