//! Takes a site's sealing key from the hub. A person must confirm it, because the hub could name a key of its own.

use crate::confirm;
use anyhow::{Context, ensure};
use coracle_channel::SitePublicKey;
use coracle_client::optional;
use coracle_hub_api::Site;
use coracle_hub_api::report::Report;
use coracle_kubectl::connect::ClientArgs;

/// 96 bits, so that nobody can make another key that begins with them.
const FINGERPRINT_DIGITS: usize = 24;

/// The beginning of a key as `coracle release site-key` prints it.
#[derive(Debug, Clone)]
pub struct Fingerprint(String);

impl std::str::FromStr for Fingerprint {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Fingerprint, anyhow::Error> {
        let digits = text.trim().trim_start_matches("x25519:").to_lowercase();
        ensure!(
            digits.len() >= FINGERPRINT_DIGITS
                && digits.chars().all(|digit| digit.is_ascii_hexdigit()),
            "it must be at least the first {FINGERPRINT_DIGITS} digits that `coracle release site-key` prints at the site"
        );
        Ok(Fingerprint(format!("x25519:{digits}")))
    }
}

impl Fingerprint {
    pub fn matches(&self, key: &str) -> bool {
        key.starts_with(&self.0)
    }
}

/// It is empty unless an approved site has this name.
pub async fn report_of(site: &str, client: &ClientArgs) -> Result<Report, anyhow::Error> {
    let found = optional(client.connect()?.client.get::<Site>(None, site).await)?;
    let report = found
        .filter(Site::is_approved)
        .and_then(|site| site.status.report);
    Ok(report.unwrap_or_default())
}

/// Asks at the terminal if there is no fingerprint.
pub fn confirmed(
    site: &str,
    report: &Report,
    fingerprint: Option<&Fingerprint>,
) -> Result<SitePublicKey, anyhow::Error> {
    let key: SitePublicKey = report.sealing_key.parse().ok().with_context(|| {
        format!("the hub has no sealing key of {site}; it must be an approved site with --release-channel, see `coracle site ls`")
    })?;

    if let Some(fingerprint) = fingerprint {
        ensure!(
            fingerprint.matches(&key.to_string()),
            "the hub names the sealing key {key} for {site}, which does not match --fingerprint; nothing was changed"
        );
        return Ok(key);
    }

    let request = format!(
        "The hub names the sealing key {key} for {site}. Compare it with `coracle release site-key` at the site, and not through the hub."
    );
    confirm::ask(
        &request,
        &format!("--fingerprint and its first {FINGERPRINT_DIGITS} digits"),
    )?;
    Ok(key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_and_matching_fingerprint_confirms_a_key() {
        let report = Report {
            sealing_key: format!("x25519:{}", "ab".repeat(32)),
            ..Report::default()
        };
        let confirms = |text: &str| {
            text.parse()
                .is_ok_and(|fingerprint| confirmed("shop", &report, Some(&fingerprint)).is_ok())
        };

        assert!(confirms(&report.sealing_key));
        assert!(confirms(&"AB".repeat(12)));
        for text in ["", "x25519:", &"ab".repeat(11), &"ba".repeat(12)] {
            assert!(!confirms(text), "{text}");
        }
    }
}
