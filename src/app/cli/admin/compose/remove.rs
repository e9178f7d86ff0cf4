//! `coracle compose down` and `rm`.

use super::context::Context;
use super::lifecycle::ServiceArgs;
use super::orders::{self, carry_out};
use crate::admin::operation;
use coracle_kubectl::Outcome;
use coracle_orders::application::{Compose, Deletion, File, Order, Verb};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct DownArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Delete the file's volumes, with and without a name. The claim goes too, unless it has other data.
    #[arg(short, long)]
    volumes: bool,
    /// With --volumes, delete the whole claim, so also the data of binds such as `./data`.
    #[arg(long, requires = "volumes")]
    binds: bool,
    /// Also remove services that are no longer in the file.
    #[arg(long, conflicts_with = "services")]
    remove_orphans: bool,
    /// Kill the containers after this time, at least 1, instead of their `stop_grace_period`.
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
}

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    selection: ServiceArgs,
    /// Do not ask.
    #[arg(short, long)]
    force: bool,
    /// Also stop and remove services that run.
    #[arg(short, long)]
    stop: bool,
    /// Delete their volumes without a name.
    #[arg(short, long)]
    volumes: bool,
}

pub async fn down(args: &DownArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    if deployed.namespace.is_none() {
        eprintln!(
            "Warning: there is no project {}; `coracle compose ls` lists the projects.",
            deployed.name
        );
        return Ok(ExitCode::SUCCESS);
    }

    let deletion = match (args.volumes, args.binds) {
        (false, _) => None,
        (true, false) => Some(Deletion::Volumes),
        (true, true) => Some(Deletion::Claim),
    };
    let file = match &deployed.file {
        Some(project) if deletion == Some(Deletion::Volumes) => Some(File {
            sources: orders::sources(&deployed, project)?,
            ..orders::file(project)
        }),
        _ => None,
    };
    let options = Compose {
        file,
        removes_orphans: args.remove_orphans,
        deletion,
        ..Compose::default()
    };
    let order = Order {
        grace_seconds: args.timeout,
        ..orders::order(&deployed, Verb::Remove, &args.services, options)
    };
    carry_out(&deployed, order).await?;
    Ok(ExitCode::SUCCESS)
}

pub async fn rm(args: &RemoveArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let options = Compose {
        prunes_running: args.stop,
        deletion: args.volumes.then_some(Deletion::Volumes),
        ..Compose::default()
    };
    let order = orders::order(&deployed, Verb::Prune, &args.selection.services, options);

    let previewed = operation::preview(&deployed.session, order.into()).await?;
    if previewed.preview.changes.is_empty() {
        eprintln!("No stopped containers.");
        return Ok(ExitCode::SUCCESS);
    }
    previewed.confirm("--force", args.force)?;
    previewed.submit().await?;
    Ok(ExitCode::SUCCESS)
}
