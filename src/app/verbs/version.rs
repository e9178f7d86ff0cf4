//! `coracle version`: prints the version of this program and of the server.

use crate::local_node;
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use http::Method;
use serde_json::{Value, json};
use std::process::ExitCode;
use std::time::Duration;

/// Longest wait for the server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub struct VersionArgs {
    /// Print only the version of this program, without contacting a server.
    #[arg(long = "client")]
    client_only: bool,
    #[command(flatten)]
    output: OutputArgs,
}

/// The line with this program's version. `coracle upgrade` uses it to recognise a coracle binary.
pub fn client_version(version: &str) -> String {
    format!("Client Version: {version}")
}

fn own_version() -> String {
    let of_client = || concat!("v", env!("CARGO_PKG_VERSION")).to_owned();
    local_node::get().map_or_else(of_client, |node| node.version())
}

/// Succeeds even if the server does not respond.
pub async fn run(args: VersionArgs, client: ClientArgs) -> Outcome {
    let is_json = args.output.is_json();
    if !is_json {
        println!("{}", client_version(&own_version()));
    }

    let server = if args.client_only {
        None
    } else {
        ask_server(client).await
    };
    if is_json {
        // The names are kubectl's.
        let own = json!({"gitVersion": own_version()});
        print_json(&json!({"clientVersion": own, "serverVersion": server}));
    } else if let Some(server) = server {
        let version = server.get("gitVersion").and_then(Value::as_str);
        println!("Server Version: {}", version.unwrap_or("unknown"));
    }
    Ok(ExitCode::SUCCESS)
}

async fn ask_server(client: ClientArgs) -> Option<Value> {
    let asking = async {
        let session = client.connect()?;
        anyhow::Ok(
            session
                .client
                .send_value(Method::GET, "/version", None)
                .await?,
        )
    };
    match tokio::time::timeout(SERVER_TIMEOUT, asking).await {
        Ok(Ok(answer)) => return Some(answer),
        Ok(Err(cause)) => eprintln!("Server Version: unknown ({cause:#})"),
        Err(_) => eprintln!(
            "Server Version: unknown (no answer within {} s)",
            SERVER_TIMEOUT.as_secs()
        ),
    }
    None
}
