//! Whatever passes the normal form decodes into its type of `k8s-openapi`, which controllers and the kubelet use.

use crate::{Shape, Type, built_in, normalize};
use proptest::prelude::*;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// An array with the result of a generic function for each kind.
macro_rules! for_all_kinds {
    ($function:ident) => {{
        use k8s_openapi::api as k8s;
        [
            $function::<k8s::admissionregistration::v1::MutatingWebhookConfiguration>(),
            $function::<k8s::admissionregistration::v1::ValidatingAdmissionPolicy>(),
            $function::<k8s::admissionregistration::v1::ValidatingAdmissionPolicyBinding>(),
            $function::<k8s::admissionregistration::v1::ValidatingWebhookConfiguration>(),
            $function::<k8s::apps::v1::ControllerRevision>(),
            $function::<k8s::apps::v1::DaemonSet>(),
            $function::<k8s::apps::v1::Deployment>(),
            $function::<k8s::apps::v1::ReplicaSet>(),
            $function::<k8s::apps::v1::StatefulSet>(),
            $function::<k8s::authentication::v1::SelfSubjectReview>(),
            $function::<k8s::authentication::v1::TokenRequest>(),
            $function::<k8s::authentication::v1::TokenReview>(),
            $function::<k8s::authorization::v1::LocalSubjectAccessReview>(),
            $function::<k8s::authorization::v1::SelfSubjectAccessReview>(),
            $function::<k8s::authorization::v1::SelfSubjectRulesReview>(),
            $function::<k8s::authorization::v1::SubjectAccessReview>(),
            $function::<k8s::autoscaling::v1::HorizontalPodAutoscaler>(),
            $function::<k8s::autoscaling::v1::Scale>(),
            $function::<k8s::autoscaling::v2::HorizontalPodAutoscaler>(),
            $function::<k8s::batch::v1::CronJob>(),
            $function::<k8s::batch::v1::Job>(),
            $function::<k8s::certificates::v1::CertificateSigningRequest>(),
            $function::<k8s::coordination::v1::Lease>(),
            $function::<k8s::core::v1::Binding>(),
            $function::<k8s::core::v1::ConfigMap>(),
            $function::<k8s::core::v1::Endpoints>(),
            $function::<k8s::core::v1::Event>(),
            $function::<k8s::core::v1::LimitRange>(),
            $function::<k8s::core::v1::Namespace>(),
            $function::<k8s::core::v1::Node>(),
            $function::<k8s::core::v1::PersistentVolume>(),
            $function::<k8s::core::v1::PersistentVolumeClaim>(),
            $function::<k8s::core::v1::Pod>(),
            $function::<k8s::core::v1::PodTemplate>(),
            $function::<k8s::core::v1::ReplicationController>(),
            $function::<k8s::core::v1::ResourceQuota>(),
            $function::<k8s::core::v1::Secret>(),
            $function::<k8s::core::v1::Service>(),
            $function::<k8s::core::v1::ServiceAccount>(),
            $function::<k8s::discovery::v1::EndpointSlice>(),
            $function::<k8s::events::v1::Event>(),
            $function::<k8s::flowcontrol::v1::FlowSchema>(),
            $function::<k8s::flowcontrol::v1::PriorityLevelConfiguration>(),
            $function::<k8s::networking::v1::IPAddress>(),
            $function::<k8s::networking::v1::Ingress>(),
            $function::<k8s::networking::v1::IngressClass>(),
            $function::<k8s::networking::v1::NetworkPolicy>(),
            $function::<k8s::networking::v1::ServiceCIDR>(),
            $function::<k8s::node::v1::RuntimeClass>(),
            $function::<k8s::policy::v1::Eviction>(),
            $function::<k8s::policy::v1::PodDisruptionBudget>(),
            $function::<k8s::rbac::v1::ClusterRole>(),
            $function::<k8s::rbac::v1::ClusterRoleBinding>(),
            $function::<k8s::rbac::v1::Role>(),
            $function::<k8s::rbac::v1::RoleBinding>(),
            $function::<k8s::scheduling::v1::PriorityClass>(),
            $function::<k8s::storage::v1::CSIDriver>(),
            $function::<k8s::storage::v1::CSINode>(),
            $function::<k8s::storage::v1::CSIStorageCapacity>(),
            $function::<k8s::storage::v1::StorageClass>(),
            $function::<k8s::storage::v1::VolumeAttachment>(),
        ]
    }};
}
pub(crate) use for_all_kinds;

#[derive(Clone, Copy)]
struct Kind {
    of: Type<'static>,
    decode: fn(&str) -> Result<(), serde_json::Error>,
}

fn kind<T: k8s_openapi::Resource + DeserializeOwned>() -> Kind {
    Kind {
        of: built_in::kind(T::API_VERSION, T::KIND).expect("a built-in kind"),
        decode: |json| serde_json::from_str::<T>(json).map(drop),
    }
}

/// The names that lead to a value. `None`: an item of a list.
type Path = Vec<Option<&'static str>>;

/// A place for each field, item and map value of each struct.
static PLACES: LazyLock<Vec<(Kind, Path)>> = LazyLock::new(|| {
    let (mut places, mut seen) = (Vec::new(), BTreeSet::new());
    for kind in for_all_kinds!(kind) {
        let mut open = vec![(kind.of, Path::new())];
        while let Some((of, path)) = open.pop() {
            let below = |name| [&path[..], &[name]].concat();
            match of.shape() {
                Shape::Struct(fields)
                    if seen.insert((of.api_version(), of.name())) || path.is_empty() =>
                {
                    let fields = fields.fields();
                    open.extend(
                        fields.map(|field| (field.value_type(), below(Some(field.name())))),
                    );
                }
                Shape::List(item, _) => open.push((item, below(None))),
                Shape::Map(value) => open.push((value, below(Some("key")))),
                Shape::Struct(_) | Shape::Scalar(_) => {}
            }
            // The API compares these with the request's path.
            if !matches!(path[..], [] | [Some("kind" | "apiVersion")]) {
                places.push((kind, path));
            }
        }
    }
    places
});

/// Whether the normal form accepts an object with `value` at a place. An error: it does, but the type does not.
fn is_accepted((kind, path): &(Kind, Path), value: Value) -> Result<bool, String> {
    let mut object = path.iter().rev().fold(value, |inner, name| match name {
        Some(name) => json!({*name: inner}),
        None => json!([inner]),
    });
    if normalize(kind.of, &mut object).wrong_type.is_some() {
        return Ok(false);
    }
    let decoded = (kind.decode)(&object.to_string());
    decoded.map_err(|error| format!("{} {object}: {error}", kind.of.name()))?;
    Ok(true)
}

fn edge_values() -> Vec<Value> {
    let values = json!([
        null, true, 0, -1, 1.0, 1e300, 2_147_483_648_i64, -2_147_483_649_i64, u64::MAX, [], [null], {}, {"key": null},
        {"kind": "Other", "apiVersion": "v2"}, "", "ü", "YQ==", "YQ", "YR==", "YQ==\n", "1e3", "0000-01-01T00:00:00+01:00",
        "-000001-01-01T00:00:00Z", "2026-06-30T23:59:60Z", "2026-01-01 00:00:00.000000+01:00[Europe/Berlin]",
    ]);
    serde_json::from_value(values).expect("a list")
}

#[test]
fn edge_values_at_every_place_are_refused_or_decoded() {
    let (mut accepted, mut failures) = (0, Vec::new());
    let values = edge_values();
    for place in &*PLACES {
        for value in &values {
            match is_accepted(place, value.clone()) {
                Ok(is_accepted) => accepted += usize::from(is_accepted),
                Err(failure) => failures.push(failure),
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    assert!(accepted > 10_000, "only {accepted} objects were accepted");
}

fn values() -> impl Strategy<Value = Value> {
    let time =
        "-?[0-9]{4,6}-0[1-9]-[0-2][0-9]T[01][0-9]:00:[0-6]0(\\.[0-9]{6})?(Z|[+-][01][0-9]:30)";
    let leaf = prop_oneof![
        prop::sample::select(edge_values()),
        any::<String>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any::<f64>().prop_map(Value::from),
        time.prop_map(Value::from),
    ];
    leaf.prop_recursive(2, 8, 3, |inner| {
        let fields = prop::collection::vec(("name|type|kind|\\PC", inner.clone()), 0..3);
        prop_oneof![
            prop::collection::vec(inner, 0..3).prop_map(Value::from),
            fields.prop_map(|fields| fields.into_iter().collect()),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn any_value_at_every_place_is_refused_or_decoded(value in values()) {
        for place in &*PLACES {
            prop_assert_eq!(is_accepted(place, value.clone()).err(), None);
        }
    }
}
