//! `/stats/board`: a few figures and the node's problems, for `coracle status` and the console. Much cheaper than the summary.

use super::stats::answer;
use super::{Server, flag, query, value};
use crate::host::board::{flash_devices, temperature};
use crate::host::usage::filesystem;
use crate::resources::stats::daily_writes;
use ::http::{Request, Response};
use axum::body::Body;
use axum::extract::State;
use coracle_node_health::host_problems;
use coracle_node_health::storage;
use futures::future::OptionFuture;
use serde_json::json;
use std::net::Ipv4Addr;
use std::path::Path;
use std::time::Duration;
use tokio::time::timeout;

/// Longer than a probe's packets may take, and shorter than servers wait for this answer.
const TRIAL_TIMEOUT: Duration = Duration::from_millis(4500);
const GATEWAYS_MAX: usize = 8;

/// `?probe=GATEWAY,…` tries the pods' network, and `write=true` the disk.
/// `kept=true` lists the copies of volumes that no record explains, and `paths=true` checks the paths to pods.
/// `duties=true` lists the duties of the node.
pub async fn report(State(server): State<Server>, request: Request<Body>) -> Response<Body> {
    let query = query(request.uri());
    let probing = async {
        let gateways = value(&query, "probe")?
            .split(',')
            .filter_map(|address| address.parse().ok());
        let (gateways, network): (Vec<Ipv4Addr>, _) = (
            gateways.take(GATEWAYS_MAX).collect(),
            server.ctx.network.clone(),
        );
        let probing = coracle_containment::spawn(async move { network.probe(&gateways).await });
        Some(match timeout(TRIAL_TIMEOUT, probing).await {
            Ok(Ok(Ok(unreachable))) => Ok(unreachable),
            Ok(Ok(Err(error))) => Err(error.to_string()),
            _ => Err("the probe has not ended in time".to_owned()),
        })
    };
    let writing = async {
        let data_dir = server
            .ctx
            .dirs
            .pods
            .parent()
            .filter(|_| flag(&query, "write"))?;
        timeout(
            TRIAL_TIMEOUT,
            crate::resources::stats::write_trial::run(data_dir),
        )
        .await
        .err()
    };
    let checking = flag(&query, "paths").then(coracle_node_health::path_checks::observe);
    let (cpu_rate, probed, late_write, paths) = tokio::join!(
        server.stats.node_cpu.rate(),
        probing,
        writing,
        OptionFuture::from(checking)
    );

    let root = Path::new("/");
    let memory = crate::host::usage::node::memory();
    let cpus = std::thread::available_parallelism().map_or(1, |n| n.get() as u64);
    let wear = flash_devices(root).iter().map(|device| device.tenths).max();
    let spare = server.ctx.deleted_claims.space_on(&server.ctx.dirs.pods);
    let disk =
        filesystem(&server.ctx.dirs.pods).map(|disk| disk.with_freed(spare.bytes, spare.inodes));
    let kept = match &server.ctx.csi.replicated {
        Some(volumes) if flag(&query, "kept") => Some(volumes.kept_copies().await),
        _ => None,
    };
    let recorder = &server.ctx.history.recorder;
    let value = json!({
        "keptCopiesError": kept.as_ref().and_then(|kept| kept.as_ref().err()).map(ToString::to_string),
        "keptCopies": kept.and_then(Result::ok),
        "cpuPercent": cpu_rate.map(|rate| rate / cpus / 10_000_000),
        "memoryUsedBytes": memory.working_set(),
        "memoryBytes": memory.total,
        "diskUsedBytes": disk.map(|disk| disk.capacity_bytes.saturating_sub(disk.available_bytes)),
        "diskBytes": disk.map(|disk| disk.capacity_bytes),
        "temperatureCelsius": temperature(root),
        "containment": coracle_containment::report(),
        "storage": storage::report(),
        "host": host_problems::report(),
        "cardWearPercent": wear.map(|tenths| u64::from(tenths) * 10),
        "dailyWrites": daily_writes::read(&server.ctx.dirs.pods, &server.pods.views(), &server.ctx.runtime),
        "unreachableGateways": probed.as_ref().and_then(|probed| probed.as_ref().ok()),
        "probeError": probed.as_ref().and_then(|probed| probed.as_ref().err()),
        "clockSkewSeconds": coracle_object::clock::skew_seconds(),
        "paths": paths,
        "metered": server.ctx.is_metered,
        "isDiskSlow": late_write.is_some(),
        "duties": flag(&query, "duties").then(coracle_node_health::duties::list),
        "kills": recorder.recent_kills(recorder.now()),
    });
    answer(value.to_string(), "application/json")
}
