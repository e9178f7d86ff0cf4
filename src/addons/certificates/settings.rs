//! The cluster's authorities, as `coracle tls` stores them.

use crate::credentials::TsigKey;
use crate::{Error, store};
use coracle_client::Client;
use coracle_object::json_fields::text;
use instant_acme::LetsEncrypt;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// In `kube-system`, with one key for each [`Issuer`].
pub const SECRET: &str = "coracle-tls";
pub const LETS_ENCRYPT: &str = LetsEncrypt::Production.url();
pub const LETS_ENCRYPT_STAGING: &str = LetsEncrypt::Staging.url();
pub const CLOUDFLARE_API: &str = "https://api.cloudflare.com/client/v4";
/// Domains of LANs, for which no public authority issues certificates.
pub const PRIVATE_DOMAINS: [&str; 7] = [
    "lan",
    "local",
    "home",
    "home.arpa",
    "internal",
    "localdomain",
    "localhost",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Issuer {
    Acme,
    Local,
}

impl Issuer {
    pub const fn name(self) -> &'static str {
        match self {
            Issuer::Acme => "acme",
            Issuer::Local => "local",
        }
    }
}

/// Why browsers do not trust the certificate for a public name.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Distrust {
    #[error("its certificate is from the staging directory, which no browser trusts")]
    Staging,
    #[error("its certificate is from the local authority, which only your own devices trust")]
    Local,
}

impl Distrust {
    pub fn advice(&self) -> &'static str {
        match self {
            Distrust::Staging => "run `coracle tls acme --agree-tos --staging=false`",
            Distrust::Local => {
                "run `coracle tls local --domain` with the other domains, or with \"\" for none"
            }
        }
    }
}

#[derive(Default)]
pub struct Settings {
    pub acme: Option<Acme>,
    pub local: Option<Local>,
    /// Changes with the settings.
    pub version: String,
}

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Acme {
    pub directory: String,
    pub email: Option<String>,
    /// One of the directory's `meta.profiles`. `None`: the authority's default.
    pub profile: Option<String>,
    /// Authorities in PEM, which are trusted beside the host's.
    pub ca_bundle: Option<String>,
    pub external_account: Option<ExternalAccount>,
    /// `None`: HTTP-01.
    pub dns: Option<DnsProvider>,
    /// Empty: the node's.
    #[serde(default)]
    pub resolvers: Vec<SocketAddr>,
}

/// RFC 8555, section 7.3.4.
#[derive(Clone, Serialize, Deserialize)]
pub struct ExternalAccount {
    pub id: String,
    pub key: Vec<u8>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum DnsProvider {
    Cloudflare(Cloudflare),
    Rfc2136(Rfc2136),
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Cloudflare {
    pub api: String,
    pub token: String,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Rfc2136 {
    pub host: String,
    pub port: u16,
    pub key: TsigKey,
}

#[derive(Default, Serialize, Deserialize)]
pub struct Local {
    /// Beside [`PRIVATE_DOMAINS`].
    pub domains: Vec<String>,
    /// A digest of the authority's certificate, so that a new authority replaces all certificates.
    pub authority: String,
}

impl Settings {
    /// `secret` is null if it does not exist.
    pub fn read(secret: &Value) -> Result<Settings, Error> {
        Ok(Settings {
            acme: store::decode(secret, Issuer::Acme.name())?,
            local: store::decode(secret, Issuer::Local.name())?,
            version: text(secret, "/metadata/resourceVersion").to_owned(),
        })
    }

    /// For `tls off`, which must work when those are damaged.
    pub fn read_undamaged(secret: &Value) -> Settings {
        Settings {
            acme: store::decode(secret, Issuer::Acme.name()).unwrap_or_default(),
            local: store::decode(secret, Issuer::Local.name()).unwrap_or_default(),
            ..Settings::default()
        }
    }

    pub fn is_off(&self) -> bool {
        self.acme.is_none() && self.local.is_none()
    }

    /// Whether ACME's challenges are answered by DNS-01.
    pub(crate) fn has_dns(&self) -> bool {
        self.acme.as_ref().is_some_and(|acme| acme.dns.is_some())
    }

    /// The configured authority that is responsible for `name`.
    pub(crate) fn issuer_for(&self, name: &str) -> Option<Issuer> {
        if let Some(local) = &self.local
            && (is_private(name) || local.domains.iter().any(|domain| is_in(name, domain)))
        {
            return Some(Issuer::Local);
        }

        // Another directory may be the LAN's own authority.
        let is_public =
            [LETS_ENCRYPT, LETS_ENCRYPT_STAGING].contains(&self.acme.as_ref()?.directory.as_str());
        (!(is_public && is_private(name))).then_some(Issuer::Acme)
    }

    pub(crate) fn distrust(&self, name: &str) -> Option<Distrust> {
        match self.issuer_for(name)? {
            Issuer::Local => (!is_private(name)).then_some(Distrust::Local),
            Issuer::Acme => {
                (self.authority(Issuer::Acme) == LETS_ENCRYPT_STAGING).then_some(Distrust::Staging)
            }
        }
    }

    /// Identifies the authority in records.
    pub(crate) fn authority(&self, issuer: Issuer) -> &str {
        match issuer {
            Issuer::Acme => self.acme.as_ref().map_or("", |acme| &acme.directory),
            Issuer::Local => self.local.as_ref().map_or("", |local| &local.authority),
        }
    }
}

/// Replaces the settings of one issuer.
pub async fn save(client: &Client, issuer: Issuer, settings: &impl Serialize) -> Result<(), Error> {
    let data = json!({issuer.name(): store::encode(settings)?});
    Ok(store::set_keys(client, store::OWN_SECRETS, SECRET, data).await?)
}

pub(crate) fn is_private(name: &str) -> bool {
    !name.contains('.') || PRIVATE_DOMAINS.iter().any(|domain| is_in(name, domain))
}

pub(crate) fn is_in(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}
