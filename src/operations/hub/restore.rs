//! Changes the objects of a snapshot, so that a restored hub or site allows nothing that may have ended since.

use crate::options::ClusterOptions;
use coracle_hub_api::hub_keys::mark_exposed;
use coracle_hub_api::rollout::{RolloutState, STATE_CONFIG_MAP, STATE_KEY};
use coracle_hub_api::secrets::{
    self, CONTENT, HUB_KEY, NEXT_HUB_KEY, OPTIONS, SITE_KEY, StateError,
};
use coracle_hub_api::token;
use coracle_object::json_fields::{Fields, FieldsMut, text};
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;
use std::collections::BTreeMap;

/// By store key: the JSON in place of the snapshot's, or `None` to leave the object out.
pub type Changes = BTreeMap<String, Option<Vec<u8>>>;

/// What a snapshot holds of a hub or a site.
#[derive(Debug, Default)]
pub struct HubSnapshot {
    /// The names of the sites that wait for confirmation.
    pub sites: Vec<String>,
    pub is_site: bool,
    pub is_hub: bool,
    pub has_rollouts: bool,
    /// The store keys of the objects that cannot be read.
    pub damaged: Vec<String>,
    changes: Changes,
    changes_with_new_authority: Changes,
}

impl HubSnapshot {
    /// Takes note of one object, and returns whether it belongs to the hub. Damage never fails the restore: the servers
    /// store their options again, and report the other objects.
    pub fn add(&mut self, key: &str, json: &[u8]) -> bool {
        let outcome = match key.rsplit_once('/') {
            Some(("sites.coracle.dev", name)) => self.add_site(key, name, json),
            Some(("configmaps/kube-system", STATE_CONFIG_MAP)) => self.add_rollouts(key, json),
            Some(("secrets/kube-system", OPTIONS)) => self.add_options(key, json),
            Some(("secrets/kube-system", HUB_KEY)) => self.add_hub_key(key, json),
            Some(("secrets/kube-system", name))
                if [SITE_KEY, NEXT_HUB_KEY].contains(&name) || name.starts_with(token::PREFIX) =>
            {
                self.changes_with_new_authority.insert(key.to_owned(), None);
                Ok(())
            }
            _ => return false,
        };

        if outcome.is_err() {
            self.damaged.push(key.to_owned());
        }
        true
    }

    pub fn take_changes(&mut self, has_new_authority: bool) -> Changes {
        let mut changes = std::mem::take(&mut self.changes);
        if has_new_authority {
            changes.extend(std::mem::take(&mut self.changes_with_new_authority));
        }
        changes
    }

    /// It may have been revoked since.
    fn add_site(&mut self, key: &str, name: &str, json: &[u8]) -> Result<(), StateError> {
        let mut site: Value = serde_json::from_slice(json)?;
        if matches!(text(&site, "/spec/approval"), "Approved" | "Restored") {
            site.set(["spec", "approval"], "Restored");
            self.changes
                .insert(key.to_owned(), Some(serde_json::to_vec(&site)?));
            self.sites.push(name.to_owned());
        }
        Ok(())
    }

    /// One may have been stopped or paused since.
    fn add_rollouts(&mut self, key: &str, json: &[u8]) -> Result<(), StateError> {
        let mut config_map: Value = serde_json::from_slice(json)?;
        let mut state: RolloutState =
            serde_json::from_str(text(config_map.field(["data", STATE_KEY]), ""))?;
        state.pause(coracle_object::clock::now().as_second());

        config_map.set(["data", STATE_KEY], serde_json::to_string(&state)?);
        self.changes
            .insert(key.to_owned(), Some(serde_json::to_vec(&config_map)?));
        self.has_rollouts = true;
        Ok(())
    }

    /// The site may have lowered its ceiling since, so options that cannot be changed are left out.
    fn add_options(&mut self, key: &str, json: &[u8]) -> Result<(), StateError> {
        self.changes.insert(key.to_owned(), None);
        let mut secret: Secret = serde_json::from_slice(json)?;
        let mut options: ClusterOptions = secrets::json(&secret)?;
        options.site.withdraw_access();

        secrets::set(&mut secret, CONTENT, &serde_json::to_vec(&options)?);
        self.changes
            .insert(key.to_owned(), Some(with_data(json, &secret)?));
        self.is_site = options.site.current.is_some();
        Ok(())
    }

    /// The key stays, because the sites learn its successor over links that need it.
    fn add_hub_key(&mut self, key: &str, json: &[u8]) -> Result<(), StateError> {
        let mut secret: Secret = serde_json::from_slice(json)?;
        mark_exposed(&mut secret);

        self.changes_with_new_authority
            .insert(key.to_owned(), Some(with_data(json, &secret)?));
        self.is_hub = true;
        Ok(())
    }
}

/// Keeps the rest of the object in its stored form.
fn with_data(json: &[u8], secret: &Secret) -> Result<Vec<u8>, serde_json::Error> {
    let mut stored: Value = serde_json::from_slice(json)?;
    stored.set("data", serde_json::to_value(&secret.data)?);
    serde_json::to_vec(&stored)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_hub_api::hub_keys::HubKeys;
    use coracle_hub_api::{Approval, Key, Site};
    use serde_json::json;

    fn restored(
        key: &str,
        object: &impl serde::Serialize,
        has_new_authority: bool,
    ) -> Option<Vec<u8>> {
        let json = serde_json::to_vec(object).unwrap();
        let mut snapshot = HubSnapshot::default();
        assert!(snapshot.add(key, &json));
        snapshot
            .take_changes(has_new_authority)
            .remove(key)
            .unwrap_or(Some(json))
    }

    fn restored_secret(name: &str, content: &[u8], has_new_authority: bool) -> Option<Secret> {
        let secret = secrets::new(name, secrets::STATE_TYPE, content);
        let json = restored(
            &format!("secrets/kube-system/{name}"),
            &secret,
            has_new_authority,
        )?;
        Some(serde_json::from_slice(&json).unwrap())
    }

    #[test]
    fn a_new_authority_drops_tokens_and_the_key_of_a_site_and_marks_that_of_a_hub() {
        let key = Key::generate().unwrap();
        for is_new in [false, true] {
            for name in [SITE_KEY, NEXT_HUB_KEY, "coracle-hub-token-abc123"] {
                assert_eq!(
                    restored_secret(name, b"", is_new).is_none(),
                    is_new,
                    "{name}"
                );
            }

            let keys =
                HubKeys::read(&restored_secret(HUB_KEY, key.pkcs8(), is_new).unwrap()).unwrap();
            assert!(keys.current == key && keys.is_exposed == is_new);
        }
    }

    #[test]
    fn damaged_options_are_left_out() {
        assert!(restored_secret(OPTIONS, b"{}", false).is_some());
        assert!(restored_secret(OPTIONS, b"{\"site\":7", false).is_none());
    }

    #[test]
    fn approvals_and_rollouts_wait_for_a_person() {
        for (before, expected) in [
            ("Approved", Approval::Restored),
            ("Pending", Approval::Pending),
            ("Revoked", Approval::Revoked),
        ] {
            let json = restored(
                "sites.coracle.dev/shop",
                &json!({"spec": {"approval": before}}),
                false,
            )
            .unwrap();
            assert_eq!(
                serde_json::from_slice::<Site>(&json).unwrap().spec.approval,
                expected
            );
        }

        let json = restored(
            "configmaps/kube-system/coracle-hub-rollout",
            &json!({"data": {"state": "{}"}}),
            false,
        )
        .unwrap();
        let config_map: Value = serde_json::from_slice(&json).unwrap();
        let state: Value =
            serde_json::from_str(config_map["data"]["state"].as_str().unwrap()).unwrap();
        assert!(state["pausedAt"].is_i64());
    }
}
