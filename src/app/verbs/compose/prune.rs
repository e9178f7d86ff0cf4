//! `coracle compose prune`: lists and deletes the data that was moved aside in the project's claim.

use super::claim_job::{self, Transfer};
use super::context::Context;
use super::deployed::Deployed;
use crate::confirm;
use crate::volume::job::CLAIM;
use anyhow::Context as _;
use coracle_applications::helper_pod::MOUNT_PATH;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::table::render;
use coracle_object::json_fields::text;
use coracle_records::claim_helper::down::DELETE_VOLUMES;
use coracle_records::claim_helper::replaced::{LIST_REPLACED, Replaced};
use coracle_records::compose;
use indicatif::HumanBytes;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct PruneArgs {
    /// Delete everything in `replaced`, so also the volumes and binds that `import --replace` has moved there.
    #[arg(short, long)]
    all: bool,
    /// Do not ask.
    #[arg(short, long)]
    force: bool,
}

pub async fn run(args: &PruneArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    deployed.ensure_exists()?;

    let found = list(&deployed).await?;
    let is_selected = |entry: &Replaced| args.all || entry.is_unnamed_volume();
    if !found.is_empty() {
        print!("{}", table(&found, is_selected));
    }
    let selected: Vec<&Replaced> = found.iter().filter(|entry| is_selected(entry)).collect();
    if selected.is_empty() {
        eprintln!("Nothing to delete.");
        return Ok(ExitCode::SUCCESS);
    }

    let size = HumanBytes(selected.iter().map(|entry| entry.bytes).sum());
    if !args.force {
        confirm::ask(&format!("This deletes {size} for good."), "--force")?;
    }

    let mut step = vec![DELETE_VOLUMES, MOUNT_PATH];
    step.extend(selected.iter().map(|entry| entry.path.as_str()));
    claim_job::run_step(&deployed, None, &step, Transfer::None).await?;
    eprintln!("Deleted {size}.");
    Ok(ExitCode::SUCCESS)
}

async fn list(deployed: &Deployed) -> Result<Vec<Replaced>, anyhow::Error> {
    // A Job would make the cluster create the volume.
    let claim = deployed.objects().find(CLAIM, compose::CLAIM).await?;
    if claim.is_none_or(|claim| text(&claim, "/spec/volumeName").is_empty()) {
        return Ok(Vec::new());
    }

    let step = [LIST_REPLACED, MOUNT_PATH];
    let output = claim_job::run_step(deployed, None, &step, Transfer::None).await;
    let output = output.context("cannot list the replaced data")?;
    Ok(serde_json::from_str(&output)?)
}

fn table(found: &[Replaced], is_selected: impl Fn(&Replaced) -> bool) -> String {
    let header = ["PATH", "FORMER PATH", "SIZE", "ACTION"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    for entry in found {
        let action = if is_selected(entry) {
            "delete"
        } else {
            "keep, unless --all"
        };
        lines.push(vec![
            entry.path.clone(),
            entry.origin.as_deref().unwrap_or("<unknown>").to_owned(),
            HumanBytes(entry.bytes).to_string(),
            action.to_owned(),
        ]);
    }
    render(&lines, &mut Vec::new())
}
