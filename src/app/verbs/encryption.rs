//! `coracle encryption`: shows and rotates the keys that encrypt Secrets on a server's disk.

use clap::Subcommand;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use http::Method;
use serde_json::Value;
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct EncryptionArgs {
    #[command(subcommand)]
    verb: EncryptionVerb,
}

#[derive(Debug, Subcommand)]
enum EncryptionVerb {
    /// Show the encryption keys of the server.
    Status(OutputArgs),
    /// Create a new key and re-encrypt all Secrets with it. Old keys are deleted when nothing uses them any more.
    Rotate,
}

pub async fn run(args: EncryptionArgs, client: ClientArgs) -> Outcome {
    let client = client.connect()?.client;
    let (method, path) = match args.verb {
        EncryptionVerb::Status(_) => (Method::GET, "/coracle/encryption"),
        EncryptionVerb::Rotate => (Method::POST, "/coracle/encryption/rotate"),
    };
    let status = client.send_value(method, path, None).await?;
    if matches!(args.verb, EncryptionVerb::Status(output) if output.is_json()) {
        print_json(&status);
        return Ok(ExitCode::SUCCESS);
    }
    print!("{}", render(&status));
    let plain = status
        .get("plainSecrets")
        .and_then(Value::as_u64)
        .unwrap_or(0);
    if plain > 0 {
        println!(
            "{plain} Secrets are not encrypted yet; to encrypt them, run `coracle encryption rotate`."
        );
    }
    Ok(ExitCode::SUCCESS)
}

fn render(status: &Value) -> String {
    let header = ["KEY", "STATE", "SECRETS", "LOG RECORDS"];
    let mut lines = vec![header.map(str::to_owned).to_vec()];
    for key in status["keys"].as_array().into_iter().flatten() {
        let current = key["current"].as_bool().unwrap_or(false);
        lines.push(vec![
            key["id"].as_str().unwrap_or_default().to_owned(),
            if current { "current" } else { "old, in use" }.to_owned(),
            key["secrets"].to_string(),
            key["logRecords"].to_string(),
        ]);
    }
    table::render(&lines, &mut Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn keys_are_listed_with_usage() {
        let output = render(&json!({"keys": [
            {"id": "0a", "current": false, "secrets": 0, "logRecords": 3},
            {"id": "0b", "current": true, "secrets": 12, "logRecords": 1},
        ]}));
        let expected = "KEY   STATE         SECRETS   LOG RECORDS\n\
                        0a    old, in use   0         3\n\
                        0b    current       12        1\n";
        assert_eq!(output, expected);
    }
}
