//! `coracle backup`: orders the backups of the whole cluster, which the leader carries out.

mod list;
mod order;
mod progress;

use super::volume::backup::{Place, SettingArgs};
use super::volume::job::{CONFIG_MAP, objects};
use clap::Subcommand;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_records::cluster_backup::NAME;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct BackupArgs {
    #[command(subcommand)]
    verb: Option<BackupVerb>,
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    settings: SettingArgs,
    /// Begin anew, although the earlier backups are missing from the repository.
    #[arg(long)]
    new_repository: bool,
    /// Go on writing to the repository, although another copy of this cluster has done so last. That one then stops.
    #[arg(long)]
    take_over: bool,
    /// Do not wait for the backups. `coracle status` reports those that fail.
    #[arg(long)]
    no_wait: bool,
}

#[derive(Debug, Subcommand)]
enum BackupVerb {
    /// List the repository's snapshots. With --repository and --password-file, this needs no cluster.
    #[command(visible_alias = "list")]
    Ls(list::ListArgs),
    /// End the cluster's backups. The repository keeps what it has, and claims' own schedules go on.
    Off,
}

pub async fn run(args: BackupArgs, client: ClientArgs) -> Outcome {
    match &args.verb {
        Some(BackupVerb::Ls(args)) => list::run(args, &client).await?,
        Some(BackupVerb::Off) => switch_off(&client.connect()?).await?,
        None => {
            let session = client.connect()?.with_retries(None);
            let run = order::place(objects(&session).system(), &args, &client.data_dir).await?;
            if !args.no_wait {
                progress::follow(&session.client, run).await?;
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The Secret stays, so that claims can still be restored.
async fn switch_off(session: &Session) -> Result<(), anyhow::Error> {
    let system = objects(session).system();
    if system.find(CONFIG_MAP, NAME).await?.is_none() {
        println!("No backups of the cluster are ordered.");
        return Ok(());
    }

    system.delete(CONFIG_MAP, NAME).await?;
    println!(
        "The cluster makes no more backups. `coracle volume restore` can still read them, until you delete the Secret {}/{NAME}.",
        system.namespace
    );
    Ok(())
}

/// As in "1 claim" and "2 claims".
pub fn counted(count: usize, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{ending}")
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_one_is_singular() {
        let words = [0, 1, 2].map(|count| super::counted(count, "claim"));
        assert_eq!(words, ["0 claims", "1 claim", "2 claims"]);
    }
}
