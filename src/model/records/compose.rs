//! What the objects of a Compose project tell kubelets, controllers and the DNS server.

use crate::compose_network::{SharedNetwork, SubnetAddress};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The name of the Compose project that the object belongs to.
/// - On: Any object (label)
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const PROJECT: &str = "coracle.dev/compose-project";
/// The Deployment of the Compose service that the object belongs to.
/// - On: Any object (label)
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const SERVICE: &str = "coracle.dev/compose-service";
/// The settings of Compose services that a pod has no field for, as JSON.
/// - On: Pod
/// - Set by: `coracle compose`; editor, only when the pod is created
/// - Section: Names that Coracle sets
pub const POD_OPTIONS: &str = "coracle.dev/compose";
/// The flags of `coracle compose up` that decide where the project's data lives, as JSON.
/// - On: Namespace
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
pub const UP_OPTIONS: &str = "coracle.dev/compose-flags";
/// More names of the Service for the pods of its namespace, separated by commas.
/// - On: Service
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const ALIASES: &str = "coracle.dev/aliases";
/// With `true`, the node acts on `coracle.dev/compose`.
/// - On: Node (label)
/// - Set by: That node
/// - Section: Names that Coracle sets
pub const RUNS_COMPOSE: &str = "coracle.dev/runs-compose";
/// The scheduling gate of each pod of a project.
pub const GATE: &str = POD_OPTIONS;
/// The name of a project's claim, and of its volume in each pod.
pub const CLAIM: &str = "data";

/// The label `app` of the Jobs that delete a project's volumes, and of their pods.
pub const DELETION_APP: &str = "compose-delete-volumes";

/// A server of 0.4.0 removes [`RUNS_COMPOSE`] from a node that stops declaring this feature.
pub const NODE_FEATURE: &str = "CoracleCompose";
/// A node with this feature knows all [`PodOptions`], allows a service's own sysctls, and answers at [`CHECK_PATH`].
pub const CHECKS_FEATURE: &str = "CoracleComposeChecks";
/// The kubelet takes a pod here, and answers with a [`NodeCheck`].
pub const CHECK_PATH: &str = "/pods/check";

/// Begins the name of a variable that stands for a word of a command. The kubelet keeps it out of the environment.
pub const WORD_PREFIX: &str = "CORACLE_WORD_";
/// Linux's `HOST_NAME_MAX`, which also holds for the domain name.
pub const HOSTNAME_BYTES_MAX: usize = 64;
/// A question that waits for more silent servers has timed out at its client.
pub const NAMESERVERS_MAX: usize = 16;

/// Whether a node could start a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeCheck {
    pub refusal: Option<String>,
    /// The containers and paths of the mounts at which the running pod with the same UID has written files of its own.
    pub covered: Vec<(String, String)>,
}

/// Docker's names of resource limits, each with the hard limit that containers have anyway.
pub const ULIMITS: [(&str, u64); 15] = [
    ("core", u64::MAX),
    ("cpu", u64::MAX),
    ("data", u64::MAX),
    ("fsize", u64::MAX),
    ("locks", u64::MAX),
    ("memlock", 8 << 20),
    ("msgqueue", 819_200),
    ("nice", 0),
    ("nofile", 1 << 20),
    ("nproc", u64::MAX),
    ("rss", u64::MAX),
    ("rtprio", 0),
    ("rttime", u64::MAX),
    // The kernel derives it from the memory, here 256 MiB.
    ("sigpending", 1024),
    ("stack", u64::MAX),
];

/// The number of replicas to which `coracle compose start` returns.
/// - On: Deployment
/// - Set by: `coracle compose`, the leader; editor
/// - Section: Names that Coracle sets
pub const STOPPED_REPLICAS: &str = "coracle.dev/compose-replicas";

/// With `true`, a service of the manifests folder keeps its pods from before an upgrade, although new ones would obey more of its keys.
/// - On: Deployment
/// - Set by: The manifests folder; editor
/// - Section: Names that Coracle sets
pub const OUTDATED: &str = "coracle.dev/compose-outdated";

/// The value of [`POD_OPTIONS`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct PodOptions {
    /// By the container's name.
    pub containers: BTreeMap<String, ContainerOptions>,
    #[serde(skip_serializing_if = "is_default")]
    pub depends_on: Vec<Dependency>,
    /// The host's path or device that keeps the project on its node.
    #[serde(skip_serializing_if = "is_default")]
    pub pinned_by: Option<String>,
    /// Names in `/etc/hosts` for the node's address: Docker's `host-gateway`.
    #[serde(skip_serializing_if = "is_default")]
    pub node_aliases: Vec<String>,
    /// `network_mode: none`. The pod has an address like any other, but no interface besides the loopback.
    #[serde(skip_serializing_if = "is_default")]
    pub has_no_network: bool,
    /// `network_mode: service:NAME`. The pod's own address leads nowhere.
    #[serde(skip_serializing_if = "is_default")]
    pub shared_network: Option<SharedNetwork>,
    /// One for each of its networks that has a subnet.
    #[serde(skip_serializing_if = "is_default")]
    pub subnet_addresses: Vec<SubnetAddress>,
    /// The pod does not start in a cluster without IPv6.
    #[serde(skip_serializing_if = "is_default")]
    pub needs_ipv6: bool,
    /// The cluster's DNS asks these for all other names, from the pod's own network namespace.
    #[serde(skip_serializing_if = "is_default")]
    pub nameservers: Vec<IpAddr>,
    /// A host name that the pod's spec cannot have: one that is no DNS name, or one on the host's network.
    #[serde(skip_serializing_if = "is_default")]
    pub hostname: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub domain_name: Option<String>,
}

impl PodOptions {
    /// `None`: the pod has no such annotation.
    pub fn of(pod: &ObjectMeta) -> Result<Option<PodOptions>, serde_json::Error> {
        let annotations = pod.annotations.as_ref();
        let text = annotations.and_then(|annotations| annotations.get(POD_OPTIONS));
        text.map(|text| PodOptions::parse(text)).transpose()
    }

    pub fn parse(text: &str) -> Result<PodOptions, serde_json::Error> {
        serde_json::from_str(text)
    }

    /// The part that a node without [`CHECKS_FEATURE`] knows.
    #[must_use]
    pub fn basic(&self) -> PodOptions {
        let mut basic = PodOptions {
            has_no_network: false,
            shared_network: None,
            subnet_addresses: Vec::new(),
            needs_ipv6: false,
            nameservers: Vec::new(),
            hostname: None,
            domain_name: None,
            ..self.clone()
        };
        for container in basic.containers.values_mut() {
            container.pids_max = None;
            container.oom_score_adj = None;
            container.keeps_no_log = false;
            container.has_secret_exec = false;
            container.has_init = false;
            container.swap_bytes = None;
            container.tmpfs_owners.clear();
            container.post_start.clear();
            container.pre_stop.clear();
        }
        for dependency in &mut basic.depends_on {
            if std::mem::take(&mut dependency.is_optional) {
                dependency.condition = Condition::Started;
            }
        }
        basic
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct ContainerOptions {
    /// The service's name in the Compose file.
    pub service: String,
    pub restart: Restart,
    /// The most restarts with [`Restart::OnFailure`].
    #[serde(skip_serializing_if = "is_default")]
    pub restarts_max: Option<u32>,
    /// `USER[:GROUP]` with a name of the image. Numbers are in the security context.
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    /// Supplementary groups: numbers, or names of the image.
    #[serde(skip_serializing_if = "is_default")]
    pub groups: Vec<String>,
    /// `entrypoint: []`, which an empty `command` of a container cannot say.
    #[serde(skip_serializing_if = "is_default")]
    pub clears_entrypoint: bool,
    /// Without a readiness probe, the image's `HEALTHCHECK` is one, with these changes.
    #[serde(skip_serializing_if = "is_default")]
    pub image_health_check: Option<HealthCheckTiming>,
    /// For this long after the start, health checks are more frequent, and their failures do not count.
    #[serde(skip_serializing_if = "is_default")]
    pub start_period_seconds: u32,
    /// By Docker's name, such as `nofile`.
    #[serde(skip_serializing_if = "is_default")]
    pub ulimits: BTreeMap<String, Ulimit>,
    /// The most processes and threads. The node's limit for the pod holds too.
    #[serde(skip_serializing_if = "is_default")]
    pub pids_max: Option<u32>,
    #[serde(skip_serializing_if = "is_default")]
    pub oom_score_adj: Option<i32>,
    /// The swap that it may use besides its memory limit; -1 means any amount. `None`: as much as that limit.
    #[serde(skip_serializing_if = "is_default")]
    pub swap_bytes: Option<i64>,
    /// `init: true`. Process 1 starts the command, forwards signals to it and reaps orphans.
    #[serde(skip_serializing_if = "is_default")]
    pub has_init: bool,
    /// These run one after the other, instead of the command of the container's `postStart` hook.
    #[serde(skip_serializing_if = "is_default")]
    pub post_start: Vec<Hook>,
    /// The same for `preStop`.
    #[serde(skip_serializing_if = "is_default")]
    pub pre_stop: Vec<Hook>,
    /// By the name of an `emptyDir` volume in memory.
    #[serde(skip_serializing_if = "is_default")]
    pub tmpfs_owners: BTreeMap<String, Owner>,
    /// `logging: {driver: none}`. Only attached clients get the output.
    #[serde(skip_serializing_if = "is_default")]
    pub keeps_no_log: bool,
    /// A probe or hook refers to a variable with [`WORD_PREFIX`], which Kubernetes would not replace there.
    #[serde(skip_serializing_if = "is_default")]
    pub has_secret_exec: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub devices: Vec<Device>,
    /// The paths of the mounts of [`CLAIM`] that get the image's files while they are empty.
    #[serde(skip_serializing_if = "is_default")]
    pub filled_from_image: Vec<String>,
    /// The directory of [`CLAIM`] for the volumes that the image declares.
    #[serde(skip_serializing_if = "is_default")]
    pub image_volumes: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub seeds: Vec<Seed>,
}

impl ContainerOptions {
    pub fn hooks(&self) -> impl Iterator<Item = &Hook> {
        self.post_start.iter().chain(&self.pre_stop)
    }
}

/// A command that runs in the container. A word or variable may be `$(NAME)`, with a name that has [`WORD_PREFIX`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Hook {
    pub command: Vec<String>,
    /// `USER[:GROUP]`.
    #[serde(skip_serializing_if = "is_default")]
    pub user: Option<String>,
    /// It has all capabilities.
    #[serde(skip_serializing_if = "is_default")]
    pub is_privileged: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub working_dir: Option<String>,
    /// `NAME=value` sets a variable, and `NAME` removes it.
    #[serde(skip_serializing_if = "is_default")]
    pub environment: Vec<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Restart {
    #[default]
    Always,
    OnFailure,
    No,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct HealthCheckTiming {
    #[serde(skip_serializing_if = "is_default")]
    pub period_seconds: Option<i32>,
    #[serde(skip_serializing_if = "is_default")]
    pub timeout_seconds: Option<i32>,
    #[serde(skip_serializing_if = "is_default")]
    pub failure_threshold: Option<i32>,
}

/// -1 means no limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ulimit {
    pub soft: i64,
    pub hard: i64,
}

/// A device, or a directory of devices.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Device {
    /// A `hostPath` volume of the pod, which the container does not mount.
    pub volume: String,
    /// In the container.
    pub path: String,
    /// Some of `rwm`.
    pub permissions: String,
}

/// Files of the project's directory, which are copied into the claim before the container starts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Seed {
    /// A Secret volume of the pod. Its items have the files' modes, and their paths below `directory`.
    /// Empty if there are only directories.
    pub volume: String,
    /// A directory of [`CLAIM`].
    pub directory: String,
    /// The modes of the source's directories, by their paths below `directory`. The empty path is `directory` itself.
    #[serde(default, skip_serializing_if = "is_default")]
    pub directories: BTreeMap<String, u32>,
    /// By the same paths. A path without an entry has its parent's owner. Root's files go to the container's user.
    #[serde(default, skip_serializing_if = "is_default")]
    pub owners: BTreeMap<String, Owner>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Owner {
    pub uid: u32,
    pub gid: u32,
}

/// The path in [`CLAIM`] of the unnamed volume at `target`. `directory` is [`ContainerOptions::image_volumes`].
///
/// Existing data depends on this name. It is flat, so that no volume lies inside another.
pub fn anonymous_volume(directory: &str, target: &str) -> String {
    let parts = target.split('/').filter(|part| !matches!(*part, "" | "."));
    let escaped: Vec<String> = parts
        .map(|part| part.replace('%', "%25").replace('-', "%2D"))
        .collect();
    format!("{directory}/{}", escaped.join("-"))
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Dependency {
    /// The label [`SERVICE`] of the pods to wait for.
    pub deployment: String,
    pub container: String,
    pub condition: Condition,
    /// `required: false`: the wait also ends when the container fails.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_optional: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Condition {
    Started,
    Healthy,
    /// With exit code 0.
    Completed,
}

/// Any name in `USER[:GROUP]` may mean root in the image.
pub fn may_be_root(user: &str) -> bool {
    let (name, _) = user.split_once(':').unwrap_or((user, ""));
    !matches!(name.parse::<i32>(), Ok(1..))
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
