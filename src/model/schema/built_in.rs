//! The types of the built-in kinds.
//!
//! Source: `types.go` of `k8s.io/api` and `k8s.io/apimachinery`. Upstream never reuses protobuf numbers, so the newest
//! release describes the objects of every older one.

use super::model::{Schema, Shape, Type};
use super::text;
use std::sync::LazyLock;

const TEXT: &str = concat!(
    include_str!("types/meta_v1.txt"),
    include_str!("types/core_v1.txt"),
    include_str!("types/admissionregistration_v1.txt"),
    include_str!("types/apiextensions_v1.txt"),
    include_str!("types/apiregistration_v1.txt"),
    include_str!("types/apps_v1.txt"),
    include_str!("types/authentication_v1.txt"),
    include_str!("types/authorization_v1.txt"),
    include_str!("types/autoscaling_v1.txt"),
    include_str!("types/autoscaling_v2.txt"),
    include_str!("types/batch_v1.txt"),
    include_str!("types/certificates_v1.txt"),
    include_str!("types/coordination_v1.txt"),
    include_str!("types/discovery_v1.txt"),
    include_str!("types/events_v1.txt"),
    include_str!("types/flowcontrol_v1.txt"),
    include_str!("types/networking_v1.txt"),
    include_str!("types/node_v1.txt"),
    include_str!("types/policy_v1.txt"),
    include_str!("types/rbac_v1.txt"),
    include_str!("types/resource_v1.txt"),
    include_str!("types/scheduling_v1.txt"),
    include_str!("types/storage_v1.txt"),
    include_str!("types/storagemigration_v1.txt"),
);

static BUILT_IN: LazyLock<Schema> = LazyLock::new(|| match text::parse(TEXT) {
    Ok(schema) => schema,
    Err(problem) => unreachable!("the built-in types cannot be read: {problem}"),
});

/// The type of a built-in kind. Every API group has `DeleteOptions`.
pub fn kind(api_version: &str, kind: &str) -> Option<Type<'static>> {
    match kind {
        "DeleteOptions" => BUILT_IN.kind("meta.k8s.io/v1", kind),
        _ => BUILT_IN.kind(api_version, kind),
    }
}

/// The type of a pod template.
pub fn pod_template() -> Option<Type<'static>> {
    match kind("v1", "PodTemplate")?.shape() {
        Shape::Struct(fields) => Some(fields.field("template")?.value_type()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{ListKind, Merge};

    /// The field at `path` (`spec.containers.env`) of a kind.
    fn at(api_version: &str, name: &str, path: &str) -> crate::Field<'static> {
        let mut fields = path
            .split('.')
            .scan(kind(api_version, name).unwrap(), |at, name| {
                let Shape::Struct(fields) = inner(*at).shape() else {
                    return None;
                };
                let field = fields.field(name).unwrap();
                *at = field.value_type();
                Some(field)
            });
        let last = fields.by_ref().last();
        last.unwrap()
    }

    fn inner(at: Type<'_>) -> Type<'_> {
        match at.shape() {
            Shape::List(item, _) => inner(item),
            _ => at,
        }
    }

    #[test]
    fn merge_strategies() {
        for (api_version, kind, path, want) in [
            ("v1", "Pod", "spec.containers", Merge::Items("name")),
            (
                "v1",
                "Pod",
                "spec.containers.ports",
                Merge::Items("containerPort"),
            ),
            (
                "v1",
                "Pod",
                "spec.ephemeralContainers.env",
                Merge::Items("name"),
            ),
            ("v1", "Pod", "spec.imagePullSecrets", Merge::Items("name")),
            ("v1", "Pod", "spec.tolerations", Merge::Default),
            ("v1", "Pod", "spec.containers.args", Merge::Default),
            ("v1", "ServiceAccount", "secrets", Merge::Items("name")),
            ("v1", "ServiceAccount", "imagePullSecrets", Merge::Default),
            ("v1", "Service", "spec.ports", Merge::Items("port")),
            ("v1", "ConfigMap", "metadata.finalizers", Merge::Set),
            (
                "apps/v1",
                "Deployment",
                "spec.template.spec.containers",
                Merge::Items("name"),
            ),
            (
                "apps/v1",
                "StatefulSet",
                "spec.volumeClaimTemplates",
                Merge::Default,
            ),
            (
                "networking.k8s.io/v1",
                "NetworkPolicy",
                "spec.ingress.ports",
                Merge::Default,
            ),
            (
                "policy/v1",
                "PodDisruptionBudget",
                "spec.selector",
                Merge::Replace,
            ),
        ] {
            let found = at(api_version, kind, path).merge();
            assert_eq!(found, want, "{api_version} {kind} {path}");
        }
        assert!(at("apps/v1", "Deployment", "spec.strategy").retains_keys());
        assert!(!at("apps/v1", "DaemonSet", "spec.updateStrategy").retains_keys());
    }

    #[test]
    fn server_side_apply_merges_by_type() {
        let ports = at("v1", "Pod", "spec.containers.ports").value_type();
        let Shape::List(_, ListKind::Map(keys)) = ports.shape() else {
            panic!("{ports:?}");
        };
        assert!(keys.iter().eq(["containerPort", "protocol"]));
        for (path, is_atomic) in [
            ("spec.nodeSelector", true),
            ("spec.overhead", false),
            ("spec.affinity", false),
        ] {
            assert_eq!(
                at("v1", "Pod", path).value_type().is_atomic(),
                is_atomic,
                "{path}"
            );
        }
        let selector = at("apps/v1", "Deployment", "spec.selector").value_type();
        assert!(selector.is_atomic() && selector.name() == "LabelSelector");
        let reference = at("v1", "Pod", "spec.containers.env.valueFrom.secretKeyRef").value_type();
        assert!(reference.is_atomic());
        let Shape::Struct(fields) = reference.shape() else {
            panic!("{reference:?}");
        };
        assert_eq!(
            fields.numbered(1).unwrap().value_type().name(),
            "LocalObjectReference"
        );
        assert!(fields.field("name").is_some() && fields.fields().count() == 3);
    }
}
