//! `coracle compose down` and `rm`.

use super::context::{Context, is_declared, names_in};
use super::deployed::{Deployed, is_selected};
use super::lifecycle::ServiceArgs;
use super::{node_images, orders, unnamed_volumes};
use crate::operation;
use crate::volume::job::DEPLOYMENT;
use coracle_applications::images::project_node;
use coracle_compose::Project;
use coracle_kubectl::Outcome;
use coracle_object::json_fields::{Fields, text};
use coracle_orders::application::{Compose, Deletion, File, Order, Verb};
use std::process::ExitCode;

#[derive(Debug, Default, clap::Args)]
pub struct DownArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Delete the file's volumes, with and without a name. The claim goes too, unless it has other data. With services, delete only theirs.
    #[arg(short, long, alias = "volume")]
    volumes: bool,
    /// With --volumes, delete the whole claim, so also the data of binds such as `./data`.
    #[arg(long, requires = "volumes")]
    binds: bool,
    /// Also remove services that are no longer in the file.
    #[arg(long)]
    remove_orphans: bool,
    /// Kill the containers after this time, at least 1, instead of their `stop_grace_period`.
    #[arg(short, long, value_name = "SECONDS")]
    timeout: Option<u32>,
    /// Remove the services' images from the project's node: `all`, or with `local` those of services without `image`.
    #[arg(long, value_name = "WHICH")]
    rmi: Option<Images>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Images {
    Local,
    All,
}

impl DownArgs {
    pub fn with_orphans() -> DownArgs {
        DownArgs {
            remove_orphans: true,
            ..DownArgs::default()
        }
    }
}

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    #[command(flatten)]
    selection: ServiceArgs,
    /// Do not ask.
    #[arg(short, long)]
    force: bool,
    /// Also stop and remove services that run.
    #[arg(short, long)]
    stop: bool,
    /// Delete their volumes without a name.
    #[arg(short, long)]
    volumes: bool,
    /// Docker's deprecated flag, which has no effect there either.
    #[arg(short = 'a', long = "all", hide = true)]
    _all: bool,
}

pub async fn down(args: &DownArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    if deployed.namespace.is_none() {
        eprintln!(
            "Warning: there is no project {}; `coracle compose ls` lists the projects.",
            deployed.name
        );
        return Ok(ExitCode::SUCCESS);
    }

    let deletion = match (args.volumes, args.binds) {
        (false, _) => None,
        (true, false) => Some(Deletion::Volumes),
        (true, true) => Some(Deletion::Claim),
    };
    let file = match &deployed.file {
        Some(project) if !args.services.is_empty() => Some(File {
            volumes: own_volumes(context, project, &args.services)?,
            ..orders::file(project)
        }),
        Some(project) if deletion == Some(Deletion::Volumes) => Some(File {
            sources: orders::sources(&deployed, project)?,
            ..orders::file(project)
        }),
        _ => None,
    };
    let options = Compose {
        file,
        removes_orphans: args.remove_orphans,
        deletion,
        ..Compose::default()
    };
    let order = Order {
        grace_seconds: args.timeout,
        ..orders::order(&deployed, Verb::Remove, &args.services, options)
    };

    // Only the deployed project knows its node, and without a file its images.
    let images = images_to_remove(args, &deployed).await?;
    let node = if images.is_empty() {
        None
    } else {
        let deployments = deployed.list(DEPLOYMENT).await?;
        let pinned = deployed.pinned_node()?;
        Some(project_node(deployed.objects(), &deployments, pinned.as_deref()).await?)
    };

    remove(&deployed, order).await?;
    if let Some(file) = &deployed.file
        && args.remove_orphans
        && !args.services.is_empty()
    {
        remove_orphans(&deployed, file).await?;
    }
    if let Some(node) = node {
        node_images::remove(&deployed, &node, images).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// A file lists only the volumes of its enabled services, so the named ones are enabled first.
fn own_volumes(
    context: &Context,
    project: &Project,
    services: &[String],
) -> Result<Vec<String>, anyhow::Error> {
    let mut declared = services.to_vec();
    declared.retain(|service| is_declared(project, service));
    Ok(orders::own_volumes(
        &context.load_quietly(&declared)?,
        services,
    ))
}

pub async fn remove_orphans(deployed: &Deployed, file: &Project) -> Result<(), anyhow::Error> {
    let orphans = deployed.orphans(file).await?;
    if orphans.is_empty() {
        return Ok(());
    }
    remove(
        deployed,
        orders::order(deployed, Verb::Remove, &orphans, Compose::default()),
    )
    .await
}

async fn remove(deployed: &Deployed, order: Order) -> Result<(), anyhow::Error> {
    let keeps_volumes = (order.compose.as_ref()).is_some_and(|compose| compose.deletion.is_none());
    let previewed = operation::preview(&deployed.session, order.into()).await?;
    if keeps_volumes {
        unnamed_volumes::mark_removed(deployed, &previewed.preview.changes).await?;
    }
    previewed.submit().await
}

async fn images_to_remove(
    args: &DownArgs,
    deployed: &Deployed,
) -> Result<Vec<String>, anyhow::Error> {
    let Some(which) = args.rmi else {
        return Ok(Vec::new());
    };
    let default_name = |service: &str| format!("{}-{service}", deployed.name);

    let mut images = Vec::new();
    if let Some(file) = &deployed.file {
        for service in names_in(file, "services")
            .iter()
            .filter(|name| is_selected(&args.services, name))
        {
            match file.model.field(["services", service, "image"]).as_str() {
                None => images.push(default_name(service)),
                Some(image) => images.extend((which == Images::All).then(|| image.to_owned())),
            }
        }
    } else {
        for container in deployed.containers(&args.services).await? {
            let image = text(&container.spec, "/image");
            if which == Images::All || image == default_name(&container.service) {
                images.push(image.to_owned());
            }
        }
    }

    images.sort_unstable();
    images.dedup();
    Ok(images)
}

pub async fn rm(args: &RemoveArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let options = Compose {
        prunes_running: args.stop,
        deletion: args.volumes.then_some(Deletion::Volumes),
        ..Compose::default()
    };
    let order = orders::order(&deployed, Verb::Prune, &args.selection.services, options);

    let previewed = operation::preview(&deployed.session, order.into()).await?;
    if previewed.preview.changes.is_empty() {
        eprintln!("No stopped containers.");
        return Ok(ExitCode::SUCCESS);
    }
    previewed.confirm("--force", args.force)?;
    if !args.volumes {
        unnamed_volumes::mark_removed(&deployed, &previewed.preview.changes).await?;
    }
    previewed.submit().await?;
    Ok(ExitCode::SUCCESS)
}
