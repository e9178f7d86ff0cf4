//! Public types: specs of pods and containers, their states, and errors.

use coracle_image::RootFs;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;

#[derive(Debug, Clone)]
pub struct RuntimeConfig {
    /// Root of the pods' persistent directories: `<state_dir>/<pod uid>/…` (container directories, logs).
    pub state_dir: PathBuf,
    /// Root of the pods' directories on tmpfs: sockets, locks, container state; lost at a reboot.
    pub run_dir: PathBuf,
    /// Parent of all pod cgroups, relative to each controller's root: `coracle`.
    pub cgroup_root: String,
    /// The binary to re-execute as `coracle shim`.
    pub executable: PathBuf,
}

/// In [`SandboxSpec::sysctls`], it gives a pod on the host's network a host name of its own.
pub const HOSTNAME_SYSCTL: &str = "kernel.hostname";
pub const DOMAIN_NAME_SYSCTL: &str = "kernel.domainname";

/// The resources that the containers of a pod share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SandboxSpec {
    pub pod_uid: String,
    pub namespace: String,
    pub name: String,
    pub hostname: String,
    pub host_network: bool,
    pub host_pid: bool,
    pub host_ipc: bool,
    /// cgroup of the pod below the root, for example `burstable/pod<uid>`.
    pub cgroup: String,
    /// Content of `/etc/resolv.conf`; if empty, the host's is copied.
    pub resolv_conf: String,
    /// Sysctls in the pod's namespaces.
    pub sysctls: Vec<(String, String)>,
    /// The containers see each other's processes.
    pub share_process_namespace: bool,
    /// For pods with their own user namespace: the host's ID of the pod's root, followed by 65535 further IDs. `None`:
    /// the host's users.
    pub first_user: Option<u32>,
}

/// Another pod, whose network namespace a new sandbox enters. They have the same `/etc/hosts` and `/etc/resolv.conf`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NetworkOwner {
    pub pod_uid: String,
    /// When it ends, the pod's shim takes the link down for good.
    pub container: String,
    /// The sandbox also gets its IPC namespace and `/dev/shm`.
    pub shares_ipc: bool,
}

/// How later mounts propagate between the host and the container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Propagation {
    #[default]
    None,
    HostToContainer,
    Bidirectional,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    /// Path on the host.
    pub source: PathBuf,
    /// Path in the container.
    pub target: PathBuf,
    pub read_only: bool,
    /// Path below `source`; if empty, `source` itself. Resolved when the container starts, and never outside of
    /// `source`.
    pub sub_path: PathBuf,
    /// Image layers, uppermost first, mounted read-only as an overlay instead of `source`.
    pub layers: Vec<PathBuf>,
    pub propagation: Propagation,
    /// Mounts below this one are read-only too.
    pub recursive_read_only: bool,
    /// `noexec`, `nodev`, `nosuid`.
    pub options: Vec<String>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// v1's `cpu.shares` (converted for v2). Kubernetes: 1024 per requested CPU, at least 2.
    pub cpu_shares: u64,
    /// Microseconds per `cpu_period_us`; `None`: no limit.
    pub cpu_quota_us: Option<i64>,
    pub cpu_period_us: u64,
    pub memory_limit_bytes: Option<i64>,
    pub pids_max: Option<i64>,
    pub oom_score_adj: i32,
    /// Bytes by page size as the kernel names it (`2MB`).
    pub huge_pages: Vec<(String, i64)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    /// `runAsUser`; overrides `user`.
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub additional_gids: Vec<u32>,
    /// The image's user (name or number, with optional group), resolved in the container's own /etc/passwd.
    pub user: String,
    pub run_as_non_root: bool,
    pub privileged: bool,
    pub read_only_root: bool,
    pub no_new_privileges: bool,
    /// Names without `CAP_`; `ALL` is understood.
    pub capabilities_add: Vec<String>,
    pub capabilities_drop: Vec<String>,
    pub seccomp: Seccomp,
    /// A loaded AppArmor profile, if any.
    pub apparmor: Option<String>,
    /// `procMount: Unmasked`: no paths in /proc and /sys are masked or read-only.
    pub unmasked: bool,
    /// `supplementalGroupsPolicy: Strict`: ignore groups from the image's /etc/group.
    pub strict_groups: bool,
}

/// The filter for the container's system calls.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Seccomp {
    #[default]
    Unconfined,
    RuntimeDefault,
    /// A profile file on this node.
    Localhost(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Name in the pod.
    pub name: String,
    /// 0 for the first start, incremented with every restart.
    pub attempt: u32,
    pub root_fs: RootFs,
    pub args: Vec<String>,
    /// `NAME=value`.
    pub env: Vec<String>,
    pub working_dir: PathBuf,
    pub tty: bool,
    /// Keep standard input open for `attach`; otherwise it is /dev/null.
    pub stdin: bool,
    pub mounts: Vec<Mount>,
    pub resources: Resources,
    pub security: Security,
    /// Log file in CRI format; the shim rotates it to `<path>.<timestamp>`.
    pub log_path: PathBuf,
    pub log_file_bytes_max: u64,
    /// With 0, no output is kept.
    pub log_files_max: u32,
    /// Close standard input when the first client attached to it disconnects.
    pub stdin_once: bool,
    /// Share the PID namespace of this running container of the pod.
    pub processes_of: Option<String>,
    /// The host's device nodes that the container may use, at the same paths.
    pub devices: Vec<PathBuf>,
    /// Paths that get their own writable directories, because the image declares them (`VOLUME`).
    pub volumes: Vec<PathBuf>,
    /// The additions of device plugins.
    pub device_edits: DeviceEdits,
    /// The host's OCI runtime that runs the container; `None`: libcontainer.
    pub oci_runtime: Option<PathBuf>,
    /// The root file system is never synced. Otherwise its unmount syncs the whole disk that has the writable layer.
    pub is_volatile: bool,
    /// More supplementary groups: numbers, or names in the container's own /etc/group.
    pub groups: Vec<String>,
    pub rlimits: Vec<Rlimit>,
    /// A shim of 0.4.0 ignores it, and a node process of 0.4.0 does not send it.
    #[serde(deserialize_with = "if_sent")]
    pub memory: MemoryPolicy,
}

/// The default if the message ends before this field.
#[allow(clippy::unnecessary_wraps)] // serde asks for it
fn if_sent<'de, D: serde::Deserializer<'de>, T: Deserialize<'de> + Default>(
    source: D,
) -> Result<T, D::Error> {
    Ok(T::deserialize(source).unwrap_or_default())
}

/// What happens when a container runs out of memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryPolicy {
    /// The swap that it may use besides its memory; `None`: any amount. cgroup v1 limits it only together with memory.
    pub swap_bytes: Option<i64>,
    /// The OOM killer kills all its processes instead of one. Only on cgroup v2.
    pub is_oom_group: bool,
}

impl Default for MemoryPolicy {
    /// The kubelet's defaults: `NoSwap` and `singleProcessOOMKill: false`.
    fn default() -> MemoryPolicy {
        MemoryPolicy {
            swap_bytes: Some(0),
            is_oom_group: true,
        }
    }
}

/// A resource limit as in the OCI runtime specification. `u64::MAX` means no limit.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rlimit {
    /// Such as `RLIMIT_NOFILE`.
    #[serde(rename = "type")]
    pub resource: String,
    pub soft: u64,
    pub hard: u64,
}

/// The additions to a container for the devices of device plugins, besides variables and mounts.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceEdits {
    pub nodes: Vec<MappedDevice>,
    pub hooks: Vec<Hook>,
    /// For the OCI runtime.
    pub annotations: BTreeMap<String, String>,
}

/// A device node of the host, or a directory of them, at a path in the container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MappedDevice {
    pub host_path: PathBuf,
    pub path: PathBuf,
    /// Letters of `rwm`: read, write, create nodes; empty: all.
    pub access: String,
}

/// A program of the host that the OCI runtime runs at a stage of the container's start.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hook {
    /// `createContainer`, `startContainer`, …
    pub stage: String,
    pub path: PathBuf,
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub timeout_seconds: Option<i64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerState {
    Running { pid: i32, started_at_ms: i64 },
    Exited(Exit),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exit {
    /// The exit code, or 128 + signal, as in shells and Kubernetes.
    pub code: i32,
    pub signal: Option<i32>,
    pub oom_killed: bool,
    /// Unix milliseconds.
    pub started_at_ms: i64,
    pub finished_at_ms: i64,
    /// The error, if the container never ran.
    pub message: Option<String>,
}

/// One run of a container of a pod.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RunId {
    pub container: String,
    pub attempt: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    pub run: RunId,
    /// 64 hexadecimal digits, as in `containerID: coracle://<id>`.
    pub id: String,
    pub state: ContainerState,
    /// The user that its first process started as, once it has started.
    pub user: Option<ProcessUser>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessUser {
    pub uid: u32,
    pub gid: u32,
    /// Including the primary group.
    pub groups: Vec<u32>,
}

/// A pod with a running shim.
#[derive(Debug, Clone)]
pub struct SandboxStatus {
    pub spec: SandboxSpec,
    /// The shim's process id; its `/proc/<pid>/ns/net` is the pod's network namespace.
    pub pid: i32,
    pub containers: Vec<ContainerStatus>,
}

/// A change in a pod.
#[derive(Debug, Clone)]
pub enum RuntimeEvent {
    ContainerExited {
        pod_uid: String,
        run: RunId,
        exit: Exit,
    },
    /// The shim died, and all containers of the pod with it.
    SandboxDied { pod_uid: String },
}

#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    #[error("pod {0} has no sandbox on this node")]
    NoSandbox(String),
    #[error("container {container} of pod {pod_uid} is not running")]
    NotRunning { pod_uid: String, container: String },
    /// The container could not be started; the message has the failed step and the cause.
    #[error("{0}")]
    Start(String),
    /// The shim has closed a session's connection.
    #[error("the pod was stopped during this session")]
    HungUp,
    #[error("{0}")]
    Other(String),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ExecSpec {
    pub args: Vec<String>,
    pub tty: bool,
    pub stdin: bool,
}

/// How a command differs from the container's own process.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecOverrides {
    /// `USER[:GROUP]`.
    pub user: Option<String>,
    pub working_dir: Option<String>,
    /// `NAME=value` sets a variable, and `NAME` removes it.
    pub env: Vec<String>,
    /// It has all capabilities. The container's seccomp and AppArmor profiles still apply.
    pub is_privileged: bool,
}

impl ExecOverrides {
    pub fn of_user(user: Option<String>) -> ExecOverrides {
        ExecOverrides {
            user,
            ..ExecOverrides::default()
        }
    }
}

/// The streams for a client that attaches to a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachSpec {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
}
