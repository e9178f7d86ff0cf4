//! Protects the Secrets in which servers keep their options and keys: those of the release channel, of the hub, and of
//! operations.

use super::AdmissionRequest;
use crate::server::request::call::Call;
use crate::server::sites::{self, HUB_USER};
use crate::status::{ApiError, ApiResult};
use coracle_object::json_fields::{Fields, text};
use coracle_records::site;
use serde_json::Value;

const NAMESPACE: &str = "kube-system";

/// A part of a server with state of its own.
struct Owner {
    user: &'static str,
    /// Of the Secrets that only this user writes.
    secret_prefix: &'static str,
    /// Of all its objects in [`NAMESPACE`].
    record_prefix: &'static str,
    /// Its kind in the group `coracle.dev`.
    plural: Option<&'static str>,
    refusal: &'static str,
}

const OWNERS: &[Owner] = &[
    Owner {
        user: "system:coracle:releases",
        secret_prefix: "coracle-release-state",
        record_prefix: "coracle-release-",
        plural: Some("manifests"),
        refusal: "only the --release options of a server set a site's channel and keys",
    },
    Owner {
        user: HUB_USER,
        secret_prefix: "coracle-hub-state",
        record_prefix: "coracle-hub-",
        plural: Some(site::PLURAL),
        refusal: "only the --hub options of a server change the settings and keys of a hub or a site",
    },
    // Such a Secret names the user as whom the leader acts.
    Owner {
        user: "system:coracle:operations",
        secret_prefix: "coracle-operation-",
        record_prefix: "coracle-operation-",
        plural: None,
        refusal: "only a server records an operation",
    },
];

fn owner_of(namespace: &str, secret: &str) -> Option<&'static Owner> {
    OWNERS
        .iter()
        .find(|owner| namespace == NAMESPACE && secret.starts_with(owner.secret_prefix))
}

pub(crate) fn is_protected_secret(namespace: &str, name: &str) -> bool {
    owner_of(namespace, name).is_some()
}

/// `before` is null for a new Secret.
pub(super) fn check(call: &Call<'_>, before: &Value, secret: &Value) -> Result<(), String> {
    let Some(owner) = owner_of(
        text(secret, "/metadata/namespace"),
        text(secret, "/metadata/name"),
    ) else {
        return Ok(());
    };
    if call.user.is_none_or(|user| user.name == owner.user) {
        return Ok(());
    }

    let is_same = |field: &str| before.field(field) == secret.field(field);
    if !before.is_null() && ["data", "stringData", "immutable"].into_iter().all(is_same) {
        return Ok(());
    }
    Err(owner.refusal.to_owned())
}

impl AdmissionRequest<'_> {
    /// Webhooks and policies do not see an owner's own records. A bad release could otherwise prevent its rollback, and
    /// a policy the lowering of a hub's access.
    pub(super) fn is_own_record(&self) -> bool {
        OWNERS.iter().any(|owner| {
            self.user.name == owner.user
                && (self.namespace == NAMESPACE && self.name.starts_with(owner.record_prefix)
                    || self.kind.group == site::GROUP && owner.plural == Some(&*self.kind.plural))
        })
    }

    /// Keeps a hub's user from cutting off an unattended site by mistake.
    pub(crate) fn check_deletion(&self, name: &str) -> ApiResult<()> {
        let is_secret = self.kind.group.is_empty() && self.kind.plural == "secrets";
        if is_secret && sites::is_from_hub(self.user) && is_protected_secret(&self.namespace, name)
        {
            return Err(ApiError::forbidden(format!(
                "the Secret {name:?} holds the site's keys, and cannot be deleted through the hub"
            )));
        }
        Ok(())
    }
}
