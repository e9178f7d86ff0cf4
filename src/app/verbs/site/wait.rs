//! `--wait`: follows the rollout of one release, and tells its end by the exit code.

use super::rollout::describe_release;
use crate::release::seconds;
use anyhow::Context;
use coracle_client::{Client, ListParams, server_time};
use coracle_hub_api::Site;
use coracle_hub_api::rollout::{Phase, ReleaseProgress, RolloutState};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::retrying;
use std::process::ExitCode;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// It grows with the fleet, because each look lists all sites.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const POLL_INTERVAL_PER_SITE: Duration = Duration::from_millis(20);
/// Sites that were just approved report within this time.
const IDLE_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, clap::Args)]
pub struct WaitArgs {
    /// Show the rollout until it ends. Exits with 0 if complete, 3 if stopped, 4 if replaced or withdrawn, and 5 if unfinished.
    #[arg(long)]
    pub wait: bool,
    /// Stop waiting after this time; the rollout goes on [default: when the hub reports it as stalled].
    #[arg(long, value_name = "DURATION", requires = "wait", value_parser = seconds::<0>)]
    timeout: Option<u64>,
}

/// The values are exit codes. 1 is an error, and 2 a wrong command line.
#[derive(Debug, Clone, Copy)]
enum End {
    Complete = 0,
    Stopped = 3,
    Replaced = 4,
    Unfinished = 5,
}

struct Observation {
    /// `None`: the channel no longer has it.
    release: Option<ReleaseProgress>,
    is_stalled: bool,
}

async fn observe(client: &Client, serial: u64) -> Result<Observation, anyhow::Error> {
    let state = RolloutState::fetch(client).await?.unwrap_or_default();
    let (sites, _) = client.list::<Site>(None, &ListParams::default()).await?;
    let now = server_time::ask(client).await?.as_second();

    let mut releases = state.status(sites.iter()).releases.into_iter();
    Ok(Observation {
        release: releases.find(|release| release.serial == serial),
        is_stalled: state.is_stalled(now),
    })
}

impl WaitArgs {
    pub async fn follow(&self, client: &Client, serial: u64) -> Outcome {
        let end = self.until_end(client, serial).await?;
        if matches!(end, End::Unfinished) {
            eprintln!(
                "The rollout is unfinished, and goes on without this command. See `coracle status`."
            );
        }
        Ok(ExitCode::from(end as u8))
    }

    async fn until_end(&self, client: &Client, serial: u64) -> Result<End, anyhow::Error> {
        let began = Instant::now();
        let is_late = || self.timeout.map(|limit| began.elapsed().as_secs() >= limit);
        let mut shown = String::new();

        loop {
            // The hub may reboot during a rollout.
            let timeout = self.timeout.map(Duration::from_secs);
            let left = timeout.map(|timeout| timeout.saturating_sub(began.elapsed()));
            let seen = observe(&retrying(client, left), serial)
                .await
                .context("the release is published, but its rollout cannot be read")?;

            let Some(release) = seen.release else {
                println!("The release was withdrawn or replaced.");
                return Ok(End::Replaced);
            };
            let text = describe_release(&release);
            if text != shown {
                print!("{text}");
                shown = text;
            }

            let is_stalled = match release.phase {
                Phase::Complete => return Ok(End::Complete),
                Phase::Stopped => return Ok(End::Stopped),
                Phase::Superseded => return Ok(End::Replaced),
                Phase::Idle => began.elapsed() > IDLE_MAX,
                Phase::Progressing | Phase::Paused => seen.is_stalled,
            };
            if is_late().unwrap_or(is_stalled) {
                return Ok(End::Unfinished);
            }
            sleep(POLL_INTERVAL + POLL_INTERVAL_PER_SITE * release.total as u32).await;
        }
    }
}
