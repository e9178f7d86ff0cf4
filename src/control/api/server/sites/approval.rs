//! On a hub: admission of changes to a Site's approval.

use crate::kinds::Kind;
use crate::server::authz::rbac::rules::{Attributes, Resource};
use crate::status::{ApiError, ApiResult};
use crate::{Api, User};
use coracle_object::json_fields::text;
use coracle_records::site::{FORGET_ANNOTATION, GROUP, PLURAL};
use serde_json::Value;

const APPROVAL: &str = "/spec/approval";

fn forget_mark(site: &Value) -> Option<&str> {
    site.pointer("/metadata/annotations")?
        .get(FORGET_ANNOTATION)?
        .as_str()
}

/// A revoked Site keeps its key out, so a tool that prunes objects must not delete it.
pub(crate) fn check_deletion(kind: &Kind, object: &Value) -> ApiResult<()> {
    let is_revoked =
        (kind.group, kind.plural) == (GROUP, PLURAL) && text(object, APPROVAL) == "Revoked";
    if !is_revoked || forget_mark(object) == Some(text(object, "/metadata/uid")) {
        return Ok(());
    }

    let name = text(object, "/metadata/name");
    Err(ApiError::forbidden(format!(
        "the site {name} is revoked, and this record keeps its key out; `coracle site rm {name} --force` forgets that"
    )))
}

impl Api {
    /// Requires the verb `approve`, as certificate requests do, because `patch` is also needed for labels. `before` is
    /// null for a new Site. The inner error is the reason of a rejection.
    pub(crate) fn check_site_approval(
        &self,
        user: Option<&User>,
        before: &Value,
        site: &Value,
    ) -> ApiResult<Result<(), String>> {
        let name = text(site, "/metadata/name");
        let change = (text(before, APPROVAL), text(site, APPROVAL));
        let user = match (change, user) {
            // An old manifest that is applied again must not let a stolen board back in.
            (("Revoked", "Approved"), _) => {
                return Ok(Err(format!(
                    "the site is revoked; `coracle site approve {name} --force` lets everybody in who has its key"
                )));
            }
            ((old, new), Some(user)) if old != new || forget_mark(before) != forget_mark(site) => {
                user
            }
            _ => return Ok(Ok(())),
        };

        let attributes = Attributes {
            verb: "approve".to_owned(),
            resource: Some(Resource {
                group: GROUP.to_owned(),
                namespace: String::new(),
                resource: PLURAL.to_owned(),
                subresource: String::new(),
                name: name.to_owned(),
            }),
            path: String::new(),
        };
        if self.decide(user, &attributes)?.allowed {
            return Ok(Ok(()));
        }
        Ok(Err(format!(
            "the user {:?} needs the verb \"approve\" on sites to set spec.approval or {FORGET_ANNOTATION}",
            user.name
        )))
    }
}
