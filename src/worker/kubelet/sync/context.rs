//! The parts of the node that all workers share.

use crate::{containers, host, inventory, resources, spec, sync, volumes};
use coracle_client::Client;
use coracle_exposition::TextEncoder;
use coracle_network::Network;
use coracle_network::policy::Policies;
use coracle_profile::LogProfile;
use coracle_runtime::Runtime;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{Notify, watch};

/// DNS configuration for pods.
#[derive(Debug, Clone)]
pub struct ResolverConfig {
    /// The node's own `resolv.conf`.
    pub file: PathBuf,
    pub cluster_dns: IpAddr,
}

/// May change a Secret of the given namespace, before a container takes variables from it.
pub type SecretRewrite = Box<dyn Fn(&str, &mut k8s_openapi::api::core::v1::Secret) + Send + Sync>;

/// Shared by all workers.
pub struct Context {
    /// This node pays for its bytes.
    pub is_metered: bool,
    pub node_metrics: fn(&mut TextEncoder),
    pub rewrite_secret: Option<SecretRewrite>,
    pub node_name: String,
    pub client: Client,
    pub runtime: Arc<Runtime>,
    pub network: Arc<Network>,
    pub policies: Policies,
    pub puller: containers::images::Puller,
    pub imported_images: Arc<resources::imported_images::ImportedImages>,
    pub recorder: inventory::events::Recorder,
    pub dirs: host::dirs::Dirs,
    pub facts: spec::NodeInfo,
    pub labels: BTreeMap<String, String>,
    pub pods_max: u32,
    pub logs: LogProfile,
    /// Wakes the node status loop.
    pub node_changed: Arc<Notify>,
    pub policy: spec::security::SecurityPolicy,
    pub default_runtime: Option<String>,
    pub services: containers::services::Services,
    pub resolver: ResolverConfig,
    /// Watches the ConfigMaps and Secrets used in volumes.
    pub watched: Arc<volumes::ObjectVersionWatcher>,
    /// Node pressure, which limits admission.
    pub pressure: watch::Receiver<resources::eviction::Pressure>,
    pub counters: Arc<resources::stats::counters::Counters>,
    pub history: Arc<resources::history::Sampler>,
    pub images_dir: PathBuf,
    pub pods: Arc<inventory::Pods>,
    pub device_plugins: Arc<containers::device_plugins::DevicePlugins>,
    pub cgroups: Arc<containers::cgroups::Cgroups>,
    pub pauses: sync::claim_pause::Pauses,
    pub exclusive_claims: sync::exclusive::ExclusiveClaims,
    pub local_volumes: sync::health::local_volumes::LocalVolumes,
    pub claim_locator: volumes::location::Locator,
    pub deleted_claims: Arc<coracle_volumes::deleted::DeletedClaims>,
    /// Volumes of storage drivers.
    pub csi: Arc<volumes::csi::Csi>,
    pub resource_claims: Arc<containers::resource_claims::ResourceClaims>,
    /// The memory that pods make the node hold.
    pub memory: resources::admit::pod_memory::PodMemory,
    /// Held while checking and granting node resources to a pod.
    pub resource_lock: tokio::sync::Mutex<()>,
}
