//! `coracle image`: manages a node's images, and the cluster's imported ones, through the API server.

pub mod copies;
mod import;
mod progress;

use crate::local_node;
use anyhow::Context;
use axum::body::Body;
use clap::Subcommand;
use coracle_applications::node_images;
pub use coracle_applications::node_images::{Purpose, path};
use coracle_client::{Client, ClientError};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::{ClientArgs, Session, request};
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::at;
use coracle_oci::Image;
use futures::StreamExt;
use http::Method;
use serde_json::{Value, json};
use std::io::{BufRead, IsTerminal};
use std::path::PathBuf;
use std::process::ExitCode;
use tokio::io::AsyncWriteExt;

#[derive(Debug, clap::Args)]
pub struct ImageArgs {
    #[command(subcommand)]
    verb: ImageVerb,
    /// Node; default: the one on this host, or the cluster's only one. For `import`, any that runs the image.
    #[arg(long, global = true, value_name = "NAME")]
    node: Option<String>,
}

#[derive(Debug, Subcommand)]
enum ImageVerb {
    /// Import images into the cluster from OCI or Docker archives (tar or tar.gz); `-` is standard input.
    Import {
        #[arg(required = true, value_name = "ARCHIVE")]
        archives: Vec<PathBuf>,
    },
    #[command(flatten)]
    OfNode(NodeVerb),
}

#[derive(Debug, Subcommand)]
enum NodeVerb {
    /// Write an image to standard output, as an archive that `import` and `docker load` take.
    Export {
        #[arg(value_name = "IMAGE")]
        reference: String,
    },
    /// List a node's images.
    #[command(visible_alias = "list")]
    Ls {
        /// Do not shorten IDs and digests.
        #[arg(long)]
        no_trunc: bool,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Remove images that no container uses. An imported one goes from all nodes.
    Rm {
        #[arg(required = true, value_name = "IMAGE")]
        references: Vec<String>,
    },
    /// Pull images from their registry.
    Pull {
        #[arg(required = true, value_name = "IMAGE")]
        references: Vec<String>,
        /// User name for the registry.
        #[arg(long, value_name = "NAME", requires = "password_stdin")]
        username: Option<String>,
        /// Read the password from standard input.
        #[arg(long, requires = "username")]
        password_stdin: bool,
    },
}

pub async fn run(args: ImageArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let here = local_node::name(&client.data_dir);
    let verb = match args.verb {
        ImageVerb::Import { archives } => {
            return import::run(
                &session.client,
                &archives,
                args.node.as_deref(),
                here.as_deref(),
            )
            .await;
        }
        ImageVerb::OfNode(verb) => verb,
    };

    let node = node(&session.client, args.node, here).await?;
    let images = path(&node);
    match verb {
        NodeVerb::Ls { output, .. } if output.is_json() => {
            print_json(&json!({"items": node_images::list(&session.client, &images).await?}));
            Ok(ExitCode::SUCCESS)
        }
        NodeVerb::Ls { no_trunc, .. } => list(&session, &images, no_trunc).await,
        NodeVerb::Rm { references } => remove(&session, &images, references).await,
        NodeVerb::Export { reference } => export(&session, &images, reference).await,
        NodeVerb::Pull {
            references,
            username,
            ..
        } => {
            let credentials = match username {
                None => None,
                Some(username) => Some(json!({"username": username, "password": read_password()?})),
            };
            for reference in &references {
                pull_one(
                    &session,
                    &images,
                    reference,
                    Purpose::Fetch,
                    credentials.as_ref(),
                )
                .await?;
            }
            Ok(ExitCode::SUCCESS)
        }
    }
}

/// The node from the flag, the one on this host, or the only one.
pub async fn node(
    client: &Client,
    named: Option<String>,
    here: Option<String>,
) -> Result<String, anyhow::Error> {
    if let Some(node) = named {
        return Ok(node);
    }
    let list = client
        .send_value(Method::GET, "/api/v1/nodes", None)
        .await?;
    let names: Vec<&str> = list
        .get("items")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
        .filter_map(|node| at(node, "/metadata/name").and_then(Value::as_str))
        .collect();
    match names.as_slice() {
        // The kubeconfig may be for a different cluster than that of this host's node.
        all if here.as_deref().is_some_and(|here| all.contains(&here)) => {
            Ok(here.unwrap_or_default())
        }
        [only] => Ok((*only).to_owned()),
        [] => anyhow::bail!("the cluster has no nodes: start one with `coracle up`"),
        _ => anyhow::bail!(
            "the cluster has several nodes: choose one with --node ({})",
            names.join(", ")
        ),
    }
}

/// Reads one line from standard input, without the newline.
fn read_password() -> Result<String, anyhow::Error> {
    /// Far longer than any registry's passwords and tokens.
    const PASSWORD_BYTES_MAX: u64 = 64 << 10;
    let mut password = String::new();
    let input = std::io::stdin().lock();
    std::io::Read::take(input, PASSWORD_BYTES_MAX)
        .read_line(&mut password)
        .context("cannot read the password from standard input")?;
    let password = password.trim_end_matches(['\r', '\n']).to_owned();
    anyhow::ensure!(!password.is_empty(), "no password on standard input");
    Ok(password)
}

/// The route of a node's images.
async fn list(session: &Session, images: &str, full_ids: bool) -> Outcome {
    let images = node_images::list(&session.client, images).await?;
    let header = ["IMAGE", "TAG", "IMAGE ID", "SIZE"].map(str::to_owned);
    let mut lines: Vec<_> = images
        .iter()
        .flat_map(|image| rows(image, full_ids))
        .collect();
    lines.sort();
    lines.insert(0, header.to_vec());
    print!("{}", table::render(&lines, &mut Vec::new()));
    Ok(ExitCode::SUCCESS)
}

/// One row per name of the image.
fn rows(image: &Image, full_ids: bool) -> Vec<Vec<String>> {
    /// Length of short digests; same as in docker and crictl.
    const ID_CHARS: usize = 13;
    let id = image.id.strip_prefix("sha256:").unwrap_or(&image.id);
    let id = if full_ids {
        image.id.clone()
    } else {
        id.chars().take(ID_CHARS).collect()
    };
    let size = size(image.size_bytes);
    let row =
        |name: &str, tag: &str| vec![name.to_owned(), tag.to_owned(), id.clone(), size.clone()];
    if image.tags.is_empty() {
        let name = image.digests.first().map_or("<none>", |digest| {
            digest.split_once('@').map_or(digest, |(name, _)| name)
        });
        return vec![row(name, "<none>")];
    }
    image
        .tags
        .iter()
        .map(|full| match full.rsplit_once(':') {
            // A colon before a slash separates the registry's port.
            Some((name, tag)) if !tag.contains('/') => row(name, tag),
            _ => row(full, "<none>"),
        })
        .collect()
}

/// Formats a size in decimal units, like docker and crictl.
fn size(bytes: u64) -> String {
    let mut amount = bytes as f64;
    for unit in ["B", "kB", "MB", "GB"] {
        if amount < 1000.0 {
            return if unit == "B" {
                format!("{bytes}B")
            } else {
                format!("{amount:.1}{unit}")
            };
        }
        amount /= 1000.0;
    }
    format!("{amount:.1}TB")
}

async fn remove(session: &Session, images: &str, references: Vec<String>) -> Outcome {
    for reference in references {
        remove_one(session, images, &reference).await?;
        println!("Deleted: {reference}");
    }
    Ok(ExitCode::SUCCESS)
}

pub(super) async fn remove_one(
    session: &Session,
    images: &str,
    reference: &str,
) -> Result<(), ClientError> {
    let query = [("reference", reference.to_owned())];
    let request = request(Method::DELETE, images, &query, &[], Body::empty())?;
    session.client.request(request).await.map(drop)
}

pub(super) async fn pull_one(
    session: &Session,
    images: &str,
    reference: &str,
    purpose: Purpose,
    credentials: Option<&Value>,
) -> Result<(), anyhow::Error> {
    let lines =
        node_images::start_pull(&session.client, images, reference, purpose, credentials).await?;
    progress::follow(lines)
        .await
        .map(drop)
        .with_context(|| reference.to_owned())
}

pub(super) async fn pull_quietly(
    session: &Session,
    images: &str,
    reference: &str,
    purpose: Purpose,
) -> Result<(), anyhow::Error> {
    let lines = node_images::start_pull(&session.client, images, reference, purpose, None).await?;
    node_images::read_progress(lines, drop)
        .await
        .with_context(|| reference.to_owned())
}

async fn export(session: &Session, images: &str, reference: String) -> Outcome {
    anyhow::ensure!(
        !std::io::stdout().is_terminal(),
        "redirect the archive into a file: `coracle image export {reference} > image.tar`"
    );
    let path = format!("{images}/export");
    let query = [("reference", reference.clone())];
    let request = request(Method::POST, &path, &query, &[], Body::empty())?;
    let mut chunks = session
        .client
        .request(request)
        .await?
        .into_body()
        .into_data_stream();

    let mut out = tokio::io::stdout();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.with_context(|| {
            format!("the archive of {reference} is incomplete; see the node's log")
        })?;
        out.write_all(&chunk).await.context("standard output")?;
    }
    out.flush().await.context("standard output")?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_tags_are_split() {
        let image = Image {
            id: "sha256:0123456789abcdef".to_owned(),
            tags: vec![
                "docker.io/library/busybox:1.36".to_owned(),
                "localhost:5000/a".to_owned(),
            ],
            digests: vec![],
            layers: vec![],
            size_bytes: 1_234_567,
            config: coracle_oci::ImageConfig::default(),
        };
        let rows = rows(&image, false);
        assert_eq!(
            rows[0],
            [
                "docker.io/library/busybox",
                "1.36",
                "0123456789abc",
                "1.2MB"
            ]
        );
        assert_eq!(rows[1][..2], ["localhost:5000/a", "<none>"]);
        assert_eq!(size(999), "999B");
        assert_eq!(size(2_500_000_000), "2.5GB");
    }
}
