//! Each case patches a working site with a Gateway and an HTTPRoute, and lists the problems that follow.

use super::objects::KnownGateways;
use crate::cluster::consequences::fold;
use crate::cluster::routing::certificates::Secret;
use crate::cluster::routing::facts::Facts;
use crate::cluster::routing::policies::Policy;
use crate::cluster::routing::tests::{NOW, calls, merged, secret};
use crate::problem::{ObjectName, Problem};
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::{CONTROLLER, Kind, service_name};
use coracle_ingress_rules::passwords::Passwords;
use coracle_object::time::unix_seconds;
use serde_json::{Value, json};

const LONG_AGO: &str = "2029-01-01T00:00:00Z";
const A_MINUTE_AGO: &str = "2029-12-31T23:59:00Z";
const OTHER: &str = "other.test/gateway";

/// All are true, except those given as `TYPE=STATUS:REASON`.
fn conditions(changes: &str) -> Value {
    let usual = ["Accepted", "Programmed", "ResolvedRefs"].into_iter();
    let usual = usual.filter(|kind| !changes.contains(&format!("{kind}=")));
    let changed = changes.split_whitespace().map(|change| {
        let (kind, rest) = change.split_once('=').unwrap();
        let (status, reason) = rest.split_once(':').unwrap();
        (kind, status, reason)
    });

    let all = usual.map(|kind| (kind, "True", kind)).chain(changed);
    all.map(|(kind, status, reason)| {
        json!({"type": kind, "status": status, "reason": reason, "message": "Its words.",
            "observedGeneration": 1, "lastTransitionTime": LONG_AGO})
    })
    .collect()
}

/// The default status of the definitions.
fn pending() -> Value {
    json!({"status": {"conditions": [{"type": "Accepted", "status": "Unknown", "reason": "Pending"}], "listeners": null}})
}

fn status(changes: &str) -> Value {
    json!({"status": {"conditions": conditions(changes)}})
}

fn listener(changes: &str) -> Value {
    json!({"status": {"listeners": [{"name": "https", "conditions": conditions(changes)}]}})
}

fn entry(controller: &str, changes: &str) -> Value {
    let parent = json!({"kind": "Gateway", "namespace": "a", "name": "front"});
    json!({"parentRef": parent, "controllerName": controller, "conditions": conditions(changes)})
}

fn parent(changes: &str) -> Value {
    json!({"status": {"parents": [entry(CONTROLLER, changes)]}})
}

fn backend(reference: Value) -> Value {
    let reference = merged(json!({"name": "web", "port": 80}), reference);
    json!({"spec": {"rules": [{"backendRefs": [reference]}]}})
}

fn edited(time: &str) -> Value {
    json!({"metadata": {"generation": 2, "managedFields": [{"time": time}]}})
}

/// Gives the site to another controller.
fn foreign(patch: Value) -> Value {
    let route = json!({"status": {"parents": [entry(OTHER, "")]}});
    let site = json!({"class": {"spec": {"controllerName": OTHER}}, "route": route});
    merged(site, patch)
}

fn site() -> Value {
    let metadata = |name: &str| json!({"namespace": "a", "name": name, "generation": 1, "creationTimestamp": LONG_AGO});
    let https = json!({"name": "https", "port": 443, "protocol": "HTTPS", "tls": {"certificateRefs": [{"name": "tls"}]}});
    let gateway = json!({"metadata": metadata("front"), "spec": {"gatewayClassName": "web", "listeners": [https]}});
    let route = json!({"metadata": metadata("shop"), "spec": {"parentRefs": [{"name": "front"}], "hostnames": ["a.test"]}});

    let gateway_api = json!({
        "class": merged(json!({"metadata": {"name": "web"}, "spec": {"controllerName": CONTROLLER}}), status("")),
        "gateway": merged(merged(gateway, status("")), listener("")),
        "route": merged(merged(route, backend(json!({}))), parent("")),
    });
    merged(crate::cluster::routing::tests::site(), gateway_api)
}

/// As `status` lists them, or as `why` finds them.
fn problems(patch: Value) -> Vec<Problem> {
    let site = merged(site(), patch);
    let nodes = [site["node"].clone()];
    let is_why = site["why"] == true;
    let mut facts = Facts {
        nodes: &nodes,
        observations: serde_json::from_value(json!({"n1": site["seen"]})).unwrap(),
        has_slices: true,
        issuance: serde_json::from_value(site["issuance"].clone()).unwrap(),
        policies: Vec::from_iter(Policy::new(&site["policy"])),
        now: unix_seconds(NOW).unwrap(),
        is_one_namespace: is_why,
        is_thorough: is_why,
        ..Facts::default()
    };

    let objects = |keys: &'static [&str]| keys.iter().filter_map(|key| site.get(key));
    objects(&["service", "balancer"]).for_each(|service| facts.routing.add_service(service));
    objects(&["pod"]).for_each(|pod| facts.routing.add_pod(pod));
    facts.routing.add_workload("Deployment", &site["workload"]);
    objects(&["slice", "nodes"]).for_each(|slice| facts.add_slice(slice));

    facts.gateway_api.namespace = is_why.then(|| "a".to_owned());
    facts.gateway_api.known_gateways = if is_why {
        KnownGateways::OfNamespace
    } else {
        KnownGateways::All
    };
    facts.gateway_api.classes.get_or_insert_default();
    for (key, kind) in [
        ("class", Kind::GatewayClass),
        ("gateway", Kind::Gateway),
        ("route", Kind::HttpRoute),
        ("grpc", Kind::GrpcRoute),
        ("tlsPolicy", Kind::BackendTlsPolicy),
    ] {
        if let Some(object) = site.get(key) {
            facts.gateway_api.add(kind, object);
        }
    }
    facts.add_backends_of_routes();

    for (name, _) in facts.gateway_api.secrets() {
        let is_there = *name == ObjectName::new("Secret", "a", "tls");
        let object = &site[if is_there { "secret" } else { &name.name }];
        facts.secrets.insert(name.clone(), Secret::new(object));
    }
    let policies = (facts.gateway_api.routes.iter()).flat_map(|route| route.policies());
    for password in policies.filter_map(|policy| policy.guards.password.as_ref()) {
        let error = Passwords::of(&Value::Null, password.secret.layout).error;
        (facts.password_errors).extend(error.map(|error| (password.secret.clone(), error)));
    }

    let found = crate::cluster::routing::judge(&facts);
    if is_why { found } else { fold(found) }
}

/// `want` has the code, the severity and the objects of each problem.
#[track_caller]
fn check(patch: Value, want: &str) {
    let found = problems(patch).into_iter().map(|problem| {
        assert!(!problem.fix.is_empty(), "{problem:?}");
        let objects = problem.object.iter().chain(&problem.affected);
        let kinds: Vec<&str> = objects.map(|object| object.kind.as_str()).collect();
        if problem.is_early {
            format!("{} Early {}", problem.code, kinds.join("+"))
        } else {
            format!(
                "{} {:?} {}",
                problem.code,
                problem.severity,
                kinds.join("+")
            )
        }
    });
    assert_eq!(found.collect::<Vec<_>>().join(", "), want);
}

#[track_caller]
fn says(patch: Value, words: &str) {
    let found: String = problems(patch).iter().map(Problem::details).collect();
    assert!(found.contains(words), "{found}");
}

#[test]
#[rustfmt::skip]
fn a_gateway_needs_a_controller() {
    let no_server = json!({"node": {"metadata": {"annotations": null}}});
    let nobody = foreign(json!({"class": pending(), "gateway": pending(), "route": {"status": {"parents": []}}}));

    check(json!({}), "");
    check(foreign(no_server.clone()), "");
    check(foreign(json!({"class": pending()})), "");
    for (patch, words) in [
        (json!({"class": null}), "class \"web\" does not exist"),
        (no_server, "start a server with --ingress"),
        (nobody.clone(), "other.test/gateway has not accepted the class web"),
        (json!({"class": status("Accepted=False:InvalidParameters")}), "parametersRef"),
        (json!({"gateway": pending()}), "has written no status"),
        (json!({"gateway": edited(A_MINUTE_AGO)}), "has not seen its last change"),
    ] {
        check(patch.clone(), "GatewayNotServed Act Gateway+HTTPRoute");
        says(patch, words);
    }

    check(json!({"gateway": edited(NOW)}), "GatewayNotServed Early Gateway");
    check(foreign(json!({"gateway": edited(A_MINUTE_AGO)})), "GatewayNotServed Early Gateway");
    check(merged(nobody, json!({"gateway": edited(A_MINUTE_AGO)})), "RouteNotAttached Early HTTPRoute, GatewayNotServed Early Gateway");
    check(json!({"class": pending(), "gateway": null, "route": null}), "GatewayNotServed Watch GatewayClass");
    check(json!({"class": null, "gateway": {"metadata": {"annotations": {"coracle.dev/ignore-health": "true"}}}}), "");
}

#[test]
#[rustfmt::skip]
fn a_gateway_and_its_listeners_must_be_programmed() {
    let no_address = merged(status("Programmed=False:AddressNotAssigned"), listener("Programmed=False:Pending"));
    let bad_port = listener("Accepted=False:PortUnavailable Programmed=False:Invalid");
    let mut with_http = merged(site()["gateway"].take(), bad_port.clone());
    with_http["spec"]["listeners"].as_array_mut().unwrap().push(json!({"name": "http", "port": 80}));

    check(json!({"gateway": no_address}), "GatewayNotProgrammed Act Gateway+HTTPRoute");
    check(json!({"gateway": status("Accepted=False:OfItsOwn")}), "GatewayNotProgrammed Act Gateway+HTTPRoute");
    check(json!({"gateway": merged(status("Accepted=False:ListenersNotValid"), bad_port)}), "GatewayListenerNotServed Act Gateway+HTTPRoute");
    check(json!({"gateway": with_http}), "GatewayListenerNotServed Act Gateway");
    check(json!({"gateway": listener("Conflicted=True:HostnameConflict")}), "GatewayListenerNotServed Act Gateway+HTTPRoute");
    check(json!({"gateway": listener("Conflicted=False:NoConflicts")}), "");
    check(json!({"gateway": listener("ResolvedRefs=False:InvalidRouteKinds")}), "GatewayListenerNotServed Watch Gateway");
    check(json!({"gateway": status("ResolvedRefs=False:InvalidClientCertificateRef")}), "GatewayNotProgrammed Act Gateway");

    let taken = json!({"seen": [{"type": "IngressPort", "port": 443, "error": "in use"}]});
    check(taken.clone(), "IngressPortTaken Act Gateway");
    check(foreign(taken), "");
}

#[test]
#[rustfmt::skip]
fn the_service_of_a_gateway_raises_no_second_alarm() {
    let name = service_name(&Name::new("a", "front"));
    let labels = json!({"app.kubernetes.io/managed-by": "coracle", "kubernetes.io/service-name": name});
    let metadata = json!({"namespace": "kube-system", "name": name, "labels": labels, "creationTimestamp": LONG_AGO});
    let waiting = json!({
        "balancer": {"metadata": metadata, "spec": {"type": "LoadBalancer", "ports": [{"port": 443}]}},
        "nodes": {"metadata": metadata, "ports": [{"port": 4443}], "endpoints": [{"addresses": ["192.0.2.1"]}]},
    });
    let address = json!({"balancer": {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}}});
    let served = merged(waiting.clone(), address);
    let without_server = json!({"balancer": served["balancer"], "node": {"metadata": {"annotations": null}}});

    check(merged(served, json!({"seen": [{"type": "IngressPort", "port": 443, "error": "in use"}]})), "");
    check(without_server, "GatewayNotServed Act Gateway+HTTPRoute");
    check(merged(waiting, json!({"gateway": status("Programmed=False:AddressNotAssigned")})), "LoadBalancerPending Act Service+Gateway+HTTPRoute");
}

#[test]
#[rustfmt::skip]
fn a_route_must_attach_to_each_parent() {
    let parents = |parents| json!({"spec": {"parentRefs": parents}});
    let typo = parents(json!([{"name": "fornt"}]));
    let elsewhere = parents(json!([{"name": "front", "namespace": "edge"}]));

    for (route, words) in [
        (parents(json!([])), "names no Gateway"),
        (typo.clone(), "not attached to Gateway a/fornt"),
        (elsewhere.clone(), "Gateway does not exist"),
        (parents(json!([{"name": "front"}, {"name": "back"}])), "Gateway a/back"),
        (parents(json!([{"name": "front", "sectionName": "https"}])), "has written no status"),
        (edited(A_MINUTE_AGO), "has not seen its last change"),
        (parent("Accepted=False:NotAllowedByListeners"), "`allowedRoutes`"),
        (parent("Accepted=False:NoMatchingListenerHostname"), "Its words."),
    ] {
        check(json!({"route": route}), "RouteNotAttached Act HTTPRoute");
        says(json!({"route": route}), words);
    }
    check(json!({"route": merged(typo, edited(NOW))}), "RouteNotAttached Early HTTPRoute");
    check(json!({"route": edited(NOW)}), "RouteNotAttached Early HTTPRoute");
    check(json!({"route": parents(json!([{"group": "", "kind": "Service", "name": "web"}]))}), "RouteNotAttached Watch HTTPRoute");
    check(json!({"route": {"spec": {"parentRefs": null, "useDefaultGateways": "All"}}}), "");
    check(json!({"gateway": null, "grpc": site()["route"]}), "RouteNotAttached Act HTTPRoute+GRPCRoute");
    says(json!({"route": elsewhere, "why": true}), "check that this Gateway exists");
    says(json!({"class": null, "why": true}), "HTTPRoute shop is not served by Gateway a/front");
}

#[test]
#[rustfmt::skip]
fn only_the_present_controller_speaks_for_a_route() {
    let refused = "Accepted=False:NoMatchingParent";
    let entries = |ours, theirs| json!({"route": {"status": {"parents": [entry(CONTROLLER, ours), entry(OTHER, theirs)]}}});

    check(entries("", refused), "");
    check(entries(refused, ""), "RouteNotAttached Act HTTPRoute");
    check(foreign(entries(refused, "")), "");
    check(json!({"route": {"status": {"parents": [entry(OTHER, "")]}}}), "RouteNotAttached Act HTTPRoute");
}

#[test]
#[rustfmt::skip]
fn a_route_needs_its_rules_and_backends() {
    let closed = "Accepted=False:UnsupportedValue";
    let not_found = parent("ResolvedRefs=False:BackendNotFound");
    let typo = backend(json!({"name": "wbe"}));
    let elsewhere = backend(json!({"namespace": "b"}));
    let granted = json!({"route": elsewhere, "service": {"metadata": {"namespace": "b"}, "spec": {"type": "ExternalName"}}});
    let isolated = json!({"metadata": {"namespace": "a"}, "spec": {"policyTypes": ["Ingress"]}});

    check(json!({"route": parent(closed)}), "IngressClosed Act HTTPRoute");
    check(foreign(json!({"route": {"status": {"parents": [entry(OTHER, closed)]}}})), "RouteNotAttached Act HTTPRoute");
    check(json!({"route": parent("PartiallyInvalid=True:UnsupportedValue")}), "RouteRuleNotServed Act HTTPRoute");
    check(json!({"route": merged(typo.clone(), not_found.clone())}), "IngressBackendMissing Act HTTPRoute");
    check(json!({"route": backend(json!({"port": 81}))}), "IngressBackendMissing Act HTTPRoute");
    check(json!({"route": backend(json!({"name": "wbe", "weight": 0}))}), "");
    check(json!({"route": backend(json!({"name": "wbe", "group": "other.test", "kind": "Bucket"}))}), "");
    check(granted.clone(), "");
    check(merged(granted, json!({"route": parent("ResolvedRefs=False:RefNotPermitted")})), "RouteRuleNotServed Act HTTPRoute");
    check(json!({"route": elsewhere, "why": true}), "");
    check(json!({"route": merged(elsewhere, not_found), "why": true}), "RouteRuleNotServed Act HTTPRoute");
    check(json!({"pod": null, "slice": null, "workload": {"spec": {"replicas": 0}}}), "IngressUnavailable Watch HTTPRoute");
    check(json!({"service": {"spec": {"clusterIP": "None", "selector": {"tier": "2"}}}}), "ServiceWithoutPods Act Service+HTTPRoute");
    check(json!({"policy": isolated, "pod": {"spec": {"nodeName": "n2"}}}), "ServiceBlockedByPolicy Act Service+HTTPRoute");
    says(json!({"policy": isolated, "pod": {"spec": {"nodeName": "n2"}}}), "the clients of the ingress on n1");
    says(json!({"route": typo}), "HTTPRoute shop leads to the Service \"wbe\"");
}

#[test]
#[rustfmt::skip]
fn observations_name_a_route_with_its_kind() {
    let nginx = |name: &str, value: &str| json!({"metadata": {"annotations": {format!("nginx.ingress.kubernetes.io/{name}"): value}}});
    let password = merged(nginx("auth-type", "basic"), nginx("auth-secret", "users"));
    let seen = |name: &str| [
        json!({"type": "Requests", "namespace": "a", "service": "web", "port": "80", "calls": calls(1, 60),
            "trial": {"ingress": name, "url": "http://a.test/", "isDoubtful": false}}),
        json!({"type": "BackendTls", "namespace": "a", "ingress": name, "service": "web", "fault": {"Unusable": "x"}}),
        json!({"type": "SignIn", "namespace": "a", "ingress": name, "calls": calls(2, 60)}),
    ];
    let patch = |observation| json!({"seen": [observation], "route": nginx("auth-url", "http://b.test/")});

    let codes = ["IngressRequestsFail", "IngressBackendTlsInvalid", "IngressSignInFailing"];
    for (observation, code) in seen("httproute/shop").into_iter().zip(codes) {
        check(patch(observation.clone()), &format!("{code} Act HTTPRoute"));
        says(patch(observation), "HTTPRoute shop");
    }
    for observation in [seen("shop"), seen("grpcroute/shop")].concat() {
        check(patch(observation), "");
    }
    check(json!({"route": merged(password.clone(), parent("ResolvedRefs=False:Invalid"))}), "IngressPasswordsInvalid Act HTTPRoute");
    check(json!({"class": password}), "IngressPasswordsInvalid Act HTTPRoute");
    let elsewhere = json!({"metadata": {"namespace": "b"}, "spec": {"parentRefs": [{"name": "front", "namespace": "a"}], "rules": null}});
    says(json!({"gateway": password, "route": elsewhere}), "coracle -n a create secret generic users");
    says(json!({"gateway": password, "route": merged(elsewhere, password.clone())}), "coracle -n b create secret generic users");
    check(json!({"gateway": password, "grpc": site()["route"]}), "IngressPasswordsInvalid Act HTTPRoute+GRPCRoute");
    check(foreign(json!({"route": password})), "");
}

#[test]
#[rustfmt::skip]
fn certificates_of_listeners_are_judged_once() {
    let invalid = merged(listener("ResolvedRefs=False:InvalidCertificateRef Programmed=False:Invalid"), status("Programmed=False:Invalid"));
    let order = |state| json!({"secrets": {"a/tls": {"state": state, "since": unix_seconds(NOW)}}});
    let refs = |refs| json!({"spec": {"listeners": [{"name": "https", "port": 443, "tls": {"certificateRefs": refs}}]}});
    let two_hosts = json!({"spec": {"hostnames": ["a.test", "b.test"]}});

    check(json!({"gateway": invalid, "secret": null}), "IngressCertificateInvalid Act Gateway+HTTPRoute");
    check(json!({"gateway": invalid, "secret": null, "issuance": order("Ordering")}), "IngressCertificateNotIssued Early Gateway");
    check(json!({"gateway": invalid, "secret": null, "issuance": order("Failed")}), "IngressCertificateNotIssued Act Gateway+HTTPRoute");
    check(json!({"gateway": invalid}), "GatewayListenerNotServed Act Gateway+HTTPRoute");
    check(json!({"secret": secret("a.test", -70, 20)}), "IngressCertificateExpiring Watch Gateway");
    check(json!({"secret": secret("a.test", -90, -1)}), "IngressCertificateExpired Act Gateway");
    check(json!({"secret": secret("b.test", -1, 89)}), "IngressCertificateInvalid Act Gateway");
    check(json!({"route": two_hosts}), "IngressCertificateInvalid Watch Gateway");
    check(json!({"route": two_hosts, "gateway": refs(json!([{"name": "tls"}, {"name": "b"}])), "b": secret("b.test", -1, 89)}), "");
    says(json!({"secret": secret("a.test", -90, -1)}), "certificate of Gateway front in Secret tls expired");

    // The route follows the problem of its own listener.
    let mut with_tcp = merged(site()["gateway"].take(), invalid);
    with_tcp["spec"]["listeners"].as_array_mut().unwrap().push(json!({"name": "tcp", "port": 1883, "hostname": "b.test"}));
    with_tcp["status"]["listeners"].as_array_mut().unwrap().push(json!({"name": "tcp", "conditions": conditions("Accepted=False:UnsupportedProtocol")}));
    check(json!({"gateway": with_tcp, "secret": null}), "GatewayListenerNotServed Act Gateway, IngressCertificateInvalid Act Gateway+HTTPRoute");
    check(json!({"class": null, "secret": null}), "IngressCertificateInvalid Act Gateway, GatewayNotServed Act Gateway+HTTPRoute");

    let ungranted = merged(refs(json!([{"name": "key", "namespace": "b"}])), listener("ResolvedRefs=False:RefNotPermitted Programmed=False:Invalid"));
    check(json!({"gateway": ungranted}), "GatewayListenerNotServed Act Gateway+HTTPRoute");
}

#[test]
#[rustfmt::skip]
fn a_policy_that_cannot_be_obeyed_names_its_routes() {
    let policy = |controller, changes| json!({"tlsPolicy": {"metadata": {"namespace": "a", "name": "inner"},
        "spec": {"targetRefs": [{"name": "web"}]}, "status": {"ancestors": [entry(controller, changes)]}}});
    let invalid = "Accepted=False:NoValidCACertificate ResolvedRefs=False:InvalidCACertificateRef";

    check(policy(CONTROLLER, ""), "");
    check(policy(CONTROLLER, invalid), "IngressBackendTlsInvalid Act BackendTLSPolicy+HTTPRoute");
    check(policy(CONTROLLER, "Accepted=False:Conflicted"), "IngressBackendTlsInvalid Act BackendTLSPolicy");
    check(policy(OTHER, invalid), "");
}
