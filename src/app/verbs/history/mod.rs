//! `coracle history`: what happened while nobody looked, as charts and one timeline.

mod chart;
mod page;
mod since;

use anyhow::Context;
use coracle_client::object_path;
use coracle_diagnosis::gather::fetch;
use coracle_diagnosis::history::{ask, recorded_workload};
use coracle_history::query::{PERIOD_MAX, Query, SINGLE_POINTS_MAX, Selection};
use coracle_history::report::Report;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_kubectl::discovery::Discovery;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_kubectl::{Outcome, resource_args};
use coracle_object::clock;
use coracle_object::cron::local_time_zone::host_time_zone;
use since::Since;

#[derive(Debug, clap::Args)]
#[command(after_help = "Exit code: 0 if all nodes have answered, and 1 otherwise.")]
pub struct HistoryArgs {
    /// An application, which is its namespace; `node/NAME`; or a workload as `KIND/NAME`. Default: the cluster.
    #[arg(value_name = "SUBJECT")]
    subject: Option<String>,
    /// One workload of that application, as NAME or KIND/NAME.
    #[arg(value_name = "WORKLOAD")]
    workload: Option<String>,
    /// A weekday, `yesterday`, a date or time such as 2027-01-08T18:00, or a duration such as 90m or 7d. Nodes keep 30 days.
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = Since::parse)]
    since: Since,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: HistoryArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    // The answer also sets this process's clock to the cluster's.
    let discovery = Discovery::load(&session.client).await?;
    let selection = select(&session, &discovery, args.subject, args.workload).await?;

    let (now, zone) = (clock::now(), host_time_zone());
    let period = now.as_second() - args.since.resolve(&now.to_zoned(zone.clone()))?.as_second();
    anyhow::ensure!(
        period > 0,
        "--since is not before the cluster's time, {now:.0}"
    );
    let points = if args.output.is_json() {
        SINGLE_POINTS_MAX
    } else {
        page::columns(&selection)
    };
    let mut query = Query {
        points,
        selection,
        period: period.min(PERIOD_MAX),
    };

    let mut answer = ask(&session.client, &query).await;
    if query.selection == Selection::default()
        && answer.as_ref().is_err_and(|it| it.code() == Some(403))
    {
        // A user of one namespace gets that.
        query.selection.namespace = Some(session.namespace.clone());
        answer = ask(&session.client, &query).await;
    }
    let report = coracle_client::optional(answer)?
        .context("this server's version keeps no history; upgrade it")?;
    refuse_unknown(&session, &query.selection, &report).await?;

    if period > PERIOD_MAX {
        eprintln!(
            "Warning: nodes keep only 30 days, so this begins on {}, later than --since.",
            report.since.to_zoned(zone.clone()).strftime("%-d %B %Y")
        );
    }
    if args.output.is_json() {
        print_json(&serde_json::to_value(&report)?);
    } else {
        print!("{}", page::render(&report, &query.selection, &zone));
    }
    Ok(u8::from(!report.missing.is_empty()).into())
}

async fn select(
    session: &Session,
    discovery: &Discovery,
    subject: Option<String>,
    workload: Option<String>,
) -> Result<Selection, anyhow::Error> {
    let is_application = |word: &str| !word.contains('/') && !session.namespace_explicit;
    let (namespace, target) = match (subject, workload) {
        (None, _) => (
            session
                .namespace_explicit
                .then(|| session.namespace.clone()),
            None,
        ),
        (Some(kind), Some(name)) if ["node", "nodes"].contains(&kind.as_str()) => {
            (None, Some(format!("node/{name}")))
        }
        (Some(application), workload) if is_application(&application) => {
            (Some(application), workload)
        }
        (Some(target), None) => (None, Some(target)),
        (Some(_), Some(_)) => anyhow::bail!(
            "name one subject: `history APPLICATION [WORKLOAD]`, `history KIND/NAME` or `history node/NAME`"
        ),
    };
    let Some(target) = target else {
        return Ok(Selection {
            namespace,
            ..Selection::default()
        });
    };

    let namespace = namespace.unwrap_or_else(|| session.namespace.clone());
    let mut selection = Selection {
        node: None,
        namespace: Some(namespace.clone()),
        workload: Some(target.clone()),
    };
    let Some((_, name)) = target.split_once('/') else {
        return Ok(selection);
    };

    let targets = resource_args::parse(std::slice::from_ref(&target))?;
    let resolved = resource_args::resolve(discovery, &targets)?;
    let resource = &resolved
        .first()
        .context("name the workload as KIND/NAME")?
        .resource;
    let kind = resource.kind.as_str();
    selection.workload = Some(format!("{kind}/{name}"));
    Ok(match kind {
        "Node" => Selection {
            node: Some(name.to_owned()),
            ..Selection::default()
        },
        "Namespace" => Selection {
            namespace: Some(name.to_owned()),
            ..Selection::default()
        },
        // These may be recorded under their owner. One that is gone may have been its own.
        "Pod" | "Job" | "ReplicaSet" => {
            let path = resource.path(Some(&namespace), Some(name));
            let object = coracle_client::optional(fetch(&session.client, &path, &[]).await)?;
            object.map_or(selection, |object| {
                Selection::of(&recorded_workload(kind, &object))
            })
        }
        _ => selection,
    })
}

/// A misspelt name must not look like a quiet night. A deleted application still has its history.
async fn refuse_unknown(
    session: &Session,
    selection: &Selection,
    report: &Report,
) -> Result<(), anyhow::Error> {
    let is_empty =
        report.workloads.is_empty() && report.events.is_empty() && report.missing.is_empty();
    let Some(namespace) = selection.namespace.as_ref().filter(|_| is_empty) else {
        return Ok(());
    };
    if let Some(workload) = &selection.workload {
        anyhow::bail!(
            "no pod of {workload} in namespace {namespace} was recorded in that time; `coracle history {namespace}` lists those that were"
        );
    }

    let path = object_path("", "v1", "namespaces", None, Some(namespace), None);
    let found = fetch(&session.client, &path, &[]).await;
    anyhow::ensure!(
        !found.is_err_and(|error| error.is_not_found()),
        "there is no application {namespace}; name a node as node/{namespace}, and a workload as KIND/{namespace}"
    );
    Ok(())
}
