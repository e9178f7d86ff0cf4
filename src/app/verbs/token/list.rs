//! `coracle token list`.

use super::tokens;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{TableArgs, print_json};
use coracle_object::time::human_duration;
use coracle_records::join_token::JoinToken;
use jiff::Timestamp;
use serde_json::json;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    table: TableArgs,
}

pub async fn run(args: ListArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let tokens = tokens(&session.client).await?;
    if args.table.is_json() {
        let items = tokens.iter().map(|token| {
            json!({
                "id": token.id,
                "role": token.role,
                "expires": token.expires.map(|time| format!("{time:.0}")),
                "uses": token.admitted.len(),
                "usesMax": token.uses_max,
                "description": token.description,
            })
        });
        print_json(&json!({"items": items.collect::<Vec<_>>()}));
        return Ok(ExitCode::SUCCESS);
    }
    if tokens.is_empty() {
        eprintln!("No tokens found; create one with `coracle token create`");
        return Ok(ExitCode::SUCCESS);
    }
    print!(
        "{}",
        table(
            &tokens,
            coracle_object::clock::now(),
            args.table.has_headers()
        )
    );
    Ok(ExitCode::SUCCESS)
}

fn table(tokens: &[JoinToken], now: Timestamp, header: bool) -> String {
    let head = ["ID", "ROLE", "EXPIRES", "USED", "DESCRIPTION"]
        .map(str::to_owned)
        .to_vec();
    let mut lines: Vec<Vec<String>> = header.then_some(head).into_iter().collect();
    lines.extend(tokens.iter().map(|token| row(token, now)));
    render(&lines, &mut Vec::new())
}

pub fn expiry(expires: Option<Timestamp>, now: Timestamp) -> String {
    match expires {
        None => "never".to_owned(),
        Some(at) if at <= now => "expired".to_owned(),
        Some(at) => format!("in {}", human_duration(at.as_second() - now.as_second())),
    }
}

fn row(token: &JoinToken, now: Timestamp) -> Vec<String> {
    let used = match token.uses_max {
        None => token.admitted.len().to_string(),
        Some(uses) => format!("{} of {uses}", token.admitted.len()),
    };
    vec![
        token.id.clone(),
        token.role.clone(),
        expiry(token.expires, now),
        used,
        token.description.clone(),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_for_each_token() {
        let token = JoinToken {
            id: "abc123".to_owned(),
            verifier: [0; 32],
            role: "server".to_owned(),
            expires: None,
            uses_max: None,
            admitted: vec![1],
            description: "barn".to_owned(),
        };
        let now: Timestamp = "2026-01-01T00:00:00Z".parse().unwrap();
        let other = JoinToken {
            expires: Some("2026-01-01T05:00:00Z".parse().unwrap()),
            uses_max: Some(3),
            ..token.clone()
        };
        let past = JoinToken {
            expires: Some(now),
            ..token.clone()
        };
        let text = table(&[token, other, past], now, true);
        let lines: Vec<Vec<&str>> = text
            .lines()
            .map(|line| {
                line.split("  ")
                    .map(str::trim)
                    .filter(|c| !c.is_empty())
                    .collect()
            })
            .collect();
        assert_eq!(lines[0], ["ID", "ROLE", "EXPIRES", "USED", "DESCRIPTION"]);
        assert_eq!(lines[1], ["abc123", "server", "never", "1", "barn"]);
        assert_eq!(lines[2], ["abc123", "server", "in 5h", "1 of 3", "barn"]);
        assert_eq!(lines[3], ["abc123", "server", "expired", "1", "barn"]);
    }
}
