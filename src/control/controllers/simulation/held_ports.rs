//! Two Services want the same port of the nodes' addresses.

use super::Simulation;
use super::actors::NODES;
use super::scenarios::run_scenario;
use crate::load_balancer::POOL;
use coracle_client::PatchType;
use coracle_object::json_fields::list;
use http::Method;
use serde_json::json;

const SERVICES: &str = "/api/v1/namespaces/default/services";
const NAMES: [&str; 2] = ["first", "second"];

/// Removes the pool, and gives a node an address.
async fn use_node_addresses(simulation: &Simulation) {
    let admin = &simulation.admin;
    let pool = format!("/api/v1/namespaces/{}/configmaps/{}", POOL.0, POOL.1);
    admin.send_value(Method::DELETE, &pool, None).await.unwrap();

    let status = json!({"status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}]}});
    let path = format!("/api/v1/nodes/{}/status", NODES[0]);
    let content = Some((PatchType::Merge.content_type(), &status));
    admin
        .send_value(Method::PATCH, &path, content)
        .await
        .unwrap();
}

async fn set_ports(simulation: &mut Simulation, name: &str, ports: &[u16]) {
    let ports: Vec<_> = ports
        .iter()
        .map(|port| json!({"name": format!("p{port}"), "port": port}))
        .collect();
    let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name},
        "spec": {"type": "LoadBalancer", "ports": ports}});
    let path = format!("{SERVICES}/{name}?fieldManager=user");
    let content = Some(("application/apply-patch+yaml", &service));
    let admin = &simulation.admin;
    admin
        .send_value(Method::PATCH, &path, content)
        .await
        .unwrap();
    simulation.converge().await;
}

async fn served(simulation: &Simulation) -> Vec<&'static str> {
    let mut served = Vec::new();
    for name in NAMES {
        let path = format!("{SERVICES}/{name}");
        let service = simulation.admin.send_value(Method::GET, &path, None).await;
        if !list(&service.unwrap(), "/status/loadBalancer/ingress").is_empty() {
            served.push(name);
        }
    }
    served
}

/// Each has its turn, because either may count as the older one.
#[test]
fn a_port_stays_with_its_holder_until_that_leaves_it() {
    for [holder, other] in [NAMES, [NAMES[1], NAMES[0]]] {
        run_scenario(async |simulation| {
            use_node_addresses(simulation).await;
            set_ports(simulation, NAMES[0], &[8001]).await;
            set_ports(simulation, NAMES[1], &[8002]).await;
            set_ports(simulation, holder, &[8080]).await;
            assert_eq!(served(simulation).await, NAMES);

            set_ports(simulation, other, &[8080]).await;
            assert_eq!(served(simulation).await, [holder]);
            simulation.start_leader().await;
            simulation.converge().await;
            assert_eq!(served(simulation).await, [holder]);

            // Neither a refused change nor a port that both want to add costs the holder its own.
            set_ports(simulation, holder, &[8080, 22]).await;
            assert_eq!(served(simulation).await, [""; 0]);
            set_ports(simulation, holder, &[8080]).await;
            set_ports(simulation, other, &[8080, 8090]).await;
            set_ports(simulation, holder, &[8080, 8090]).await;
            assert_eq!(served(simulation).await, [holder]);

            set_ports(simulation, holder, &[8081]).await;
            assert_eq!(served(simulation).await, NAMES);

            // The simulation's final check allows no shared address.
            let path = format!("{SERVICES}/{other}");
            let admin = &simulation.admin;
            admin.send_value(Method::DELETE, &path, None).await.unwrap();
        });
    }
}
