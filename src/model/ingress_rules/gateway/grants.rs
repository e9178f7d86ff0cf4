//! ReferenceGrants, by which a namespace lets Gateways and routes of another one use its Secrets and Services.

use super::objects::{Name, Reference, ReferenceGrant};
use super::{GROUP, Kind};

/// Whether a `kind` in `namespace` may refer to `target`, whose kind is of the core group.
pub fn permits<'a>(
    grants: impl IntoIterator<Item = &'a ReferenceGrant>,
    kind: Kind,
    namespace: &str,
    target_kind: &str,
    target: &Name,
) -> bool {
    let is_source = |from: &Reference| {
        from.group.as_deref() == Some(GROUP)
            && from.kind.as_deref() == Some(kind.name())
            && from.namespace.as_deref() == Some(namespace)
    };
    let is_target = |to: &Reference| {
        to.kind.is_some()
            && to.is_core(target_kind)
            && (to.name.is_empty() || to.name == target.name)
    };

    target.namespace == namespace
        || grants.into_iter().any(|grant| {
            grant.metadata.namespace == target.namespace
                && grant.spec.from.iter().any(is_source)
                && grant.spec.to.iter().any(is_target)
        })
}
