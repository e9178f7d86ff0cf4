//! What the objects' status says.

use super::{GATEWAY, cluster, status, with_pool};
use crate::tests::guards::assert_has;
use coracle_ingress_rules::gateway::objects::Name;
use coracle_ingress_rules::gateway::{Assignment, Kind, resolve, service_name};
use serde_json::json;

#[test]
fn a_route_says_why_it_is_not_served() {
    let gateway = "Gateway n/door gatewayClassName: coracle, listeners: [{name: http, hostname: '*.b', port: 80, protocol: HTTP}]";
    for (name, fields, expected) in [
        ("n/r", "rules: [{to: web}]", "!False"),
        (
            "n/r",
            "parentRefs: [{name: door, sectionName: https}]",
            "NoMatchingParent|it has http",
        ),
        (
            "n/r",
            "parentRefs: [{name: door, port: 81}]",
            "NoMatchingParent",
        ),
        (
            "far/r",
            "rules: [{to: web}]",
            "NotAllowedByListeners|allowedRoutes",
        ),
        (
            "n/r",
            "hostnames: [b]",
            "NoMatchingListenerHostname|only *.b",
        ),
        (
            "n/r",
            "rules: [{backendRefs: [{name: gone, port: 80}]}]",
            "BackendNotFound|n/gone",
        ),
        (
            "n/r",
            "rules: [{backendRefs: [{name: web, port: 81}]}]",
            "BackendNotFound|no TCP port 81",
        ),
        (
            "n/r",
            "rules: [{backendRefs: [{kind: Backend, name: web}]}]",
            "InvalidKind",
        ),
        (
            "n/r",
            "rules: [{filters: [{type: RequestMirror}]}]",
            "UnsupportedValue|RequestMirror",
        ),
        ("n/r", "rules: [{retry: {}}]", "UnsupportedValue|retry"),
        (
            "n/r",
            "rules: [] @ NGINX/rewrite-target: /",
            "!False|rewrite-target has no effect",
        ),
    ] {
        let cluster = cluster(&format!("{gateway}\nHTTPRoute {name} {fields}"));
        let parents = &status(&cluster, Kind::HttpRoute, name)["parents"];
        assert_has(
            &parents.to_string(),
            &format!("coracle.dev/gateway|{expected}"),
        );
    }
}

#[test]
fn a_gateway_is_programmed_when_it_has_an_address_and_a_server() {
    let mut cluster = with_pool(cluster(GATEWAY));
    let name = service_name(&Name::new("n", "door"));
    let address = "192.0.2.1".parse().unwrap();
    for (addresses, ports, expected) in [
        (vec![], vec![80], "AddressNotAssigned"),
        (vec![address], vec![], "Pending"),
        (vec![address], vec![80], "Programmed"),
    ] {
        let assignment = Assignment {
            addresses,
            ready_ports: ports.into_iter().collect(),
        };
        cluster.network.assignments.insert(name.clone(), assignment);
        assert_eq!(
            status(&cluster, Kind::Gateway, "n/door")["conditions"][1]["reason"],
            expected
        );
    }
}

#[test]
fn a_slip_in_a_gateway_does_not_release_its_address() {
    for slip in [
        format!("{GATEWAY}, addresses: [{{type: Hostname, value: a}}]"),
        GATEWAY.replace("HTTP", "TCP"),
        GATEWAY.replace("coracle", "corcale"),
    ] {
        let mut cluster = with_pool(cluster(&slip));
        let name = service_name(&Name::new("n", "door"));
        cluster
            .network
            .assignments
            .insert(name, Assignment::default());
        assert_eq!(
            status(&cluster, Kind::Gateway, "n/door")["conditions"][1]["status"],
            "False"
        );

        let services = resolve(&cluster).services;
        assert_eq!(services, [(Name::new("n", "door"), None)].into(), "{slip}");
    }
}

#[test]
fn a_write_keeps_what_other_controllers_wrote_and_is_the_last() {
    let cluster = cluster(&format!("{GATEWAY}\nHTTPRoute n/r rules: [{{to: web}}]"));
    let foreign =
        json!({"parentRef": {"name": "theirs"}, "controllerName": "other.io/x", "conditions": []});
    let former = json!({"parentRef": {"name": "former"}, "controllerName": "coracle.dev/gateway"});

    for ((kind, name), status) in resolve(&cluster).statuses {
        let written = status
            .patch(&json!({"parents": [former, foreign]}), "then")
            .unwrap();
        assert_eq!(status.patch(&written, "now"), None, "{name}");
        if kind == Kind::HttpRoute {
            assert_eq!(written["parents"][0], foreign);
            assert_has(&written["parents"].to_string(), "door|!former");
        }
    }
}
