//! Adds a release to a channel. All checks come before the first file is added.

use super::checks::{self, Findings};
use super::encode::read_json;
use super::error::{PublishError, at};
use super::listing::{ListedRelease, damaged_files, describe_releases};
use super::objects::{self, ObjectKey, Objects};
use super::repack::{self, ImageInput, RepackedImage};
use super::{Publisher, declarations, immutable, projects, secrets, sites};
use crate::PublicKey;
use crate::binding::bind;
use crate::channel::{File, PLACES, Release, Role, parse_number, reaches};
use crate::migration::images::has_unbound_tag;
use crate::render::ObjectList;
use crate::stopped_rollouts::untried_changes;
use crate::values::{Declaration, SiteTable};
use coracle_binary::Binary;
use coracle_manifests::compose::release::ProjectInputs;
use coracle_records::skew::OLDEST_PEER;
use semver::Version;
use serde_json::Value;
use std::collections::BTreeSet;
use std::path::PathBuf;

pub type ConfirmLosses = fn(&[String]) -> Result<(), anyhow::Error>;

#[derive(Debug, Clone, Default)]
pub struct Contents {
    pub manifests: PathBuf,
    pub images: Vec<ImageInput>,
    pub binaries: Vec<PathBuf>,
    /// The architectures that each image must have.
    pub architectures: Vec<String>,
    pub values: Vec<Declaration>,
    pub min_version: Option<String>,
    pub share: u8,
    pub ready_within_seconds: u64,
    pub stable_for_seconds: u64,
    /// Turns objections into warnings.
    pub force: bool,
    /// Gets what the release takes away, as sentences, and may stop the build. Without it they are warnings.
    pub confirm_losses: Option<ConfirmLosses>,
}

#[derive(Debug)]
pub struct Built {
    pub release: ListedRelease,
    pub serial: u64,
    pub warnings: Vec<String>,
}

fn by_key(objects: Vec<Value>) -> Objects {
    objects
        .into_iter()
        .map(|object| (ObjectKey::of(&object), object))
        .collect()
}

/// A site that is too old to be supported gets no release before it has upgraded itself with the channel's binary.
fn min_version(given: Option<&str>) -> Result<Version, PublishError> {
    let Some(text) = given.map(|text| text.trim_start_matches('v')) else {
        return Ok(OLDEST_PEER);
    };
    let given = parse_number(text).ok_or_else(|| PublishError::InvalidVersion(text.to_owned()))?;
    Ok(given.max(OLDEST_PEER))
}

fn read_binaries(contents: &Contents, min_version: &Version) -> Result<Vec<Binary>, PublishError> {
    let mut binaries = Vec::new();
    for path in &contents.binaries {
        let binary = Binary::read(path)?;
        if !reaches(&binary.version, min_version) {
            return Err(PublishError::BinaryTooOld(path.clone()));
        }
        binaries.push(binary);
    }
    Ok(binaries)
}

impl Publisher {
    pub fn build(mut self, contents: &Contents) -> Result<Built, PublishError> {
        let mut findings = Findings::default();
        let sites = sites::read_table(&self.blobs, self.channel.sites.as_ref())?;
        let (mut objects, inputs) = self.read_objects(contents, &sites, &mut findings)?;
        let values = declarations::declare(
            &mut objects,
            &contents.values,
            &self.channel.declared,
            &inputs.resolved,
            &sites,
            &mut findings,
        )?;
        declarations::check_with_samples(&objects, &values, &mut findings)?;

        let min_version = min_version(contents.min_version.as_deref())?;
        let binaries = read_binaries(contents, &min_version)?;
        let repacked = repack::read_images(&contents.images, &self.scratch)?;
        self.check_secrets(&objects, &values, &inputs, &repacked, &mut findings)?;
        let images: Vec<_> = repacked.iter().map(|image| image.signed.clone()).collect();
        let pulled_images = checks::check_images(&objects, &images, &mut findings)?;

        let previous_images = self
            .channel
            .releases
            .last()
            .map_or_default(|last| last.images.as_slice());
        let architectures: Vec<_> = binaries.iter().map(|binary| binary.architecture).collect();
        checks::check_architectures(
            &images,
            previous_images,
            &architectures,
            &contents.architectures,
            &mut findings,
        );

        let previous = self.check_objects(&by_key(objects.clone()), &mut findings)?;
        projects::warn_of_readable_secrets(&objects, &previous, &mut findings);
        let brings_only_files = previous.is_empty() && !(binaries.is_empty() && images.is_empty());
        if objects.is_empty() && !brings_only_files {
            findings.object(format!(
                "{} has no objects, so sites would delete their application",
                contents.manifests.display()
            ));
        }

        for object in &mut objects {
            bind(object, &images);
        }
        checks::check_jobs(&by_key(objects.clone()), &previous, &mut findings);
        findings.objections.extend(untried_changes(
            previous.into_values().collect(),
            objects.clone(),
        ));
        if !findings.objections.is_empty() && !contents.force {
            return Err(PublishError::Checks(findings.objections));
        }

        let losses: Vec<String> = findings.losses.iter().map(ToString::to_string).collect();
        match contents.confirm_losses {
            Some(confirm) if !losses.is_empty() => {
                confirm(&losses).map_err(PublishError::Losses)?;
            }
            _ => findings.warnings.extend(losses),
        }

        let mut catalog = self.catalog()?;
        let number = catalog.next_number();
        let objects_file = self.add_objects(&objects, number)?;
        let mut files = self.add_images(&repacked, &objects)?;
        for binary in &binaries {
            files.push(self.add_binary(binary)?);
        }
        files.push(objects_file);
        if !values.is_empty() {
            files.push(self.add_table(&sites, &self.bases(&Role::Sites))?);
        }

        let declared = &mut catalog.channel.declared;
        declared.retain(|old| values.iter().all(|new| new.name != old.name));
        declared.extend_from_slice(&values);
        catalog.add(Release {
            share: contents.share,
            ready_within_seconds: contents.ready_within_seconds,
            stable_for_seconds: contents.stable_for_seconds,
            files,
            pulled_images,
            min_version: Some(min_version.to_string()),
            images,
            values,
            ..Release::default()
        });
        self.set_catalog(catalog)?;
        self.commit()?;
        self.report(findings, &min_version)
    }

    fn read_objects(
        &self,
        contents: &Contents,
        sites: &SiteTable,
        findings: &mut Findings,
    ) -> Result<(Vec<Value>, ProjectInputs), PublishError> {
        let path = &contents.manifests;
        let declared = projects::declared(&contents.values, &self.channel.declared);
        let (objects, inputs) = objects::read(path, &self.scratch, &declared, findings)?;

        if objects.iter().any(coracle_manifests::compose::is_namespace) {
            projects::check_resolved(path, &declared, &inputs, sites, findings)?;
        }
        Ok((objects, inputs))
    }

    /// The keys that sites accept for this channel.
    fn trusted_keys(&self) -> Result<Vec<PublicKey>, PublishError> {
        let mut keys = match self.keys() {
            Err(PublishError::NoChannel(_)) => Vec::new(),
            keys => keys?.trusted,
        };
        keys.push(self.key.public());
        Ok(keys)
    }

    fn check_secrets(
        &self,
        objects: &[Value],
        values: &[Declaration],
        inputs: &ProjectInputs,
        images: &[RepackedImage],
        findings: &mut Findings,
    ) -> Result<(), PublishError> {
        let keys = self.trusted_keys()?;
        secrets::check_inputs(inputs, findings);
        secrets::check_sealed(objects, values, findings)?;
        secrets::check_contents(objects, inputs, &keys, findings)?;
        secrets::check_passwords(objects, findings);

        for image in images {
            for blob in &image.blobs {
                let path = self.scratch.join(blob.name());
                if secrets::has_channel_key(&path, &keys).map_err(at(&path))? {
                    let place = format!("the image {}", image.signed.name);
                    findings.leaks.push(secrets::Leak::SigningKey(place));
                    break;
                }
            }
        }

        if findings.leaks.is_empty() {
            return Ok(());
        }
        Err(PublishError::Leaks(std::mem::take(&mut findings.leaks)))
    }

    fn report(&self, mut findings: Findings, min_version: &Version) -> Result<Built, PublishError> {
        // A hub checks its own files, and the publisher has only some of them.
        let damaged = match self.needed_by_hub {
            Some(_) => Vec::new(),
            None => damaged_files(&self.blobs, &self.channel),
        };
        for name in damaged {
            findings.warn(format!(
                "{name} of an earlier release is missing or damaged"
            ));
        }

        let release = describe_releases(&self.channel)
            .pop()
            .ok_or(PublishError::NoRelease)?;
        let has_binary = self
            .channel
            .releases
            .iter()
            .any(|release| !release.binaries().is_empty());
        let previous = self.channel.releases.iter().nth_back(1);
        let is_new = previous.is_none_or(|previous| previous.min_version != release.min_version);
        if *min_version > OLDEST_PEER && is_new && !has_binary {
            findings.warn(
                "sites with an older Coracle will wait, because the channel has no --binary"
                    .to_owned(),
            );
        }
        Ok(Built {
            serial: self.channel.serial,
            release,
            warnings: [findings.objections, findings.warnings].concat(),
        })
    }

    /// Compares the objects with each other and with earlier releases. Returns those of the previous release.
    fn check_objects(
        &self,
        objects: &Objects,
        findings: &mut Findings,
    ) -> Result<Objects, PublishError> {
        checks::check_services(objects, findings);

        let current: BTreeSet<u64> = PLACES
            .filter_map(|place| Some(self.channel.release_for(place)?.number))
            .collect();
        let mut reported = BTreeSet::new();
        let mut previous = None;
        for release in self.channel.releases.iter().rev() {
            let number = release.number;
            let mut earlier = match read_json::<ObjectList>(&self.blobs, release.objects()?) {
                Ok(list) => by_key(list.items),
                Err(error) => {
                    findings.object(format!("cannot compare with release {number}: {error}"));
                    continue;
                }
            };
            earlier.remove(&ObjectKey::of(&objects::marker(number)));

            for (key, old) in &earlier {
                let fields = objects
                    .get(key)
                    .map_or_default(|new| immutable::changed_fields(old, new));
                if fields.is_empty() {
                    continue;
                }
                let message = format!(
                    "{key}: {} is immutable, and differs from release {number}; sites that run it would refuse the change. Withdraw release {number} if no site has kept it. Otherwise give the object a new name; a renamed claim or StatefulSet gets empty volumes",
                    fields.join(", ")
                );
                let is_first = reported.insert(key.clone());
                if current.contains(&number) {
                    findings.object(message);
                } else if is_first {
                    findings.warn(message);
                }
            }
            if current.contains(&number) || previous.is_none() {
                findings.losses.extend(checks::losses(objects, &earlier));
            }
            previous.get_or_insert(earlier);
        }

        let previous = previous.unwrap_or_default();
        for (key, old) in &previous {
            if let Some(warning) = objects
                .get(key)
                .and_then(|new| immutable::claim_warning(old, new))
            {
                findings.warn(format!("{key} {warning}"));
            }
        }
        Ok(previous)
    }

    fn add_objects(&self, objects: &[Value], number: u64) -> Result<File, PublishError> {
        let path = self.scratch.join("release.json");
        std::fs::write(&path, objects::serialize(objects, number)).map_err(at(&path))?;
        coracle_manifests::checksum_of(&path).map_err(PublishError::TooLarge)?;
        self.add_file(Role::Objects, &path, &self.bases(&Role::Objects))
    }

    fn add_binary(&self, binary: &Binary) -> Result<File, PublishError> {
        let name = binary.path.file_name().unwrap_or_default();
        let role = Role::Binary(name.to_string_lossy().into_owned());
        Ok(File {
            architecture: Some(binary.architecture.to_owned()),
            ..self.add_file(role.clone(), &binary.path, &self.bases(&role))?
        })
    }

    fn add_images(
        &self,
        images: &[RepackedImage],
        objects: &[Value],
    ) -> Result<Vec<File>, PublishError> {
        let bound = serde_json::to_string(objects)?;
        let path = self.scratch.join("image.tar");
        let mut files: Vec<File> = Vec::new();
        for image in images {
            let tag = &image.signed.name;
            let by_digest = image.signed.reference();

            // A site may go back to pods that use the tag, so the import moves it only if the release depends on it.
            let short_name = tag.rsplit('/').next().unwrap_or(tag);
            let needs_tag = !bound.contains(&by_digest) || bound.contains(short_name);
            let name = if needs_tag && !has_unbound_tag(&self.channel, tag) {
                tag
            } else {
                &by_digest
            };
            image
                .write_archive(name, &self.scratch, &path)
                .map_err(at(&path))?;

            // Layers that two images share are downloaded once.
            let role = Role::Image(vec![tag.clone(), by_digest]);
            let siblings = images
                .iter()
                .map(|other| image.shared_bytes(other))
                .zip(&files);
            let closest = siblings
                .filter(|(bytes, _)| *bytes > 0)
                .max_by_key(|(bytes, _)| *bytes);
            let mut bases = self.bases(&role);
            bases.extend(closest.map(|(_, file)| file));

            let file = self.add_file(role, &path, &bases)?;
            files.push(file);
        }
        Ok(files)
    }
}
