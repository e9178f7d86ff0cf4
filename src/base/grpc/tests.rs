use super::*;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::UnixListener;
use tokio_util::task::AbortOnDropHandle;

const TIMEOUT: Duration = Duration::from_secs(30);

struct TestServer {
    path: PathBuf,
    _directory: tempfile::TempDir,
    _task: AbortOnDropHandle<()>,
}

fn start<F>(task: impl FnOnce(UnixListener) -> F) -> TestServer
where
    F: Future<Output = ()> + Send + 'static,
{
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("s");
    let task = tokio::spawn(task(UnixListener::bind(&path).unwrap()));
    TestServer {
        path,
        _directory: directory,
        _task: AbortOnDropHandle::new(task),
    }
}

async fn answer(request: Request) -> Result<Reply, Status> {
    let text: String = request.message()?;
    match request.method.as_str() {
        "/t/Echo" => Ok(Reply::message(&text)),
        "/t/Letters" => {
            let letters = text.chars().map(|c| match c {
                '!' => Err(Status::new(Code::Aborted, "enough")),
                c => Ok(c.to_string()),
            });
            let letters = letters.collect::<Vec<_>>();
            Ok(Reply::stream(futures::stream::iter(letters)))
        }
        "/t/Never" => std::future::pending().await,
        _ => Err(request.unimplemented()),
    }
}

#[tokio::test]
async fn calls() {
    let server = start(|listener| serve(listener, answer));
    let client = Client::connect(&server.path).await.unwrap();
    let call = async |method: &str, text: &str, timeout| {
        client
            .call::<String>(method, &text.to_string(), timeout)
            .await
    };
    // More than a flow control window.
    let long = "x".repeat(MESSAGE_BYTES_MAX - 16);
    assert_eq!(call("/t/Echo", &long, TIMEOUT).await.unwrap(), long);
    assert_eq!(call("/t/Echo", "", TIMEOUT).await.unwrap(), "");
    let too_long = call("/t/Echo", &format!("{long}{long}"), TIMEOUT).await;
    assert_eq!(too_long.unwrap_err().code, Code::ResourceExhausted);
    let unknown = call("/t/No", "", TIMEOUT).await.unwrap_err();
    assert_eq!(
        unknown.to_string(),
        "rpc error: code = Unimplemented desc = unknown method /t/No"
    );
    let late = call("/t/Never", "", Duration::from_millis(20)).await;
    assert_eq!(late.unwrap_err().code, Code::DeadlineExceeded);
}

#[tokio::test]
async fn streams() {
    let server = start(|listener| serve(listener, answer));
    for (text, expected) in [("ab", Ok(None)), ("ab!c", Err(Code::Aborted))] {
        // The messages keep the connection open.
        let client = Client::connect(&server.path).await.unwrap();
        let text = text.to_string();
        let letters = client.stream::<String>("/t/Letters", &text).await;
        let mut letters = letters.unwrap();
        drop(client);
        assert_eq!(letters.next().await.unwrap().unwrap(), "a");
        assert_eq!(letters.next().await.unwrap().unwrap(), "b");
        assert_eq!(letters.next().await.map_err(|status| status.code), expected);
    }
}

#[tokio::test]
async fn clients_may_send_a_path_as_authority() {
    let (called, mut calls) = tokio::sync::mpsc::channel(1);
    let server = start(|listener| {
        serve(listener, move |request| {
            let called = called.clone();
            async move {
                let _ = called.send(request.method.clone()).await;
                answer(request).await
            }
        })
    });
    let mut client = tokio::net::UnixStream::connect(&server.path).await.unwrap();
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    // POST, http, and /t/Echo at /run/x, then an empty message.
    let headers = b"\0\0\x13\x01\x04\0\0\0\x01\x83\x86\x44\x07/t/Echo\x41\x06/run/x";
    let data = b"\0\0\x05\0\x01\0\0\0\x01\0\0\0\0\0";
    let bytes = [preface.as_slice(), headers, data].concat();
    client.write_all(&bytes).await.unwrap();
    let method = tokio::time::timeout(TIMEOUT, calls.recv()).await.unwrap();
    assert_eq!(method.unwrap(), "/t/Echo");
}

#[tokio::test]
async fn other_servers() {
    let nobody = Client::connect("/nonexistent/socket".as_ref()).await;
    assert_eq!(nobody.err().unwrap().code, Code::Unavailable);
    let speaks_http1 = start(|listener| async move {
        while let Ok((mut socket, _)) = listener.accept().await {
            let _ = socket.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        }
    });
    let client = Client::connect(&speaks_http1.path).await.unwrap();
    let request = String::new();
    let answer = client.call::<String>("/t/Echo", &request, TIMEOUT).await;
    assert_eq!(answer.unwrap_err().code, Code::Unavailable);
}
