//! `coracle auth can-i`
//! <https://kubernetes.io/docs/reference/kubectl/generated/kubectl_auth/kubectl_auth_can-i/>

use super::{review, rules};
use crate::connect::Session;
use crate::discovery::Discovery;
use crate::{Outcome, error};
use coracle_object::json_fields::{FieldsMut, boolean, text};
use serde_json::{Value, json};
use std::process::ExitCode;

const RESOURCE_VERBS: &[&str] = &[
    "get",
    "list",
    "watch",
    "create",
    "update",
    "patch",
    "delete",
    "deletecollection",
    "use",
    "bind",
    "impersonate",
    "*",
];
const URL_VERBS: &[&str] = &[
    "get", "put", "post", "head", "options", "delete", "patch", "*",
];

#[derive(Debug, clap::Args)]
pub struct CanIArgs {
    /// `create pods`, `get pod/web` or `get /metrics`.
    #[arg(value_name = "VERB RESOURCE")]
    words: Vec<String>,
    /// List everything that is allowed in the namespace.
    #[arg(long)]
    list: bool,
    /// Check the action in all namespaces.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    /// Subresource, for example log or scale.
    #[arg(
        long,
        value_name = "NAME",
        default_value = "",
        hide_default_value = true
    )]
    subresource: String,
    /// Print nothing; only the exit code tells.
    #[arg(short, long)]
    quiet: bool,
    /// With --list: omit the header line.
    #[arg(long)]
    no_headers: bool,
}

pub async fn run(args: &CanIArgs, session: &Session) -> Outcome {
    if args.list {
        return list(args, session).await;
    }
    let [verb, target] = args.words.as_slice() else {
        anyhow::bail!(
            "you must specify two arguments: verb resource or verb resource/resourceName.\nSee 'coracle auth can-i -h' for help and examples."
        );
    };
    let (spec, known) = if target.starts_with('/') {
        anyhow::ensure!(
            args.subresource.is_empty(),
            "--subresource can not be used with NonResourceURL"
        );
        let attributes = json!({"verb": verb, "path": target});
        (json!({"nonResourceAttributes": attributes}), URL_VERBS)
    } else {
        let attributes = resource_attributes(args, session, verb, target).await?;
        (json!({"resourceAttributes": attributes}), RESOURCE_VERBS)
    };
    if !known.contains(&verb.as_str()) {
        eprintln!("Warning: verb '{verb}' is not a known verb\n");
    }
    anyhow::ensure!(
        !args.no_headers,
        "--no-headers cannot be set without --list specified"
    );
    let answer = review(
        session,
        "authorization.k8s.io",
        "SelfSubjectAccessReview",
        Some(spec),
    );
    let status = answer.await?.field_mut("status").take();
    let allowed = boolean(&status, "/allowed");
    if !args.quiet {
        println!("{}", answer_text(allowed, &status));
    }
    Ok(error::exit_code(!allowed))
}

fn answer_text(allowed: bool, status: &Value) -> String {
    if allowed {
        return "yes".to_owned();
    }
    let reasons = ["reason", "evaluationError"].map(|field| status[field].as_str());
    let reasons = reasons
        .into_iter()
        .flatten()
        .filter(|reason| !reason.is_empty());
    reasons.fold("no".to_owned(), |text, reason| format!("{text} - {reason}"))
}

/// The attributes of a request for `target`: a resource type, maybe with an object's name.
async fn resource_attributes(
    args: &CanIArgs,
    session: &Session,
    verb: &str,
    target: &str,
) -> Result<Value, anyhow::Error> {
    let (typed, name) = target.split_once('/').unwrap_or((target, ""));
    let namespace = if args.all_namespaces {
        ""
    } else {
        &session.namespace
    };
    let mut attributes = json!({
        "verb": verb, "resource": typed, "subresource": args.subresource, "name": name, "namespace": namespace,
    });
    if typed == "*" {
        return Ok(attributes);
    }
    let discovery = Discovery::load(&session.client).await?;
    let Some(resource) = discovery.find(typed) else {
        match typed.split_once('.') {
            Some((resource, group)) => eprintln!(
                "Warning: the server doesn't have a resource type '{resource}' in group '{group}'\n"
            ),
            None => eprintln!("Warning: the server doesn't have a resource type '{typed}'\n"),
        }
        return Ok(attributes);
    };
    if !resource.namespaced && !args.all_namespaces {
        let group = match resource.group.as_str() {
            "" => String::new(),
            group => format!(" in group '{group}'"),
        };
        eprintln!(
            "Warning: resource '{}' is not namespace scoped{group}\n",
            resource.plural
        );
    }
    attributes.set("resource", json!(resource.plural));
    attributes.set("group", json!(resource.group));
    Ok(attributes)
}

async fn list(args: &CanIArgs, session: &Session) -> Outcome {
    anyhow::ensure!(
        args.words.is_empty(),
        "list option must be specified with no arguments"
    );
    anyhow::ensure!(
        !args.quiet && !args.all_namespaces && args.subresource.is_empty(),
        "list option can't be specified with neither quiet, all-namespaces nor subresource options"
    );
    let spec = json!({"namespace": session.namespace});
    let answer = review(
        session,
        "authorization.k8s.io",
        "SelfSubjectRulesReview",
        Some(spec),
    );
    let status = answer.await?.field_mut("status").take();
    if boolean(&status, "/incomplete") {
        let why = text(&status, "/evaluationError");
        eprintln!("warning: the list may be incomplete: {why}");
    }
    print!("{}", rules::table(&status, !args.no_headers));
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_have_their_reasons() {
        for (status, allowed, expected) in [
            (json!({}), true, "yes"),
            (json!({"reason": ""}), false, "no"),
            (
                json!({"reason": "a", "evaluationError": "b"}),
                false,
                "no - a - b",
            ),
        ] {
            assert_eq!(answer_text(allowed, &status), expected);
        }
    }
}
