//! `coracle net state`: links, addresses, routes, sysctls and firewall rules that the node created on this host.

use crate::admin::host;
use anyhow::Context;
use coracle_kubectl::Outcome;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_network::host_state::{self, Condition, ResourceStatus};
use coracle_node::data_dir::host_record::HostRecord;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct StateArgs {
    #[command(flatten)]
    table: TableArgs,
}

/// Exits with 1 if anything is missing or wrong, for scripts.
pub async fn run(args: StateArgs, data_dir: PathBuf) -> Outcome {
    host::require_root("net state")?;
    let record = HostRecord::read(&data_dir)?.with_context(|| {
        format!(
            "no node has run with the data directory {}; set the node's directory with --data-dir",
            data_dir.display()
        )
    })?;
    let all = host_state::check_recorded(&record.network).await?;
    if args.table.is_json() {
        let items: Vec<_> = all.iter().map(item).collect();
        print!("{}", document::json(&json!({"items": items}))?);
    } else if all.is_empty() {
        eprintln!("Nothing found: no node has run since this host was booted");
    } else {
        print!("{}", table(&all, args.table.has_headers()));
    }
    let fine = all.iter().all(|part| part.condition == Condition::Ok);
    Ok(if fine {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn item(one: &ResourceStatus) -> serde_json::Value {
    json!({
        "part": one.part,
        "kind": one.trace.kind(),
        "name": one.trace.to_string(),
        "state": one.condition.to_string(),
    })
}

fn table(all: &[ResourceStatus], headers: bool) -> String {
    let heads = ["PART", "KIND", "NAME", "STATE"].map(str::to_owned);
    let rows = all.iter().map(|part| {
        [
            part.part.clone(),
            part.trace.kind().to_owned(),
            part.trace.to_string(),
            part.condition.to_string(),
        ]
    });
    let lines = headers.then_some(heads).into_iter().chain(rows);
    render(&lines.map(Vec::from).collect::<Vec<_>>(), &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_network::host_state::HostResource;

    #[test]
    fn table_shows_missing_resources() {
        let of = |name: &str, condition| ResourceStatus {
            part: "pods".to_owned(),
            trace: HostResource::Link {
                name: name.to_owned(),
            },
            condition,
        };
        let all = [of("cor0", Condition::Ok), of("veth1", Condition::Missing)];
        let text = table(&all, true);
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let lines: Vec<String> = text.lines().map(words).collect();
        assert_eq!(
            lines,
            [
                "PART KIND NAME STATE",
                "pods link cor0 ok",
                "pods link veth1 missing"
            ]
        );
    }
}
