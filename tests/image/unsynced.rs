//! A pod's pull returns before its image is on the disk.

use crate::archives::{Form, Layer, Oci, arch};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::{Mounted, Store, names};
use coracle_image::Keyring;
use coracle_node_health::host_problems;
use coracle_oci::{Image, ImageError};
use std::fs;
use std::path::PathBuf;

fn oci(name: &str, version: &str) -> Oci {
    let layers = [("base", "shared"), ("version", version)];
    let layers = layers.map(|(file, text)| Layer::new().file(file, text.as_bytes()).tar());
    Oci::default().image(Some(name), arch(), Form::Gzip, &layers)
}

/// A node that had version 1 of a tag, and has just pulled version 2 for a pod.
struct Update {
    store: Store,
    name: String,
    old: Image,
    new: Image,
    registries: [FakeRegistry; 2],
}

impl Update {
    async fn pull() -> Update {
        coracle_tls::install_default();
        let first = FakeRegistry::start(&oci("a:1", "1"), Authentication::Open).await;
        let second = FakeRegistry::start(&oci("a:1", "2"), Authentication::Open).await;
        let (store, name) = (Store::new(), first.name("team/a:1"));
        let old = store.pull(&name).await.unwrap();

        let (host, _) = name.split_once('/').unwrap();
        let mirror = format!("http://127.0.0.1:{}", second.port);
        store.configure(&format!(
            "mirrors: {{'{host}': {{endpoint: ['{mirror}']}}}}"
        ));
        let new = pull_for_pod(&store, &name).await;
        assert_ne!(old.id, new.id);

        Update {
            store,
            name,
            old,
            new,
            registries: [first, second],
        }
    }

    fn tagged(&self) -> String {
        self.store.images.find(&self.name).unwrap().unwrap().id
    }

    fn new_layer(&self) -> PathBuf {
        let hex = self.new.layers[1].strip_prefix("sha256:").unwrap();
        self.store.dir.path().join("layers").join(hex)
    }

    /// Starts the node with what an earlier boot has left.
    fn reboot(&mut self) {
        let boots = self.store.dir.path().join("replaced");
        for boot in names(&boots) {
            fs::rename(boots.join(boot), boots.join("earlier")).unwrap();
        }
        self.store.reopen();
    }
}

async fn pull_for_pod(store: &Store, name: &str) -> Image {
    let keyring = Keyring::default();
    let pulled = store.images.pull_for_pod(name, &keyring, "test").await;
    pulled.unwrap().image
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_power_cut_the_tag_has_its_previous_image() {
    let mut update = Update::pull().await;
    assert_eq!(update.tagged(), update.new.id);

    // Another name is stored meanwhile.
    update.store.import(&oci("other:1", "1").tar()).unwrap();
    update.reboot();
    assert_eq!(update.store.images.find(&update.new.id).unwrap(), None);
    assert_eq!(update.store.leftovers().len(), update.old.layers.len());
    assert!(names(&update.store.dir.path().join("replaced")).is_empty());

    drop(update.registries);
    let offline = pull_for_pod(&update.store, &update.name).await;
    assert_eq!(offline.id, update.old.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_previous_image_stays_until_the_new_one_is_synced() {
    let update = Update::pull().await;
    let (images, old) = (&update.store.images, &update.old.id);
    let collected = images.remove_unpinned(old, &|_| false);
    assert!(matches!(collected, Err(ImageError::Pinned { .. })));
    let removed = images.remove(old, &|_| false);
    assert!(matches!(removed, Err(ImageError::SuccessorUnsynced { .. })));

    assert!(images.find_synced(&update.name).await.unwrap().is_some());
    images.remove_unpinned(old, &|_| false).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_unsynced_image_leaves_nothing() {
    let mut update = Update::pull().await;
    (update.store.images.remove(&update.name, &|_| false)).unwrap();
    let boots = update.store.dir.path().join("replaced");
    assert!(names(&boots.join(&names(&boots)[0])).is_empty());

    update.reboot();
    assert_eq!(update.store.images.find(&update.name).unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs containers"]
async fn the_next_process_syncs_the_image_under_its_containers() {
    let mut update = Update::pull().await;
    let container = Mounted::new(&update.store, &update.new);
    update.store.reopen();
    assert_eq!(update.tagged(), update.new.id);

    assert!(
        update
            .store
            .images
            .find_synced(&update.name)
            .await
            .unwrap()
            .is_some()
    );
    update.reboot();
    assert_eq!(update.tagged(), update.new.id);
    assert_eq!(fs::read(container.path("version")).unwrap(), b"2");
}

#[tokio::test(flavor = "multi_thread")]
async fn imports_and_ordered_pulls_sync_what_a_pod_has_pulled() {
    let keyring = Keyring::default();
    for order in ["pull", "update", "import"] {
        let mut update = Update::pull().await;
        let (store, name) = (&update.store, &update.name);
        match order {
            "pull" => drop(store.pull(name).await.unwrap()),
            "update" => drop(
                store
                    .images
                    .pull_update(name, &keyring, &|_| {})
                    .await
                    .unwrap(),
            ),
            _ => drop(store.import(&oci("other:1", "2").tar()).unwrap()),
        }

        update.reboot();
        assert_eq!(update.tagged(), update.new.id, "{order}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pod_repairs_a_synced_image_durably() {
    let mut update = Update::pull().await;
    update.store.pull(&update.name).await.unwrap();
    fs::remove_file(update.new_layer().join("bytes")).unwrap();
    pull_for_pod(&update.store, &update.name).await;

    update.reboot();
    assert_eq!(update.tagged(), update.new.id);
}

/// The only test that calls `sync`, whose result is the whole process's.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_sync_is_a_problem_until_the_next_pull() {
    let is_reported = || host_problems::report().contains_key("DutyOverdue/pulled-images");
    let mut update = Update::pull().await;
    fs::write(update.new_layer().join("fs/version"), "\0").unwrap();
    update.store.reopen();

    let images = update.store.images.clone();
    assert!(!images.sync().await && is_reported());
    assert_eq!(images.find_synced(&update.new.id).await.unwrap(), None);
    assert_eq!(update.tagged(), update.old.id);
    assert!(images.remove(&update.old.id, &|_| false).is_err());

    update.store.reopen();
    assert!(
        update.new_layer().join("fs/version").exists(),
        "containers may run on it"
    );

    let images = update.store.images.clone();
    pull_for_pod(&update.store, &update.name).await;
    assert!(images.sync().await && !is_reported());
    update.reboot();
    assert_eq!(update.tagged(), update.new.id);
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rollback_the_tag_has_its_previous_image() {
    let mut update = Update::pull().await;
    // Earlier releases remove what no stored record uses, which must not be the files of running containers.
    assert!(update.new_layer().is_symlink());
    fs::remove_file(update.new_layer()).unwrap();

    update.store.reopen();
    assert_eq!(update.tagged(), update.old.id);
}
