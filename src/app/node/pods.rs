//! Starts the pod runtime, on servers and agents.

use super::network::addresses::Addresses;
use super::network::overlay;
use super::network::pod_networks::PodNetworks;
use super::network::traffic::PodTraffic;
use super::transport::kubelet_proxy::LocalKubelet;
use super::transport::neighbours;
use super::{ClusterRanges, Node, NodeConfig, bind};
use anyhow::Context;
use coracle_api::server::bootstrap::{API_PORT, api_address, dns_address};
use coracle_client::Client;
use coracle_image::archive_folders::ImageArchives;
use coracle_image::{ConfigFiles, Images};
use coracle_kubelet::inventory::static_pods::StaticPods;
use coracle_kubelet::{Kubelet, KubeletConfig, KubeletDeps, NodeIps, ResolverConfig};
use coracle_network::{Network, PodCidr};
use coracle_runtime::{Runtime, RuntimeEvent};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, SocketAddrV4};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::sync::mpsc;

/// The container runtime and the host's network for pods.
pub struct PodRuntime {
    executable: PathBuf,
    kubelet_dir: PathBuf,
    pub ranges: PodNetworks,
    pub services: PodCidr,
    runtime: Arc<Runtime>,
    events: mpsc::Receiver<RuntimeEvent>,
    pub network: Arc<Network>,
}

/// The kubelet's dependencies that differ between servers and agents.
pub struct KubeletOptions {
    pub client: Client,
    pub is_server: bool,
    pub rewrite_secret: Option<coracle_kubelet::SecretRewrite>,
    pub heartbeat: coracle_kubelet::Heartbeat,
    pub history: coracle_history::recorder::Recorder,
    pub annotations: BTreeMap<String, String>,
    /// Set once the kubelet has started.
    pub local_kubelet: LocalKubelet,
}

/// Records what this node sets up on its host, and opens the network of its pods.
pub async fn open_network(
    config: &NodeConfig,
    ranges: PodNetworks,
    services: PodCidr,
) -> Result<Arc<Network>, anyhow::Error> {
    let record = config.host_record(ranges);
    // Only after locking the directory: a second node must not overwrite the first one's record.
    record.write(&config.data_dir)?;
    let network = Network::open(record.network).await?;
    network.route_services(services).await?;
    Ok(network)
}

impl PodRuntime {
    /// `network` is the result of an earlier [`open_network`].
    pub async fn open(
        config: &NodeConfig,
        ranges: PodNetworks,
        services: PodCidr,
        network: Option<Arc<Network>>,
    ) -> Result<PodRuntime, anyhow::Error> {
        let network = match network {
            Some(network) => network,
            None => open_network(config, ranges, services).await?,
        };
        let executable =
            std::env::current_exe().context("cannot find this program's executable")?;
        let record = config.host_record(ranges);
        if let Err(error) = coracle_relocation::location::record(&config.data_dir) {
            tracing::warn!("a move of the data directory may go unnoticed: {error}");
        }
        let (runtime, events) =
            Runtime::open(record.runtime(&config.data_dir, executable.clone())).await?;
        Ok(PodRuntime {
            executable,
            kubelet_dir: record.kubelet_dir(&config.data_dir),
            ranges,
            services,
            runtime,
            events,
            network,
        })
    }

    pub fn cluster_ranges(&self) -> ClusterRanges {
        ClusterRanges {
            pods: self.ranges.cluster,
            services: self.services,
        }
    }

    /// Routes pods' connections to the API's Service to this node's port. If pods cannot reach that port, returns a
    /// second listener for them.
    pub async fn route_api_service(
        &self,
        config: &NodeConfig,
        port: u16,
    ) -> Result<Option<TcpListener>, anyhow::Error> {
        // Pods connect through the bridge.
        let (address, unreachable) = match config.listen.ip() {
            address if address.is_unspecified() => (self.network.gateway(), false),
            IpAddr::V4(address) if !address.is_loopback() => (address, false),
            _ => (self.network.gateway(), true),
        };
        let address = SocketAddrV4::new(address, port);
        let listener = unreachable.then(|| bind(address.into())).transpose()?;
        let service = SocketAddrV4::new(api_address(self.services.range()), API_PORT);
        self.network.forward_api_service(service, address).await?;
        Ok(listener)
    }
}

impl Node {
    /// Starts the kubelet. Returns the importer of its images.
    pub(super) async fn start_kubelet(
        &mut self,
        config: NodeConfig,
        pod_runtime: PodRuntime,
        role: KubeletOptions,
        traffic: PodTraffic,
    ) -> Result<Arc<ImageArchives>, anyhow::Error> {
        let cluster = pod_runtime.cluster_ranges();
        let PodRuntime {
            executable,
            kubelet_dir,
            ranges,
            services,
            runtime,
            events,
            network,
        } = pod_runtime;
        self.run_until_stop("colliding networks", cluster.watch(self.addresses.clone()));
        let places = traffic.other_nodes;
        let settings = config.settings.clone();
        let [pods_dir, images_dir] = ["pods", "images"].map(|name| config.data_dir.join(name));
        let replicated_volumes = coracle_volumes::Volumes::start(coracle_volumes::Config {
            node: config.node_name.clone(),
            data_dir: config.data_dir.clone(),
            run_dir: config.run_dir.clone(),
            executable: executable.clone(),
            client: role.client.clone(),
            mesh: self.mesh.clone(),
            find_peer: Box::new(move |name| {
                places
                    .borrow()
                    .iter()
                    .find(|node| node.name == name)
                    .map(|node| node.peer)
            }),
            eviction_threshold: Arc::new(move |capacity| {
                settings.disk_threshold(capacity, &pods_dir, &images_dir)
            }),
            stop: self.stop.child_token(),
        })
        .context("cannot list this node's replicated volumes")?;
        let deleted_claims = replicated_volumes.deleted.clone();
        coracle_image::set_reclaimer(Box::new(move |path, bytes| {
            deleted_claims.free_up(path, bytes);
        }));
        let (directory, profile) = (
            config.data_dir.join("images"),
            config.profile.images.clone(),
        );
        let files = ConfigFiles::for_node(&config.data_dir);
        let images = tokio::task::spawn_blocking(move || {
            Images::open(&directory, &profile, &executable, files)
        })
        .await??;
        neighbours::connect(&images, &self.mesh);
        self.run_until_stop("sync of pulled images", images.clone().run_sync_loop());
        self.images = Some(images.clone());
        let folders = config.image_dirs.clone();
        let archives = Arc::new(ImageArchives::new(
            folders,
            &coracle_releases::site::files_dir(&config.data_dir),
            images.clone(),
            &config.data_dir,
        ));
        // Before the first pod needs them.
        let importer = archives.clone();
        tokio::task::spawn_blocking(move || importer.import_all()).await?;
        self.run_until_stop("image archives", archives.clone().follow());
        let looking_after = network.clone().run_restore_loop(self.stop.child_token());
        self.run("host network", looking_after);
        self.run_until_stop(
            "probes of the pod network",
            network.clone().run_probe_loop(),
        );
        self.kubelet_client = Some((role.client.clone(), config.node_name.clone()));
        let catalog = traffic.catalog;
        self.start_path_checks(&config, &network, &catalog, &role.client, role.is_server);
        let parts = KubeletDeps {
            policies: traffic.policies,
            client: role.client.clone(),
            runtime,
            events,
            images,
            network,
            catalog,
            replicated_volumes,
            release_reserve: crate::data_dir::storage_health::reserve_releaser(
                config.data_dir.clone(),
            ),
            heartbeat: role.heartbeat,
            history: role.history,
            rewrite_secret: role.rewrite_secret,
            node_metrics: crate::transport::metrics::encode,
            is_supported_binary: |binary| {
                let version = coracle_binary::Version::read(binary)?;
                let version = version.map(|version| version.to_string());
                Ok(coracle_records::skew::check(&version.unwrap_or_default()).is_ok())
            },
        };
        let node_ip = self.follow_addresses(config.mesh_listen, ranges.cluster.v6.is_some());
        let kubelet_config = KubeletConfig {
            node_name: config.node_name,
            node_ip,
            pod_cidr: ranges.node,
            cluster_cidr6: ranges.cluster.v6,
            is_server: role.is_server,
            annotations: role.annotations,
            instance: config.cgroup_root,
            port: config.kubelet_listen.map_or(0, |address| address.port()),
            pods_dir: config.data_dir.join("pods"),
            run_dir: config.run_dir.join("kubelet"),
            root_dir: kubelet_dir,
            profile: config.profile,
            seccomp_dir: config.data_dir.join("seccomp"),
            seccomp_default: config.seccomp_default,
            default_runtime: config.default_runtime.clone(),
            allowed_unsafe_sysctls: config.allowed_unsafe_sysctls,
            labels: config.node_labels,
            devices: config.devices,
            static_pods: config.manifest_dir.map(|dir| StaticPods {
                dir,
                complete: coracle_api::kinds::complete_static_pod,
            }),
            settings: config.settings,
            resolver: ResolverConfig {
                file: config.resolv_conf,
                cluster_dns: dns_address(services.range()).into(),
            },
            images_dir: config.data_dir.join("images"),
        };
        let (kubelet, running) = Kubelet::new(kubelet_config, parts, self.stop.child_token());
        traffic.dns_rules.begin(&kubelet);
        self.kubelet = Some(kubelet.clone());
        let _ = role.local_kubelet.set(kubelet);
        self.run("kubelet", running);
        Ok(archives)
    }

    /// The addresses for the kubelet, which follow this node's.
    fn follow_addresses(&mut self, mesh_listen: SocketAddr, is_dual_stack: bool) -> NodeIps {
        let (mut addresses, id) = (self.addresses.clone(), self.mesh.id());
        let ips = NodeIps::new(addresses.borrow().primary);
        let update = {
            let ips = ips.clone();
            move |now: &Addresses| {
                let annotations = overlay::annotations(id, &now.of_mesh(mesh_listen));
                ips.set(
                    now.primary,
                    now.secondary().filter(|_| is_dual_stack),
                    annotations,
                );
            }
        };
        update(&addresses.borrow_and_update());
        self.run_until_stop("the Node's addresses", async move {
            while addresses.changed().await.is_ok() {
                update(&addresses.borrow_and_update());
            }
        });
        ips
    }
}
