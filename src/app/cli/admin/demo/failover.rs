//! `coracle demo --nodes 3`: servers in network namespaces, a client that keeps asking, and a plug that is pulled.

use super::lan::{LAN, Lan, STEP_TIMEOUT, ip};
use super::{http, print_line};
use anyhow::Context;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

const SERVICE: Ipv4Addr = Ipv4Addr::new(198, 18, 0, 100);
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);

async fn ask() -> bool {
    matches!(
        timeout(
            REQUEST_TIMEOUT,
            http::fetch(SocketAddr::from((SERVICE, 80)), "/")
        )
        .await,
        Ok(Ok(_))
    )
}

async fn start_node(lan: &mut Lan, node: usize) -> anyhow::Result<()> {
    let name = format!("board-{node}");
    let addresses = format!("--load-balancer-addresses={SERVICE}-{SERVICE}");
    let mut options = vec!["--fast-failover", &addresses];
    if node == 1 {
        return lan.start_node(&name, &options).await;
    }

    let first = format!("{LAN}.1");
    let token = lan.until(1, "token create --role=server", |_| true).await?;
    options.extend([
        "--join",
        &first,
        "--token",
        token.lines().last().unwrap_or_default(),
    ]);
    lan.start_node(&name, &options).await
}

pub async fn show(lan: &mut Lan, count: u8) -> anyhow::Result<()> {
    print_line(&format!("Starting {count} servers …"));
    for node in 1..=count.into() {
        start_node(lan, node).await?;
    }
    lan.until(1, "node ls", |table| {
        table
            .lines()
            .filter(|line| line.contains("leader") || line.contains("voter"))
            .count()
            >= 3
    })
    .await?;
    lan.until(
        1,
        &format!("create deployment web --image=coracle.local/hello --replicas={count}"),
        |_| true,
    )
    .await?;
    lan.until(
        1,
        "expose deployment web --port=80 --target-port=8080 --type=LoadBalancer",
        |_| true,
    )
    .await?;
    let are_ready = "get deployment web -o=jsonpath={.status.readyReplicas}";
    lan.until(1, are_ready, |ready| ready == count.to_string())
        .await?;
    print_line(&lan.until(1, "get pods -o=wide", |_| true).await?);
    let name = lan
        .until(
            1,
            r"get service web -o=jsonpath={.metadata.annotations.coracle\.dev/announced-by}",
            |name| !name.is_empty(),
        )
        .await?;
    let victim: usize = name.trim_start_matches("board-").parse()?;
    print_line(&format!(
        "\nA client asks {SERVICE} twenty times a second. {name} announces that address."
    ));
    let (end, mut in_a_row) = (Instant::now() + STEP_TIMEOUT, 0);
    while in_a_row < 60 {
        anyhow::ensure!(Instant::now() < end, "{SERVICE} does not answer steadily");
        in_a_row = if ask().await { in_a_row + 1 } else { 0 };
        sleep(REQUEST_INTERVAL).await;
    }

    print_line(&format!("Pulling the plug of {name} …"));
    ip(&[&format!("link set plug{victim} nomaster")])?;
    let cut = Instant::now();
    lan.nodes
        .get_mut(victim - 1)
        .context("an unknown node announces the address")?
        .kill()?;
    let (survivor, mut requests) = (victim % usize::from(count) + 1, tokio::task::JoinSet::new());
    let client = async {
        loop {
            let began = cut.elapsed();
            requests.spawn(async move { (!ask().await).then_some(began) });
            sleep(REQUEST_INTERVAL).await;
        }
    };
    let others =
        format!("get pods --field-selector=spec.nodeName!={name},status.phase=Running -o=name");
    let replaced = tokio::select! {
        replaced = lan.until(survivor, &others, |pods| pods.lines().count() == usize::from(count)) => replaced.map(|_| cut.elapsed())?,
        never = client => never,
    };
    let outcomes = requests.join_all().await;
    let last = outcomes.iter().flatten().max().copied().unwrap_or_default();
    print_line(&format!(
        "{} of {} requests failed, the last one {:.1} s after the cut.",
        outcomes.iter().flatten().count(),
        outcomes.len(),
        last.as_secs_f32()
    ));
    print_line(&format!(
        "After {:.1} s, {count} pods ran on the other boards.\n",
        replaced.as_secs_f32()
    ));
    print_line(&lan.until(survivor, "get pods -o=wide", |_| true).await?);
    Ok(())
}
