use super::*;
use proptest::prelude::*;
use serde_json::{Value, json};

fn reading(data: Value) -> Reading {
    read(&json!({"data": data}))
}

/// An address as `name` asks for its reverse name.
fn ask(reading: &Reading, name: &str) -> String {
    let nodes = HostTable::of_nodes([("pi", [192, 0, 2, 100].into())]);
    let kind = name
        .parse()
        .map_or(QuestionType::Ipv4, QuestionType::Reverse);
    let name = match kind {
        QuestionType::Ipv4 => format!("{name}."),
        _ => format!(
            "{}.in-addr.arpa.",
            name.rsplit('.').collect::<Vec<_>>().join(".")
        ),
    };

    let decision = reading.rules.decide(Question { name: &name, kind }, &nodes);
    let action = match decision.action {
        Action::Addresses { addresses, ttl } => format!("{addresses:?} {ttl}"),
        Action::Names { names, .. } => names.join(" "),
        Action::Forward { upstream: None, .. } => "outside".to_owned(),
        Action::Forward {
            upstream: Some(upstream),
            cache_seconds,
        } => format!("{:?} {cache_seconds}", upstream.servers),
        other => format!("{other:?}"),
    };
    format!("{}{action}", decision.rewritten.unwrap_or_default())
}

const SERVERS: &str = r#"
Home.Test:53, local { # the LAN
  forward . 192.0.2.53 [2001:db8::1]:5353 {
    except private.home.test
  }
  errors
  cache 20
  hosts /etc/coredns/custom/lan {
    192.0.2.1 NAS.home.test files.home.test
    ttl 60
    fallthrough home.test
  }
}
lab.home.test {
  hosts {
    192.0.2.3 a.lab.home.test
    no_reverse
  }
}
198.51.100.0/23 2001:db8::/32 { forward . 192.0.2.54 }
apps.test {
  template IN A {
    match "^[a-z]+\.apps\.test\.$"
    answer "{{ .Name }} 5 IN A 192.0.2.4"
  }
}
"#;

const OVERRIDE: &str = r"
rewrite name git.test git.dev.svc.cluster.local
rewrite continue name suffix .old.test .new.test answer auto
rewrite stop {
  name regex (.*)\.new\.test {1}.a.svc.cluster.local
  answer name (.*)\.a\.svc\.cluster\.local {1}.new.test
}
template ANY ANY ads.test { rcode NXDOMAIN }
forward corp.test 192.0.2.55
";

#[test]
fn names_follow_their_blocks_however_the_text_was_saved() {
    let forwarded = "[192.0.2.53:53, [2001:db8::1]:5353] 20";
    for (start, end, space) in [("", "\n", "  "), ("\u{feff}", "\r\n", "\t\u{a0}")] {
        let saved = |text: &str| {
            format!(
                "{start}{}",
                text.trim().replace('\n', end).replace("  ", space)
            )
        };
        let reading = reading(json!({
            "a.server": saved(SERVERS), "a.override": saved(OVERRIDE), "lan": saved("192.0.2.2 tv.home.test\n# end"),
        }));
        assert_eq!(reading.issues, []);

        for (name, expected) in [
            ("nas.home.test", "[192.0.2.1] 60"),
            ("tv.home.test", "[192.0.2.2] 60"),
            ("192.0.2.1", "nas.home.test. files.home.test."),
            ("other.home.test", forwarded),
            ("a.private.home.test", "Fail"),
            ("myhome.test", "outside"),
            ("printer.local", "Fail"),
            ("a.b.svc.cluster.local", "Cluster"),
            ("a.lab.home.test", "[192.0.2.3] 3600"),
            ("b.lab.home.test", "Fail"),
            ("192.0.2.3", "outside"),
            ("198.51.101.7", "[192.0.2.54:53] 0"),
            ("198.51.102.7", "outside"),
            ("1.8.b.d.0.1.0.0.2.ip6.arpa", "[192.0.2.54:53] 0"),
            ("shop.apps.test", "[192.0.2.4] 5"),
            ("a.shop.apps.test", "Fail"),
            ("git.test", "git.dev.svc.cluster.local.Cluster"),
            ("web.old.test", "web.a.svc.cluster.local.Cluster"),
            ("x.ads.test", "NoSuchName"),
            ("x.corp.test", "[192.0.2.55:53] 30"),
            ("pi", "[192.0.2.100] 60"),
            ("192.0.2.100", "pi."),
        ] {
            assert_eq!(ask(&reading, name), expected, "{name}");
        }
    }
}

#[test]
fn a_forward_can_force_tcp() {
    let reading = reading(json!({"a.override": "forward . 192.0.2.1 { force_tcp }"}));
    assert_eq!(reading.issues, []);
    assert_eq!(ask(&reading, "a.test"), "[192.0.2.1:53] 30");
    assert!(reading.rules.upstreams().all(|own| own.forces_tcp));
}

#[test]
fn a_block_with_a_mistake_fails_its_zone() {
    let many = format!("hosts {{ 192.0.2.1 {} }}", "a.test ".repeat(5000));
    for (line, words) in [
        ("file db.test", "line 3: `file db.test` is not supported"),
        ("forward . pihole.dns.svc", "clusterIP"),
        ("forward 192.0.2.1 192.0.2.2", "a domain or a dot"),
        ("forward . 127.0.0.1", "CoreDNS itself"),
        ("forward . 192.0.2.1 { next NXDOMAIN }", "next"),
        ("hosts { 192.0.2.256 a.test }", "an IP address"),
        ("hosts { 192.0.2.1 *.a.test }", "wildcard"),
        ("hosts /etc/hosts", "not a key"),
        ("rewrite type ANY A", "not supported"),
        ("rewrite name regex ( a", "regular expression"),
        ("rewrite name regex a {1}.b", "a domain name"),
        (&many, "more than 4096"),
    ] {
        let text = format!(
            "a.test {{\nforward . 192.0.2.9\n{line}\n}}\nb.test {{ hosts {{ 192.0.2.1 b.test }} }}"
        );
        let reading = reading(json!({"a.server": text}));
        assert!(
            reading.issues[0].to_string().contains(words),
            "{:?}",
            reading.issues
        );
        assert_eq!(ask(&reading, "x.a.test"), "Fail", "{line}");
        assert_eq!(ask(&reading, "c.test"), "outside", "{line}");
        assert_eq!(ask(&reading, "b.test"), "[192.0.2.1] 3600", "{line}");
    }
}

#[test]
#[rustfmt::skip]
fn skipped_text_fails_its_own_names() {
    let large = format!("#{}\nhosts {{\n192.0.2.1 a.test\nfallthrough\n}}", "ä".repeat(40_000));
    let large_server = format!("#{}\ntest {{\nforward . 192.0.2.1\n}}", "ä".repeat(40_000));
    for (key, text, words, own, others) in [
        ("a.server", "a.test:5353 { forward . 192.0.2.1 }", "port 53", "outside", "outside"),
        ("a.server", ".:53 { forward . 192.0.2.1 }", "built in", "Fail", "Fail"),
        ("a.server", ".:53 { log .\nhosts { 192.0.2.1 a.test }\nforward . /etc/resolv.conf }", "built in", "Fail", "outside"),
        ("a.server", "a.test { forward . 192.0.2.1", "brace", "Fail", "outside"),
        ("a.server", "forward . 192.0.2.1", ".override", "Fail", "Fail"),
        ("a.server", &large_server, "64 KiB", "Fail", "outside"),
        ("a.override", "a.test { forward . 192.0.2.1 }", ".server", "Fail", "outside"),
        ("a.override", "hosts { 192.0.2.1 a.test }", "fallthrough", "Fail", "outside"),
        ("a.override", "hosts /etc/coredns/custom/lan", "fallthrough", "Fail", "outside"),
        ("a.override", "hosts { 192.0.2.256 a.test\nfallthrough }", "an IP address", "Fail", "outside"),
        ("a.override", "forward a.test 192.0.2.1 { next NXDOMAIN }", "next", "Fail", "outside"),
        ("a.override", "forward . pihole.dns.svc", "clusterIP", "Fail", "Fail"),
        ("a.override", "forward . /etc/resolv.conf { force_tcp }", "force_tcp", "outside", "outside"),
        ("a.override", "file /etc/coredns/custom/lan a.test", "not supported", "Fail", "outside"),
        ("a.override", "rewrite name a.test 192.0.2.1", "hosts", "Fail", "outside"),
        ("a.override", r"rewrite name regex (.*)\.test\.$ {2}.b", "a domain name", "Fail", "outside"),
        ("a.override", r#"template IN CNAME { match "^a[.]test[.]$" }"#, "not supported", "Fail", "outside"),
        ("a.override", "bufsize 1232\nforward a.test 192.0.2.1", "It is skipped", "[192.0.2.1:53] 30", "outside"),
        ("a.override", "acl a.test { block }\nhosts { 192.0.2.1 a.test\nfallthrough }", "acl", "Fail", "outside"),
        ("a.override", "log", "`log` has no effect", "outside", "outside"),
        ("a.override", &large, "64 KiB", "Fail", "outside"),
        ("Corefile", "a.test { forward . 192.0.2.1 }", "must end in", "outside", "outside"),
    ] {
        let reading = reading(json!({key: text, "lan": "192.0.2.1 a.test"}));
        assert!(reading.issues[0].to_string().contains(words), "{:?}", reading.issues);
        assert_eq!([ask(&reading, "a.test"), ask(&reading, "b.example")], [own, others], "{:?}", reading.issues);
    }

    // `a.test {` and a comment in Latin-1.
    let binary = read(&json!({"binaryData": {"a.server": "YS50ZXN0IHsgI+Q="}}));
    assert_eq!(ask(&binary, "a.test"), "Fail");
}

#[test]
fn protected_names_are_never_forwarded_in_plain_text() {
    for (key, text, others) in [
        (
            "a.server",
            "a.test { forward . 192.0.2.1 tls://192.0.2.2 }",
            "outside",
        ),
        (
            "a.server",
            "a.test { forward . 192.0.2.1 { tls_servername x } }",
            "outside",
        ),
        (
            "a.server",
            "a.test { acl { block }\nforward . 192.0.2.1 }",
            "outside",
        ),
        (
            "a.server",
            "a.test{\nforward . tls://192.0.2.1\n}",
            "outside",
        ),
        (
            "a.server",
            "b.test {\na.test { forward . tls://192.0.2.1 }",
            "outside",
        ),
        (
            "a.server",
            "test { forward . 192.0.2.1 }\na.test { grpc . 192.0.2.1 }",
            "outside",
        ),
        ("a.override", "forward a.test tls://192.0.2.1", "outside"),
        ("a.override", "forward . tls://192.0.2.1", "Fail"),
    ] {
        let reading = reading(json!({key: text}));
        assert_eq!(reading.issues[0].effect, Effect::NamesFail, "{text}");
        assert_eq!(ask(&reading, "x.a.test"), "Fail", "{text}");
        assert_eq!(ask(&reading, "b.example"), others, "{text}");
        assert_eq!(ask(&reading, "pi"), "[192.0.2.100] 60");
    }
}

proptest! {
    #[test]
    fn no_damage_takes_the_names_of_the_cluster(
        edits in prop::collection::vec((any::<prop::sample::Index>(), "[{}\"#.\n]|tls://a|\\PC{0,3}"), 0..6),
    ) {
        let mut words: Vec<&str> = SERVERS.split(' ').collect();
        for (index, word) in &edits {
            *index.get_mut(&mut words) = word;
        }

        let reading = reading(json!({"a.server": words.join(" "), "lan": ""}));
        prop_assert_eq!(ask(&reading, "a.b.svc.cluster.local"), "Cluster");
        prop_assert!(!reading.issues.is_empty() || !reading.rules.servers.is_empty());
        prop_assert!(reading.issues.iter().all(|issue| issue.to_string().chars().count() < 256));
    }
}
