//! Lets an informer that needs a kind deliver plain JSON, which keeps the kind's decoder out of the binary.

use k8s_openapi::Resource;
use serde::Deserialize;
use serde_json::Value;
use std::marker::PhantomData;

#[derive(Deserialize)]
#[serde(transparent, bound = "")]
pub struct Untyped<K> {
    pub json: Value,
    #[serde(skip)]
    kind: PhantomData<K>,
}

impl<K: Resource> Resource for Untyped<K> {
    const API_VERSION: &'static str = K::API_VERSION;
    const GROUP: &'static str = K::GROUP;
    const KIND: &'static str = K::KIND;
    const VERSION: &'static str = K::VERSION;
    const URL_PATH_SEGMENT: &'static str = K::URL_PATH_SEGMENT;
    type Scope = K::Scope;
}
