//! Removes the objects of entries that vanished or changed.

use super::{JSON, Sync};
use crate::dependencies;
use crate::manifest::{COLLECTION, Manifest, ObjectId, Progress, RELEASE};
use crate::objects::{ObjectError, Objects};
use coracle_client::{ClientError, DeleteParams, encode_segment};
use http::Method;
use std::time::Duration;
use tokio::time::Instant;

/// How soon the dependencies of a kept object follow it.
const SWEEP_INTERVAL: Duration = Duration::from_secs(15);

impl Sync {
    pub(super) async fn remove_objects(
        &self,
        name: &str,
        mut ids: Vec<ObjectId>,
    ) -> Vec<(ObjectId, ObjectError)> {
        if ids.is_empty() {
            return Vec::new();
        }
        match Box::pin(dependencies::hold(&self.client, name, &ids)).await {
            Ok(needed) => ids.retain(|id| !needed.contains(id)),
            Err(error) => {
                let failed = |id: ObjectId| (id.clone(), ObjectError::new(&id, &error));
                return ids.into_iter().map(failed).collect();
            }
        }

        let others = self.manifests.values();
        let others = others.filter(|other| other.metadata.name != name);
        let others: Vec<&Manifest> = others.collect();
        Objects::new(&self.client, name).remove(ids, &others).await
    }

    /// Removes what kept objects have needed until they were deleted.
    pub(super) async fn sweep(&mut self) -> Result<(), ClientError> {
        let is_own = |entry: &str| entry != RELEASE;
        if self.has_kind && Box::pin(dependencies::sweep(&self.client, is_own)).await? {
            self.wake_at(Instant::now() + SWEEP_INTERVAL);
        }
        Ok(())
    }

    /// Removes an entry's objects, then its Manifest.
    pub(super) async fn remove(&mut self, name: &str) -> Result<(), ClientError> {
        let Some(manifest) = self.manifests.get(name) else {
            return Ok(());
        };
        // Another server that adds the entry now sees that it has to apply it.
        let mut status = manifest.status.clone();
        status.progress = Progress::Removing;
        self.write(name, status.clone()).await?;
        let left = self.remove_objects(name, status.objects.clone()).await;
        if left.is_empty() {
            let version = self.manifests.get(name);
            let options = DeleteParams {
                precondition_resource_version: version
                    .map(|manifest| manifest.metadata.resource_version.clone()),
                ..DeleteParams::default()
            };
            let path = format!("{COLLECTION}/{}", encode_segment(name));
            let content = Some((JSON, &options.to_value()));
            match self.client.send_value(Method::DELETE, &path, content).await {
                Err(error) if !error.is_not_found() => return Err(error),
                _ => {}
            }
            tracing::info!(
                objects = status.objects.len(),
                "removed what came from {name}"
            );
            self.manifests.remove(name);
            self.failures.remove(name);
            return Ok(());
        }
        let (ids, errors): (Vec<_>, Vec<_>) = left.into_iter().unzip();
        if self.failed(name, "", &errors) {
            status.objects = ids;
            status.errors = errors.into_iter().map(|error| error.message).collect();
            self.write(name, status).await?;
        }
        Ok(())
    }
}
