//! `coracle status`: whether the cluster is well, and what needs somebody, on one screen and in plain words.

use coracle_diagnosis::cluster::{ClusterStatus, NoBackup, NodeState, Progress, ask};
use coracle_diagnosis::history::last_lines;
use coracle_diagnosis::problem::Code;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_kubectl::print::{document, output};
use coracle_object::time;
use indicatif::HumanBytes;
use std::fmt::Write;
use std::io::IsTerminal;
use std::process::ExitCode;
use std::time::Duration;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit code: 0 if nobody has to act, 1 if somebody has to or the cluster cannot be reached."
)]
pub struct StatusArgs {
    /// Show it again every five seconds, until the command is interrupted.
    #[arg(short, long)]
    watch: bool,
    #[command(flatten)]
    table: TableArgs,
}

const WRITING_NODES_MAX: usize = 3;
const PROGRESS_LINES_MAX: usize = 5;
const NOT_JUDGED_MAX: usize = 3;
const LINES_MAX: usize = 3;
const INTERVAL: Duration = Duration::from_secs(5);
/// Moves the cursor to the top and clears the screen.
const CLEAR: &[u8] = b"\x1b[H\x1b[2J";

pub async fn run(args: StatusArgs, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    // Only once, because each write wears the cards.
    let mut write = true;
    loop {
        let status = ask(&client, std::mem::take(&mut write)).await;
        if args.watch && std::io::stdout().is_terminal() {
            output::write_bytes(CLEAR);
        }
        match &status {
            Ok(status) if args.table.is_json() => {
                print!("{}", document::json(&serde_json::to_value(status)?)?);
            }
            Ok(status) => {
                let lines = last_lines(&client, &status.problems, LINES_MAX).await;
                print!("{}", report(status, &lines, args.table.has_headers()));
            }
            // The server may be restarting.
            Err(error) if args.watch => eprintln!("error: {error}"),
            Err(_) => {}
        }
        if !args.watch {
            return Ok(if status?.well {
                ExitCode::SUCCESS
            } else {
                ExitCode::FAILURE
            });
        }
        output::finish()?;
        tokio::time::sleep(INTERVAL).await;
    }
}

pub fn headline(status: &ClusterStatus) -> String {
    let problems = &status.problems;
    let line = match status.urgent().count() {
        0 if problems.is_empty() && status.in_progress.is_empty() => "Everything is well.",
        0 if problems.is_empty() => "Nobody has to act.",
        0 if problems.iter().any(|problem| problem.code == Code::Unknown) => {
            "Not everything could be checked:"
        }
        0 if problems
            .iter()
            .any(|problem| problem.silenced_until.is_some()) =>
        {
            "Nobody has to act, but problems are silenced:"
        }
        0 => "Everything works. Worth watching:",
        1 => "Somebody must act:",
        count => return format!("Somebody must act on {count} problems:"),
    };
    line.to_owned()
}

fn in_progress(all: &[Progress]) -> String {
    if all.is_empty() {
        return String::new();
    }

    let mut out = "In progress:\n".to_owned();
    for progress in all.iter().take(PROGRESS_LINES_MAX) {
        let _ = writeln!(
            out,
            "   {} [{}]",
            progress.object.before(&progress.title),
            progress.object
        );
    }
    if all.len() > PROGRESS_LINES_MAX {
        let _ = writeln!(out, "   and {} more", all.len() - PROGRESS_LINES_MAX);
    }
    out + "\n"
}

/// `last_lines` has an entry for each problem.
fn report(status: &ClusterStatus, last_lines: &[String], headers: bool) -> String {
    let act = status.urgent().count();
    let mut out = headline(status) + "\n\n";
    for (at, problem) in status.problems.iter().enumerate() {
        if at == act && act > 0 {
            out.push_str("\nWorth watching:\n\n");
        }
        // Writing into a String cannot fail.
        let _ = writeln!(
            out,
            "{}. {}\n   {}",
            at + 1,
            problem.status_line(),
            problem.next_step()
        );
        out.extend(last_lines.get(at).map(String::as_str));
    }
    if !status.problems.is_empty() {
        out.push('\n');
    }
    out.push_str(&in_progress(&status.in_progress));

    out.push_str(&render(&rows(&status.nodes, headers), &mut Vec::new()));
    out.push('\n');

    if let Some(release) = &status.release {
        let _ = writeln!(out, "Running: {release}");
    }
    if let Some(hub) = &status.hub {
        let _ = writeln!(out, "Hub: {} ({})", hub.addresses.join(", "), hub.state);
        let _ = writeln!(out, "Hub access: {}", hub.access);
    }
    let pods = status.pods;
    let _ = write!(out, "Pods: {} running", pods.running);
    for (count, state) in [(pods.pending, "pending"), (pods.failed, "failed")] {
        if count > 0 {
            let _ = write!(out, ", {count} {state}");
        }
    }
    out.push('\n');
    match &status.last_snapshot {
        Some(taken) => {
            let now = time::unix_seconds(&status.time).unwrap_or_default();
            let _ = writeln!(out, "Last snapshot: {} ago", time::age(taken, now));
        }
        None => {
            out.push_str(
                "Last snapshot: none on this server; `coracle snapshot save` takes one
",
            );
        }
    }
    out + &last_backups(status) + &daily_writes(&status.nodes) + &not_judged(&status.not_judged)
}

fn not_judged(kinds: &[String]) -> String {
    let (named, others) = kinds.split_at(kinds.len().min(NOT_JUDGED_MAX));
    match others.len() {
        _ if kinds.is_empty() => String::new(),
        0 => format!("Not judged: {}\n", named.join(", ")),
        more => format!(
            "Not judged: {} and {more} more, which `-o json` lists\n",
            named.join(", ")
        ),
    }
}

/// The claim whose last backup is the oldest, and how many claims with data have none.
fn last_backups(status: &ClusterStatus) -> String {
    let claims = status.volumes.iter();
    let claims = claims.filter(|volume| !volume.claim.is_empty() && !volume.is_missing);
    let saved = claims.clone().filter(|volume| volume.last_backup.is_some());

    let mut out = String::new();
    if let Some(oldest) = saved.clone().min_by_key(|volume| &volume.last_backup) {
        let age = oldest.backup_age(time::unix_seconds(&status.time).unwrap_or_default());
        let claim = format!("claim {}/{}", oldest.namespace, oldest.claim);
        out = match saved.count() {
            1 => format!("Last backup: {age} ({claim})\n"),
            count => format!("Last backup: {age} ({claim}, the oldest of {count})\n"),
        };
    }

    let reasons: Vec<Option<NoBackup>> = claims
        .filter(|volume| volume.last_backup.is_none())
        .map(|volume| volume.no_backup)
        .filter(|reason| !matches!(reason, Some(NoBackup::NoVolume | NoBackup::Temporary)))
        .collect();
    let count = |wanted| {
        reasons
            .iter()
            .filter(|reason| **reason == Some(wanted))
            .count()
    };
    let subject = match (reasons.len(), count(NoBackup::Unknown)) {
        (0, _) => return out,
        (1, 0) => "1 claim has".to_owned(),
        (1, _) => "1 claim may have".to_owned(),
        (all, 0) => format!("{all} claims have"),
        (all, _) => format!("{all} claims may have"),
    };
    let opted_out = match count(NoBackup::OptedOut) {
        0 => String::new(),
        count => format!(" ({count} opted out)"),
    };
    format!("{out}{subject} no backup{opted_out}; see `coracle volume ls`\n")
}

/// One line for each of the nodes that write most.
fn daily_writes(nodes: &[NodeState]) -> String {
    let mut nodes: Vec<_> = nodes
        .iter()
        .filter_map(|node| Some((&node.name, node.load.daily_writes.as_ref()?)))
        .collect();
    nodes.sort_by_key(|(_, writes)| std::cmp::Reverse(writes.bytes));
    let lines = nodes.iter().take(WRITING_NODES_MAX).map(|(node, writes)| {
        let pods: String = writes
            .pods
            .iter()
            .map(|pod| format!("{} {}, ", pod.name, HumanBytes(pod.bytes)))
            .collect();
        let writers = if pods.is_empty() {
            pods
        } else {
            format!(
                " ({pods}Coracle and the host {})",
                HumanBytes(writes.other_bytes)
            )
        };
        format!(
            "Written a day on {node}: {}{writers}\n",
            HumanBytes(writes.bytes)
        )
    });
    lines.collect()
}

type Column = (&'static str, fn(&NodeState) -> Option<String>);

/// Columns that no node reports are left out.
const COLUMNS: [Column; 8] = [
    ("NODE", |node| Some(node.name.clone())),
    ("ROLE", |node| {
        Some(match (node.leader, node.voter, node.server) {
            _ if node.witness => "witness".to_owned(),
            (true, ..) => "leader".to_owned(),
            (_, true, _) => "voting server".to_owned(),
            (.., true) => "server".to_owned(),
            _ => "agent".to_owned(),
        })
    }),
    ("STATE", |node| {
        Some(if node.ready { "ready" } else { "not ready" }.to_owned())
    }),
    ("CPU", |node| {
        node.load.cpu_percent.map(|used| format!("{used}%"))
    }),
    ("MEMORY", |node| {
        percent(node.load.memory_used_bytes, node.load.memory_bytes)
    }),
    ("DISK", |node| {
        percent(node.load.disk_used_bytes, node.load.disk_bytes)
    }),
    ("HEAT", |node| {
        node.load
            .temperature_celsius
            .map(|degrees| format!("{degrees:.0} °C"))
    }),
    ("CARD WEAR", |node| {
        node.load.card_wear_percent.map(|used| format!("{used}%"))
    }),
];

fn percent(part: Option<u64>, all: Option<u64>) -> Option<String> {
    let (part, all) = part.zip(all)?;
    Some(format!("{}%", part.saturating_mul(100).checked_div(all)?))
}

pub fn rows(nodes: &[NodeState], headers: bool) -> Vec<Vec<String>> {
    let known = |(_, cell): &&Column| nodes.iter().any(|node| cell(node).is_some());
    let columns: Vec<&Column> = COLUMNS.iter().filter(known).collect();
    let head = headers.then(|| columns.iter().map(|(name, _)| (*name).to_owned()).collect());
    let row = |node: &NodeState| {
        let cells = columns
            .iter()
            .map(|(_, cell)| cell(node).unwrap_or_else(|| "-".to_owned()));
        cells.collect()
    };
    head.into_iter().chain(nodes.iter().map(row)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn one_backup_hides_no_other_claim() {
        let status: ClusterStatus = serde_json::from_value(json!({"time": "2026-01-02T00:00:00Z", "volumes": [
            {"namespace": "n", "claim": "new", "lastBackup": "2026-01-02T00:00:00Z"},
            {"namespace": "n", "claim": "old", "lastBackup": "2026-01-01T00:00:00Z"},
            {"namespace": "n", "claim": "gone", "lastBackup": "2025-01-01T00:00:00Z", "isMissing": true},
            {"claim": "forgotten", "noBackup": "notOrdered"},
            {"claim": "cache", "noBackup": "optedOut"},
            {"claim": "pending", "noBackup": "noVolume"},
        ]}))
        .unwrap();
        let expected = "Last backup: 24h ago (claim n/old, the oldest of 2)\n\
            2 claims have no backup (1 opted out); see `coracle volume ls`\n";
        assert_eq!(last_backups(&status), expected);
    }

    #[test]
    fn the_screen_says_first_what_needs_somebody() {
        let status: ClusterStatus = serde_json::from_value(json!({
            "time": "2026-01-02T00:00:00Z", "well": false, "lastSnapshot": "2026-01-01T00:00:00Z",
            "problems": [
                {"severity": "act", "object": {"kind": "Deployment", "namespace": "shop", "name": "web"},
                 "title": "The image cannot be pulled.", "reasons": ["No route."], "fix": [{"command": "coracle why web"}]},
                {"severity": "watch", "object": {"kind": "Node", "name": "pi"}, "title": "Node pi is hot: 81 °C."},
            ],
            "nodes": [
                {"name": "pi", "ready": true, "leader": true, "voter": true, "memoryUsedBytes": 1, "memoryBytes": 4},
                {"name": "drawer"},
            ],
            "pods": {"running": 3, "pending": 1}, "notJudged": ["a", "b", "c", "d"],
        }))
        .unwrap();
        let expected = "Somebody must act:\n\n\
            1. deployment/web in namespace shop: The image cannot be pulled. No route. [deployment/web in namespace shop]\n   $ coracle why web\n\n\
            Worth watching:\n\n2. Node pi is hot: 81 °C. [node/pi]\n   $ coracle why\n\n\
            NODE     ROLE     STATE       MEMORY\npi       leader   ready       25%\ndrawer   agent    not ready   -\n\n\
            Pods: 3 running, 1 pending\nLast snapshot: 24h ago\nNot judged: a, b, c and 1 more, which `-o json` lists\n";
        assert_eq!(report(&status, &[], true), expected);
    }
}
