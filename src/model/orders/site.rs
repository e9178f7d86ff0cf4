//! The order that approves a site of a hub under another name.

use crate::Subject;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Order {
    pub name: String,
    /// The fingerprint that the person has seen. Another cluster may have taken the name since.
    pub key: String,
    pub new_name: String,
    /// The site also takes the labels of the one that has the name, whose key is revoked.
    #[serde(default)]
    pub replaces: bool,
    /// Also approve a site that is revoked or cloned.
    #[serde(default)]
    pub force: bool,
}

impl Subject {
    /// An operation has the names of its sites as its scope.
    pub fn sites() -> Subject {
        Subject {
            kind: "Site".to_owned(),
            namespace: String::new(),
            name: "*".to_owned(),
        }
    }
}
