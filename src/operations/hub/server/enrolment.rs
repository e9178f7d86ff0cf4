//! Finds the Site of a key, or creates a pending one for a key that has a token or a receipt.

use super::Hub;
use crate::protocol::{ANSWER_TIMEOUT, Hello, Refusal};
use crate::{OnDrop, definition};
use coracle_client::ClientError;
use coracle_hub_api::site::{ADDRESS_ANNOTATION, REENROL_ANNOTATION, SITES, TOKEN_ANNOTATION};
use coracle_hub_api::{Approval, Key, Site, token};
use coracle_records::join_token::text::Token;
use http::Method;
use k8s_openapi::Resource;
use serde_json::{Value, json};
use std::net::IpAddr;
use std::sync::Arc;
use tokio::time::timeout;

/// The length of a DNS label.
const NAME_CHARS_MAX: usize = 63;
/// How much of its fingerprint a site gets after a name that is taken. Nobody can forge the longer one.
const SUFFIX_CHARS: [usize; 2] = [6, 20];

/// A valid token's share of pending sites.
#[derive(Clone)]
struct Quota {
    token_id: String,
    max_pending: usize,
}

#[derive(Default)]
pub struct Enrolments {
    /// Sites that this server is creating, and that its cache may lack.
    running: usize,
    /// The quota that has last turned a site away.
    full: Option<Quota>,
}

pub struct Applicant {
    /// The fingerprint of the key that it has proven.
    pub key: String,
    pub address: IpAddr,
    pub hello: Hello,
}

/// Turns any text into a DNS label.
pub fn site_name(proposal: &str) -> String {
    label(proposal, NAME_CHARS_MAX)
}

fn label(text: &str, chars_max: usize) -> String {
    let plain = |character: char| {
        if character.is_ascii_alphanumeric() {
            character.to_ascii_lowercase()
        } else {
            '-'
        }
    };
    let label: String = text.chars().take(chars_max).map(plain).collect();
    match label.trim_matches('-') {
        "" => "site".to_owned(),
        label => label.to_owned(),
    }
}

fn candidate_names(proposal: &str, key: &str) -> Vec<String> {
    let with_suffix = |chars: usize| {
        format!(
            "{}-{key:.chars$}",
            label(proposal, NAME_CHARS_MAX - chars - 1)
        )
    };
    [site_name(proposal)]
        .into_iter()
        .chain(SUFFIX_CHARS.map(with_suffix))
        .collect()
}

/// The body that creates a Site of this name, with the spec, labels and annotations of `site`.
pub fn manifest(name: &str, site: &Site) -> Value {
    json!({
        "apiVersion": Site::API_VERSION,
        "kind": Site::KIND,
        "metadata": {"name": name, "labels": site.metadata.labels, "annotations": site.metadata.annotations},
        "spec": site.spec,
    })
}

impl Hub {
    /// Returns a Site that is pending or approved.
    pub(super) async fn admit(
        &self,
        hub_key: &Key,
        applicant: &Applicant,
    ) -> Result<Arc<Site>, Refusal> {
        let site = match self.site_with_key(&applicant.key) {
            Some(site) => site,
            None => Box::pin(self.enrol(hub_key, applicant)).await?,
        };
        if site.spec.approval != Approval::Revoked {
            return Ok(site);
        }

        if site.annotation(REENROL_ANNOTATION).is_none() {
            return Err(Refusal::Revoked);
        }
        // Without a valid token, a new key would lock the site out for good.
        self.quota(&applicant.hello.token).await?;
        Err(Refusal::Reenrol)
    }

    async fn quota(&self, token: &str) -> Result<Quota, Refusal> {
        let token: Token = token.parse().map_err(|_| Refusal::Token)?;
        // Anybody can cause this read, so it does not involve the leader.
        let client = self.0.client.clone().with_cached_reads();
        let terms = Box::pin(token::verify(&client, &token))
            .await
            .map_err(|_| Refusal::Busy)?;
        Ok(Quota {
            token_id: token.id().to_owned(),
            max_pending: terms.ok_or(Refusal::Token)?.max_pending as usize,
        })
    }

    async fn enrol(&self, hub_key: &Key, applicant: &Applicant) -> Result<Arc<Site>, Refusal> {
        let Applicant {
            key,
            address,
            hello,
        } = applicant;
        let earlier_name = hello
            .receipt
            .as_deref()
            .and_then(|receipt| hub_key.name_in_receipt(receipt, key));
        let quota = match earlier_name {
            Some(_) => None,
            None => Some(self.quota(&hello.token).await?),
        };

        let mut site = Site::default();
        site.spec.key.clone_from(key);
        let annotations = site.metadata.annotations.get_or_insert_default();
        annotations.insert(ADDRESS_ANNOTATION.to_owned(), address.to_string());
        annotations.extend(
            quota
                .as_ref()
                .map(|quota| (TOKEN_ANNOTATION.to_owned(), quota.token_id.clone())),
        );

        let _permit = self.0.writes.acquire().await;
        self.reserve(quota)?;
        let _reserved = OnDrop(|| self.0.enrolments.lock().running -= 1);

        for name in candidate_names(earlier_name.unwrap_or(&hello.name), key) {
            let is_own = self.create(&name, &site).await.map_err(|error| {
                tracing::debug!("hub: cannot create the site {name}: {error}");
                Refusal::Busy
            })?;
            if is_own {
                drop(
                    timeout(
                        ANSWER_TIMEOUT,
                        self.sites().wait_for(|sites| sites.contains_key(&name)),
                    )
                    .await,
                );
                break;
            }
        }
        self.site_with_key(key).ok_or(Refusal::Busy)
    }

    fn reserve(&self, quota: Option<Quota>) -> Result<(), Refusal> {
        let mut enrolments = self.0.enrolments.lock();
        match quota.as_ref().map(|quota| self.room(quota)) {
            Some(0) => {
                enrolments.full = quota;
                Err(Refusal::Full)
            }
            Some(room) if room <= enrolments.running => Err(Refusal::Busy),
            _ => {
                enrolments.running += 1;
                Ok(())
            }
        }
    }

    fn room(&self, quota: &Quota) -> usize {
        let sites = self.0.sites.borrow();
        let pending = sites
            .values()
            .filter(|site| site.is_pending_with(&quota.token_id));
        quota.max_pending.saturating_sub(pending.count())
    }

    /// The ID of a token that has turned a site away, and still has no room.
    pub(super) fn full_token(&self) -> Option<String> {
        let mut enrolments = self.0.enrolments.lock();
        enrolments.full.take_if(|quota| self.room(quota) > 0);
        enrolments.full.as_ref().map(|quota| quota.token_id.clone())
    }

    /// Returns whether the Site of this name has the applicant's key. It never changes an existing Site.
    async fn create(&self, name: &str, site: &Site) -> Result<bool, ClientError> {
        let client = &self.0.client;
        if let Some(existing) = self.site(name) {
            return Ok(existing.spec.key == site.spec.key);
        }

        let body = manifest(name, site);
        match client
            .send_value(Method::POST, SITES, Some(("application/json", &body)))
            .await
        {
            Ok(_) => Ok(true),
            Err(error) if error.is_conflict() => {
                Ok(client.get::<Site>(None, name).await?.spec.key == site.spec.key)
            }
            // Somebody has deleted the definition.
            Err(error) if error.is_not_found() => definition::install(client).await.and(Err(error)),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_object::names::check_label;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn any_proposal_gives_valid_names(proposal in "(.|[a-z-]){0,90}", key in "[a-z2-7]{52}") {
            for name in candidate_names(&proposal, &key) {
                prop_assert_eq!(check_label(&name), Ok(()));
                prop_assert_eq!(&site_name(&name), &name);
            }
        }
    }
}
