//! Forwards a request to a backend over its own connection. If the response upgrades the connection, copies bytes
//! between both sides, whatever the protocol is.

use axum::body::Body;
use http::{Request, Response, StatusCode, Version};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

/// How long one side may continue after the other has ended. If we closed the connection at once with unread data, the
/// kernel could discard the last bytes in transit.
const LINGER: Duration = Duration::from_secs(5);

/// Sends `request` over `stream` with HTTP/1.1. The stream is used for this request only.
pub async fn forward(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    mut request: Request<Body>,
) -> Result<Response<Body>, hyper::Error> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // Ends with the body or the upgraded connection, which also report its errors to the caller.
    tokio::spawn(connection.with_upgrades());

    // With any other version, hyper drops a body whose length is unknown.
    *request.version_mut() = Version::HTTP_11;
    let client = hyper::upgrade::on(&mut request);
    let mut response = sender.send_request(request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        // Ends when either connection ends.
        tokio::spawn(connect_upgraded(client, hyper::upgrade::on(&mut response)));
    }
    Ok(response.map(Body::new))
}

/// Connects both sides after their upgrade, until either ends.
async fn connect_upgraded(client: OnUpgrade, backend: OnUpgrade) {
    let joined = async {
        let (client, backend) = tokio::try_join!(client, backend).map_err(io::Error::other)?;
        copy_both_ways(TokioIo::new(client), TokioIo::new(backend)).await
    };
    if let Err(error) = joined.await {
        tracing::debug!("upgraded connection failed: {error}");
    }
}

/// Copies bytes in both directions. When one side ends normally, the end is passed on and the other direction gets
/// [`LINGER`] to finish. After an error both connections are dropped without a normal end, so that neither side takes
/// truncated data for complete.
pub async fn copy_both_ways<A, B>(client: A, backend: B) -> io::Result<()>
where
    A: AsyncRead + AsyncWrite,
    B: AsyncRead + AsyncWrite,
{
    let (from_client, to_client) = tokio::io::split(client);
    let (from_backend, to_backend) = tokio::io::split(backend);
    let up = copy(from_client, to_backend);
    let down = copy(from_backend, to_client);
    tokio::pin!(up, down);
    let other = tokio::select! {
        ended = &mut up => { ended?; timeout(LINGER, down).await }
        ended = &mut down => { ended?; timeout(LINGER, up).await }
    };
    other.unwrap_or(Ok(()))
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> io::Result<()> {
    tokio::io::copy(&mut from, &mut to).await?;
    to.shutdown().await
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, duplex};

    #[tokio::test(start_paused = true)]
    async fn half_closed_connections_still_receive() {
        let (client, near) = duplex(16);
        let (backend, far) = duplex(16);
        let long = "more bytes than fit into the connection at once";
        let client = async {
            let (mut reading, mut writing) = tokio::io::split(client);
            writing.write_all(long.as_bytes()).await.unwrap();
            writing.shutdown().await.unwrap();
            let mut answer = String::new();
            reading.read_to_string(&mut answer).await.unwrap();
            answer
        };
        let backend = async {
            let (mut reading, mut writing) = tokio::io::split(backend);
            let mut question = String::new();
            reading.read_to_string(&mut question).await.unwrap();
            let answer = question.to_uppercase();
            writing.write_all(answer.as_bytes()).await.unwrap();
            writing.shutdown().await.unwrap();
        };
        let (answer, (), ended) = tokio::join!(client, backend, copy_both_ways(near, far));
        assert_eq!(answer, long.to_uppercase());
        ended.unwrap();
    }

    #[tokio::test(start_paused = true)]
    async fn closes_a_side_that_ignores_the_end() {
        let (client, near) = duplex(16);
        let (mut backend, far) = duplex(16);
        drop(client);
        copy_both_ways(near, far).await.unwrap();
        assert_eq!(backend.read(&mut [0; 16]).await.unwrap(), 0);
        assert!(backend.write_all(b"late").await.is_err());
    }
}
