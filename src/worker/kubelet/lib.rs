//! The node agent: runs the pods bound to this node and reports their status.
//!
//! Inputs: pods bound to this node (a watch), static pods from files, container events of the runtime, and requests for
//! logs, exec and images over its own HTTP interface. Outputs: calls to the runtime, image store and network, and pod
//! status, node status and events written through the API.
//!
//! Decisions are pure functions ([`pod`], [`spec`], `resources/admit`). One task owns a pod (`sync/worker`) and compares desired with
//! current state instead of replaying messages, so a restart loses nothing. Restarting the node process restarts only
//! pods whose processes are outdated. Only changes are written to the API, and Secrets stay on tmpfs. This module does not depend on raft, the
//! store or other nodes.
//!
//! Start with `sync/worker/mod.rs`. Each folder uses only those above it in this list:
//!
//! - [`host`]: the machine, its directories, devices and usage.
//! - [`spec`]: turns a pod's spec into what the runtime needs. Pure.
//! - [`pod`]: a pod's state, its next actions and its status. Pure.
//! - [`inventory`]: the node's pods, static ones too, and their Events.
//! - [`containers`]: cgroups, images, device plugins and probes.
//! - `volumes`: creates, mounts and removes volumes, also those of storage drivers.
//! - `resources`: statistics and their history, admission, eviction, and the removal of images.
//! - `sync`: the pod manager, its workers, and the checks of the node's health.
//! - `node` and `http`: the Node's status and Lease; the kubelet's own interface.

pub mod containers;
pub mod host;
mod http;
pub mod inventory;
mod node;
pub mod pod;
mod resources;
pub mod spec;
mod sync;
mod volumes;

pub use volumes::claim_directory::claim_of_directory;

use ::http::{Request, Response};
use axum::body::Body;
use coracle_client::Client;
use coracle_containment::Work;
use coracle_exposition::TextEncoder;
use coracle_image::Images;
use coracle_network::catalog::Catalog;
use coracle_network::policy::Policies;
use coracle_network::{Network, PodCidr, PodCidr6};
use coracle_profile::Profile;
use coracle_runtime::{Runtime, RuntimeEvent};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use sync::context::Context;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

pub struct KubeletConfig {
    pub node_name: String,
    pub node_ip: NodeIps,
    /// `10.42.0.0/24`, reported as `spec.podCIDR`.
    pub pod_cidr: PodCidr,
    /// The cluster's IPv6 pod network, if pods have IPv6 addresses.
    pub cluster_cidr6: Option<PodCidr6>,
    /// The node is a server and is labelled as control plane.
    pub is_server: bool,
    /// Annotations of the Node object.
    pub annotations: BTreeMap<String, String>,
    /// A name that no other node of this host has, for the node's mounts below `/var/log/pods`.
    pub instance: String,
    /// The port on which monitoring tools reach this kubelet; 0: none.
    pub port: u16,
    /// Pod directories: `<pods_dir>/<uid>/…`, the same as the runtime's `state_dir`.
    pub pods_dir: PathBuf,
    /// The kubelet's own directory on tmpfs: volumes of Secrets and ConfigMaps, termination messages.
    pub run_dir: PathBuf,
    /// The directory that device plugins and storage drivers know: `/var/lib/kubelet`.
    pub root_dir: PathBuf,
    pub profile: Profile,
    /// Directory of `Localhost` seccomp profiles.
    pub seccomp_dir: PathBuf,
    /// Use the seccomp profile `RuntimeDefault` for containers that set none, if the kernel supports seccomp.
    pub seccomp_default: bool,
    /// The handler for pods without a RuntimeClass; `None`: the built-in runtime.
    pub default_runtime: Option<String>,
    /// Sysctls pods may set in addition to the safe ones; a trailing `*` matches any suffix.
    pub allowed_unsafe_sysctls: Vec<String>,
    /// Reservations and eviction thresholds.
    pub settings: Settings,
    /// Labels set when the node registers.
    pub labels: BTreeMap<String, String>,
    /// Devices offered to pods.
    pub devices: Devices,
    /// Directory of the image store; it may be on another disk.
    pub images_dir: PathBuf,
    /// Static pods.
    pub static_pods: Option<inventory::static_pods::StaticPods>,
    pub resolver: ResolverConfig,
}

pub use containers::cgroups::top_pod_cgroups;
pub use host::devices::{DeviceFlag, Devices};
pub use host::ips::NodeIps;
pub use host::power_status::{FIRMWARE_FILE, PowerStatus, Sensors};
pub use host::settings::{Flags as EvictionFlags, Settings, SwapBehavior};
pub use node::conditions::{SHUTDOWN_MESSAGE, fault_conditions};
pub use node::lease::Heartbeat;
pub use resources::imported_images::ImageCopy;
pub use sync::context::{ResolverConfig, SecretRewrite};
pub use sync::health::read_as_proc_files;
pub use volumes::{helper_main, unmount};

/// The kubelet's dependencies, passed in by node.rs.
pub struct KubeletDeps {
    pub client: Client,
    pub runtime: Arc<Runtime>,
    pub events: mpsc::Receiver<RuntimeEvent>,
    pub images: Arc<Images>,
    pub network: Arc<Network>,
    pub policies: Policies,
    /// Services, for containers' environment variables.
    pub catalog: Catalog,
    pub replicated_volumes: Arc<coracle_volumes::Volumes>,
    /// Frees some of the space that the node reserves for its store. Blocks.
    pub release_reserve: Arc<dyn Fn() + Send + Sync>,
    pub heartbeat: Heartbeat,
    pub history: coracle_history::recorder::Recorder,
    /// Adds the metrics of the node's other parts to `/metrics`.
    pub node_metrics: fn(&mut TextEncoder),
    pub is_supported_binary: sync::manager::outdated::IsSupported,
    pub rewrite_secret: Option<SecretRewrite>,
}

/// Handle to the kubelet; clones share it.
#[derive(Clone)]
pub struct Kubelet {
    router: axum::Router,
    ctx: Arc<Context>,
}

impl Kubelet {
    /// Returns the kubelet and the future that runs it until `stop`. Containers keep running afterwards.
    pub fn new(
        config: KubeletConfig,
        parts: KubeletDeps,
        stop: CancellationToken,
    ) -> (Kubelet, impl Future<Output = ()> + Send) {
        let read = node::machine::NodeProperties::read(
            &config.node_name,
            config.node_ip,
            (config.pod_cidr, config.cluster_cidr6),
            node::machine::NodeRole {
                is_server: config.is_server,
                annotations: config.annotations,
                labels: config.labels,
                port: config.port,
            },
            config.profile.pods_max,
            &config.pods_dir,
            Arc::new(config.settings.clone()),
        );
        let fixed = Arc::new(node::machine::NodeProperties {
            devices: config.devices,
            ..read
        });
        let source = coracle_client::recorder::Source {
            component: "kubelet",
            host: Some(config.node_name.clone()),
        };
        let (recorder, recording) =
            inventory::events::Recorder::new(parts.client.clone(), source, stop.clone());
        let services = containers::services::Services(parts.catalog);
        let mut dirs = host::dirs::Dirs::new(
            config.pods_dir.clone(),
            config.run_dir,
            config.root_dir,
            &config.instance,
        );
        if let Err(error) = dirs.show_logs(config.profile.logs.in_memory) {
            tracing::warn!(
                "log collectors do not see the logs of this node's pods in {}/pods: {error}",
                host::logs::collected::ROOT
            );
        }
        let pods = Arc::new(inventory::Pods::default());
        let counters = Arc::new(resources::stats::counters::Counters::default());
        let node_changed = Arc::new(Notify::new());
        let device_plugins = Arc::new(containers::device_plugins::DevicePlugins::new(
            dirs.clone(),
            pods.clone(),
            node_changed.clone(),
        ));
        let stats = Arc::new(resources::stats::Stats::new(
            parts.runtime.clone(),
            pods.clone(),
            dirs.clone(),
        ));
        let imported_images =
            resources::imported_images::ImportedImages::new(resources::imported_images::Config {
                client: parts.client.clone(),
                images: parts.images.clone(),
                pods: pods.clone(),
                node_name: config.node_name.clone(),
                architecture: fixed.info.architecture.clone(),
                pods_dir: config.pods_dir.clone(),
                images_dir: config.images_dir.clone(),
                settings: config.settings.clone(),
                node_changed: node_changed.clone(),
            });
        let deleted_claims = parts.replicated_volumes.deleted.clone();
        let collector = Arc::new(resources::gc::Collector {
            deleted_claims: deleted_claims.clone(),
            images: parts.images.clone(),
            imported: imported_images.clone(),
            client: parts.client.clone(),
            runtime: parts.runtime.clone(),
            pods: pods.clone(),
            dirs: dirs.clone(),
            settings: config.settings.image_gc,
            counters: counters.clone(),
            recorder: recorder.clone(),
            node_name: config.node_name.clone(),
            node_changed: node_changed.clone(),
            images_dir: config.images_dir.clone(),
            state: tokio::sync::Mutex::default(),
            removable_bytes: parking_lot::Mutex::default(),
        });
        let eviction_parts = resources::eviction::EvictionDeps {
            deleted_claims: deleted_claims.clone(),
            release_reserve: parts.release_reserve,
            runtime: parts.runtime.clone(),
            pods: pods.clone(),
            stats: stats.clone(),
            collector: collector.clone(),
            counters: counters.clone(),
            recorder: recorder.clone(),
            dirs: dirs.clone(),
            node_name: config.node_name.clone(),
            node_changed: node_changed.clone(),
            images_dir: config.images_dir.clone(),
        };
        let cgroups = Arc::new(containers::cgroups::Cgroups::new(
            parts.runtime.limiter(),
            pods.clone(),
            fixed.facts(),
            containers::cgroups::node_limits(
                fixed.cpu_milli,
                fixed.memory_bytes,
                node::machine::pids_max(),
                &config.settings.reserved,
            ),
            (config.settings.pod_pids_max > 0).then_some(config.settings.pod_pids_max),
            config.settings.swap_behavior,
        ));
        let settings = Arc::new(config.settings);
        let (evictions, pressure) =
            resources::eviction::Manager::new(eviction_parts, settings.clone());
        let csi = Arc::new(volumes::csi::Csi::new(
            dirs.root.clone(),
            config.node_name.clone(),
            parts.client.clone(),
            node_changed.clone(),
            Some(parts.replicated_volumes),
        ));
        let resource_claims = Arc::new(containers::resource_claims::ResourceClaims::new(
            parts.client.clone(),
            config.node_name.clone(),
            dirs.clone(),
        ));
        let history = resources::history::Sampler::new(
            parts.history,
            parts.client.clone(),
            parts.runtime.clone(),
        );
        let ctx = Arc::new(Context {
            history: Arc::new(history),
            is_metered: parts.heartbeat.interval.is_some(),
            node_metrics: parts.node_metrics,
            rewrite_secret: parts.rewrite_secret,
            exclusive_claims: sync::exclusive::ExclusiveClaims::default(),
            local_volumes: sync::health::local_volumes::LocalVolumes::default(),
            claim_locator: volumes::location::Locator::new(dirs.pods.with_file_name("storage")),
            deleted_claims,
            pauses: sync::claim_pause::Pauses::new(parts.runtime.limiter(), &dirs.run),
            node_name: config.node_name.clone(),
            client: parts.client.clone(),
            runtime: parts.runtime,
            network: parts.network,
            policies: parts.policies,
            puller: containers::images::Puller::new(
                parts.images.clone(),
                config.profile.images.pulls_parallel,
            ),
            imported_images: imported_images.clone(),
            recorder: recorder.clone(),
            memory: resources::admit::pod_memory::PodMemory::new(
                config.profile.budgets,
                pods.clone(),
                &dirs,
            ),
            dirs,
            facts: fixed.facts(),
            labels: fixed.labels(),
            pods_max: config.profile.pods_max,
            logs: config.profile.logs.clone(),
            node_changed,
            default_runtime: config.default_runtime.clone(),
            policy: spec::security::SecurityPolicy {
                seccomp_dir: config.seccomp_dir,
                seccomp_default: config.seccomp_default && coracle_runtime::seccomp::is_supported(),
                apparmor: resources::admit::security::apparmor(&config.instance),
                permissive_profile: resources::admit::security::permissive_profile(
                    &config.instance,
                ),
                allowed_unsafe_sysctls: config.allowed_unsafe_sysctls,
            },
            services,
            resolver: config.resolver,
            watched: Arc::new(volumes::ObjectVersionWatcher::new(parts.client.clone())),
            pressure: pressure.clone(),
            counters,
            images_dir: config.images_dir,
            pods: pods.clone(),
            device_plugins: device_plugins.clone(),
            cgroups,
            csi: csi.clone(),
            resource_claims: resource_claims.clone(),
            resource_lock: tokio::sync::Mutex::default(),
        });
        // Outside the pods' directories, because volumes outlive pods.
        let storage = config.pods_dir.with_file_name("storage");
        let router = http::router(ctx.clone(), pods.clone(), stats);
        let parts_client = parts.client.clone();
        let (power_status, following_power) = host::power_status::follow(std::path::Path::new("/"));
        let sampling = ctx.history.clone().run(
            pods.clone(),
            csi.clone(),
            config.pods_dir.clone(),
            power_status.clone(),
        );
        let node = node::status::run(
            parts.client,
            fixed,
            node::status::Sources {
                images: parts.images,
                imported_images,
                pressure,
                power_status,
                device_plugins: device_plugins.clone(),
                pods: pods.clone(),
            },
            recorder,
            csi.clone(),
            stop.clone(),
        );
        let registering = volumes::csi::run(csi, resource_claims, stop.clone());
        let living = node::lease::run(
            parts_client,
            config.node_name,
            parts.heartbeat,
            stop.clone(),
        );
        let provisioning = sync::provisioner::run(ctx.clone(), storage, stop.clone());
        let evicting = evictions.run(stop.clone());
        let collecting = {
            let stop = stop.clone();
            let collector = collector.clone();
            async move { collector.run(stop).await }
        };
        let serving_plugins = device_plugins.run(stop.clone());
        let linking_logs =
            inventory::log_links::restore(ctx.dirs.clone(), pods.clone(), stop.clone());
        let kubelet = Kubelet {
            router,
            ctx: ctx.clone(),
        };
        let is_supported_binary = parts.is_supported_binary;
        let following_host = {
            let ctx = ctx.clone();
            stop.clone().run_until_cancelled_owned(async move {
                let checking = Box::pin(sync::health::watch(&ctx, &collector, &settings));
                tokio::join!(
                    sync::host_changes::follow(&ctx),
                    following_power,
                    Box::pin(ctx.imported_images.run(&ctx.watched)),
                    Box::pin(sampling),
                    checking,
                    Box::pin(sync::manager::outdated::restart_all(
                        &ctx,
                        is_supported_binary
                    )),
                    Box::pin(sync::health::watch_pods_and_host(&ctx))
                );
            })
        };
        let managing = Box::pin(sync::manager::run(
            ctx,
            pods,
            parts.events,
            config.static_pods,
            stop.clone(),
        ));
        let running = async move {
            // Parts of their own: while one waits after its crashes, the node stays Ready.
            let managing = Work::part("pod manager", &stop, managing);
            let provisioning = Work::part("volume provisioner", &stop, Box::pin(provisioning));
            tokio::join!(
                node,
                managing,
                recording,
                provisioning,
                evicting,
                collecting,
                registering,
                living,
                serving_plugins,
                linking_logs,
                following_host
            );
        };
        (kubelet, running)
    }

    /// Reports the node as not ready and stops all pods within about `grace`. No pod starts afterwards.
    pub async fn shut_down(&self, grace: std::time::Duration) {
        self.ctx.pods.begin_shutdown();
        self.ctx.node_changed.notify_one();
        node::shutdown::stop_pods(&self.ctx.pods, grace).await;
        if let Some(replicated) = &self.ctx.csi.replicated {
            replicated.unmount_all().await;
        }
    }

    /// Lets another part of the node follow a ConfigMap that servers report to all nodes, without a request of its own.
    pub fn follow_config_map(
        &self,
        namespace: &str,
        name: &str,
    ) -> Arc<volumes::object_versions::Subscription> {
        let key = (
            volumes::WatchedKind::ConfigMap,
            namespace.to_owned(),
            name.to_owned(),
        );
        self.ctx.watched.subscribe(&key)
    }

    /// Serves the kubelet's HTTP interface: `/containerLogs/…`, `/exec/…`, `/images…`, `/healthz`.
    pub async fn handle(&self, request: Request<Body>) -> Response<Body> {
        use tower::ServiceExt;
        match self.router.clone().oneshot(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        }
    }
}
