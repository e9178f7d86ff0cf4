//! Without an address pool, Services of type `LoadBalancer` share the ports of the nodes' addresses.

use super::clients::{
    await_answer, await_servers, diagnostics, from_nth_node, from_outside, import_busybox,
    node_port, servers,
};
use crate::common::eventually;
use crate::lab::Lab;
use std::net::{Ipv4Addr, SocketAddr};

const FROZEN_ANNOTATIONS: &str = r"
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: frozen}
spec:
  matchConstraints:
    resourceRules: [{apiGroups: [''], apiVersions: [v1], operations: [UPDATE], resources: [services]}]
  validations: [{expression: object.metadata.annotations == oldObject.metadata.annotations}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: frozen}
spec: {policyName: frozen, validationActions: [Deny]}
";

fn publish(lab: &Lab, name: &str, port: u16) {
    lab.nodes[0].apply(&format!(
        "{}apiVersion: v1\nkind: Service\nmetadata: {{name: {name}}}\n\
         spec: {{type: LoadBalancer, selector: {{app: {name}}}, ports: [{{port: {port}, targetPort: web}}]}}\n",
        servers(name, 1)
    ));
    await_servers(&lab.nodes[0], name, 1);
    await_served(lab, name, port);
}

fn change_port(lab: &Lab, name: &str, port: u16) {
    let patch = format!(r#"[{{"op": "replace", "path": "/spec/ports/0/port", "value": {port}}}]"#);
    lab.nodes[0]
        .kubectl(&["patch", "service", name, "--type=json", "--patch", &patch])
        .must();
}

#[track_caller]
fn await_served(lab: &Lab, name: &str, port: u16) {
    for node in 0..lab.nodes.len() {
        let at = SocketAddr::new(lab.address(node).into(), port);
        let answers = || from_outside(at).is_some_and(|(pod, _)| pod.starts_with(name));
        assert!(eventually(answers), "{name} at {at}\n{}", diagnostics(lab));
    }
}

pub fn contested() {
    let lab = Lab::cluster(1, 1);
    import_busybox(&lab, &[0, 1]);
    let server = &lab.nodes[0];
    let is_reported = |text: &str| server.coracle(&["status"]).stdout.contains(text);
    publish(&lab, "older", 8081);
    publish(&lab, "holder", 8080);

    // The pod is on one node, so the other one goes through the overlay.
    for port in [8080, node_port(server, "holder")] {
        let at = SocketAddr::new(Ipv4Addr::LOCALHOST.into(), port);
        for node in 0..lab.nodes.len() {
            let target = format!("{at} on node {node}");
            await_answer(&lab, &target, || from_nth_node(&lab, node, at));
        }
    }

    change_port(&lab, "older", 8080);
    assert!(eventually(|| is_reported("Service default/holder")));
    await_served(&lab, "holder", 8080);

    // The leader cannot record a new port, and the Service keeps its addresses meanwhile.
    server.apply(FROZEN_ANNOTATIONS);
    let is_frozen = || {
        let trial = server.kubectl(&["annotate", "service/holder", "a=b", "--dry-run=server"]);
        trial.stderr.contains("frozen")
    };
    assert!(eventually(is_frozen));
    change_port(&lab, "holder", 8082);
    assert!(eventually(|| is_reported("8082/TCP of Service holder")));
    let needs_action = || is_reported("[service/holder] (LoadBalancerPending)");
    assert!(eventually(needs_action));

    // The leader has time for each change, however old the Service is.
    change_port(&lab, "holder", 8083);
    assert!(!needs_action());

    server
        .kubectl(&["delete", "validatingadmissionpolicybinding", "frozen"])
        .must();
    assert!(eventually(|| !is_frozen()));
    // A change ends the leader's back-off.
    change_port(&lab, "holder", 8084);
    await_served(&lab, "holder", 8084);
    await_served(&lab, "older", 8080);
    assert!(eventually(|| !is_reported("LoadBalancerPending")));
}
