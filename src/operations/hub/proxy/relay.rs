//! Copies between HTTP and a stream of the link. Dropping the copy ends the request in any state, also after an
//! upgrade.

use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// Of each direction. HTTP never reads more at once, so its own buffers stay small too.
pub(super) const BUFFER_BYTES: usize = 16 << 10;
/// How long a side may accept no data. Until then, its peer's end stays hidden behind that data.
const STALL_TIMEOUT: Duration = Duration::from_mins(10);

/// Returns when both sides have ended, or `linger` after `local` has.
pub(super) async fn relay(
    local: impl AsyncRead + AsyncWrite,
    remote: impl AsyncRead + AsyncWrite,
    linger: Duration,
) {
    let (from_local, to_local) = tokio::io::split(local);
    let (from_remote, to_remote) = tokio::io::split(remote);
    let outgoing = copy(from_local, to_remote);
    let incoming = copy(from_remote, to_local);
    tokio::pin!(outgoing, incoming);

    tokio::select! {
        sent = &mut outgoing => if sent.is_ok() {
            let _ = timeout(linger, incoming).await;
        },
        received = &mut incoming => if received.is_ok() {
            let _ = timeout(STALL_TIMEOUT, outgoing).await;
        },
    }
}

/// Data for a side that has closed is discarded. On a slow link, a client still sends pings while it reads the last
/// output, and a failed ping must not cut that off.
async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut buffer = vec![0; BUFFER_BYTES];
    loop {
        let count = from.read(&mut buffer).await?;
        let Some(data) = buffer.get(..count).filter(|data| !data.is_empty()) else {
            let _ = timeout(STALL_TIMEOUT, to.shutdown()).await?;
            return Ok(());
        };

        if timeout(STALL_TIMEOUT, to.write_all(data)).await?.is_err() {
            // A few pings fit; a peer that goes on sending is cut off.
            let mut rest = from.take(BUFFER_BYTES as u64);
            tokio::io::copy(&mut rest, &mut tokio::io::sink()).await?;
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::duplex;

    #[tokio::test(start_paused = true)]
    async fn a_slow_client_gets_all_output_of_a_site_that_has_closed() {
        let (mut client, local) = duplex(1);
        let (mut site, remote) = duplex(64);
        let relaying = tokio::spawn(relay(local, remote, Duration::from_secs(1)));
        site.write_all(b"output").await.unwrap();
        drop(site);

        for expected in *b"output" {
            tokio::time::sleep(Duration::from_secs(30)).await;
            client.write_all(b"ping").await.unwrap();
            assert_eq!(client.read_u8().await.unwrap(), expected);
        }
        drop(client);
        relaying.await.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn a_site_that_reads_nothing_is_given_up() {
        let (mut client, local) = duplex(64);
        let (_site, remote) = duplex(1);
        client.write_all(b"request").await.unwrap();
        drop(client);

        timeout(2 * STALL_TIMEOUT, relay(local, remote, Duration::ZERO))
            .await
            .unwrap();
    }
}
