//! Reads kubeconfig files: the server, its CA and the user's credentials.
//! <https://kubernetes.io/docs/concepts/configuration/organize-cluster-access-kubeconfig/>

mod exec_plugin;

use base64::Engine;
use coracle_object::{decode, documents, text};
use serde::Deserialize;
use std::path::{Path, PathBuf};

/// Largest file; enough for hundreds of clusters.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Why the kubeconfig gives no usable server.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum KubeconfigError {
    #[error("cannot read {path}: {cause}")]
    Read { path: String, cause: String },
    #[error("{path} is not a kubeconfig: {cause}")]
    Parse { path: String, cause: String },
    #[error("no kubeconfig found in {0}: start the node, or set --kubeconfig or KUBECONFIG")]
    None(String),
    #[error("the kubeconfig has no current-context: choose one with --context")]
    NoContext,
    /// `what` is `context`, `cluster` or `user`.
    #[error("the kubeconfig has no {what} named {name:?}")]
    Missing { what: &'static str, name: String },
    #[error("the credential plugin {command} has failed: {cause}")]
    Plugin { command: String, cause: String },
    #[error("{0} in the kubeconfig is not base64")]
    Base64(&'static str),
    #[error("the kubeconfig's {0} is not supported by coracle: {1}")]
    Unsupported(&'static str, &'static str),
}

/// Where to look for kubeconfig files.
#[derive(Debug, Clone, Default)]
pub struct Sources {
    /// `--kubeconfig`: only this file.
    pub explicit: Option<PathBuf>,
    /// `KUBECONFIG`: a list of files; the first one that defines a name wins.
    pub environment: Option<String>,
    pub home: Option<PathBuf>,
    /// `<data_dir>/admin.kubeconfig` is the last choice.
    pub data_dir: Option<PathBuf>,
    /// `KUBERNETES_SERVICE_HOST` and `KUBERNETES_SERVICE_PORT`, which are set in pods.
    pub service: Option<(String, String)>,
    /// The directory with a pod's token ([`POD_CREDENTIALS`]).
    pub pod_credentials: PathBuf,
}

/// <https://kubernetes.io/docs/tasks/run-application/access-api-from-pod/>
pub const POD_CREDENTIALS: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// A server with its credentials. PEM data comes from files or from the kubeconfig itself.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Endpoint {
    /// `https://127.0.0.1:6443`
    pub server: String,
    /// Name to expect in the server's certificate, if it differs from the host.
    pub tls_server_name: Option<String>,
    pub certificate_authority: Option<Vec<u8>>,
    /// Client certificate chain and private key.
    pub client_certificate: Option<(Vec<u8>, Vec<u8>)>,
    pub token: Option<String>,
    /// Default namespace of commands.
    pub namespace: Option<String>,
    /// The plugin or the token file that renews the credentials, as the `user` of a kubeconfig.
    pub credential_source: Option<serde_json::Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct File {
    #[serde(deserialize_with = "documents::or_default")]
    clusters: Vec<NamedCluster>,
    #[serde(deserialize_with = "documents::or_default")]
    users: Vec<NamedUser>,
    #[serde(deserialize_with = "documents::or_default")]
    contexts: Vec<NamedContext>,
    current_context: Option<String>,
}

#[derive(Debug, Deserialize)]
struct NamedCluster {
    name: String,
    cluster: Cluster,
}

#[derive(Debug, Deserialize)]
struct NamedUser {
    name: String,
    #[serde(default)]
    user: Option<User>,
}

#[derive(Debug, Deserialize)]
struct NamedContext {
    name: String,
    context: Context,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct Cluster {
    server: String,
    certificate_authority: Option<PathBuf>,
    certificate_authority_data: Option<String>,
    tls_server_name: Option<String>,
    insecure_skip_tls_verify: Option<bool>,
    proxy_url: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct User {
    client_certificate: Option<PathBuf>,
    client_certificate_data: Option<String>,
    client_key: Option<PathBuf>,
    client_key_data: Option<String>,
    token: Option<String>,
    #[serde(rename = "tokenFile")]
    token_file: Option<PathBuf>,
    username: Option<String>,
    exec: Option<exec_plugin::Plugin>,
    auth_provider: Option<serde_json::Value>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Context {
    cluster: String,
    user: Option<String>,
    namespace: Option<String>,
}

/// Finds and merges the files, then resolves `context` or the current context.
pub fn load(sources: &Sources, context: Option<&str>) -> Result<Endpoint, KubeconfigError> {
    let files = match find_files(sources) {
        Err(nothing @ KubeconfigError::None(_)) => {
            return pod_endpoint(sources)?.ok_or(nothing);
        }
        files => files?,
    };
    let mut merged = File::default();
    for path in files {
        let file = read(&path)?;
        let path = std::path::absolute(&path).unwrap_or(path);
        let base = path.parent().unwrap_or(Path::new("."));
        merge(&mut merged, with_absolute_paths(file, base));
    }
    resolve(merged, context)
}

/// The endpoint for a process in a pod; `None` outside of pods.
fn pod_endpoint(sources: &Sources) -> Result<Option<Endpoint>, KubeconfigError> {
    let Some((host, port)) = &sources.service else {
        return Ok(None);
    };
    let token_path = sources.pod_credentials.join("token");
    if !token_path.exists() {
        return Ok(None);
    }
    let host = if host.contains(':') {
        format!("[{host}]")
    } else {
        host.clone()
    };
    Ok(Some(Endpoint {
        server: format!("https://{host}:{port}"),
        certificate_authority: Some(read_bytes(&sources.pod_credentials.join("ca.crt"))?),
        token: Some(read_line(&token_path)?),
        namespace: read_line(&sources.pod_credentials.join("namespace")).ok(),
        ..Endpoint::default()
    }))
}

fn find_files(sources: &Sources) -> Result<Vec<PathBuf>, KubeconfigError> {
    if let Some(path) = &sources.explicit {
        return Ok(vec![path.clone()]);
    }
    if let Some(variable) = sources
        .environment
        .as_deref()
        .filter(|list| !list.is_empty())
    {
        let listed: Vec<PathBuf> = std::env::split_paths(variable)
            .filter(|path| !path.as_os_str().is_empty())
            .collect();
        // Like kubectl, ignore files of the list that do not exist.
        let present: Vec<PathBuf> = listed
            .iter()
            .filter(|path| path.exists())
            .cloned()
            .collect();
        if present.is_empty() {
            return Err(KubeconfigError::None(variable.to_owned()));
        }
        return Ok(present);
    }
    let candidates: Vec<PathBuf> = [
        sources
            .home
            .as_ref()
            .map(|home| home.join(".kube").join("config")),
        sources
            .data_dir
            .as_ref()
            .map(|dir| dir.join("admin.kubeconfig")),
    ]
    .into_iter()
    .flatten()
    .collect();
    if let Some(path) = candidates.iter().find(|path| path.exists()) {
        return Ok(vec![path.clone()]);
    }
    let paths: Vec<String> = candidates
        .iter()
        .map(|path| path.display().to_string())
        .collect();
    Err(KubeconfigError::None(paths.join(", ")))
}

fn read(path: &Path) -> Result<File, KubeconfigError> {
    let wrong = |cause: String| KubeconfigError::Parse {
        path: path.display().to_string(),
        cause,
    };
    let text = text::decode(read_bytes(path)?).map_err(|cause| wrong(cause.to_string()))?;
    parse(&text).map_err(wrong)
}

/// Reads a file with only a token or a name.
fn read_line(path: &Path) -> Result<String, KubeconfigError> {
    let text = text::decode(read_bytes(path)?).map_err(|cause| KubeconfigError::Read {
        path: path.display().to_string(),
        cause: cause.to_string(),
    })?;
    Ok(text.trim().to_owned())
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, KubeconfigError> {
    use std::io::Read;
    let failed = |cause: String| KubeconfigError::Read {
        path: path.display().to_string(),
        cause,
    };
    let file = std::fs::File::open(path).map_err(|cause| failed(cause.to_string()))?;
    let mut bytes = Vec::new();
    file.take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)
        .map_err(|cause| failed(cause.to_string()))?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(failed(format!("it is larger than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

fn parse(text: &str) -> Result<File, String> {
    let file = documents::single(text, decode::typed_yaml);
    file.map(Option::unwrap_or_default)
        .map_err(|error| error.to_string())
}

/// Resolves relative paths, which are relative to the kubeconfig's directory.
fn with_absolute_paths(mut file: File, base: &Path) -> File {
    let fix = |path: &mut Option<PathBuf>| {
        if let Some(path) = path.as_mut().filter(|path| path.is_relative()) {
            *path = base.join(&*path);
        }
    };
    for cluster in &mut file.clusters {
        fix(&mut cluster.cluster.certificate_authority);
    }
    for user in file.users.iter_mut().filter_map(|user| user.user.as_mut()) {
        fix(&mut user.client_certificate);
        fix(&mut user.client_key);
        fix(&mut user.token_file);
        if let Some(plugin) = user
            .exec
            .as_mut()
            .filter(|plugin| plugin.command.components().count() > 1)
        {
            plugin.command = base.join(&plugin.command);
        }
    }
    file
}

fn merge(into: &mut File, file: File) {
    into.clusters.extend(file.clusters);
    into.users.extend(file.users);
    into.contexts.extend(file.contexts);
    let set = |name: &Option<String>| name.as_ref().is_some_and(|name| !name.is_empty());
    if !set(&into.current_context) {
        into.current_context = file.current_context;
    }
}

fn resolve(file: File, context: Option<&str>) -> Result<Endpoint, KubeconfigError> {
    let name = context
        .map(str::to_owned)
        .or(file.current_context)
        .filter(|name| !name.is_empty())
        .ok_or(KubeconfigError::NoContext)?;
    let context = file
        .contexts
        .into_iter()
        .find(|entry| entry.name == name)
        .ok_or(KubeconfigError::Missing {
            what: "context",
            name,
        })?
        .context;
    let cluster = file
        .clusters
        .into_iter()
        .find(|entry| entry.name == context.cluster)
        .ok_or(KubeconfigError::Missing {
            what: "cluster",
            name: context.cluster,
        })?
        .cluster;
    let user = match context.user.filter(|name| !name.is_empty()) {
        None => User::default(),
        Some(name) => file
            .users
            .into_iter()
            .find(|entry| entry.name == name)
            .ok_or(KubeconfigError::Missing { what: "user", name })?
            .user
            .unwrap_or_default(),
    };
    refuse_unsupported(&cluster, &user)?;
    let certificate = data_or_file(
        user.client_certificate_data,
        user.client_certificate,
        "client-certificate-data",
    )?;
    let key = data_or_file(user.client_key_data, user.client_key, "client-key-data")?;
    let token_file = user.token_file.filter(|_| user.token.is_none());
    let token = match &token_file {
        Some(path) => Some(read_line(path)?),
        None => user.token,
    };
    let credential_source = token_file
        .filter(|_| certificate.is_none())
        .map(|path| serde_json::json!({"tokenFile": path.to_string_lossy()}));
    let mut endpoint = Endpoint {
        server: cluster.server.trim_end_matches('/').to_owned(),
        tls_server_name: cluster.tls_server_name,
        certificate_authority: data_or_file(
            cluster.certificate_authority_data,
            cluster.certificate_authority,
            "certificate-authority-data",
        )?,
        client_certificate: certificate.zip(key),
        token,
        namespace: context.namespace.filter(|namespace| !namespace.is_empty()),
        credential_source,
    };
    if let Some(plugin) = user
        .exec
        .filter(|_| endpoint.token.is_none() && endpoint.client_certificate.is_none())
    {
        plugin
            .sign_in(&mut endpoint)
            .map_err(|cause| KubeconfigError::Plugin {
                command: plugin.command.display().to_string(),
                cause,
            })?;
        endpoint.credential_source = Some(plugin.to_user());
    }
    Ok(endpoint)
}

fn refuse_unsupported(cluster: &Cluster, user: &User) -> Result<(), KubeconfigError> {
    let refused = [
        (
            cluster.insecure_skip_tls_verify == Some(true),
            "insecure-skip-tls-verify",
            "name the cluster's CA with certificate-authority",
        ),
        (
            cluster.proxy_url.is_some(),
            "proxy-url",
            "name a server that can be reached directly",
        ),
        (
            user.auth_provider.is_some(),
            "auth-provider",
            "use a client certificate or a token",
        ),
        (
            user.username.is_some(),
            "username",
            "use a client certificate or a token",
        ),
    ];
    match refused.into_iter().find(|(present, ..)| *present) {
        Some((_, field, instead)) => Err(KubeconfigError::Unsupported(field, instead)),
        None => Ok(()),
    }
}

/// Embedded data takes precedence over a file, as upstream documents.
fn data_or_file(
    data: Option<String>,
    file: Option<PathBuf>,
    field: &'static str,
) -> Result<Option<Vec<u8>>, KubeconfigError> {
    match (data.filter(|data| !data.is_empty()), file) {
        (Some(data), _) => base64::engine::general_purpose::STANDARD
            .decode(data.split_whitespace().collect::<String>())
            .map(Some)
            .map_err(|_| KubeconfigError::Base64(field)),
        (None, Some(path)) if !path.as_os_str().is_empty() => read_bytes(&path).map(Some),
        (None, _) => Ok(None),
    }
}

#[cfg(test)]
mod tests;
