//! `coracle compose ls`: lists the projects of the cluster.

use super::context::Context;
use super::deployed::{Deployed, label};
use crate::admin::volume::job::CLAIM;
use coracle_applications::workload::State;
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::items;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::text;
use coracle_records::compose::PROJECT;
use serde_json::json;
use std::process::ExitCode;

pub async fn run(context: &Context, output: OutputArgs) -> Outcome {
    let client = context.client.connect()?.client;
    let selector = [("labelSelector", PROJECT.to_owned())];
    let mut lines = vec![
        ["NAME", "RUNNING", "STORAGE CLASS"]
            .map(str::to_owned)
            .to_vec(),
    ];
    let mut projects = Vec::new();

    for namespace in items(fetch(&client, "/api/v1/namespaces", &selector).await?) {
        let deployed = Deployed::find(&context.client, label(&namespace, PROJECT)).await?;
        let containers = deployed.containers(&[]).await?;
        let running = containers
            .iter()
            .filter(|container| container.state == State::Running)
            .count();
        let claims = deployed.list(CLAIM).await?;
        let class = claims
            .first()
            .map(|claim| text(claim, "/spec/storageClassName"));
        projects.push(json!({
            "name": deployed.name,
            "running": running,
            "containers": containers.len(),
            "storageClass": class,
        }));
        lines.push(vec![
            deployed.name.clone(),
            format!("{running}/{}", containers.len()),
            class.unwrap_or("<none>").to_owned(),
        ]);
    }

    if output.is_json() {
        print_json(&json!({"items": projects}));
    } else {
        print!("{}", render(&lines, &mut Vec::new()));
    }
    Ok(ExitCode::SUCCESS)
}
