//! Finds out whether this host could start a sandbox or a container, without an image and without a shim.

use super::controllers::Controllers;
use super::{host_devices, namespaces, ulimits};
use crate::cgroups::{self, Layout};
use crate::spec::capabilities::capabilities;
use crate::types::{MappedDevice, Resources, Rlimit, SandboxSpec, Security};

/// The settings of a container that depend on the host.
#[derive(Debug)]
pub struct ContainerTrial {
    pub security: Security,
    pub resources: Resources,
    pub rlimits: Vec<Rlimit>,
    pub devices: Vec<MappedDevice>,
}

/// Blocks.
pub fn try_pod(sandbox: &SandboxSpec, containers: &[ContainerTrial]) -> Result<(), String> {
    if !sandbox.sysctls.is_empty() {
        namespaces::try_sysctls(sandbox)?;
    }

    let layout = cgroups::layout().map_err(|e| format!("reading the host's cgroups: {e}"))?;
    // The hierarchy's root, because the pods' parent exists only while there is a pod.
    let controllers = (layout == Layout::Unified).then(|| Controllers::read("/"));
    for container in containers {
        if let Some(controllers) = &controllers {
            controllers.check(&container.resources)?;
        }
        // Only the names matter, not which of them the kernel has.
        capabilities(&container.security, 0, true)?;
        ulimits::check(&container.rlimits)?;
        host_devices::mapped(&container.devices)?;
    }
    Ok(())
}
