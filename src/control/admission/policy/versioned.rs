//! The objects of a request in the versions of their kind that policies ask for.

use super::Request;
use crate::ResourceVersion;
use serde_json::Value;

pub struct Versioned {
    pub object: Option<Value>,
    pub old_object: Option<Value>,
}

impl Versioned {
    pub fn new(request: &Request<'_>, version: &ResourceVersion) -> Versioned {
        let convert = |object| request.cluster.convert(object, version);
        Versioned {
            object: request.attributes.object.map(convert),
            old_object: request.attributes.old_object.map(convert),
        }
    }
}

/// Converts the objects once for each version, because most policies ask for the same.
#[derive(Default)]
pub struct VersionCache(Vec<(ResourceVersion, Versioned)>);

impl VersionCache {
    #[expect(clippy::indexing_slicing, reason = "the place was just found or added")]
    pub fn get(&mut self, request: &Request<'_>, version: &ResourceVersion) -> &Versioned {
        let cached = self.0.iter().position(|(other, _)| other == version);
        let index = cached.unwrap_or_else(|| {
            self.0.push((*version, Versioned::new(request, version)));
            self.0.len() - 1
        });
        &self.0[index].1
    }
}
