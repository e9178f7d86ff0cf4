//! `coracle site key`: the key by which sites know their hub.

use anyhow::ensure;
use coracle_channel::SigningKey;
use coracle_client::Client;
use coracle_hub_api::Site;
use coracle_hub_api::hub_keys::{self, HubKeys};
use coracle_hub_api::site::all_sites;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, retrying};
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const ROTATION_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Replace the hub's key. Each site changes to the new one at its next contact.
    Rotate {
        /// The file of a release key, whose signature sites with --release-key demand. Repeat it for each channel.
        #[arg(long, value_name = "FILE")]
        key: Vec<PathBuf>,
        /// Go on without --key, although sites with a release key then keep trusting the old key.
        #[arg(long, conflicts_with = "key")]
        unsigned: bool,
    },
    /// Show the hub's key, and the sites that may still trust an old one. Exits with 1 if there are any.
    Status(OutputArgs),
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let sites = all_sites(&client).await?;
    match verb {
        Verb::Rotate { key, unsigned } => {
            ensure!(
                unsigned || !key.is_empty() || !sites.iter().any(follows_channel),
                "sites that follow a release channel accept a new key only with the channel's signature; add --key FILE"
            );
            rotate(&client, &key).await
        }
        Verb::Status(output) if output.is_json() => {
            let keys = HubKeys::fetch(&client).await?;
            let outdated = keys.outdated(sites.iter());
            print_json(&json!({
                "key": keys.current.fingerprint(),
                "isExposed": keys.is_exposed,
                "outdatedSites": outdated,
            }));
            Ok(u8::from(keys.is_exposed || !outdated.is_empty()).into())
        }
        Verb::Status(_) => Ok(print_status(&HubKeys::fetch(&client).await?, &sites)),
    }
}

fn follows_channel(site: &Site) -> bool {
    site.was_approved()
        && site
            .status
            .report
            .as_ref()
            .is_some_and(|report| report.release.is_some())
}

async fn rotate(client: &Client, files: &[PathBuf]) -> Outcome {
    let mut signers = Vec::new();
    for file in files {
        signers.push(SigningKey::read(file)?);
    }
    let now = u64::try_from(jiff::Timestamp::now().as_second())?;
    let key = hub_keys::request(client, &signers, now).await?;

    let client = &retrying(client, Some(ROTATION_TIMEOUT));
    let began = Instant::now();
    while HubKeys::fetch(client).await?.current != key {
        ensure!(
            began.elapsed() < ROTATION_TIMEOUT,
            "no server has taken the new key yet; see `coracle status` and `coracle site key status`"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    println!("The hub's key is now {}.", key.fingerprint());
    eprintln!(
        "`coracle site key status` lists the sites that have not changed to it. Save a new snapshot of the hub now.\n\
         Existing tokens name the old key; after a theft, remove them with `coracle site token rm`."
    );
    Ok(ExitCode::SUCCESS)
}

fn print_status(keys: &HubKeys, sites: &[Site]) -> ExitCode {
    println!("The hub's key is {}.", keys.current.fingerprint());
    if keys.is_exposed {
        println!(
            "The servers from before the restore have it too. Replace it with `coracle site key rotate`."
        );
        return ExitCode::FAILURE;
    }

    let outdated = keys.outdated(sites.iter());
    if outdated.is_empty() {
        println!("No approved site trusts an old key.");
        return ExitCode::SUCCESS;
    }

    println!(
        "These sites may still trust an old key:\n  {}",
        outdated.join("\n  ")
    );
    eprintln!(
        "A site changes at its next contact, if it has a quorum. If an approved and connected one stays here, rotate \
         again with a --key that it trusts."
    );
    ExitCode::FAILURE
}
