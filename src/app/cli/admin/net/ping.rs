//! `coracle net ping`: echo requests from one pod to another.

use super::endpoint::{Endpoint, Sender, echo};
use coracle_kubectl::Outcome;
use coracle_kubectl::connect::ClientArgs;
use coracle_network::ping::Echo;
use std::process::ExitCode;
use std::time::Duration;

/// Time between two requests, as in ping(8).
const PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, clap::Args)]
pub struct PingArgs {
    /// Pod that sends the requests, `name` or `namespace/name`.
    #[arg(value_name = "POD")]
    from: String,
    /// Pod that answers.
    #[arg(value_name = "POD")]
    to: String,
    /// Number of requests.
    #[arg(short, long, value_name = "NUMBER", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,
    /// Size of the whole packet in bytes.
    #[arg(short, long, value_name = "BYTES", default_value_t = 84)]
    size: usize,
}

pub async fn run(args: PingArgs, client: ClientArgs) -> Outcome {
    let session = client.connect()?;
    let from = Endpoint::find(&session, &args.from).await?;
    let to = Endpoint::find(&session, &args.to).await?;
    let mut answered = 0;
    for number in 1..=args.count {
        let echo = echo(&session, Sender::Pod(&from), to.address, Some(args.size)).await?;
        println!("{number}: {}", describe_echo(&echo));
        answered += u32::from(matches!(echo, Echo::Answered { .. }));
        if number < args.count {
            tokio::time::sleep(PAUSE).await;
        }
    }
    println!(
        "{answered} of {} answered by {}/{} ({}) on {}",
        args.count, to.namespace, to.name, to.address, to.node
    );
    if answered < args.count {
        println!(
            "find out where they are lost: `coracle net trace {}/{} {}/{}`",
            from.namespace, from.name, to.namespace, to.name
        );
        return Ok(ExitCode::FAILURE);
    }
    Ok(ExitCode::SUCCESS)
}

pub fn describe_echo(echo: &Echo) -> String {
    match echo {
        Echo::Answered {
            microseconds,
            bytes,
        } => format!(
            "answered in {}.{:03} ms ({bytes} bytes)",
            microseconds / 1000,
            microseconds % 1000
        ),
        Echo::TooLarge {
            bytes,
            mtu: Some(mtu),
        } => format!("{bytes} bytes are too large: the path MTU is {mtu}"),
        Echo::TooLarge { bytes, mtu: None } => format!("{bytes} bytes are too large for the path"),
        Echo::Refused { why } => format!("refused: {why}"),
        Echo::Silent => "no answer".to_owned(),
    }
}
