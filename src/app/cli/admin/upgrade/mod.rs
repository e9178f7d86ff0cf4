//! `coracle upgrade`: replaces the binary of the node on this host without restarting containers.

mod cluster;
mod dry_run;
mod guard;
mod ready;

pub use guard::run as run_guard;
pub use ready::{ReadyNotifier, report_failure};

use super::host;
use super::up::log_to_stderr;
use coracle_kubectl::Outcome;
use coracle_node::migration::prepare_downgrade;
use coracle_upgrade::node::{self, PackageTrial, Request};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

#[derive(Debug, clap::Args)]
pub struct UpgradeArgs {
    /// The new coracle binary; it is copied.
    #[arg(long, value_name = "PATH")]
    binary: PathBuf,
    /// How long the node may take to become Ready before the old binary is restored: 10s to 1h.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_timeout)]
    timeout: Duration,
}

/// The verb's flags in the full program. The small one for witnesses has [`UpgradeArgs`].
#[derive(Debug, clap::Args)]
pub struct UpgradeVerbArgs {
    /// The new coracle binary; it is copied. With --cluster, repeat it for nodes with other processors.
    #[arg(long, value_name = "PATH", required_unless_present_any = ["cluster", "downgrade_data", "dry_run"])]
    binary: Vec<PathBuf>,
    /// How long a node may take to become Ready before its old binary is restored: 10s to 1h.
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = parse_timeout, requires = "binary")]
    timeout: Duration,
    /// Upgrade all nodes of the cluster, one after the other. Without --binary: show how far that got.
    #[arg(long)]
    cluster: bool,
    /// Convert the data of this stopped node for the previous release, so that you can start that by hand.
    #[arg(long, conflicts_with_all = ["binary", "cluster"])]
    downgrade_data: bool,
    /// Name the changes of this binary that the cluster's objects will meet. Run it on a server, with the new binary.
    #[arg(long, conflicts_with_all = ["binary", "downgrade_data"])]
    dry_run: bool,
}

/// Set by the packages' scripts. It is no flag, because after a rollback they may call an older binary.
const FROM_PACKAGE: &str = "CORACLE_UPGRADE_FROM_PACKAGE";
const TIMEOUT_MIN: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_hours(1);

fn parse_timeout(text: &str) -> Result<Duration, String> {
    let millis = coracle_object::duration::parse_non_negative_ms(text)?;
    let timeout = u64::try_from(millis).map_or(Duration::ZERO, Duration::from_millis);
    if (TIMEOUT_MIN..=TIMEOUT_MAX).contains(&timeout) {
        Ok(timeout)
    } else {
        Err(format!("{text:?}: must be 10s to 1h"))
    }
}

pub async fn run_verb(args: UpgradeVerbArgs, data_dir: PathBuf) -> Outcome {
    let timeout = args.timeout;
    if args.downgrade_data {
        return downgrade_data(data_dir).await;
    }
    if args.dry_run {
        return dry_run::run(&data_dir).await;
    }
    if args.cluster {
        return cluster::run(args.binary, timeout, data_dir).await;
    }
    let Ok([binary]) = <[PathBuf; 1]>::try_from(args.binary) else {
        anyhow::bail!("a node has one binary: give --binary once, or add --cluster");
    };

    host::require_root("upgrade")?;
    let name = coracle_node::name_of(&data_dir).unwrap_or_default();
    let args = UpgradeArgs { binary, timeout };
    let request = args.request(&data_dir);
    if std::env::var_os(FROM_PACKAGE).is_none() {
        let version = node::upgrade_with_lease(&request, &name).await?;
        return Ok(print_success(&version));
    }

    match node::upgrade_from_package(&request, &name).await? {
        PackageTrial::Passed(version) => Ok(print_success(&version)),
        PackageTrial::Inconclusive(error) => {
            eprintln!("The new binary is installed without a trial: {error}");
            Ok(ExitCode::SUCCESS)
        }
    }
}

async fn downgrade_data(data_dir: PathBuf) -> Outcome {
    host::require_root("upgrade")?;
    anyhow::ensure!(
        coracle_node::name_of(&data_dir).is_some(),
        "{} is not a node's data directory; set it with --data-dir",
        data_dir.display()
    );

    tokio::task::spawn_blocking(move || prepare_downgrade(&data_dir)).await??;
    println!(
        "The previous release can read the data now. A start of this version converts it again."
    );
    Ok(ExitCode::SUCCESS)
}

/// Upgrades the witness on this host.
pub async fn run(args: UpgradeArgs, data_dir: PathBuf) -> Outcome {
    host::require_root("upgrade")?;
    let version = node::upgrade(&args.request(&data_dir)).await?;
    Ok(print_success(&version))
}

/// `coracle upgrade-step`.
pub fn run_step(arguments: &[OsString]) -> ExitCode {
    log_to_stderr("info");
    node::step::run(arguments, coracle_node::name_of, print_progress)
}

impl UpgradeArgs {
    fn request<'r>(&'r self, data_dir: &'r Path) -> Request<'r> {
        Request {
            binary: &self.binary,
            data_dir,
            timeout: self.timeout,
            report: print_progress,
        }
    }
}

fn print_progress(line: &str) {
    eprintln!("{line}");
}

fn print_success(version: &str) -> ExitCode {
    println!("the node is ready with {version}");
    ExitCode::SUCCESS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_bounded() {
        assert_eq!(parse_timeout("90s"), Ok(Duration::from_secs(90)));
        for wrong in ["1s", "2h", "-1m", "soon"] {
            assert!(parse_timeout(wrong).is_err(), "{wrong}");
        }
    }
}
