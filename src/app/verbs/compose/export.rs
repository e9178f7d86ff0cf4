//! `coracle compose export`: copies data out of the project's claim, as `import` copies it in.

use super::claim_job;
use super::context::{Context, names_in};
use super::deployed::Deployed;
use super::import::{claim_path, ensure_stopped};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use super::refused_flags::{EXPORT, RefusedFlags};
use crate::volume::transfer::destination::Destination;
pub use crate::volume::transfer::destination::{check_target, has_data};
use anyhow::{Context as _, ensure};
use coracle_applications::helper_pod::MOUNT_PATH;
use coracle_kubectl::Outcome;
use coracle_records::claim_helper::import::{REPLACED, SEND};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// A volume's name, a bind's source such as `./data`, `SERVICE:/PATH` for a volume without a name, or data that was set aside, such as `replaced/1`.
    source: String,
    /// A local directory or file, such as `/var/lib/docker/volumes/NAME/_data`.
    target: Option<PathBuf>,
    /// If the target has data, move that to `TARGET.replaced-NUMBER`.
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    _refused: RefusedFlags,
}

pub async fn run(args: &ExportArgs, context: &Context) -> Outcome {
    let target = args
        .target
        .as_ref()
        .with_context(|| format!("name a target: {EXPORT}"))?;
    let project = context.load(&[])?;
    let services = names_in(&project, "services");
    let plan = Plan::for_project(
        context,
        project,
        &services,
        &TranslateArgs::default(),
        Purpose::Export,
    )
    .await?;
    let path = if args.source.starts_with(&format!("{REPLACED}/")) {
        args.source.clone()
    } else {
        claim_path(&plan, &args.source)?
    };
    ensure!(
        plan.deployed.has_claim().await?,
        "project {} has no claim",
        plan.deployed.name
    );
    ensure_stopped(&plan.deployed).await?;

    let has_data = copy(&plan.deployed, &path, target, args.replace).await?;
    ensure!(has_data, "{path} in the project's claim has no data");
    Ok(ExitCode::SUCCESS)
}

/// Returns `false` and changes nothing if the claim has no data at `path`.
pub async fn copy(
    deployed: &Deployed,
    path: &str,
    target: &Path,
    replaces: bool,
) -> Result<bool, anyhow::Error> {
    ensure!(
        replaces || !has_data(target)?,
        "{} already has data; --replace moves it aside",
        target.display()
    );
    let target = Destination::prepare(target)?;
    let step = [SEND, MOUNT_PATH, path];
    claim_job::run_step(deployed, None, &step, target.transfer()).await?;
    if !target.has_received()? {
        return Ok(false);
    }

    let name = target.path.display();
    match target
        .commit(replaces)
        .with_context(|| format!("cannot replace {name}"))?
    {
        Some(kept) => eprintln!(
            "Copied {path} to {name}. Its previous files are in {}.",
            kept.display()
        ),
        None => eprintln!("Copied {path} to {name}."),
    }
    Ok(true)
}
