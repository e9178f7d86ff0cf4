//! The step that lists the data which imports and new volumes without a name have moved aside.

use serde::{Deserialize, Serialize};
use std::path::Path;

/// The helper's step; after it comes the claim's directory. It prints a list of [`Replaced`] as JSON.
pub const LIST_REPLACED: &str = "list-replaced";
/// The claim's directory for volumes without a name.
pub const UNNAMED_VOLUMES: &str = "anonymous";

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Replaced {
    /// In the claim, such as `replaced/1`.
    pub path: String,
    /// Its former path in the claim. Earlier releases did not record that.
    pub origin: Option<String>,
    /// On the disk.
    pub bytes: u64,
}

impl Replaced {
    /// Whether it has all such volumes of a service, from before they started afresh. An import replaces only a part of them.
    pub fn is_unnamed_volume(&self) -> bool {
        let origin = self.origin.as_ref();
        origin.is_some_and(|origin| Path::new(origin).parent() == Some(Path::new(UNNAMED_VOLUMES)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_import_has_replaced_is_no_old_volume() {
        let origins = ["anonymous/web", "anonymous/web/cache", "volumes/db"];
        let found = origins.map(|origin| {
            let entry = Replaced {
                path: String::new(),
                origin: Some(origin.to_owned()),
                bytes: 0,
            };
            entry.is_unnamed_volume()
        });
        assert_eq!(found, [true, false, false]);
    }
}
