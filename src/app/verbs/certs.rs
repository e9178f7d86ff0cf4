//! `coracle certs`: shows the cluster's certificates and rotates its certificate authority (CA).

use clap::Subcommand;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use http::Method;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct CertsArgs {
    #[command(subcommand)]
    verb: Option<CertsVerb>,
    #[command(flatten)]
    output: OutputArgs,
}

#[derive(Debug, Subcommand)]
enum CertsVerb {
    /// List the CA and every node's certificate with its expiry (default).
    #[command(visible_alias = "list")]
    Ls(OutputArgs),
    /// Create a new CA. The old one stays trusted until `--finish`, so nothing stops working meanwhile.
    RotateCa {
        /// Stop trusting the old CA. Kubeconfigs and join tokens from before the rotation no longer work.
        #[arg(long)]
        finish: bool,
        /// With --finish: continue although some offline nodes have no new certificate yet. They must join again with a
        /// new token.
        #[arg(long, requires = "finish")]
        force: bool,
    },
    /// Correct nodes that believe in a later time than this computer's, and so take certificates and tokens for expired.
    ResetTime,
}

const PATH: &str = "/coracle/certificates";

pub async fn run(args: CertsArgs, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    match args.verb.unwrap_or(CertsVerb::Ls(args.output)) {
        CertsVerb::Ls(output) => {
            let certificates = client.send_value(Method::GET, PATH, None).await?;
            if output.is_json() {
                print_json(&certificates);
            } else {
                print!("{}", render(&certificates));
            }
        }
        CertsVerb::ResetTime => {
            let now = coracle_object::clock::now();
            let path = format!("/coracle/time?now={}", now.as_second());
            let answer = client.send_value(Method::POST, &path, None).await?;
            let count = |key: &str| answer.get(key).and_then(Value::as_u64).unwrap_or(0);
            println!(
                "{} node(s) no longer count from a time after {now:.0}.",
                count("nodes")
            );
            anyhow::ensure!(
                count("missed") == 0,
                "{} node(s) did not answer; repeat this when they are back",
                count("missed")
            );
        }
        CertsVerb::RotateCa { finish: false, .. } => {
            let path = format!("{PATH}/rotate");
            client.send_value(Method::POST, &path, None).await?;
            println!(
                "The cluster has a new certificate authority. The old one stays trusted until `coracle certs rotate-ca --finish`.\n\
                 Servers switch at once, other nodes within a minute; `coracle certs` shows their state. Before you finish, distribute \
                 new kubeconfigs (`coracle kubeconfig` on a server) and create new join tokens."
            );
        }
        CertsVerb::RotateCa { force, .. } => {
            let path = format!("{PATH}/finish{}", if force { "?force=true" } else { "" });
            client.send_value(Method::POST, &path, None).await?;
            println!("The old certificate authority is no longer trusted.");
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn render(certificates: &Value) -> String {
    let header = ["KIND", "NAME", "AUTHORITY", "EXPIRES", "STATE"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    for item in certificates["items"].as_array().into_iter().flatten() {
        let text = |key: &str, absent: &str| item[key].as_str().unwrap_or(absent).to_owned();
        let absent = if item["kind"] == "authority" {
            "2049-12-31T00:00:00Z"
        } else {
            "<unknown>"
        };
        lines.push(vec![
            text("kind", ""),
            text("name", ""),
            text("authority", "<unknown>"),
            text("expires", absent),
            text("state", ""),
        ]);
    }
    table::render(&lines, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn certificates_are_listed() {
        let output = render(&json!({"items": [
            {"kind": "authority", "name": "coracle-ca-0a0b0c0d", "authority": "0a0b0c0d", "expires": null, "state": "signs"},
            {"kind": "node", "name": "pi", "authority": "0a0b0c0d", "expires": "2027-01-01T00:00:00Z", "state": "current"},
            {"kind": "node", "name": "drawer", "authority": null, "expires": null, "state": "not reached"},
        ]}));
        let expected = "KIND        NAME                  AUTHORITY   EXPIRES                STATE\n\
                        authority   coracle-ca-0a0b0c0d   0a0b0c0d    2049-12-31T00:00:00Z   signs\n\
                        node        pi                    0a0b0c0d    2027-01-01T00:00:00Z   current\n\
                        node        drawer                <unknown>   <unknown>              not reached\n";
        assert_eq!(output, expected);
    }
}
