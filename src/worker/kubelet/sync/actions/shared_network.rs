//! Runs Compose services in the network namespace of another, such as a VPN client.
//!
//! They have no network while that owner does not run, so that nothing leaves beside its tunnel. Its next run gets a new sandbox, and
//! they restart in that. The owner's shim takes the link down first, so that holds without a node process too.

use crate::inventory::PodView;
use crate::pod::state::Sandbox;
use crate::spec::compose::pod_options;
use crate::spec::hostname::host_network;
use crate::sync::worker::Worker;
use coracle_records::compose::{Condition, PodOptions, SERVICE};
use coracle_records::compose_control::Stop;
use coracle_runtime::NetworkOwner;
use k8s_openapi::api::core::v1::Pod;

/// What a worker remembers of that.
#[derive(Default)]
pub struct NetworkSharing {
    /// The last try to create a sandbox has found no owner.
    pub awaits_owner: bool,
    pub needs_new_sandbox: bool,
}

fn service_of(pod: &Pod) -> Option<&String> {
    pod.metadata.labels.as_ref()?.get(SERVICE)
}

fn uid_of(view: &PodView) -> &str {
    view.pod.metadata.uid.as_deref().unwrap_or_default()
}

fn uses_network_of(pod: &Pod, owner: &Pod) -> bool {
    let named = || pod_options(pod).ok()?.shared_network;
    pod.metadata.namespace == owner.metadata.namespace
        && service_of(owner).is_some_and(|name| named().is_some_and(|shared| shared.owner == *name))
}

/// No pod gets the host's namespaces through another.
fn may_be_joined(owner: &Pod, shares_ipc: bool) -> bool {
    let has_host_ipc = owner.spec.as_ref().and_then(|spec| spec.host_ipc) == Some(true);
    !(host_network(owner) || shares_ipc && has_host_ipc)
}

fn is_working(view: &PodView, name: &str, must_be_healthy: bool) -> bool {
    let is_leaving =
        view.pod.metadata.deletion_timestamp.is_some() || Stop::of(&view.pod.metadata).is_some();
    let container = view.containers.get(name);
    !is_leaving && container.is_some_and(|own| own.running && (own.is_ready || !must_be_healthy))
}

impl Worker {
    fn working_owner(&self, options: &PodOptions) -> Option<NetworkOwner> {
        let shared = options.shared_network.as_ref()?;
        let must_be_healthy = options.depends_on.iter().any(|needed| {
            needed.deployment == shared.owner
                && needed.condition == Condition::Healthy
                && !needed.is_optional
        });

        let views = self.ctx.pods.views();
        let owner = views.iter().find(|view| {
            is_working(view, &shared.owner, must_be_healthy)
                && uses_network_of(&self.pod, &view.pod)
                && may_be_joined(&view.pod, shared.shares_ipc)
        })?;
        Some(NetworkOwner {
            pod_uid: uid_of(owner).to_owned(),
            container: shared.owner.clone(),
            shares_ipc: shared.shares_ipc,
        })
    }

    /// For a new sandbox. `None`: the pod has a network of its own.
    pub(super) fn network_owner(&mut self) -> Result<Option<NetworkOwner>, String> {
        let options = pod_options(&self.pod).map_err(|error| error.0)?;
        let Some(shared) = &options.shared_network else {
            return Ok(None);
        };

        let owner = self.working_owner(&options);
        self.network_sharing.awaits_owner = owner.is_none();
        owner.map(Some).ok_or_else(|| {
            format!(
                "service {}, whose network it uses, does not run or is not healthy",
                shared.owner
            )
        })
    }

    /// The owner may have ended while the sandbox was made. If it has not seen this pod yet, it looks again.
    pub(super) fn confirm_network_owner(&mut self, joined: &NetworkOwner) -> Result<(), String> {
        self.ctx.pods.wake(&joined.pod_uid);

        let is_same = self.network_owner()?.as_ref() == Some(joined)
            && self.has_same_network(&joined.pod_uid) == Some(true);
        is_same
            .then_some(())
            .ok_or_else(|| "the service whose network it uses has restarted".to_owned())
    }

    pub(crate) fn wake_network_users(&self) {
        if service_of(&self.pod).is_some() {
            self.ctx
                .pods
                .wake_matching(|pod| uses_network_of(pod, &self.pod));
        }
    }

    pub(crate) async fn follow_shared_network(&mut self) {
        let Ok(Some(options)) = PodOptions::of(&self.pod.metadata) else {
            return;
        };
        let is_alive = matches!(self.state.sandbox, Sandbox::Alive { .. });
        self.network_sharing.needs_new_sandbox &= is_alive;

        if let Some(owner) = self.working_owner(&options) {
            if is_alive {
                // A command of `compose run` must not be repeated, so it stays without a network.
                let policy = self
                    .pod
                    .spec
                    .as_ref()
                    .and_then(|spec| spec.restart_policy.as_deref());
                self.network_sharing.needs_new_sandbox |=
                    policy != Some("Never") && self.has_same_network(&owner.pod_uid) == Some(false);
            } else if std::mem::take(&mut self.network_sharing.awaits_owner) {
                self.state.sandbox = Sandbox::Absent;
            }
        }

        if is_alive && !self.network_sharing.needs_new_sandbox && self.has_left_users_behind() {
            self.network_sharing.needs_new_sandbox = true;
            // No pod may join from now on.
            self.publish();
            // The sandbox goes only after a report, which may take long.
            if let Err(error) = self.ctx.network.detach(&self.uid).await {
                tracing::warn!(pod = %self.name(), %error, "the users of its network keep their link until its sandbox goes");
            }
        }
    }

    /// `None`: one of the two has no sandbox.
    fn has_same_network(&self, other_uid: &str) -> Option<bool> {
        let runtime = &self.ctx.runtime;
        Some(runtime.network_namespace(&self.uid)? == runtime.network_namespace(other_uid)?)
    }

    /// Whether its run has ended while other pods may be in its network namespace.
    fn has_left_users_behind(&self) -> bool {
        // The shim does not know whether they have left, and the next run needs a link.
        if matches!(self.ctx.runtime.is_network_cut(&self.uid), Ok(true)) {
            return true;
        }

        let mut records = self.state.containers.values();
        let has_ended = records.any(|record| {
            record.service.is_some() && record.in_current_sandbox && !record.is_running()
        });
        let is_user = |view: &PodView| !view.is_finished && uses_network_of(&view.pod, &self.pod);
        has_ended && self.ctx.pods.views().iter().any(is_user)
    }
}
