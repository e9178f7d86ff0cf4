//! `registries.yaml`: mirrors, credentials and TLS of registries, in the format k3s has.
//! <https://docs.k3s.io/installation/private-registry>
//!
//! ```yaml
//! mirrors:
//!   docker.io:
//!     endpoint: ["https://mirror.lan:5000"]
//!     rewrite: {"^library/(.*)": "hub/$1"}
//! configs:
//!   mirror.lan:5000:
//!     auth: {username: u, password: p}
//!     tls: {ca_file: /etc/ssl/mirror.pem}
//! # Not in k3s: images that garbage collection keeps.
//! pinned: ["registry.example/base/*"]
//! ```

use super::keyring::{Credentials, decode_auth};
use coracle_object::documents::{self, or_default};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::path::PathBuf;

/// The whole file. Unknown fields are an error, so that a misspelt setting is not ignored.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Registries {
    /// By the registry in the image's name; `*` for all others.
    #[serde(deserialize_with = "entries")]
    pub mirrors: BTreeMap<String, Mirror>,
    /// By host (and port) of an endpoint; `*` for all others.
    #[serde(deserialize_with = "by_host")]
    pub configs: BTreeMap<String, Config>,
    /// Names or patterns of images that garbage collection must keep.
    #[serde(deserialize_with = "texts")]
    pub pinned: Vec<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mirror {
    /// Addresses in the order to try them; the registry itself is tried last.
    #[serde(alias = "endpoints")]
    #[serde(deserialize_with = "texts")]
    pub endpoint: Vec<String>,
    /// Regular expressions that rewrite the repository, only for the mirrors.
    #[serde(deserialize_with = "or_default")]
    pub rewrite: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Config {
    pub auth: Option<Login>,
    pub tls: Option<Tls>,
}

/// Not shown by `Debug`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Login {
    #[serde(deserialize_with = "or_default")]
    username: String,
    #[serde(deserialize_with = "or_default")]
    password: String,
    #[serde(deserialize_with = "or_default")]
    auth: String,
    #[serde(alias = "identitytoken")]
    #[serde(deserialize_with = "or_default")]
    identity_token: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("…")
    }
}

/// TLS settings of an endpoint.
#[derive(Debug, Default, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Tls {
    #[serde(deserialize_with = "path")]
    pub ca_file: Option<PathBuf>,
    #[serde(deserialize_with = "path")]
    pub cert_file: Option<PathBuf>,
    #[serde(deserialize_with = "path")]
    pub key_file: Option<PathBuf>,
    #[serde(deserialize_with = "or_default")]
    pub insecure_skip_verify: bool,
}

/// A key without a value has the default settings.
fn entries<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<BTreeMap<String, T>, D::Error> {
    let all: BTreeMap<String, Option<T>> = or_default(from)?;
    Ok(all
        .into_iter()
        .map(|(key, value)| (key, value.unwrap_or_default()))
        .collect())
}

/// Keys may be URLs, as in docker's own file.
fn by_host<'de, D: Deserializer<'de>>(from: D) -> Result<BTreeMap<String, Config>, D::Error> {
    let all: BTreeMap<String, Option<Config>> = or_default(from)?;
    let host = |key: &str| {
        let rest = key.split_once("://").map_or(key, |(_, rest)| rest);
        rest.split('/').next().unwrap_or(rest).to_owned()
    };
    Ok(all
        .into_iter()
        .filter_map(|(key, config)| Some((host(&key), config?)))
        .collect())
}

fn texts<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let all: Vec<Option<String>> = or_default(from)?;
    Ok(all
        .into_iter()
        .flatten()
        .filter(|text| !text.is_empty())
        .collect())
}

fn path<'de, D: Deserializer<'de>>(from: D) -> Result<Option<PathBuf>, D::Error> {
    let text: String = or_default(from)?;
    Ok((!text.is_empty()).then(|| text.into()))
}

impl Registries {
    /// Parses the file's text. The error has the cause and the line.
    pub fn parse(text: &str) -> Result<Registries, String> {
        let read = documents::single(
            text,
            coracle_object::decode::typed_yaml::<Option<Registries>>,
        );
        let registries = read
            .map_err(|error| error.to_string())?
            .flatten()
            .unwrap_or_default();
        for mirror in registries.mirrors.values() {
            for pattern in mirror.rewrite.keys() {
                regex::Regex::new(pattern)
                    .map_err(|error| format!("rewrite {pattern:?}: {error}"))?;
            }
        }
        Ok(registries)
    }

    /// The settings of an endpoint with any of these names.
    fn config(&self, hosts: &[&str]) -> Option<&Config> {
        hosts
            .iter()
            .find_map(|host| self.configs.get(*host))
            .or_else(|| self.configs.get("*"))
    }

    pub fn tls(&self, hosts: &[&str]) -> Option<&Tls> {
        self.config(hosts)?.tls.as_ref()
    }

    pub fn credentials(&self, hosts: &[&str]) -> Option<Credentials> {
        let auth = self.config(hosts)?.auth.as_ref()?;
        if !auth.identity_token.is_empty() {
            return Some(Credentials::Identity {
                token: auth.identity_token.clone(),
            });
        }
        if !auth.username.is_empty() || !auth.password.is_empty() {
            return Some(Credentials::Login {
                username: auth.username.clone(),
                password: auth.password.clone(),
            });
        }
        decode_auth(&auth.auth)
    }
}

/// Rewrites the repository with the first matching expression, in Go's `$1` notation. Without a match it is unchanged.
pub fn rewrite(rules: &BTreeMap<String, String>, repository: &str) -> String {
    for (pattern, replacement) in rules {
        // The patterns were validated when the file was read.
        let Ok(pattern) = regex::Regex::new(pattern) else {
            continue;
        };
        if pattern.is_match(repository) {
            return pattern
                .replace_all(repository, replacement.as_str())
                .into_owned();
        }
    }
    repository.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_k3s_example_is_parsed() {
        let text = r#"
mirrors:
  docker.io:
    endpoint:
      - "https://registry.example.com:5000"
    rewrite:
      "^rancher/(.*)": "mirrorproject/rancher-images/$1"
  "*":
    endpoint: ["https://all.example.com"]
configs:
  "registry.example.com:5000":
    auth:
      username: xxxxxx
      password: yyyyyy
    tls:
      cert_file: /c
      key_file: /k
      ca_file: /a
  other:
    tls: {insecure_skip_verify: true}
"#;
        let read = Registries::parse(text).unwrap();
        assert!(!format!("{read:?}").contains("yyyyyy"));
        let rules = &read.mirrors["docker.io"].rewrite;
        assert_eq!(
            rewrite(rules, "rancher/pause"),
            "mirrorproject/rancher-images/pause"
        );
        assert_eq!(rewrite(rules, "library/busybox"), "library/busybox");
        assert!(read.tls(&["other"]).unwrap().insecure_skip_verify);
        assert_eq!(
            read.credentials(&["registry.example.com:5000"]),
            Some(Credentials::Login {
                username: "xxxxxx".into(),
                password: "yyyyyy".into()
            })
        );
        assert!(read.credentials(&["other"]).is_none());
    }

    #[test]
    fn mistakes_are_reported() {
        for (text, why) in [
            ("mirors: {}", "mirors"),
            ("mirrors: {a: {endpoints: [x], rewrit: {}}}", "rewrit"),
            ("mirrors: {a: {rewrite: {'(': x}}}", "rewrite"),
            ("mirrors: [", ""),
            (
                "---\nmirrors:\n  a:\n    endpoint: x",
                "line 4: expected a list here",
            ),
            (
                "mirrors: [a]",
                "line 1: expected entries of the form `name: value`",
            ),
            ("configs:\n  a:\n  a:", "key \"a\" already set in map"),
            ("mirrors:\n---\nconfigs:", "line 2: a second document"),
        ] {
            let error = Registries::parse(text).unwrap_err();
            assert!(error.contains(why), "{error}");
        }
    }

    #[test]
    fn empty_means_absent() {
        for empty in [
            "",
            "\n# nothing\n",
            "---\n",
            "~",
            "mirrors:\nconfigs:\npinned:\n---\n",
        ] {
            assert!(Registries::parse(empty).unwrap().mirrors.is_empty());
        }
        let text = "mirrors:\n  '*':\n  a:\n    endpoint:\n    rewrite:\n  b:\n    endpoint:\n    -\n    - x\nconfigs:\n  c:\n  \
                    https://d/v1/:\n    auth: {username: u, password: 0123, auth: }\n    tls: {ca_file: '', key_file: , insecure_skip_verify: }\n";
        let read = Registries::parse(text).unwrap();
        let endpoints: Vec<usize> = read
            .mirrors
            .values()
            .map(|mirror| mirror.endpoint.len())
            .collect();
        assert_eq!(endpoints, [0, 0, 1]);
        assert_eq!(read.tls(&["d"]), Some(&Tls::default()));
        let login = Credentials::Login {
            username: "u".into(),
            password: "0123".into(),
        };
        assert_eq!(read.credentials(&["d"]), Some(login));
    }
}
