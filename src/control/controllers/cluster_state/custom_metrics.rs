//! Metrics that extension servers know, for autoscalers: of pods and other objects (`custom.metrics.k8s.io`), and from
//! outside the cluster (`external.metrics.k8s.io`). They are requested together with the pods' usage.
//! <https://kubernetes.io/docs/tasks/run-application/horizontal-pod-autoscale/#support-for-metrics-apis>

use super::custom_scale::find_resource;
use coracle_client::{Client, ClientError, encode_segment};
use coracle_object::json_fields::{list, text};
use coracle_object::quantity::Quantity;
use coracle_object::selector::written;
use futures::StreamExt;
use http::Method;
use k8s_openapi::api::autoscaling::v2::{MetricIdentifier, MetricSpec};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

const CUSTOM: &str = "custom.metrics.k8s.io";
const EXTERNAL: &str = "external.metrics.k8s.io";
/// Versions of the custom metrics API, the preferred one first.
const CUSTOM_VERSIONS: [&str; 2] = ["v1beta2", "v1beta1"];

/// A server that does not answer must not delay the metrics of other autoscalers beyond their period.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONCURRENT_REQUESTS: usize = 8;

/// A metric of an autoscaler.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CustomMetric {
    pub namespace: String,
    pub name: String,
    /// A label selector in text form, for the server.
    pub selector: String,
    pub source: Source,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// One value for each pod in the namespace.
    Pods,
    /// One value of this object.
    Object {
        api_version: String,
        kind: String,
        name: String,
    },
    /// The sum of all values counts.
    External,
}

/// Values in billionths of the unit, with the name of the object that they describe.
pub type Values = Vec<(String, i128)>;

/// The values, or why they are not known.
pub type CustomMetrics = BTreeMap<CustomMetric, Result<Values, String>>;

impl CustomMetric {
    /// `None`: the metric is a resource of the pods.
    pub fn of(namespace: &str, metric: &MetricSpec) -> Option<CustomMetric> {
        let (identifier, source): (&MetricIdentifier, Source) = if let Some(pods) = &metric.pods {
            (&pods.metric, Source::Pods)
        } else if let Some(object) = &metric.object {
            let described = &object.described_object;
            let version = described.api_version.clone();
            let version = version.filter(|version| !version.is_empty());
            let source = Source::Object {
                api_version: version.unwrap_or_else(|| "v1".to_owned()),
                kind: described.kind.clone(),
                name: described.name.clone(),
            };
            (&object.metric, source)
        } else {
            (&metric.external.as_ref()?.metric, Source::External)
        };
        Some(CustomMetric {
            namespace: namespace.to_owned(),
            name: identifier.name.clone(),
            selector: written(&json!(identifier.selector)),
            source,
        })
    }

    /// For messages, as upstream names it.
    pub fn description(&self) -> String {
        let (namespace, name) = (&self.namespace, &self.name);
        match &self.source {
            Source::Pods => format!("metric {name}"),
            Source::Object {
                kind, name: object, ..
            } => format!("metric {name} on {kind} {namespace}/{object}"),
            Source::External => format!("external metric {namespace}/{name}/{}", self.selector),
        }
    }
}

/// Requests the metrics of all autoscalers.
pub async fn fetch(client: &Client, autoscalers: &Value) -> CustomMetrics {
    let mut metrics = BTreeSet::new();
    for autoscaler in list(autoscalers, "/items") {
        let namespace = text(autoscaler, "/metadata/namespace");
        let specs = list(autoscaler, "/spec/metrics").iter();
        let specs =
            specs.filter_map(|spec| coracle_client::codecs::from_value::<MetricSpec>(spec).ok());
        metrics.extend(specs.filter_map(|spec| CustomMetric::of(namespace, &spec)));
    }
    futures::stream::iter(metrics)
        .map(|metric| async move {
            let values = timeout(TIMEOUT, fetch_one(client, &metric)).await;
            let late = || Err(format!("no answer within {} seconds", TIMEOUT.as_secs()));
            let values = values.unwrap_or_else(|_| late());
            let api = match metric.source {
                Source::External => "external",
                _ => "custom",
            };
            let values = match values {
                Ok(values) if values.is_empty() => {
                    Err(format!("no metrics returned from {api} metrics API"))
                }
                Ok(values) => Ok(values),
                Err(why) => Err(format!(
                    "unable to fetch metrics from {api} metrics API: {why}"
                )),
            };
            (metric, values)
        })
        .buffer_unordered(CONCURRENT_REQUESTS)
        .collect()
        .await
}

async fn fetch_one(client: &Client, metric: &CustomMetric) -> Result<Values, String> {
    let failed = |error: ClientError| error.to_string();
    let (group, version) = match metric.source {
        Source::External => (EXTERNAL, "v1beta1"),
        _ => (CUSTOM, custom_version(client).await?),
    };
    let namespace = encode_segment(&metric.namespace);
    let (name, selector) = (
        encode_segment(&metric.name),
        encode_segment(&metric.selector),
    );
    let path = match &metric.source {
        Source::Pods => format!("pods/*/{name}?metricLabelSelector={selector}"),
        // The namespace itself has no plural name before its own.
        Source::Object {
            api_version, kind, ..
        } if api_version == "v1" && kind == "Namespace" => {
            format!("metrics/{name}?metricLabelSelector={selector}")
        }
        Source::Object {
            api_version,
            kind,
            name: object,
        } => {
            let resource = find_resource(client, api_version, kind).await;
            let mut resource = resource.map_err(failed)?;
            if let Some((group, _)) = api_version.split_once('/') {
                resource = format!("{resource}.{group}");
            }
            let object = encode_segment(object);
            format!("{resource}/{object}/{name}?metricLabelSelector={selector}")
        }
        Source::External => format!("{name}?labelSelector={selector}"),
    };
    let path = format!("/apis/{group}/{version}/namespaces/{namespace}/{path}");
    let answer = client.send_value(Method::GET, &path, None).await;
    let answer = answer.map_err(failed)?;
    let values = read_values(&answer)?;
    if matches!(metric.source, Source::Object { .. }) && values.len() != 1 {
        let count = values.len();
        return Err(format!(
            "the custom metrics API server returned {count} results when we asked for exactly one"
        ));
    }
    Ok(values)
}

/// The version of the custom metrics API that is served.
async fn custom_version(client: &Client) -> Result<&'static str, String> {
    let group = format!("/apis/{CUSTOM}");
    let missing = || format!("no custom metrics API ({CUSTOM}) registered");
    let group = match client.send_value(Method::GET, &group, None).await {
        Ok(group) => group,
        Err(error) if error.is_not_found() => return Err(missing()),
        Err(error) => return Err(error.to_string()),
    };
    let is_served = |version: &&str| {
        let mut served = list(&group, "/versions").iter();
        served.any(|served| text(served, "/version") == *version)
    };
    CUSTOM_VERSIONS
        .into_iter()
        .find(is_served)
        .ok_or_else(missing)
}

fn read_values(answer: &Value) -> Result<Values, String> {
    let items = list(answer, "/items").iter();
    let values = items.map(|item| {
        let value = Quantity::parse(text(item, "/value"));
        let value = value.map_err(|why| format!("a value in its answer is no quantity: {why}"))?;
        Ok((text(item, "/describedObject/name").to_owned(), value.nano))
    });
    values.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_transport;
    use serde::Deserialize;

    #[tokio::test]
    async fn each_source_has_its_path() {
        let items = |values: &[(&str, &str)]| {
            let items = values
                .iter()
                .map(|(name, value)| json!({"describedObject": {"name": name}, "value": value}));
            json!({"items": items.collect::<Vec<_>>()})
        };
        let custom = "/apis/custom.metrics.k8s.io";
        let (client, _) = fake_transport::client(&[
            (
                custom,
                json!({"versions": [{"version": "v1beta1"}, {"version": "v1beta2"}]}),
            ),
            (
                "/apis/networking.k8s.io/v1",
                json!({"resources": [{"name": "ingresses", "kind": "Ingress"}]}),
            ),
            (
                "/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/pods/*/m",
                items(&[("p", "500m"), ("q", "2")]),
            ),
            (
                "/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/ingresses.networking.k8s.io/i/m",
                items(&[("i", "3")]),
            ),
            (
                "/apis/custom.metrics.k8s.io/v1beta2/namespaces/a/metrics/m",
                items(&[("a", "4"), ("b", "5")]),
            ),
            (
                "/apis/external.metrics.k8s.io/v1beta1/namespaces/a/queue",
                items(&[("", "6"), ("", "x")]),
            ),
        ]);
        let object = |version: &str, kind: &str, name: &str| {
            json!({"type": "Object", "object": {"metric": {"name": "m"}, "target": {"type": "Value"},
                "describedObject": {"apiVersion": version, "kind": kind, "name": name}}})
        };
        let external = |name: &str| {
            json!({"type": "External", "external": {"metric": {"name": name, "selector": {"matchLabels": {"b": "c"}}},
                "target": {"type": "Value"}}})
        };
        let pods = json!({"type": "Pods", "pods": {"metric": {"name": "m"}, "target": {"type": "AverageValue"}}});
        let metrics = [
            pods,
            object("networking.k8s.io/v1", "Ingress", "i"),
            object("v1", "Namespace", "a"),
            external("queue"),
            external("other"),
        ];
        let autoscalers =
            json!({"items": [{"metadata": {"namespace": "a"}, "spec": {"metrics": metrics}}]});
        let found = fetch(&client, &autoscalers).await;
        let nano = |value: i128| value * 1_000_000_000;
        for (metric, expected) in metrics.iter().zip([
            Ok(vec![("p", nano(1) / 2), ("q", nano(2))]),
            Ok(vec![("i", nano(3))]),
            Err("returned 2 results"),
            Err("is no quantity"),
            Err("no metrics returned"),
        ]) {
            let key = CustomMetric::of("a", &MetricSpec::deserialize(metric).unwrap()).unwrap();
            match (&found[&key], expected) {
                (Ok(values), Ok(expected)) => {
                    let values = values.iter().map(|(name, value)| (name.as_str(), *value));
                    assert_eq!(values.collect::<Vec<_>>(), expected, "{metric}");
                }
                (Err(why), Err(expected)) => assert!(why.contains(expected), "{why}"),
                (found, _) => panic!("{metric}: {found:?}"),
            }
        }
    }
}
