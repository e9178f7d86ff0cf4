//! How much of its volume each mounted claim uses, by the nodes' metrics.

use coracle_client::{Client, read_body};
use coracle_diagnosis::cluster::{Storage, VolumeState};
use futures::{StreamExt, stream};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// For all nodes together. A node itself waits two seconds for its volumes.
const TIMEOUT: Duration = Duration::from_secs(3);
const REQUESTS_MAX: usize = 16;

/// Namespace and name.
type Claim = (String, String);

/// Leaves out what the nodes do not say in time.
pub async fn used_bytes(
    client: &Client,
    ready: &BTreeSet<String>,
    states: &[VolumeState],
) -> BTreeMap<Claim, u64> {
    // A directory's figures are those of the whole disk.
    let has_file_system =
        |state: &&VolumeState| matches!(state.storage, Some(Storage::Replicated | Storage::Driver));
    let states = states.iter().filter(has_file_system);
    let claims: BTreeSet<Claim> = states
        .clone()
        .map(|state| (state.namespace.clone(), state.claim.clone()))
        .collect();
    let may_have_one = |node: &&String| {
        states.clone().any(|state| {
            state.storage == Some(Storage::Driver) || state.mounted_on.as_ref() == Some(*node)
        })
    };

    let nodes: Vec<&String> = ready.iter().filter(may_have_one).collect();
    let requests: Vec<_> = nodes.iter().map(|node| metrics(client, node)).collect();
    let pages: Vec<Option<String>> = stream::iter(requests)
        .buffer_unordered(REQUESTS_MAX)
        .take_until(tokio::time::sleep(TIMEOUT))
        .collect()
        .await;

    let lines = pages.iter().flatten().flat_map(|page| page.lines());
    let samples = lines.filter_map(sample);
    samples
        .filter(|(claim, _)| claims.contains(claim))
        .collect()
}

async fn metrics(client: &Client, node: &str) -> Option<String> {
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/metrics"));
    let response = client.request(request.body(Default::default()).ok()?).await;
    let body = read_body(response.ok()?).await.ok()?;
    Some(String::from_utf8_lossy(&body).into_owned())
}

/// Names have no characters that need escaping.
fn sample(line: &str) -> Option<(Claim, u64)> {
    let labels = line.strip_prefix("kubelet_volume_stats_used_bytes{namespace=\"")?;
    let (namespace, rest) = labels.split_once("\",persistentvolumeclaim=\"")?;
    let (claim, bytes) = rest.split_once("\"} ")?;
    Some((
        (namespace.to_owned(), claim.to_owned()),
        bytes.parse().ok()?,
    ))
}
