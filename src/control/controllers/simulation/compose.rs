//! The gates of a Compose project, with a real API server and the other controllers.

use super::Simulation;
use super::manifests::{collection, container};
use super::scenarios::run_scenario;
use coracle_records::compose::{GATE, POD_OPTIONS, PROJECT, SERVICE};
use coracle_records::compose_state::{PinnedImage, ProjectRecord};
use http::Method;
use serde_json::{Value, json};

async fn deploy(simulation: &mut Simulation, name: &str, dependencies: Value) {
    let options = json!({"dependsOn": dependencies, "pinnedBy": "a device"});
    let template = json!({
        "metadata": {"labels": {SERVICE: name}, "annotations": {POD_OPTIONS: options.to_string()}},
        "spec": {"schedulingGates": [{"name": GATE}], "containers": [container(1)]},
    });
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {SERVICE: name}}, "template": template},
    });

    let path = collection("/apis/apps/v1", "deployments", "sim");
    let content = Some(("application/json", &deployment));
    simulation
        .admin
        .send_value(Method::POST, &path, content)
        .await
        .unwrap();
    simulation.converge().await;
}

#[test]
fn a_compose_service_starts_after_its_dependency_with_the_recorded_image() {
    run_scenario(async |simulation| {
        let images = vec![PinnedImage::new("c", "i:1", "i@sha256:1").unwrap()];
        let mut patch = ProjectRecord {
            images,
            ..ProjectRecord::default()
        }
        .patch();
        patch["metadata"]["labels"] = json!({PROJECT: "sim"});
        let content = Some(("application/merge-patch+json", &patch));
        simulation
            .admin
            .send_value(Method::PATCH, "/api/v1/namespaces/sim", content)
            .await
            .unwrap();

        let pods = |simulation: &Simulation| -> Vec<String> {
            let pods = simulation.runner.cluster_state.pods.iter();
            pods.map(|pod| {
                format!(
                    "{} {}",
                    pod.phase(),
                    pod.spec.containers[0].image.as_ref().unwrap()
                )
            })
            .collect()
        };
        let dependency = json!({"deployment": "db", "container": "c", "condition": "healthy"});
        deploy(simulation, "web", json!([dependency])).await;
        assert_eq!(pods(simulation), ["Pending i:1"]);

        deploy(simulation, "db", json!([])).await;
        assert_eq!(pods(simulation), ["Running i@sha256:1"; 2]);
    });
}
