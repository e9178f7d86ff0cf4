//! `coracle compose images`: lists the images of the project's containers.

use super::context::Context;
use super::node_images::started_image;
use coracle_applications::node_images;
use coracle_applications::node_images::path;
use coracle_applications::workload::Container;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::table::render;
use coracle_object::json_fields::text;
use coracle_oci::Image;
use indicatif::DecimalBytes;
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

/// Of an ID in the table, as Docker prints it.
const SHORT_ID_DIGITS: usize = 12;

#[derive(Debug, clap::Args)]
pub struct ImagesArgs {
    /// Default: all services.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print only the IDs.
    #[arg(short, long)]
    quiet: bool,
    /// With `json`, the output is one list.
    #[arg(long, visible_alias = "output", short = 'o', default_value = "table", value_parser = ["table", "json"])]
    format: String,
}

/// The fields have Docker's names.
#[derive(serde::Serialize)]
#[serde(rename_all = "PascalCase")]
struct Row {
    #[serde(rename = "ID")]
    id: String,
    container_name: String,
    repository: String,
    tag: String,
    /// Unknown if the node cannot be asked.
    size: Option<u64>,
}

impl Row {
    fn new(container_name: String, container: &Container, stored: &[Image]) -> Row {
        let reference = text(&container.spec, "/image");
        let (name, _) = reference.split_once('@').unwrap_or((reference, ""));
        // A colon before a slash separates the registry's port.
        let (repository, tag) = name
            .rsplit_once(':')
            .filter(|(_, tag)| !tag.contains('/'))
            .unwrap_or((name, "latest"));

        let started = text(&container.status, "/imageID");
        let image = started_image(container, stored);
        Row {
            id: image.map_or(started, |image| &image.id).to_owned(),
            container_name,
            repository: repository.to_owned(),
            tag: tag.to_owned(),
            size: image.map(|image| image.size_bytes),
        }
    }

    fn digits(&self) -> &str {
        self.id.rsplit(':').next().unwrap_or_default()
    }
}

pub async fn run(args: &ImagesArgs, context: &Context) -> Outcome {
    let deployed = context.connect().await?;
    let mut by_node: BTreeMap<String, Vec<Image>> = BTreeMap::new();
    let mut rows = Vec::new();
    for container in deployed.containers(&args.services).await? {
        let node = text(&container.pod, "/spec/nodeName");
        if !node.is_empty() && !by_node.contains_key(node) {
            let stored = node_images::list(&deployed.session.client, &path(node)).await;
            let stored = stored.inspect_err(|error| {
                eprintln!("Warning: the sizes on node {node} are unknown: {error}");
            });
            by_node.insert(node.to_owned(), stored.unwrap_or_default());
        }
        rows.push(Row::new(
            deployed.container_name(&container),
            &container,
            by_node.get(node).map_or(&[], Vec::as_slice),
        ));
    }

    if args.quiet {
        let ids: BTreeSet<&str> = rows
            .iter()
            .map(Row::digits)
            .filter(|id| !id.is_empty())
            .collect();
        for id in ids {
            println!("{id}");
        }
    } else if args.format == "json" {
        println!("{}", serde_json::to_string(&rows)?);
    } else {
        let mut lines = vec![
            ["CONTAINER", "REPOSITORY", "TAG", "IMAGE ID", "SIZE"]
                .map(str::to_owned)
                .to_vec(),
        ];
        for row in rows {
            let id = row.digits().chars().take(SHORT_ID_DIGITS).collect();
            let size = row
                .size
                .map_or_default(|bytes| DecimalBytes(bytes).to_string());
            lines.push(vec![row.container_name, row.repository, row.tag, id, size]);
        }
        print!("{}", render(&lines, &mut Vec::new()));
    }
    Ok(ExitCode::SUCCESS)
}
