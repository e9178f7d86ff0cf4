//! One decoder and one encoder for each large kind.
//!
//! serde compiles them for each source of JSON and in each crate that needs them, unless one of its dependencies has
//! them. So this crate compiles those for bytes, and the others decode the API's types only from bytes.

use k8s_openapi::api::core::v1 as core;
use k8s_openapi::api::{discovery, networking, policy, resource, storage};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Like `serde_json::from_value`, without a second decoder for the type.
pub fn from_value<T: DeserializeOwned>(value: &Value) -> serde_json::Result<T> {
    serde_json::from_slice(&serde_json::to_vec(value)?)
}

/// Nobody calls these, and the linker drops them. They name the kinds that several crates use.
pub static SHARED_CODECS: &[fn(&[u8]) -> bool] = &[
    round_trips::<core::Node>,
    round_trips::<core::PersistentVolume>,
    round_trips::<core::Pod>,
    decodes::<core::Namespace>,
    decodes::<core::PersistentVolumeClaim>,
    decodes::<core::Service>,
    decodes::<discovery::v1::EndpointSlice>,
    decodes::<networking::v1::Ingress>,
    decodes::<policy::v1::PodDisruptionBudget>,
    decodes::<resource::v1::ResourceClaim>,
    decodes::<resource::v1::ResourceSlice>,
    decodes::<storage::v1::CSIDriver>,
    decodes::<storage::v1::StorageClass>,
];

fn decodes<T: DeserializeOwned>(json: &[u8]) -> bool {
    serde_json::from_slice::<T>(json).is_ok()
}

fn round_trips<T: DeserializeOwned + Serialize>(json: &[u8]) -> bool {
    serde_json::from_slice::<T>(json).is_ok_and(|object| {
        serde_json::to_vec(&object).is_ok() && serde_json::to_value(&object).is_ok()
    })
}
