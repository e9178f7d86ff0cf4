//! The verbs of `coracle release` that act on one site.

use super::setting_changes::SettingChanges;
use anyhow::Context;
use coracle_channel::evidence::{EVIDENCE_PATH, Evidence};
use coracle_channel::requests::{Request, Requests};
use coracle_client::Client;
use coracle_diagnosis::cause::sentence;
use coracle_diagnosis::cluster::release::ReleaseStatus;
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use serde_json::json;
use std::collections::BTreeMap;
use std::process::ExitCode;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// At a site: show the release that it runs, and why it is behind.
    Status {
        /// Output format.
        #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
        output: Option<String>,
    },
    /// At a site: check the channel now, and try its target again if that was undone.
    Retry,
    /// At a site: apply the running release again, which brings back deleted and edited objects.
    Repair,
    /// At a site: go to a release and stay there, whatever its share.
    Pin {
        /// The release [default: the running one].
        #[arg(value_parser = clap::value_parser!(u64).range(1..))]
        number: Option<u64>,
    },
    /// At a site: follow the channel again.
    Unpin,
    /// At a site: print the public key to which its secrets are sealed.
    SiteKey,
    /// At a site: show or change its own values, which override those of the channel.
    Values {
        /// NAME=VALUE sets a value, and NAME- removes it.
        #[arg(value_name = "CHANGE", conflicts_with = "output")]
        changes: Vec<String>,
        #[command(flatten)]
        output: OutputArgs,
    },
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let status = ReleaseStatus::fetch(&client).await?.context("this cluster follows no release channel; start a server with --release-channel and --release-key")?;

    match verb {
        Verb::Status { output: Some(_) } => println!("{}", serde_json::to_string_pretty(&status)?),
        Verb::Status { output: None } => {
            show(&status);
            if let Some(undone) = status.undone.as_ref().filter(|undone| !undone.is_refused) {
                show_evidence(&client, undone.number).await?;
            }
        }
        Verb::SiteKey => println!("{}", status.site_key),
        Verb::Retry => {
            ask(
                &client,
                Request::Retry,
                "checks its channel and tries again",
            )
            .await?;
        }
        Verb::Repair => {
            let number = status.running.context("the site runs no release yet")?;
            ask(
                &client,
                Request::Repair,
                &format!("applies release {number} again"),
            )
            .await?;
        }
        Verb::Pin { number } => {
            let number = number
                .or(status.running)
                .context("the site runs no release yet; name one")?;
            ask(
                &client,
                Request::Pin(Some(number)),
                &format!("is pinned to release {number}"),
            )
            .await?;
        }
        Verb::Unpin => ask(&client, Request::Pin(None), "follows its channel").await?,
        Verb::Values { output, .. } if output.is_json() => {
            print_json(&json!({"values": Requests::read(&client).await?.values}));
        }
        Verb::Values { changes, .. } if changes.is_empty() => {
            for (name, value) in Requests::read(&client).await?.values {
                println!("{name}={value}");
            }
        }
        Verb::Values { changes, .. } => {
            ask(
                &client,
                Request::Values(parse_changes(&changes)?),
                "tries its release with these values",
            )
            .await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn ask(client: &Client, request: Request, effect: &str) -> Result<(), anyhow::Error> {
    let changes = match &request {
        Request::Retry | Request::Repair => None,
        Request::Pin(_) | Request::Values(_) => match Requests::read(client).await {
            // The write below is refused too, and has the advice.
            Err(error) if error.code() == Some(403) => None,
            old => Some(changes(&old?, &request)),
        },
    };

    match request.send(client).await {
        Err(error) if error.code() == Some(403) => anyhow::bail!(
            "{error}\nRun this on one of the site's servers. Or publish the same manifests again: that repairs and retries at every site, and restarts no unchanged pod."
        ),
        sent => sent?,
    }
    if let Some(changes) = changes {
        changes.print();
    }
    println!("The site {effect}. `coracle release status` shows the result.");
    Ok(())
}

fn changes(old: &Requests, request: &Request) -> SettingChanges {
    let mut changes = SettingChanges::default();
    match request {
        Request::Pin(number) => changes.value("pin", old.pin, *number),
        Request::Values(values) => {
            for (name, value) in values {
                changes.value(name, old.values.get(name), value.as_ref());
            }
        }
        Request::Retry | Request::Repair => {}
    }
    changes
}

fn parse_changes(changes: &[String]) -> Result<BTreeMap<String, Option<String>>, anyhow::Error> {
    let parse = |change: &String| match (change.split_once('='), change.strip_suffix('-')) {
        (Some((name, value)), _) if !name.is_empty() => {
            Ok((name.to_owned(), Some(value.to_owned())))
        }
        (None, Some(name)) => Ok((name.to_owned(), None)),
        _ => Err(anyhow::anyhow!(
            "{change:?} is neither NAME=VALUE nor NAME-"
        )),
    };
    changes.iter().map(parse).collect()
}

fn show(status: &ReleaseStatus) {
    let say = |text: String| println!("{}", sentence(&text.replace(char::is_control, " ")));
    say(format!("the site runs {status}"));
    if let Some(undone) = &status.undone {
        say(format!("it {}", undone.describe(status.running)));
    }
    if let Some(delay) = status.delay.as_ref().filter(|_| status.trying.is_none()) {
        say(format!("it {}", delay.message));
    }
    if let Some(number) = status
        .hub
        .and_then(|hub| hub.withheld)
        .filter(|_| status.trying.is_none())
    {
        say(format!("its hub does not allow release {number} yet"));
    }
    if let Some(number) = status.older_target.filter(|_| status.pinned.is_none()) {
        say(format!(
            "it is ahead of the stable release {number}, and goes back only after a withdrawal or a pin"
        ));
    }

    println!("\nFollower:  {}", status.follower);
    if status.hub.is_some() {
        println!(
            "Wave:      set at the hub; takes signed shares from {} %",
            status.wave
        );
    } else {
        println!("Wave:      {}", status.wave);
    }
    println!("Site key:  {}", status.site_key);
    for key in &status.trusted_keys {
        println!("Trusts:    {key}");
    }
}

async fn show_evidence(client: &Client, number: u64) -> Result<(), anyhow::Error> {
    let evidence: Evidence = match fetch(client, EVIDENCE_PATH, &[]).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => {
            eprintln!(
                "The trial's logs are not shown: you may not read them, or the site's version keeps none."
            );
            return Ok(());
        }
        answer => serde_json::from_value(answer.context("cannot read the trial's logs")?)?,
    };

    let plain = |text: String| text.replace(char::is_control, " ");
    for log in evidence
        .logs
        .into_iter()
        .filter(|_| evidence.number == number)
    {
        println!(
            "\nLast lines of container {:?} of {} in release {number}:",
            log.container,
            plain(log.workload.to_string())
        );
        for line in log.lines {
            println!("  {}", plain(line));
        }
    }
    Ok(())
}
