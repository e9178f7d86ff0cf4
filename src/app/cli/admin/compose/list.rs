//! `coracle compose ls`: lists the projects of the cluster.

use super::containers::State;
use super::context::Context;
use super::deployed::{Deployed, label};
use crate::admin::volume::job::CLAIM;
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::items;
use coracle_kubectl::print::table::render;
use coracle_object::json_fields::text;
use coracle_records::compose::PROJECT;
use std::process::ExitCode;

pub async fn run(context: &Context) -> Outcome {
    let client = context.client.connect()?.client;
    let selector = [("labelSelector", PROJECT.to_owned())];
    let mut lines = vec![
        ["NAME", "RUNNING", "STORAGE CLASS"]
            .map(str::to_owned)
            .to_vec(),
    ];

    for namespace in items(fetch(&client, "/api/v1/namespaces", &selector).await?) {
        let deployed = Deployed::find(&context.client, label(&namespace, PROJECT)).await?;
        let containers = deployed.containers(&[]).await?;
        let running = containers
            .iter()
            .filter(|container| container.state == State::Running);
        let claims = deployed.list(CLAIM).await?;
        let class = claims
            .first()
            .map_or("<none>", |claim| text(claim, "/spec/storageClassName"));
        lines.push(vec![
            deployed.name,
            format!("{}/{}", running.count(), containers.len()),
            class.to_owned(),
        ]);
    }

    print!("{}", render(&lines, &mut Vec::new()));
    Ok(ExitCode::SUCCESS)
}
