//! What the kubelet computes for a pod: specifications, volumes, probes, and a life from start to deletion.

#[allow(dead_code, clippy::unwrap_used)]
#[path = "../../src/worker/kubelet/pod/tests/simulation.rs"]
mod simulation;

use coracle_kubelet::pod::health::{self, Health, ProbeResult, RunInfo};
use coracle_kubelet::pod::state::PodState;
use coracle_kubelet::pod::{decide, patch, resize, status};
use coracle_kubelet::spec::build::{self, ContainerInputs};
use coracle_kubelet::spec::security::SecurityPolicy;
use coracle_kubelet::spec::volumes::{self, VolumeSources};
use coracle_kubelet::spec::{
    NodeInfo, Sources, command, containers, ephemeral, host_ports, hostname, pod_resources,
    resolv_conf, resources,
};
use coracle_object::json_fields::text;
use coracle_object::pod::ContainerSpec;
use coracle_oci::ImageConfig;
use coracle_profile::Profile;
use k8s_openapi::api::core::v1::{Container, PersistentVolume, Pod, PodStatus};
use serde::de::DeserializeOwned;
use serde_json::Value;
use simulation::Simulation;
use std::collections::BTreeMap;

const POD_IP: &str = "10.42.0.2";

pub fn decode<T: DeserializeOwned>(object: &Value) -> T {
    T::deserialize(object).expect("an object that the kubelet can decode")
}

pub struct Kubelet {
    node: NodeInfo,
    profile: Profile,
}

impl Kubelet {
    pub fn new() -> Kubelet {
        Kubelet {
            node: NodeInfo {
                name: "board".to_owned(),
                cpu_milli: 4000,
                memory_bytes: 1 << 30,
                memory_capacity_bytes: 1 << 30,
                disk: coracle_kubelet::host::disk_size::DiskSize::unreserved(1 << 34),
                huge_pages: BTreeMap::from([("hugepages-2Mi".to_owned(), 1 << 26)]),
                ..NodeInfo::default()
            },
            profile: coracle_profile::named("generic-x86_64").expect("a built-in profile"),
        }
    }

    /// Plans the pod's sandbox, volumes and containers, with the ConfigMaps, Secrets and volumes among `objects`.
    pub fn plan<'a>(&self, pod: &Pod, objects: impl Iterator<Item = &'a Value>) {
        let (mut sources, mut persistent) = (Sources::default(), Vec::<PersistentVolume>::new());
        for object in objects {
            let name = text(object, "/metadata/name").to_owned();
            match text(object, "/kind") {
                "ConfigMap" => sources.config_maps.extend([(name, decode(object))]),
                "Secret" => sources.secrets.extend([(name, decode(object))]),
                "PersistentVolume" => persistent.push(decode(object)),
                _ => {}
            }
        }
        let node = &self.node;
        let resolver =
            resolv_conf::resolv_conf(pod, "nameserver 192.0.2.53\n", [10, 43, 0, 10].into());
        let _ = build::sandbox_spec(pod, &node.name, resolver.text());
        hostname::hosts(pod, &node.pod_ips(pod, POD_IP), &node.name, "");
        host_ports::host_ports(pod);
        pod_resources::pod_cgroup(pod, None, ["2MB"].iter());
        self.plan_volumes(pod, &sources, &persistent);
        let ephemeral: Vec<_> = ephemeral::list(pod).map(ephemeral::as_container).collect();
        for container in containers(pod)
            .map(|(_, container)| container)
            .chain(&ephemeral)
        {
            let draft = build::draft(&ContainerInputs {
                pod,
                container,
                image: &ImageConfig::default(),
                sources: &sources,
                node,
                pod_ip: POD_IP,
                logs: &self.profile.logs,
                services: &[],
                policy: &SecurityPolicy::default(),
            });
            let _ = draft.map(|draft| resources::live_limits(&draft.resources));
            let lifecycle = container.lifecycle.as_ref();
            let _ =
                lifecycle.and_then(|hooks| hooks.stop_signal.as_deref().map(command::stop_signal));
            probe(pod, container);
        }
    }

    fn plan_volumes(&self, pod: &Pod, sources: &Sources, persistent: &[PersistentVolume]) {
        volumes::referenced(pod);
        volumes::required_tokens(pod);
        volumes::trust_bundles(pod).for_each(drop);
        let projected = volumes::projected_sources(pod);
        let texts = projected.map(|(key, _)| (key, "text".to_owned())).collect();
        for volume in pod
            .spec
            .iter()
            .flat_map(|spec| spec.volumes.iter().flatten())
        {
            let is_claim = volume.persistent_volume_claim.is_some();
            for bound in persistent
                .iter()
                .take(if is_claim { usize::MAX } else { 1 })
            {
                let found = VolumeSources {
                    sources,
                    tokens: &texts,
                    bundles: &texts,
                    claims: &BTreeMap::from([(volume.name.clone(), Ok(bound.clone()))]),
                    node: &self.node,
                };
                let _ = volumes::plan(pod, volume, &found);
            }
        }
    }

    /// The status of the pod once its containers run.
    pub fn running_status(&self, pod: &Pod, now_ms: i64) -> PodStatus {
        self.status(&start(pod, now_ms))
    }

    /// Starts the pod, lets its containers fail and succeed, and deletes it.
    pub fn run(&self, pod: &Pod, now_ms: i64) {
        let mut worker = start(pod, now_ms);
        let others = [pod_resources::pod_requests(pod)];
        let _ = resize::check_fit(pod, &worker.state, others.iter(), &self.node);
        for code in [42, 0] {
            patch::status_patch(pod, &self.status(&worker));
            exit(&mut worker, code, |_, _| true);
            worker.settle();
            worker.now_ms += 600_000;
            worker.settle();
        }
        worker.delete(decide::grace_s(pod));
        worker.settle();
        self.status(&worker);
    }

    fn status(&self, worker: &Simulation) -> PodStatus {
        status::pod_status(&worker.pod, &worker.state, &self.node, worker.now_ms)
    }
}

fn start(pod: &Pod, now_ms: i64) -> Simulation {
    let mut worker = Simulation {
        pod: pod.clone(),
        state: PodState::restore(pod, None, None, now_ms),
        now_ms,
        actions: Vec::new(),
    };
    worker.state.started_ms.get_or_insert(now_ms);
    for _ in containers(pod) {
        worker.settle();
        exit(&mut worker, 0, |is_init, container| {
            is_init && !container.is_sidecar()
        });
    }
    worker
}

fn exit(worker: &mut Simulation, code: i32, is_chosen: fn(bool, &Container) -> bool) {
    let chosen =
        containers(&worker.pod).filter(|(is_init, container)| is_chosen(*is_init, container));
    let running = chosen.filter_map(|(_, container)| worker.state.running(&container.name));
    for run in running.collect::<Vec<_>>() {
        worker.exit_container(&run.container, code);
    }
}

fn probe(pod: &Pod, container: &Container) {
    let run = RunInfo {
        attempt: 0,
        age_ms: 0,
        reported: None,
        start_period: Some(coracle_kubelet::spec::compose::StartPeriod::default()),
    };
    let mut health = Health::new(&health::checks(container), run, |_| 0.5);
    for result in [
        ProbeResult::Healthy,
        ProbeResult::Healthy,
        ProbeResult::Unhealthy,
    ] {
        let Some(now_ms) = health.next_ms() else {
            return;
        };
        for kind in health.take_due(now_ms) {
            health.record(kind, result, now_ms);
            health::unhealthy(pod, container, 0, kind, now_ms);
        }
    }
}
