//! `/run/…?cmd=`: runs a command in a container and returns its output, without a stream.

use super::remote::running_pod_uid;
use super::{HttpError, Server, query, value};
use ::http::Request;
use axum::body::Body;
use axum::extract::{Path, State};
use coracle_runtime::{ExecSpec, Output, RuntimeError};
use tokio::io::AsyncReadExt;

/// Maximum output of each stream. It is collected in memory; `/exec` streams any amount.
const OUTPUT_BYTES_MAX: u64 = 1024 * 1024;

pub async fn run(
    State(server): State<Server>,
    Path((namespace, pod, container)): Path<(String, String, String)>,
    request: Request<Body>,
) -> Result<Vec<u8>, HttpError> {
    let query = query(request.uri());
    let command = value(&query, "cmd").unwrap_or_default();
    if command.is_empty() {
        return Err(HttpError::bad_request(
            "name the command with ?cmd=<command>".to_owned(),
        ));
    }
    let uid = running_pod_uid(&server, &namespace, &pod, &container).await?;
    let spec = ExecSpec {
        args: command.split(' ').map(str::to_owned).collect(),
        tty: false,
        stdin: false,
    };
    let failed = |error: RuntimeError| HttpError::internal(error.to_string());
    // If the client disconnects, the process ends with this session.
    let session = server
        .ctx
        .runtime
        .exec_tethered(&uid, &container, &spec, Default::default());
    let mut session = session.await.map_err(failed)?;
    let (stdout, stderr) = (session.stdout.take(), session.stderr.take());
    let (mut output, errors, code) = tokio::join!(read(stdout), read(stderr), session.wait());
    output.extend(errors);
    match code.map_err(failed)? {
        0 => Ok(output),
        code => Err(HttpError::internal(format!(
            "command '{command}' exited with {code}: {}",
            String::from_utf8_lossy(&output)
        ))),
    }
}

async fn read(stream: Option<Output>) -> Vec<u8> {
    let mut output = Vec::new();
    if let Some(stream) = stream {
        // A stream that fails has ended.
        let _ = stream.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await;
    }
    output
}
