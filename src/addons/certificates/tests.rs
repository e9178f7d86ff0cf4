//! Tables of the decisions.

use crate::certificate::Certificate;
use crate::local::Authority;
use crate::losses::is_loss;
use crate::plan::{Cluster, Plan};
use crate::record::{History, Order, Pause, Record, Records};
use crate::schedule::{self, Attempt, Wait};
use crate::settings::{
    Acme, Cloudflare, DnsProvider, Issuer, LETS_ENCRYPT, LETS_ENCRYPT_STAGING, Local, Settings,
};
use crate::target::Target;
use crate::wanted::{self, ANNOTATION, Omission, Wanted};
use crate::{DAY, Error, HOUR};
use coracle_ingress_rules::issuance::State;
use coracle_ingress_rules::tls_secret::Leaf;
use serde_json::{Value, json};
use std::collections::BTreeSet;

const NOW: i64 = 1_900_000_000;
const ID: &str = "shop/tls";

fn names<T: FromIterator<String>>(text: &str) -> T {
    text.split_whitespace().map(str::to_owned).collect()
}

pub fn settings(parts: &str) -> Settings {
    let dns = parts.contains("dns").then(|| {
        DnsProvider::Cloudflare(Cloudflare {
            api: String::new(),
            token: String::new(),
        })
    });
    Settings {
        acme: parts.contains("acme").then(|| Acme {
            directory: if parts.contains("staging") {
                LETS_ENCRYPT_STAGING
            } else {
                LETS_ENCRYPT
            }
            .into(),
            dns,
            ..Acme::default()
        }),
        local: parts.contains("local").then(|| Local {
            domains: names("in.test"),
            ..Local::default()
        }),
        version: "1".into(),
    }
}

fn new_record(hosts: &str) -> Record {
    Record {
        authority: LETS_ENCRYPT.into(),
        names: names(hosts),
        ..Record::default()
    }
}

/// Its certificate lasts 365 days.
fn issued(hosts: &str, days_ago: i64) -> Record {
    let mut record = new_record(hosts);
    record.succeed(
        Authority::generate(None)
            .unwrap()
            .sign(&record.names, None, NOW - days_ago * DAY)
            .unwrap(),
    );
    record
}

fn invalid(name: &str) -> Error {
    Error::Validation {
        names: names(name),
        detail: String::new(),
        by_dns: false,
    }
}

fn failed(mut record: Record, error: &Error, time: i64) -> Record {
    schedule::fail(&mut record, error, "1", time);
    record
}

/// Through JSON, as a new leader gets them.
fn stored(records: &[&Record]) -> Records {
    records
        .iter()
        .map(|record| {
            (
                record.name(),
                serde_json::from_value(json!(record)).unwrap(),
            )
        })
        .collect()
}

fn attempt(record: &Record, other: &Record, now: i64) -> Attempt {
    let all = stored(&[other, record]);
    let record = &all[&record.name()];
    schedule::next_attempt(
        record,
        Issuer::Acme,
        schedule::rate_limit(record, &all),
        "1",
        now,
    )
}

fn secret_of(record: &Record) -> Value {
    Target::new(ID, &Value::Null).filled(ID, record.certificate.as_ref().unwrap())
}

fn wanting(hosts: &str) -> Wanted {
    Wanted {
        hosts: names(hosts),
        ..Wanted::default()
    }
}

fn plan_with(
    wanted: &Wanted,
    secret: &Value,
    records: &[&Record],
    cert_manager: Option<BTreeSet<String>>,
) -> Plan {
    // The cluster's own clock is years off, and must not count.
    let cluster = Cluster {
        settings: &settings("acme"),
        records: stored(records),
        cert_manager,
        now: NOW + 900 * DAY,
        authority_now: NOW,
        is_clock_confirmed: true,
    };
    cluster.plan(ID, wanted, &Target::new(ID, secret))
}

#[test]
#[rustfmt::skip]
fn attempts_wait_for_renewal_back_off_and_limits() {
    let fresh = || new_record("a.test");
    let paused = |record, is_shared| Record { pause: Some(Pause { until: NOW + DAY, is_shared, is_binding: true }), ..record };
    let four = Record { finalized_orders: History(vec![NOW - DAY; 4]), ..fresh() };
    let short_lived = Certificate { obtained: NOW - DAY, not_after: NOW + HOUR, ..Certificate::default() };
    let revoked = Certificate { obtained: NOW, not_after: NOW + DAY, suggested_renewal: Some(NOW), ..Certificate::default() };
    let often_invalid = (0..4).fold(new_record("a.test b.test"), |record, _| failed(record, &invalid("a.test"), NOW));
    let mut old_settings = fresh();
    schedule::fail(&mut old_settings, &invalid("a.test"), "0", NOW);

    for (case, record, other, want) in vec![
        ("new", fresh(), None, None),
        ("young", issued("a.test", 243), None, Some((Wait::Renewal, 8 * HOUR))),
        ("old", issued("a.test", 244), None, None),
        ("early renewal", Record { certificate: Some(revoked), ..fresh() }, None, None),
        ("down", failed(fresh(), &Error::Slow, NOW), None, Some((Wait::BackOff, 5))),
        ("refused", failed(fresh(), &invalid("a.test"), NOW), None, Some((Wait::BackOff, 60))),
        ("new settings", old_settings, None, None),
        ("failed by a wrong clock", failed(fresh(), &Error::Slow, NOW + 900 * DAY), None, None),
        ("paused", paused(fresh(), false), None, Some((Wait::RetryAfter, DAY))),
        ("another is paused", fresh(), Some(paused(new_record("b.test"), false)), None),
        ("all are paused", fresh(), Some(paused(new_record("b.test"), true)), Some((Wait::RetryAfter, DAY))),
        ("another authority", fresh(), Some(paused(Record::default(), true)), None),
        ("duplicates", four.clone(), None, Some((Wait::Duplicates, 6 * DAY))),
        ("the last is fetched", Record { order: Some(Order::default()), ..four.clone() }, None, None),
        ("short-lived", Record { certificate: Some(short_lived), ..four }, None, None),
        ("crash loop", Record { orders: History(vec![NOW; 10]), ..fresh() }, None, Some((Wait::Orders, HOUR))),
        ("hosts were edited", fresh(), Some(often_invalid.clone()), Some((Wait::FailedValidations, HOUR))),
        ("the good name", new_record("b.test"), Some(often_invalid), None),
    ] {
        let next = attempt(&record, &other.unwrap_or_default(), NOW);
        assert_eq!((next.time > NOW).then_some((next.wait, next.time - NOW)), want, "{case}");
    }
}

#[test]
#[rustfmt::skip]
fn the_owner_ends_every_pause_but_a_rate_limit_of_the_authority() {
    let fresh = || new_record("a.test");
    let paused = |is_binding| Record { pause: Some(Pause { until: NOW + DAY, is_shared: false, is_binding }), ..fresh() };
    let often_invalid = (0..4).fold(fresh(), |record, _| failed(record, &invalid("a.test"), NOW));

    for (case, mut record, is_ended) in [
        ("back-off", failed(fresh(), &Error::Slow, NOW), true),
        ("failed validations", often_invalid, true),
        ("orders", Record { orders: History(vec![NOW; 10]), ..fresh() }, true),
        ("duplicates", Record { finalized_orders: History(vec![NOW; 4]), ..fresh() }, true),
        ("an estimate", paused(false), true),
        ("a rate limit", paused(true), false),
    ] {
        assert!(attempt(&record, &record, NOW).time > NOW, "{case}");
        schedule::end_pauses(&mut record);
        assert_eq!(attempt(&record, &record, NOW).time <= NOW, is_ended, "{case}");
    }
}

#[test]
fn an_order_outlasts_outages_but_not_for_ever() {
    let open = Record {
        order: Some(Order::default()),
        ..new_record("a.test")
    };
    for (error, attempts, is_kept) in [
        (Error::Slow, 20, true),
        (Error::Slow, 24, false),
        (invalid("a.test"), 1, false),
    ] {
        let record = (0..attempts).fold(open.clone(), |record, _| failed(record, &error, NOW));
        assert_eq!(record.order.is_some(), is_kept, "{error}: {attempts}");
    }
}

proptest::proptest! {
    #[test]
    fn attempts_without_back_off_keep_to_the_limits(steps in proptest::collection::vec((1..900i64, proptest::bool::weighted(0.1)), 100)) {
        let mut record = new_record("a.test");
        let mut now = NOW;
        let mut failures = Vec::new();
        for (pause, succeeds) in steps {
            now += pause;
            record.failure = None;
            record.request_renewal();
            if attempt(&record, &record, now).time > now {
                continue;
            }
            if succeeds {
                record.finalized_orders.add(now);
                record.succeed(Certificate { obtained: now, not_after: now + 90 * DAY, ..Certificate::default() });
            } else {
                record = failed(record, &invalid("a.test"), now);
                failures.push(now);
            }
        }
        proptest::prop_assert!(record.finalized_orders.0.len() < 5);
        proptest::prop_assert!(failures.windows(5).all(|times| times[4] - times[0] >= HOUR));
    }
}

#[test]
#[rustfmt::skip]
fn names_go_to_their_authority() {
    for (parts, hosts, issuer, want, omission) in [
        ("acme local", "a.test bin.test", Issuer::Acme, "a.test bin.test", None),
        ("acme local", "*.in.test a.home.arpa nas", Issuer::Local, "*.in.test a.home.arpa nas", None),
        ("acme local", "a.lan a.test", Issuer::Acme, "a.test", Some(Omission::Mixed("a.lan".into()))),
        ("acme", "a.lan a.test", Issuer::Acme, "a.test", Some(Omission::Private("a.lan".into()))),
        ("local", "a.lan a.test", Issuer::Local, "a.lan", Some(Omission::Public("a.test".into()))),
        ("acme", "*.a.test b.a.test", Issuer::Acme, "b.a.test", Some(Omission::Wildcard("*.a.test".into()))),
        ("acme dns", "a.test b.a.test *.a.test", Issuer::Acme, "*.a.test a.test", None),
        ("acme local", "192.0.2.1 a.lan", Issuer::Local, "a.lan", Some(Omission::Address("192.0.2.1".into()))),
        ("acme", "", Issuer::Local, "", Some(Omission::NoHosts)),
    ] {
        let request = wanted::request(&names(hosts), &settings(parts));
        assert_eq!((request.issuer, request.names, request.omission), (issuer, names(want), omission), "{hosts}");
    }
}

#[test]
fn ingresses_share_secrets() {
    let class =
        json!({"metadata": {"name": "ours"}, "spec": {"controller": "coracle.dev/ingress"}});
    let ingress = |class: &str, choice: Option<&str>, tls: Value| {
        json!({"metadata": {"namespace": "shop", "annotations": {ANNOTATION: choice}},
            "spec": {"ingressClassName": class, "tls": tls, "rules": [{"host": "r.test"}, {"host": "s.test"}, {}]}})
    };
    let entry = |host: &str| json!([{"secretName": "tls", "hosts": [host]}]);
    let ingresses = [
        ingress("ours", None, entry("A.test")),
        ingress(
            "ours",
            None,
            json!([{"secretName": "tls"}, {"hosts": ["s.test"]}, {"secretName": "../a"}]),
        ),
        ingress("theirs", None, entry("b.test")),
        ingress("theirs", Some("true"), entry("c.test")),
    ];

    let all = wanted::secrets(&ingresses, &[class]);
    assert_eq!(all.keys().collect::<Vec<_>>(), [ID]);
    assert_eq!(all[ID].hosts, names("a.test c.test r.test"));
}

#[test]
#[rustfmt::skip]
fn only_our_own_secrets_are_written() {
    let record = issued("a.test", 1);
    let older = secret_of(&issued("a.test", 400));
    let mut replaced = secret_of(&record);
    replaced["data"] = older["data"].clone();
    let mut broken_key = secret_of(&record);
    broken_key["data"]["tls.key"] = json!("");
    let copied = Target::new(ID, &Value::Null).filled("other/tls", record.certificate.as_ref().unwrap());
    let brought = json!({"metadata": {"annotations": {"cert-manager.io/issuer-name": "a"}}, "data": older["data"]});
    let plain = || Wanted { hosts: names("a.test"), ..Wanted::default() };
    let annotated = || Wanted { asks_cert_manager: true, ..plain() };

    for (case, wanted, secret, cert_manager, state, is_written) in [
        ("current", plain(), secret_of(&record), None, State::Ready, false),
        ("deleted", plain(), Value::Null, None, State::Ready, true),
        ("outdated", plain(), older, None, State::Ready, true),
        ("broken key", plain(), broken_key, None, State::Ready, true),
        ("replaced", plain(), replaced, None, State::Foreign, false),
        ("copied", plain(), copied, None, State::Foreign, false),
        ("brought along", annotated(), brought.clone(), None, State::Orphaned, false),
        ("cert-manager's", annotated(), brought, Some(""), State::Foreign, false),
        ("annotated", annotated(), Value::Null, None, State::Ready, true),
        ("annotated and installed", annotated(), Value::Null, Some(""), State::Foreign, false),
        ("installed", plain(), Value::Null, Some(""), State::Ready, true),
        ("a Certificate's", plain(), Value::Null, Some(ID), State::Foreign, false),
        ("demanded", Wanted { is_demanded: true, ..annotated() }, Value::Null, Some(ID), State::Ready, true),
        ("declined", Wanted { is_declined: true, ..plain() }, Value::Null, None, State::Foreign, false),
    ] {
        let plan = plan_with(&wanted, &secret, &[&record], cert_manager.map(names));
        assert_eq!((plan.entry.state, plan.write.is_some()), (state, is_written), "{case}");
        assert!(plan.needs.iter().all(|need| need.delay > 0), "{case}");
    }
}

#[test]
#[rustfmt::skip]
fn a_bad_name_does_not_hold_up_the_others() {
    let both = "a.test bad.test";
    let wanted = Wanted { hosts: names(both), ..Wanted::default() };
    let good = issued("a.test", 1);
    let lasting = issued(both, 300);
    let ending = issued(both, 360);

    for (case, record, secret, needs, is_written) in [
        ("first order", new_record(both), Value::Null, 2, true),
        ("the old certificate stays", lasting.clone(), secret_of(&lasting), 1, false),
        ("an adopted one stays", new_record(both), secret_of(&lasting), 2, false),
        ("until its last days", ending.clone(), secret_of(&ending), 2, true),
    ] {
        let plan = plan_with(&wanted, &secret, &[&failed(record, &invalid("bad.test"), NOW), &good], None);
        assert_eq!((plan.entry.state, plan.needs.len()), (State::Failed, needs), "{case}");
        assert_eq!(plan.write, is_written.then(|| secret_of(&good)), "{case}");
    }
}

fn problem(kind: &str, detail: &str) -> Error {
    let document = json!({"type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail});
    Error::from(serde_json::from_value::<instant_acme::Problem>(document).unwrap())
}

#[test]
#[rustfmt::skip]
fn refusals_are_charged_to_the_names_in_their_text() {
    let ordered: Vec<String> = names("*.w.test a.test b.a.test x.c.test y.c.test");
    for (kind, detail, want) in [
        ("rejectedIdentifier", r#"Cannot issue for "b.a.test": forbidden"#, "b.a.test"),
        ("rejectedIdentifier", "disallowed [*.w.test]", "*.w.test"),
        ("caa", "CAA for X.c.test: the record of c.test forbids it.", "x.c.test"),
        ("rateLimited", r#"too many failed authorizations (5) for "a.test""#, "a.test"),
        ("rateLimited", r#"too many certificates (50) for "c.test""#, "x.c.test y.c.test"),
        ("rateLimited", "paused for a.test, y.c.test and others. Visit: https://ca.test/unpause?jwt=a.b.c", "a.test y.c.test"),
        ("rateLimited", "too many new orders: see https://a.test/limits", ""),
        ("invalidContact", "owner@a.test is invalid", ""),
    ] {
        assert_eq!(problem(kind, detail).bad_names(&ordered).join(" "), want, "{detail}");
    }
}

#[test]
fn the_link_for_a_paused_name_stays_whole() {
    let link = format!("https://ca.test/sfe/v1/unpause?jwt={}", "a".repeat(5500));
    let error = problem(
        "rateLimited",
        &format!("no certificates for b.test. Visit: {link}"),
    );
    let record = failed(new_record("a.test b.test"), &error, NOW);

    let plan = plan_with(&wanting("a.test b.test"), &Value::Null, &[&record], None);
    assert_eq!(plan.entry.state, State::Failed);
    assert!(plan.entry.reason.contains("paused b.test"));
    assert!(plan.entry.advice.split(' ').any(|word| word == link));
    assert_eq!(plan.needs[1].record.names, ["a.test"]);
}

#[test]
#[rustfmt::skip]
fn the_good_names_are_ordered_at_once() {
    let both = "a.test bad.test";
    let one_failed = failed(new_record(both), &invalid("bad.test"), NOW);
    let undecided = Error::Undecided { names: names("bad.test"), detail: String::new() };
    let used_up = (0..4).fold(new_record("bad.test"), |record, _| failed(record, &invalid("bad.test"), NOW));

    for (case, record) in [
        ("no result", failed(new_record(both), &undecided, NOW)),
        ("later all have failed", failed(one_failed, &invalid(both), NOW)),
        ("it has failed in other orders", used_up),
    ] {
        let plan = plan_with(&wanting(both), &Value::Null, &[&record], None);
        let last = plan.needs.last().unwrap();
        assert_eq!(last.record.names, ["a.test"], "{case}");
        assert!(last.delay <= 0, "{case}");
    }
}

#[test]
fn the_leader_wakes_for_the_last_days_of_a_certificate_with_a_bad_name() {
    let both = "a.test bad.test";
    let record = failed(issued(both, 350), &invalid("bad.test"), NOW);
    let plan = plan_with(&wanting(both), &secret_of(&record), &[&record], None);
    assert_eq!(
        plan.needs[0].fallback_delay,
        Some(15 * DAY - 365 * DAY / 30)
    );
}

#[test]
fn unusable_certificates_are_refused() {
    let good = issued("a.test", 0).certificate.unwrap();
    let other_key = issued("a.test", 0).certificate.unwrap().key;
    for (key, hosts, now) in [
        (&other_key, "a.test", NOW),
        (&good.key, "a.test b.test", NOW),
        (&good.key, "a.test", good.not_after),
    ] {
        assert!(
            Certificate::new(
                good.chain.clone(),
                key.clone(),
                &names::<Vec<_>>(hosts),
                now
            )
            .is_err()
        );
    }
}

#[test]
fn the_local_authority_survives_a_wrong_clock() {
    assert!(matches!(
        Authority::generate(None).unwrap().sign(&[], None, DAY),
        Err(Error::ClockBehind)
    ));

    let from_the_future = issued("a.lan", -900);
    assert!(schedule::next_attempt(&from_the_future, Issuer::Local, None, "1", NOW).time <= NOW);
}

#[test]
fn adoption_is_advised_only_where_it_works() {
    for (secret, command) in [
        (json!({"type": "kubernetes.io/tls"}), "tls adopt shop/tls"),
        (
            json!({"type": "kubernetes.io/tls", "immutable": true}),
            "-n shop delete secret tls",
        ),
        (json!({"type": "Opaque"}), "-n shop delete secret tls"),
    ] {
        let advice = plan_with(&wanting("a.test"), &secret, &[], None)
            .entry
            .advice;
        assert!(advice.contains(command), "{advice}");
    }
}

#[test]
fn a_local_certificate_from_a_clock_that_jumped_is_valid_at_the_true_time() {
    let authority = Authority::generate(None).unwrap();
    let good = issued("a.lan", 10);
    for (jump_days, suits_apple) in [
        (240, true),
        (700, true),
        (3650, false),
        (-2, true),
        (-730, true),
    ] {
        let signed = authority.sign(
            &good.names,
            good.certificate.as_ref(),
            NOW + jump_days * DAY,
        );
        let leaf = Leaf::of(&json!({"data": signed.unwrap().secret_data()})).unwrap();

        assert!(
            (leaf.not_before..leaf.not_after).contains(&NOW),
            "{jump_days}"
        );
        assert_eq!(
            leaf.not_after - leaf.not_before < 825 * DAY,
            suits_apple,
            "{jump_days}"
        );
    }
}

#[test]
fn an_unconfirmed_clock_costs_no_acme_certificate() {
    let settings = settings("acme");
    let good = issued("a.test b.test", 1);
    let expired = issued("a.test", 400);
    let cluster = |days: i64, is_clock_confirmed| Cluster {
        settings: &settings,
        records: stored(&[&good, &expired]),
        cert_manager: None,
        now: NOW + days * DAY,
        authority_now: NOW + days * DAY,
        is_clock_confirmed,
    };
    assert!(!cluster(900, false).may_forget(&good, true));
    assert!(cluster(900, true).may_forget(&good, true));

    let target = Target::new(ID, &secret_of(&good));
    assert_eq!(
        cluster(-300, false)
            .plan(ID, &wanting("a.test"), &target)
            .write,
        None
    );
}

#[test]
fn a_change_to_a_less_trusted_authority_is_a_loss() {
    for (host, source, old, new, want) in [
        ("a.in.test", LETS_ENCRYPT, "acme", "acme local", true),
        ("a.test", LETS_ENCRYPT, "acme", "acme local", false),
        ("a.test", LETS_ENCRYPT, "acme", "acme staging", true),
        ("a.test", LETS_ENCRYPT, "", "acme staging", true),
        ("a.test", LETS_ENCRYPT, "acme", "acme dns", false),
        ("a.test", LETS_ENCRYPT, "acme", "", false),
        (
            "a.test",
            LETS_ENCRYPT_STAGING,
            "acme staging",
            "acme",
            false,
        ),
        ("a.lan", "https://ca.lan/acme", "", "local", true),
        ("a.in.test", "digest", "acme local", "acme", false),
        (
            "a.in.test",
            "digest",
            "acme staging local",
            "acme staging",
            true,
        ),
    ] {
        let source = Record {
            authority: source.into(),
            ..Record::default()
        };
        assert_eq!(
            is_loss(host, Some(&source), &settings(old), &settings(new)),
            want,
            "{host}: from {old} to {new}"
        );
    }
}

#[test]
fn the_local_authority_signs_only_what_its_constraints_permit() {
    let names = names::<Vec<String>>;
    let signs = |authority: &Authority, name| authority.sign(&names(name), None, NOW).is_ok();
    let constraints =
        crate::constraints::Constraints::new(&names("fritz.box"), names("nas box a.test"));
    let first = Authority::generate(Some(&constraints)).unwrap();
    assert_eq!(first.constraints().unwrap(), Some(constraints));
    for name in ["a.lan", "*.a.fritz.box", "nas"] {
        assert!(signs(&first, name), "{name}");
    }
    for name in ["a.test", "a.nas", "box", "printer", "plan"] {
        assert!(!signs(&first, name), "{name}");
    }

    let second = first.adapted(&names("a.test"), names("printer")).unwrap();
    assert!(signs(&second, "a.test nas printer") && !signs(&second, "fritz.box"));

    let unconstrained = Authority::generate(None).unwrap();
    let certificate = unconstrained.certificate.clone();
    assert_eq!(
        unconstrained.adapted(&[], Vec::new()).unwrap().certificate,
        certificate
    );
}
