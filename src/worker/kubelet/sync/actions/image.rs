//! Provides the image for a container's next run.

use super::{CONFIG_RETRY_MS, sources};
use crate::containers::images::{PullDecision, PullPolicy, PullResult, keyring, pull_decision};
use crate::inventory::events::{Kind, RecordEvents};
use crate::pod::clock::now_ms;
use crate::pod::record::ImageState;
use crate::resources::admit::pod_memory::SMALL_BYTES;
use crate::spec::budget::{Budget, ENTRY_BYTES};
use crate::sync::context::Context;
use crate::sync::worker::Worker;
use coracle_image::{Keyring, PullOrigin, PulledImage};
use coracle_object::duration;
use coracle_oci::{Image, ImageConfig};
use coracle_records::compose::POD_OPTIONS;
use coracle_records::compose_runs::PREFLIGHT;
use coracle_records::compose_state::PinnedImage;
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the progress of pulls is checked. Shorter pulls cost no write of the status.
const PULL_CHECK_INTERVAL: Duration = Duration::from_secs(15);
/// A pull has stalled after this time without progress. A busy SD card can take minutes to flush a layer.
const PULL_STALL_TIMEOUT: Duration = Duration::from_mins(3);

/// Each container's pull has its own copy of the credentials, so pods with more containers get less for each.
const FULL_KEYRINGS_MAX: u64 = 8;

impl Worker {
    pub(crate) async fn ensure_image(&mut self, name: &str) {
        let Some((init, mut container)) = self.container(name) else {
            return;
        };
        let about = Some((init, name));
        let reference = container.image.clone().unwrap_or_default();
        if let Some(previous) = self.kept_image(name, &reference) {
            container.image = Some(previous);
        }
        let wanted = container.image.as_deref().unwrap_or_default();
        self.ctx.imported_images.prepare_start(wanted).await;

        let now_ms = now_ms();
        let need = pull_decision(self.ctx.puller.images(), &container);
        let failed = |reason: &'static str, message: String| ImageState::Failed {
            reason,
            message,
            failed_ms: now_ms,
            retry_ms: now_ms + CONFIG_RETRY_MS,
        };
        let (image_state, event) = match need {
            PullDecision::Present(image)
                if self.is_preflight() && !self.ctx.puller.images().is_synced(&image) =>
            {
                let (ctx, container) = (self.ctx.clone(), name.to_owned());
                let present = PullResult {
                    result: Ok(PulledImage {
                        image: *image,
                        origin: PullOrigin::default(),
                    }),
                    took: Duration::ZERO,
                    took_with_queue: Duration::ZERO,
                };
                let syncing = async move { (container, synced(&ctx, present).await) };
                self.pulls.spawn(coracle_containment::inherit(syncing));

                let state = self
                    .state
                    .record(name)
                    .map(|record| record.image_state.start_pull());
                let message = format!("Writing image \"{reference}\" to the disk");
                (
                    state.unwrap_or_default(),
                    (Kind::Normal, "Pulling", message),
                )
            }
            PullDecision::Present(image) => {
                self.choose_image(name, *image);
                let message = format!("Container image \"{reference}\" already present on machine");
                (ImageState::Ready, (Kind::Normal, "Pulled", message))
            }
            PullDecision::Pull { lost } => {
                if let Some(lost) = lost {
                    self.event(about, Kind::Warning, "InspectFailed", lost);
                }
                let pull = self.pull(name.to_string(), &container);
                self.pulls.spawn(coracle_containment::inherit(pull));
                let message = format!("Pulling image \"{reference}\"");
                let record = self.state.record(name);
                let state = record.map(|r| r.image_state.start_pull());
                let event = (Kind::Normal, "Pulling", message);
                (state.unwrap_or_default(), event)
            }
            PullDecision::Invalid(message) => (
                failed("InvalidImageName", message.clone()),
                (Kind::Warning, "InspectFailed", message),
            ),
            PullDecision::Never(message) => (
                failed("ErrImageNeverPull", message.clone()),
                (Kind::Warning, "ErrImageNeverPull", message),
            ),
            PullDecision::Broken(message) => (
                failed("ImageInspectError", message.clone()),
                (Kind::Warning, "InspectFailed", message),
            ),
        };
        let broken = match &image_state {
            ImageState::Failed { reason, .. } => Some(format!("Error: {reason}")),
            _ => None,
        };
        self.event(about, event.0, event.1, event.2);
        if let Some(message) = broken {
            self.event(about, Kind::Warning, "Failed", message);
        }
        if let Some(record) = self.state.containers.get_mut(name) {
            record.image_state = image_state;
            record.spec_image = reference;
        }
    }

    /// Services are replaced once a preflight pod has their images, so those must survive a power cut.
    fn is_preflight(&self) -> bool {
        let annotations = self.pod.metadata.annotations.as_ref();
        annotations.is_some_and(|all| all.contains_key(PREFLIGHT))
    }

    /// A Compose service restarts with the image of its previous run, even if a pull has moved the tag since.
    fn kept_image(&self, name: &str, reference: &str) -> Option<String> {
        self.pod.metadata.annotations.as_ref()?.get(POD_OPTIONS)?;
        let image_id = &self.state.record(name)?.image_id;
        Some(PinnedImage::new(name, reference, image_id)?.pinned)
    }

    /// Remembers only which image it is, because its configuration may be large and all containers may use it.
    fn choose_image(&mut self, container: &str, mut image: Image) {
        (image.config, image.layers) = (ImageConfig::default(), Vec::new());
        self.images.insert(container.to_owned(), image);
    }

    /// The image for a container's next run; `None` if it was removed meanwhile.
    pub(super) fn chosen_image(&self, container: &str) -> Option<Image> {
        let chosen = self.images.get(container)?;
        let stored = self.ctx.puller.images().find(&chosen.id).ok()??;
        Some(Image {
            config: stored.config,
            layers: stored.layers,
            ..chosen.clone()
        })
    }

    fn pull(
        &self,
        name: String,
        container: &Container,
    ) -> impl Future<Output = (String, PullResult)> + Send + use<> {
        let reference = container.image.clone().unwrap_or_default();
        let policy = PullPolicy::of(container);
        let ctx = self.ctx.clone();
        let pod = self.pod.clone();
        let is_preflight = self.is_preflight();
        async move {
            let keyring = pod_keyring(&ctx, &pod).await;
            let mut pulled = ctx.puller.pull(&pod, &reference, policy, keyring).await;
            if is_preflight {
                pulled = synced(&ctx, pulled).await;
            }
            (name, pulled)
        }
    }

    /// Notes for the status whether long pulls advance. Returns when to call again.
    pub(crate) fn follow_pulls(&mut self) -> Option<i64> {
        let since = self.pulling_since.unwrap_or_else(Instant::now);
        self.pulling_since = (!self.pulls.is_empty()).then_some(since);

        // The progress of any pull counts, because ours may wait for that one's slot or layer.
        let idle = self
            .ctx
            .puller
            .images()
            .last_pull_progress()
            .map(|at| at.elapsed());
        let advances = is_advancing(since.elapsed(), idle);
        for record in self.state.containers.values_mut() {
            record.pull_advances = advances && record.image_state.is_pulling();
        }
        self.pulling_since
            .map(|_| now_ms() + PULL_CHECK_INTERVAL.as_millis() as i64)
    }

    /// Handles a failed pull task: restarts all pending pulls. Those still running are joined, not repeated.
    pub(crate) fn pull_task_failed(&mut self, error: &tokio::task::JoinError) {
        tracing::error!(pod = %self.name(), %error, "an image pull's task failed; retrying");
        for record in self.state.containers.values_mut() {
            if record.image_state.is_pulling() {
                record.image_state = ImageState::Unknown;
            }
        }
        self.pulls.abort_all();
        self.pulls = tokio::task::JoinSet::new();
        self.pause();
    }

    pub(crate) fn pull_finished(&mut self, name: &str, pulled: PullResult) {
        let Some((init, container)) = self.container(name) else {
            return;
        };
        let about = Some((init, name));
        let reference = container.image.as_deref().unwrap_or_default();
        let now_ms = now_ms();
        match pulled.result {
            Ok(PulledImage { image, origin }) => {
                let message = format!(
                    "Successfully pulled image \"{reference}\" in {} ({} including waiting). Image size: {} bytes.{}",
                    duration::format(pulled.took),
                    duration::format(pulled.took_with_queue),
                    image.size_bytes,
                    origin_message(&origin)
                );
                self.event(about, Kind::Normal, "Pulled", message);
                self.choose_image(name, image);
                if let Some(record) = self.state.containers.get_mut(name) {
                    record.image_state = ImageState::Ready;
                }
                self.ctx.node_changed.notify_one();
            }
            Err(cause) => {
                let message = format!("failed to pull and unpack image \"{reference}\": {cause}");
                self.ctx.recorder.record_action(
                    crate::inventory::events::reference(&self.pod, about),
                    Kind::Warning,
                    "Failed",
                    Some(cause.pull_failure().to_string()),
                    format!("Failed to pull image \"{reference}\": {message}"),
                );
                self.event(
                    about,
                    Kind::Warning,
                    "Failed",
                    "Error: ErrImagePull".to_string(),
                );
                if let Some(record) = self.state.containers.get_mut(name) {
                    record.pull_backoff.next(now_ms, now_ms);
                    record.image_state = ImageState::Failed {
                        reason: "ErrImagePull",
                        message,
                        failed_ms: now_ms,
                        retry_ms: record.pull_backoff.wait_until(now_ms).unwrap_or(now_ms),
                    };
                }
            }
        }
    }
}

/// Waits until the pulled image is on the disk. A failure is that of the pull.
async fn synced(ctx: &Context, mut pulled: PullResult) -> PullResult {
    if let Ok(PulledImage { image, .. }) = &pulled.result
        && let Err(error) = ctx.puller.images().sync_one(image.clone()).await
    {
        pulled.result = Err(Arc::new(error));
    }
    pulled
}

/// Whether a pull of this age is long and makes progress. `idle`: the time since the node last received a part of a layer.
fn is_advancing(age: Duration, idle: Option<Duration>) -> bool {
    age >= PULL_CHECK_INTERVAL && idle.is_some_and(|idle| idle < age.min(PULL_STALL_TIMEOUT))
}

/// From where an image came, if not all from its registry.
fn origin_message(origin: &PullOrigin) -> String {
    let mut message = String::new();
    if !origin.nodes.is_empty() {
        message = format!(" Layers came from {}.", origin.nodes.join(", "));
    }
    if let Some(without) = &origin.without_registry {
        let node = without.node.as_deref().unwrap_or("this node");
        message = format!(
            "{message} No registry confirmed the name; this is the image that {node} has by it: {}",
            without.why
        );
    }
    message
}

/// The credentials in the pod's `imagePullSecrets`. Records upstream's event if a Secret is missing.
pub(super) async fn pod_keyring(ctx: &Context, pod: &Pod) -> Keyring {
    let (secrets, mut missing) = pull_secrets(ctx, pod).await;
    let (keyring, unreadable) = keyring(&secrets);
    missing.extend(unreadable);
    if !missing.is_empty() {
        let message = format!(
            "Unable to retrieve some image pull secrets ({}); attempting to pull the image may not succeed.",
            missing.join(", ")
        );
        let reason = "FailedToRetrieveImagePullSecret";
        ctx.recorder.pod(pod, None, Kind::Warning, reason, message);
    }
    keyring
}

/// The pod's `imagePullSecrets`, and the names of missing ones. Missing ones are no error: the pull is tried without
/// them.
async fn pull_secrets(ctx: &Context, pod: &Pod) -> (Vec<Secret>, Vec<String>) {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let names = pod
        .spec
        .as_ref()
        .and_then(|s| s.image_pull_secrets.as_deref())
        .unwrap_or_default();
    let (mut secrets, mut missing) = (Vec::new(), Vec::new());
    let containers =
        crate::spec::containers(pod).count() + crate::spec::ephemeral::list(pod).count();
    let limit = SMALL_BYTES * FULL_KEYRINGS_MAX / FULL_KEYRINGS_MAX.max(containers as u64);
    let budget = Budget::new("the pod's pull secrets", limit);
    // Like upstream, the API accepts empty names; they refer to nothing.
    let mut seen = BTreeSet::from([""]);
    for name in names.iter().map(|reference| reference.name.as_str()) {
        if !seen.insert(name) {
            continue;
        }
        let read = match budget.charge(name.len() + ENTRY_BYTES) {
            Ok(()) => sources::read::<Secret>(ctx, namespace, name, &budget).await,
            Err(error) => Err(error.0),
        };
        match read {
            Ok(Some(secret)) => secrets.push(secret),
            Err(error) if budget.is_exceeded() => {
                missing.push(format!("{name} and later ones: {error}"));
                break;
            }
            other => {
                tracing::debug!(
                    secret = name,
                    error = other.err(),
                    "image pull secret not read"
                );
                missing.push(name.to_owned());
            }
        }
    }
    (secrets, missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_image::WithoutRegistry;

    #[test]
    fn events_name_the_nodes_that_gave_an_image() {
        let mut origin = PullOrigin::default();
        assert_eq!(origin_message(&origin), "");
        origin.nodes = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(origin_message(&origin), " Layers came from a, b.");
        origin.nodes.clear();
        origin.without_registry = Some(WithoutRegistry {
            node: None,
            why: "refused".to_owned(),
        });
        assert_eq!(
            origin_message(&origin),
            " No registry confirmed the name; this is the image that this node has by it: refused"
        );
    }

    #[test]
    fn a_long_pull_advances_while_data_arrives() {
        for (age, idle, expected) in [
            (5, Some(0), false),
            (20, None, false),
            (20, Some(30), false),
            (20, Some(1), true),
            (9000, Some(170), true),
            (9000, Some(190), false),
        ] {
            assert_eq!(
                is_advancing(Duration::from_secs(age), idle.map(Duration::from_secs)),
                expected,
                "{age} {idle:?}"
            );
        }
    }
}
