//! Reports the overlay's status over a socket in the node's run directory, for its owner only.
//!
//! Each connection gets one report; nothing is read from it, so the server never waits for a client.

use anyhow::Context;
use coracle_connections::private_socket;
use coracle_network::overlay::{Overlay, Report};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const SOCKET: &str = "overlay.socket";
/// Time for a local client to receive a few kilobytes.
const SEND_TIMEOUT: Duration = Duration::from_secs(5);
/// Largest report, with the maximum number of nodes.
const REPORT_BYTES_MAX: u64 = 1024 * 1024;

/// Serves one client after the other until `stop`.
pub fn serve(
    run_dir: &Path,
    overlay: Overlay,
    stop: CancellationToken,
) -> io::Result<impl Future<Output = ()> + use<>> {
    let listener = private_socket::listen(&run_dir.join(SOCKET))?;
    Ok(async move {
        while let Some(mut reader) = stop
            .run_until_cancelled(private_socket::accept(&listener))
            .await
        {
            // Plain data always serializes.
            let report = serde_json::to_vec(&overlay.report()).unwrap_or_default();
            let _ = timeout(SEND_TIMEOUT, reader.write_all(&report)).await;
        }
    })
}

/// Differs for each process that has started the overlay here.
pub fn socket_inode(run_dir: &Path) -> io::Result<u64> {
    Ok(run_dir.join(SOCKET).metadata()?.ino())
}

/// Reads the status from the node with this run directory.
///
/// # Errors
/// The node does not run, or belongs to another user.
pub async fn read_report(run_dir: &Path) -> Result<Report, anyhow::Error> {
    let path = run_dir.join(SOCKET);
    let exchange = async {
        let mut text = Vec::new();
        let stream = UnixStream::connect(&path).await?;
        stream.take(REPORT_BYTES_MAX).read_to_end(&mut text).await?;
        Ok::<_, io::Error>(text)
    };
    let context = || {
        format!(
            "{}: the node is not running, or belongs to another user; try sudo",
            path.display()
        )
    };
    let text = timeout(SEND_TIMEOUT, exchange)
        .await
        .with_context(context)?;
    Ok(serde_json::from_slice(&text.with_context(context)?)?)
}
