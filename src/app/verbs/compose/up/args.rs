//! The flags of `up`, `create` and `scale`.

use super::attach::AttachArgs;
use crate::compose::build::BuildFlags;
use crate::compose::options::TranslateArgs;
use crate::compose::refused_flags::RefusedFlags;

/// Docker has `policy` and `build` too, which both leave the choice to the file.
pub const PULL_POLICIES: [&str; 5] = ["always", "missing", "never", "policy", "build"];

#[derive(Debug, Default, clap::Args)]
pub struct UpArgs {
    #[command(flatten)]
    pub create: CreateArgs,
    /// Create the services, but start none.
    #[arg(long, conflicts_with_all = ["wait", "wait_timeout"])]
    pub no_start: bool,
    /// Return when the services have started. Otherwise their logs follow, and Ctrl-C stops them.
    #[arg(short, long)]
    pub(super) detach: bool,
    /// Return when the services are healthy.
    #[arg(long)]
    pub wait: bool,
    /// Fail if the services need longer than this; 0 means no limit.
    #[arg(long, value_name = "SECONDS", default_value_t = 0)]
    pub(super) wait_timeout: u64,
    /// Do not start or update the dependencies of the named services.
    #[arg(long)]
    pub(super) no_deps: bool,
    /// An image with sh, cp and sync, which copies existing data for --replicated. Default: that of the backups.
    #[arg(long, value_name = "IMAGE")]
    pub(super) copy_image: Option<String>,
    /// Kill the containers that are replaced or stopped after this time, at least 1, instead of their `stop_grace_period`.
    #[arg(short, long, value_name = "SECONDS")]
    pub timeout: Option<u32>,
    /// Also replace the dependencies of the named services.
    #[arg(long, conflicts_with = "no_recreate")]
    pub(super) always_recreate_deps: bool,
    /// Replace the containers, and give them new volumes without a name. The old ones stay in the claim.
    #[arg(short = 'V', long, conflicts_with = "no_recreate")]
    pub(super) renew_anon_volumes: bool,
    #[command(flatten)]
    pub attach: AttachArgs,
    #[command(flatten)]
    pub(super) _refused: RefusedFlags,
}

#[derive(Debug, Default, clap::Args)]
pub struct CreateArgs {
    /// Only these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    pub services: Vec<String>,
    /// With `always`, update the images. Default: each service's `pull_policy`.
    #[arg(long, value_name = "POLICY", value_parser = PULL_POLICIES)]
    pub pull: Option<String>,
    /// Also replace containers that have not changed.
    #[arg(long)]
    pub(super) force_recreate: bool,
    /// Replace no container that exists, even if it has changed.
    #[arg(long, conflicts_with = "force_recreate")]
    pub(super) no_recreate: bool,
    /// Print no progress of pulls.
    #[arg(long)]
    pub(super) quiet_pull: bool,
    #[command(flatten)]
    pub build: BuildFlags,
    /// Remove services that are no longer in the file. Their data stays.
    #[arg(long)]
    pub(super) remove_orphans: bool,
    /// Run this many containers of a service.
    #[arg(long, value_name = "SERVICE=COUNT", value_parser = parse_scale)]
    pub scale: Vec<(String, u16)>,
    /// Check everything and list the changes, but make none.
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Go on also if a bind would leave its data behind, if a new mount would cover files, or if the node cannot check the change beforehand.
    #[arg(short, long)]
    pub yes: bool,
    #[command(flatten)]
    pub(super) translate: TranslateArgs,
}

#[derive(Debug, clap::Args)]
pub struct ScaleArgs {
    /// A service, and its number of containers.
    #[arg(value_name = "SERVICE=COUNT", required = true, value_parser = parse_scale)]
    pub counts: Vec<(String, u16)>,
    /// Do not start or update the services' dependencies.
    #[arg(long)]
    pub(super) no_deps: bool,
    /// Check everything and list the changes, but make none.
    #[arg(long)]
    pub(super) dry_run: bool,
}

fn parse_scale(text: &str) -> Result<(String, u16), &'static str> {
    let parts = text.split_once('=');
    let parsed = parts.and_then(|(service, count)| Some((service.to_owned(), count.parse().ok()?)));
    parsed.ok_or("expected a service and a number, such as web=2")
}
