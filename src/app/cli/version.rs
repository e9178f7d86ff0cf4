//! `coracle version`: prints the version of this program and of the server.

use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_upgrade::Version;
use http::Method;
use serde_json::Value;
use std::process::ExitCode;
use std::time::Duration;

/// Longest wait for the server.
const SERVER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, clap::Args)]
pub struct VersionArgs {
    /// Print only the version of this program, without contacting a server.
    #[arg(long = "client")]
    client_only: bool,
}

/// The line with this program's version. `coracle upgrade` uses it to recognise a coracle binary.
pub fn client_version() -> String {
    format!("Client Version: {}", Version::own())
}

/// Succeeds even if the server does not respond.
pub async fn run(args: VersionArgs, client: ClientArgs) -> Outcome {
    println!("{}", client_version());
    if args.client_only {
        return Ok(ExitCode::SUCCESS);
    }
    let server = async {
        let session = client.connect()?;
        let answer = session
            .client
            .send_value(Method::GET, "/version", None)
            .await?;
        Ok::<_, anyhow::Error>(answer)
    };
    match tokio::time::timeout(SERVER_TIMEOUT, server).await {
        Ok(Ok(answer)) => println!(
            "Server Version: {}",
            answer
                .get("gitVersion")
                .and_then(Value::as_str)
                .unwrap_or("unknown")
        ),
        Ok(Err(cause)) => eprintln!("Server Version: unknown ({cause:#})"),
        Err(_) => eprintln!(
            "Server Version: unknown (no answer within {} s)",
            SERVER_TIMEOUT.as_secs()
        ),
    }
    Ok(ExitCode::SUCCESS)
}
