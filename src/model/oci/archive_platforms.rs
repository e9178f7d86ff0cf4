//! Finds the platforms of an archive's images in one pass, without writing anything.

use crate::ImageError;
use crate::archive::{MEMBERS_MAX, blob_name, invalid_archive, invalid_header, member_name};
use crate::decompress::decompress;
use crate::digest::Digest;
use crate::manifest::{self, Configuration, DOCUMENT_BYTES_MAX, DescriptorPlatform, Manifest};
use coracle_host::tar_entries::HeaderLimit;
use std::collections::{HashMap, HashSet};
use std::io::{self, Read};

#[derive(Default)]
struct Findings {
    members: HashSet<String>,
    /// What the indexes say about their manifests, by member name.
    indexed: HashMap<String, DescriptorPlatform>,
    configured: Vec<DescriptorPlatform>,
}

/// Returns each platform that an index or a configuration names. An empty architecture means that the image states none.
pub fn platforms(stream: &mut dyn Read) -> Result<Vec<DescriptorPlatform>, ImageError> {
    let plain = decompress(stream).map_err(|error| invalid_header(&error))?;
    let limit = HeaderLimit::default();
    let mut archive = tar::Archive::new(limit.reader(plain));
    let mut entries = archive.entries().map_err(|error| invalid_header(&error))?;

    let mut findings = Findings::default();
    while let Some(entry) = limit.next(&mut entries) {
        let added = entry.and_then(|entry| findings.add(entry));
        added.map_err(|error| invalid_header(&error))?;
        let kept = findings.members.len() + findings.indexed.len() + findings.configured.len();
        if kept > 3 * MEMBERS_MAX {
            return Err(invalid_archive("it has too many members"));
        }
    }
    Ok(findings.into_platforms())
}

impl Findings {
    fn add<R: Read>(&mut self, mut entry: tar::Entry<'_, R>) -> io::Result<()> {
        self.members.extend(member_name(&entry.path()?));
        if entry.size() > DOCUMENT_BYTES_MAX as u64 {
            return io::copy(&mut entry, &mut io::sink()).map(drop);
        }

        // Members have no types, so each small one is tried as both documents.
        let mut bytes = Vec::new();
        entry.read_to_end(&mut bytes)?;
        if let Ok(configuration) = manifest::parse::<Configuration>(&bytes, "a member") {
            self.configured.push(configuration.platform);
        } else if let Ok(index) = Manifest::parse(&bytes, "a member") {
            let entries = index.manifests.into_iter().flatten();
            self.indexed.extend(entries.filter_map(|entry| {
                let digest = Digest::parse(&entry.digest, "an index").ok()?;
                Some((blob_name(&digest), entry.platform?))
            }));
        }
        Ok(())
    }

    fn into_platforms(self) -> Vec<DescriptorPlatform> {
        // `docker save` keeps the whole index of an image, but only the platforms that were pulled.
        let saved = self
            .indexed
            .into_iter()
            .filter(|(name, _)| self.members.contains(name));
        let mut all: Vec<_> = saved
            .map(|(_, platform)| platform)
            .chain(self.configured)
            .collect();

        // Attestations have this system.
        all.retain(|platform| platform.os != "unknown");
        all.sort_by_cached_key(crate::platform::name);
        all.dedup();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};
    use std::io::Write;

    fn archive(members: &[(&str, Value)]) -> Vec<u8> {
        let mut builder = tar::Builder::new(Vec::new());
        for (name, content) in members {
            let bytes = content.to_string();
            let mut header = tar::Header::new_gnu();
            header.set_size(bytes.len() as u64);
            builder
                .append_data(&mut header, name, bytes.as_bytes())
                .unwrap();
        }
        builder.into_inner().unwrap()
    }

    fn configuration(os: &str, architecture: &str) -> Value {
        json!({"os": os, "architecture": architecture, "rootfs": {"diff_ids": []}})
    }

    fn names(mut archive: &[u8]) -> Vec<String> {
        platforms(&mut archive)
            .unwrap()
            .iter()
            .map(crate::platform::name)
            .collect()
    }

    #[test]
    fn configurations_count_also_when_compressed() {
        let plain = archive(&[
            ("layer.tar", json!("x".repeat(DOCUMENT_BYTES_MAX))),
            ("a.json", configuration("linux", "amd64")),
            ("b.json", configuration("linux", "amd64")),
            ("attestation.json", configuration("unknown", "unknown")),
        ]);
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        packed.write_all(&plain).unwrap();

        assert_eq!(names(&plain), ["linux/amd64"]);
        assert_eq!(names(&packed.finish().unwrap()), ["linux/amd64"]);
    }

    #[test]
    fn an_index_counts_only_for_the_manifests_that_were_saved() {
        let entry = |digit: &str, architecture| json!({"digest": format!("sha256:{}", digit.repeat(64)), "platform": {"os": "linux", "architecture": architecture}});
        let index =
            json!({"schemaVersion": 2, "manifests": [entry("a", "arm64"), entry("b", "riscv64")]});
        let saved = format!("blobs/sha256/{}", "a".repeat(64));

        assert_eq!(
            names(&archive(&[("index.json", index), (&saved, json!({}))])),
            ["linux/arm64"]
        );
    }

    #[test]
    fn a_cut_archive_is_an_error() {
        let whole = archive(&[("layer.tar", json!("x".repeat(2000)))]);
        assert!(platforms(&mut &whole[..1000]).is_err());
    }
}
