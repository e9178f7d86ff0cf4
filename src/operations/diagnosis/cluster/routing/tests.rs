//! Each case patches a working site, and lists the problems that follow.

use super::certificates::Secret;
use super::facts::Facts;
use super::policies::Policy;
use super::webhooks::Configuration;
use crate::problem::{ObjectName, Severity};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_ingress_rules::passwords::Passwords;
use coracle_object::time::unix_seconds;
use serde_json::{Value, json};
use std::time::Duration;

pub const NOW: &str = "2030-01-01T00:00:00Z";
const VALIDATING: &str = "ValidatingWebhookConfiguration";

/// Its lifetime is in days from now.
pub fn secret(host: &str, from: i64, until: i64) -> Value {
    let day = |days: i64| {
        rcgen::date_time_ymd(2029, 1, 1) + Duration::from_hours(24 * (365 + days) as u64)
    };
    let mut parameters = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
    parameters.not_before = day(from);
    parameters.not_after = day(until);
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = parameters.self_signed(&key).unwrap().pem();
    json!({"type": "kubernetes.io/tls", "data": {"tls.crt": STANDARD.encode(certificate), "tls.key": STANDARD.encode(key.serialize_pem())}})
}

fn rules(host: &str, service: &str, port: Value) -> Value {
    let path = json!({"path": "/", "backend": {"service": {"name": service, "port": port}}});
    json!({"spec": {"rules": [{"host": host, "http": {"paths": [path, path]}}]}})
}

pub fn merged(mut object: Value, patch: Value) -> Value {
    json_patch::merge(&mut object, &patch);
    object
}

pub fn site() -> Value {
    let labels = json!({"app": "web", "tier": "1", "kubernetes.io/service-name": "web"});
    let metadata = json!({"namespace": "a", "name": "web", "labels": labels, "creationTimestamp": "2029-01-01T00:00:00Z"});
    let ready = json!([{"type": "Ready", "status": "True"}]);
    json!({
        "node": {"metadata": {"name": "n1", "annotations": {"coracle.dev/ingress": "true"}},
            "spec": {"podCIDR": "10.42.0.0/24"}, "status": {"conditions": ready, "addresses": [{"address": "192.0.2.1"}]}},
        "service": {"metadata": metadata,
            "spec": {"selector": {"app": "web", "tier": "1"}, "ports": [{"port": 80, "name": "www", "targetPort": "http"}]}},
        "pod": {"metadata": metadata, "status": {"conditions": ready, "podIPs": [{"ip": "10.42.0.2"}]},
            "spec": {"nodeName": "n1", "containers": [{"ports": [{"name": "http", "containerPort": 8080}]}]}},
        "workload": {"metadata": metadata, "spec": {"replicas": 1, "template": {"metadata": metadata}}},
        "slice": {"metadata": metadata, "ports": [{"name": "www", "port": 8080}], "endpoints": [{"addresses": ["10.42.0.2"]}]},
        "ingress": merged(rules("a.test", "web", json!({"number": 80})), json!({"metadata": metadata,
            "spec": {"ingressClassName": "coracle", "tls": [{"hosts": ["a.test"], "secretName": "tls"}]},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}})),
        "secret": secret("a.test", -60, 30),
        "seen": [{"type": "IngressPort", "port": 80}, {"type": "OfALaterVersion", "port": 1}],
    })
}

#[track_caller]
fn check(patch: Value, want: &str) {
    let site = merged(site(), patch);
    let nodes = [site["node"].clone()];
    let class =
        json!({"metadata": {"name": "coracle"}, "spec": {"controller": "coracle.dev/ingress"}});
    let mut facts = Facts {
        nodes: &nodes,
        observations: serde_json::from_value(json!({"n1": site["seen"]})).unwrap(),
        has_slices: true,
        issuance: serde_json::from_value(site["issuance"].clone()).unwrap(),
        ingress_namespace: Some([("name".into(), "system".into())].into()),
        classes: Some(vec![class]),
        secrets: [(
            ObjectName::new("Secret", "a", "tls"),
            Secret::new(&site["secret"]),
        )]
        .into(),
        policies: Vec::from_iter(Policy::new(&site["policy"])),
        configurations: [(
            ObjectName::new(VALIDATING, "", "guard"),
            Configuration::new(&site["guard"]),
        )]
        .into(),
        now: unix_seconds(NOW).unwrap(),
        is_one_namespace: site["why"] == true,
        is_thorough: site["why"] == true,
        ..Facts::default()
    };
    facts.routing.add_service(&site["service"]);
    for pod in ["pod", "neighbour"].iter().filter_map(|key| site.get(key)) {
        facts.routing.add_pod(pod);
    }
    facts.routing.add_workload("Deployment", &site["workload"]);
    facts.add_slice(&site["slice"]);
    for ingress in ["ingress", "second"].iter().filter_map(|key| site.get(key)) {
        facts.add_ingress(ingress);
    }
    for password in facts
        .ingresses
        .iter()
        .filter_map(|ingress| ingress.policy.guards.password.as_ref())
    {
        let error = Passwords::of(&site["users"], password.secret.layout).error;
        facts
            .password_errors
            .extend(error.map(|error| (password.secret.clone(), error)));
    }

    let found = super::judge(&facts).into_iter().map(|problem| {
        if problem.is_early {
            format!("{} Early", problem.code)
        } else {
            format!("{} {:?}", problem.code, problem.severity)
        }
    });
    assert_eq!(found.collect::<Vec<_>>().join(", "), want);
}

#[track_caller]
fn check_service(spec: Value, rest: Value, want: &str) {
    let mut patch = rest;
    patch["ingress"] = Value::Null;
    patch["service"]["spec"] = spec;
    check(patch, want);
}

fn closed(port: u16, patch: Value) -> Value {
    let failure = json!({"type": "Port", "address": format!("10.42.0.2:{port}"), "protocol": "tcp", "fault": "Closed",
        "seconds": 99, "hasListened": false, "openPorts": ["8080/tcp"]});
    json!([merged(failure, patch)])
}

pub fn calls(count: u64, seconds: u64) -> Value {
    json!({"count": count, "secondsSinceFirst": seconds, "secondsSinceLast": 1, "error": "it fails"})
}

fn just_started() -> Value {
    json!({"status": {"containerStatuses": [{"state": {"running": {"startedAt": NOW}}}]}})
}

#[test]
#[rustfmt::skip]
fn services_need_endpoints() {
    let typo = json!({"selector": {"tier": "2"}});
    let ignored = json!({"service": {"metadata": {"annotations": {"coracle.dev/ignore-health": "true"}}}});
    let alias = |name| json!({"type": "ExternalName", "externalName": name});

    check(json!({}), "");
    check_service(typo.clone(), json!({}), "ServiceWithoutPods Act");
    check_service(typo.clone(), ignored, "");
    check_service(merged(typo, json!({"clusterIP": "None"})), json!({}), "ServiceWithoutPods Watch");
    check_service(json!({}), json!({"pod": {"metadata": {"namespace": "b"}}}), "PodsNotReady Early");
    check_service(json!({"ports": [{"targetPort": "htp"}]}), json!({}), "ServicePortMissing Act");
    check_service(json!({"ports": [{"targetPort": "http", "protocol": "UDP"}]}), json!({}), "ServicePortMissing Act");
    check_service(json!({"selector": null}), json!({}), "");
    check_service(json!({"selector": null}), json!({"slice": null}), "ServiceWithoutEndpoints Act");
    check_service(json!({}), json!({"slice": null, "pod": just_started()}), "ServiceWithoutEndpoints Early");
    check_service(json!({}), json!({"slice": null, "workload": {"spec": {"replicas": 0}}}), "ServiceWithoutEndpoints Early");
    check_service(alias("example.com"), json!({}), "");
    check_service(alias("db.b.svc.cluster.local."), json!({}), "ServiceWithoutEndpoints Act");
    check_service(json!({"type": "LoadBalancer"}), json!({}), "LoadBalancerPending Act");
    check(json!({"pod": null, "slice": null, "workload": {"spec": {"replicas": 0}}}), "IngressUnavailable Watch");
}

#[test]
#[rustfmt::skip]
fn old_addresses_do_not_hide_a_port_that_waits() {
    let balancer = json!({"type": "LoadBalancer", "ports": [{"name": "www", "port": 80, "protocol": "TCP"}]});
    let holding = |ports: Option<&str>| json!({"service": {"metadata": {"annotations": {"coracle.dev/held-ports": ports}},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}});
    let stale = holding(Some("81/TCP,80/UDP"));
    let just_edited = json!({"service": {"metadata": {"managedFields": [{"time": NOW}]}}});

    check_service(balancer.clone(), stale.clone(), "LoadBalancerPending Act");
    check_service(balancer.clone(), merged(stale.clone(), just_edited), "LoadBalancerPending Early");
    check_service(balancer.clone(), holding(Some("81/TCP,80/TCP")), "");
    check_service(balancer.clone(), holding(None), "");
    check_service(merged(balancer.clone(), json!({"loadBalancerClass": "other"})), stale.clone(), "");
    check_service(merged(balancer.clone(), json!({"type": "NodePort"})), stale.clone(), "");

    let without_addresses = merged(stale, json!({"service": {"status": null}}));
    check_service(merged(balancer, json!({"externalIPs": ["192.0.2.1"]})), without_addresses, "");
}

#[test]
#[rustfmt::skip]
fn a_closed_port_is_urgent_unless_its_feature_may_be_off() {
    check(json!({"seen": closed(8080, json!({}))}), "ServicePortClosed Act, IngressUnavailable Act");
    check(json!({"seen": closed(81, json!({}))}), "");
    check_service(json!({}), json!({"seen": closed(8080, json!({"seconds": 2}))}), "ServicePortClosed Early");
    check_service(json!({}), json!({"seen": closed(8080, json!({})), "pod": just_started()}), "ServicePortClosed Early");

    for (name, failure, want) in [
        ("admin", json!({}), "Watch"),
        ("admin", json!({"hasListened": true}), "Act"),
        ("admin", json!({"fault": "LoopbackOnly"}), "Act"),
        ("admin", json!({"openPorts": ["8080/tcp", "9091/tcp"]}), "Watch"),
        ("metrics", json!({"fault": "QueueFull"}), "Act"),
    ] {
        let ports = json!({"ports": [{"name": "www", "port": 8080}, {"name": name, "port": 9090}]});
        let rest = json!({"slice": ports, "seen": closed(9090, failure)});
        check_service(ports, rest, &format!("ServicePortClosed {want}"));
    }

    for (declared, probe, open, want) in [
        (8080, "readinessProbe", "81/tcp", "ServicePortClosed Watch"),
        (8081, "readinessProbe", "82/tcp", "ServicePortClosed Act"),
        (8080, "none", "81/tcp", "ServicePortClosed Act"),
        (8080, "none", "82/tcp", "ServicePortClosed Watch"),
    ] {
        let container = json!({"ports": [{"containerPort": declared}, {"containerPort": 82}], probe: {"periodSeconds": 1}});
        let seen = closed(8080, json!({"openPorts": [open]}));
        check_service(json!({}), json!({"pod": {"spec": {"containers": [container]}}, "seen": seen}), want);
    }
    for (has_listened, want) in [(false, "ServicePortClosed Watch"), (true, "ServicePortClosed Act")] {
        check_service(json!({"selector": null}), json!({"seen": closed(8080, json!({"hasListened": has_listened}))}), want);
    }
}

#[test]
#[rustfmt::skip]
fn a_closed_port_is_judged_with_the_other_services_and_pods() {
    let site = site();
    let mut facts = Facts {
        observations: serde_json::from_value(json!({"n1": closed(8080, json!({"openPorts": []}))})).unwrap(),
        now: unix_seconds(NOW).unwrap(),
        ..Facts::default()
    };
    let other = json!({"metadata": {"name": "other", "labels": {"kubernetes.io/service-name": "other"}},
        "ports": [{"name": "www", "port": 53}], "status": {"podIPs": [{"ip": "10.42.0.3"}]}});
    let other = |kind: &str| merged(site[kind].clone(), other.clone());

    facts.routing.add_service(&site["service"]);
    facts.routing.add_service(&other("service"));
    facts.routing.add_pod(&site["pod"]);
    facts.add_slice(&site["slice"]);
    facts.add_slice(&other("slice"));
    assert_eq!(super::judge(&facts)[0].severity, Severity::Watch);

    facts.routing.add_pod(&other("pod"));
    facts.add_slice(&merged(site["slice"].clone(), json!({"endpoints": [{"addresses": ["10.42.0.3"]}]})));
    let problem = &super::judge(&facts)[0];
    assert_eq!(problem.severity, Severity::Act);
    assert!(problem.reasons[0].contains("selector also matches pod web"), "{problem:?}");
}

#[test]
#[rustfmt::skip]
fn ingresses_need_their_controller_port_and_backend() {
    let redirect = json!({"metadata": {"annotations": {"nginx.ingress.kubernetes.io/permanent-redirect": "https://b.test/"}}});
    let older_class = json!({"metadata": {"annotations": {"kubernetes.io/ingress.class": "x"}}, "spec": {"ingressClassName": null}});
    let second = merged(site()["ingress"].take(), json!({"metadata": {"namespace": "b"}}));

    check(json!({"ingress": rules("a.test", "web", json!({"name": "www"}))}), "");
    check(json!({"ingress": rules("a.test", "web", json!({"name": "http"}))}), "IngressBackendMissing Act");
    check(json!({"ingress": rules("a.test", "wbe", json!({"number": 80}))}), "IngressBackendMissing Act");
    check(json!({"ingress": merged(rules("a.test", "wbe", json!({"number": 80})), redirect)}), "");
    check(json!({"ingress": rules("b.test", "web", json!({"number": 80}))}), "IngressRuleMissing Act");
    check(json!({"ingress": {"spec": {"tls": [{"hosts": ["b.test"], "secretName": "tls"}]}}}), "IngressRuleMissing Watch");
    check(json!({"service": {"spec": {"type": "ExternalName", "ports": null}}}), "");
    check(json!({"ingress": {"spec": {"ingressClassName": "nginx"}}}), "IngressClassMissing Act");
    check(json!({"ingress": older_class}), "IngressClassMissing Act");
    check(json!({"ingress": older_class, "node": {"metadata": {"annotations": null}}}), "");
    check(json!({"node": {"metadata": {"annotations": null}}}), "IngressNotServed Act");
    check(json!({"service": {"spec": {"externalIPs": ["192.0.2.1"]}}}), "IngressPortTaken Act");
    check(json!({"second": second}), "IngressBackendMissing Act, IngressShadowed Act");
    check(json!({"why": true, "pod": null, "workload": null}), "ServiceWithoutPods Act, ServiceWithoutPods Act");
}

#[test]
#[rustfmt::skip]
fn certificates_are_judged_by_their_own_lifetime() {
    let other_key = secret("a.test", -1, 1)["data"]["tls.key"].take();
    let second = merged(site()["ingress"].take(), json!({"metadata": {"name": "second"}}));
    for (secret, want) in [
        (secret("*.test", 0, 1), ""),
        (secret("a.test", -4, 2), ""),
        (secret("a.test", -70, 20), "IngressCertificateExpiring Watch"),
        (secret("a.test", -84, 6), "IngressCertificateExpiring Act"),
        (secret("a.test", -90, -1), "IngressCertificateExpired Act"),
        (secret("a.test", 1, 90), "IngressCertificateInvalid Act"),
        (secret("b.test", -1, 90), "IngressCertificateInvalid Act"),
        (json!({"data": {"tls.key": other_key}}), "IngressCertificateInvalid Act"),
        (json!({"data": {"tls.crt": "AAAA"}}), "IngressCertificateInvalid Act"),
        (json!({"type": "Opaque"}), ""),
        (Value::Null, "IngressCertificateInvalid Act"),
    ] {
        check(json!({"secret": secret, "second": second}), want);
    }
}

#[test]
#[rustfmt::skip]
fn a_certificate_serves_the_hosts_of_other_ingresses() {
    let annotated = |key: &str| json!({"metadata": {"annotations": {key: "true"}}, "spec": {"tls": null}});
    let router_tls = annotated("traefik.ingress.kubernetes.io/router.tls");
    let forced = annotated("nginx.ingress.kubernetes.io/force-ssl-redirect");
    let no_secret = json!({"spec": {"tls": [{}]}});
    for (patch, secret, is_why, want) in [
        (&router_tls, secret("*.test", -1, 89), false, ""),
        (&no_secret, secret("*.test", -1, 89), false, ""),
        (&router_tls, secret("a.test", -1, 89), false, "IngressCertificateInvalid Watch"),
        (&no_secret, secret("a.test", -1, 89), false, "IngressCertificateInvalid Watch"),
        (&forced, secret("a.test", -1, 89), false, ""),
        (&forced, secret("a.test", -1, 89), true, "IngressCertificateInvalid Watch"),
        (&no_secret, secret("*.test", -90, -1), true, "IngressCertificateExpired Act, IngressCertificateExpired Act"),
    ] {
        let mut second = merged(site()["ingress"].take(), rules("b.test", "web", json!({"number": 80})));
        second["metadata"]["name"] = "second".into();
        check(json!({"secret": secret, "second": merged(second, patch.clone()), "why": is_why}), want);
    }
}

#[test]
#[rustfmt::skip]
fn guards_need_their_secret_service_and_path() {
    let nginx = |name: &str, value: &str| json!({"metadata": {"annotations": {format!("nginx.ingress.kubernetes.io/{name}"): value}}});
    let password = merged(nginx("auth-type", "basic"), nginx("auth-secret", "users"));
    let users = |file| json!({"data": {"auth": STANDARD.encode(file)}});
    let sign_in = |host| nginx("auth-url", &format!("http://{host}/auth"));
    let seen = |seconds| json!([{"type": "SignIn", "namespace": "a", "ingress": "web", "calls": calls(2, seconds)}]);
    let second = |patch| merged(merged(site()["ingress"].take(), json!({"metadata": {"name": "second"}})), patch);

    check(json!({"ingress": password, "users": users("me:{PLAIN}word")}), "");
    check(json!({"ingress": password, "users": users("me:word")}), "IngressPasswordsInvalid Act");
    check(json!({"ingress": password, "second": second(password.clone())}), "IngressPasswordsInvalid Act");
    check(json!({"ingress": sign_in("web.a.svc")}), "");
    check(json!({"ingress": sign_in("web.a.svc:81")}), "IngressSignInFailing Act");
    check(json!({"ingress": sign_in("web.b.svc.cluster.local")}), "IngressSignInFailing Act");
    check(json!({"ingress": sign_in("web.b.svc"), "why": true}), "");
    check(json!({"ingress": sign_in("b.test"), "seen": seen(5)}), "IngressSignInFailing Early");
    check(json!({"ingress": sign_in("b.test"), "seen": seen(60)}), "IngressSignInFailing Act");
    check(json!({"ingress": nginx("proxy-body-size", "big"), "second": second(nginx("proxy-body-size", "x"))}), "IngressClosed Act");
    check(json!({"ingress": sign_in("b.test"), "second": second(sign_in("c.test"))}), "IngressShadowed Act");
    check(json!({"ingress": nginx("canary", "true"), "second": second(sign_in("b.test"))}), "");
    check(json!({"ingress": nginx("canary", "true")}), "IngressShadowed Act");
}

#[test]
#[rustfmt::skip]
fn orders_of_certificates_are_progress_until_they_fail() {
    let now = unix_seconds(NOW).unwrap();
    for (state, age, secret, want) in [
        ("Ordering", 600, Value::Null, "IngressCertificateNotIssued Early"),
        ("Ordering", 1000, Value::Null, "IngressCertificateNotIssued Act"),
        ("Ordering", 0, secret("a.test", -60, 30), ""),
        ("Failed", 0, Value::Null, "IngressCertificateNotIssued Act"),
        ("Failed", 0, secret("a.test", -60, 30), "IngressCertificateNotRenewed Watch"),
        ("Failed", 0, secret("a.test", -84, 6), "IngressCertificateNotRenewed Act"),
        ("Failed", 0, secret("a.test", -90, -1), "IngressCertificateExpired Act"),
        ("Orphaned", 0, secret("a.test", -1, 89), "IngressCertificateNotRenewed Watch"),
        ("Foreign", 0, secret("a.test", -1, 89), ""),
        ("Ready", 0, secret("a.test", -90, -1), "IngressCertificateExpired Act"),
        ("OfALaterVersion", 0, Value::Null, "IngressCertificateInvalid Act"),
    ] {
        let entry = json!({"state": state, "since": now - age, "expires": now});
        check(json!({"secret": secret, "issuance": {"secrets": {"a/tls": entry}}}), want);
    }
}

#[test]
#[rustfmt::skip]
fn tls_settings_count_without_a_request() {
    for (ingress, fault, expected) in [
        ("web", "Unusable", "IngressBackendTlsInvalid Act"),
        ("other", "Unusable", ""),
    ] {
        let seen = json!({"type": "BackendTls", "namespace": "a", "ingress": ingress, "service": "web", "fault": {fault: "x"}});
        check(json!({"seen": [seen]}), expected);
    }
    check(json!({"service": {"metadata": {"annotations": {"haproxy.org/allow-list": "192.0.2.1"}}}}), "IngressClosed Act");
}

#[test]
#[rustfmt::skip]
fn failed_requests_count_if_they_last() {
    let seen = |calls| json!([{"type": "Requests", "namespace": "a", "service": "web", "port": "80", "calls": calls}]);

    let tried = |ingress: &str, is_doubtful: bool| {
        let mut seen = seen(calls(1, 60));
        seen[0]["trial"] = json!({"ingress": ingress, "url": "http://a.test/", "isDoubtful": is_doubtful});
        seen
    };
    check(json!({"seen": tried("web", false)}), "IngressRequestsFail Act");
    check(json!({"seen": tried("web", true)}), "IngressRequestsFail Watch");
    let mut brief = tried("web", false);
    brief[0]["calls"] = calls(9, 5);
    check(json!({"seen": brief}), "IngressRequestsFail Early");
    check(json!({"seen": tried("other", false)}), "");
    check(json!({"seen": tried("web", false), "pod": just_started()}), "IngressRequestsFail Early");
}

#[test]
#[rustfmt::skip]
fn policies_must_admit_the_intended_clients() {
    let policy = |rules| json!({"metadata": {"namespace": "a"}, "spec": {"policyTypes": ["Ingress"], "ingress": rules}});
    let from = |app| policy(json!([{"from": [{"podSelector": {"matchLabels": {"app": app}}}]}]));
    let elsewhere = |rules| json!({"policy": policy(rules), "pod": {"spec": {"nodeName": "n2"}}});

    check(json!({"policy": policy(json!([]))}), "");
    check(elsewhere(json!([{"ports": [{"port": 80}]}])), "ServiceBlockedByPolicy Act, IngressUnavailable Act");
    check(elsewhere(json!([{"ports": [{"port": "http"}], "from": [{"ipBlock": {"cidr": "10.42.0.1/32"}}]}])), "");
    let blocked = "ServiceBlockedByPolicy Act, IngressUnavailable Act";
    let named = |name| json!({"matchLabels": {"app.kubernetes.io/name": name}});
    for (peer, want) in [
        (json!({"namespaceSelector": {"matchLabels": {"name": "system"}}}), ""),
        (json!({"namespaceSelector": {}, "podSelector": named("coracle-ingress")}), ""),
        (json!({"namespaceSelector": {}, "podSelector": named("traefik")}), blocked),
        (json!({"namespaceSelector": {"matchLabels": {"name": "nginx"}}}), blocked),
        (json!({"podSelector": named("coracle-ingress")}), blocked),
        (json!({"ipBlock": {"cidr": "192.0.2.0/24"}}), blocked),
    ] {
        check(elsewhere(json!([{"from": [peer]}])), want);
    }
    check_service(json!({}), json!({"policy": from("web")}), "");
    check_service(json!({}), json!({"policy": from("wbe")}), "ServiceBlockedByPolicy Watch");
    check_service(json!({"type": "NodePort"}), json!({"policy": from("web")}), "ServiceBlockedByPolicy Act");
}

#[test]
#[rustfmt::skip]
fn a_webhook_is_urgent_if_it_blocks_writes() {
    for (policy, count, want) in [("Fail", 0, "Act"), ("Fail", 1, "Watch"), ("Fail", 2, "Act"), ("Ignore", 0, "Watch")] {
        let failure = json!({"type": "Webhook", "kind": VALIDATING, "name": "guard", "webhook": "w", "calls": calls(count, 9)});
        let guard = json!({"webhooks": [{"name": "w", "rules": [{}], "failurePolicy": policy}]});
        check(json!({"guard": guard, "seen": [failure, failure]}), &format!("WebhookFailing {want}"));
    }
}

#[test]
fn a_webhook_waits_ten_minutes_for_its_pod() {
    let client = json!({"service": {"namespace": "a", "name": "web"}});
    let guard = json!({"webhooks": [{"name": "w", "rules": [{}], "clientConfig": client}]});
    let unready = json!({"status": {"conditions": []}});
    for (seconds, want) in [(500, "Early"), (700, "Act")] {
        let failure = json!({"type": "Webhook", "kind": VALIDATING, "name": "guard", "webhook": "w", "calls": calls(2, seconds)});
        let patch = json!({"guard": guard, "seen": [failure], "pod": unready, "ingress": null});
        check(patch, &format!("PodsNotReady Early, WebhookFailing {want}"));
    }
}

#[test]
fn a_program_that_a_service_needs_must_not_end_at_once() {
    let end = json!({"reason": "Completed", "startedAt": NOW, "finishedAt": NOW});
    let container = json!({"state": {"waiting": {"reason": "CrashLoopBackOff"}}, "lastState": {"terminated": end}});
    let pod = json!({"spec": {"containers": [{}]}, "status": {"conditions": [], "containerStatuses": [container]}});
    check(
        json!({"pod": pod}),
        "PodsNotReady Act, IngressUnavailable Act",
    );
}

#[test]
fn an_init_container_may_keep_visitors_waiting_for_three_minutes() {
    let initialising = |started: &str, last_end: &str| {
        let init = json!({"state": {"running": {"startedAt": started}}, "lastState": {"terminated": {"reason": last_end}}});
        json!({"status": {"conditions": [], "initContainerStatuses": [init]}})
    };
    let stalled = initialising("2029-12-31T23:56:00Z", "");
    check(
        json!({"pod": stalled}),
        "PodsNotReady Act, IngressUnavailable Act",
    );
    check(
        json!({"pod": stalled, "ingress": null}),
        "PodsNotReady Early",
    );

    for harmless in [
        json!({"pod": initialising("2029-12-31T23:58:00Z", "")}),
        json!({"pod": initialising("2029-12-31T23:56:00Z", "Completed")}),
        json!({"pod": stalled, "neighbour": {"metadata": {"namespace": "a", "name": "late-database"}}}),
    ] {
        check(harmless, "PodsNotReady Early, IngressUnavailable Early");
    }
}
