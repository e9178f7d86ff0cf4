//! The endpoints to try for an image, in order: mirrors first, then its own registry. No I/O.

use super::registries::{Registries, Tls, rewrite};
use super::{Credentials, Keyring};
use coracle_oci::Reference;
use coracle_oci::reference::is_loopback;

/// The host of `docker.io`.
const HUB_HOST: &str = "registry-1.docker.io";

/// Maximum mirrors tried for one image, because each costs a slow link a connection.
const MIRRORS_MAX: usize = 16;

/// A registry or mirror that may have the image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    /// Base URL `https://host:port/v2`, without a trailing slash.
    pub base: String,
    /// `host:port` of the URL.
    pub host: String,
    /// The repository on this endpoint.
    pub repository: String,
    pub is_mirror: bool,
    pub tls: Option<Tls>,
    /// Credentials to try in order; anonymous access is tried last.
    pub credentials: Vec<Credentials>,
}

/// The endpoints for `name`. `pod` has the credentials of the pod, `node` those of the node's docker configuration.
pub fn endpoints(
    name: &Reference,
    registries: &Registries,
    pod: &Keyring,
    node: &Keyring,
) -> Result<Vec<Endpoint>, String> {
    let mut found = Vec::new();
    let mirror = registries
        .mirrors
        .get(name.registry())
        .or_else(|| registries.mirrors.get("*"));
    let addresses = mirror.map(|mirror| mirror.endpoint.as_slice());
    for address in addresses.unwrap_or_default().iter().take(MIRRORS_MAX) {
        let (base, host) = parse_address(address).ok_or_else(|| {
            format!("the mirror {address:?} is not a valid address such as https://host:port")
        })?;
        let repository = match mirror {
            Some(mirror) => rewrite(&mirror.rewrite, name.path()),
            None => name.path().to_owned(),
        };
        // A registry listed as its own mirror (k3s's way to enable plain HTTP) keeps its names for credentials.
        let own = host == registry_host(name);
        let hosts = settings_names(name, &host, own);
        found.push(endpoint(
            (base, host.clone()),
            repository,
            true,
            &hosts,
            registries,
            (pod, node),
        ));
    }
    let host = registry_host(name);
    let hosts = settings_names(name, &host, true);
    // Use plain HTTP only for this machine, as docker does, unless the registry has TLS settings.
    let scheme = if is_loopback(&host) && registries.tls(&hosts).is_none() {
        "http"
    } else {
        "https"
    };
    let base = format!("{scheme}://{host}/v2");
    if !found.iter().any(|endpoint| endpoint.base == base) {
        found.push(endpoint(
            (base, host.clone()),
            name.path().to_owned(),
            false,
            &hosts,
            registries,
            (pod, node),
        ));
    }
    Ok(found)
}

fn endpoint(
    (base, host): (String, String),
    repository: String,
    is_mirror: bool,
    hosts: &[&str],
    registries: &Registries,
    (pod, node): (&Keyring, &Keyring),
) -> Endpoint {
    let mut credentials: Vec<Credentials> = Vec::new();
    let of = |keyring: &Keyring| {
        let found = hosts.first().map(|host| keyring.lookup(host, &repository));
        found.unwrap_or_default()
    };
    for found in of(pod)
        .into_iter()
        .chain(registries.credentials(hosts))
        .chain(of(node))
    {
        if !credentials.contains(&found) {
            credentials.push(found);
        }
    }
    Endpoint {
        base,
        host,
        repository,
        is_mirror,
        tls: registries.tls(hosts).cloned(),
        credentials,
    }
}

fn registry_host(name: &Reference) -> String {
    match name.registry() {
        "docker.io" => HUB_HOST.to_owned(),
        other => other.to_owned(),
    }
}

/// Names under which an endpoint's settings may be listed; credentials are looked up by the first one.
fn settings_names<'a>(name: &'a Reference, host: &'a str, own: bool) -> Vec<&'a str> {
    if own && host == HUB_HOST {
        vec![name.registry(), host, "index.docker.io"]
    } else {
        vec![host]
    }
}

/// Parses a mirror's address to its base URL and host: `https://host/path`, `http://host`, `host:port`.
fn parse_address(text: &str) -> Option<(String, String)> {
    let text = if text.contains("://") {
        text.to_owned()
    } else {
        let host = text.split('/').next().unwrap_or_default();
        let scheme = if is_loopback(host) { "http" } else { "https" };
        format!("{scheme}://{text}")
    };
    let url = reqwest::Url::parse(&text).ok()?;
    if !matches!(url.scheme(), "http" | "https")
        || url.query().is_some()
        || url.fragment().is_some()
    {
        return None;
    }
    // Credentials must be in `configs`, which error messages do not show.
    if !url.username().is_empty() || url.password().is_some() {
        return None;
    }
    let mut host = url.host_str()?.to_owned();
    if let Some(port) = url.port() {
        host = format!("{host}:{port}");
    }
    let host = if host == "docker.io" {
        HUB_HOST.to_owned()
    } else {
        host
    };
    let path = match url.path().trim_end_matches('/') {
        "" => "/v2",
        path => path,
    };
    Some((format!("{}://{host}{path}", url.scheme()), host))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bases(name: &str, registries: &str) -> Vec<String> {
        let registries = Registries::parse(registries).unwrap();
        let none = Keyring::default();
        endpoints(&Reference::parse(name).unwrap(), &registries, &none, &none)
            .unwrap()
            .into_iter()
            .map(|endpoint| format!("{} {}", endpoint.base, endpoint.repository))
            .collect()
    }

    #[test]
    fn mirrors_come_first_and_the_registry_last() {
        assert_eq!(
            bases("busybox", ""),
            ["https://registry-1.docker.io/v2 library/busybox"]
        );
        assert_eq!(
            bases("localhost:5000/x", ""),
            ["http://localhost:5000/v2 x"]
        );
        assert_eq!(
            bases(
                "localhost:5000/x",
                "configs: {'localhost:5000': {tls: {ca_file: /a}}}"
            ),
            ["https://localhost:5000/v2 x"]
        );
        let mirrors = "
mirrors:
  docker.io:
    endpoint: ['http://m.lan:5000', 'proxy.lan/hub/v2/']
    rewrite: {'^library/(.*)': 'hub/$1'}
  'r.lan:5000': {endpoint: ['http://r.lan:5000']}
  '*': {endpoint: ['https://all.lan']}
";
        assert_eq!(
            bases("busybox", mirrors),
            [
                "http://m.lan:5000/v2 hub/busybox",
                "https://proxy.lan/hub/v2 hub/busybox",
                "https://registry-1.docker.io/v2 library/busybox"
            ]
        );
        assert_eq!(
            bases("r.lan:5000/a", mirrors),
            ["http://r.lan:5000/v2 a", "https://r.lan:5000/v2 a"]
        );
        assert_eq!(
            bases("ghcr.io/a/b", mirrors),
            ["https://all.lan/v2 a/b", "https://ghcr.io/v2 a/b"]
        );
        let none = Keyring::default();
        for bad in ["ftp://x", "https://u:p@x", "http://", "https://x/?q"] {
            let registries =
                Registries::parse(&format!("mirrors: {{'*': {{endpoint: ['{bad}']}}}}")).unwrap();
            let name = Reference::parse("a").unwrap();
            assert!(
                endpoints(&name, &registries, &none, &none).is_err(),
                "{bad}"
            );
        }
    }

    #[test]
    fn credentials_are_ordered_and_sent_only_to_their_host() {
        let login = |username: &str| Credentials::Login {
            username: username.to_owned(),
            password: "p".to_owned(),
        };
        let ring = |key: &str, username: &str| {
            let mut ring = Keyring::default();
            let text =
                serde_json::json!({key: {"username": username, "password": "p"}}).to_string();
            ring.add_dockercfg(text.as_bytes()).unwrap();
            ring
        };
        let registries = Registries::parse(
            "mirrors: {docker.io: {endpoint: ['https://m.lan']}}
configs:
  docker.io: {auth: {username: file, password: p}}
  m.lan: {auth: {username: mirror, password: p}}",
        )
        .unwrap();
        let found = endpoints(
            &Reference::parse("busybox").unwrap(),
            &registries,
            &ring("docker.io", "pod"),
            &ring("https://index.docker.io/v1/", "node"),
        )
        .unwrap();
        assert_eq!(found[0].credentials, [login("mirror")]);
        assert_eq!(
            found[1].credentials,
            [login("pod"), login("file"), login("node")]
        );
    }
}
