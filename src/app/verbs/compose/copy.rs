//! `coracle compose cp`: copies files to and from a service's container, with kubectl's `cp`.

use super::context::Context;
use super::copy_pod::CopyPod;
use super::deployed::Deployed;
use super::refused_flags::RefusedFlags;
use crate::volume::transfer::job::until_interrupted;
use anyhow::{bail, ensure};
use coracle_applications::workload::{self, State};
use coracle_kubectl::Outcome;
use coracle_kubectl::verbs::cp::{Container, Destination};
use coracle_records::compose_control::exec::USER;
use std::path::Path;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct CopyArgs {
    /// A local path, or `SERVICE:PATH`. With `/.` at its end, the directory's content is copied.
    source: String,
    /// A local path, or `SERVICE:PATH`. The image must have `tar`.
    destination: String,
    /// The replica, counted from 1 by age. Default: all as a destination, and the first as a source.
    #[arg(long, value_name = "NUMBER")]
    index: Option<usize>,
    /// Always holds for a local source.
    #[arg(short = 'L', long, hide = true)]
    follow_link: bool,
    #[command(flatten)]
    _refused: RefusedFlags,
}

/// A path that begins with `.` or `/` is local, also if it has a colon.
fn in_service(argument: &str) -> Option<(&str, String)> {
    let (service, path) = argument
        .split_once(':')
        .filter(|_| !argument.starts_with(['.', '/']))?;
    Some((service, format!("/{}", path.trim_start_matches('/'))))
}

pub async fn run(args: &CopyArgs, context: &Context) -> Outcome {
    let (service, remote, is_upload) =
        match (in_service(&args.source), in_service(&args.destination)) {
            _ if args.source == "-" || args.destination == "-" => {
                bail!("for a stream, use `coracle compose exec -T SERVICE tar`")
            }
            (None, Some((service, path))) => (service, path, true),
            (Some((service, path)), None) => (service, path, false),
            _ => bail!("exactly one of source and destination must be SERVICE:PATH"),
        };
    ensure!(
        !is_upload || Path::new(&args.source).symlink_metadata().is_ok(),
        "{} does not exist",
        args.source
    );
    ensure!(
        is_upload || !args.follow_link,
        "--follow-link is not supported for a container's files: use `coracle compose exec -T {service} cat PATH`"
    );
    let deployed = context.connect().await?;

    let mut containers = deployed.containers(&[service.to_owned()]).await?;
    containers.retain(|container| args.index.is_none_or(|index| index == container.index));
    ensure!(
        !containers.is_empty(),
        "no container found for service {service}"
    );
    if !is_upload {
        containers.sort_by_key(|container| container.state != State::Running);
        containers.truncate(1);
    }

    let copy = Transfer {
        args,
        deployed: &deployed,
        remote,
        is_upload,
    };
    for container in &containers {
        if container.state == State::Running {
            copy.through(container).await?;
        } else {
            Box::pin(copy.through_own_pod(container)).await?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

struct Transfer<'a> {
    args: &'a CopyArgs,
    deployed: &'a Deployed,
    /// The path in the container.
    remote: String,
    is_upload: bool,
}

impl Transfer<'_> {
    async fn through_own_pod(&self, container: &workload::Container) -> Result<(), anyhow::Error> {
        let mut pod = CopyPod::create(self.deployed, container, &self.remote).await?;
        let copying = async { self.through(&pod.await_start(self.deployed).await?).await };
        let copied = until_interrupted(copying).await;
        copied.and(pod.end(self.deployed).await)
    }

    async fn through(&self, running: &workload::Container) -> Result<(), anyhow::Error> {
        let client = &self.deployed.session.client;
        let mut container = Container::new(client, running.pod_path("exec"), running.name.clone());
        // Docker copies as root. The container's own user does if root is not allowed.
        container.query.push((USER, "0".to_owned()));
        if !container.can_run_tar().await {
            container.query.clear();
        }

        if self.is_upload {
            let destination = self.destination(self.remote.as_str());
            return container
                .upload(Path::new(&self.args.source), destination, false)
                .await;
        }

        let destination = self.destination(Path::new(&self.args.destination));
        let skipped = container.download(&self.remote, destination).await?;
        ensure!(
            skipped == 0,
            "the copy lacks {skipped} links or special files; `coracle compose exec -T {} tar -cf - PATH` keeps them",
            running.service
        );
        Ok(())
    }

    fn destination<P>(&self, path: P) -> Destination<P> {
        if self.args.source.ends_with("/.") {
            Destination::At(path)
        } else {
            Destination::AtOrIn(path)
        }
    }
}
