//! `coracle node ls`.

use super::members;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::Session;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_object::time::human_duration;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    table: TableArgs,
}

pub async fn run(args: ListArgs, session: &Session) -> Outcome {
    let members = members(session).await?;
    if args.table.is_json() {
        print!("{}", document::json(&members)?);
    } else {
        print!("{}", table(&members, args.table.has_headers()));
    }
    Ok(ExitCode::SUCCESS)
}

fn table(members: &Value, header: bool) -> String {
    let head = ["NAME", "ROLE", "CONNECTED", "PATH", "RTT", "HEARD", "LAG"];
    let head = head.map(str::to_owned).to_vec();
    let mut lines: Vec<Vec<String>> = header.then_some(head).into_iter().collect();
    lines.extend(members["items"].as_array().into_iter().flatten().map(row));
    render(&lines, &mut Vec::new())
}

fn row(member: &Value) -> Vec<String> {
    let or_none = |text: Option<String>| {
        text.filter(|text| !text.is_empty())
            .unwrap_or_else(|| "-".to_owned())
    };
    let text = |field: &str| member[field].as_str().map(str::to_owned);
    let role = or_none(text("role"));
    let here = member["path"] == "this server";
    vec![
        or_none(text("name")),
        if member["witness"] == true {
            format!("{role} (witness)")
        } else {
            role
        },
        if member["connected"] == true {
            "yes"
        } else {
            "no"
        }
        .to_owned(),
        or_none(text("path")),
        or_none(member["rttMs"].as_f64().map(|ms| format!("{ms} ms"))),
        match member["silentSeconds"].as_i64() {
            Some(_) if here => "-".to_owned(),
            seconds => or_none(seconds.map(|seconds| format!("{} ago", human_duration(seconds)))),
        },
        or_none(member["lag"].as_u64().map(|lag| lag.to_string())),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_line_for_each_member() {
        let members = json!({"items": [
            {"name": "a", "key": "1", "role": "leader", "witness": false, "connected": true, "path": "this server", "silentSeconds": 0, "lag": 0},
            {"name": "b", "key": "2", "role": "voter", "witness": true, "connected": false, "path": "", "rttMs": null, "silentSeconds": 61},
            {"name": "c", "key": "3", "role": "agent", "witness": false, "connected": true, "path": "10.0.0.3:7443", "rttMs": 1.5},
        ]});
        let text = table(&members, true);
        let lines: Vec<Vec<&str>> = text
            .lines()
            .map(|line| {
                line.split("  ")
                    .map(str::trim)
                    .filter(|cell| !cell.is_empty())
                    .collect()
            })
            .collect();
        assert_eq!(
            lines[0],
            ["NAME", "ROLE", "CONNECTED", "PATH", "RTT", "HEARD", "LAG"]
        );
        assert_eq!(
            lines[1],
            ["a", "leader", "yes", "this server", "-", "-", "0"]
        );
        assert_eq!(
            lines[2],
            ["b", "voter (witness)", "no", "-", "-", "61s ago", "-"]
        );
        assert_eq!(
            lines[3],
            ["c", "agent", "yes", "10.0.0.3:7443", "1.5 ms", "-", "-"]
        );
    }
}
