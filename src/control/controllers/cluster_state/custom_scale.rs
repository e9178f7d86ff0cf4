//! The scale of workloads of custom kinds, for autoscalers. It is requested together with the pods' usage, because the
//! cluster state has no custom objects.

use crate::action::Target;
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::{integer, list, text};
use futures::StreamExt;
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::timeout;

/// Groups whose workloads are in the cluster state.
const BUILT_IN_GROUPS: [&str; 2] = ["", "apps"];

/// A webhook that has to convert the object may hang. Other autoscalers do not wait for it.
const TIMEOUT: Duration = Duration::from_secs(5);

const CONCURRENT_REQUESTS: usize = 8;

/// The object that an autoscaler scales.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub namespace: String,
    pub api_version: String,
    pub kind: String,
    pub name: String,
}

#[derive(Debug, Clone, PartialEq)]
pub struct CustomScale {
    pub target: Target,
    pub replicas: i32,
    /// The number of its pods.
    pub status_replicas: i32,
    /// A label selector in text form.
    pub selector: String,
}

/// The scales, or why they could not be read.
pub type CustomScales = BTreeMap<Reference, Result<CustomScale, String>>;

/// Requests the scales of all autoscalers' custom targets.
pub async fn fetch(client: &Client, autoscalers: &Value) -> CustomScales {
    let mut references = BTreeSet::new();
    for autoscaler in list(autoscalers, "/items") {
        let target =
            |field: &str| text(autoscaler, &format!("/spec/scaleTargetRef{field}")).to_owned();
        let reference = Reference {
            namespace: text(autoscaler, "/metadata/namespace").to_owned(),
            api_version: target("/apiVersion"),
            kind: target("/kind"),
            name: target("/name"),
        };
        let (group, _) = split(&reference.api_version);
        if !BUILT_IN_GROUPS.contains(&group) {
            references.insert(reference);
        }
    }
    let scales = futures::stream::iter(references).map(|reference| async {
        let scale = timeout(TIMEOUT, fetch_one(client, &reference)).await;
        let scale = scale.map_err(|_| "timed out".to_owned());
        let scale = scale.and_then(|scale| scale.map_err(|error| error.to_string()));
        (reference, scale)
    });
    scales.buffer_unordered(CONCURRENT_REQUESTS).collect().await
}

fn split(api_version: &str) -> (&str, &str) {
    api_version.split_once('/').unwrap_or(("", api_version))
}

/// The plural name of a kind.
pub(super) async fn find_resource(
    client: &Client,
    api_version: &str,
    kind: &str,
) -> Result<String, ClientError> {
    let (group, version) = split(api_version);
    let path = match group {
        "" => format!("/api/{version}"),
        group => format!("/apis/{group}/{version}"),
    };
    let resources = client.send_value(Method::GET, &path, None).await?;
    let mut resources = list(&resources, "/resources").iter();
    let resource = resources
        .find(|resource| text(resource, "/kind") == kind && !text(resource, "/name").contains('/'));
    let missing =
        || ClientError::Request(format!("no matches for kind {kind:?} in group {group:?}"));
    resource
        .map(|resource| text(resource, "/name").to_owned())
        .ok_or_else(missing)
}

async fn fetch_one(client: &Client, of: &Reference) -> Result<CustomScale, ClientError> {
    let (group, version) = split(&of.api_version);
    let plural = find_resource(client, &of.api_version, &of.kind).await?;
    let path = format!(
        "/apis/{group}/{version}/namespaces/{}/{plural}/{}/scale",
        of.namespace, of.name
    );
    let scale = client.send_value(Method::GET, &path, None).await?;
    let replicas = |at| i32::try_from(integer(&scale, at)).unwrap_or(i32::MAX);
    Ok(CustomScale {
        target: Target {
            api_version: of.api_version.clone().into(),
            kind: of.kind.clone().into(),
            group: group.to_owned().into(),
            version: version.to_owned().into(),
            plural: plural.into(),
            namespace: of.namespace.clone(),
            name: of.name.clone(),
            uid: text(&scale, "/metadata/uid").to_owned(),
        },
        replicas: replicas("/spec/replicas"),
        status_replicas: replicas("/status/replicas"),
        selector: text(&scale, "/status/selector").to_owned(),
    })
}
