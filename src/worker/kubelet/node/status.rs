//! Registers this machine's Node object and updates it when something changed.
//!
//! Heartbeats are not written here, because they would wear the disk; the node's Lease is kept in memory.

use super::conditions::{conditions, with_host_problem};
use super::known_node::KnownNode;
use crate::containers::device_plugins::{DevicePlugins, PluginDevices};
use crate::host::power_status::PowerStatus;
use crate::inventory::Pods;
use crate::inventory::events::{Kind, RecordEvents, Recorder};
use crate::node::machine::NodeProperties;
use crate::resources::eviction::Pressure;
use crate::volumes::csi::Csi;
use coracle_client::informer::{Scope, informer};
use coracle_client::{Client, ClientError, PatchType};
use coracle_host::ticks;
use coracle_image::Images;
use coracle_node_health::host_problems;
use coracle_node_health::storage::{self, Fault};
use futures::StreamExt;
use k8s_openapi::api::core::v1::{
    ContainerImage, DaemonEndpoint, Node, NodeAddress, NodeDaemonEndpoints, NodeFeatures, NodeSpec,
    NodeStatus,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Sorted. kube-scheduler and autoscalers avoid a node that does not declare a feature that a pod uses.
const DECLARED_FEATURES: [&str; 8] = [
    coracle_records::claim_backup::NODE_FEATURE,
    coracle_object::storage::CLAIM_NAMESPACE_FEATURE,
    coracle_records::compose::NODE_FEATURE,
    coracle_records::compose::CHECKS_FEATURE,
    // For the controller of replicated volumes: this node records a new size before it grows a file system.
    "CoracleVolumeResizeRollback",
    "InPlacePodLevelResourcesVerticalScaling",
    "InPlacePodVerticalScalingInitContainers",
    "RestartAllContainersOnContainerExits",
];

/// Images reported, largest first (upstream's `nodeStatusMaxImages`).
const IMAGES_MAX: usize = 50;
/// Names reported per image (upstream's `MaxNamesPerImageInNodeStatus`).
const IMAGE_NAMES_MAX: usize = 5;
/// How often the machine and its Node object are checked for changes. A node that was marked unreachable reports ready
/// again within this time (upstream's `nodeStatusUpdateFrequency`).
const CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Wait after a failed write.
const RETRY: Duration = Duration::from_secs(2);

/// Properties that may change between two checks.
#[derive(Debug, Clone, Default)]
pub struct MachineState {
    pub pressure: Pressure,
    pub power_status: PowerStatus,
    pub storage_fault: Option<Fault>,
    pub host_problems: host_problems::Report,
    pub is_shutting_down: bool,
    /// Resources whose devices are present.
    pub plugged_in: Vec<String>,
    /// Attached volumes of storage drivers.
    pub volumes_in_use: BTreeSet<String>,
    /// Devices of plugins, by resource name.
    pub plugins: BTreeMap<String, PluginDevices>,
}

/// Where the changing properties come from.
pub struct Sources {
    pub images: Arc<Images>,
    pub imported_images: Arc<crate::resources::imported_images::ImportedImages>,
    pub pressure: tokio::sync::watch::Receiver<Pressure>,
    pub power_status: tokio::sync::watch::Receiver<PowerStatus>,
    pub device_plugins: Arc<DevicePlugins>,
    pub pods: Arc<Pods>,
}

/// Computes the node's status. Unchanged conditions keep their transition time from `old`. Pure.
pub fn node_status(
    fixed: &NodeProperties,
    state: &MachineState,
    images: &[coracle_oci::Image],
    old: &NodeStatus,
    now_ms: i64,
) -> NodeStatus {
    let quantity = |v: i64| Quantity(v.to_string());
    let amounts = |cpu_milli: i64, memory: i64, disk: i64| -> BTreeMap<String, Quantity> {
        let cpu = if cpu_milli % 1000 == 0 {
            quantity(cpu_milli / 1000)
        } else {
            Quantity(format!("{cpu_milli}m"))
        };
        let huge = fixed.huge_pages.iter();
        let mut amounts: BTreeMap<String, Quantity> = huge
            .map(|(name, bytes)| (name.clone(), quantity(*bytes)))
            .collect();
        amounts.extend([
            ("cpu".to_string(), cpu),
            (
                "memory".to_string(),
                Quantity(format!("{}Ki", memory / 1024)),
            ),
            ("ephemeral-storage".to_string(), quantity(disk)),
            ("pods".to_string(), Quantity(fixed.pods_max.to_string())),
        ]);
        amounts
    };
    let mut devices = fixed.devices.capacity(old.capacity.as_ref());
    let mut usable = fixed.devices.allocatable(&devices, &state.plugged_in);
    for (name, PluginDevices { all, healthy }) in &state.plugins {
        devices.insert(name.clone(), Quantity(all.to_string()));
        usable.insert(name.clone(), Quantity(healthy.to_string()));
    }
    let facts = fixed.facts();
    let with = |mut own: BTreeMap<String, Quantity>, more| {
        own.extend(more);
        Some(own)
    };
    let address = |kind: &str, address: &str| NodeAddress {
        type_: kind.to_string(),
        address: address.to_string(),
    };
    NodeStatus {
        capacity: with(
            amounts(fixed.cpu_milli, fixed.memory_bytes, fixed.disk.capacity()),
            devices,
        ),
        allocatable: with(
            amounts(
                facts.cpu_milli,
                facts.memory_bytes,
                facts.disk.allocatable(),
            ),
            usable,
        ),
        addresses: Some({
            let own = fixed.ip.all();
            let own = own.map(|ip| address("InternalIP", &ip.to_string()));
            own.chain([address("Hostname", &fixed.name)]).collect()
        }),
        daemon_endpoints: Some(NodeDaemonEndpoints {
            kubelet_endpoint: Some(DaemonEndpoint {
                port: fixed.role.port.into(),
            }),
        }),
        node_info: Some(fixed.info.clone()),
        images: Some(image_list(images)),
        conditions: Some(with_host_problem(
            conditions(
                state.pressure,
                state.power_status,
                state.storage_fault.as_ref(),
                state.is_shutting_down,
                old.conditions.as_ref(),
                now_ms,
            ),
            &state.host_problems,
            now_ms,
        )),
        features: Some(NodeFeatures {
            supplemental_groups_policy: Some(true),
        }),
        declared_features: Some(DECLARED_FEATURES.map(str::to_owned).into()),
        // A merge patch only clears a list that it names.
        volumes_in_use: (!state.volumes_in_use.is_empty() || old.volumes_in_use.is_some())
            .then(|| state.volumes_in_use.iter().cloned().collect()),
        ..old.clone()
    }
}

fn image_list(images: &[coracle_oci::Image]) -> Vec<ContainerImage> {
    let mut list: Vec<ContainerImage> = images
        .iter()
        .map(|image| ContainerImage {
            names: Some(
                image
                    .digests
                    .iter()
                    .chain(&image.tags)
                    .take(IMAGE_NAMES_MAX)
                    .cloned()
                    .collect(),
            ),
            size_bytes: Some(i64::try_from(image.size_bytes).unwrap_or(i64::MAX)),
        })
        .collect();
    list.sort_by(|a, b| {
        b.size_bytes
            .cmp(&a.size_bytes)
            .then_with(|| a.names.cmp(&b.names))
    });
    list.truncate(IMAGES_MAX);
    list
}

/// Registers the node and keeps its object up to date until `stop`. A check reads the object only if a watch
/// has shown a change: reading it every time would be most of an idle agent's traffic.
pub async fn run(
    client: Client,
    fixed: Arc<NodeProperties>,
    sources: Sources,
    recorder: Recorder,
    csi: Arc<Csi>,
    stop: CancellationToken,
) {
    let mut is_first = true;
    let mut has_failed = false;
    // Periodic checks rarely find a change, so they do not bother the leader (as upstream's first attempt).
    let (cached, mut is_periodic) = (client.clone().with_cached_reads(), false);
    let mut faults = storage::fault_changes();
    let mut addresses = fixed.ip.changes();
    let mut changes = informer::<Node>(&client, Scope::named(&fixed.name));
    let mut known = KnownNode::default();
    loop {
        if known.is_retired() {
            tracing::warn!(
                node = fixed.name,
                "the cordoned Node was deleted: restart the node to register it again, or finish with `coracle node remove`"
            );
        }
        while known.is_retired() {
            let Some(Some(event)) = stop.run_until_cancelled(changes.next()).await else {
                return;
            };
            known.observe(&event);
        }

        fixed.measure_disk();
        let sync = async {
            let state = MachineState {
                pressure: *sources.pressure.borrow(),
                power_status: *sources.power_status.borrow(),
                storage_fault: storage::fault(),
                host_problems: host_problems::report(),
                is_shutting_down: sources.pods.is_shutting_down(),
                plugged_in: fixed.devices.plugged_in(),
                volumes_in_use: csi.volumes_in_use(),
                plugins: sources.device_plugins.amounts(),
            };
            let images = sources.images.list();
            let client = if is_periodic { &cached } else { &client };
            let node = match known.take().filter(|_| is_periodic) {
                Some(node) => node,
                None => register(client, &fixed, is_first).await?,
            };
            let node = sync_status(client, &fixed, node, &state, &images).await?;
            csi.in_use_reported(state.volumes_in_use);
            Ok::<Node, ClientError>(sources.imported_images.publish(node).await)
        };
        let Some(result) = stop.run_until_cancelled(sync).await else {
            return;
        };
        let wait = match result {
            Ok(node) => {
                has_failed = false;
                if std::mem::take(&mut is_first) {
                    recorder.node(
                        &node,
                        Kind::Normal,
                        "Starting",
                        "Starting kubelet.".to_string(),
                    );
                }
                known.set(node);
                CHECK_INTERVAL
            }
            Err(error) => {
                // Servers may be away for days: log it once.
                if !std::mem::replace(&mut has_failed, true) {
                    tracing::warn!(node = fixed.name, %error, "Node object not updated; retrying");
                }
                RETRY
            }
        };
        let watching = async {
            while let Some(event) = changes.next().await {
                known.observe(&event);
            }
        };
        is_periodic = tokio::select! {
            () = watching => false,
            () = stop.cancelled() => return,
            () = csi.node_changed.notified() => false,
            _ = faults.changed() => false,
            _ = addresses.changed() => false,
            () = ticks::sleep(wait) => !has_failed,
        };
    }
}

async fn sync_status(
    client: &Client,
    fixed: &NodeProperties,
    node: Node,
    state: &MachineState,
    images: &[coracle_oci::Image],
) -> Result<Node, ClientError> {
    let old = node.status.clone().unwrap_or_default();
    let new = node_status(fixed, state, images, &old, crate::pod::clock::now_ms());
    if new == old {
        return Ok(node);
    }
    // A controller writes this field, and may have changed it since it was read.
    let own = NodeStatus {
        volumes_attached: None,
        ..new
    };
    let patch = serde_json::json!({"status": own});
    client
        .patch(None, &fixed.name, Some("status"), PatchType::Merge, &patch)
        .await
}

/// Gets or creates the Node object and sets missing labels and the pod CIDR. `is_first`: the process has just started,
/// so labels from the command line are applied, as in k3s; until the next start anyone may change them.
async fn register(
    client: &Client,
    fixed: &NodeProperties,
    is_first: bool,
) -> Result<Node, ClientError> {
    let (first, all) = (fixed.pod_cidrs.first(), &fixed.pod_cidrs);
    let mut own_labels = BTreeMap::new();
    if is_first {
        own_labels.clone_from(&fixed.role.labels);
    }
    // Last, so that the command line cannot override facts such as the architecture.
    own_labels.extend(fixed.labels());
    let mut own = fixed.role.annotations.clone();
    own.extend(fixed.ip.annotations());
    match client.get::<Node>(None, &fixed.name).await {
        Ok(node) => {
            let labels = node.metadata.labels.clone().unwrap_or_default();
            let labelled = own_labels.iter().all(|(k, v)| labels.get(k) == Some(v));
            let annotations = node.metadata.annotations.clone().unwrap_or_default();
            let annotated = own.iter().all(|(k, v)| annotations.get(k) == Some(v));
            let ranged = node.spec.as_ref().and_then(|s| s.pod_cidrs.as_ref()) == Some(all);
            if labelled && annotated && ranged {
                return Ok(node);
            }
            let patch = serde_json::json!({
                "metadata": {"labels": own_labels, "annotations": own},
                "spec": {"podCIDR": first, "podCIDRs": all},
            });
            client
                .patch(None, &fixed.name, None, PatchType::Merge, &patch)
                .await
        }
        Err(ClientError::Status { code: 404, .. }) => {
            let mut labels = fixed.role.labels.clone();
            labels.extend(own_labels);
            let node = Node {
                metadata: ObjectMeta {
                    name: Some(fixed.name.clone()),
                    labels: Some(labels),
                    annotations: Some(own).filter(|annotations| !annotations.is_empty()),
                    ..ObjectMeta::default()
                },
                spec: Some(NodeSpec {
                    pod_cidr: first.cloned(),
                    pod_cidrs: Some(all.clone()),
                    ..NodeSpec::default()
                }),
                status: None,
            };
            client.create(None, &node).await
        }
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::host::devices::DeviceFlag;
    use crate::host::ips::NodeIps;
    use crate::host::settings::{Flags, Settings};
    use crate::pod::status::time;
    use std::path::Path;

    fn fixed() -> NodeProperties {
        let profile = coracle_profile::named("pi-4").unwrap();
        let settings = Settings::new(&profile, &Flags::default()).unwrap();
        let at = Path::new("/");
        let role = crate::node::machine::NodeRole::default();
        let settings = Arc::new(settings);
        let ranges = (
            "10.42.0.0/24".parse().unwrap(),
            Some("fd42::/48".parse().unwrap()),
        );
        NodeProperties::read("n", NodeIps::default(), ranges, role, 30, at, settings)
    }

    fn pressed(by: &str) -> MachineState {
        let pressure = Pressure {
            memory: by == "memory",
            disk: by == "disk",
            pids: false,
        };
        MachineState {
            pressure,
            ..MachineState::default()
        }
    }

    #[test]
    fn devices_are_resources_and_others_resources_stay() {
        let mut fixed = fixed();
        let offers = ["/dev/gpiochip0,count=4", "modem=/dev/ttyUSB0"];
        fixed.devices = offers
            .iter()
            .map(|text| text.parse::<DeviceFlag>().unwrap())
            .collect();
        let quantity = |text: &str| Quantity(text.to_owned());
        let old = NodeStatus {
            capacity: Some([("example.com/dongle".to_owned(), quantity("2"))].into()),
            ..NodeStatus::default()
        };
        let state = MachineState {
            plugged_in: vec!["coracle.dev/gpiochip0".to_owned()],
            plugins: [(
                "example.com/gpu".to_owned(),
                PluginDevices { all: 3, healthy: 2 },
            )]
            .into(),
            ..MachineState::default()
        };
        let status = node_status(&fixed, &state, &[], &old, 0);
        let (capacity, usable) = (status.capacity.unwrap(), status.allocatable.unwrap());
        for (name, has, may) in [
            ("coracle.dev/gpiochip0", "4", "4"),
            ("coracle.dev/modem", "1", "0"),
            ("example.com/dongle", "2", "2"),
            ("example.com/gpu", "3", "2"),
        ] {
            let both = (&capacity[name], &usable[name]);
            assert_eq!(both, (&quantity(has), &quantity(may)), "{name}");
        }
    }

    #[test]
    fn unchanged_machine_means_unchanged_status() {
        let fixed = fixed();
        let calm = MachineState::default();
        let first = node_status(&fixed, &calm, &[], &NodeStatus::default(), 1_000_000);
        let second = node_status(&fixed, &calm, &[], &first, 9_000_000);
        assert_eq!(first, second);
        let third = node_status(&fixed, &pressed("memory"), &[], &second, 9_000_000);
        let of = |s: &NodeStatus, kind: &str| {
            s.conditions
                .clone()
                .unwrap()
                .into_iter()
                .find(|c| c.type_ == kind)
                .unwrap()
        };
        assert_eq!(of(&third, "MemoryPressure").status, "True");
        assert_eq!(
            of(&third, "MemoryPressure").last_transition_time,
            Some(time(9_000_000))
        );
        assert_eq!(of(&third, "Ready"), of(&first, "Ready"));
    }

    /// An API server that holds one object and records writes.
    #[derive(Clone, Default)]
    struct OneNode {
        object: Arc<parking_lot::Mutex<Option<serde_json::Value>>>,
        writes: Arc<parking_lot::Mutex<Vec<String>>>,
    }

    impl coracle_client::Transport for OneNode {
        fn call(
            &self,
            request: http::Request<axum::body::Body>,
        ) -> futures::future::BoxFuture<
            'static,
            Result<http::Response<axum::body::Body>, ClientError>,
        > {
            let this = self.clone();
            Box::pin(async move {
                let (parts, body) = request.into_parts();
                let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
                let mut object = this.object.lock();
                if parts.method != http::Method::GET {
                    this.writes
                        .lock()
                        .push(format!("{} {}", parts.method, parts.uri.path()));
                    let sent: serde_json::Value = serde_json::from_slice(&bytes).unwrap();
                    json_patch::merge(object.get_or_insert_with(|| serde_json::json!({})), &sent);
                }
                let (code, answer) = match &*object {
                    Some(node) => (200, node.clone()),
                    None => (
                        404,
                        serde_json::json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": 404}),
                    ),
                };
                let mut response = http::Response::new(axum::body::Body::from(answer.to_string()));
                *response.status_mut() = http::StatusCode::from_u16(code).unwrap();
                let json = http::HeaderValue::from_static("application/json");
                response
                    .headers_mut()
                    .insert(http::header::CONTENT_TYPE, json);
                Ok(response)
            })
        }
    }

    #[tokio::test]
    async fn the_node_is_registered_once_and_written_only_on_change() {
        let server = OneNode::default();
        let client = Client::new(server.clone());
        let fixed = fixed();
        let calm = MachineState::default();
        let sync = async |is_first: bool, state: &MachineState| {
            sync_status(
                &client,
                &fixed,
                register(&client, &fixed, is_first).await.unwrap(),
                state,
                &[],
            )
            .await
            .unwrap()
        };
        for _ in 0..3 {
            sync(true, &calm).await;
        }
        let writes = std::mem::take(&mut *server.writes.lock());
        assert_eq!(
            writes,
            ["POST /api/v1/nodes", "PATCH /api/v1/nodes/n/status"]
        );
        sync(false, &pressed("disk")).await;
        assert_eq!(server.writes.lock().len(), 1);
        let object = server.object.lock().clone().unwrap();
        assert_eq!(object["spec"]["podCIDR"], "10.42.0.0/24");
        let both = serde_json::json!(["10.42.0.0/24", "fd42::a2a:0/120"]);
        assert_eq!(object["spec"]["podCIDRs"], both);
        assert_eq!(object["metadata"]["labels"]["kubernetes.io/os"], "linux");
        assert_eq!(object["status"]["capacity"]["pods"], "30");
    }
}
