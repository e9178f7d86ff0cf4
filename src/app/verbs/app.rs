//! `coracle app`: what the console's buttons do to an application.

use super::operation;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_orders::application::{Order, Verb};
use std::process::ExitCode;

#[derive(Debug, clap::Subcommand)]
pub enum AppVerb {
    /// Start the stopped workloads. One-shots do not run again.
    Start(AppArgs),
    /// Restart the running workloads. A one-shot runs again only if you name it.
    Restart(AppArgs),
    /// Pull the images, and replace the pods whose image has changed.
    Update(AppArgs),
    /// Take one workload back to its previous revision.
    Undo(AppArgs),
    /// Stop the Compose services, Deployments and StatefulSets.
    Stop(AppArgs),
}

#[derive(Debug, clap::Args)]
pub struct AppArgs {
    /// Its namespace.
    #[arg(value_name = "APPLICATION")]
    application: String,
    /// A service or a workload, as NAME or KIND/NAME. Default: all.
    #[arg(value_name = "WORKLOAD")]
    workloads: Vec<String>,
    /// Only show what would happen.
    #[arg(long)]
    dry_run: bool,
    /// Accept the preview's warnings without a question.
    #[arg(long)]
    force: bool,
}

pub async fn run(verb: AppVerb, client: ClientArgs) -> Outcome {
    anyhow::ensure!(
        client.namespace.is_none(),
        "name the application as an argument, instead of --namespace"
    );
    let (verb, args) = match verb {
        AppVerb::Start(args) => (Verb::Start, args),
        AppVerb::Restart(args) => (Verb::Restart, args),
        AppVerb::Update(args) => (Verb::Update, args),
        AppVerb::Undo(args) => (Verb::Undo, args),
        AppVerb::Stop(args) => (Verb::Stop, args),
    };
    let session = client.connect()?.with_retries(None);
    let order = Order::new(&args.application, verb, args.workloads);
    let previewed = operation::preview(&session, order.into()).await?;

    for step in &previewed.preview.steps {
        println!("{step}");
    }
    if previewed.preview.steps.is_empty() {
        println!("No workload needs that.");
    }
    if args.dry_run {
        super::compose::warn(&previewed.preview.warnings);
    } else {
        previewed.confirm("--force", args.force)?;
        previewed.submit().await?;
    }
    Ok(ExitCode::SUCCESS)
}
