//! `coracle compose pull` and `up --pull always`: they pull on the project's node. `up` records the images for the project's next pods.

use super::context::Context;
use super::deployed::{Deployed, is_selected};
use super::node_images::has_image;
use super::nodes;
use crate::image;
use crate::volume::job::DEPLOYMENT;
use coracle_applications::images::{Present, project_node, pullable_containers, tagged_containers};
use coracle_applications::node_images;
use coracle_kubectl::Outcome;
use coracle_kubectl::error::exit_code;
use coracle_object::json_fields::{Fields, text};
use serde_json::Value;
use std::collections::BTreeSet;

/// The images that `coracle compose pull` has updated and the next `up` takes, as a JSON list.
/// - On: Namespace
/// - Set by: `coracle compose`; anybody who may change the object
/// - Section: Names that Coracle sets
const PULLED: &str = "coracle.dev/compose-pulled";

#[derive(Debug, clap::Args)]
pub struct PullArgs {
    /// Default: all services of the enabled profiles.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Also pull the images of their dependencies.
    #[arg(long)]
    include_deps: bool,
    /// With `missing`, pull only the images that the node lacks.
    #[arg(long, default_value = "always", value_parser = ["always", "missing"])]
    policy: String,
    /// Exit with 0 also if an image cannot be pulled.
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Leave out the services that have `build`.
    #[arg(long)]
    ignore_buildable: bool,
    /// Print no progress.
    #[arg(short, long)]
    quiet: bool,
    /// Docker's deprecated flags. Images are pulled one at a time.
    #[arg(long = "no-parallel", alias = "parallel", hide = true)]
    _no_parallel: bool,
}

pub async fn run(args: &PullArgs, context: &Context) -> Outcome {
    let project = context.load(&args.services)?;
    let deployed = Deployed::find(&context.client, &project.name).await?;
    deployed.ensure_changeable().await?;
    let is_pulled = |(name, service): &(&String, &Value)| {
        (args.include_deps || is_selected(&args.services, name))
            && !matches!(text(service, "/pull_policy"), "never" | "build")
            && (!args.ignore_buildable || service.field("build").is_null())
    };
    let services = project
        .model
        .field("services")
        .as_object()
        .into_iter()
        .flatten()
        .filter(is_pulled);
    let references: BTreeSet<&str> = services
        .filter_map(|(_, service)| service.field("image").as_str())
        .collect();

    let session = &deployed.session;
    let here = nodes::this_board(
        &nodes::all(session).await?.unwrap_or_default(),
        &context.client.data_dir,
    );
    let node = project_node(
        deployed.objects(),
        &deployed.list(DEPLOYMENT).await?,
        deployed.pinned_node()?.or(here).as_deref(),
    )
    .await?;
    let mut pulled = pulled_images(&deployed);
    let mut has_failed = false;
    for reference in references {
        if args.policy == "missing" {
            // A pull would give an imported tag back to the registry.
            let tag = coracle_oci::Reference::parse(reference)?.store_key();
            if has_image(session, &node, reference).await?
                || image::copies::has_tag(&session.client, &tag).await?
            {
                continue;
            }
        }
        let is_quiet = args.quiet || !context.display.shows_pulls();
        match pull_one(&deployed, &node, reference, is_quiet).await {
            Ok(()) => pulled.extend([reference.to_owned()]),
            Err(error) => {
                eprintln!("error: {error:#}");
                has_failed = true;
            }
        }
    }

    if deployed.namespace.is_some() {
        note_pulled(&deployed, &pulled).await?;
    }
    Ok(exit_code(has_failed && !args.ignore_pull_failures))
}

async fn pull_one(
    deployed: &Deployed,
    node: &str,
    reference: &str,
    is_quiet: bool,
) -> Result<(), anyhow::Error> {
    let (path, purpose) = (node_images::path(node), node_images::Purpose::Update);
    if is_quiet {
        image::pull_quietly(&deployed.session, &path, reference, purpose).await
    } else {
        image::pull_one(&deployed.session, &path, reference, purpose, None).await
    }
}

pub fn pulled_images(deployed: &Deployed) -> BTreeSet<String> {
    let text = deployed.annotation(PULLED);
    text.and_then(|text| serde_json::from_str(text).ok())
        .unwrap_or_default()
}

pub async fn note_pulled(
    deployed: &Deployed,
    references: &BTreeSet<String>,
) -> Result<(), anyhow::Error> {
    let text = (!references.is_empty()).then(|| serde_json::json!(references).to_string());
    Ok(deployed.annotate_namespace(PULLED, text).await?)
}

/// Records the images that the node has under their names, after it has pulled those of `pulling`. Returns the names of the Deployments
/// whose pods have other images. Nothing is recorded unless all pulls succeed.
pub async fn update(
    deployed: &Deployed,
    deployments: &[Value],
    pulling: &[Value],
    default_node: Option<&str>,
    is_quiet: bool,
) -> Result<BTreeSet<String>, anyhow::Error> {
    let mut tagged = deployments.iter().flat_map(tagged_containers);
    if tagged.next().is_none() {
        return Ok(BTreeSet::new());
    }

    let node = project_node(deployed.objects(), deployments, default_node).await?;
    let references: BTreeSet<&str> = (pulling.iter().flat_map(pullable_containers))
        .map(|container| text(container, "/image"))
        .collect();
    for reference in references {
        pull_one(deployed, &node, reference, is_quiet).await?;
    }

    let present = Present::on(&node, deployed, deployments).await?;
    present.record(deployed.objects()).await?;
    Ok(present.outdated)
}
