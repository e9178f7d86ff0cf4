//! Builds the full specifications of a sandbox and of a container's run.

use super::budget::Budget;
use super::env::{Inputs, environment};
use super::expansion::{expand, unknown_variable};
use super::pod_resources::limits_of;
use super::security::{self, SecurityPolicy};
use super::{ConfigError, NodeInfo, Sources, command, compose, hostname, resources};
use coracle_image::RootFs;
use coracle_oci::ImageConfig;
use coracle_profile::LogProfile;
use coracle_runtime::{
    ContainerSpec, DOMAIN_NAME_SYSCTL, HOSTNAME_SYSCTL, Mount, Propagation, SandboxSpec,
};
use k8s_openapi::api::core::v1::{Container, Pod, VolumeMount};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// Memory of a container without its variables, arguments and mounts, mostly its files in the run directory.
const CONTAINER_BYTES: usize = 16 * 1024;
/// A running probe's command exists in the probe, the attempt, and the request to the shim with its encoded form.
pub const PROBE_COPIES: usize = 4;

/// Fails if the pod's fully qualified host name is too long for the kernel.
pub fn sandbox_spec(
    pod: &Pod,
    node_name: &str,
    resolv_conf: String,
) -> Result<SandboxSpec, String> {
    let text = |value: Option<&String>| value.cloned().unwrap_or_default();
    let spec = pod.spec.as_ref();
    let options = compose::pod_options(pod).map_err(|error| error.0)?;
    let names = [
        (HOSTNAME_SYSCTL, options.hostname),
        (DOMAIN_NAME_SYSCTL, options.domain_name),
    ];
    let names = names
        .into_iter()
        .filter_map(|(sysctl, name)| Some((sysctl.to_owned(), name?)));
    let sysctls = spec
        .and_then(|s| s.security_context.as_ref())
        .and_then(|c| c.sysctls.as_ref())
        .into_iter()
        .flatten()
        .map(|s| (s.name.replace('/', "."), s.value.clone()))
        .chain(names)
        .collect();
    Ok(SandboxSpec {
        pod_uid: text(pod.metadata.uid.as_ref()),
        namespace: text(pod.metadata.namespace.as_ref()),
        name: text(pod.metadata.name.as_ref()),
        hostname: hostname::kernel_hostname(pod, node_name)?,
        host_network: hostname::host_network(pod),
        host_pid: spec.and_then(|s| s.host_pid) == Some(true),
        host_ipc: spec.and_then(|s| s.host_ipc) == Some(true),
        cgroup: resources::cgroup(pod),
        resolv_conf,
        sysctls,
        first_user: None,
        share_process_namespace: spec.and_then(|s| s.share_process_namespace) == Some(true),
    })
}

/// Inputs for a container's specification.
pub struct ContainerInputs<'a> {
    pub pod: &'a Pod,
    pub container: &'a Container,
    pub image: &'a ImageConfig,
    pub sources: &'a Sources,
    pub node: &'a NodeInfo,
    pub pod_ip: &'a str,
    pub logs: &'a LogProfile,
    /// Service variables for the pod's namespace.
    pub services: &'a [(String, String)],
    pub policy: &'a SecurityPolicy,
}

/// A specification without disk paths: mounts still refer to volumes by name.
#[derive(Debug)]
pub struct Draft {
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub working_dir: PathBuf,
    pub security: coracle_runtime::Security,
    pub resources: coracle_runtime::Resources,
    /// Device nodes on the host.
    pub devices: Vec<PathBuf>,
    pub mounts: Vec<DraftMount>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DraftMount {
    pub volume: String,
    /// Path inside the volume; empty: the whole volume.
    pub sub_path: String,
    pub target: PathBuf,
    pub read_only: bool,
    pub propagation: Propagation,
    pub recursive_read_only: bool,
    /// `noexec`, `nodev`, `nosuid`.
    pub options: Vec<String>,
}

/// Builds the part of a container's specification that needs no I/O.
pub fn draft(inputs: &ContainerInputs) -> Result<Draft, ConfigError> {
    let hostname = hostname::kernel_hostname(inputs.pod, &inputs.node.name).map_err(ConfigError)?;
    let budget = &inputs.sources.budget;
    budget.charge(CONTAINER_BYTES)?;
    charge_probes(inputs.container, budget)?;
    let (env, own) = environment(&Inputs {
        pod: inputs.pod,
        container: inputs.container,
        image: inputs.image,
        sources: inputs.sources,
        node: inputs.node,
        hostname: &hostname,
        pod_ip: inputs.pod_ip,
        services: inputs.services,
    })?;
    let mounts = inputs
        .container
        .volume_mounts
        .iter()
        .flatten()
        .map(|m| draft_mount(m, &own, budget))
        .collect::<Result<_, _>>()?;
    Ok(Draft {
        args: command::args(inputs.container, inputs.image, &own, budget)?,
        env,
        working_dir: command::working_dir(inputs.container, inputs.image).into(),
        security: security::security(inputs.pod, inputs.container, inputs.image, inputs.policy)?,
        resources: resources::container_resources(
            inputs.pod,
            inputs.container,
            inputs.node.memory_capacity_bytes,
        ),
        devices: inputs
            .node
            .devices
            .paths_for(&limits_of(inputs.container.resources.as_ref()))
            .map_err(ConfigError)?,
        mounts,
    })
}

fn charge_probes(container: &Container, budget: &Budget) -> Result<(), ConfigError> {
    let probes = [
        &container.startup_probe,
        &container.liveness_probe,
        &container.readiness_probe,
    ];
    for exec in probes.into_iter().flatten().flat_map(|probe| &probe.exec) {
        let command = command::probe_command(container, exec, budget)?;
        let bytes: usize = command.iter().map(String::len).sum();
        budget.charge(bytes * (PROBE_COPIES - 1))?;
    }
    Ok(())
}

fn draft_mount(
    mount: &VolumeMount,
    variables: &BTreeMap<String, String>,
    budget: &Budget,
) -> Result<DraftMount, ConfigError> {
    let sub_path = match (&mount.sub_path, &mount.sub_path_expr) {
        (Some(path), _) if !path.is_empty() => path.clone(),
        (_, Some(expression)) => expand_all(expression, variables, budget)?,
        _ => String::new(),
    };
    if sub_path.starts_with('/') || sub_path.split('/').any(|part| part == "..") {
        return Err(ConfigError(format!(
            "the subPath of volume mount {:?} must be relative and without '..'",
            mount.name
        )));
    }
    Ok(DraftMount {
        volume: mount.name.clone(),
        sub_path,
        target: mount.mount_path.clone().into(),
        read_only: mount.read_only == Some(true),
        propagation: match mount.mount_propagation.as_deref() {
            Some("HostToContainer") => Propagation::HostToContainer,
            Some("Bidirectional") => Propagation::Bidirectional,
            _ => Propagation::None,
        },
        // Always possible: kernels that can mount these volumes support it (mount_setattr(2), Linux 5.12).
        recursive_read_only: matches!(
            mount.recursive_read_only.as_deref(),
            Some("Enabled" | "IfPossible")
        ),
        options: mount.bind_mount_options.clone().unwrap_or_default(),
    })
}

/// Expands variables in a path. An unset variable is an error, because the path would be a different one (upstream's
/// `ExpandContainerVolumeMounts`).
fn expand_all(
    expression: &str,
    variables: &BTreeMap<String, String>,
    budget: &Budget,
) -> Result<String, ConfigError> {
    match unknown_variable(expression, variables) {
        Some(name) => Err(ConfigError(format!("missing value for {name:?}"))),
        None => expand(expression, variables, budget, || "subPathExpr".to_owned()),
    }
}

/// Completes the draft with the volumes created on disk.
pub fn container_spec(
    inputs: &ContainerInputs,
    draft: Draft,
    attempt: u32,
    root_fs: RootFs,
    mounts: Vec<Mount>,
    log_path: PathBuf,
) -> ContainerSpec {
    ContainerSpec {
        name: inputs.container.name.clone(),
        attempt,
        root_fs,
        args: draft.args,
        env: draft.env,
        working_dir: draft.working_dir,
        tty: inputs.container.tty == Some(true),
        stdin: inputs.container.stdin == Some(true),
        mounts,
        resources: draft.resources,
        security: draft.security,
        log_path,
        log_file_bytes_max: inputs.logs.file_bytes_max,
        log_files_max: inputs.logs.files_max,
        stdin_once: inputs.container.stdin_once == Some(true),
        processes_of: None,
        devices: draft.devices,
        volumes: inputs.image.volumes.clone(),
        device_edits: Default::default(),
        oci_runtime: None,
        is_volatile: false,
        groups: Vec::new(),
        rlimits: Vec::new(),
        memory: Default::default(),
    }
}
