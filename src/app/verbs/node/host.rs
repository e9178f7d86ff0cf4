//! `coracle node logs`, `doctor` and `report`: prints what a node finds on its own host.

use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::Session;
use coracle_records::host_step::HostStep;
use std::process::ExitCode;

pub async fn run(session: &Session, node: &str, step: &HostStep) -> Outcome {
    let answer = coracle_diagnosis::host_step::perform(&session.client, node, step).await;
    let answer = answer.with_context(|| format!("cannot ask node {node}"))?;

    print!("{}", answer.output);
    eprint!("{}", answer.errors);
    Ok(if answer.has_succeeded {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}
