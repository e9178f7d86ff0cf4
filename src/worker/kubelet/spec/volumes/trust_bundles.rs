//! Which ClusterTrustBundles a projected volume asks for.

use coracle_object::selector::written;
use k8s_openapi::api::core::v1::{ClusterTrustBundleProjection, Pod};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BundleQuery {
    Name(String),
    /// Selectors of a list.
    Matching {
        fields: String,
        labels: String,
    },
}

impl BundleQuery {
    /// `None`: nothing matches, because it has neither a name nor a selector.
    pub fn of(wanted: &ClusterTrustBundleProjection) -> Option<BundleQuery> {
        if let Some(name) = &wanted.name {
            return Some(BundleQuery::Name(name.clone()));
        }
        let selector = serde_json::to_value(wanted.label_selector.as_ref()?).ok()?;
        let signer = wanted.signer_name.as_deref().unwrap_or_default();
        Some(BundleQuery::Matching {
            fields: format!("spec.signerName={signer}"),
            labels: written(&selector),
        })
    }
}

/// The requests of a pod's volumes.
pub fn trust_bundles(pod: &Pod) -> impl Iterator<Item = BundleQuery> {
    let sources = super::projected_sources(pod);
    sources.filter_map(|(_, source)| BundleQuery::of(source.cluster_trust_bundle.as_ref()?))
}
