//! Gives each `ReadWriteOncePod` claim to one pod of this node. A pod with `nodeName` has not passed the scheduler's check.

use crate::sync::context::Context;
use crate::volumes::claims::{Claims, claim_name};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use parking_lot::Mutex;
use std::collections::BTreeMap;

/// Upstream's words.
pub const IN_USE: &str =
    "volume uses the ReadWriteOncePod access mode and is already in use by another pod";

/// Namespace and name.
pub(super) type ClaimKey = (String, String);

/// The UID of the pod that holds each claim. Bounded by the node's pods, because each use drops those that have left.
#[derive(Default)]
pub struct ExclusiveClaims(Mutex<BTreeMap<ClaimKey, String>>);

pub(super) fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// The pod's claims, with the names of their volumes.
pub(super) fn claims_of(pod: &Pod) -> impl Iterator<Item = (&str, ClaimKey)> {
    let volumes = pod
        .spec
        .iter()
        .flat_map(|spec| spec.volumes.iter().flatten());
    volumes.filter_map(|volume| {
        let namespace = coracle_object::storage::claim_namespace(&pod.metadata);
        let key = (namespace.to_owned(), claim_name(pod, volume)?);
        Some((volume.name.as_str(), key))
    })
}

fn is_exclusive(volume: &PersistentVolume) -> bool {
    let mut modes = volume
        .spec
        .iter()
        .flat_map(|spec| spec.access_modes.iter().flatten());
    modes.any(|mode| mode == "ReadWriteOncePod")
}

fn held_by_another<'a>(holders: &BTreeMap<ClaimKey, String>, pod: &'a Pod) -> Option<&'a str> {
    claims_of(pod)
        .find(|(_, claim)| holders.get(claim).is_some_and(|holder| holder != uid(pod)))
        .map(|(volume, _)| volume)
}

impl ExclusiveClaims {
    /// A volume of the pod whose claim another pod is known to hold. It asks no server.
    pub fn blocked_volume<'a>(&self, ctx: &Context, pod: &'a Pod) -> Option<&'a str> {
        let mut holders = self.0.lock();
        if !holders.is_empty() {
            let mut views = ctx.pods.views();
            views.retain(|view| !view.is_recovered || !view.is_finished || view.holds_storage);
            holders.retain(|_, holder| views.iter().any(|view| uid(&view.pod) == holder));
        }
        held_by_another(&holders, pod)
    }

    /// Takes all of the pod's exclusive claims, or none. The error names a volume that is in use.
    pub async fn acquire<'a>(
        &self,
        ctx: &Context,
        pod: &'a Pod,
        resolved: &Claims,
    ) -> Result<(), &'a str> {
        let wanted: Vec<(&str, ClaimKey)> = claims_of(pod)
            .filter(
                |(name, _)| matches!(resolved.get(*name), Some(Ok(volume)) if is_exclusive(volume)),
            )
            .collect();
        if wanted.is_empty() {
            return Ok(());
        }

        // The pods of an earlier node process come first, whichever worker is quicker.
        ctx.pods.await_listed().await;
        for view in ctx.pods.views() {
            let shared: Vec<ClaimKey> = claims_of(&view.pod)
                .map(|(_, claim)| claim)
                .filter(|claim| wanted.iter().any(|(_, own)| own == claim))
                .collect();
            if !shared.is_empty() && ctx.runtime.sandbox(uid(&view.pod)).await.is_some() {
                let holder = uid(&view.pod);
                self.0
                    .lock()
                    .extend(shared.into_iter().map(|claim| (claim, holder.to_owned())));
            }
        }

        let mut holders = self.0.lock();
        if let Some(volume) = held_by_another(&holders, pod) {
            return Err(volume);
        }
        holders.extend(
            wanted
                .into_iter()
                .map(|(_, claim)| (claim, uid(pod).to_owned())),
        );
        Ok(())
    }
}
