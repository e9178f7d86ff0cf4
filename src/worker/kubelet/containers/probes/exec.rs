//! `exec` probes: succeed if a command in the container exits with 0.

use super::outcome::Outcome;
use crate::containers::exec_output::wait_with_output;
use crate::containers::redact::redact;
use coracle_object::duration;
use coracle_runtime::{ExecSession, ExecSpec, Runtime};
use std::time::Duration;

/// Maximum output that is read, both streams together (upstream's `maxReadLength`).
const OUTPUT_BYTES_MAX: usize = 10 * 1024;

pub async fn probe(
    runtime: &Runtime,
    uid: &str,
    container: &str,
    command: &[String],
    timeout_s: u64,
) -> Outcome {
    let spec = ExecSpec {
        args: command.to_vec(),
        tty: false,
        stdin: false,
    };
    let run = async {
        // Tethered: if the timeout drops this session, a hanging process is killed with it.
        let session = runtime
            .exec_tethered(uid, container, &spec, Default::default())
            .await;
        match session {
            Ok(session) => finish(session, |output| redact(runtime, uid, command, output)).await,
            Err(error) => Outcome::unknown(error.to_string()),
        }
    };
    let limit = Duration::from_secs(timeout_s);
    tokio::time::timeout(limit, run).await.unwrap_or_else(|_| {
        Outcome::Failure(format!(
            "command timed out after {}",
            duration::format(limit)
        ))
    })
}

async fn finish(session: ExecSession, redact: impl Fn(&str) -> String) -> Outcome {
    match wait_with_output(session, OUTPUT_BYTES_MAX).await {
        (Ok(0), _) => Outcome::Success,
        (Ok(_), output) => Outcome::Failure(redact(&output)),
        (Err(error), _) => Outcome::unknown(error.to_string()),
    }
}
