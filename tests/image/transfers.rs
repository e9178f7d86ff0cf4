//! Broken, stalled and abandoned transfers: a pull resumes and transfers nothing twice.

use crate::archives::{Form, Layer, Oci, arch};
use crate::fake_registry::{Authentication, FakeRegistry};
use crate::store::Store;
use coracle_oci::ImageError;
use std::sync::atomic::Ordering;

/// Incompressible data, so that byte ranges of the blob are predictable.
pub fn noise(length: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    std::iter::repeat_with(|| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        state.to_le_bytes()
    })
    .flatten()
    .take(length)
    .collect()
}

fn provider() {
    coracle_tls::install_default();
}

fn image(form: Form) -> Oci {
    let layers = [
        Layer::new().file("large", &noise(700_000)).tar(),
        Layer::new().file("small", b"1").tar(),
    ];
    Oci::default().image(Some("a:1"), arch(), form, &layers)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_that_breaks_goes_on_where_it_stopped() {
    provider();
    for form in [Form::Gzip, Form::Zstd, Form::Plain] {
        let oci = image(form);
        let fake = FakeRegistry::start(&oci, Authentication::Token).await;
        fake.faults.cut_after.store(200_000, Ordering::SeqCst);
        fake.faults.cuts.store(3, Ordering::SeqCst);
        let store = Store::new();
        let image = store.pull(&fake.name("team/a:1")).await.unwrap();
        assert_eq!(image.layers.len(), 2);
        // The first request has no range. After each break, one request resumes at that position.
        for from in [200_000, 400_000, 600_000] {
            assert_eq!(fake.count(&format!("range=bytes={from}-")), 1, "{from}");
        }
        assert_eq!(fake.count("range=bytes="), 3);
        assert_eq!(
            fake.count("GET /token"),
            1,
            "a token serves until it expires"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_connection_is_replaced() {
    provider();
    let fake = FakeRegistry::start(&image(Form::Gzip), Authentication::Open).await;
    fake.faults.cut_after.store(300_000, Ordering::SeqCst);
    fake.faults.cuts.store(1, Ordering::SeqCst);
    fake.faults.stall.store(true, Ordering::SeqCst);
    let store = Store::new();
    store.pull(&fake.name("team/a:1")).await.unwrap();
    assert_eq!(fake.count("range=bytes=300000-"), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_registry_without_ranges_and_one_that_is_busy() {
    provider();
    let fake = FakeRegistry::start(&image(Form::Gzip), Authentication::Open).await;
    fake.faults.cut_after.store(300_000, Ordering::SeqCst);
    fake.faults.cuts.store(1, Ordering::SeqCst);
    fake.faults.ignores_ranges.store(true, Ordering::SeqCst);
    fake.faults.busy.store(2, Ordering::SeqCst);
    let store = Store::new();
    let image = store.pull(&fake.name("team/a:1")).await.unwrap();
    let dir = tempfile::tempdir().unwrap();
    let rootfs = store.images.root_fs(&image, dir.path()).unwrap();
    let large = rootfs
        .lower
        .iter()
        .find(|lower| lower.join("large").exists());
    let found = std::fs::read(large.unwrap().join("large")).unwrap();
    assert!(found == noise(700_000));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pull_without_progress_fails_without_leftovers() {
    provider();
    let fake = FakeRegistry::start(&image(Form::Gzip), Authentication::Open).await;
    // The first response is cut off. After that, the registry answers only 503.
    fake.faults.cut_after.store(300_000, Ordering::SeqCst);
    fake.faults.cuts.store(1, Ordering::SeqCst);
    fake.faults.busy.store(0, Ordering::SeqCst);
    let store = Store::new();
    let name = fake.name("team/a:1");
    let pull = store.pull(&name);
    let faults = fake.faults.clone();
    let breaks = async {
        // Wait until the client requests the rest.
        while fake.count("range=") == 0 || faults.cuts.load(Ordering::SeqCst) > 0 {
            tokio::task::yield_now().await;
        }
        faults.busy.store(usize::MAX, Ordering::SeqCst);
    };
    let error = tokio::select! {
        result = async { futures::join!(pull, breaks).0 } => result.unwrap_err(),
    };
    assert!(
        matches!(
            error,
            ImageError::Unreachable { .. } | ImageError::Registry { .. }
        ),
        "{error}"
    );
    assert!(error.to_string().contains("503"), "{error}");
    assert!(store.images.find(&name).unwrap().is_none());
    assert!(crate::store::names(&store.dir.path().join("tmp")).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_present_image_needs_one_head_request() {
    provider();
    let fake = FakeRegistry::start(&image(Form::Gzip), Authentication::Open).await;
    let store = Store::new();
    let name = fake.name("team/a:1");
    let first = store.pull(&name).await.unwrap();
    fake.log.lock().unwrap().clear();
    assert_eq!(store.pull(&name).await.unwrap(), first);
    let log = fake.log.lock().unwrap().clone();
    assert_eq!(log.len(), 1, "{log:?}");
    assert!(log[0].starts_with("HEAD /v2/team/a/manifests/1"), "{log:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_abandoned_pull_stops_and_frees_its_place() {
    provider();
    let fake = FakeRegistry::start(&image(Form::Gzip), Authentication::Open).await;
    fake.faults.cut_after.store(300_000, Ordering::SeqCst);
    fake.faults.cuts.store(1, Ordering::SeqCst);
    fake.faults.stall.store(true, Ordering::SeqCst);
    let store = Store::new();
    let name = fake.name("team/a:1");
    {
        let mut pull = std::pin::pin!(store.pull(&name));
        let started = async {
            while fake.faults.cuts.load(Ordering::SeqCst) > 0 {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            _ = &mut pull => panic!("the pull ended"),
            () = started => {}
        }
    }
    // A new pull of the same image must not be blocked by the abandoned one.
    store.pull(&name).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs namespaces"]
async fn a_full_disk_is_reported_before_or_during_the_transfer() {
    provider();
    // The first layer is too large even compressed, the second only when unpacked.
    for (data, sooner) in [
        (noise(12_000_000), true),
        (noise(1000).repeat(12_000), false),
    ] {
        let layer = Layer::new().file("large", &data).tar();
        let oci = Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[layer]);
        let fake = FakeRegistry::start(&oci, Authentication::Open).await;
        let store = Store::on_small_disk(tempfile::tempdir().unwrap(), 8);
        let error = store.pull(&fake.name("team/a:1")).await.unwrap_err();
        let text = error.to_string();
        assert!(text.starts_with("no space left on device"), "{text}");
        assert_eq!(
            matches!(error, ImageError::InsufficientDisk { .. }),
            sooner,
            "{text}"
        );
        // If the size is known in advance, only the configuration is transferred.
        assert_eq!(fake.count("/blobs/"), if sooner { 1 } else { 2 });
        assert!(store.leftovers().is_empty(), "{:?}", store.leftovers());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_transfer_waits_for_its_link_and_lets_others_pass() {
    provider();
    // One layer: a transfer that has not begun does not wait.
    let layer = Layer::new().file("large", &noise(700_000)).tar();
    let fake = FakeRegistry::start(
        &Oci::default().image(Some("a:1"), arch(), Form::Gzip, &[layer]),
        Authentication::Open,
    )
    .await;
    let store = Store::new();
    let link = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = link.local_addr().unwrap();
    // Forwards connections until one has carried `limit` bytes of responses. Then it closes them all, and the port.
    let forward = async |link: tokio::net::TcpListener, limit: u64| {
        let mut connections = tokio::task::JoinSet::new();
        loop {
            let (mut near, _) = tokio::select! {
                accepted = link.accept() => accepted.unwrap(),
                Some(Ok(true)) = connections.join_next() => return,
            };
            let mut far = tokio::net::TcpStream::connect(("127.0.0.1", fake.port))
                .await
                .unwrap();
            connections.spawn(async move {
                let ((mut requests, mut to_client), (responses, mut to_registry)) = (near.split(), far.split());
                let mut responses = tokio::io::AsyncReadExt::take(responses, limit);
                tokio::select! {
                    _ = tokio::io::copy(&mut requests, &mut to_registry) => false,
                    copied = tokio::io::copy(&mut responses, &mut to_client) => copied.is_ok_and(|bytes| bytes == limit),
                }
            });
        }
    };
    let outage = async {
        forward(link, 300_000).await;
        store.images.outage().await;
        let layer = crate::archives::Layer::new().file("other", b"1").tar();
        let other = crate::archives::Oci::default().image(
            Some("b:1"),
            crate::archives::arch(),
            Form::Gzip,
            &[layer],
        );
        let nearby = FakeRegistry::start(&other, Authentication::Open).await;
        store.pull(&nearby.name("team/b:1")).await.unwrap();
        forward(
            tokio::net::TcpListener::bind(address).await.unwrap(),
            u64::MAX,
        )
        .await;
    };
    let name = format!("{address}/team/a:1");
    tokio::select! {
        pulled = store.pull(&name) => pulled.unwrap(),
        () = outage => panic!("the link has ended"),
    };
    // A little less than the limit, which counts headers too.
    assert_eq!(fake.count("range=bytes=29"), 1);
    assert_eq!(
        store
            .images
            .list()
            .iter()
            .filter(|image| image.tags.iter().any(|tag| tag.contains("team/")))
            .count(),
        2
    );
}
