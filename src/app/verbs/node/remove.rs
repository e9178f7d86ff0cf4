//! `coracle node remove`.

use super::{MEMBERS_PATH, find, replace_authority, text};
use crate::volume::losses;
use anyhow::Context;
use coracle_client::DeleteParams;
use coracle_hub_api::secrets::{HUB_KEY, SITE_KEY};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::Session;
use coracle_object::json_fields::boolean;
use coracle_records::node::KEY_ANNOTATION;
use http::Method;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct RemoveArgs {
    /// Name or key of the node.
    #[arg(value_name = "NODE")]
    node: String,
    /// The board was stolen. If it was a server or a witness, also replace the cluster's certificate authority;
    /// existing kubeconfigs and join tokens then stop working.
    #[arg(long)]
    stolen: bool,
    /// Remove it although it has local claims, or the last current copy of a replicated volume.
    #[arg(long)]
    destroy_volumes: bool,
}

/// Only this command replaces the authority, and a repeated one no longer finds the node.
const REPLACE_AUTHORITY: &str = "if the node is gone from `coracle node ls` and was a server or a witness, the cluster may still trust the \
     certificate authority whose key it had: run `coracle certs rotate-ca`, and then again with --finish";

pub async fn run(args: RemoveArgs, session: &Session) -> Outcome {
    let explain = |error: anyhow::Error| {
        if args.stolen {
            anyhow::anyhow!("{error:#}; {REPLACE_AUTHORITY}")
        } else {
            error
        }
    };
    let (client, typed) = (&session.client, args.node.as_str());
    let member = find(session, typed).await;
    let name = member
        .as_ref()
        .map_or_else(|_| typed.to_owned(), |member| text(member, "name"));
    let cached = client.clone().with_cached_reads();

    // `coracle reset` on that node trusts a complete check of its replicated copies, or the decision to do without it.
    let mut is_released = args.destroy_volumes;
    let mut lost = Ok(Vec::new());
    // A stolen board must lose its access at once.
    if args.destroy_volumes || args.stolen {
        lost = losses::of_volumes(&cached, &name).await;
    } else {
        is_released = losses::check_removal(&cached, &name).await?;
    }

    let key = match member {
        Ok(member) => Some(text(&member, "key")),
        // An agent that is offline still has a Node object with its key.
        Err(unknown) => match client.get::<Node>(None, typed).await {
            Ok(node) => node
                .metadata
                .annotations
                .unwrap_or_default()
                .remove(KEY_ANNOTATION),
            Err(error) if error.is_not_found() => return Err(explain(unknown)),
            Err(error) => return Err(error.into()),
        },
    };
    let removed = if let Some(key) = key {
        let path = format!("{MEMBERS_PATH}/{key}?released={is_released}");
        let removed = client.send_value(Method::DELETE, &path, None).await;
        removed.map_err(|error| explain(error.into()))?
    } else {
        // A Node object that was created by hand, without a node.
        let params = DeleteParams::default();
        client.delete::<Node>(None, typed, &params).await?;
        json!({"name": typed})
    };
    print!("{}", removal_text(&removed));
    match lost {
        Ok(lost) if lost.is_empty() => {}
        Ok(lost) => {
            println!(
                "Only that node had this data. `coracle volume restore --all` brings back what has backups."
            );
            for loss in lost {
                println!("  {loss}");
            }
        }
        Err(error) => eprintln!("note: cannot list its claims: {error:#}"),
    }
    if args.stolen && boolean(&removed, "/heldKeys") {
        let replaced = replace_authority::replace_authority(session).await;
        replaced.context(
            "the node was removed, but the cluster still trusts the certificate authority whose key it had; when the nodes named here are back, run `coracle certs rotate-ca --finish` (--force does not wait for them)",
        )?;
        println!(
            "The cluster has a new certificate authority. Print a new kubeconfig with `coracle kubeconfig` on a server, and create new join tokens."
        );
    }
    Ok(ExitCode::SUCCESS)
}

/// How to change the Secrets that Coracle has made, by the beginning of their names in `kube-system`.
const KEY_ADVICE: [(&str, &str); 3] = [
    (
        "coracle-tls-",
        "For new keys of Ingresses, replace the local authority if you use it, and run `coracle tls renew --all`.\n",
    ),
    (
        SITE_KEY,
        "For a new key of this site, run `coracle site identity --reset`, and on the hub `coracle site approve NEW --replace OLD`.\n",
    ),
    (
        HUB_KEY,
        "For a new key of this hub, run `coracle site key rotate` once the certificate authority is replaced.\n",
    ),
];

fn removal_text(removed: &Value) -> String {
    let mut output = format!("node {} removed\n", text(removed, "name"));
    let secrets = removed["secrets"].as_array().into_iter().flatten();
    let secrets: Vec<&str> = secrets.filter_map(Value::as_str).collect();
    if !secrets.is_empty() {
        output += "The board's disk holds these Secrets. If somebody else may have the board, change them:\n";
    }
    for secret in &secrets {
        output += secret;
        output.push('\n');
    }

    for (prefix, advice) in KEY_ADVICE {
        let prefix = format!("kube-system/{prefix}");
        if secrets.iter().any(|secret| secret.starts_with(&prefix)) {
            output += advice;
        }
    }
    output
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_secrets_of_the_removed_node() {
        let quiet = removal_text(&json!({"name": "shed", "secrets": []}));
        assert_eq!(quiet, "node shed removed\n");
        let issued = removal_text(&json!({"secrets": ["kube-system/coracle-tls-1f"]}));
        assert!(issued.contains("coracle tls renew --all"));
        let site = removal_text(&json!({"secrets": ["kube-system/coracle-hub-state-site"]}));
        assert!(site.contains("site identity --reset") && !site.contains("tls renew"));

        let output = removal_text(&json!({"name": "shed", "secrets": ["a/db", "b/mail"]}));
        let lines: Vec<&str> = output.lines().collect();
        assert_eq!(
            (lines[0], &lines[2..]),
            ("node shed removed", &["a/db", "b/mail"][..])
        );
    }
}
