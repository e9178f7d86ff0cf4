//! The owner's side: adds a release to a channel's directory, or changes the share of sites that take the newest.

use crate::channel::{
    BLOBS, Blob, Channel, Encoding, File, INDEX, INDEX_BYTES_MAX, Release, Role, SigningKey,
};
use crate::files;
use anyhow::{Context, bail, ensure};
use coracle_image::Reference;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The releases that a channel lists, and that get deltas to the next one; also the newest that all sites take.
const RELEASES_KEPT: usize = 3;
/// Their removal would delete data.
const KEPT_KINDS: [&str; 4] = [
    "CustomResourceDefinition",
    "Namespace",
    "PersistentVolume",
    "PersistentVolumeClaim",
];

pub struct Contents {
    pub manifests: PathBuf,
    /// Archives as `docker save` writes them.
    pub images: Vec<PathBuf>,
    pub binaries: Vec<PathBuf>,
    pub share: u8,
    pub ready_within_seconds: u64,
    pub stable_for_seconds: u64,
}

/// Returns a report for the user.
pub fn build(
    directory: &Path,
    key: &SigningKey,
    contents: &Contents,
) -> Result<String, anyhow::Error> {
    let mut channel = read(directory, key)?;
    let number = channel.releases.last().map_or(1, |last| last.number + 1);
    let mut inputs = Vec::new();
    for path in &contents.images {
        inputs.push((
            Role::Image(names_in(path).with_context(|| {
                format!(
                    "{} is no uncompressed archive of `docker save` with a tag",
                    path.display()
                )
            })?),
            path.clone(),
        ));
    }
    let mut objects = coracle_manifests::render(&contents.manifests)?;
    let mut pulled_images = BTreeSet::new();
    for object in &mut objects {
        let title = format!(
            "{} {}",
            text(object, "/kind"),
            text(object, "/metadata/name")
        );
        let is_brought = |name: &String| {
            inputs
                .iter()
                .any(|(role, _)| matches!(role, Role::Image(names) if names.contains(name)))
        };
        pulled_images.extend(prepare(object, &is_brought).context(title)?);
    }
    objects.push(json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "coracle-release", "namespace": "kube-system"}, "data": {"number": number.to_string()}}));
    inputs.extend(contents.binaries.iter().map(|path| {
        (
            Role::Binary(
                path.file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into_owned(),
            ),
            path.clone(),
        )
    }));

    let (blobs, scratch) = (directory.join(BLOBS), directory.join(".scratch"));
    [&blobs, &scratch]
        .into_iter()
        .try_for_each(fs::create_dir_all)?;
    let encoding = || {
        let list = files::store(&scratch, |file| {
            file.write_all(
                json!({"apiVersion": "v1", "kind": "List", "items": objects})
                    .to_string()
                    .as_bytes(),
            )
        })?;
        // A site reads all objects as one file of manifests, with the limits of one file.
        let entry = scratch.join(crate::judge::ENTRY);
        fs::rename(scratch.join(list.name()), &entry)?;
        drop(objects);
        coracle_manifests::checksum_of(&entry)
            .context("sites would refuse this release, whose objects count as one file")?;
        inputs.push((Role::Objects, entry));
        let encode = |(role, path): (Role, PathBuf)| {
            encode(&channel, role, &path, (&blobs, &scratch))
                .with_context(|| path.display().to_string())
        };
        inputs
            .into_iter()
            .map(encode)
            .collect::<Result<Vec<File>, anyhow::Error>>()
    };
    let files = { encoding }();
    coracle_host::remove_dir_all(&scratch)?;
    let files = files?;
    let bytes = |choose: fn(&[Encoding]) -> Option<&Encoding>| {
        files
            .iter()
            .filter_map(|file| choose(&file.encodings))
            .map(|one| one.blob.bytes)
            .sum::<u64>()
            .div_ceil(1000)
    };
    let (whole, least) = (bytes(<[_]>::last), bytes(<[_]>::first));
    let Contents {
        share,
        ready_within_seconds,
        stable_for_seconds,
        ..
    } = *contents;
    let mut newer = channel.releases.len() + 1;
    let for_all = channel.release_for(99).map(|release| release.serial);
    channel.releases.retain(|release| {
        newer -= 1;
        newer < RELEASES_KEPT || Some(release.serial) == for_all
    });
    channel.releases.push(Release {
        number,
        serial: channel.serial,
        share,
        ready_within_seconds,
        stable_for_seconds,
        files,
        pulled_images: Vec::from_iter(pulled_images),
    });
    write(directory, key, &channel)?;
    Ok(format!(
        "Release {number} is for {share} % of the sites. It has {whole} kB; as deltas {least} kB."
    ))
}

/// Returns the release's number.
pub fn set_share(directory: &Path, key: &SigningKey, share: u8) -> Result<u64, anyhow::Error> {
    let mut channel = read(directory, key)?;
    let newest = channel
        .releases
        .last_mut()
        .with_context(|| format!("{} has no release", directory.display()))?;
    newest.share = share;
    let number = newest.number;
    write(directory, key, &channel).map(|()| number)
}

/// With the next serial. It is at least the time, so that sites accept a channel that was lost and built anew.
fn read(directory: &Path, key: &SigningKey) -> Result<Channel, anyhow::Error> {
    let mut channel = match fs::read(directory.join(INDEX)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Channel::default(),
        text => Channel::verify(&text?, &[key.public()])?
            .with_context(|| format!("another key has signed {}", directory.display()))?,
    };
    channel.serial =
        (channel.serial + 1).max(jiff::Timestamp::now().as_second().max(0).unsigned_abs());
    Ok(channel)
}

fn write(directory: &Path, key: &SigningKey, channel: &Channel) -> Result<(), anyhow::Error> {
    let (signed, blobs) = (channel.sign(key)?, directory.join(BLOBS));
    ensure!(
        signed.len() <= INDEX_BYTES_MAX,
        "the channel's list has more than 1 MiB"
    );
    let descriptor = |kind: &str, blob: &Blob| json!({"mediaType": kind, "digest": format!("sha256:{}", blob.name()), "size": blob.bytes});
    let store = |kind: &str, bytes: &[u8]| {
        files::store(&blobs, |file| file.write_all(bytes)).map(|blob| descriptor(kind, &blob))
    };
    let encodings = channel
        .releases
        .iter()
        .flat_map(|release| &release.files)
        .flat_map(|file| &file.encodings);
    let mut layers: Vec<Value> = encodings
        .map(|encoding| descriptor("application/vnd.coracle.release.file.v1", &encoding.blob))
        .collect();
    layers.sort_by_key(Value::to_string);
    layers.dedup();
    let kind = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({"schemaVersion": 2, "mediaType": kind, "config": store("application/vnd.coracle.release.channel.v1+json", &signed)?, "layers": layers});
    let index =
        json!({"schemaVersion": 2, "manifests": [store(kind, manifest.to_string().as_bytes())?]});
    for (name, bytes) in [
        ("oci-layout", br#"{"imageLayoutVersion": "1.0.0"}"#.to_vec()),
        ("index.json", index.to_string().into_bytes()),
        (INDEX, signed),
    ] {
        coracle_host::replace_durably(&directory.join(name), &bytes)?;
        // A web server has to read it.
        fs::set_permissions(
            directory.join(name),
            std::os::unix::fs::PermissionsExt::from_mode(0o644),
        )?;
    }
    Ok(())
}

/// Makes it safe to go back from an object. Returns its images that a registry has.
fn prepare(
    object: &mut Value,
    is_brought: &dyn Fn(&String) -> bool,
) -> Result<Vec<String>, anyhow::Error> {
    let kind = text(object, "/kind");
    ensure!(
        kind != "HelmChart",
        "its images and claims are unknown; put the output of `helm template` into the folder"
    );
    let policies = object.field(["spec", "persistentVolumeClaimRetentionPolicy"]);
    ensure!(
        ["whenDeleted", "whenScaled"]
            .iter()
            .all(|when| policies.field(*when) != "Delete"),
        "going back could delete its claims; set its retention policy to Retain"
    );
    if KEPT_KINDS.contains(&kind) {
        object.set(
            ["metadata", "annotations", "helm.sh/resource-policy"],
            "keep",
        );
    }
    let pods = [
        "/spec",
        "/spec/template/spec",
        "/spec/jobTemplate/spec/template/spec",
    ]
    .into_iter()
    .filter_map(|at| object.pointer(at));
    let mut pulled = Vec::new();
    for container in pods.flat_map(|pod| {
        list(pod, "/containers")
            .iter()
            .chain(list(pod, "/initContainers"))
    }) {
        let image = text(container, "/image");
        let name = Reference::parse(image)?.store_key();
        if name.contains('@') {
            pulled.push(name);
        } else if !name.starts_with("coracle.local/")
            && (!is_brought(&name) || name.ends_with(":latest"))
        {
            bail!(
                "the image {image} may change; name it by its digest, or give it a version as its tag and add it with --image"
            );
        }
    }
    Ok(pulled)
}

fn names_in(archive: &Path) -> Result<Vec<String>, anyhow::Error> {
    for entry in tar::Archive::new(fs::File::open(archive)?).entries_with_seek()? {
        let entry = entry?;
        if entry
            .path_bytes()
            .strip_prefix(b"./")
            .unwrap_or(&entry.path_bytes())
            == b"manifest.json"
        {
            let images: Vec<Value> = serde_json::from_reader(entry)?;
            let tags = images
                .iter()
                .filter_map(|image| image.get("RepoTags")?.as_array())
                .flatten()
                .filter_map(Value::as_str);
            let names = tags
                .map(|tag| Ok(Reference::parse(tag)?.store_key()))
                .collect::<Result<Vec<_>, anyhow::Error>>()?;
            ensure!(!names.is_empty(), "it has no tag");
            return Ok(names);
        }
    }
    bail!("it has no manifest.json")
}

fn encode(
    channel: &Channel,
    role: Role,
    path: &Path,
    (blobs, scratch): (&Path, &Path),
) -> Result<File, anyhow::Error> {
    let content = files::describe(path)?;
    let repository = |names: &[String]| {
        names
            .first()
            .and_then(|name| Some(name.rsplit_once(':')?.0.to_owned()))
    };
    let mut bases: Vec<&File> = Vec::new();
    for old in channel.releases.iter().flat_map(|release| &release.files) {
        if old.content == content && old.role == role {
            return Ok(old.clone());
        }
        let is_related = match (&old.role, &role) {
            (Role::Image(before), Role::Image(names)) => {
                ensure!(
                    !names.iter().any(|name| before.contains(name)),
                    "an earlier release has another archive with this tag; use a new tag, or that archive"
                );
                repository(before) == repository(names)
            }
            (before, role) => before == role,
        };
        if is_related && !bases.contains(&old) {
            bases.push(old);
        }
    }
    let whole = Encoding {
        base: None,
        blob: files::store(blobs, |out| files::encode(path, None, out))?,
    };
    let mut encodings = Vec::new();
    for old in bases {
        let compressed = blobs.join(
            old.encodings
                .last()
                .context("an earlier release is incomplete")?
                .blob
                .name(),
        );
        let base = files::store(scratch, |out| files::decode(&compressed, None, out))
            .with_context(|| compressed.display().to_string())?;
        let blob = files::store(blobs, |out| {
            files::encode(path, Some(&scratch.join(base.name())), out)
        })?;
        encodings.extend((blob.bytes < whole.blob.bytes).then_some(Encoding {
            base: Some(base),
            blob,
        }));
    }
    encodings.sort_by_key(|encoding| encoding.blob.bytes);
    encodings.push(whole);
    Ok(File {
        role,
        content,
        encodings,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn objects_must_be_safe_to_go_back_from() {
        let digest = format!("example.com/a@sha256:{}", "0".repeat(64));
        let pod = |image: &str| json!({"kind": "CronJob", "spec": {"jobTemplate": {"spec": {"template": {"spec": {"initContainers": [{"image": image}]}}}}}});
        let prepared = |mut object: Value| {
            prepare(&mut object, &|name| {
                name.starts_with("docker.io/library/own:")
            })
            .map_err(|error| error.to_string())
        };
        assert_eq!(prepared(pod(&digest)), Ok(vec![digest]));
        assert_eq!(prepared(pod("own:1")), Ok(Vec::new()));
        let deleting = json!({"kind": "StatefulSet", "spec": {"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"}}});
        for (object, why) in [
            (pod("own"), "may change"),
            (pod("other:1"), "may change"),
            (json!({"kind": "HelmChart"}), "helm template"),
            (deleting, "Retain"),
        ] {
            assert!(prepared(object).unwrap_err().contains(why), "{why}");
        }
    }

    #[test]
    fn a_release_that_sites_would_refuse_is_not_built() {
        let dir = tempfile::tempdir().unwrap();
        let manifests = dir.path().join("manifests");
        fs::create_dir(&manifests).unwrap();
        for number in 0..17 {
            let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{number}")}, "data": {"a": "a".repeat(1_000_000)}});
            fs::write(manifests.join(format!("{number}.json")), object.to_string()).unwrap();
        }
        let key = SigningKey::create(&dir.path().join("key")).unwrap();
        let contents = Contents {
            manifests,
            images: Vec::new(),
            binaries: Vec::new(),
            share: 100,
            ready_within_seconds: 1,
            stable_for_seconds: 1,
        };
        let error = build(&dir.path().join("channel"), &key, &contents).unwrap_err();
        assert!(error.to_string().contains("would refuse"), "{error:#}");
    }
}
