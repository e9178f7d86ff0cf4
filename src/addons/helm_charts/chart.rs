//! The kinds HelmChart and HelmChartConfig.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

pub const GROUP: &str = "helm.cattle.io";
/// Paths of the collections.
pub const CHARTS: &str = "/apis/helm.cattle.io/v1/helmcharts";
pub const CONFIGS: &str = "/apis/helm.cattle.io/v1/helmchartconfigs";
/// On the Jobs of a chart and their pods: the chart's name.
pub const LABEL: &str = "helmcharts.helm.cattle.io/chart";
/// On a Job: a hash of all that it depends on.
pub const CONFIG_HASH: &str = "helmcharts.helm.cattle.io/configHash";
/// On a chart that nobody should install.
pub const UNMANAGED: &str = "helmcharts.helm.cattle.io/unmanaged";
/// Keeps a deleted chart until its release is uninstalled.
pub const FINALIZER: &str = "wrangler.cattle.io/on-helm-chart-remove";

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct HelmChart {
    pub metadata: Metadata,
    pub spec: ChartSpec,
    pub status: Value,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub deletion_timestamp: Option<String>,
    pub finalizers: Vec<String>,
    pub annotations: BTreeMap<String, String>,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ChartSpec {
    pub target_namespace: String,
    pub create_namespace: bool,
    /// A name in the repository, or the address of an archive.
    pub chart: String,
    pub version: String,
    pub repo: String,
    #[serde(rename = "repoCA")]
    pub repo_ca: String,
    #[serde(rename = "repoCAConfigMap")]
    pub repo_ca_config_map: Option<Reference>,
    pub set: BTreeMap<String, Value>,
    pub values: Value,
    pub values_content: String,
    pub values_secrets: Vec<ValuesSecret>,
    pub helm_version: String,
    pub bootstrap: bool,
    pub take_ownership: bool,
    pub server_side: String,
    pub force_conflicts: bool,
    /// An archive in Base64, in place of `chart`.
    pub chart_content: String,
    pub job_image: String,
    pub back_off_limit: Option<i32>,
    pub timeout: Option<String>,
    pub failure_policy: String,
    pub auth_secret: Option<Reference>,
    pub auth_pass_credentials: bool,
    #[serde(rename = "insecureSkipTLSVerify")]
    pub insecure_skip_tls_verify: bool,
    #[serde(rename = "plainHTTP")]
    pub plain_http: bool,
    pub docker_registry_secret: Option<Reference>,
    pub pod_security_context: Value,
    pub security_context: Value,
    pub driver: String,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct Reference {
    pub name: String,
}

/// Keys of a Secret that contain values.
#[derive(Debug, Clone, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ValuesSecret {
    pub name: String,
    pub keys: Vec<String>,
    /// The Secret may be absent, and its changes have no effect.
    pub ignore_updates: bool,
}

/// More values for a chart of the same name and namespace.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default)]
pub struct HelmChartConfig {
    pub spec: ConfigSpec,
}

#[derive(Debug, Clone, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConfigSpec {
    pub values: Value,
    pub values_content: String,
    pub values_secrets: Vec<ValuesSecret>,
    pub failure_policy: String,
    pub server_side: String,
    pub force_conflicts: Option<bool>,
}

impl HelmChart {
    /// Namespace and name.
    pub fn key(&self) -> (String, String) {
        (self.metadata.namespace.clone(), self.metadata.name.clone())
    }

    pub fn is_deleted(&self) -> bool {
        self.metadata.deletion_timestamp.is_some()
    }

    /// Takes over what the configuration sets. Values are separate: they add to each other.
    pub fn with_overrides(mut self, config: &ConfigSpec) -> HelmChart {
        for (field, other) in [
            (&mut self.spec.failure_policy, &config.failure_policy),
            (&mut self.spec.server_side, &config.server_side),
        ] {
            if !other.is_empty() {
                field.clone_from(other);
            }
        }
        self.spec.force_conflicts = config.force_conflicts.unwrap_or(self.spec.force_conflicts);
        self
    }
}
