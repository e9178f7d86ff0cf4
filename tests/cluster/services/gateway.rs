//! A Gateway of the built-in ingress at its own address.

use super::clients::{
    await_answer, await_servers, from_outside, import_busybox, pool, servers, service,
};
use super::failover::await_holder;
use crate::common::gateway::define_kinds;
use crate::common::{eventually, seen};
use crate::lab::Lab;
use std::net::SocketAddr;

const GATEWAY: &str = r"
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: front}
spec: {gatewayClassName: coracle, listeners: [{name: http, protocol: HTTP, port: 80}]}
";
const CLASHING_DEFINITION: &str = r"
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: otherpolicies.gateway.networking.k8s.io, annotations: {api-approved.kubernetes.io: unapproved}}
spec:
  group: gateway.networking.k8s.io
  scope: Namespaced
  names: {kind: Gateway, plural: otherpolicies}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";
const ROUTES: usize = 100;

fn route(name: &str, hosts: &str) -> String {
    format!(
        "---\n{{apiVersion: gateway.networking.k8s.io/v1, kind: HTTPRoute, metadata: {{name: {name}}}, \
         spec: {{parentRefs: [{{name: front}}], hostnames: [{hosts}], rules: [{{backendRefs: [{{name: web, port: 80}}]}}]}}}}\n"
    )
}

/// Two of three servers run the ingress, and the third runs the pods.
pub fn address_changes_and_failover() {
    let mut lab = Lab::new();
    lab.options = vec!["--ingress".to_owned(), "--ingress-address=none".to_owned()];
    lab.start_first_server();
    lab.join_nodes(2, 0);
    lab.options.clear();
    let worker = lab.add_node();
    lab.join(worker, 0, &lab.token(&[]), "server");
    lab.await_ready(worker);
    lab.await_voters(0, 3);
    import_busybox(&lab, &[worker]);

    let node = &lab.nodes[worker];
    node.kubectl(&["cordon", &lab.nodes[0].name, &lab.nodes[1].name])
        .must();
    define_kinds(node);
    let web = servers("web", 1).replace("$REMOTE_ADDR", "$HTTP_X_REAL_IP");
    let objects = [
        &pool(&lab, 207),
        &web,
        &service("web", "web", "type: ClusterIP"),
        GATEWAY,
        &route("web", "web"),
    ];
    node.apply(&objects.concat());
    await_servers(node, "web", 1);

    let [a, b, c, _] = lab.address(0).octets();
    let front = SocketAddr::from(([a, b, c, 207], 80));
    node.wait_for(
        "default",
        "gateway/front",
        "{.status.addresses[*].value}",
        &front.ip().to_string(),
    );
    let (_, client) = await_answer(&lab, "the Gateway's address", || from_outside(front));
    assert_eq!(from_outside(SocketAddr::from((lab.address(0), 80))), None);

    // Its successor would have no guards.
    let guard = "nginx.ingress.kubernetes.io/denylist-source-range";
    let annotate = |change: String| node.kubectl(&["annotate", "gatewayclass/coracle", &change]);
    annotate(format!("{guard}=0.0.0.0/0")).must();
    assert!(eventually(|| from_outside(front).is_none()));
    node.kubectl(&["delete", "gatewayclass/coracle"])
        .must_fail_with("without its protections");
    annotate(format!("{guard}-")).must();

    // Neither a definition that is never served nor the loss of the class may hold anything up.
    node.apply(CLASHING_DEFINITION);
    node.kubectl(&["delete", "--wait=false", "gatewayclass/coracle"])
        .must();
    node.apply(&route("r1", "r1.test"));
    let attached = "{.status.listeners[0].attachedRoutes}";
    node.wait_for("default", "gateway/front", attached, "2");
    await_answer(&lab, "the Gateway with its new class", || {
        from_outside(front)
    });

    std::thread::scope(|scope| {
        let changes = scope.spawn(|| {
            let others =
                (1..ROUTES).map(|number| route(&format!("r{number}"), &format!("r{number}.test")));
            node.apply(&others.collect::<String>());
            node.apply(&route("web", "web, web.test"));
            node.wait_for("default", "gateway/front", attached, &ROUTES.to_string());
            let generation = "{.status.parents[0].conditions[0].observedGeneration}";
            node.wait_for("default", "httproute/web", generation, "2");
        });
        while !changes.is_finished() {
            assert_eq!(
                from_outside(front).map(|(_, address)| address),
                Some(client)
            );
        }
    });

    let victim = await_holder(&lab, &[0, 1], front.ip());
    lab.nodes[victim].kill_hard();
    assert_eq!(
        await_answer(&lab, "the standby", || from_outside(front)).1,
        client
    );

    // Whichever server was writing, the survivor does it now.
    let node = &lab.nodes[worker];
    assert!(eventually(|| node
        .kubectl(&["delete", "--ignore-not-found", "gateway/front"])
        .ok));
    assert!(eventually(|| {
        let listed = node.kubectl(&["get", "--namespace=kube-system", "services,endpointslices"]);
        listed.ok && !seen(listed.stdout).contains("coracle-gateway")
    }));
}
