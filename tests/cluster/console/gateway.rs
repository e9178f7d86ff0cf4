//! Gateways and routes in `status`, `why` and the console, for an administrator and for users of one namespace.

use super::Browser;
use super::applications::link;
use crate::common::gateway::define_kinds;
use crate::common::host::require_programs;
use crate::common::{TestNode, run, wait_for_output};
use crate::lab::Lab;

const OBJECTS: &str = r"
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop}}
---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {type: ExternalName, externalName: web.test}}
---
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: front}
spec:
  gatewayClassName: coracle
  listeners: [{name: http, protocol: HTTP, port: 8080, hostname: '*.a.test', allowedRoutes: {namespaces: {from: All}}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: till, namespace: shop}
spec:
  parentRefs: [{name: front, namespace: default}]
  hostnames: [till.a.test, till.b.test]
  rules: [{matches: [{path: {type: PathPrefix, value: /pay}}], backendRefs: [{name: web, port: 80}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: mirrored, namespace: shop}
spec:
  parentRefs: [{name: front, namespace: default}]
  hostnames: [mirrored.a.test]
  rules: [{filters: [{type: RequestMirror}], backendRefs: [{name: web, port: 80}]}]
---
{apiVersion: gateway.networking.k8s.io/v1, kind: GRPCRoute, metadata: {name: lost, namespace: shop}, spec: {parentRefs: [{name: fornt}]}}
";

pub fn routes_have_problems_and_links() {
    require_programs(&["chromium"]);
    let mut lab = Lab::cluster_with(&["--ingress"], 1, 0);
    let desk = lab.add_node();
    let (browser, node) = (Browser::start(&lab.network_namespace(desk)), &lab.nodes[0]);
    define_kinds(node);
    node.apply(OBJECTS);

    let why = |object| move || node.coracle(&["-n=shop", "why", object]);
    wait_for_output(why("httproute/till"), &["nothing is wrong"]);
    wait_for_output(why("httproute/mirrored"), &["is closed", "RequestMirror"]);
    wait_for_output(why("grpcroute/lost"), &["that Gateway does not exist"]);
    wait_for_output(why("namespace/shop"), &["mirrored is closed"]);
    node.coracle(&["why", "gateway/front"]).must();
    let status = node.coracle(&["status", "-o=json"]).stdout;
    assert!(
        status.contains("IngressClosed") && !status.contains("notJudged"),
        "{status}"
    );

    browser.sign_in(&link(node, &[]));
    browser.go("application/shop");
    browser.see("http://till.a.test:8080/pay");
    browser.assert_lacks("till.b.test");
    browser.assert_lacks("http://mirrored");

    // This user may not read the Gateway.
    browser.sign_in(&link(node, &["-n=shop"]));
    browser.go("application/shop");
    browser.see("http://till.a.test/pay");
    browser.see("HTTPRoute mirrored is closed");
    browser.assert_without_exceptions();

    a_link_for_one_namespace_changes_only_routes(node);
    the_role_view_does_without_routes(node);
}

fn a_link_for_one_namespace_changes_only_routes(node: &TestNode) {
    link(node, &["-n=shop", "--admin"]);
    for (account, resource, expected) in [
        ("edit", "httproutes", true),
        ("edit", "gateways", false),
        ("view", "httproutes", false),
    ] {
        let user = format!("--as=system:serviceaccount:kube-system:console-{account}-shop");
        let answer = node.kubectl(&["-n=shop", "auth", "can-i", "create", resource, &user]);
        assert_eq!(answer.ok, expected, "{account} {resource}");
    }
}

fn the_role_view_does_without_routes(node: &TestNode) {
    let binding = "-n=shop create rolebinding jo --clusterrole=view --user=jo";
    node.kubectl(&binding.split(' ').collect::<Vec<_>>()).must();

    let ask = ["get", "--as=jo", "--raw=/coracle/status/namespaces/shop"];
    wait_for_output(
        || run(node.kubectl_command().args(ask)),
        &[r#""well":true"#, r#""complete":true"#, "httproutes"],
    );
}
