//! The list of a channel's releases. Sites of other versions read it, so fields may only be added.

use crate::Signed;
use crate::target::Allowance;
use crate::values::Declaration;
use coracle_binary::Version;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

/// In a channel's directory, which is also an OCI image layout.
pub const INDEX: &str = "channel.json";
pub const INDEX_BYTES_MAX: usize = 1 << 20;
pub const BLOBS: &str = "blobs/sha256";
/// A site takes the releases whose share is above its place.
pub const PLACES: std::ops::Range<u8> = 0..100;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Channel {
    /// Grows with each change.
    pub serial: u64,
    /// The oldest first, without those that were withdrawn.
    pub releases: Vec<Release>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub withdrawn: Vec<Withdrawal>,
    /// All that were ever made, the oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub key_changes: Vec<Signed>,
    /// The values and secrets for the next release. Only the publisher reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sites: Option<File>,
    /// The latest declaration of each name, also from withdrawn releases. Only the publisher reads it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub declared: Vec<Declaration>,
    /// The releases that newer ones have pushed off the list. Only the publisher reads it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unlisted: Option<Blob>,
    /// From the site's hub, and not signed. The site fills it in after the verification.
    #[serde(skip)]
    pub allowance: Option<Allowance>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Withdrawal {
    pub number: u64,
    /// The release's.
    pub serial: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Release {
    /// For people.
    pub number: u64,
    /// The channel's, when it was built.
    pub serial: u64,
    /// The percentage of sites that take it.
    pub share: u8,
    pub ready_within_seconds: u64,
    pub stable_for_seconds: u64,
    /// A file may be the base for the deltas of later ones.
    pub files: Vec<File>,
    /// Images that a registry has, by digest.
    pub pulled_images: Vec<String>,
    /// The oldest version of Coracle that may apply it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min_version: Option<String>,
    /// The images in `files`. For a release that lists none, see `migration::images_of`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub images: Vec<SignedImage>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<Declaration>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedImage {
    /// With registry and tag.
    pub name: String,
    /// The digest of its index, which is the same on all platforms.
    pub digest: String,
    pub platforms: Vec<ImagePlatform>,
}

/// A full image name without its tag or digest.
pub fn repository(name: &str) -> &str {
    name.split_once('@')
        .or_else(|| name.rsplit_once(':'))
        .map_or(name, |(repository, _)| repository)
}

impl SignedImage {
    /// The name that pods use. It has no tag, because a pull would move the tag away from the image that ran before.
    pub fn reference(&self) -> String {
        format!("{}@{}", repository(&self.name), self.digest)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImagePlatform {
    /// As in the label `kubernetes.io/arch`. Empty if the image does not state it.
    pub architecture: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub variant: String,
    /// The digest of its configuration.
    pub id: String,
}

impl std::fmt::Display for ImagePlatform {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match (self.architecture.as_str(), self.variant.as_str()) {
            ("", _) => write!(formatter, "any processor"),
            (architecture, "") => write!(formatter, "{architecture}"),
            (architecture, variant) => write!(formatter, "{architecture}/{variant}"),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Role {
    Objects,
    /// An archive with these names.
    Image(Vec<String>),
    /// Of Coracle, by its file's name.
    Binary(String),
    /// The values and sealed secrets of all sites.
    Sites,
    /// From a later version. A release that depends on such a file has a `min_version`.
    #[serde(untagged)]
    Unknown(serde_json::Value),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct File {
    pub role: Role,
    pub content: Blob,
    /// The smallest first.
    pub encodings: Vec<Encoding>,
    /// Set for a binary, which only sites with such a node download.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub architecture: Option<String>,
}

impl File {
    pub fn blobs(&self) -> impl Iterator<Item = &Blob> {
        self.encodings.iter().map(|encoding| &encoding.blob)
    }

    pub fn is_for(&self, architecture: &str) -> bool {
        self.architecture
            .as_ref()
            .is_none_or(|own| own == architecture)
    }
}

/// Chunks of `coracle_delta`, each after its length.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Encoding {
    /// An earlier file; `None`: it is only compressed.
    pub base: Option<Blob>,
    pub blob: Blob,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blob {
    #[serde(serialize_with = "to_hex", deserialize_with = "from_hex")]
    pub sha256: [u8; 32],
    pub bytes: u64,
}

fn to_hex<S: serde::Serializer>(bytes: &[u8; 32], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&HEXLOWER.encode(bytes))
}

fn from_hex<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<[u8; 32], D::Error> {
    parse_hex(&String::deserialize(deserializer)?)
        .ok_or_else(|| serde::de::Error::custom("no SHA-256"))
}

pub fn parse_hex(text: &str) -> Option<[u8; 32]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

impl Blob {
    pub fn of(bytes: &[u8]) -> Blob {
        let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
        let mut sha256 = [0; 32];
        sha256.copy_from_slice(hash.as_ref());
        Blob {
            sha256,
            bytes: bytes.len() as u64,
        }
    }

    pub fn name(&self) -> String {
        HEXLOWER.encode(&self.sha256)
    }

    pub fn digest(&self) -> String {
        format!("sha256:{}", self.name())
    }
}

#[derive(Debug, thiserror::Error)]
#[error("a release has no objects")]
pub struct NoObjects;

/// Parses a release's number, such as `1.2.3`. It has neither a pre-release nor a build.
pub(crate) fn parse_number(text: &str) -> Option<semver::Version> {
    let number = semver::Version::parse(text).ok()?;
    (number.pre.is_empty() && number.build.is_empty()).then_some(number)
}

/// Whether `version` is `least`, one of its pre-releases, or newer.
pub fn reaches(version: &Version, least: &semver::Version) -> bool {
    let text = version.to_string();
    let number = text.split(['v', '-', '+']).nth(1).and_then(parse_number);
    number.is_some_and(|number| number >= *least)
}

impl Release {
    pub fn file(&self, role: &Role) -> Option<&File> {
        self.files.iter().find(|file| file.role == *role)
    }

    pub fn objects(&self) -> Result<&File, NoObjects> {
        self.file(&Role::Objects).ok_or(NoObjects)
    }

    pub fn binaries(&self) -> Vec<&File> {
        let files = self.files.iter();
        files
            .filter(|file| matches!(file.role, Role::Binary(_)))
            .collect()
    }

    /// Whether that version of Coracle is new enough to apply it.
    pub fn is_supported(&self, version: &Version) -> bool {
        self.min_version
            .as_deref()
            .is_none_or(|text| parse_number(text).is_some_and(|least| reaches(version, &least)))
    }
}

impl Channel {
    /// The files of the listed releases, and the publisher's table of sites.
    pub fn files(&self) -> impl Iterator<Item = &File> {
        let of_releases = self.releases.iter().flat_map(|release| &release.files);
        of_releases.chain(&self.sites)
    }

    /// Their encodings, each once, and the smallest first.
    pub fn blobs(&self) -> Vec<Blob> {
        let mut blobs: Vec<Blob> = self.files().flat_map(File::blobs).cloned().collect();
        blobs.sort_by_key(|blob| (blob.bytes, blob.sha256));
        blobs.dedup();
        blobs
    }

    /// Adds those releases of an earlier copy that this one lacks, and whose serials are wanted.
    pub fn include(&mut self, earlier: &Channel, is_wanted: impl Fn(u64) -> bool) {
        for release in &earlier.releases {
            let is_listed = self.releases.iter().any(|own| own.serial == release.serial);
            if is_wanted(release.serial) && !is_listed && !self.is_withdrawn(release) {
                self.releases.push(release.clone());
            }
        }
        self.releases.sort_by_key(|release| release.serial);
    }

    /// The releases that a site at this place may take, the newest first.
    pub fn offered_to(&self, place: u8) -> impl Iterator<Item = &Release> {
        self.releases
            .iter()
            .rev()
            .filter(move |release| place < release.share)
    }

    /// The release for a site at this place, from 0 to 99.
    pub fn release_for(&self, place: u8) -> Option<&Release> {
        self.offered_to(place).next()
    }

    /// The newest binaries that a site may install in order to apply `wanted`.
    pub fn binaries_to_apply(&self, wanted: &Release, place: u8) -> Vec<&File> {
        self.offered_to(place)
            .filter(|release| release.serial <= wanted.serial)
            .map(Release::binaries)
            .find(|files| !files.is_empty())
            .unwrap_or_default()
    }

    /// Also recognises a migrated release, whose serial may be higher than it was in the channel.
    pub fn is_withdrawn(&self, release: &Release) -> bool {
        self.withdrawn.iter().any(|withdrawal| {
            withdrawal.number == release.number && withdrawal.serial <= release.serial
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn roles_of_later_versions_are_read() {
        let text = r#"["objects",{"binary":"b"},"firmware",{"bundle":{"slot":1}}]"#;
        let roles: Vec<Role> = serde_json::from_str(text).unwrap();
        assert!(matches!(
            roles[..],
            [
                Role::Objects,
                Role::Binary(_),
                Role::Unknown(_),
                Role::Unknown(_)
            ]
        ));
        assert_eq!(serde_json::to_string(&roles).unwrap(), text);
    }

    #[test]
    fn a_later_or_unreadable_version_is_not_supported() {
        let supported = ["0.4.0", "999.0.0", "next"].map(|version| {
            Release {
                min_version: Some(version.to_owned()),
                ..Release::default()
            }
            .is_supported(&Version::parse("0.4.0").unwrap())
        });
        assert_eq!(supported, [true, false, false]);
    }
}
