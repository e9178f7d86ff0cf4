//! `coracle image import`: chooses a node whose processor runs the archive, and uploads it.

use super::{copies, path, progress};
use crate::local_node;
use anyhow::{Context, bail, ensure};
use axum::body::Body;
use coracle_client::{Client, Lines, ListParams};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::request;
use coracle_oci::archive_platforms::platforms;
use coracle_oci::manifest::DescriptorPlatform;
use coracle_oci::{Image, platform};
use coracle_records::node::is_ready;
use http::{Method, header};
use k8s_openapi::api::core::v1::Node;
use std::fs::File;
use std::io::{self, Seek};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use tokio_util::io::ReaderStream;

/// A node that may get the upload.
#[derive(Debug)]
struct Candidate {
    name: String,
    /// Empty if it is not known.
    architecture: String,
}

/// `named` is the node of `--node`, and `here` the one on this host.
pub async fn run(
    client: &Client,
    archives: &[PathBuf],
    named: Option<&str>,
    here: Option<&str>,
) -> Outcome {
    let candidates = candidates(client, named, here).await?;
    let mut imported = Vec::new();
    for archive in archives {
        let importing = import(client, archive, &candidates, here);
        imported.extend(importing.await.with_context(|| title(archive))?);
    }

    copies::await_second(client, &imported).await?;
    Ok(ExitCode::SUCCESS)
}

/// The named node, or else the one on this host, or else the ready ones, or else all.
async fn candidates(
    client: &Client,
    named: Option<&str>,
    here: Option<&str>,
) -> Result<Vec<Candidate>, anyhow::Error> {
    let nodes = match client.list::<Node>(None, &ListParams::default()).await {
        // The right to import does not include that to list nodes.
        Err(error) if named.is_some() && error.code() == Some(403) => Vec::new(),
        list => list?.0,
    };
    let is_any_ready = nodes.iter().any(is_ready);

    // The kubeconfig may be for a different cluster than that of this host's node.
    let wanted = named.or(here);
    let chosen = nodes
        .iter()
        .find(|node| node.metadata.name.as_deref() == wanted);
    Ok(match (chosen, named) {
        (Some(node), _) => vec![Candidate::of(node)],
        (None, Some(name)) => vec![Candidate {
            name: name.to_owned(),
            architecture: String::new(),
        }],
        (None, None) => {
            let usable = nodes.iter().filter(|node| is_ready(node) || !is_any_ready);
            usable.map(Candidate::of).collect()
        }
    })
}

impl Candidate {
    fn of(node: &Node) -> Candidate {
        let system = node
            .status
            .as_ref()
            .and_then(|status| status.node_info.as_ref());
        Candidate {
            name: node.metadata.name.clone().unwrap_or_default(),
            architecture: system.map_or_default(|system| system.architecture.clone()),
        }
    }
}

async fn import(
    client: &Client,
    archive: &Path,
    candidates: &[Candidate],
    here: Option<&str>,
) -> Result<Vec<Image>, anyhow::Error> {
    let mut file = open(archive).context("cannot read it")?;

    // A node refuses an archive too. For the one on this host, reading it twice would save nothing.
    let is_local = matches!(candidates, [only] if Some(only.name.as_str()) == here);
    let mut offered = Vec::new();
    if let Some(file) = &mut file
        && !is_local
        && file.metadata()?.is_file()
    {
        // The node knows all limits, and says what is wrong with an archive that cannot be read.
        offered = platforms(file).unwrap_or_default();
        file.rewind()?;
    }
    let node = choose(candidates, &offered)?;

    let body = match file {
        Some(file) => Body::from_stream(ReaderStream::new(tokio::fs::File::from_std(file))),
        None => Body::from_stream(ReaderStream::new(tokio::io::stdin())),
    };
    let headers = [(header::CONTENT_TYPE, "application/x-tar")];
    let request = request(
        Method::POST,
        &format!("{}/import", path(node)),
        &[],
        &headers,
        body,
    )?;
    let response = client.request(request).await?;
    let imported = progress::follow(Lines::new(response.into_body())).await;
    if candidates.len() > 1 {
        return imported.with_context(|| format!("on node {node} (--node chooses another)"));
    }
    imported
}

fn title(archive: &Path) -> String {
    if archive.as_os_str() == "-" {
        return "standard input".to_owned();
    }
    archive.display().to_string()
}

/// `None` is standard input. The client keeps a pipe's content in a file, to read it twice; a board has no room for that.
fn open(archive: &Path) -> Result<Option<File>, anyhow::Error> {
    let is_client = local_node::get().is_none();
    if archive.as_os_str() == "-" {
        return is_client.then(|| spool(io::stdin().lock())).transpose();
    }

    ensure!(!archive.is_dir(), "it is a directory, not an archive");
    let file = File::open(archive)?;
    if is_client && !file.metadata()?.is_file() {
        return spool(file).map(Some);
    }
    Ok(Some(file))
}

/// The file has no name, so it goes with the process. The temporary directory may be in RAM.
fn spool(mut pipe: impl io::Read) -> Result<File, anyhow::Error> {
    let directory = coracle_host::cache_directory().unwrap_or_else(std::env::temp_dir);
    let mut copy = || {
        std::fs::create_dir_all(&directory)?;
        let mut file = tempfile::tempfile_in(&directory)?;
        io::copy(&mut pipe, &mut file)?;
        file.rewind().map(|()| file)
    };
    copy().with_context(|| format!("cannot keep a copy in {}", directory.display()))
}

/// The first node that has an offered architecture, or else one that may run its 32-bit code.
fn choose<'a>(
    candidates: &'a [Candidate],
    offered: &[DescriptorPlatform],
) -> Result<&'a str, anyhow::Error> {
    let Some(first) = candidates.first() else {
        bail!("the cluster has no nodes: start one with `coracle up`");
    };
    let is_unknown =
        offered.is_empty() || offered.iter().any(|offer| offer.architecture.is_empty());
    if is_unknown || first.architecture.is_empty() {
        return Ok(&first.name);
    }

    let native = |node: &Candidate| platform::newest(&node.architecture);
    let runs = |host: &DescriptorPlatform| {
        offered
            .iter()
            .any(|offer| platform::match_score(host, offer).is_some())
    };
    let found = candidates
        .iter()
        .find(|node| runs(&native(node)))
        .or_else(|| {
            let runs_32_bit = |node: &&Candidate| {
                platform::compatible_32_bit(&native(node))
                    .as_ref()
                    .is_some_and(runs)
            };
            candidates.iter().find(runs_32_bit)
        });

    let offered: Vec<String> = offered.iter().map(platform::name).collect();
    let needed = format!("linux/{}", first.architecture);
    found.map(|node| node.name.as_str()).with_context(|| {
        format!(
            "its images are built for {}, but node {} needs {needed}, so nothing was uploaded; pull or build the image with \
             `--platform {needed}`, and save it again",
            offered.join(" and "),
            first.name
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(nodes: &[&str], offered: &[&str]) -> Result<String, String> {
        let node = |architecture: &&str| Candidate {
            name: format!("board-{architecture}"),
            architecture: (*architecture).to_owned(),
        };
        let offer = |text: &&str| {
            let mut parts = text.split('/').map(str::to_owned);
            let mut next = || parts.next().unwrap_or_default();
            DescriptorPlatform {
                os: next(),
                architecture: next(),
                variant: next(),
            }
        };
        let nodes: Vec<_> = nodes.iter().map(node).collect();
        let offered: Vec<_> = offered.iter().map(offer).collect();
        choose(&nodes, &offered)
            .map(str::to_owned)
            .map_err(|error| error.to_string())
    }

    #[test]
    fn the_upload_goes_to_a_node_that_runs_the_image() {
        for (nodes, offered, expected) in [
            (
                &["amd64", "arm64"][..],
                &["linux/arm64/v8"][..],
                "board-arm64",
            ),
            (&["arm64", "arm"], &["linux/arm/v7"], "board-arm"),
            (&["amd64", "arm64"], &["linux/arm/v7"], "board-arm64"),
            (&["amd64"], &["linux/amd64/v3"], "board-amd64"),
            (&["arm64"], &["linux/amd64", "linux/aarch64"], "board-arm64"),
            (&["arm64"], &["linux/amd64", "/"], "board-arm64"),
            (&["arm64"], &[], "board-arm64"),
            (&[""], &["linux/amd64"], "board-"),
        ] {
            assert_eq!(
                chosen(nodes, offered).as_deref(),
                Ok(expected),
                "{offered:?}"
            );
        }
    }

    #[test]
    fn an_image_for_another_processor_is_named() {
        for offered in ["linux/amd64", "windows/arm64"] {
            let message = chosen(&["arm64"], &[offered]).unwrap_err();
            assert!(
                message.contains(offered) && message.contains("--platform linux/arm64"),
                "{message}"
            );
        }
        assert!(chosen(&["arm"], &["linux/arm64"]).is_err());
    }
}
