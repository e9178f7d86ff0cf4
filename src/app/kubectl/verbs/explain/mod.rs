//! `coracle explain`: shows the fields of a resource, in kubectl's format, from the server's OpenAPI v3 schemas.
//!
//! Coracle's own servers have names, types and required fields, but no descriptions: upstream's texts would add
//! megabytes to the binary.

mod page;
mod schema;

use crate::Outcome;
use crate::connect::{ClientArgs, get};
use crate::discovery::{Discovery, Resource};
use anyhow::Context;
use coracle_client::read_value;
use page::Subject;
use schema::Document;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ExplainArgs {
    /// A resource or one of its fields: `pods`, `pods.spec.containers`, `deployments.apps`.
    #[arg(value_name = "RESOURCE.FIELD")]
    subject: String,
    /// Show nested fields too.
    #[arg(long)]
    recursive: bool,
    /// API version to explain, for example `autoscaling/v1`; default: the preferred one.
    #[arg(long, value_name = "GROUP/VERSION")]
    api_version: Option<String>,
}

pub async fn run(args: ExplainArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let (resource, path) = subject(&discovery, &args.subject, args.api_version.as_deref())?;
    let group_version = if resource.group.is_empty() {
        format!("api/{}", resource.version)
    } else {
        format!("apis/{}/{}", resource.group, resource.version)
    };
    let address = format!("/openapi/v3/{group_version}");
    let answer = get(&session.client, &address, &[], "application/json")
        .await
        .context("couldn't find the OpenAPI description of the resource")?;
    let document = Document(read_value(answer).await?);
    let subject = Subject {
        group: &resource.group,
        version: &resource.version,
        kind: &resource.kind,
        path: &path,
    };
    let text = page::render(&document, &subject, args.recursive).map_err(anyhow::Error::msg)?;
    print!("{text}");
    Ok(ExitCode::SUCCESS)
}

/// Splits `deployments.apps` or `pods.spec.containers` into the resource and field names. The longest prefix that names
/// a resource is the resource.
fn subject(
    discovery: &Discovery,
    typed: &str,
    api_version: Option<&str>,
) -> Result<(Resource, Vec<String>), anyhow::Error> {
    let parts: Vec<&str> = typed.split('.').filter(|part| !part.is_empty()).collect();
    let fields = |from: usize| {
        parts
            .iter()
            .skip(from)
            .map(|word| (*word).to_owned())
            .collect()
    };
    for length in (1..=parts.len()).rev() {
        let name: Vec<&str> = parts.iter().copied().take(length).collect();
        if let Some(found) = discovery.find(&name.join(".")) {
            let resource = match api_version {
                None => found.clone(),
                Some(requested) => discovery
                    .by_kind(requested, &found.kind)
                    .with_context(|| {
                        format!(
                            "the server has no kind {} in version {requested}",
                            found.kind
                        )
                    })?
                    .clone(),
            };
            return Ok((resource, fields(length)));
        }
    }
    anyhow::bail!(
        "the server doesn't have a resource type \"{}\"",
        parts.first().unwrap_or(&typed)
    )
}
