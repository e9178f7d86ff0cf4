//! Resource usage of pods from the metrics API, and the scaling history of autoscalers.
//! <https://kubernetes.io/docs/tasks/debug/debug-cluster/resource-metrics-pipeline/>
//!
//! Metrics are only requested while there are autoscalers. All of this is kept in memory only.

use super::change_feed::Stream;
use super::custom_metrics::{self, CustomMetrics};
use super::custom_scale::{self, CustomScales};
use super::{Key, ObjectChange};
use coracle_client::Client;
use coracle_object::json_fields::{list, map, text};
use coracle_object::quantity::Quantity;
use futures::StreamExt;
use http::Method;
use jiff::{SignedDuration, Timestamp};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Time between two requests (upstream's `--horizontal-pod-autoscaler-sync-period`).
const PERIOD: Duration = Duration::from_secs(15);
/// How long recommendations and changes are kept: the longest window that the API allows.
const HISTORY_AGE_MAX: SignedDuration = SignedDuration::from_hours(1);
/// Maximum number of records per autoscaler: one for each period in that window.
const HISTORY_RECORDS_MAX: usize = 240;
const AUTOSCALERS: &str = "/apis/autoscaling/v2/horizontalpodautoscalers";

/// Usage by pod.
pub type UsageByPod = BTreeMap<Key, PodUsage>;

/// The autoscalers' inputs besides objects.
#[derive(Debug, Default)]
pub struct Measured {
    pub pods: UsageByPod,
    pub custom_scales: CustomScales,
    pub custom_metrics: CustomMetrics,
}

#[derive(Debug, Clone, Default, PartialEq)]
pub struct PodUsage {
    pub at: Timestamp,
    pub window: SignedDuration,
    /// Usage by container and resource, in billionths of the unit.
    pub containers: BTreeMap<String, BTreeMap<String, i128>>,
}

/// A recommendation or change of the replicas at a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScalingRecord {
    pub at: Timestamp,
    pub replicas: i32,
}

/// Needed for stabilization windows (earlier recommendations) and scaling policies (earlier changes). No object stores
/// either, so a new leader starts with an empty history, as upstream does.
#[derive(Debug, Default, PartialEq)]
pub struct ScalingHistory {
    pub recommendations: VecDeque<ScalingRecord>,
    /// Number of pods added, or removed if negative.
    pub changes: VecDeque<ScalingRecord>,
}

/// A record to add to the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HistoryUpdate {
    pub autoscaler: Key,
    pub is_change: bool,
    pub record: ScalingRecord,
}

#[derive(Debug, Default)]
pub struct Usage {
    pub measured: Measured,
    /// By autoscaler. Deleted autoscalers are removed.
    pub history: BTreeMap<Key, ScalingHistory>,
}

impl Usage {
    pub fn add_record(&mut self, note: &HistoryUpdate) {
        let memory = self.history.entry(note.autoscaler.clone()).or_default();
        let memos = if note.is_change {
            &mut memory.changes
        } else {
            &mut memory.recommendations
        };
        let old = |memo: &ScalingRecord| note.record.at.duration_since(memo.at) > HISTORY_AGE_MAX;
        while memos.front().is_some_and(old) || memos.len() >= HISTORY_RECORDS_MAX {
            memos.pop_front();
        }
        memos.push_back(note.record);
    }
}

/// Requests metrics immediately and then in each period.
pub fn stream(client: &Client) -> Stream {
    let first = (client.clone(), None);
    futures::stream::unfold(first, |(client, before)| async move {
        if before.is_some() {
            tokio::time::sleep(PERIOD).await;
        }
        let measured = fetch_usage(&client).await;
        Some((ObjectChange::Usage(measured), (client, Some(()))))
    })
    .boxed()
}

/// Namespaces whose metrics are not available are left out until the next period.
async fn fetch_usage(client: &Client) -> Measured {
    let mut measured = Measured::default();
    let Ok(autoscalers) = client.send_value(Method::GET, AUTOSCALERS, None).await else {
        return measured;
    };
    let items = list(&autoscalers, "/items").iter();
    let namespaces: BTreeSet<&str> = items
        .map(|item| text(item, "/metadata/namespace"))
        .collect();
    for namespace in namespaces {
        let path = format!("/apis/metrics.k8s.io/v1beta1/namespaces/{namespace}/pods");
        match client.send_value(Method::GET, &path, None).await {
            Ok(answer) => {
                let pods = list(&answer, "/items").iter();
                measured.pods.extend(pods.filter_map(pod));
            }
            Err(error) => tracing::debug!(namespace, %error, "Pod metrics are not available"),
        }
    }
    measured.custom_scales = custom_scale::fetch(client, &autoscalers).await;
    measured.custom_metrics = custom_metrics::fetch(client, &autoscalers).await;
    measured
}

fn pod(metrics: &serde_json::Value) -> Option<(Key, PodUsage)> {
    let key = (
        text(metrics, "/metadata/namespace").to_owned(),
        text(metrics, "/metadata/name").to_owned(),
    );
    let containers = list(metrics, "/containers").iter().map(|container| {
        let usage = map(container, "/usage").iter();
        let usage = usage.filter_map(|(name, amount)| {
            let amount = Quantity::parse(amount.as_str()?).ok()?;
            Some((name.clone(), amount.nano))
        });
        (text(container, "/name").to_owned(), usage.collect())
    });
    let usage = PodUsage {
        at: text(metrics, "/timestamp").parse().ok()?,
        window: text(metrics, "/window").parse().unwrap_or_default(),
        containers: containers.collect(),
    };
    Some((key, usage))
}
