//! Creates the pod's sandbox, with its address, `/etc/hosts` and `/etc/resolv.conf`.

use super::retry_ms;
use crate::containers::runtime_class;
use crate::inventory::events::Kind;
use crate::pod::clock::now_ms;
use crate::pod::resize::granted;
use crate::pod::state::Sandbox;
use crate::spec::build::sandbox_spec;
use crate::spec::compose::{check_ipv6, pod_options};
use crate::spec::host_ports::host_ports;
use crate::spec::hostname;
use crate::spec::resolv_conf::resolv_conf;
use crate::sync::worker::Worker;
use coracle_containment::planted;
use coracle_network::dns::{Asker, resolvers};
use coracle_runtime::SandboxStatus;

/// After a boot, a service waits for the owner of its network as a matter of course.
const QUIET_WAITS: u32 = 3;

impl Worker {
    pub(crate) async fn create_sandbox(&mut self) {
        if self
            .state
            .containers
            .values()
            .any(|r| r.attempt().is_some())
        {
            let message = "Pod sandbox changed, it will be killed and re-created.".to_string();
            self.event(None, Kind::Normal, "SandboxChanged", message);
        }
        match self.setup_sandbox().await {
            Ok(ip) => {
                self.state.sandbox = Sandbox::Alive { ip };
                let view = crate::inventory::PodView::of(&self.pod, &self.state);
                self.ctx.history.sandbox_created(&view);
            }
            Err(message) => {
                let failures = match self.state.sandbox {
                    Sandbox::Retry { failures, .. } => failures + 1,
                    _ => 0,
                };
                self.state.sandbox = Sandbox::Retry {
                    at_ms: now_ms() + retry_ms(failures),
                    failures,
                };
                if self.network_sharing.awaits_owner && failures < QUIET_WAITS {
                    return;
                }
                let message = format!("Failed to create pod sandbox: {message}");
                self.event(None, Kind::Warning, "FailedCreatePodSandBox", message);
            }
        }
    }

    /// Returns the pod's address.
    async fn setup_sandbox(&mut self) -> Result<String, String> {
        let ctx = self.ctx.clone();
        let pod = self.pod.clone();
        let owner = self.network_owner()?;
        runtime_class::choose(&ctx.client, &ctx.dirs, &pod, ctx.default_runtime.as_deref()).await?;
        Box::pin(ctx.resource_claims.prepare(&pod)).await?;
        let host = resolvers::text(&ctx.resolver.file);
        let resolver = resolv_conf(&pod, &host, ctx.resolver.cluster_dns);
        for message in &resolver.omitted {
            self.event(None, Kind::Warning, "DNSConfigForming", message.clone());
        }
        let mut spec = sandbox_spec(&pod, &ctx.facts.name, resolver.text())?;
        if pod.spec.as_ref().and_then(|s| s.host_users) == Some(false) {
            let first = crate::containers::user_ranges::first_host_id(&ctx.dirs, &self.uid);
            spec.first_user = Some(first.map_err(|e| e.to_string())?);
        }
        let sandbox = ctx
            .runtime
            .create_sandbox_beside(&spec, owner.as_ref())
            .await
            .map_err(|e| e.to_string())?;
        planted::crash_point(|| "sandbox without an address".to_owned());
        let joined = owner.map_or(Ok(()), |owner| self.confirm_network_owner(&owner));
        let ready = async {
            joined?;
            let granted = granted(&pod, &self.state).into_owned();
            let settled = ctx.cgroups.apply(&granted).await;
            settled.map_err(|e| e.to_string())?;
            let ip = self.attach(&sandbox).await?;
            planted::crash_point(|| "sandbox without its hosts file".to_owned());
            self.write_hosts(&ip).await?;
            Ok::<String, String>(ip)
        }
        .await;
        if ready.is_err()
            && let Err(error) = ctx.runtime.remove_sandbox(&self.uid).await
        {
            tracing::warn!(pod = %self.name(), %error, "incomplete sandbox not removed");
        }
        ready
    }

    /// Gives a running sandbox the node's current address and resolvers.
    pub(crate) fn follow_host(&mut self) {
        let Sandbox::Alive { ip } = &mut self.state.sandbox else {
            return;
        };
        if hostname::host_network(&self.pod) {
            *ip = self.ctx.facts.ip.to_string();
        }
        if self.has_files_of_owner() {
            return;
        }
        let host = resolvers::text(&self.ctx.resolver.file);
        let text = resolv_conf(&self.pod, &host, self.ctx.resolver.cluster_dns).text();
        if let Err(error) = self.ctx.runtime.update_resolv_conf(&self.uid, &text) {
            tracing::warn!(pod = %self.name(), %error, "the pod keeps its old resolvers");
        }
    }

    fn has_files_of_owner(&self) -> bool {
        pod_options(&self.pod).is_ok_and(|options| options.shared_network.is_some())
    }

    async fn attach(&self, sandbox: &SandboxStatus) -> Result<String, String> {
        let stopped = self.stopped_predecessors();
        self.await_teardown(&stopped).await;
        if hostname::host_network(&self.pod) {
            return Ok(self.ctx.facts.ip.to_string());
        }

        let options = pod_options(&self.pod).map_err(|e| e.0)?;
        check_ipv6(&options, &self.ctx.facts).map_err(|e| e.0)?;

        // After a reboot, Services lead to the former address until a server has taken the new status.
        // A proxy may also remember the address of a Compose service that was stopped.
        let mut pods = [&self.pod].into_iter().chain(&stopped);
        if let Some(former) =
            pods.find_map(|pod| pod.status.as_ref()?.pod_ip.as_ref()?.parse().ok())
        {
            let requested = self.ctx.network.request_address(&self.uid, former);
            requested.map_err(|e| e.to_string())?;
        }

        if let Some(service) = self.compose_service() {
            let requested = self.ctx.network.request_former_address(&self.uid, &service);
            requested.map_err(|e| e.to_string())?;
        }

        if options.has_no_network || options.shared_network.is_some() {
            let ip = self.ctx.network.isolate(&self.uid, sandbox.pid).await;
            return Ok(ip.map_err(|e| e.to_string())?.v4.to_string());
        }

        let is_cut = self.ctx.runtime.is_network_cut(&self.uid);
        if is_cut.map_err(|e| e.to_string())? {
            return Err(
                "its link stays down, because other services use its network and it has ended"
                    .to_owned(),
            );
        }

        let ip = self
            .ctx
            .network
            .attach(&self.uid, sandbox.pid, &host_ports(&self.pod))
            .await
            .map_err(|e| e.to_string())?;
        if !options.nameservers.is_empty() {
            let network = &self.ctx.network;
            let set = network.set_resolvers(&self.uid, sandbox.pid, &options.nameservers);
            set.map_err(|e| e.to_string())?;
        }
        if !options.subnet_addresses.is_empty() {
            let network = &self.ctx.network;
            let joining =
                network.join_subnets(&self.uid, self.namespace(), &options.subnet_addresses);
            Box::pin(joining).await.map_err(|e| e.to_string())?;
        }
        let addresses: Vec<_> = ip.iter().collect();
        let admitted = self.ctx.policies.admit(&self.pod, &addresses).await;
        admitted.map_err(|e| e.to_string())?;
        self.serve_service_names().await;
        // The other addresses are derived from the first one.
        Ok(ip.v4.to_string())
    }

    fn compose_service(&self) -> Option<Asker> {
        let labels = self.pod.metadata.labels.as_ref()?;
        Some(Asker {
            namespace: self.namespace().to_owned(),
            service: labels.get(coracle_records::compose::SERVICE)?.clone(),
        })
    }

    /// Without it, a Compose service still finds the others through its search list.
    async fn serve_service_names(&self) {
        let Some(asker) = self.compose_service() else {
            return;
        };
        let (network, resolver) = (&self.ctx.network, self.ctx.resolver.cluster_dns);
        if let Err(error) = network.attach_service(&self.uid, asker, resolver).await {
            let message = format!("Docker's resolver at 127.0.0.11 is missing: {error}");
            self.event(None, Kind::Warning, "DNSConfigForming", message);
        }
    }

    async fn write_hosts(&self, ip: &str) -> Result<(), String> {
        if self.has_files_of_owner() {
            return Ok(());
        }
        let host = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        let facts = &self.ctx.facts;
        let mut ips = facts.pod_ips(&self.pod, ip);

        let subnets = pod_options(&self.pod).map_err(|e| e.0)?.subnet_addresses;
        let fixed: Vec<_> = subnets.iter().filter(|own| own.is_fixed).collect();
        if !fixed.is_empty() {
            ips.retain(|other| other != ip);
            ips.splice(..0, fixed.iter().map(|own| own.address.to_string()));
        }
        let mut text = hostname::hosts(&self.pod, &ips, &facts.name, &host);
        if let Some(address) = facts.ip.all().next() {
            text += &hostname::node_aliases(&self.pod, &address.to_string())
                .map_err(|e| e.to_string())?;
        }
        self.ctx
            .runtime
            .set_hosts(&self.uid, &text)
            .await
            .map_err(|e| e.to_string())
    }

    /// Returns the address of a sandbox that is already running, and completes the setup an earlier process may have
    /// left unfinished.
    pub(crate) async fn adopt_address(&self, sandbox: &SandboxStatus) -> Option<String> {
        match self.attach(sandbox).await {
            Ok(ip) => {
                if sandbox.containers.is_empty()
                    && let Err(error) = self.write_hosts(&ip).await
                {
                    tracing::warn!(pod = %self.name(), error, "/etc/hosts of the pod not written");
                }
                Some(ip)
            }
            Err(error) => {
                tracing::warn!(pod = %self.name(), error, "address of a running pod not confirmed; keeping the reported one");
                self.pod.status.as_ref().and_then(|s| s.pod_ip.clone())
            }
        }
    }
}
