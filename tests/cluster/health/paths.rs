//! Faults between a client and a ready pod, which only the nodes can see.

use super::{WEB, roll_out, urgent};
use crate::common::eventually;
use crate::lab::Lab;
use std::collections::BTreeSet;
use std::net::TcpListener;

const BROKEN: &str = "
apiVersion: v1
kind: Pod
metadata: {name: probed, labels: {app: probed}}
spec:
  containers: [{name: web, image: coracle.local/hello, readinessProbe: {tcpSocket: {port: 8080}, periodSeconds: 1}}]
---
apiVersion: v1
kind: Service
metadata: {name: typo}
spec: {selector: {app: probed}, ports: [{port: 80, targetPort: 8081}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: uninstalled}
webhooks:
- name: guard.example.com
  clientConfig: {service: {namespace: default, name: gone}}
  rules: [{apiGroups: [batch], apiVersions: [v1], operations: [CREATE], resources: [jobs]}]
  sideEffects: None
  admissionReviewVersions: [v1]
";

const RIVAL: &str = "
apiVersion: v1
kind: Service
metadata: {name: rival}
spec: {type: LoadBalancer, selector: {app: probed}, ports: [{port: 80, targetPort: 8080}]}
";

pub fn named_until_mended() {
    let mut lab = Lab::cluster_with(&["--ingress"], 1, 0);
    lab.nodes[0].apply(BROKEN);
    lab.nodes[0].apply(WEB);
    roll_out(&lab.nodes[0]);

    lab.nodes[0].stop();
    let binding = lab
        .network_namespace(0)
        .spawn(|| TcpListener::bind("0.0.0.0:80"));
    let other_program = binding.join().unwrap().unwrap();
    lab.nodes[0].up();

    let node = &lab.nodes[0];
    let has_codes = |codes: &[&str]| {
        let problems = urgent(node);
        let found: BTreeSet<_> = problems
            .iter()
            .filter_map(|problem| problem["code"].as_str())
            .collect();
        found.iter().eq(codes)
    };
    assert!(eventually(|| has_codes(&[
        "IngressPortTaken",
        "ServicePortClosed",
        "WebhookFailing"
    ])));

    drop(other_program);
    node.apply(&BROKEN.replace("8081", "8080"));
    node.coracle(&["delete", "validatingwebhookconfiguration/uninstalled"])
        .must();
    assert!(eventually(|| has_codes(&[])));

    // A newcomer waits for the ingress's port.
    node.apply(RIVAL);
    assert!(eventually(|| {
        let status = node.coracle(&["status"]).stdout;
        status.contains("80/TCP of the nodes' addresses belongs to the built-in ingress")
    }));
}
