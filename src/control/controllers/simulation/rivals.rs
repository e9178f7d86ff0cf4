//! Another load balancer writes the status of a Service.

use super::Simulation;
use super::scenarios::run_scenario;
use coracle_client::PatchType;
use coracle_object::json_fields::text;
use coracle_records::annotations::{ANNOUNCED_BY, OTHER_LOAD_BALANCER};
use http::Method;
use serde_json::{Value, json};

const SERVICES: &str = "/api/v1/namespaces/default/services";
const ADDRESS: &str = "/status/loadBalancer/ingress/0/ip";

/// Returns the address that the built-in load balancer gives it.
async fn create_service(simulation: &mut Simulation) -> String {
    let service = json!({"metadata": {"name": "web"}, "spec": {"type": "LoadBalancer", "ports": [{"port": 80}]}});
    let content = Some(("application/json", &service));
    simulation
        .admin
        .send_value(Method::POST, SERVICES, content)
        .await
        .unwrap();

    let service = patch(simulation, "", &json!({})).await;
    let address = text(&service, ADDRESS);
    assert_ne!(address, "");
    address.to_owned()
}

/// Returns the Service after the controllers have reacted.
async fn patch(simulation: &mut Simulation, subresource: &str, patch: &Value) -> Value {
    let request = http::Request::patch(format!("{SERVICES}/web{subresource}?fieldManager=rival"))
        .header("content-type", PatchType::Merge.content_type())
        .body(patch.to_string().into());
    let user = coracle_api::User {
        name: "rival".into(),
        groups: vec!["system:masters".into()],
        ..coracle_api::User::default()
    };
    let response = simulation
        .server
        .api
        .handle(Some(user), request.unwrap())
        .await;
    assert_eq!(response.status(), 200);
    simulation.converge().await;

    let path = format!("{SERVICES}/web");
    simulation
        .admin
        .send_value(Method::GET, &path, None)
        .await
        .unwrap()
}

#[test]
fn the_load_balancer_gives_way_until_its_annotation_is_removed() {
    run_scenario(async |simulation| {
        let own_address = create_service(simulation).await;
        let status = json!({"status": {"loadBalancer": {"ingress": [{"ip": "203.0.113.9"}]}}});
        patch(simulation, "/status", &status).await;

        simulation.start_leader().await;
        let service = patch(simulation, "", &json!({})).await;
        assert_eq!(text(&service, ADDRESS), "203.0.113.9");
        assert_eq!(
            service["metadata"]["annotations"],
            json!({OTHER_LOAD_BALANCER: "rival"})
        );

        let service = patch(simulation, "", &json!({"metadata": {"annotations": null}})).await;
        assert_eq!(text(&service, ADDRESS), own_address);
        assert!(service["metadata"]["annotations"][ANNOUNCED_BY].is_string());
    });
}

#[test]
fn the_load_balancer_gives_way_to_one_that_keeps_clearing_the_address() {
    run_scenario(async |simulation| {
        let own_address = create_service(simulation).await;
        let status = json!({"status": {"loadBalancer": {"ingress": null}}});
        let mut service = patch(simulation, "/status", &status).await;
        assert_eq!(text(&service, ADDRESS), own_address);

        for _ in 0..16 {
            service = patch(simulation, "/status", &status).await;
        }
        assert_eq!(text(&service, ADDRESS), "");
        assert_eq!(
            service["metadata"]["annotations"],
            json!({OTHER_LOAD_BALANCER: "unknown"})
        );

        let service = patch(simulation, "", &json!({"spec": {"type": "NodePort"}})).await;
        assert_eq!(service["metadata"]["annotations"], Value::Null);
    });
}
