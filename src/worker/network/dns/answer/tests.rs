use super::*;
use crate::catalog::{Service, ServiceEndpoints, Slice};
use serde_json::{Value, json};
use std::sync::Arc;

fn service(name: &str, spec: Value, slices: &[Value]) -> Arc<ServiceEndpoints> {
    let aliases = match name {
        "web" => "Shop_Web_1, www.a.b.example.,both,late,db-0.db",
        "early" => "both,web",
        "late" => "later",
        _ => "",
    };
    let annotations = json!({coracle_records::compose::ALIASES: aliases});
    let service: Service = serde_json::from_value(
        json!({"metadata": {"namespace": "shop", "name": name, "annotations": annotations}, "spec": spec}),
    )
    .unwrap();
    let slice = |slice: &Value| {
        let mut object = json!({"metadata": {"namespace": "shop", "name": "x"}});
        json_patch::merge(&mut object, slice);
        Arc::new(serde_json::from_value::<Slice>(object).unwrap())
    };
    Arc::new(ServiceEndpoints {
        service: Arc::new(service),
        slices: slices.iter().map(slice).collect(),
    })
}

fn view() -> View {
    let pods = json!({
        "ports": [{"name": "db", "port": 5432}],
        "endpoints": [
            {"addresses": ["10.42.0.5"], "hostname": "db-0"},
            {"addresses": ["10.42.0.6"], "hostname": "db-1", "conditions": {"ready": false}},
            {"addresses": ["10.42.0.7"]},
            {"addresses": ["fd00::7"]},
        ],
    });
    let late = json!({"endpoints": [{"addresses": ["10.42.0.9"], "conditions": {"ready": false}}]});
    View::new([
        service(
            "web",
            json!({"clusterIP": "10.43.0.7", "clusterIPs": ["10.43.0.7", "fd01::7"], "ports": [
                {"name": "http", "port": 80}, {"name": "quic", "port": 443, "protocol": "UDP"},
            ]}),
            &[],
        ),
        service("db", json!({"clusterIP": "None"}), &[pods.clone(), pods]),
        service(
            "late",
            json!({"clusterIP": "None"}),
            std::slice::from_ref(&late),
        ),
        service(
            "early",
            json!({"clusterIP": "None", "publishNotReadyAddresses": true}),
            &[late],
        ),
        service(
            "out",
            json!({"type": "ExternalName", "externalName": "www.example.com"}),
            &[],
        ),
        service(
            "odd",
            json!({"type": "ExternalName", "externalName": "192.0.2.1"}),
            &[],
        ),
    ])
}

fn zone() -> Zone {
    Zone {
        server: "10.43.0.10".parse().unwrap(),
        ranges: vec!["10.42.0.0/15".parse().unwrap()],
    }
}

fn look_up(name: &str, kind: RecordType, rotation: usize) -> Lookup {
    let question = Query::query(Name::from_ascii(name).unwrap(), kind);
    answer(&question, &view(), &zone(), rotation).unwrap()
}

/// The answer's code and its records' data, in the format of `dig +short`.
fn short(name: &str, kind: RecordType) -> String {
    match look_up(name, kind, 0) {
        Lookup::Reply(reply) => {
            let data: Vec<String> = reply
                .answers
                .iter()
                .map(|answer| answer.data.to_string())
                .collect();
            match reply.code {
                ResponseCode::NoError if data.is_empty() => {
                    assert_eq!(reply.authorities[0].record_type(), RecordType::SOA);
                    "NODATA".to_owned()
                }
                ResponseCode::NXDomain => {
                    assert_eq!(reply.authorities[0].record_type(), RecordType::SOA);
                    "NXDOMAIN".to_owned()
                }
                _ => data.join(", "),
            }
        }
        Lookup::Alias { target, .. } => format!("alias {target}"),
        Lookup::Outside => "outside".to_owned(),
    }
}

#[test]
fn answers_match_the_specification() {
    use RecordType::{A, AAAA, CNAME, MX, NS, PTR, SRV, TXT};
    for (name, kind, want) in [
        ("dns-version.cluster.local.", TXT, "1.0.1"),
        ("cluster.local.", NS, "ns.dns.cluster.local."),
        ("cluster.local.", A, "NODATA"),
        ("ns.dns.cluster.local.", A, "10.43.0.10"),
        ("svc.cluster.local.", A, "NODATA"),
        ("shop.svc.cluster.local.", A, "NODATA"),
        ("none.svc.cluster.local.", A, "NXDOMAIN"),
        ("web.shop.svc.cluster.local.", A, "10.43.0.7"),
        ("WEB.Shop.SVC.cluster.local.", A, "10.43.0.7"),
        ("web.shop.svc.cluster.local.", AAAA, "fd01::7"),
        ("web.shop.svc.cluster.local.", MX, "NODATA"),
        ("web.none.svc.cluster.local.", A, "NXDOMAIN"),
        ("a.web.shop.svc.cluster.local.", A, "NXDOMAIN"),
        (
            "_http._tcp.web.shop.svc.cluster.local.",
            SRV,
            "0 100 80 web.shop.svc.cluster.local.",
        ),
        (
            "_quic._udp.web.shop.svc.cluster.local.",
            SRV,
            "0 100 443 web.shop.svc.cluster.local.",
        ),
        ("_quic._tcp.web.shop.svc.cluster.local.", SRV, "NXDOMAIN"),
        ("_http._tcp.web.shop.svc.cluster.local.", A, "NODATA"),
        ("db.shop.svc.cluster.local.", A, "10.42.0.5, 10.42.0.7"),
        ("db.shop.svc.cluster.local.", AAAA, "fd00::7"),
        ("db-0.db.shop.svc.cluster.local.", A, "10.42.0.5"),
        ("db-1.db.shop.svc.cluster.local.", A, "NXDOMAIN"),
        ("10-42-0-7.db.shop.svc.cluster.local.", A, "10.42.0.7"),
        ("late.shop.svc.cluster.local.", A, "NXDOMAIN"),
        ("early.shop.svc.cluster.local.", A, "10.42.0.9"),
        ("out.shop.svc.cluster.local.", A, "alias www.example.com."),
        ("out.shop.svc.cluster.local.", CNAME, "www.example.com."),
        ("out.shop.svc.cluster.local.", MX, "NODATA"),
        ("odd.shop.svc.cluster.local.", A, "NXDOMAIN"),
        ("10-42-0-5.shop.pod.cluster.local.", A, "10.42.0.5"),
        (
            "7.0.43.10.in-addr.arpa.",
            PTR,
            "web.shop.svc.cluster.local.",
        ),
        ("7.0.43.10.in-addr.arpa.", A, "NODATA"),
        (
            "5.0.42.10.in-addr.arpa.",
            PTR,
            "db-0.db.shop.svc.cluster.local.",
        ),
        ("99.0.42.10.in-addr.arpa.", PTR, "NXDOMAIN"),
        ("1.1.168.192.in-addr.arpa.", PTR, "outside"),
        ("42.10.in-addr.arpa.", PTR, "outside"),
        ("www.example.com.", A, "outside"),
        (".", NS, "outside"),
    ] {
        assert_eq!(short(name, kind), want, "{name} {kind}");
    }
}

#[test]
fn headless_services_have_no_duplicate_records() {
    let Lookup::Reply(reply) = look_up("_db._tcp.db.shop.svc.cluster.local.", RecordType::SRV, 0)
    else {
        panic!("a reply");
    };
    let data: Vec<String> = reply
        .answers
        .iter()
        .map(|answer| answer.data.to_string())
        .collect();
    let host = |name: &str| format!("0 100 5432 {name}.db.shop.svc.cluster.local.");
    assert_eq!(data, [host("10-42-0-7"), host("db-0"), host("fd00--7")]);
    assert_eq!(reply.additionals.len(), 3);
}

#[test]
fn rotates_addresses() {
    let first = |rotation| match look_up("db.shop.svc.cluster.local.", RecordType::A, rotation) {
        Lookup::Reply(reply) => reply.answers[0].data.to_string(),
        other => panic!("{other:?}"),
    };
    assert_ne!(first(0), first(1));
    assert_eq!(first(0), first(2));
}

#[test]
fn aliases_answer_where_no_service_has_the_name() {
    for (name, want) in [
        ("shop_WEB_1.Shop.SVC", "10.43.0.7"),
        ("www.a.b.example.shop.svc", "10.43.0.7"),
        ("both.shop.svc", "10.42.0.9, 10.43.0.7"),
        ("web.shop.svc", "10.43.0.7"),
        ("db-0.db.shop.svc", "10.42.0.5"),
        ("late.shop.svc", "NXDOMAIN"),
        ("later.shop.svc", "NXDOMAIN"),
        ("a.both.shop.svc", "NXDOMAIN"),
        ("both.other.svc", "NXDOMAIN"),
        ("both.shop.pod", "NXDOMAIN"),
    ] {
        assert_eq!(
            short(&format!("{name}.cluster.local."), RecordType::A),
            want,
            "{name}"
        );
    }
    assert_eq!(
        short("both.shop.svc.cluster.local.", RecordType::MX),
        "NODATA"
    );
}
