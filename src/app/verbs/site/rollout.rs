//! `coracle site rollout`: shows and steers the waves in which sites get releases.

use super::wait::WaitArgs;
use crate::release::seconds;
use crate::setting_changes::SettingChanges;
use anyhow::{Context, ensure};
use coracle_hub_api::publishing;
use http::Method;

use coracle_client::{Client, ListParams, server_time};
use coracle_hub_api::Site;
use coracle_hub_api::rollout::{Phase, ReleaseProgress, RolloutState, RolloutStatus};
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
        #[arg(short, long, value_name = "FORMAT", value_parser = ["json"], conflicts_with = "wait")]
        output: Option<String>,
        #[command(flatten)]
        wait: WaitArgs,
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
    Ok(RolloutState::fetch(client).await?.unwrap_or_default())
}

/// Returns false for a cluster that is no hub, and for a user whose role has only the ConfigMap.
async fn call(client: &Client, method: Method, path: &str) -> Result<bool, anyhow::Error> {
    match client.send_value(method, path, None).await {
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(false),
        answer => Ok(answer.map(|_| true)?),
    }
}

pub async fn run(verb: Verb, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    // It also makes the hub read a copy that has just arrived.
    let is_hub = call(&client, Method::GET, publishing::CHANNEL).await?;
    let state = RolloutState::fetch(&client).await?;
    let state = state
        .or_else(|| is_hub.then(RolloutState::default))
        .context("this cluster serves no release channel; start a server with --hub")?;
    let (sites, _) = client.list::<Site>(None, &ListParams::default()).await?;
    let now = server_time::ask(&client).await?.as_second();

    match verb {
        Verb::Status {
            output: Some(_), ..
        } => {
            println!(
                "{}",
                serde_json::to_string_pretty(&state.status(sites.iter()))?
            );
            return Ok(ExitCode::SUCCESS);
        }
        Verb::Status { wait, .. } if wait.wait => {
            let status = state.status(sites.iter());
            show_channel_errors(&status);
            ensure!(
                !state.refuses_copy(),
                "the hub has not taken the copy in --hub-channel"
            );

            let newest = status
                .releases
                .first()
                .context("the hub has no release to offer")?;
            return wait.follow(&client, newest.serial).await;
        }
        Verb::Status { .. } => {}
        Verb::Pause => {
            if !call(&client, Method::POST, publishing::PAUSE).await? {
                RolloutState::update(&client, |state| state.pause(now)).await?;
            }
        }
        Verb::Resume => {
            if !call(&client, Method::POST, publishing::RESUME).await? {
                RolloutState::update(&client, |state| state.resume(&sites, now)).await??;
            }
        }
        Verb::Skip { names } => {
            RolloutState::update(&client, |state| state.skip(&names, &sites, now)).await??;
        }
        Verb::Set { soak, alarm_after } => {
            let (old, new) = RolloutState::update(&client, |RolloutState { timing, .. }| {
                let old = *timing;
                timing.soak_seconds = soak.unwrap_or(timing.soak_seconds);
                timing.alarm_after_seconds = alarm_after.unwrap_or(timing.alarm_after_seconds);
                (old, *timing)
            })
            .await?;

            let time = |seconds: u64| Some(format!("{seconds}s"));
            let mut changes = SettingChanges::default();
            changes.value("soak", time(old.soak_seconds), time(new.soak_seconds));
            changes.value(
                "alarm-after",
                time(old.alarm_after_seconds),
                time(new.alarm_after_seconds),
            );
            changes.print();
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
    show_channel_errors(status);
    if status.is_paused {
        println!("Rollouts are paused until `coracle site rollout resume`.");
    }
    println!(
        "Each wave soaks for {}, and raises an alarm if it takes {} longer.",
        human_duration(status.timing.soak_seconds as i64),
        human_duration(status.timing.alarm_after_seconds as i64)
    );
}

fn show_channel_errors(status: &RolloutStatus) {
    for (server, error) in &status.channel_errors {
        println!("Server {server} lacks the channel: {error}.");
    }
}

fn show_release(release: &ReleaseProgress, now: i64) {
    print!("{}", describe_release(release));
    let soak_end = release.soak_ends_at.as_deref().and_then(unix_seconds);
    if let Some(end) = soak_end.filter(|end| *end > now) {
        println!(
            "  The wave soaks for another {}.",
            human_duration(end - now)
        );
    }
}

/// Lines that change only with the rollout.
pub(super) fn describe_release(release: &ReleaseProgress) -> String {
    let mut lines = vec![format!(
        "{} It runs at {} of {} sites.",
        release.summary, release.running, release.total
    )];
    if release.share < 100 {
        lines.push(format!("  Its signed share is {} %.", release.share));
    }

    for wave in release.sites.chunk_by(|site, next| site.wave == next.wave) {
        let mut rows: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for site in wave {
            let heading = format!("wave {:<5} {:<26}", site.wave, site.state);
            rows.entry(heading).or_default().push(&site.name);
        }
        for (heading, names) in rows {
            lines.push(match names.split_at_checked(NAMES_MAX) {
                Some((first, rest @ [_, ..])) => {
                    format!("  {heading} {} and {} more", first.join(", "), rest.len())
                }
                _ => format!("  {heading} {}", names.join(", ")),
            });
        }
    }

    if let Some(site) = release
        .stopped_by
        .as_ref()
        .filter(|_| release.phase == Phase::Stopped)
    {
        lines.push("  Publish a mended release, withdraw this one, or go on with `coracle site rollout resume`.".to_owned());
        lines.push(format!("  For the cause: coracle site show {site}"));
    }
    lines.join("\n") + "\n"
}
