//! The cluster fills and renews the TLS Secrets of Ingresses and Gateways.

mod bad_hosts;
mod cloudflare;
mod gateway;
mod servers;
mod site;

use crate::common::gateway::define_kinds;
use crate::common::{eventually, run, seen};
use bad_hosts::{BadHosts, FORBIDDEN, HANGING, PAUSED, UNRESOLVED};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::SignedDuration;
use site::Site;
use std::process::Command;

tests![
    http_01_issues_and_renews_across_deaths_of_leaders,
    dns_01_issues_and_renews_wildcards,
    limits_last_and_foreign_secrets_stay,
    bad_hosts_do_not_hold_up_the_good_one,
    the_authority_gets_the_early_renewal_that_it_asks_for,
];

/// Paths of pebble.
const NEW_ACCOUNT: &str = "/sign-me-up";
const NEW_ORDER: &str = "/order-plz";
const AUTHORIZATION: &str = "/authZ/";
const CHALLENGE: &str = "/chalZ/";
const FINALIZE: &str = "/finalize-order/";

/// Kills the leader when the authority has handled the next request below `path`, before the answer arrives.
fn kill_leader_at(site: &mut Site, path: &'static str, cause_order: impl Fn(&Site)) -> usize {
    let leader = site.lab.await_voters(site.asked, 3);
    let before = site.gateway.count(path);
    site.point_to((leader + 1) % 3);
    site.gateway.state().swallowed = Some(path);

    cause_order(site);
    assert!(
        eventually(|| site.gateway.count(path) > before),
        "{}",
        site.coracle("tls ls").stdout
    );
    site.lab.nodes[leader].kill_hard();
    site.gateway.state().swallowed = None;
    leader
}

fn http_01_issues_and_renews_across_deaths_of_leaders() {
    let mut site = Site::start(3);
    site.use_acme("");

    let killed = kill_leader_at(&mut site, CHALLENGE, |site| {
        site.apply_ingress("shop", &["shop.site.test"]);
    });
    let first = site.await_other_certificate("shop", "");
    site.await_trusted("shop.site.test", "root.crt");
    assert_eq!(site.gateway.count(FINALIZE), 1);
    site.lab.nodes[killed].up();

    // Two thirds of the lifetime have passed, and the cluster's clock has stood still.
    kill_leader_at(&mut site, FINALIZE, |site| {
        site.gateway.state().clock_offset = SignedDuration::from_hours(61 * 24);
        site.use_acme("--email=owner@site.test");
    });
    site.await_other_certificate("shop", &first);
    site.await_trusted("shop.site.test", "root.crt");
    assert_eq!(site.gateway.count(FINALIZE), 2);

    let tokens = || {
        site.coracle("-n kube-system get secret coracle-tls-challenges -o json")
            .stdout
    };
    let is_empty = |secret: String| secret.contains("\"metadata\"") && !secret.contains("\"data\"");
    assert!(eventually(|| is_empty(seen(tokens()))));
}

fn the_authority_gets_the_early_renewal_that_it_asks_for() {
    let mut site = Site::start(1);
    site.point_to(0);
    site.gateway.state().wants_renewal = true;
    site.apply_ingress("shop", &["shop.site.test"]);
    site.use_acme("--profile=typo");
    site.await_output("tls ls", &[r#"no profile "typo"; it offers ["short"]"#]);

    site.use_acme("--profile=short");
    assert!(eventually(|| seen(site.gateway.count(FINALIZE)) == 2));
    site.await_trusted("shop.site.test", "root.crt");

    // A refused replacement would be followed by a third order.
    let orders = site.gateway.state().orders.clone();
    let replaces: Vec<_> = orders
        .iter()
        .map(|order| order["replaces"].is_string())
        .collect();
    assert_eq!(replaces, [false, true]);
    assert!(orders.iter().all(|order| order["profile"] == "short"));

    issue_for_a_listener(&site);
}

const GATEWAY: &str = r"
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: door}
spec:
  gatewayClassName: coracle
  listeners:
  - {name: http, protocol: HTTP, port: 80}
  - {name: https, protocol: HTTPS, port: 443, hostname: '*.site.test', tls: {certificateRefs: [{name: door}]}}
";

/// It admits nobody, which challenges must bypass.
const ROUTE: &str = r"
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: wiki, annotations: {nginx.ingress.kubernetes.io/whitelist-source-range: 192.0.2.0/24}}
spec:
  parentRefs: [{name: door}]
  hostnames: [wiki.site.test]
  rules: [{backendRefs: [{name: web, port: 80}]}]
";

/// The definitions come later than the settings, and the route later than its Gateway.
fn issue_for_a_listener(site: &Site) {
    define_kinds(site.node());
    site.node().apply(GATEWAY).must();
    site.await_output(
        "tls ls",
        &["default/door: the wildcard *.site.test needs DNS-01"],
    );

    site.node().apply(ROUTE).must();
    site.await_trusted("wiki.site.test", "root.crt");

    let first = site.certificate("door");
    site.coracle("tls renew door").must();
    site.await_other_certificate("door", &first);
}

fn bad_hosts_do_not_hold_up_the_good_one() {
    let mut site = Site::start(1);
    site.point_to(0);
    site.gateway.state().bad_hosts = Some(BadHosts::default());
    site.use_acme("");

    site.apply_ingress("shop", &["shop.site.test", UNRESOLVED, FORBIDDEN, PAUSED]);
    site.apply_ingress("till", &["till.site.test", HANGING]);
    for host in ["shop.site.test", "till.site.test"] {
        site.await_trusted(host, "root.crt");
    }
    let link = format!(" {} ", bad_hosts::unpause_link());
    let undecided = format!("has not finished validating {HANGING}");
    site.await_output("tls ls", &[&link, &undecided]);
    site.await_output("why ingress/shop", &[&link]);

    site.gateway.state().bad_hosts = None;
    site.coracle("tls renew shop").must();
    site.await_trusted(PAUSED, "root.crt");
}

fn await_clean_zone(site: &Site) {
    let has_only_theirs = |zone: String| {
        zone.split_whitespace()
            .filter(|word| *word == "TXT")
            .count()
            == 1
            && zone.contains("\"theirs\"")
    };
    assert!(eventually(|| has_only_theirs(seen(servers::zone(
        site.lab.host()
    )))));
}

fn dns_01_issues_and_renews_wildcards() {
    let mut site = Site::start(1);
    let host = site.lab.host();
    site.update_dns("add _acme-challenge.site.test 1 TXT theirs");
    site.update_dns("add _acme-challenge.a.far.site.test 1 CNAME delegated.site.test");
    site.update_dns("add *.dyn.site.test 1 CNAME home.elsewhere.test");
    site.apply_ingress(
        "all",
        &[
            "site.test",
            "*.site.test",
            "a.far.site.test",
            "a.dyn.site.test",
        ],
    );

    let at_cloudflare = |token: &str| {
        let file = site.write("token", &format!("\u{feff}CF_API_TOKEN={token}\r\n"));
        format!("--cloudflare-api=https://{host}/client/v4 --cloudflare-token-file={file}")
    };
    site.use_acme(&at_cloudflare("wrong"));
    site.await_output("tls ls", &["Invalid access token"]);
    site.use_acme(&at_cloudflare(cloudflare::TOKEN));
    for name in [
        "site.test",
        "any.site.test",
        "a.far.site.test",
        "a.dyn.site.test",
    ] {
        site.await_trusted(name, "root.crt");
    }
    await_clean_zone(&site);
    assert_eq!(site.gateway.state().cloudflare.created, 4);

    let first = site.certificate("all");
    let by_updates = |file: String| format!("--rfc2136-server={host} --tsig-key-file={file}");
    site.use_acme(&by_updates(
        site.write("wrong.key", "hmac-sha256:acme:d3Jvbmc="),
    ));
    site.coracle("tls renew --all").must();
    site.await_output("tls ls", &["BADSIG"]);
    assert_eq!(site.gateway.count(CHALLENGE), 4);

    // The authority comes back without our account and order, and with short lifetimes.
    site.stop_authority();
    site.await_output(
        "status -o json",
        &["IngressCertificateNotRenewed", "Cannot reach the authority"],
    );
    assert_eq!(site.certificate("all"), first);
    site.start_authority(21);
    site.use_acme(&by_updates(site.path("tsig.key")));
    let second = site.await_other_certificate("all", &first);
    site.await_other_certificate("all", &second);

    site.coracle("delete ingress all").must();
    await_clean_zone(&site);
}

fn limits_last_and_foreign_secrets_stay() {
    let mut site = Site::start(1);
    site.point_to(0);
    site.use_acme("");
    site.coracle("tls local").must();

    site.update_dns("add typo.site.test 1 TXT no-address");
    site.apply_ingress("shop", &["shop.site.test", "typo.site.test"]);
    site.await_trusted("shop.site.test", "root.crt");
    site.await_output("why ingress/shop", &["could not validate typo.site.test"]);

    let issued = site.certificate("shop");
    site.apply_ingress("shop", &["shop.site.test"]);
    site.apply_ingress("twin", &["shop.site.test"]);
    site.coracle("delete secret shop").must();
    for secret in ["shop", "twin"] {
        assert_eq!(site.await_other_certificate(secret, ""), issued);
    }

    site.gateway.state().refuses_orders = true;
    site.apply_ingress("limited", &["limited.site.test"]);
    site.await_output(
        "status -o json",
        &[
            "IngressCertificateNotIssued",
            "too many certificates",
            "Retry-After",
        ],
    );
    site.gateway.state().refuses_orders = false;
    site.coracle("tls renew limited").must();
    site.lab.nodes[0].kill_hard();
    site.lab.nodes[0].up();
    site.apply_ingress("later", &["later.site.test"]);
    site.await_trusted("later.site.test", "root.crt");

    change_the_authority_and_back(&site);
    adopt_for_the_local_authority(&site);
    assert_eq!(site.certificate("limited"), "");
    assert_eq!(
        [NEW_ACCOUNT, FINALIZE].map(|path| site.gateway.count(path)),
        [1, 2]
    );

    site.coracle("tls off").must();
    site.await_output("tls ls -o json", &["\"secrets\": {}"]);
    assert_eq!(site.certificate("shop"), issued);
}

fn change_the_authority_and_back(site: &Site) {
    let public = site.certificate("shop");
    site.coracle("tls local --domain=shop.site.test")
        .must_fail_with("default/shop, default/twin");
    site.coracle("tls local --domain=shop.site.test --yes")
        .must_say("domain: (none) -> shop.site.test");
    let secrets = site.coracle("get secrets").must().stdout;
    let mut names = secrets.split_whitespace();
    let copy = names.find(|name| name.starts_with("shop-replaced-"));
    assert_eq!(site.certificate(copy.expect(&secrets)), public);
    site.coracle("tls local").must_say("No setting has changed");

    let local = site.await_other_certificate("shop", &public);
    site.await_output("why ingress/shop", &["from the local authority"]);

    site.coracle("tls local --domain=").must();
    assert_eq!(site.await_other_certificate("shop", &local), public);
}

fn adopt_for_the_local_authority(site: &Site) {
    let create = [
        "create",
        "secret",
        "tls",
        "nas",
        "--cert",
        &site.path("https.crt"),
        "--key",
        &site.path("https.key"),
    ];
    site.node().kubectl(&create).must();
    site.coracle("annotate secret nas cert-manager.io/issuer-name=old")
        .must();
    let brought = site.certificate("nas");
    site.apply_ingress("nas", &["nas.lan"]);
    site.await_output("why ingress/nas", &["coracle tls adopt default/nas"]);
    assert_eq!(site.certificate("nas"), brought);

    site.coracle("tls adopt default/nas").must();
    let root = site.write("local.crt", &site.coracle("tls export-ca").must().stdout);
    site.await_trusted("nas.lan", "local.crt");
    let leaf = String::from_utf8(STANDARD.decode(site.certificate("nas")).unwrap()).unwrap();
    let verify = [
        "verify",
        "-x509_strict",
        "-purpose",
        "sslserver",
        "-CAfile",
        &root,
        &site.write("leaf.crt", &leaf),
    ];
    run(Command::new("openssl").args(verify)).must();

    let show = ["x509", "-noout", "-ext", "nameConstraints", "-in", &root];
    run(Command::new("openssl").args(show)).must_say("DNS:lan");
}
