//! `coracle site show`.

use super::list::{Listing, labels, last_contact, release};
use anyhow::Context;
use coracle_client::ListParams;
use coracle_hub_api::clock::describe_skew;
use coracle_hub_api::overview::summary::{SiteState, SiteSummary};
use coracle_hub_api::report::{Report, plain_text};
use coracle_hub_api::site::{ADDRESS_ANNOTATION, CLONED, TOKEN_ANNOTATION};
use coracle_hub_api::{Access, Site};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use std::fmt::Write;
use std::process::ExitCode;

const LINE_BYTES_MAX: usize = 400;

#[derive(Debug, clap::Args)]
pub struct ShowArgs {
    /// The site's name.
    name: String,
    /// Output format [default: text].
    #[arg(short, long, value_name = "FORMAT", value_parser = ["json"])]
    output: Option<String>,
}

pub async fn run(args: ShowArgs, client: ClientArgs) -> Outcome {
    let params = ListParams {
        field_selector: Some(format!("metadata.name={}", args.name)),
        ..ListParams::default()
    };
    let listing = Listing::fetch(&client.connect()?.client, &params).await?;
    let site = listing.sites.first().with_context(|| {
        format!(
            "there is no site {:?}: `coracle site ls` lists them",
            args.name
        )
    })?;
    let summary = SiteSummary::new(site, listing.live.as_ref());

    if args.output.is_some() {
        print!("{}", document::json(&serde_json::to_value(&summary)?)?);
        return Ok(ExitCode::SUCCESS);
    }

    print!("{}", facts(site, &summary, listing.now));
    if let Some(report) = summary.report.filter(|report| !report.problems.is_empty()) {
        print!("\n{}", quoted_problems(report));
    }
    if let Some(advice) = advice(&summary) {
        println!("\n{advice}");
    }
    Ok(ExitCode::SUCCESS)
}

fn facts(site: &Site, summary: &SiteSummary<'_>, now: i64) -> String {
    let report = summary.report;
    let annotation = |key| site.annotation(key).map(str::to_owned);
    let facts = [
        ("Name", Some(summary.name.to_owned())),
        ("State", Some(summary.state.as_str().to_owned())),
        (
            "Clones",
            site.condition(CLONED).map(|cloned| cloned.message.clone()),
        ),
        ("Silenced until", summary.silenced_until.map(str::to_owned)),
        ("Last contact", last_contact(summary, now)),
        ("Clock", summary.clock_skew_seconds.map(describe_skew)),
        ("Release", report.and_then(release)),
        ("Version", report.map(|report| report.versions.join(", "))),
        (
            "Nodes",
            report.map(|report| format!("{} of {} ready", report.ready_nodes, report.nodes)),
        ),
        ("Access", summary.access.map(|access| access.to_string())),
        ("Labels", labels(summary)),
        ("Fingerprint", Some(summary.key.to_owned())),
        (
            "Sealing key",
            report.map(|report| report.sealing_key.clone()),
        ),
        ("Enrolled from", annotation(ADDRESS_ANNOTATION)),
        ("Token", annotation(TOKEN_ANNOTATION)),
    ];

    let rows = facts.into_iter().filter_map(|(name, value)| {
        let value = value.filter(|value| !value.is_empty())?;
        Some(vec![format!("{name}:"), plain_text(&value, LINE_BYTES_MAX)])
    });
    render(&rows.collect::<Vec<_>>(), &mut Vec::new())
}

/// A sanitized text has no quotation mark and no line break, so it cannot pass for the hub's.
fn quoted_problems(report: &Report) -> String {
    let mut out = "The site's last report, in its own words:\n".to_owned();
    for problem in &report.problems {
        let severity = match (problem.urgent, problem.silenced) {
            (true, _) => "act",
            (false, true) => "silenced",
            (false, false) => "watch",
        };
        let object = match problem.object.as_str() {
            "" => String::new(),
            object => format!(" [{object}]"),
        };
        // Writing into a String cannot fail.
        let _ = writeln!(
            out,
            "> {} ({severity}): \"{}{object}\"",
            problem.code, problem.title
        );
    }

    let more =
        ((report.urgent_count + report.watch_count) as usize).saturating_sub(report.problems.len());
    if more > 0 {
        let _ = writeln!(out, "> and {more} more");
    }
    out
}

fn advice(site: &SiteSummary<'_>) -> Option<String> {
    let name = site.name;
    Some(match site.state {
        SiteState::Pending => format!(
            "Compare the fingerprint with that of `coracle site identity` at the site. Then:\n  \
             $ coracle site approve {name} --fingerprint {}",
            site.key
        ),
        SiteState::Cloned => {
            format!(
                "Switch the copy off. If each cluster is a site of its own, let them all enrol again:\n  \
             $ coracle site revoke {name} --reenrol"
            )
        }
        SiteState::Silent if site.silenced_until.is_none() => format!(
            "Check its power and its internet link. If it is closed for a time:\n  \
             $ coracle alerts silence site/{name} --for 30d"
        ),
        SiteState::Unwell | SiteState::Unknown if site.access > Some(Access::None) => format!(
            "For causes and fixes:\n  $ (umask 077; coracle site kubeconfig {name} > {name}.yaml)\n  \
             $ coracle --kubeconfig {name}.yaml status"
        ),
        SiteState::Unwell | SiteState::Unknown => {
            "For causes and fixes, run `coracle status` at the site.".to_owned()
        }
        SiteState::Silent | SiteState::Offline | SiteState::Well | SiteState::Revoked => {
            return None;
        }
    })
}
