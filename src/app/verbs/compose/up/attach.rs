//! `up` without `--detach`: follows the logs, and stops the services at a signal, or when one has exited.

use super::{INTERRUPTED, Up};
use crate::compose::context::Context;
use crate::compose::deployed::{is_selected, name_of};
use crate::compose::exits::code_of;
use crate::compose::logs::{LogsArgs, PrefixArgs};
use crate::interrupts::Interrupts;
use crate::volume::job::POLL;
use anyhow::{Context as _, ensure};
use coracle_applications::workload::{Container, Workload};
use coracle_host::signals::StopRequests;
use coracle_kubectl::Outcome;
use futures::future::try_join3;
use jiff::Timestamp;
use std::process::ExitCode;

const DETACHED: [&str; 3] = ["detach", "wait", "no_start"];

#[derive(Debug, Default, clap::Args)]
pub struct AttachArgs {
    /// Stop the services when one has exited, and exit with its code.
    #[arg(long, conflicts_with_all = DETACHED)]
    abort_on_container_exit: bool,
    /// The same, but only if that code is not 0.
    #[arg(long, conflicts_with_all = DETACHED, conflicts_with = "abort_on_container_exit")]
    abort_on_container_failure: bool,
    /// Stop the services when one has exited, and exit with the code of this service.
    #[arg(long, value_name = "SERVICE", conflicts_with_all = DETACHED)]
    exit_code_from: Option<String>,
    /// Follow only the logs of this service.
    #[arg(long, value_name = "SERVICE", conflicts_with_all = DETACHED, conflicts_with = "attach_dependencies")]
    attach: Vec<String>,
    /// Also follow the logs of the named services' dependencies.
    #[arg(long, conflicts_with_all = DETACHED)]
    attach_dependencies: bool,
    /// Do not follow the logs of this service.
    #[arg(long, value_name = "SERVICE")]
    no_attach: Vec<String>,
    /// Print the time of each log line.
    #[arg(long)]
    timestamps: bool,
    #[command(flatten)]
    prefix: PrefixArgs,
    /// Only `--menu=false` holds.
    #[arg(long = "menu", hide = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = parse_menu)]
    _menu: Option<bool>,
}

fn parse_menu(text: &str) -> Result<bool, &'static str> {
    match text {
        "false" | "0" => Ok(false),
        _ => Err("a menu is not supported: leave the flag out"),
    }
}

impl AttachArgs {
    pub fn check(&self, selected: &[String]) -> Result<(), anyhow::Error> {
        for service in self.attach.iter().chain(&self.exit_code_from) {
            ensure!(
                selected.contains(service),
                "{service} is not among the services to start"
            );
        }
        Ok(())
    }

    fn is_aborted_by(&self, container: &Container) -> bool {
        match container.exit_code() {
            Some(0) if self.abort_on_container_failure => false,
            code => code.is_some(),
        }
    }
}

impl Up<'_> {
    pub async fn attach(&self, began: Timestamp, context: &Context) -> Outcome {
        let args = &self.args.attach;
        let all: Vec<String> = self
            .selected()
            .flat_map(Workload::services)
            .cloned()
            .collect();
        let mut named = all.clone();
        named.retain(|service| {
            args.attach_dependencies || is_selected(&self.args.create.services, service)
        });

        let mut followed = if args.attach.is_empty() {
            named.clone()
        } else {
            args.attach.clone()
        };
        followed.retain(|service| !args.no_attach.contains(service));

        let mut signals = StopRequests::new()?;
        let _interrupts = Interrupts::listen()?;
        let attached = try_join3(
            self.await_start(),
            self.follow(followed, began, context),
            self.await_exits(&named),
        );
        tokio::select! {
            result = attached => return result.map(|((), (), code)| ExitCode::from(code)),
            () = signals.wait() => eprintln!("Stopping; press Ctrl-C again to stop waiting."),
        }

        let workloads = self.plan.deployed.select(&named).await?;
        tokio::select! {
            biased;
            () = signals.wait() => eprintln!("Some services may still run: see `coracle compose ps`."),
            result = self.stop(&workloads) => result?,
        }
        Ok(ExitCode::from(INTERRUPTED))
    }

    async fn follow(
        &self,
        services: Vec<String>,
        began: Timestamp,
        context: &Context,
    ) -> Result<(), anyhow::Error> {
        if services.is_empty() {
            return Ok(());
        }
        let args = &self.args.attach;
        let logs = LogsArgs::attached(services, args.timestamps, args.prefix.on(context));

        // Only new pods are shown from their first line.
        let after = |container: &Container| {
            let mut old_pods = self.live.iter().flat_map(|workload| &workload.pods);
            old_pods
                .any(|pod| name_of(pod) == name_of(&container.pod))
                .then_some(began)
        };
        logs.follow(&self.plan.deployed, after).await
    }

    /// Returns the command's exit code when all have ended.
    async fn await_exits(&self, services: &[String]) -> Result<u8, anyhow::Error> {
        let (args, deployed) = (&self.args.attach, &self.plan.deployed);
        let aborts = args.abort_on_container_exit
            || args.abort_on_container_failure
            || args.exit_code_from.is_some();
        // Otherwise the logs end with the services.
        if !aborts && args.attach.is_empty() && args.no_attach.is_empty() {
            return Ok(0);
        }

        let first = loop {
            let mut workloads = deployed.workloads().await?;
            workloads.retain(|workload| workload.services().any(|name| services.contains(name)));
            let current = workloads.iter().filter(|workload| workload.is_rolled_out());
            let mut containers = current.flat_map(|workload| &workload.containers);
            if let Some(first) =
                containers.find(|container| aborts && args.is_aborted_by(container))
            {
                self.stop(&workloads).await?;
                break code_of(first)?;
            }

            let has_ended = |workload: &Workload| {
                workload.is_rolled_out()
                    && workload
                        .containers
                        .iter()
                        .all(|container| container.state.has_ended())
            };
            if workloads.iter().all(has_ended) {
                break 0;
            }
            tokio::time::sleep(POLL).await;
        };

        let Some(service) = &args.exit_code_from else {
            return Ok(first);
        };
        let containers = deployed.containers(std::slice::from_ref(service)).await?;
        code_of(
            containers
                .first()
                .with_context(|| format!("service {service} has no container"))?,
        )
    }
}
