//! `coracle site ls`.

use coracle_client::{Client, ListParams, server_time};
use coracle_hub_api::Site;
use coracle_hub_api::clock::describe_skew;
use coracle_hub_api::overview::summary::{SiteState, SiteSummary, worst_first};
use coracle_hub_api::overview::{LiveState, OverviewError};
use coracle_hub_api::report::{Report, plain_text};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_object::time::age;
use serde_json::json;
use std::process::ExitCode;

const COLUMNS: [&str; 10] = [
    "NAME",
    "STATE",
    "PROBLEMS",
    "RELEASE",
    "VERSION",
    "LAST CONTACT",
    "NODES",
    "ACCESS",
    "LABELS",
    "SITE SAYS",
];
const NARROW_COLUMNS: usize = 6;
const CELL_BYTES_MAX: usize = 80;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only the sites with these labels, such as region=north.
    #[arg(short = 'l', long)]
    selector: Option<String>,
    /// Output format [default: a table].
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<Format>,
    /// Omit the header line.
    #[arg(long)]
    no_headers: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    Json,
    Wide,
}

/// What the hub says about some of its sites.
pub(super) struct Listing {
    pub sites: Vec<Site>,
    pub live: Option<LiveState>,
    /// By the hub's clock.
    pub now: i64,
}

impl Listing {
    pub async fn fetch(client: &Client, params: &ListParams) -> Result<Listing, anyhow::Error> {
        let (mut sites, _) = match client.list::<Site>(None, params).await {
            Err(error) if error.is_not_found() => return Err(OverviewError::NoHub.into()),
            listed => listed?,
        };
        // Users may have written to the objects.
        for site in &mut sites {
            site.status.report = site.status.report.take().map(Report::sanitized);
        }

        Ok(Listing {
            sites,
            live: LiveState::fetch(client).await?,
            now: server_time::ask(client).await?.as_second(),
        })
    }
}

pub async fn run(args: ListArgs, client: ClientArgs) -> Outcome {
    let params = ListParams {
        label_selector: args.selector,
        ..ListParams::default()
    };
    let listing = Listing::fetch(&client.connect()?.client, &params).await?;
    let sites = worst_first(listing.sites.iter(), listing.live.as_ref());

    if args.output == Some(Format::Json) {
        print!("{}", document::json(&json!({"items": sites}))?);
    } else if !sites.is_empty() {
        let width = if args.output == Some(Format::Wide) {
            COLUMNS.len()
        } else {
            NARROW_COLUMNS
        };
        let header = (!args.no_headers).then(|| COLUMNS.map(str::to_owned));
        let rows = header
            .into_iter()
            .chain(sites.iter().map(|site| row(site, listing.now)));
        let rows: Vec<Vec<String>> = rows
            .map(|row| row.into_iter().take(width).collect())
            .collect();
        print!("{}", render(&rows, &mut Vec::new()));
    } else if params.label_selector.is_some() {
        eprintln!("No site has these labels.");
    } else {
        eprintln!("No sites found; `coracle site token create` shows how to add one.");
    }
    Ok(ExitCode::SUCCESS)
}

fn row(site: &SiteSummary<'_>, now: i64) -> [String; COLUMNS.len()] {
    let silenced = if site.silenced_until.is_some() {
        ",Silenced"
    } else {
        ""
    };
    let first_problem = site.report.and_then(|report| report.problems.first());
    let cells = [
        Some(site.name.to_owned()),
        Some(format!("{}{silenced}", site.state.as_str())),
        Some(problems(site)),
        site.report.and_then(release),
        site.report.map(|report| report.versions.join(",")),
        last_contact(site, now),
        site.report
            .map(|report| format!("{}/{}", report.ready_nodes, report.nodes)),
        site.access.map(|access| access.to_string()),
        labels(site),
        first_problem.map(|problem| format!("\"{}\"", plain_text(&problem.title, CELL_BYTES_MAX))),
    ];
    cells.map(|cell| {
        cell.filter(|text| !text.is_empty())
            .unwrap_or_else(|| "-".to_owned())
    })
}

fn problems(site: &SiteSummary<'_>) -> String {
    let parts = [
        site.report.and_then(reported_problems),
        site.clock_skew_seconds
            .map(|skew| format!("clock {}", describe_skew(skew))),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn reported_problems(report: &Report) -> Option<String> {
    let first = report.problems.iter().find(|problem| problem.urgent);
    match (report.urgent_count, first) {
        (0, _) => (report.watch_count > 0).then(|| format!("{} to watch", report.watch_count)),
        (1, Some(problem)) => Some(problem.code.clone()),
        (count, Some(problem)) => Some(format!("{} +{}", problem.code, count - 1)),
        (count, None) => Some(count.to_string()),
    }
}

pub fn release(report: &Report) -> Option<String> {
    let release = report.release.as_ref()?;
    let parts = [
        Some(
            release
                .running
                .map_or_else(|| "none".to_owned(), |id| id.number.to_string()),
        ),
        release.trying.map(|id| format!("({} on trial)", id.number)),
        release.undone.map(|id| format!("({} undone)", id.number)),
        release.pinned.map(|number| format!("(pinned to {number})")),
        release
            .refuses_channel
            .then(|| "(refuses the channel)".to_owned()),
    ];
    Some(parts.into_iter().flatten().collect::<Vec<_>>().join(" "))
}

pub(super) fn last_contact(site: &SiteSummary<'_>, now: i64) -> Option<String> {
    let text = match (site.connected, site.last_contact) {
        (Some(true), _) => "now".to_owned(),
        (_, Some(time)) => format!("{} ago", age(time, now)),
        (None, None) if site.state != SiteState::Silent => "recently".to_owned(),
        (_, None) => "unknown".to_owned(),
    };
    site.state.is_approved().then_some(text)
}

pub fn labels(site: &SiteSummary<'_>) -> Option<String> {
    let pairs: Vec<String> = site
        .labels?
        .iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect();
    Some(pairs.join(","))
}
