//! The settings of alerts. They are in a Secret, because whoever has a webhook's URL can post to it.

use coracle_client::outside::{Trust, Url};
use coracle_records::generation::ServingMode;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const NAMESPACE: &str = "kube-system";
pub const SECRET: &str = "coracle-alerts";
const KEY: &str = "alerts.json";

const NAME_CHARS_MAX: usize = 100;
const URL_BYTES_MAX: usize = 4096;
const SECONDS_MAX: u64 = 7 * 24 * 3600;

/// The form of a webhook's requests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Format {
    #[default]
    Json,
    Ntfy,
    Slack,
    Alertmanager,
}

/// Without `Debug`, which would log the URLs.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Settings {
    /// The cluster's name in messages.
    pub name: String,
    pub url: Option<String>,
    pub format: Format,
    /// How long a problem must last, and how long it must be gone.
    pub after_seconds: u64,
    /// Whether `json` also has messages that only name ended problems, with the state `firing`.
    #[serde(default = "crate::migration::reports_each_end")]
    pub reports_each_end: bool,
    pub heartbeat_url: Option<String>,
    pub heartbeat_seconds: u64,
    /// Certificates in PEM that are trusted beside the host's.
    pub authority: Option<String>,
}

impl Default for Settings {
    fn default() -> Settings {
        // A restart of the node process takes less than these 20 s.
        Settings {
            name: "coracle".to_owned(),
            url: None,
            format: Format::Json,
            after_seconds: 20,
            reports_each_end: false,
            heartbeat_url: None,
            heartbeat_seconds: 300,
            authority: None,
        }
    }
}

/// The only part of a URL that may be shown.
pub fn host_of(url: &str) -> String {
    Url::parse(url)
        .ok()
        .and_then(|url| url.host_str().map(str::to_owned))
        .unwrap_or_default()
}

impl Settings {
    /// Errors do not quote the Secret.
    pub fn read(secret: &Secret) -> Result<Settings, String> {
        let data = secret.data.as_ref().and_then(|data| data.get(KEY));
        let settings = data.and_then(|data| serde_json::from_slice::<Settings>(&data.0).ok());
        let settings = settings
            .ok_or_else(|| format!("the Secret {NAMESPACE}/{SECRET} has no valid {KEY}"))?;
        settings.check()?;
        Ok(settings)
    }

    /// An unconfirmed cluster marks its messages. Its heartbeat would hide the death of the original.
    pub fn in_mode(mut self, mode: ServingMode) -> Settings {
        if !mode.is_authoritative() {
            self.name += " (unconfirmed restore)";
            self.heartbeat_url = None;
        }
        self
    }

    pub fn check(&self) -> Result<(), String> {
        for (what, url) in [("webhook", &self.url), ("heartbeat", &self.heartbeat_url)] {
            let is_valid = |url: &String| {
                url.len() <= URL_BYTES_MAX
                    && !url.contains(char::is_whitespace)
                    && Url::parse(url)
                        .is_ok_and(|url| matches!(url.scheme(), "http" | "https") && url.has_host())
            };
            if !url.as_ref().is_none_or(is_valid) {
                return Err(format!(
                    "the {what}'s URL must begin with https:// or http://, and have no spaces and at most {URL_BYTES_MAX} bytes"
                ));
            }
        }
        if !(1..=NAME_CHARS_MAX).contains(&self.name.chars().count())
            || self.name.contains(char::is_control)
        {
            return Err(format!(
                "the name must be one line of 1 to {NAME_CHARS_MAX} characters"
            ));
        }
        if self.after_seconds > SECONDS_MAX || !(1..=SECONDS_MAX).contains(&self.heartbeat_seconds)
        {
            return Err(
                "times may be a week at most, and the heartbeat's must be a second at least"
                    .to_owned(),
            );
        }
        Trust::adding(self.authority.as_deref()).map_err(|why| format!("the authority: {why}"))?;
        Ok(())
    }

    pub fn to_secret(&self) -> Secret {
        let json = serde_json::to_vec(self).unwrap_or_default();
        Secret {
            metadata: ObjectMeta {
                name: Some(SECRET.to_owned()),
                namespace: Some(NAMESPACE.to_owned()),
                ..ObjectMeta::default()
            },
            data: Some(BTreeMap::from([(
                KEY.to_owned(),
                k8s_openapi::ByteString(json),
            )])),
            ..Secret::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #[test]
        fn errors_do_not_show_the_url(before in "(https?://|ftp://|)\\PC{0,9}") {
            let settings = Settings { url: Some(format!("{before}/sesame")), ..Settings::default() };
            match Settings::read(&settings.to_secret()) {
                Ok(read) => proptest::prop_assert!(read == settings && before.starts_with("http")),
                Err(error) => proptest::prop_assert!(!error.contains("sesame")),
            }
        }
    }
}
