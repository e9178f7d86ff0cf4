//! Lets the client close a stream first.
//!
//! Megabytes of output can still be in buffers when a process ends. kubectl sends pings while it reads them, and a ping to a
//! closed socket resets the connection, which discards that output.

use futures::{Stream, StreamExt};
use std::time::Duration;
use tokio::time::timeout;

/// How long a client may take to read the remaining output: 6 MB of socket buffers at 80 kbit/s.
pub const DRAIN_TIMEOUT: Duration = Duration::from_mins(10);
/// Three of kubectl's ping intervals. A client that sends nothing causes no reset.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(15);

/// Discards a WebSocket's messages until the client closes it or falls silent.
pub async fn wait_for_close<T, E>(mut messages: impl Stream<Item = Result<T, E>> + Unpin) {
    let closed =
        async { while let Ok(Some(Ok(_))) = timeout(SILENCE_TIMEOUT, messages.next()).await {} };
    let _ = timeout(DRAIN_TIMEOUT, closed).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::stream;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn waits_while_a_slow_client_sends_pings() {
        for (pings, interval, expected) in [(0, 5, 0), (20, 5, 100), (1, 60, 15), (999, 5, 600)] {
            let messages = stream::iter(0..pings).then(|_| async move {
                sleep(Duration::from_secs(interval)).await;
                Ok::<(), ()>(())
            });

            let started = Instant::now();
            wait_for_close(Box::pin(messages)).await;
            assert_eq!(started.elapsed().as_secs(), expected, "{pings} pings");
        }
    }
}
