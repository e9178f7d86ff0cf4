//! `coracle demo --sites 3`: a hub rolls a good release out to its sites, and stops a bad one at the first.

use super::lan::{LAN, Lan, STEP_TIMEOUT};
use super::objects::{self, NODE_PORT};
use super::{Server, http, print_line};
use anyhow::{Context, ensure};
use coracle_client::{Client, ListParams};
use coracle_hub_api::Site;
use coracle_hub_api::rollout::{Phase, ReleaseProgress, RolloutState, WAVE_LABEL};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The hub's node. The sites follow it.
const HUB: usize = 1;
const POLL_INTERVAL: Duration = Duration::from_millis(300);
const BUILD: &str = "release build shop.json --channel channel --key shop.key --stable-for 2s";

/// With `wait`, it ends only by an error.
pub async fn show(lan: &mut Lan, count: u8, wait: bool) -> anyhow::Result<()> {
    let names: Vec<String> = (1..=count).map(|number| format!("shop-{number}")).collect();
    start(lan, &names).await?;
    let client = Server::connect(&lan.kubeconfig(HUB)).await?.session.client;
    approve(lan, &names).await?;

    print_line("\nRelease 1 is a web server. It goes to shop-1 first, and then to the others.");
    publish(lan, &[], BUILD).await?;
    let good = follow(&client, 1).await?;
    ensure!(good.phase == Phase::Complete, "release 1 has failed");

    print_line("\nRelease 2 has a mistake: its container exits at once.");
    publish(
        lan,
        &["--say", "cannot open the till"],
        &format!("{BUILD} --ready-within 8s"),
    )
    .await?;
    let bad = follow(&client, 2).await?;
    ensure!(bad.phase == Phase::Stopped, "release 2 was not stopped");

    print_line("");
    print_line(&type_command(lan, "site ls").await?);
    print_line("\nEvery shop still serves its page:");
    for (name, node) in names.iter().zip(HUB + 1..) {
        let page = http::fetch(format!("{LAN}.{node}:{NODE_PORT}").parse()?, "/").await;
        let page = page.with_context(|| format!("{name} does not answer"))?;
        print_line(&format!(
            "  {name}  {}",
            page.lines().next().unwrap_or_default()
        ));
    }

    if wait {
        print_hints(lan);
        std::future::pending::<()>().await;
    }
    Ok(())
}

/// Shows a command and runs it at the hub.
async fn type_command(lan: &Lan, line: &str) -> anyhow::Result<String> {
    print_line(&format!("$ coracle {line}"));
    lan.until(HUB, line, |_| true).await
}

async fn start(lan: &mut Lan, names: &[String]) -> anyhow::Result<()> {
    print_line(&format!(
        "Starting a hub and {}, each a cluster of its own …",
        names.join(", ")
    ));
    let key = lan.call(HUB, "release keygen shop.key").await?;
    let channel = format!("--hub-channel={}/channel", lan.directory.display());
    lan.start_node("hub", &["--hub", &channel]).await?;

    let token = type_command(lan, "site token create").await?;
    let options = format!(
        "--hub-address={LAN}.{HUB} --hub-token={token} --hub-access=view --release-channel=hub --release-key={key}"
    );
    let options: Vec<&str> = options.split(' ').collect();
    for name in names {
        lan.start_node(name, &options).await?;
    }
    Ok(())
}

async fn approve(lan: &Lan, names: &[String]) -> anyhow::Result<()> {
    let has_all = |list: &str| list.split_whitespace().count() == names.len();
    lan.until(HUB, "get sites -o=name", has_all).await?;
    type_command(lan, &format!("site approve {}", names.join(" "))).await?;
    type_command(lan, &format!("label site shop-1 {WAVE_LABEL}=1")).await?;
    type_command(lan, "site rollout set --soak 2s").await?;

    let reported = "get sites -o=jsonpath={.items[*].status.report.release.followsHub}";
    lan.until(HUB, reported, has_all).await.map(drop)
}

async fn publish(lan: &Lan, args: &[&str], line: &str) -> anyhow::Result<()> {
    std::fs::write(
        lan.directory.join("shop.json"),
        objects::shop(args).to_string(),
    )?;
    type_command(lan, line).await.map(drop)
}

/// Prints each change at a site, until the rollout is complete or stopped.
async fn follow(client: &Client, number: u64) -> anyhow::Result<ReleaseProgress> {
    let mut shown = BTreeMap::new();
    let mut changed_at = Instant::now();
    loop {
        ensure!(
            changed_at.elapsed() < STEP_TIMEOUT,
            "the rollout of release {number} makes no progress"
        );
        sleep(POLL_INTERVAL).await;

        let state = RolloutState::fetch(client).await?.unwrap_or_default();
        let (sites, _) = client.list::<Site>(None, &ListParams::default()).await?;
        let mut releases = state.status(sites.iter()).releases.into_iter();
        let Some(release) =
            releases.find(|release| release.number == number && release.phase != Phase::Idle)
        else {
            continue;
        };

        for site in &release.sites {
            if shown.insert(site.name.clone(), site.state.clone()).as_ref() != Some(&site.state) {
                print_line(&format!("  {} {}", site.name, site.state));
                changed_at = Instant::now();
            }
        }
        if matches!(release.phase, Phase::Complete | Phase::Stopped) {
            print_line(&release.summary);
            return Ok(release);
        }
    }
}

fn print_hints(lan: &Lan) {
    print_line("\nTry it yourself, in another terminal:");
    print_line(&format!(
        "  sudo nsenter --net --target {}",
        std::process::id()
    ));
    print_line(&format!(
        "  export KUBECONFIG={}",
        lan.kubeconfig(HUB).display()
    ));
    print_line("  coracle site rollout status\n  coracle site show shop-1");
    print_line("\nPress Ctrl-C to end the demo and remove everything it created.");
}
