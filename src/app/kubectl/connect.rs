//! The flags that select a server, and the client for it.

use super::DATA_DIR;
use super::impersonation::ImpersonationArgs;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Endpoint, KubeconfigError, Sources};
use coracle_client::retry::{OUTAGE_MAX, Retries};
use coracle_client::{Client, ClientError, read_value};
use coracle_object::json_fields::text;
use http::{Request, Response};
use serde_json::Value;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

/// Flags that select a server; allowed before and after the verb.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct ClientArgs {
    /// Kubeconfig file; default: $KUBECONFIG, ~/.kube/config or this node's own; in a pod: its service account.
    #[arg(long, global = true, help_heading = "Server", value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig; default: the current context.
    #[arg(long, global = true, help_heading = "Server", value_name = "NAME")]
    pub context: Option<String>,
    /// Namespace; default: the context's, or `default`.
    #[arg(
        short,
        long,
        global = true,
        help_heading = "Server",
        value_name = "NAME"
    )]
    pub namespace: Option<String>,
    /// Data directory of the node on this host.
    #[arg(long, global = true, help_heading = "Server", value_name = "DIR", default_value = DATA_DIR)]
    pub data_dir: PathBuf,
    #[command(flatten)]
    pub impersonation: ImpersonationArgs,
}

/// A client for one server, with the namespace to use.
pub struct Session {
    pub client: Client,
    /// The namespace if the command names none.
    pub namespace: String,
    /// Whether `-n` was given.
    pub namespace_explicit: bool,
    /// CA certificate of the server, PEM.
    pub certificate_authority: Option<Vec<u8>>,
}

impl ClientArgs {
    /// The server and credentials of the kubeconfig.
    pub fn endpoint(&self) -> Result<Endpoint, KubeconfigError> {
        // Only Linux runs a node, so elsewhere the default directory is not worth a mention.
        let may_have_data = cfg!(target_os = "linux") || self.data_dir.as_os_str() != DATA_DIR;
        let sources = Sources {
            explicit: self.kubeconfig.clone(),
            environment: std::env::var("KUBECONFIG").ok(),
            home: coracle_host::home_directory(),
            data_dir: may_have_data.then(|| self.data_dir.clone()),
            service: std::env::var("KUBERNETES_SERVICE_HOST")
                .ok()
                .zip(std::env::var("KUBERNETES_SERVICE_PORT").ok()),
            pod_credentials: kubeconfig::POD_CREDENTIALS.into(),
        };
        kubeconfig::load(&sources, self.context.as_deref())
    }

    /// The flags for another command that should reach the same server as the same user. The namespace is left out.
    pub fn to_arguments(&self) -> Vec<OsString> {
        let mut all = vec!["--data-dir".into(), self.data_dir.clone().into()];
        if let Some(path) = &self.kubeconfig {
            all.extend(["--kubeconfig".into(), path.clone().into()]);
        }
        if let Some(context) = &self.context {
            all.extend(["--context".into(), context.into()]);
        }
        all.extend(self.impersonation.to_arguments());
        all
    }

    /// Reads the kubeconfig. Sends no request yet.
    pub fn connect(&self) -> Result<Session, anyhow::Error> {
        let endpoint = self.endpoint()?;
        Ok(Session {
            client: self
                .impersonation
                .client(coracle_client::server_time::WithServerTime(
                    HttpsTransport::new(&endpoint)?,
                ))?,
            certificate_authority: endpoint.certificate_authority,
            namespace: self
                .namespace
                .clone()
                .or(endpoint.namespace)
                .unwrap_or_else(|| "default".to_owned()),
            namespace_explicit: self.namespace.is_some(),
        })
    }
}

/// A client for a command that waits: it goes on through a restart of the server, for `timeout` or else [`OUTAGE_MAX`].
pub fn retrying(client: &Client, timeout: Option<Duration>) -> Client {
    client.clone().with_retries(Retries {
        limit: timeout.unwrap_or(OUTAGE_MAX),
        notify: |error| eprintln!("Waiting for the server: {error}"),
    })
}

/// The error for a wait that has timed out. It names the client's last error, if the server is still away.
pub fn timeout_error(client: &Client, message: &str) -> anyhow::Error {
    match client.last_error() {
        Some(error) => anyhow::anyhow!("{message}; the last error was: {error}"),
        None => anyhow::anyhow!("{message}"),
    }
}

impl Session {
    /// The same session with a [`retrying`] client.
    pub fn with_retries(&self, timeout: Option<Duration>) -> Session {
        Session {
            client: retrying(&self.client, timeout),
            namespace: self.namespace.clone(),
            namespace_explicit: self.namespace_explicit,
            certificate_authority: self.certificate_authority.clone(),
        }
    }

    /// A `coracle` command in the session's namespace, for the user to type.
    pub fn command(&self, rest: &str) -> String {
        if self.namespace == "default" && !self.namespace_explicit {
            return format!("coracle {rest}");
        }
        format!("coracle -n {} {rest}", self.namespace)
    }
}

/// Builds a request.
pub fn request(
    method: http::Method,
    path: &str,
    query: &[(&str, String)],
    headers: &[(http::HeaderName, &str)],
    body: axum::body::Body,
) -> Result<Request<axum::body::Body>, ClientError> {
    let mut uri = path.to_owned();
    if !query.is_empty() {
        uri.push('?');
        uri.push_str(
            &form_urlencoded::Serializer::new(String::new())
                .extend_pairs(query)
                .finish(),
        );
    }
    let mut builder = Request::builder().method(method).uri(uri).header(
        http::header::USER_AGENT,
        concat!("coracle/", env!("CARGO_PKG_VERSION")),
    );
    for (name, value) in headers {
        builder = builder.header(name, *value);
    }
    builder
        .body(body)
        .map_err(|cause| ClientError::Request(cause.to_string()))
}

/// The items of a list; empty if the answer is not a list.
pub fn items(mut list: Value) -> Vec<Value> {
    match list.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) => items,
        _ => Vec::new(),
    }
}

/// Passes each object of a collection to `take`, through all the pages that a `limit` in the query makes.
pub async fn for_each_item(
    client: &Client,
    path: &str,
    query: &[(&str, String)],
    mut take: impl FnMut(Value),
) -> Result<(), ClientError> {
    let mut page_query = query.to_vec();
    loop {
        let answer = get(client, path, &page_query, "application/json").await?;
        let page = read_value(answer).await?;
        let token = text(&page, "/metadata/continue").to_owned();
        items(page).into_iter().for_each(&mut take);
        if token.is_empty() {
            return Ok(());
        }
        page_query.truncate(query.len());
        page_query.push(("continue", token));
    }
}

/// Sends a GET with a query and an Accept header.
pub async fn get(
    client: &Client,
    path: &str,
    query: &[(&str, String)],
    accept: &str,
) -> Result<Response<axum::body::Body>, ClientError> {
    let headers = [(http::header::ACCEPT, accept)];
    let body = axum::body::Body::empty();
    client
        .request(request(http::Method::GET, path, query, &headers, body)?)
        .await
}

/// Sends a body of a content type and decodes the answer.
pub async fn send(
    client: &Client,
    method: http::Method,
    path: &str,
    query: &[(&str, String)],
    (content_type, content): (&str, &Value),
) -> Result<Value, ClientError> {
    let headers = [
        (http::header::CONTENT_TYPE, content_type),
        (http::header::ACCEPT, "application/json"),
    ];
    let body = axum::body::Body::from(content.to_string());
    let request = request(method, path, query, &headers, body)?;
    read_value(client.request(request).await?).await
}
