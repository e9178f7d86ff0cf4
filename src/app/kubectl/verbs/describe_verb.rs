//! `coracle describe`: selects the objects. `describe_related` fetches what they refer to, and `describe` formats them.

use super::describe;
use super::describe_related::Finder;
use crate::connect::{ClientArgs, Session};
use crate::discovery::Discovery;
use crate::manifest::FileArgs;
use crate::select::{SelectArgs, SelectedObject, Selection, list, references, select};
use crate::{Outcome, error};

#[derive(Debug, clap::Args)]
pub struct DescribeArgs {
    /// `pods`, `pod web` or `pod/web node/boat`. `pod web` also finds pods whose names begin with `web`.
    #[arg(required_unless_present_any = ["filename", "kustomize"], value_name = "RESOURCE")]
    resources: Vec<String>,
    #[command(flatten)]
    files: FileArgs,
    /// Describe objects in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Only objects with these labels.
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    selector: Option<String>,
    /// Show the events about each object.
    #[arg(long, default_value_t = true, num_args = 0..=1, require_equals = true, default_missing_value = "true", action = clap::ArgAction::Set)]
    show_events: bool,
}

pub async fn run(args: DescribeArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let discovery = Discovery::load(&session.client).await?;
    let selection = objects(&args, &session, &discovery).await?;
    if selection.is_empty() {
        if args.all_namespaces {
            eprintln!("No resources found");
        } else {
            eprintln!("No resources found in {} namespace.", session.namespace);
        }
    }

    let described = (selection.objects.iter())
        .map(|selected| (selected.reference.resource.kind.as_str(), &selected.object));
    let mut finder = Finder::new(&session, described.clone(), args.show_events);
    for (index, (kind, object)) in described.enumerate() {
        let related = finder.related(kind, object).await;
        if index > 0 {
            print!("\n\n");
        }
        let now = coracle_object::clock::now().as_second();
        print!("{}", describe::describe(kind, object, &related, now));
    }
    Ok(error::exit_code(selection.failed))
}

async fn objects(
    args: &DescribeArgs,
    session: &Session,
    discovery: &Discovery,
) -> Result<Selection<SelectedObject>, anyhow::Error> {
    let choose = SelectArgs {
        files: args.files.clone(),
        all: true,
        selector: args.selector.clone(),
        all_namespaces: args.all_namespaces,
        ..SelectArgs::default()
    };
    // Like kubectl, take `TYPE NAME` as a prefix if no object has the name.
    if let [_, prefix] = args.resources.as_slice() {
        let named = references(session, discovery, &args.resources, &choose).await?;
        if let [reference] = named.objects.as_slice()
            && let Err(error) = reference.fetch(session, None).await
            && error.is_not_found()
        {
            let mut found = list(session, &reference.resource, &choose).await?;
            found.retain(|object| object.reference.name.starts_with(prefix));
            if !found.is_empty() {
                return Ok(Selection {
                    objects: found,
                    failed: false,
                });
            }
        }
    }
    select(session, discovery, &args.resources, &choose).await
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake_server::FakeServer;
    use serde_json::json;

    #[tokio::test]
    async fn a_name_without_object_is_a_prefix() {
        let server = FakeServer::default();
        let session = server.session();
        for name in ["web", "web-1", "web-2", "db-1"] {
            let path = format!("/api/v1/namespaces/default/pods/{name}");
            let pod = json!({"metadata": {"name": name, "namespace": "default"}});
            server.objects.lock().insert(path, pod);
        }
        let discovery = Discovery::load(&session.client).await.unwrap();
        for (line, expected, failed) in [
            ("pod web", "web", false),
            ("pod web-", "web-1 web-2", false),
            ("pod/db", "", true),
            ("pod db", "db-1", false),
            ("pod cache", "", true),
            ("pod db web-", "", true),
        ] {
            let args = DescribeArgs {
                resources: line.split(' ').map(str::to_owned).collect(),
                files: FileArgs::default(),
                all_namespaces: false,
                selector: None,
                show_events: true,
            };
            let found = objects(&args, &session, &discovery).await.unwrap();
            let names = found
                .objects
                .iter()
                .map(|object| object.reference.name.as_str());
            let names = names.collect::<Vec<_>>().join(" ");
            assert_eq!((names.as_str(), found.failed), (expected, failed), "{line}");
        }
    }
}
