//! A server uploads the cluster's snapshots and imported images, and a new board reads them with the password alone.

use crate::busybox;
use crate::common::{TestNode, coracle, eventually_after, files_below, run, seen, wait_for_output};
use coracle_client::Client;
use coracle_client::https::HttpsTransport;
use coracle_client::kubeconfig::{self, Sources};
use coracle_cluster_backup::{download_snapshot, restore_config_files};
use coracle_records::backup_settings::Settings;
use coracle_records::cluster_backup::{Access, Key, NAME, NAMESPACE, Order, Report};
use coracle_repository::{ImageOutcome, Repository, restore_images};
use serde_json::json;
use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

tests![a_new_board_gets_objects_files_and_images_and_the_original_stops];

const IMAGE: &str = "shed.local/only:1";
/// A restored server waits for the grace period of the one that uploaded before.
const TAKEOVER_DELAY: Duration = Duration::from_secs(45);

fn await_report(node: &TestNode, condition: impl Fn(&Report) -> bool) -> Report {
    let mut report = Report::default();
    assert!(eventually_after(TAKEOVER_DELAY, || {
        let text = node.value(NAMESPACE, &format!("configmap/{NAME}"), "{.data.report}");
        report = seen(serde_json::from_str(&text).unwrap_or_default());
        condition(&report)
    }));
    report
}

fn upload(node: &TestNode, access: &Access, run: u64) -> Report {
    let order = Order {
        place: access.repository.clone(),
        image: IMAGE.to_owned(),
        settings: Settings::default(),
        run,
        since: jiff::Timestamp::now(),
    };
    let metadata = json!({"name": NAME, "namespace": NAMESPACE});
    let (access, order) = (json!(access).to_string(), json!(order).to_string());
    for object in [
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "stringData": {"access": access}}),
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"order": order}}),
    ] {
        node.apply(&object.to_string());
    }
    await_report(node, |report| report.run == run)
}

fn a_new_board_gets_objects_files_and_images_and_the_original_stops() {
    let directory = tempfile::tempdir().expect("a directory");
    let at = |name: &str| directory.path().join(name);
    for name in ["stick", "manifests"] {
        fs::create_dir(at(name)).expect("a directory");
    }
    let manifest =
        "{apiVersion: v1, kind: ConfigMap, metadata: {name: chart}, data: {course: north}}";
    fs::write(at("manifests/chart.yaml"), manifest).expect("a file");
    fs::write(at("manifests/key"), [7; 32]).expect("a file");
    let access = Access {
        repository: at("stick").display().to_string(),
        key: Key::of_password("sesame"),
        variables: BTreeMap::new(),
    };

    let mut original = TestNode::prepare();
    original.options.extend([
        format!("--secrets-key={}", at("manifests/key").display()),
        format!("--apply-dir={}", at("manifests").display()),
    ]);
    original.up();
    original.wait_for("default", "configmap/chart", "{.data.course}", "north");
    assert_eq!(upload(&original, &access, 1).failure, None);

    // A new image waits for no schedule.
    busybox::write_archive_named(&at("image.tar"), IMAGE, "only", 0);
    let import = ["image", "import", &at("image.tar").display().to_string()];
    original.coracle(&import).must();
    await_report(&original, |report| report.images.len() == 1);

    // The largest file is a chunk of the image.
    let files = files_below(&at("stick")).into_iter();
    let files = files.map(|path| at("stick").join(path));
    let size = |path: &std::path::PathBuf| fs::metadata(path).map_or(0, |file| file.len());
    fs::write(files.max_by_key(size).expect("a chunk"), "cut").expect("a file");
    assert_eq!(upload(&original, &access, 2).failure, None);
    wait_for_output(|| original.coracle(&["status"]), &["damaged or missing"]);
    original.stop();

    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let repository = Repository::open(&access).await.expect("the repository");
        let newest = repository.snapshots().last().expect("a snapshot");
        download_snapshot(&repository, newest, &at("snapshot"))
            .await
            .expect("a download");
        let files = restore_config_files(&repository, newest, &at("etc")).await;
        assert_eq!(
            files.expect("files").written,
            [at("etc/manifests/chart.yaml")]
        );
    });
    let mut restored = TestNode::prepare();
    let mut restore = coracle();
    restore
        .args(["snapshot", "restore", "--confirm"])
        .arg(at("snapshot"));
    run(restore.arg("--data-dir").arg(restored.data_dir())).must();
    restored.up();
    restored.wait_for("default", "configmap/chart", "{.data.course}", "north");

    let sources = Sources {
        explicit: Some(restored.kubeconfig()),
        ..Sources::default()
    };
    let endpoint = kubeconfig::load(&sources, None).expect("a kubeconfig");
    let mut results = runtime.block_on(async {
        let client = Client::new(HttpsTransport::new(&endpoint).expect("a transport"));
        restore_images(&client, &access).await.expect("results")
    });
    assert_eq!(
        results.remove(0).outcome.expect("an import"),
        ImageOutcome::Imported
    );
    let list = ["image", "ls", "--node", &restored.name];
    wait_for_output(|| restored.coracle(&list), &["shed.local/only"]);
    assert_eq!(upload(&restored, &access, 3).failure, None);
    restored.stop();

    original.up();
    let before = files_below(&at("stick"));
    let failure = upload(&original, &access, 3).failure.unwrap_or_default();
    assert!(
        failure.contains("has taken the repository over"),
        "{failure}"
    );
    assert_eq!(files_below(&at("stick")), before);
}
