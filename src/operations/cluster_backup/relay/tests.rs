//! The relay in front of a server that gives one answer, and notes its requests.

use super::*;
use axum::response::IntoResponse;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_records::cluster_backup::RELAY_PATH;
use coracle_repository::FileId;

const NO_KEY: &str = "<Code>NoSuchKey</Code>";
const NO_BUCKET: &str = "<Code>NoSuchBucket</Code>";

struct Setup {
    relay: Relay,
    access: Access,
    /// `METHOD PATH [RANGE] [checksum] [BODY]`
    seen: Arc<Mutex<Vec<String>>>,
}

impl Setup {
    async fn new(kind: &str, status: u16, answer: &str) -> Setup {
        let seen = Arc::new(Mutex::new(Vec::new()));
        let (notes, answer) = (seen.clone(), answer.to_owned());
        let handler = move |request: Request<Body>| async move {
            let (head, body) = request.into_parts();
            let body = axum::body::to_bytes(body, 100).await.unwrap();
            let range = head.headers.get("range").map(|at| at.to_str().unwrap());
            let checksum = head.headers.get("x-amz-checksum-sha256");
            let words = [head.method.as_str(), head.uri.path()].into_iter();
            let words = words.chain(range).chain(checksum.map(|_| "checksum"));
            let words: Vec<&str> = words.chain(str::from_utf8(&body).ok()).collect();
            notes.lock().push(words.join(" ").trim().to_owned());
            (StatusCode::from_u16(status).unwrap(), answer).into_response()
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let access = Access {
            repository: format!("{kind}:http://{}/b", listener.local_addr().unwrap()),
            key: serde_json::from_value(vec![1; 32].into()).unwrap(),
            variables: BTreeMap::new(),
        };
        tokio::spawn(axum::serve(listener, axum::Router::new().fallback(handler)).into_future());

        let stored = access.clone();
        Setup {
            relay: Relay::with(Arc::new(move |_| Ok(Some(stored.clone())))),
            access,
            seen,
        }
    }

    fn variables(&self) -> BTreeMap<String, String> {
        self.access.pod_variables(Route::ordered("n", "c"), "CA")
    }

    /// Sends `METHOD NAMESPACE/CLAIM/PATH [RANGE]` with the token of `n/c`.
    async fn send(&self, line: &str) -> Option<Response<Body>> {
        let line = line.replace("ID", &id());
        let words: Vec<&str> = line.split(' ').collect();
        let login = format!("coracle:{}", self.variables()["RESTIC_REST_PASSWORD"]);
        let mut request = Request::builder()
            .method(words[0])
            .uri(format!("{RELAY_PATH}coracle-backup/{}", words[1]))
            .header("authorization", format!("Basic {}", STANDARD.encode(login)))
            .header("content-length", 4);
        if let Some(range) = words.get(2) {
            request = request.header("range", *range);
        }
        let mut request = request.body(Body::from("file")).unwrap();
        Some(self.relay.answer(&mut request)?.await)
    }

    async fn status(&self, line: &str) -> Option<u16> {
        Some(self.send(line).await?.status().as_u16())
    }
}

fn id() -> String {
    FileId::of(b"file").to_string()
}

async fn content(response: Response<Body>) -> String {
    let bytes = axum::body::to_bytes(response.into_body(), 1000).await;
    String::from_utf8(bytes.unwrap().into()).unwrap()
}

#[tokio::test]
async fn a_token_reaches_only_the_files_of_its_claim() {
    let setup = Setup::new("s3", 200, "").await;
    for (line, expected) in [
        ("GET n/other/config", None),
        ("GET other/c/config", None),
        ("GET n/c/../other/config", Some(400)),
        ("GET n/c/../../../_cluster/keys/", Some(400)),
        ("DELETE n/c/data/../../other/data/ID", Some(400)),
        ("DELETE n/c/data/%2e%2e", Some(400)),
        ("DELETE n/c/data/", Some(400)),
        ("DELETE n/c/", Some(400)),
        ("DELETE n/c/config", Some(405)),
        ("GET n/c/data/ID bytes=1-2,4-5", Some(400)),
    ] {
        assert_eq!(setup.status(line).await, expected, "{line}");
    }
    assert!(setup.seen.lock().is_empty());
}

#[tokio::test]
async fn the_layout_is_that_of_restic() {
    #[rustfmt::skip]
    let table = [
        ("s3", "HEAD n/c/config", "GET /b/_claims/n/c/config"),
        ("s3", "POST n/c/config", "PUT /b/_claims/n/c/config file"),
        ("s3", "POST n/c/data/ID", "PUT /b/_claims/n/c/data/3b/ID file"),
        ("s3", "GET n/c/index/ID bytes=1-2", "GET /b/_claims/n/c/index/ID bytes=1-2"),
        ("s3", "DELETE n/c/locks/ID", "DELETE /b/_claims/n/c/locks/ID"),
        ("rest", "POST n/c/?create=true", "POST /b/_claims_n_c/"),
        ("rest", "POST n/c/data/ID", "POST /b/_claims_n_c/data/ID file"),
        ("rest", "GET n/c/config bytes=0-", "GET /b/_claims_n_c/config bytes=0-"),
    ];
    for (kind, line, expected) in table {
        let setup = Setup::new(kind, 200, "stored").await;
        let response = setup.send(line).await.unwrap();
        assert_eq!(response.status(), 200, "{line}");
        assert_eq!(*setup.seen.lock(), [expected.replace("ID", &id())]);
        assert_eq!(content(response).await == "stored", line.starts_with("GET"));
    }
}

#[tokio::test]
async fn a_list_has_sizes_if_the_server_tells_them() {
    for (list, version) in [(r#"[{"name":"ID","size":4}]"#, "v2"), (r#"["ID"]"#, "v1")] {
        let list = list.replace("ID", &id());
        let setup = Setup::new("rest", 200, &list).await;
        let response = setup.send("GET n/c/data/").await.unwrap();
        let kind = response.headers()["content-type"].to_str().unwrap();
        assert!(kind.ends_with(version), "{kind}");
        assert_eq!(content(response).await, list);
    }
}

#[tokio::test]
async fn errors_keep_their_meaning() {
    let quota = "<Code>AccessDenied</Code><Message>Bucket size quota is reached</Message>";
    #[rustfmt::skip]
    let table = [
        ("s3", 404, NO_KEY, "HEAD n/c/config", 404),
        ("s3", 404, NO_BUCKET, "HEAD n/c/config", 502),
        ("s3", 404, NO_BUCKET, "GET n/c/data/", 502),
        ("s3", 404, "a proxy's page", "GET n/c/data/ID", 502),
        ("s3", 403, quota, "POST n/c/data/ID", 507),
        ("s3", 403, quota, "GET n/c/data/ID", 403),
        ("s3", 403, "<Code>AccessDenied</Code>", "DELETE n/c/snapshots/ID", 403),
        ("s3", 416, "", "GET n/c/data/ID bytes=9-", 416),
        ("rest", 404, "", "GET n/c/config", 404),
        ("rest", 413, "", "POST n/c/data/ID", 507),
        ("rest", 429, "Quota of requests", "POST n/c/data/ID", 429),
        ("rest", 403, "", "GET n/c/data/", 403),
        ("rest", 500, "", "GET n/c/data/ID", 502),
    ];
    for (kind, status, answer, line, expected) in table {
        let setup = Setup::new(kind, status, answer).await;
        assert_eq!(setup.status(line).await, Some(expected), "{answer} {line}");
    }
}

#[tokio::test]
async fn a_bucket_that_demands_a_checksum_gets_one_with_the_next_try() {
    let setup = Setup::new("s3", 400, "<Message>Content-MD5 is required</Message>").await;
    for has_checksum in [false, true] {
        assert_eq!(setup.status("POST n/c/data/ID").await, Some(502));
        let seen = setup.seen.lock().pop().unwrap();
        assert_eq!(seen.contains("checksum"), has_checksum);
    }
}

#[tokio::test]
async fn a_download_counts_until_it_is_sent() {
    let setup = Setup::new("rest", 200, "stored").await;
    let mut unread = Vec::new();
    for _ in 0..CLAIM_REQUESTS_MAX {
        unread.push(setup.send("GET n/c/data/ID").await);
    }
    assert_eq!(setup.status("GET n/c/data/ID").await, Some(429));
    unread.pop();
    assert_eq!(setup.status("GET n/c/data/ID").await, Some(200));
}

#[tokio::test]
async fn only_a_valid_token_in_kube_system_becomes_direct_access() {
    let setup = Setup::new("s3", 200, "").await;
    let secret = |variables: BTreeMap<String, String>| {
        let encode = |(name, value): (_, String)| (name, ByteString(value.into_bytes()));
        Secret {
            data: Some(variables.into_iter().map(encode).collect()),
            ..Secret::default()
        }
    };
    let mut wrong = setup.variables();
    wrong.insert("RESTIC_REST_PASSWORD".to_owned(), id());
    let direct = setup.access.direct_variables("n", "c");

    for (namespace, variables, expected) in [
        (NAMESPACE, setup.variables(), direct),
        ("n", setup.variables(), setup.variables()),
        (NAMESPACE, wrong.clone(), wrong),
    ] {
        let mut found = secret(variables);
        setup.relay.bypass(namespace, &mut found);
        assert_eq!(found, secret(expected));
    }
}
