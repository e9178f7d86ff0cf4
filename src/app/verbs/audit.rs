//! `coracle audit`: lists requests that the server denied, and changes to access rights.

use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::document;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::TableArgs;
use coracle_object::json_fields::{integer, list, text};
use coracle_object::time;
use http::Method;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct AuditArgs {
    #[command(flatten)]
    table: TableArgs,
}

const PATH: &str = "/coracle/audit";

pub async fn run(args: AuditArgs, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let events = client.send_value(Method::GET, PATH, None).await?;
    if args.table.is_json() {
        print!("{}", document::json(&events)?);
    } else if list(&events, "/items").is_empty() {
        eprintln!("No denied requests and no changes to access rights since this server started.");
    } else {
        let now = coracle_object::clock::now().as_second();
        let lines = lines(&events, args.table.has_headers(), now);
        print!("{}", render(&lines, &mut Vec::new()));
    }
    Ok(ExitCode::SUCCESS)
}

fn lines(events: &Value, headers: bool, now: i64) -> Vec<Vec<String>> {
    let heads = ["AGE", "USER", "FROM", "VERB", "WHAT", "ANSWER"];
    let heads = heads.map(str::to_owned).to_vec();
    let events = list(events, "/items").iter().map(|event| {
        let user = match text(event, "/impersonatedUser/username") {
            "" => text(event, "/user/username").to_owned(),
            other => format!("{other} (by {})", text(event, "/user/username")),
        };
        let code = integer(event, "/responseStatus/code");
        // The other columns do not explain a failed authentication.
        let explanation = match text(event, "/responseStatus/message") {
            message if code == 401 && !message.is_empty() => message,
            _ => text(event, "/responseStatus/reason"),
        };
        let answer = format!("{code} {explanation}");
        vec![
            time::age(text(event, "/requestReceivedTimestamp"), now),
            user,
            text(event, "/sourceIPs/0").to_owned(),
            text(event, "/verb").to_owned(),
            resource_or_path(event),
            answer.trim().to_owned(),
        ]
    });
    headers.then_some(heads).into_iter().chain(events).collect()
}

/// `secrets kube-system/x`, or the path.
fn resource_or_path(event: &Value) -> String {
    let object = |field: &str| text(&event["objectRef"], field);
    let mut label = object("/resource").to_owned();
    if label.is_empty() {
        return text(event, "/requestURI").to_owned();
    }
    let parts = [
        ("/", object("/subresource")),
        (".", object("/apiGroup")),
        (" ", object("/namespace")),
    ];
    for (before, part) in parts.into_iter().filter(|(_, part)| !part.is_empty()) {
        label += before;
        label += part;
    }
    if !object("/name").is_empty() {
        label += if object("/namespace").is_empty() {
            " "
        } else {
            "/"
        };
        label += object("/name");
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn events_are_formatted_as_table() {
        let at = "1970-01-01T00:01:00.000000Z";
        let events = json!({"items": [
            {"user": {"username": "jo"}, "verb": "get", "sourceIPs": ["192.0.2.1"], "requestReceivedTimestamp": at,
                "objectRef": {"resource": "secrets", "namespace": "a", "name": "b"},
                "responseStatus": {"code": 403, "reason": "Forbidden"}},
            {"user": {"username": "admin"}, "impersonatedUser": {"username": "jo"}, "verb": "create",
                "requestReceivedTimestamp": at, "responseStatus": {"code": 201},
                "objectRef": {"resource": "clusterroles", "apiGroup": "rbac.authorization.k8s.io", "name": "r"}},
            {"user": {"username": "x"}, "verb": "get", "requestReceivedTimestamp": at, "requestURI": "/metrics",
                "responseStatus": {"code": 401, "reason": "Unauthorized", "message": "invalid bearer token"}},
        ]});
        let lines: Vec<String> = lines(&events, true, 100)
            .iter()
            .map(|line| line.join("|"))
            .collect();
        assert_eq!(
            lines,
            [
                "AGE|USER|FROM|VERB|WHAT|ANSWER",
                "40s|jo|192.0.2.1|get|secrets a/b|403 Forbidden",
                "40s|jo (by admin)||create|clusterroles.rbac.authorization.k8s.io r|201",
                "40s|x||get|/metrics|401 invalid bearer token",
            ]
        );
    }
}
