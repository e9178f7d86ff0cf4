//! Images from other nodes: several stores in one process, connected as the mesh connects nodes.

use crate::archives::{Form, Layer, Oci, arch};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::{Store, names};
use crate::transfers::noise;
use coracle_image::neighbours::{Answer, ByteStream, Neighbour, Neighbours, Question};
use coracle_image::{Credentials, Images, Keyring};
use coracle_oci::ImageError;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The registry in the images' names. Only nodes with a mirror for it reach it.
const REGISTRY: &str = "127.0.0.1:1";

type Damage = fn(&Path);

#[derive(Default)]
struct Cluster {
    nodes: Mutex<Vec<(Neighbour, Arc<Images>)>>,
    /// Breaks this many streams after half a MiB.
    cuts: AtomicUsize,
    /// Bytes of all streams that were not broken.
    carried: AtomicUsize,
}

struct Links {
    own: u64,
    cluster: Arc<Cluster>,
}

impl std::fmt::Debug for Links {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "links of {}", self.own)
    }
}

impl Links {
    fn images(&self, node: u64) -> Arc<Images> {
        let nodes = self.cluster.nodes.lock().unwrap();
        nodes.iter().find(|one| one.0.id == node).unwrap().1.clone()
    }
}

impl Neighbours for Links {
    fn own_id(&self) -> u64 {
        self.own
    }

    fn nodes(&self) -> Vec<Neighbour> {
        let nodes = self.cluster.nodes.lock().unwrap();
        let others = nodes.iter().filter(|one| one.0.id != self.own);
        others.map(|one| one.0.clone()).collect()
    }

    fn ask(
        &self,
        node: u64,
        question: Question,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Answer, String>> {
        let (images, own) = (self.images(node), self.own);
        let answer = async move { images.answer(own, question).await };
        let answer = tokio::time::timeout(deadline, answer);
        async move { answer.await.map_err(|error| error.to_string()) }.boxed()
    }

    fn open(&self, node: u64) -> BoxFuture<'static, Result<Box<dyn ByteStream>, String>> {
        let (images, cluster, own) = (self.images(node), self.cluster.clone(), self.own);
        async move {
            let (ours, theirs) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move { images.give_layer(own, Box::new(theirs)).await });
            let less = |left: usize| left.checked_sub(1);
            if cluster
                .cuts
                .try_update(Ordering::SeqCst, Ordering::SeqCst, less)
                .is_err()
            {
                let (input, output) = tokio::io::split(ours);
                let count = move |bytes: &[u8]| {
                    cluster.carried.fetch_add(bytes.len(), Ordering::SeqCst);
                };
                return Ok(Box::new(tokio::io::join(
                    tokio_util::io::InspectReader::new(input, count),
                    output,
                )) as Box<dyn ByteStream>);
            }
            let (end, cut) = tokio::io::duplex(64 * 1024);
            tokio::spawn(async move {
                let (mut from_giver, mut to_giver) = tokio::io::split(ours);
                let (mut from_asker, mut to_asker) = tokio::io::split(cut);
                let mut start = (&mut from_giver).take(512 * 1024);
                tokio::select! {
                    _ = tokio::io::copy(&mut start, &mut to_asker) => {}
                    _ = tokio::io::copy(&mut from_asker, &mut to_giver) => {}
                }
                let _ = to_asker.shutdown().await;
            });
            Ok(Box::new(end) as Box<dyn ByteStream>)
        }
        .boxed()
    }
}

impl Cluster {
    /// Starts a node. With `registry`, it reaches the registry.
    fn add(self: &Arc<Self>, registry: Option<&FakeRegistry>) -> Store {
        let store = Store::new();
        if let Some(registry) = registry {
            store.configure(&format!(
                "mirrors: {{'{REGISTRY}': {{endpoint: ['http://127.0.0.1:{}']}}}}",
                registry.port
            ));
        }
        let mut nodes = self.nodes.lock().unwrap();
        let id = nodes.len() as u64 + 1;
        let neighbour = Neighbour {
            id,
            name: format!("node{id}"),
            is_server: id == 1,
            round_trip: None,
        };
        nodes.push((neighbour, store.images.clone()));
        store.images.set_neighbours(Arc::new(Links {
            own: id,
            cluster: self.clone(),
        }));
        store
    }
}

/// An image with layers of 1 and 2 MB.
fn oci() -> Oci {
    coracle_tls::install_default();
    let layer = |number: usize| {
        Layer::new()
            .file(&format!("file-{number}"), &noise(number * 1_000_000))
            .tar()
    };
    Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[layer(1), layer(2)])
}

fn name() -> String {
    format!("{REGISTRY}/team/a:1")
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_start_together_download_an_image_once() {
    let registry = FakeRegistry::start(&oci(), Authentication::Open).await;
    let cluster = Arc::new(Cluster::default());
    // The first one reaches the registry, and so do some others.
    let nodes: Vec<Store> = (0..8)
        .map(|number| cluster.add((number % 3 == 0).then_some(&registry)))
        .collect();
    let name = name();
    let pulls = nodes.iter().map(|node| node.pull(&name));
    for pulled in futures::future::join_all(pulls).await {
        assert_eq!(pulled.unwrap().layers.len(), 2);
    }
    let oci = oci();
    let layers = oci.members.iter().filter(|member| member.1.len() > 500_000);
    for (member, _) in layers {
        let blob = member.replace("blobs/sha256/", "/blobs/sha256:");
        assert_eq!(registry.count(&blob), 1, "{blob}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_outlives_its_registry_and_broken_streams() {
    let registry = FakeRegistry::start(&oci(), Authentication::Open).await;
    let cluster = Arc::new(Cluster::default());
    let first = cluster.add(Some(&registry));
    let image = first.pull(&name()).await.unwrap();
    drop(registry);
    cluster.cuts.store(3, Ordering::SeqCst);
    let second = cluster.add(None);
    let pulled = second
        .images
        .pull_for_pod(&name(), &Keyring::default(), "test")
        .await
        .unwrap();
    assert_eq!(pulled.image, image);
    assert_eq!(pulled.origin.nodes, ["node1"]);
    assert_eq!(
        pulled.origin.without_registry.unwrap().node.as_deref(),
        Some("node1")
    );
    assert_eq!(cluster.cuts.load(Ordering::SeqCst), 0);
    // By digest too, and from a node that has it from another one.
    cluster.nodes.lock().unwrap()[0].1 = Store::new().images.clone();
    let third = cluster.add(None);
    assert_eq!(third.pull(&image.digests[0]).await.unwrap().id, image.id);
    let other = format!("{REGISTRY}/team/other:1");
    let error = third.pull(&other).await.unwrap_err();
    assert!(
        error.to_string().contains("no other node has it"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_travels_as_a_delta_unless_the_base_is_damaged() {
    coracle_tls::install_default();
    let all = noise(4_000_000);
    let (old, added) = all.split_at(3_000_000);
    let layers = [
        Layer::new()
            .file("one", &old[..1_000_000])
            .file("two", &old[1_000_000..])
            .tar(),
        Layer::new()
            .file("new", added)
            .file(
                "renamed",
                &[&old[2_000_000..], b"edit", &old[..1_500_000]].concat(),
            )
            .tar(),
    ];
    let oci = Oci::default()
        .image(Some("a:1"), arch(), Form::Gzip, &layers[..1])
        .image(Some("a:2"), arch(), Form::Gzip, &layers[1..]);
    let (registry, cluster) = (
        FakeRegistry::start(&oci, Authentication::Open).await,
        Arc::new(Cluster::default()),
    );
    // This registry gives the first image for every tag.
    let index: serde_json::Value = serde_json::from_slice(&oci.index()).unwrap();
    let next = format!(
        "{REGISTRY}/team/a@{}",
        index["manifests"][1]["digest"].as_str().unwrap()
    );
    let first = cluster.add(Some(&registry));
    let (before, after) = (
        first.pull(&name()).await.unwrap(),
        first.pull(&next).await.unwrap(),
    );
    let file = format!(
        "layers/{}/fs/two",
        before.layers[0].strip_prefix("sha256:").unwrap()
    );
    let table: [(Damage, _, _); 4] = [
        (|_| {}, 0, 1_000_000..1_010_000),
        (|_| {}, 1, 1..1_010_000),
        (
            |file| std::fs::write(file, vec![1; 2_000_000]).unwrap(),
            0,
            4_500_000..4_600_000,
        ),
        (
            |file| std::fs::remove_file(file).unwrap(),
            0,
            2_500_000..4_600_000,
        ),
    ];
    for (damage, cuts, expected) in table {
        let node = cluster.add(None);
        node.pull(&name()).await.unwrap();
        damage(&node.dir.path().join(&file));
        cluster.cuts.store(cuts, Ordering::SeqCst);
        cluster.carried.store(0, Ordering::SeqCst);
        assert_eq!(node.pull(&next).await.unwrap().layers, after.layers);
        let carried = cluster.carried.load(Ordering::SeqCst);
        assert!(
            expected.contains(&carried),
            "{carried} is not in {expected:?}"
        );
        cluster.nodes.lock().unwrap().pop();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_copy_is_refused() {
    let registry = FakeRegistry::start(&oci(), Authentication::Open).await;
    let cluster = Arc::new(Cluster::default());
    let first = cluster.add(Some(&registry));
    let image = first.pull(&name()).await.unwrap();
    let damage = |dir: &Path| {
        let layer = image.layers[1].strip_prefix("sha256:").unwrap();
        let file = dir.join("layers").join(layer).join("fs/file-2");
        let mut bytes = std::fs::read(&file).unwrap();
        bytes[1_000_000] ^= 1;
        std::fs::write(&file, bytes).unwrap();
    };
    damage(first.dir.path());
    // With a registry, the layer comes from there.
    let second = cluster.add(Some(&registry));
    let before = registry.count("/blobs/");
    assert_eq!(second.pull(&name()).await.unwrap().id, image.id);
    assert_eq!(registry.count("/blobs/"), before + 1);
    // Without one, from the other node that has a good copy, or not at all.
    drop(registry);
    let third = cluster.add(None);
    assert_eq!(third.pull(&name()).await.unwrap().id, image.id);
    damage(second.dir.path());
    damage(third.dir.path());
    let fourth = cluster.add(None);
    let error = fourth.pull(&name()).await.unwrap_err();
    assert!(
        matches!(error, ImageError::DigestMismatch { .. }),
        "{error}"
    );
    assert!(fourth.images.find(&name()).unwrap().is_none());
    assert!(names(&fourth.dir.path().join("tmp")).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_private_image_needs_its_credentials() {
    let registry = FakeRegistry::start(&oci(), Authentication::Login).await;
    let name = &registry.name("team/a:1");
    let cluster = Arc::new(Cluster::default());
    let first = cluster.add(None);
    let login = |password: &str| {
        Keyring::for_every_registry(Credentials::Login {
            username: "user".to_owned(),
            password: password.to_owned(),
        })
    };
    let (own, wrong) = (login("password"), login("other"));
    let second = cluster.add(None);
    // It speaks HTTPS to the registry, which has none.
    second.configure(&format!(
        "configs: {{'127.0.0.1:{}': {{tls: {{insecure_skip_verify: true}}}}}}",
        registry.port
    ));
    // The server fetches it with the pod's credentials, not its own, for a node that does not reach the registry.
    first.configure(&format!(
        "configs: {{'127.0.0.1:{}': {{auth: {{username: user, password: password}}}}}}",
        registry.port
    ));
    for keyring in [&Keyring::default(), &wrong] {
        let error = second
            .images
            .pull(name, keyring, &|_| {})
            .await
            .unwrap_err();
        assert!(error.to_string().contains("unauthorized"), "{error}");
    }
    second.images.pull(name, &own, &|_| {}).await.unwrap();
    first.configure("");
    drop(registry);
    // Without a registry, the nodes that have it decide in the same way.
    let third = cluster.add(None);
    for keyring in [&Keyring::default(), &wrong] {
        let error = third
            .images
            .pull_for_pod(name, keyring, "test")
            .await
            .unwrap_err();
        assert!(
            error
                .to_string()
                .contains("only to pods with the pull secret"),
            "{error}"
        );
        // Neither does a node give its own copy to other pods.
        assert!(
            first
                .images
                .pull_for_pod(name, keyring, "test")
                .await
                .is_err()
        );
    }
    let pulled = third.images.pull_for_pod(name, &own, "test").await.unwrap();
    assert!(pulled.origin.without_registry.is_some());
    let pulled = third.images.pull_for_pod(name, &own, "test").await.unwrap();
    assert_eq!(pulled.origin.without_registry.unwrap().node, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_imported_image_is_for_everyone() {
    let registry = FakeRegistry::start(&oci(), Authentication::Login).await;
    let cluster = Arc::new(Cluster::default());
    let first = cluster.add(None);
    let second = cluster.add(Some(&registry));
    let layer = Layer::new().file("x", b"1").tar();
    let archive = Oci::default()
        .image(Some(&name()), arch(), Form::Gzip, &[layer])
        .tar();
    let imported = tokio::task::block_in_place(|| first.import(&archive)).unwrap();
    // No registry gives it.
    let pulled = second.pull(&name()).await.unwrap();
    assert_eq!(pulled.id, imported[0].id);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_without_a_registry_takes_only_an_import_and_prefers_its_own() {
    let registry = FakeRegistry::start(&oci(), Authentication::Open).await;
    let cluster = Arc::new(Cluster::default());
    let first = cluster.add(Some(&registry));
    first.pull(&name()).await.unwrap();
    drop(registry);

    let second = cluster.add(None);
    let update = async || {
        second
            .images
            .pull_update(&name(), &Keyring::default(), &|_| {})
            .await
    };
    let error = update().await.unwrap_err();
    assert!(error.to_string().contains("cannot check"), "{error}");

    let layer = Layer::new().file("x", b"1").tar();
    let archive = Oci::default()
        .image(Some(&name()), arch(), Form::Gzip, &[layer])
        .tar();
    let imported = tokio::task::block_in_place(|| second.import(&archive)).unwrap();
    assert_eq!(update().await.unwrap().id, imported[0].id);
}
