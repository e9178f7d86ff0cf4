//! `coracle auth whoami`
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_auth/kubectl_auth_whoami/>

use super::review;
use crate::Outcome;
use crate::connect::Session;
use crate::print::object_format::ObjectFormat;
use crate::print::table::render;
use coracle_object::json_fields::at;
use coracle_object::json_path::go_text;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct WhoAmIArgs {
    /// Output format: yaml, json, name, jsonpath=TEMPLATE, jsonpath-as-json=TEMPLATE or jsonpath-file=FILE; default: a
    /// table.
    #[arg(short, long, value_name = "FORMAT", value_parser = ObjectFormat::parse)]
    output: Option<ObjectFormat>,
}

pub async fn run(args: &WhoAmIArgs, session: &Session) -> Outcome {
    let answer = review(session, "authentication.k8s.io", "SelfSubjectReview", None).await?;
    match &args.output {
        Some(format) => {
            let label = "selfsubjectreview.authentication.k8s.io/";
            format.print(&format.text(label, &answer)?);
        }
        None => print!(
            "{}",
            table(at(&answer, "/status/userInfo").unwrap_or_default())
        ),
    }
    Ok(ExitCode::SUCCESS)
}

fn table(user: &Value) -> String {
    let mut lines = vec![["ATTRIBUTE".to_owned(), "VALUE".to_owned()]];
    let mut add = |name: String, value: &Value| {
        let text = go_text(value);
        if !value.is_null() && !text.is_empty() {
            lines.push([name, text]);
        }
    };
    add("Username".to_owned(), &user["username"]);
    add("UID".to_owned(), &user["uid"]);
    add("Groups".to_owned(), &user["groups"]);
    let mut extra: Vec<_> = user["extra"].as_object().into_iter().flatten().collect();
    extra.sort_by_key(|(key, _)| *key);
    for (key, values) in extra {
        add(format!("Extra: {key}"), values);
    }
    let lines: Vec<Vec<String>> = lines.into_iter().map(Vec::from).collect();
    render(&lines, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn users_are_shown_like_kubectl() {
        let user = json!({"username": "ann", "groups": ["a", "b"], "extra": {"k": ["v"]}});
        assert_eq!(
            table(&user),
            "ATTRIBUTE   VALUE\nUsername    ann\nGroups      [a b]\nExtra: k    [v]\n"
        );
    }
}
