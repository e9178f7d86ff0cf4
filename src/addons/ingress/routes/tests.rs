use super::*;
use coracle_ingress_rules::annotations::translate;
use coracle_ingress_rules::path::normalize;
use serde_json::{Value, json};

/// An Ingress with rules `host path type service`, and an optional default backend.
pub fn ingress(fallback: &str, rules: &[&str]) -> Value {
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

/// Adds annotations of the form `name=value`, without their prefix.
pub fn annotated(mut ingress: Value, annotations: &[&str]) -> Value {
    for annotation in annotations {
        let (name, value) = annotation.split_once('=').unwrap();
        let controller = if name.contains('.') {
            "traefik"
        } else {
            "nginx"
        };
        ingress["metadata"]["annotations"][format!("{controller}.ingress.kubernetes.io/{name}")] =
            value.into();
    }
    ingress
}

pub fn table<'a>(ingresses: impl IntoIterator<Item = &'a Value>) -> Routes {
    let sets: Vec<_> = ingresses
        .into_iter()
        .map(|ingress| translate(ingress, &Value::Null).routes)
        .collect();
    Routes::new(&sets, &BTreeMap::new())
}

/// The Service, followed by `!` if the request must pass guards.
fn find(routes: &Routes, url: &str) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap_or(url.len()));
    match routes
        .site(&crate::pipeline::host_name(host), Listener::Http)
        .find(&normalize(path))
    {
        Ok(found) => [
            &*found.entry.route.backend.service,
            found.guard.map_or("", |_| "!"),
        ]
        .concat(),
        Err(Refusal::NoRule) => "none".to_owned(),
        Err(Refusal::Closed) => "closed".to_owned(),
        Err(Refusal::Ambiguous) => "ambiguous".to_owned(),
    }
}

fn protected(ingress: Value, annotation: &str) -> Value {
    annotated(ingress, &[&format!("{annotation}=x")])
}

#[test]
fn in_the_class_nginx_a_default_backend_keeps_to_its_hosts() {
    let rules = &["a /hook Prefix hook"][..];
    for (class, rules, for_other_hosts) in [
        ("nginx", rules, "none"),
        ("nginx", &[], "rest"),
        ("coracle", rules, "rest"),
    ] {
        let mut object = ingress("rest", rules);
        object["spec"]["ingressClassName"] = class.into();

        let routes = table([&object]);
        assert_eq!(find(&routes, "a/admin"), "rest");
        assert_eq!(find(&routes, "b/admin"), for_other_hosts, "{class}");
    }
}

const GUARD: &str = "allowlist-source-range=192.0.2.1";

fn guarded_sites() -> Routes {
    let open = [
        "a / Prefix open",
        "a /admin Prefix open",
        "a /admin/logo Prefix logo",
        "d /public Prefix open",
        "e / Prefix open",
        "b /v[0-9]+/x Prefix sibling",
    ];
    let guarded = [
        "a /admin Prefix admin",
        "a /my/key Exact key",
        "a /café Prefix cafe",
        "f /c++ Prefix c",
        "a /. ImplementationSpecific dot",
        "b /api Prefix api",
        "c / Prefix all",
    ];
    table(&[
        annotated(
            ingress(
                "",
                &["a /admin Prefix canary", "a /admin/new Prefix canary"],
            ),
            &["canary=true"],
        ),
        ingress("", &open),
        annotated(
            ingress("", &["b /?(.*) Prefix pattern", "c /.*css$ Prefix style"]),
            &["use-regex=true"],
        ),
        annotated(ingress("", &guarded), &[GUARD]),
        annotated(
            ingress("", &["c /inner Prefix inner"]),
            &["auth-url=http://a.test"],
        ),
    ])
}

#[test]
fn guards_cover_every_reading_of_their_path() {
    let routes = guarded_sites();
    for (url, expected) in [
        ("a/admin", "admin!"),
        ("a/admin/new", "admin!"),
        ("a/admin/logo/a%2Fb", "logo"),
        ("a/admin;x/LOGO", "open!"),
        ("a/admin/logo/..;/x", "ambiguous"),
        ("a/admin%00", "ambiguous"),
        ("a/my;a%2Fb/key/", "open!"),
        ("a/CAF%C3%89", "open!"),
        ("f/c++", "c!"),
        ("a/.git", "dot!"),
        ("a/other", "open"),
        ("b/api/x", "pattern!"),
        ("b/other", "pattern"),
        ("b/v12/x", "sibling"),
        ("c/a.CSS", "style"),
        ("c/secret;a.css", "style!"),
        ("c/inner/a%2Fb", "inner!"),
        ("c/inner%2Fa", "ambiguous"),
        ("d/public/../secret", "none"),
        ("d/public/..%2Fsecret", "ambiguous"),
        ("e/files/..%2Fname", "open"),
    ] {
        assert_eq!(find(&routes, url), expected, "{url}");
    }
}

proptest::proptest! {
    #[test]
    fn no_spelling_avoids_a_guard(
        detour in r"(/|/\.|/%2e|/x/\.\.|/x%2F%2E\.|/;a|/\.;|/%5c){0,4}",
        name in "(a|A|%61|%41)dmin",
        rest in r"(|/|;x|%3Bx|%2Fx|\\x|/logo/\.\.|/logo%2f\.\.)",
    ) {
        static ROUTES: std::sync::LazyLock<Routes> = std::sync::LazyLock::new(guarded_sites);
        let found = find(&ROUTES, &format!("a{detour}/{name}{rest}"));
        proptest::prop_assert!(found.ends_with('!') || found == "ambiguous", "{}", found);
    }
}

#[test]
fn a_closed_prefix_is_as_wide_as_in_traefik() {
    let mut closed = protected(ingress("", &["a /admin Prefix x"]), "router.middlewares");
    closed["spec"]["ingressClassName"] = "traefik".into();
    assert_eq!(
        find(&table(&[ingress("open", &[]), closed]), "a/admin.php"),
        "closed"
    );
}

#[test]
fn entry_points_divide_a_path() {
    let routes = table(&[
        annotated(
            ingress("", &["a / Prefix x"]),
            &["router.entrypoints=web", "router.middlewares=x"],
        ),
        annotated(
            ingress("", &["a / Prefix x"]),
            &["router.entrypoints=websecure"],
        ),
    ]);
    assert_eq!(find(&routes, "a/"), "closed");
    assert!(routes.site("a", Listener::Https).find("/").is_ok());
}

#[test]
fn no_other_route_takes_a_closed_routes_requests() {
    let open = ingress(
        "rest",
        &[
            "- / Prefix any",
            "a / Prefix a",
            "a /admin/Logo Prefix logo",
            "twin / Prefix twin",
            "tls / Prefix tls",
            "own / Prefix own",
        ],
    );
    let rules = [
        "a /admin Prefix x",
        "a /key Exact x",
        "a /apis?(/|$)(.*) ImplementationSpecific x",
        "a /db ImplementationSpecific x",
        "twin / Prefix x",
    ];
    let mut stranger = protected(ingress("", &["own / Prefix x"]), "auth-tls-secret");
    stranger["metadata"]["namespace"] = "other".into();
    let routes = table(&[
        open,
        protected(ingress("", &rules), "auth-url"),
        protected(ingress("x", &["b /b Prefix x"]), "auth-url"),
        protected(ingress("", &["tls /x Prefix x"]), "auth-tls-secret"),
        stranger,
    ]);

    let closed = "a/admin A./admin/x a//admin a/%61dmin a/x/../admin a/ADMIN a/admin;x a/admin%2fx a/admin/Logo/../x \
        a/key/ a/api/v1 a/db.php twin/ b/other tls/other";
    for url in closed.split(' ') {
        assert_eq!(find(&routes, url), "closed", "{url}");
    }
    for (url, expected) in [
        ("a/", "a"),
        ("a/admin/../x", "a"),
        ("a/administrator", "a"),
        ("a/key/x", "a"),
        ("a/admin/Logo/x", "logo"),
        ("c/admin", "any"),
        ("own/", "own"),
    ] {
        assert_eq!(find(&routes, url), expected, "{url}");
    }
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
        let routes = table([&object]);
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
    let routes = table([&first, &second]);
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
