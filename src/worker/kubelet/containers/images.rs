//! Finds or pulls images for containers; pods that need the same image share one pull.

use coracle_image::{Images, Keyring, PULLS, PulledImage};
use coracle_oci::{Image, ImageError};
use coracle_shares::Pool;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use k8s_openapi::api::core::v1::{Container, Pod, Secret};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Images with this prefix are built into the binary and never pulled, whatever the pull policy.
const BUILT_IN_PREFIX: &str = "coracle.local/";

/// Result of a pull.
#[derive(Debug, Clone)]
pub struct PullResult {
    pub result: Result<PulledImage, Arc<coracle_oci::ImageError>>,
    /// Download time, without and with the time spent in the queue.
    pub took: Duration,
    pub took_with_queue: Duration,
}

/// Image reference, policy and a hash of the credentials.
type Key = (String, PullPolicy, [u8; 32]);

type Pull = Shared<BoxFuture<'static, PullResult>>;

/// Pulls images. Clones share one queue.
#[derive(Clone)]
pub struct Puller {
    images: Arc<Images>,
    slots: Pool,
    /// Pulls in progress; bounded by the pods that wait for them. The key includes the credentials, so that one pod's
    /// credentials never serve another pod.
    in_progress: Arc<Mutex<HashMap<Key, Pull>>>,
}

impl Puller {
    /// Allows one namespace `parallel` pulls at a time, and keeps a third more for the others.
    pub fn new(images: Arc<Images>, parallel: usize) -> Puller {
        Puller {
            images,
            slots: Pool::for_share(PULLS, parallel.max(1)),
            in_progress: Arc::default(),
        }
    }

    pub fn is_pulling(&self) -> bool {
        !self.in_progress.lock().is_empty()
    }

    pub fn images(&self) -> &Arc<Images> {
        &self.images
    }

    /// Whether the image's files are as they were unpacked. If not, the next [`pull_decision`] says so.
    pub async fn verify(&self, image: &Image) -> bool {
        if self.images.is_verified(image) {
            return true;
        }
        let (images, image) = (self.images.clone(), image.clone());
        let verifying = coracle_containment::spawn_blocking(move || images.verify(&image));
        // A bug in the check must not keep containers from starting.
        verifying.await.unwrap_or(true)
    }

    /// Pulls `reference`, or joins a pull in progress. The pull continues until it is done or its last waiter is
    /// dropped.
    pub async fn pull(
        &self,
        pod: &Pod,
        reference: &str,
        policy: PullPolicy,
        keyring: Keyring,
    ) -> PullResult {
        let key = (reference.to_string(), policy, keyring.fingerprint());
        let pull = {
            let mut running = self.in_progress.lock();
            running
                .entry(key.clone())
                .or_insert_with(|| self.start(pod, reference.to_string(), policy, keyring))
                .clone()
        };
        let waiter = Waiter {
            puller: self,
            key,
            pull: Some(pull.clone()),
        };
        let pulled = pull.await;
        drop(waiter);
        pulled
    }

    fn start(&self, pod: &Pod, reference: String, policy: PullPolicy, keyring: Keyring) -> Pull {
        let images = self.images.clone();
        let slots = self.slots.clone();
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let application: Arc<str> = format!("namespace {namespace}").into();
        async move {
            let start = Instant::now();
            // A pull that waits for its link must not hold up pods whose images are on the node.
            let _slot = tokio::select! {
                slot = slots.acquire(&application) => Some(slot),
                () = images.outage() => None,
            };
            let began = Instant::now();
            let result = if policy == PullPolicy::Always {
                Box::pin(images.pull_for_pod(&reference, &keyring, &application)).await
            } else {
                let may_ask_registry = policy != PullPolicy::Never;
                let pulling =
                    images.pull_missing(&reference, &keyring, &application, may_ask_registry);
                Box::pin(pulling).await
            };
            PullResult {
                result: result.map_err(Arc::new),
                took: began.elapsed(),
                took_with_queue: start.elapsed(),
            }
        }
        .boxed()
        .shared()
    }
}

/// Removes a pull from the map when it is done or its last waiter is dropped; that also aborts it and frees its slot.
struct Waiter<'a> {
    puller: &'a Puller,
    key: Key,
    pull: Option<Pull>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut running = self.puller.in_progress.lock();
        let Some(pull) = self.pull.take() else { return };
        let over = pull.peek().is_some();
        // Three handles: the map's, this one, and the one being awaited (or dropped right after this).
        let last = pull.strong_count().is_none_or(|count| count <= 3);
        if (over || last) && running.get(&self.key).is_some_and(|p| p.ptr_eq(&pull)) {
            running.remove(&self.key);
        }
    }
}

/// The action that the pull policy requires.
#[derive(Debug)]
pub enum PullDecision {
    Present(Box<Image>),
    /// `lost` describes an image that was here but is damaged on disk.
    Pull {
        lost: Option<String>,
    },
    /// `InvalidImageName`.
    Invalid(String),
    /// `ErrImageNeverPull`.
    Never(String),
    Broken(String),
}

/// Applies `imagePullPolicy`, with upstream's defaults.
/// <https://kubernetes.io/docs/concepts/containers/images/#updating-images>
pub fn pull_decision(images: &Images, container: &Container) -> PullDecision {
    let reference = container.image.as_deref().unwrap_or_default();
    let found = match images.find_for_pod(reference) {
        Ok(found) => found,
        Err(ImageError::InvalidReference { why, .. }) => {
            return PullDecision::Invalid(format!(
                "Failed to apply default image tag \"{reference}\": couldn't parse image name \"{reference}\": {why}"
            ));
        }
        Err(other) => return PullDecision::Broken(other.to_string()),
    };
    let built_in = reference.starts_with(BUILT_IN_PREFIX);
    let (found, lost) = match found.map(|image| (images.damaged_layer(&image), image)) {
        None => (None, None),
        Some((None, image)) => (Some(image), None),
        Some((Some(layer), image)) => {
            let lost = format!(
                "Image \"{reference}\" is damaged: files of its layer {layer} are missing or changed on this node's disk; check the disk"
            );
            tracing::warn!(image = reference, layer, "image is damaged on disk");
            images.announce_damage();
            // No registry has it.
            let mended = built_in && images.repair_built_in().is_ok();
            (mended.then_some(image), Some(lost))
        }
    };
    match (PullPolicy::of(container), found) {
        (PullPolicy::Never, None) if !images.belongs_to_cluster(reference) => {
            PullDecision::Never(match lost {
                None => {
                    format!(
                        "Container image \"{reference}\" is not present with pull policy of Never"
                    )
                }
                Some(lost) => lost,
            })
        }
        (PullPolicy::Always, found) if !built_in || found.is_none() => PullDecision::Pull { lost },
        (_, Some(image)) => PullDecision::Present(Box::new(image)),
        (_, None) => PullDecision::Pull { lost },
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PullPolicy {
    Always,
    IfNotPresent,
    /// The cluster's imported images count as present.
    Never,
}

impl PullPolicy {
    pub fn of(container: &Container) -> PullPolicy {
        let image = container.image.as_deref().unwrap_or_default();
        let last = image.rsplit('/').next().unwrap_or_default();
        let tag = last.split_once(':').map(|(_, tag)| tag);
        let is_latest = !image.contains('@') && tag.is_none_or(|tag| tag == "latest");
        match container.image_pull_policy.as_deref() {
            Some("Always") => PullPolicy::Always,
            Some("Never") => PullPolicy::Never,
            None if is_latest => PullPolicy::Always,
            _ => PullPolicy::IfNotPresent,
        }
    }
}

/// The credentials in `imagePullSecrets`, and the names of Secrets that cannot be parsed.
/// <https://kubernetes.io/docs/tasks/configure-pod-container/pull-image-private-registry/>
pub fn keyring(secrets: &[Secret]) -> (Keyring, Vec<String>) {
    let mut keyring = Keyring::default();
    let mut unreadable = Vec::new();
    for secret in secrets {
        let value = |key: &str| secret.data.as_ref().and_then(|data| data.get(key));
        let read = match (value(".dockerconfigjson"), value(".dockercfg")) {
            (Some(json), _) => keyring.add_docker_config(&json.0),
            (None, Some(json)) => keyring.add_dockercfg(&json.0),
            // Other types of Secrets hold no registry credentials.
            (None, None) => Ok(()),
        };
        if let Err(error) = read {
            let name = secret.metadata.name.clone().unwrap_or_default();
            tracing::warn!(secret = name, %error, "image pull secret only partly valid");
            unreadable.push(name);
        }
    }
    (keyring, unreadable)
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use coracle_image::ConfigFiles;
    use coracle_profile::ImageProfile;
    use futures::future::join_all;
    use serde_json::json;
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn hung_pulls_of_one_namespace_do_not_stop_another() {
        coracle_tls::install_default();
        let directory = tempfile::tempdir().unwrap();
        let executable = directory.path().join("coracle");
        std::fs::write(&executable, "program").unwrap();
        let profile = ImageProfile {
            stall_ms: 3_600_000,
            ..ImageProfile::default()
        };
        let store = directory.path().join("images");
        let images = Images::open(&store, &profile, &executable, ConfigFiles::default()).unwrap();
        let puller = Puller::new(images, 2);

        // Each pull has its own registry, which never answers.
        let (mut registries, mut pulls) = (Vec::new(), Vec::new());
        for namespace in ["greedy", "greedy", "greedy", "greedy", "other"] {
            let registry = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let reference = format!("{}/app:1", registry.local_addr().unwrap());
            let mut pod = Pod::default();
            pod.metadata.namespace = Some(namespace.to_owned());
            pulls.push(puller.start(&pod, reference, PullPolicy::Always, Keyring::default()));
            registries.push(registry);
        }

        let served = join_all([0, 1, 4].map(|index| registries[index].accept()));
        tokio::select! {
            results = join_all(pulls) => panic!("the pulls have ended: {results:?}"),
            _ = registries[2].accept() => panic!("a namespace has exceeded its share"),
            accepted = served => assert!(accepted.iter().all(Result::is_ok)),
            () = tokio::time::sleep(Duration::from_mins(1)) => panic!("a pull has not started"),
        }
    }

    #[test]
    fn policies() {
        for (image, policy) in [
            ("busybox", "Always"),
            ("busybox:1.36", "IfNotPresent"),
            ("busybox:latest", "Always"),
            ("localhost:5000/x", "Always"),
            ("ghcr.io/a/b:v1", "IfNotPresent"),
            ("ghcr.io/a/b@sha256:00", "IfNotPresent"),
        ] {
            let container = Container {
                image: Some(image.to_string()),
                ..Container::default()
            };
            assert_eq!(
                format!("{:?}", PullPolicy::of(&container)),
                policy,
                "{image}"
            );
        }
    }

    #[test]
    fn both_types_of_pull_secrets() {
        let secret = |name: &str, key: &str, value: &str| -> Secret {
            let value = base64::engine::general_purpose::STANDARD.encode(value);
            serde_json::from_value(json!({"metadata": {"name": name}, "data": {key: value}}))
                .unwrap()
        };
        let (keyring, unreadable) = keyring(&[
            secret(
                "new",
                ".dockerconfigjson",
                r#"{"auths": {"r.example": {"auth": "dTpw"}}}"#,
            ),
            secret("old", ".dockercfg", r#"{"s.example": {"auth": "dTpw"}}"#),
            secret("opaque", "password", "x"),
            secret("broken", ".dockerconfigjson", "{"),
        ]);
        for host in ["r.example", "s.example"] {
            assert_eq!(keyring.lookup(host, "a").len(), 1, "{host}");
        }
        assert_eq!(unreadable, ["broken"]);
    }
}
