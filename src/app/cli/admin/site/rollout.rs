//! `coracle site rollout`: shows and steers the waves in which sites get releases.

use crate::admin::release::seconds;
use anyhow::Context;
use coracle_client::{Client, ListParams, server_time};
use coracle_hub::Site;
use coracle_hub::rollout::{Phase, ReleaseProgress, RolloutState, RolloutStatus};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_object::time::{human_duration, unix_seconds};
use std::collections::BTreeMap;
use std::process::ExitCode;

const NAMES_MAX: usize = 5;

#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Show how far each release has come, and which sites it waits for.
    Status {
        /// Output format. JSON names all sites.
        #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
        output: Option<String>,
    },
    /// Let no further site begin a release that is not rolled out yet.
    Pause,
    /// Go on after a pause or a stop.
    Resume,
    /// Leave sites out of the unfinished rollouts. They may take the release when all others have it.
    Skip {
        /// The sites.
        #[arg(value_name = "NAME", required = true)]
        names: Vec<String>,
    },
    /// Change the times of all rollouts.
    Set {
        /// How long a wave must stay well before the next begins; at first 10m.
        #[arg(long, value_name = "DURATION", value_parser = seconds::<0>, required_unless_present = "alarm_after")]
        soak: Option<u64>,
        /// Somebody must act if a wave takes this much longer than the soak time; at first 2h.
        #[arg(long, value_name = "DURATION", value_parser = seconds::<1>)]
        alarm_after: Option<u64>,
    },
}

async fn fetch(client: &Client) -> Result<RolloutState, anyhow::Error> {
    let state = RolloutState::fetch(client).await?;
    state.context(
        "this cluster serves no release channel; start a server with --hub and --hub-channel",
    )
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let state = fetch(&client).await?;
    let (sites, _) = client.list::<Site>(None, &ListParams::default()).await?;
    let now = server_time::ask(&client).await?.as_second();

    match verb {
        Verb::Status { output: Some(_) } => {
            println!(
                "{}",
                serde_json::to_string_pretty(&state.status(sites.iter()))?
            );
            return Ok(ExitCode::SUCCESS);
        }
        Verb::Status { output: None } => {}
        Verb::Pause => RolloutState::update(&client, |state| state.pause(now)).await?,
        Verb::Resume => RolloutState::update(&client, |state| state.resume(&sites, now)).await??,
        Verb::Skip { names } => {
            RolloutState::update(&client, |state| state.skip(&names, &sites, now)).await??;
        }
        Verb::Set { soak, alarm_after } => {
            RolloutState::update(&client, |RolloutState { timing, .. }| {
                timing.soak_seconds = soak.unwrap_or(timing.soak_seconds);
                timing.alarm_after_seconds = alarm_after.unwrap_or(timing.alarm_after_seconds);
            })
            .await?;
        }
    }

    show(&fetch(&client).await?.status(sites.iter()), now);
    Ok(ExitCode::SUCCESS)
}

fn show(status: &RolloutStatus, now: i64) {
    if status.releases.is_empty() {
        println!("The hub has no release to offer.");
    }
    for (at, release) in status.releases.iter().enumerate() {
        if at == 0 || release.running > 0 || !release.sites.is_empty() {
            show_release(release, now);
        }
    }

    println!();
    for (server, error) in &status.channel_errors {
        println!("Server {server} lacks the channel: {error}.");
    }
    if status.is_paused {
        println!("Rollouts are paused until `coracle site rollout resume`.");
    }
    println!(
        "Each wave soaks for {}, and raises an alarm if it takes {} longer.",
        human_duration(status.timing.soak_seconds as i64),
        human_duration(status.timing.alarm_after_seconds as i64)
    );
}

fn show_release(release: &ReleaseProgress, now: i64) {
    println!(
        "{} It runs at {} of {} sites.",
        release.summary, release.running, release.total
    );
    if release.share < 100 {
        println!("  Its signed share is {} %.", release.share);
    }

    for wave in release.sites.chunk_by(|site, next| site.wave == next.wave) {
        let mut rows: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for site in wave {
            let heading = format!("wave {:<5} {:<26}", site.wave, site.state);
            rows.entry(heading).or_default().push(&site.name);
        }
        for (heading, names) in rows {
            match names.split_at_checked(NAMES_MAX) {
                Some((first, rest @ [_, ..])) => {
                    println!("  {heading} {} and {} more", first.join(", "), rest.len());
                }
                _ => println!("  {heading} {}", names.join(", ")),
            }
        }
    }

    let soak_end = release.soak_ends_at.as_deref().and_then(unix_seconds);
    if let Some(end) = soak_end.filter(|end| *end > now) {
        println!(
            "  The wave soaks for another {}.",
            human_duration(end - now)
        );
    }
    if release.phase == Phase::Stopped {
        println!(
            "  Publish a mended release, withdraw this one, or go on with `coracle site rollout resume`."
        );
    }
}
