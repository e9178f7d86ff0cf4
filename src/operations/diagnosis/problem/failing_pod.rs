//! The pod behind a problem, for clients that offer its log or a remedy.

use crate::cause::PodFault;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailingPod {
    pub namespace: String,
    pub name: String,
    pub cause: PodFault,
    /// The container that fails. Missing if the pod has only one, or fails as a whole.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub container: Option<String>,
    /// The failing container's name in its Compose file.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub service: Option<String>,
    /// The failing container has run, so its log may say more.
    pub has_log: bool,
}
