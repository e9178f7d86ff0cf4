//! The format and its rules, with a directory as the repository.

use crate::ConfigPaths;
use coracle_backups::retention::Policy;
use coracle_records::cluster_backup::{Access, Key};
use coracle_repository::backend::Folder;
use coracle_repository::chain::{Blob, Chunk, Marker, Retention, Standing, StoredImage};
use coracle_repository::files::CHUNK_BYTES;
use coracle_repository::sealing::Sealer;
use coracle_repository::{Error, FileId, Identity, Repository, Snapshot};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

fn key(byte: u8) -> Key {
    serde_json::from_value(vec![byte; 32].into()).unwrap()
}

fn access(directory: &Path, key_byte: u8) -> Access {
    Access {
        repository: directory.display().to_string(),
        key: key(key_byte),
        variables: BTreeMap::new(),
    }
}

/// The last ID is the generation's own.
fn identity(cluster: &str, lineage: &[u64]) -> Identity {
    let (generation, ancestors) = lineage.split_last().unwrap();
    Identity {
        cluster: cluster.to_owned(),
        generation: *generation,
        ancestors: ancestors.to_vec(),
    }
}

async fn add(repository: &mut Repository, own: &Identity, content: &[u8]) -> Result<(), Error> {
    let snapshot = Snapshot {
        state: repository.files.write_blob(content).await?,
        ..Snapshot::default()
    };
    repository.add_snapshot(snapshot, own).await
}

fn keep_last(last: u32) -> Policy {
    Policy {
        last,
        ..Policy::default()
    }
}

#[test]
fn only_the_latest_writer_and_its_descendants_write() {
    for (own, writers, expected) in [
        (&[0][..], vec![], Standing::Heir),
        (&[0], vec![(1, &[0][..])], Standing::Writer),
        (&[0, 7], vec![(1, &[0])], Standing::Heir),
        (&[0], vec![(1, &[0]), (2, &[0, 7])], Standing::Superseded),
        (&[0, 8], vec![(1, &[0]), (2, &[0, 7])], Standing::Forked),
        (&[0, 8], vec![(2, &[0, 8]), (2, &[0, 7])], Standing::Forked),
        (&[0], vec![(2, &[0, 7]), (3, &[0])], Standing::Writer),
        (&[0, 7], vec![(2, &[0, 7]), (3, &[0])], Standing::Forked),
    ] {
        let marker = |(term, lineage)| Marker {
            term,
            writer: identity("a", lineage),
        };
        let markers: Vec<Marker> = writers.into_iter().map(marker).collect();
        let markers: Vec<&Marker> = markers.iter().collect();
        assert_eq!(
            Standing::of(&identity("a", own), &markers),
            expected,
            "{own:?} {markers:?}"
        );
    }
}

#[test]
fn retention_keeps_the_newest_and_the_images_of_kept_snapshots() {
    let id = |name: &str| FileId::of(name.as_bytes());
    let blob = |name: &str| Blob {
        chunks: vec![Chunk {
            id: id(name),
            bytes: 1,
        }],
    };
    let snapshots = [("s1", "a"), ("s2", "b"), ("s3", "c")].map(|(name, image)| Snapshot {
        id: id(name),
        images: [image.to_owned()].into(),
        state: blob(name),
        ..Snapshot::default()
    });
    let images = ["a1", "b1", "c1", "c2", "d1"].map(|name| StoredImage {
        file: id(name),
        id: name.split_at(1).0.to_owned(),
        copy: name.split_at(1).1.parse().unwrap(),
        archive: blob(name),
    });

    for (policy, damaged, expired) in [
        (None, "", "c1"),
        (Some(keep_last(2)), "", "s1 a1 c1"),
        (Some(keep_last(0)), "", "s1 s2 a1 b1 c1"),
        (Some(keep_last(1)), "s3 c2", "s1 a1"),
    ] {
        let retention = Retention {
            policy,
            images: &["d".to_owned()].into(),
            damaged_chunks: &damaged.split(' ').map(id).collect(),
        };
        let expected: BTreeSet<FileId> = expired.split(' ').map(id).collect();
        assert_eq!(
            retention.expired(&snapshots, &images),
            expected,
            "{expired}"
        );
    }
}

#[tokio::test]
async fn strangers_and_superseded_writers_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let (right, wrong) = (access(directory.path(), 1), access(directory.path(), 2));
    let (original, restored) = (identity("a", &[0]), identity("a", &[0, 7]));
    let refusal = |result: Result<Repository, Error>| format!("{:?}", result.err().unwrap());

    assert_eq!(refusal(Repository::open(&right).await), "NoRepository");
    let absent = access(&directory.path().join("absent"), 1);
    assert!(
        refusal(Repository::open_or_create(&absent, &original).await).starts_with("NoDirectory")
    );

    let mut first = Repository::open_or_create(&right, &original).await.unwrap();
    add(&mut first, &original, b"one").await.unwrap();

    // The snapshots alone say whose repository it is.
    coracle_host::remove_dir_all(directory.path().join("_cluster/keys")).unwrap();
    assert_eq!(
        refusal(Repository::open_or_create(&wrong, &original).await),
        "WrongPassword"
    );
    let stranger = identity("b", &[0]);
    assert_eq!(
        refusal(Repository::open_or_create(&right, &stranger).await),
        "OtherCluster"
    );

    let mut second = Repository::open_or_create(&right, &restored).await.unwrap();
    assert!(matches!(
        add(&mut first, &original, b"late").await,
        Err(Error::Superseded)
    ));
    add(&mut second, &restored, b"two").await.unwrap();

    first.take_over(&original).await.unwrap();
    add(&mut first, &original, b"three").await.unwrap();
    assert!(matches!(
        add(&mut second, &restored, b"late").await,
        Err(Error::Forked)
    ));
    let numbers: Vec<u64> = first.snapshots().iter().map(|at| at.number).collect();
    assert_eq!(numbers, [1, 2, 3]);
}

#[tokio::test]
async fn leftovers_go_and_damage_is_found() {
    let directory = tempfile::tempdir().unwrap();
    let (access, own) = (access(directory.path(), 1), identity("a", &[0]));
    let mut repository = Repository::open_or_create(&access, &own).await.unwrap();
    let content = vec![7; CHUNK_BYTES + 1];
    add(&mut repository, &own, b"old").await.unwrap();
    add(&mut repository, &own, &content).await.unwrap();
    repository
        .files
        .write_blob(&b"interrupted"[..])
        .await
        .unwrap();

    let backend = repository.files.backend.clone();
    let retention = Retention {
        policy: Some(keep_last(1)),
        images: &BTreeSet::new(),
        damaged_chunks: &BTreeSet::new(),
    };
    let chunks = backend.list(Folder::Chunks).await.unwrap();
    repository.prune(&own, &retention, chunks).await.unwrap();
    assert_eq!(backend.list(Folder::Chunks).await.unwrap().len(), 2);

    let repository = Repository::open(&access).await.unwrap();
    let [snapshot] = repository.snapshots() else {
        panic!("{:?}", repository.snapshots());
    };
    let mut read = Vec::new();
    for chunk in snapshot.chunks() {
        read.extend(repository.files.read_chunk(chunk.id).await.unwrap());
    }
    assert!(read == content);

    // Only a flipped bit needs samples.
    let id = snapshot.state.chunks[1].id;
    let path = directory
        .path()
        .join("_cluster")
        .join(Folder::Chunks.path(id));
    let sound = fs::read(&path).unwrap();
    let mut flipped = sound.clone();
    flipped[33] ^= 1;
    for (file, samples, is_damaged) in [
        (&sound[..], 2, false),
        (&flipped, 2, true),
        (&sound[1..], 0, true),
    ] {
        fs::write(&path, file).unwrap();
        let damaged = repository
            .find_damage(&BTreeSet::new(), samples)
            .await
            .unwrap();
        assert_eq!(damaged, BTreeSet::from_iter(is_damaged.then_some(id)));
    }
}

#[tokio::test]
async fn configuration_files_come_back_and_replace_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name: &str| directory.path().join(name);
    let large = "x".repeat(17 << 20);
    for (name, content) in [
        ("old/options", "join"),
        ("old/apps/web/.env", "A=1"),
        ("old/apps/db.yaml", "db"),
        ("old/apps/image.tar", "image"),
        ("old/apps/large", &large),
        ("new/manifests/db.yaml", "edited"),
    ] {
        fs::create_dir_all(at(name).parent().unwrap()).unwrap();
        fs::write(at(name), content).unwrap();
    }
    let paths = ConfigPaths(vec![
        ("options", at("old/options")),
        ("registries.yaml", at("absent")),
        ("manifests", at("old/apps")),
    ]);

    let (access, own) = (access(directory.path(), 1), identity("a", &[0]));
    let repository = Repository::open_or_create(&access, &own).await.unwrap();
    let packing = repository.files.write_blob_from(move |out| paths.pack(out));
    let (config_files, packed) = packing.await.unwrap();
    assert_eq!(
        packed.omitted,
        [format!("{} (too large)", at("old/apps/large").display())]
    );

    let snapshot = Snapshot {
        config_files,
        ..Snapshot::default()
    };
    let restored = crate::restore_config_files(&repository, &snapshot, &at("new"))
        .await
        .unwrap();
    assert_eq!(
        restored.written,
        [at("new/options.previous"), at("new/manifests/web/.env")]
    );
    assert_eq!(restored.kept, [at("new/manifests/db.yaml")]);
    assert_eq!(fs::read(at("new/manifests/web/.env")).unwrap(), b"A=1");
}

/// Stored repositories depend on this. The file is from Python's `cryptography`.
#[test]
fn a_file_of_the_first_format_opens() {
    let file = data_encoding::HEXLOWER.decode(b"01020202020202020202020202020202020202020202020202020202020202020263188e29156385aa3d98c91bf1c4dc4c3aaf34e3c7aa8731").unwrap();
    assert_eq!(
        Sealer::new(&key(1)).open(Folder::Chunks, file).unwrap(),
        b"coracle"
    );
}

proptest! {
    #[test]
    fn only_an_unchanged_file_opens(
        content in prop_oneof![prop::collection::vec(any::<u8>(), 0..99), Just(vec![0; 99])],
        at in any::<prop::sample::Index>(),
        bits in 1..=u8::MAX,
    ) {
        let sealer = Sealer::new(&key(1));
        let file = sealer.seal(Folder::Chunks, content.clone()).unwrap();
        prop_assert_eq!(sealer.open(Folder::Chunks, file.clone()).unwrap(), content);
        prop_assert!(sealer.open(Folder::Snapshots, file.clone()).is_err());

        let (mut changed, at) = (file.clone(), at.index(file.len()));
        changed[at] ^= bits;
        prop_assert!(sealer.open(Folder::Chunks, changed).is_err());
        prop_assert!(sealer.open(Folder::Chunks, file[..at].to_vec()).is_err());
    }
}
