//! Publishes to a directory, and reads it as a site does.

mod copies;
mod projects;
mod secrets;

use crate::download::Download;
use crate::source::Visit;
use coracle_channel::channel::{BLOBS, INDEX, Role};
use coracle_channel::index::{Seen, Verified, verify};
use coracle_channel::migration::images::images_of;
use coracle_channel::publish::*;
use coracle_channel::render::{RenderError, Site, render};
use coracle_channel::sealing::SiteKey;
use coracle_channel::{Blob, SigningKey};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::io::Write;
use std::path::PathBuf;

struct Fixture {
    directory: tempfile::TempDir,
    contents: Contents,
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().unwrap();
        let contents = Contents {
            manifests: directory.path().join("manifests"),
            share: 100,
            ..Contents::default()
        };
        Fixture {
            directory,
            contents,
        }
    }

    fn root(&self) -> PathBuf {
        self.directory.path().join("channel")
    }

    fn open(&self) -> Publisher {
        Publisher::open_or_create(&self.root(), SigningKey::from_seed(&[1; 32]).unwrap()).unwrap()
    }

    fn build(&self, objects: &[Value]) -> Result<Built, PublishError> {
        let folder = &self.contents.manifests;
        coracle_host::remove_if_present(folder).unwrap();
        fs::create_dir(folder).unwrap();
        for (number, object) in objects.iter().enumerate() {
            fs::write(folder.join(format!("{number}.json")), object.to_string()).unwrap();
        }
        self.open().build(&self.contents)
    }

    fn verify(&self) -> Verified {
        let text = fs::read(self.root().join(INDEX)).unwrap();
        verify(
            &text,
            &[SigningKey::from_seed(&[1; 32]).unwrap().public()],
            &Seen::default(),
        )
        .unwrap()
    }

    async fn render(&self, key: Option<&SiteKey>) -> Result<Vec<Value>, RenderError> {
        let release = self.verify().channel.releases.pop().unwrap();
        let site = tempfile::tempdir().unwrap();
        let root = self.root();
        let download = Download {
            visit: &Visit::Directory(root.clone()),
            directory: site.path(),
            bytes_per_second: None,
            window: None,
        };
        for file in &release.files {
            download.ensure(file).await.unwrap();
        }

        render(
            &release,
            site.path(),
            &Site {
                version: &coracle_binary::Version::parse(env!("CARGO_PKG_VERSION")).unwrap(),
                key,
                values: &BTreeMap::new(),
            },
        )
    }

    /// Writes an archive like Docker's containerd store: a gzip layer, an attestation, and a platform that was not pulled.
    fn archive(&self, architecture: &str, layer: &[u8]) -> ImageInput {
        let mut members = BTreeMap::new();
        let mut add = |kind: &str, bytes: Vec<u8>| {
            let blob = Blob::of(&bytes);
            members.insert(format!("{BLOBS}/{}", blob.name()), bytes);
            json!({"mediaType": format!("application/vnd.{kind}"), "digest": blob.digest(), "size": blob.bytes})
        };
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(layer).unwrap();

        let mut manifests = vec![json!({"digest": Blob::of(b"absent").digest()})];
        for (os, content) in [
            (
                "linux",
                add("oci.image.layer.v1.tar+gzip", gzip.finish().unwrap()),
            ),
            ("unknown", add("in-toto+json", Vec::new())),
        ] {
            let rootfs = json!({"diff_ids": [Blob::of(layer).digest()]});
            let config = json!({"os": os, "architecture": architecture, "rootfs": rootfs});
            let config = add("oci.image.config.v1+json", config.to_string().into());
            let manifest = json!({"schemaVersion": 2, "config": config, "layers": [content]});
            manifests.push(add(
                "oci.image.manifest.v1+json",
                manifest.to_string().into(),
            ));
        }
        let index = |manifests: &[Value]| {
            json!({"schemaVersion": 2, "manifests": manifests})
                .to_string()
                .into_bytes()
        };
        let mut top = add("oci.image.index.v1+json", index(&manifests));
        top["annotations"] = json!({"io.containerd.image.name": "shop:1"});
        members.insert("index.json".to_owned(), index(&[top]));

        let path = self
            .directory
            .path()
            .join(format!("{architecture}-{}", Blob::of(layer).name()));
        let mut archive = tar::Builder::new(fs::File::create(&path).unwrap());
        for (name, bytes) in members {
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            archive
                .append_data(&mut header, name, bytes.as_slice())
                .unwrap();
        }
        path.into()
    }
}

fn object(kind: &str, mut fields: Value) -> Value {
    let (version, kind) = kind.split_once(' ').unwrap_or(("v1", kind));
    fields["apiVersion"] = version.into();
    fields["kind"] = kind.into();
    fields["metadata"]["name"] = "shop".into();
    fields
}

fn pod(image: &str) -> Value {
    object("Pod", json!({"spec": {"containers": [{"image": image}]}}))
}

#[test]
fn mistakes_are_refused_and_change_nothing() {
    let mut fixture = Fixture::new();
    let secret = |kind: &str| object("Secret", json!({"type": kind}));
    let set = |spec: Value| object("apps/v1 StatefulSet", json!({"spec": spec}));
    fixture.build(&[secret("a")]).unwrap();
    let before = fixture.verify().channel;

    for (objects, why) in [
        (vec![], "has no objects"),
        (vec![secret("b")], "type is immutable"),
        (vec![secret("a"), secret("b")], "defined twice"),
        (vec![pod("other:1")], "may change"),
        (vec![object("HelmChart", json!({}))], "helm template"),
        (vec![object("Deployment", json!({}))], "no such kind"),
        (vec![set(json!({"replicas": "two"}))], "spec.replicas"),
        (
            vec![set(
                json!({"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}),
            )],
            "Retain",
        ),
    ] {
        let error = fixture.build(&objects).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    assert_eq!(fixture.verify().channel, before);

    fixture.contents.force = true;
    let warnings = fixture.build(&[]).unwrap().warnings.join("\n");
    assert!(warnings.contains("has no objects"), "{warnings}");
}

#[test]
fn a_release_that_sites_would_refuse_is_not_built() {
    let large = |number| {
        let metadata = json!({"namespace": format!("n{number}")});
        object(
            "ConfigMap",
            json!({"metadata": metadata, "data": {"a": "a".repeat(1_000_000)}}),
        )
    };
    let objects: Vec<_> = (0..17).map(large).collect();
    assert!(matches!(
        Fixture::new().build(&objects),
        Err(PublishError::TooLarge(_))
    ));
}

#[tokio::test]
async fn hooks_and_the_fields_of_another_cluster_are_left_out() {
    let fixture = Fixture::new();
    let mut hook = pod("busybox");
    hook["metadata"]["annotations"] = json!({"helm.sh/hook": "test, pre-delete"});
    let service = object("Service", json!({"spec": {"selector": {"app": "typo"}}}));
    let mut exported = service.clone();
    exported["metadata"]["uid"] = "1".into();
    exported["spec"]["clusterIP"] = "10.43.0.9".into();
    let pulled = format!("example.com/a@{}", Blob::of(b"").digest());

    let built = fixture.build(&[hook, exported, pod(&pulled)]).unwrap();
    assert!(built.warnings[1].contains("selects no pod"), "{built:?}");
    assert_eq!(
        fixture.render(None).await.unwrap(),
        [service, pod(&pulled), release_marker(1)]
    );
    assert_eq!(fixture.verify().channel.releases[0].pulled_images, [pulled]);
}

#[tokio::test]
async fn a_tag_may_have_two_processors_and_new_content() {
    let mut fixture = Fixture::new();
    let layer: String = (0..5000_u32)
        .map(|number| Blob::of(&number.to_le_bytes()).name())
        .collect();
    fixture.contents.images = vec![
        fixture.archive("amd64", layer.as_bytes()),
        fixture.archive("arm64", b"arm"),
    ];
    let first = fixture.build(&[pod("shop:1")]).unwrap().release;
    assert_eq!(first.images[0].platforms.len(), 2);

    fixture.contents.images.reverse();
    let second = fixture.build(&[pod("shop:1")]).unwrap().release;
    assert_eq!(second.images, first.images);
    assert!(second.delta_bytes < 200, "{second:?}");

    let changed = fixture.archive("amd64", format!("new{layer}").as_bytes());
    fixture.contents.images.push(changed.clone());
    assert!(matches!(
        fixture.build(&[pod("shop:1")]),
        Err(PublishError::AmbiguousImage { .. })
    ));

    fixture.contents.images = vec![changed];
    let Built {
        release, warnings, ..
    } = fixture.build(&[pod("shop:1")]).unwrap();
    assert!(warnings[0].contains("lacks the architecture arm64"));
    assert!(release.delta_bytes * 50 < release.bytes, "{release:?}");
    assert_ne!(release.images[0].digest, first.images[0].digest);
    let objects = fixture.render(None).await.unwrap();
    assert_eq!(
        objects[0]["spec"]["containers"][0]["image"],
        release.images[0].reference()
    );
}

#[tokio::test]
async fn missing_values_arrive_at_once_and_changed_ones_with_a_release() {
    let mut fixture = Fixture::new();
    let objects = [
        object("ConfigMap", json!({"data": {"a": "${TOWN} ${HOME}"}})),
        object("Secret", json!({"stringData": {"a": "${TOKEN}"}})),
    ];
    fixture.contents.values = ["TOWN", "TOKEN"]
        .map(|name| Declaration {
            name: name.to_owned(),
            default: None,
            is_secret: name == "TOKEN",
        })
        .to_vec();
    fixture.build(&objects).unwrap();
    fixture.contents.values.clear();

    let key = SiteKey::generate();
    let change = |change| fixture.open().change_site("one", change);
    let set = |name: &str, value: &str| {
        change(SiteChange::Set(
            [(name.to_owned(), value.to_owned())].into(),
        ))
    };
    change(SiteChange::Add(key.public())).unwrap();
    assert!(set("TOWN", "Ely").unwrap());
    assert!(matches!(
        set("TOKEN", "abc"),
        Err(PublishError::SecretInClear(_))
    ));
    assert!(
        matches!(fixture.render(Some(&key)).await, Err(RenderError::Missing { names }) if names == ["TOKEN"])
    );

    change(SiteChange::Seal {
        name: "TOKEN".to_owned(),
        secret: b"abc".to_vec(),
    })
    .unwrap();
    assert!(!set("TOWN", "Rye").unwrap());
    let first = fixture.render(Some(&key)).await.unwrap();
    assert_eq!(first[0]["data"]["a"], "Ely ${HOME}");
    assert_eq!(first[1]["data"]["a"], "YWJj");
    assert!(fixture.render(Some(&SiteKey::generate())).await.is_err());

    fixture.build(&objects).unwrap();
    assert_eq!(
        fixture.render(Some(&key)).await.unwrap()[0]["data"]["a"],
        "Rye ${HOME}"
    );

    fixture.open().withdraw(2).unwrap();
    assert!(fixture.open().prune(Some(1)).unwrap().files > 0);
    assert_eq!(fixture.render(Some(&key)).await.unwrap(), first);

    fixture.open().withdraw(1).unwrap();
    let third = fixture.build(&objects).unwrap().release;
    assert_eq!(third.number, 3);
    assert_eq!(third.values.len(), 2);
}

#[test]
fn a_spare_key_takes_over_from_a_lost_one() {
    let fixture = Fixture::new();
    let key = |seed| SigningKey::from_seed(&[seed; 32]).unwrap();
    fixture.build(&[pod("coracle.local/hello")]).unwrap();
    fixture.open().add_key(key(9).public()).unwrap();
    fixture.open().change_key(key(2)).unwrap();
    assert!(matches!(
        Publisher::open_signed_by(&fixture.root(), key(1), key(1).public()),
        Err(PublishError::Revoked(_))
    ));

    let lost = key(2).public();
    Publisher::open_signed_by(&fixture.root(), key(9), lost)
        .unwrap()
        .revoke_key(lost)
        .unwrap();
    assert_eq!(fixture.verify().keys, [key(9).public()]);
}

#[test]
fn an_archive_moves_its_tag_only_if_the_release_uses_it() {
    let mut fixture = Fixture::new();
    fixture.contents.images = vec![fixture.archive("arm64", b"layer")];
    let setting = |image: &str| object("ConfigMap", json!({"data": {"image": image}}));

    for (objects, has_tag) in [
        (vec![pod("shop:1")], false),
        (vec![pod("shop:1"), setting("shop:1")], true),
        (vec![setting("other")], true),
    ] {
        fixture.build(&objects).unwrap();
        let mut release = fixture.verify().channel.releases.pop().unwrap();
        let archive = &release.files[0];
        assert!(matches!(archive.role, Role::Image(_)));
        let blob = fixture
            .root()
            .join(BLOBS)
            .join(archive.encodings.last().unwrap().blob.name());
        let site = fixture.directory.path();
        coracle_channel::files::store(site, |out| coracle_channel::files::decode(&blob, None, out))
            .unwrap();

        let mut signed = release.images.remove(0);
        signed.platforms.clear();
        assert_eq!(
            images_of(&release, site).unwrap(),
            Vec::from_iter(has_tag.then_some(signed))
        );
    }
}

#[test]
fn a_withdrawal_lists_an_older_release_again_unless_it_was_pruned() {
    let fixture = Fixture::new();
    let oldest = || fixture.verify().channel.releases[0].number;
    for _ in 0..8 {
        fixture.build(&[pod("coracle.local/hello")]).unwrap();
    }
    assert_eq!(oldest(), 4);
    fixture.open().withdraw(3).unwrap();
    assert_eq!(oldest(), 4);

    fixture.open().withdraw(7).unwrap();
    assert_eq!(oldest(), 2);

    fixture.open().prune(None).unwrap();
    fixture.open().withdraw(6).unwrap();
    assert_eq!(oldest(), 2);
}

#[test]
fn a_job_that_a_site_may_skip_gets_a_warning() {
    let fixture = Fixture::new();
    let warns = |name: &str| {
        let mut job = object("batch/v1 Job", json!({"spec": {"parallelism": 1}}));
        job["metadata"]["name"] = name.into();
        fixture
            .build(&[job])
            .unwrap()
            .warnings
            .concat()
            .contains("cumulative")
    };
    assert_eq!(["one", "one", "two"].map(warns), [false, false, true]);
}
