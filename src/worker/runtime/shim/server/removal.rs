//! Removes one run, or the whole pod.

use super::Server;
use super::launches::Purpose;
use crate::protocol::Response;
use crate::shim::container::Container;
use crate::shim::host_runtime::HostRuntime;
use crate::shim::sys;
use crate::types::{ContainerState, RunId};
use nix::mount::{MntFlags, umount2};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::time::Duration;

/// Maximum checks of a killed process group; with the pause, 10 s in total.
const ROUNDS_MAX: u32 = 2_000;
const PAUSE: Duration = Duration::from_millis(5);

fn reap_all() {
    while sys::reap_child().is_some() {}
}

impl Server {
    pub(super) fn remove(&mut self, run: &RunId) -> Result<(), String> {
        let Some(container) = self.containers.iter().find(|c| c.status.run == *run) else {
            return Ok(());
        };
        if matches!(container.status.state, ContainerState::Running { .. }) {
            return Err(format!(
                "container {} is still running; kill it first",
                run.container
            ));
        }
        self.delete_from_host_runtime(container);
        let cgroup = container.cgroup.clone();
        let _ = umount2(&container.merged, MntFlags::MNT_DETACH);
        for kind in ["containers", "bundles"] {
            let _ =
                coracle_host::remove_dir_all(self.directory.join(kind).join(&container.status.id));
        }
        self.layout
            .kill_all(&cgroup, &mut || {
                self.unmatched_exits
                    .extend(std::iter::from_fn(sys::reap_child));
            })
            .and_then(|()| self.layout.remove(&cgroup))
            .map_err(|e| format!("removing cgroup {cgroup}: {e}"))?;
        self.containers.retain(|c| c.status.run != *run);
        self.match_exits();
        Ok(())
    }

    fn delete_from_host_runtime(&self, container: &Container) {
        if let Some(program) = &container.oci_runtime {
            let runtime = HostRuntime {
                program,
                pod_directory: &self.directory,
            };
            runtime.delete(&container.status.id);
        }
    }

    /// Kills processes that are starting containers. Until they enter the container's cgroup they are in the shims'
    /// cgroup, where the pod's removal does not find them, and they would recreate the pod's cgroup afterwards.
    fn kill_launches(&mut self) -> Result<(), String> {
        for launch in std::mem::take(&mut self.launches) {
            let group = Pid::from_raw(launch.pid);
            let mut rounds = 0;
            // The group exists until all its processes have exited and were reaped.
            while killpg(group, Signal::SIGKILL).is_ok() {
                reap_all();
                rounds += 1;
                if rounds > ROUNDS_MAX {
                    return Err(format!(
                        "process group {group}, which starts a container, survives SIGKILL; look for processes in state D (`ps`)"
                    ));
                }
                std::thread::sleep(PAUSE);
            }
            let (Purpose::Start { message, .. } | Purpose::Exec { message }) = launch.purpose;
            let text = "the pod is being removed".to_owned();
            self.reply(launch.client, message, Response::Failed(text));
        }
        Ok(())
    }

    /// Kills everything in the pod and removes its cgroups, mounts and files.
    pub(super) fn shutdown(&mut self) -> Result<(), String> {
        let pod = format!("{}/{}", self.config.cgroup_root, self.config.spec.cgroup);
        self.kill_launches()?;
        self.layout
            .kill_all(&pod, &mut reap_all)
            .and_then(|()| self.layout.remove(&pod))
            .map_err(|e| format!("removing cgroup {pod}: {e}"))?;
        for container in &self.containers {
            self.delete_from_host_runtime(container);
            let _ = umount2(&container.merged, MntFlags::MNT_DETACH);
        }
        if let Some(init) = self.pod_init.take() {
            let _ = nix::sys::signal::kill(Pid::from_raw(init), Signal::SIGKILL);
        }
        crate::shim::namespaces::unmount_below(&self.directory)?;
        let _ = self.layout.join("");
        self.layout.remove_empty_parents(&pod);
        self.layout.remove_empty_parents(&format!(
            "{}/{}",
            self.config.cgroup_root,
            crate::shim::CGROUP
        ));
        coracle_host::remove_dir_all(&self.directory)
            .map_err(|e| format!("removing {}: {e}", self.directory.display()))
    }
}
