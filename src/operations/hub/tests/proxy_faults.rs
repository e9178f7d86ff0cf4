//! Sites that answer the hub's users with what no real API would send, or not at all.

use super::lab::{TestSite, until};
use super::proxy_lab::{OWNER, ProxyLab, request, text};
use crate::StreamKind;
use crate::proxy::limit::SITE_REQUESTS_MAX;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Makes the site answer with these bytes. Returns the heads of its open requests.
fn answer_with(site: &TestSite, answer: String) -> Arc<Mutex<Vec<String>>> {
    let open = Arc::<Mutex<Vec<String>>>::default();
    let shared = open.clone();
    site.agent.serve(StreamKind::Api, move |mut stream| {
        let open = shared.clone();
        let answer = answer.clone();
        Box::pin(async move {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.unwrap().into());
            }

            open.lock().push(head);
            let _ = stream.write_all(answer.as_bytes()).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
            open.lock().pop();
        })
    });
    open
}

#[tokio::test]
async fn credentials_stay_at_the_hub_and_pages_do_not_run() {
    let hub = ProxyLab::start().await;
    let site = hub.lab.approved_site(&hub.lab.settings("shop")).await;

    for media_type in [
        "text/html",
        "text/javascript",
        "image/svg+xml",
        "application/json;a,text/html",
    ] {
        let unwanted = "set-cookie: evil\r\nrefresh: 0;url=/evil\r\nlocation: /evil\r\naccess-control-allow-origin: evil";
        let open = answer_with(
            &site,
            format!("HTTP/1.1 200 OK\r\ncontent-type: {media_type}\r\n{unwanted}\r\n\r\n"),
        );
        let mut request = request("GET /page");
        for name in [
            "authorization",
            "cookie",
            "x-auth-token",
            "coracle-hub-user",
        ] {
            request
                .headers_mut()
                .insert(name, "private".parse().unwrap());
        }

        let response = hub.send(OWNER, "shop", request).await;
        assert!(!open.lock()[0].contains("private"));
        let headers = response.headers();
        assert!(!format!("{headers:?}").contains("evil"));
        assert_eq!(headers["content-type"], "text/plain; charset=utf-8");
        assert_eq!(headers["x-content-type-options"], "nosniff");
        assert!(
            headers["content-security-policy"]
                .as_bytes()
                .starts_with(b"sandbox;")
        );
    }
}

#[tokio::test]
async fn no_answer_leads_out_of_the_site() {
    let hub = ProxyLab::start().await;
    let site = hub.lab.approved_site(&hub.lab.settings("shop")).await;
    let ask = async |path: &str, head: &str, body: &str| {
        answer_with(
            &site,
            format!(
                "HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            ),
        );
        hub.send(OWNER, "shop", request(&format!("GET {path}")))
            .await
    };

    for (path, head) in [
        ("/a", "307 X\r\nlocation: /../../other/proxy/api"),
        ("/a", "307 X\r\nlocation: ../../other"),
        ("/a", "307 X\r\nlocation: https://hub.invalid/api"),
        ("/a", "401 X"),
        ("/a", "101 X\r\nupgrade: websocket"),
        ("/a", "no status"),
        ("/apis", "301 X\r\nlocation: /unchecked"),
        ("/apis", "200 X\r\ncontent-type: application/yaml"),
        (
            "/apis",
            "200 X\r\ncontent-type: application/json\r\ncontent-encoding: gzip",
        ),
    ] {
        assert_eq!(ask(path, head, "").await.status(), 502, "{head}");
    }

    let redirect = ask("/a", "307 X\r\nlocation: /api/v1/nodes?a=b", "").await;
    assert_eq!(
        redirect.headers()["location"],
        "/apis/coracle.dev/v1/sites/shop/proxy/api/v1/nodes?a=b"
    );

    let index = r#"{"paths":{"api/v1":{"serverRelativeURL":"/api/v1/secrets"}}}"#;
    let response = ask(
        "/openapi/v3",
        "200 OK\r\ncontent-type: application/json",
        index,
    )
    .await;
    assert!(text(response).await.is_err());
}

#[tokio::test]
async fn endless_answers_use_up_only_their_sites_limit() {
    let hub = ProxyLab::start().await;
    let slow = hub.lab.approved_site(&hub.lab.settings("slow")).await;
    let quick = hub.lab.approved_site(&hub.lab.settings("quick")).await;
    let open = answer_with(&slow, "HTTP/1.1 200 OK\r\n\r\n".to_owned());
    answer_with(&quick, "HTTP/1.1 204 No Content\r\n\r\n".to_owned());

    let mut responses = Vec::new();
    for _ in 0..SITE_REQUESTS_MAX {
        responses.push(hub.send(OWNER, "slow", request("GET /a")).await);
    }
    assert!(responses.iter().all(|response| response.status() == 200));
    assert_eq!(
        hub.send(OWNER, "slow", request("GET /a")).await.status(),
        429
    );
    assert_eq!(
        hub.send(OWNER, "quick", request("GET /a")).await.status(),
        204
    );

    drop(responses);
    until("the end of the requests", || open.lock().is_empty()).await;
}
