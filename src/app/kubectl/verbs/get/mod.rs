//! `coracle get`: lists objects as a table or as documents, and watches them.

mod columns;
mod documents;
mod fetch;
mod format;
mod sort;
mod watch;

pub use fetch::{TABLE, append, to_table};
pub use watch::{WatchEvent, event_version};

use crate::Outcome;
use crate::connect::{ClientArgs, Session, get};
use crate::discovery::Discovery;
use crate::error;
use crate::manifest::FileArgs;
use crate::manifest_objects::{document_namespace, find_resource};
use crate::print::output;
use crate::print::table::{Printer, Style};
use crate::resource_args::{self, ResolvedResource};
use coracle_client::{encode_segment, read_body};
use format::Output;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct GetArgs {
    /// `pods`, `pods,svc`, `pod web`, `pod/web svc/web` or `all`.
    #[arg(required_unless_present_any = ["filename", "kustomize", "raw"], value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Output format, also jsonpath=TEMPLATE, jsonpath-as-json=TEMPLATE, jsonpath-file=FILE, custom-columns=HEADER:PATH,…
    /// or custom-columns-file=FILE; default: a table [possible values: wide, yaml, json, name]
    #[arg(short, long, value_name = "FORMAT", value_parser = Output::parse)]
    output: Option<Output>,
    /// Sort by a field, for example `.metadata.creationTimestamp`.
    #[arg(long, value_name = "PATH")]
    sort_by: Option<String>,
    /// Print the server's answer to a GET request for this path, for example `/readyz`.
    #[arg(long, value_name = "PATH", conflicts_with_all = ["resources", "filename", "output", "selector", "watch", "watch_only"])]
    raw: Option<String>,
    /// Watch for changes after the list.
    #[arg(short, long)]
    watch: bool,
    /// Watch for changes without printing the list first.
    #[arg(long)]
    watch_only: bool,
    /// Read from the node on this host only; works without a connection to other nodes and requires root. A server has
    /// all objects, an agent its own pods and the objects they refer to.
    #[arg(long, conflicts_with_all = ["watch", "watch_only"])]
    local: bool,
    /// List objects in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only objects with these labels, for example `app=web,tier!=db`.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Only objects with these field values, for example `spec.nodeName=boat`.
    #[arg(long, value_name = "SELECTOR")]
    field_selector: Option<String>,
    /// Do not print the header line.
    #[arg(long)]
    no_headers: bool,
    /// Add a column for each of these labels, for example `app,tier`.
    #[arg(short = 'L', long, value_name = "LABELS", value_delimiter = ',')]
    label_columns: Vec<String>,
    /// Add a column with the objects' labels.
    #[arg(long)]
    show_labels: bool,
    /// Print the type before each name.
    #[arg(long)]
    show_kind: bool,
    /// Print this subresource of the named objects, for example status or scale.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["watch", "watch_only"])]
    subresource: Option<String>,
    /// Succeed if an object does not exist.
    #[arg(long)]
    ignore_not_found: bool,
    /// Include metadata.managedFields in yaml and json.
    #[arg(long)]
    show_managed_fields: bool,
}

impl GetArgs {
    fn table(&self) -> bool {
        self.output.as_ref().is_none_or(Output::is_wide)
    }

    /// Whether the objects come from arguments or from a single path, not from standard input.
    fn is_single_source(&self) -> bool {
        match self.files.filename.as_slice() {
            [] => self.files.kustomize.is_none(),
            [path] => path.as_os_str() != "-",
            _ => false,
        }
    }

    /// Query parameters that select objects of a resource.
    fn query(&self, name: Option<&str>) -> Vec<(&'static str, String)> {
        let mut fields = self.field_selector.clone();
        if let Some(name) = name {
            fields = Some(format!("metadata.name={name}"));
        }
        let mut query = Vec::new();
        query.extend(self.selector.clone().map(|text| ("labelSelector", text)));
        query.extend(fields.map(|text| ("fieldSelector", text)));
        query
    }

    /// Path of an object, of its subresource, or of the collection.
    fn path(&self, session: &Session, target: &ResolvedResource) -> String {
        let namespace = self.namespace(session, target);
        let path = target.resource.path(namespace, target.name.as_deref());
        match &self.subresource {
            Some(subresource) => format!("{path}/{}", encode_segment(subresource)),
            None => path,
        }
    }

    fn namespace<'a>(&self, session: &'a Session, target: &'a ResolvedResource) -> Option<&'a str> {
        let own = target.namespace.as_deref();
        own.or((!self.all_namespaces).then_some(session.namespace.as_str()))
    }
}

/// `connect_local` opens the session for `--local`.
pub async fn run(
    args: GetArgs,
    client: ClientArgs,
    connect_local: fn(&ClientArgs) -> Result<Session, anyhow::Error>,
) -> Outcome {
    if args.show_labels
        && let Some(output) = args.output.as_ref().filter(|output| !output.is_wide())
    {
        anyhow::bail!(
            "--show-labels option cannot be used with {} printer",
            output.typed
        );
    }
    let session = if args.local {
        connect_local(&client)?
    } else {
        client.connect()?
    };
    if let Some(path) = &args.raw {
        let answer = get(&session.client, path, &[], fetch::PLAIN).await?;
        output::write_bytes(&read_body(answer).await?);
        return Ok(ExitCode::SUCCESS);
    }
    let discovery = Discovery::load(&session.client).await?;
    let resolved = resolve(&args, &session, &discovery)?;
    if args.watch || args.watch_only {
        if args.sort_by.is_some() {
            eprintln!("warning: --watch or --watch-only requested, --sort-by will be ignored");
        }
        let [only] = resolved.as_slice() else {
            anyhow::bail!("you may only specify a single resource type with --watch");
        };
        return watch::run(&args, &session, only).await;
    }
    if args.table() {
        tables(&args, &session, resolved).await
    } else {
        documents::run(&args, &session, resolved).await
    }
}

/// The resources and objects that the arguments or the files name.
fn resolve(
    args: &GetArgs,
    session: &Session,
    discovery: &Discovery,
) -> Result<Vec<ResolvedResource>, anyhow::Error> {
    if !args.files.is_empty() {
        anyhow::ensure!(
            args.resources.is_empty(),
            "when paths, URLs, or stdin is provided as input, you may not specify resource arguments as well"
        );
        let documents = args.files.read()?;
        let found = documents.iter().map(|document| {
            Ok(ResolvedResource {
                resource: find_resource(discovery, document)?.clone(),
                name: Some(document.name().to_owned()),
                namespace: Some(document_namespace(session, document)?),
            })
        });
        return found.collect();
    }
    let targets = resource_args::parse(&args.resources)?;
    anyhow::ensure!(
        args.subresource.is_none() || targets.iter().all(|target| target.name.is_some()),
        "--subresource needs the names of the objects"
    );
    let named = targets.iter().any(|target| target.name.is_some());
    if named && (args.selector.is_some() || args.field_selector.is_some()) {
        anyhow::bail!("name cannot be provided when a selector is specified");
    }
    if named && args.all_namespaces {
        anyhow::bail!("a resource cannot be retrieved by name across all namespaces");
    }
    resource_args::resolve(discovery, &targets)
}

/// Groups adjacent targets of the same resource into one table.
fn group_by_resource(resolved: Vec<ResolvedResource>) -> Vec<Vec<ResolvedResource>> {
    let mut groups: Vec<Vec<ResolvedResource>> = Vec::new();
    for target in resolved {
        match groups.last_mut() {
            Some(group)
                if group
                    .first()
                    .is_some_and(|first| first.resource == target.resource) =>
            {
                group.push(target);
            }
            _ => groups.push(vec![target]),
        }
    }
    groups
}

async fn tables(args: &GetArgs, session: &Session, resolved: Vec<ResolvedResource>) -> Outcome {
    let namespaced = resolved.iter().any(|target| target.resource.namespaced);
    let groups = group_by_resource(resolved);
    let several = groups.len() > 1;
    let mut failed = false;
    let mut printed = false;
    for group in groups {
        let mut merged = None;
        for target in &group {
            match fetch::table(args, session, target).await {
                Ok(mut table) => {
                    if let Some(path) = &args.sort_by {
                        table.rows = sort::sort_by(path, table.rows, |row| &row.object)?;
                    }
                    fetch::append(&mut merged, table);
                }
                Err(cause) if args.ignore_not_found && cause.is_not_found() => {}
                Err(cause) => {
                    error::print(&cause.into());
                    failed = true;
                }
            }
        }
        let table = merged.filter(|table| !table.rows.is_empty());
        let Some((table, first)) = table.zip(group.first()) else {
            continue;
        };
        if printed && !args.no_headers {
            println!();
        }
        let style = style(args, first, several);
        print!("{}", Printer::default().print(&table, &style));
        printed = true;
    }
    if !printed && !failed && !args.ignore_not_found {
        print_no_resources(args, session, namespaced);
    }
    Ok(error::exit_code(failed))
}

fn style(args: &GetArgs, target: &ResolvedResource, several: bool) -> Style {
    Style {
        wide: args.output.is_some(),
        headers: !args.no_headers,
        namespace: args.all_namespaces && target.resource.namespaced,
        prefix: (several || args.show_kind).then(|| target.resource.label()),
        label_columns: args.label_columns.clone(),
        labels: args.show_labels,
    }
}

fn print_no_resources(args: &GetArgs, session: &Session, namespaced: bool) {
    if args.all_namespaces || !namespaced {
        eprintln!("No resources found");
    } else {
        eprintln!("No resources found in {} namespace.", session.namespace);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::Resource;

    #[test]
    fn targets_of_one_resource_share_a_table() {
        let target = |plural: &str, name: &str| ResolvedResource {
            resource: Resource {
                plural: plural.to_owned(),
                ..Resource::default()
            },
            name: Some(name.to_owned()),
            namespace: None,
        };
        let sizes: Vec<usize> = group_by_resource(vec![
            target("pods", "a"),
            target("pods", "b"),
            target("services", "a"),
        ])
        .iter()
        .map(Vec::len)
        .collect();
        assert_eq!(sizes, [2, 1]);
    }
}
