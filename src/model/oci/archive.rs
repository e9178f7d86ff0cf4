//! Reads OCI and docker archives from a stream.
//!
//! A tar stream has its members in any order, and the index that says which of them are layers may come last. So all
//! members are first written to `tmp/`, still compressed, and hashed; then the index is read and the layers are
//! unpacked from there. The temporary files are always removed at the end.

use super::ImageError;
use super::decompress::decompress;
use super::digest::{Digest, HashingReader};
use super::manifest::{DOCUMENT_BYTES_MAX, Descriptor, Manifest};
use crate::temp_dir::TempDir;
use coracle_host::tar_entries::HeaderLimit;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Component, Path, PathBuf};

/// Maximum number of members: several images of `LAYERS_MAX` layers, each with three files in docker's old format.
pub(crate) const MEMBERS_MAX: usize = 16 * 1024;

/// Maximum length of a member's name or of a link's target, which stay in memory. Real ones have about 80 bytes.
const NAME_BYTES_MAX: usize = 1024;

/// Maximum total size of the members; the disk is usually full before.
const SPOOL_BYTES_MAX: u64 = 64 * 1024 * 1024 * 1024;

/// Maximum number of links followed from a member's name; `docker save` makes one.
const LINKS_MAX: usize = 4;

/// A member of the archive, written to disk.
#[derive(Debug)]
struct Member {
    file: PathBuf,
    digest: Digest,
    bytes: u64,
}

/// The archive's members on disk.
pub struct Spool {
    scratch: TempDir,
    members: HashMap<String, Member>,
    links: HashMap<String, String>,
}

pub(crate) fn invalid_archive(why: impl std::fmt::Display) -> ImageError {
    ImageError::Archive {
        why: why.to_string(),
    }
}

/// The tar crate quotes a header that it cannot parse, whatever its bytes are.
pub(crate) fn invalid_header(error: &io::Error) -> ImageError {
    let message = innermost_message(error);
    let is_text = |letter: char| !letter.is_control() && letter != char::REPLACEMENT_CHARACTER;
    if message.chars().all(is_text) {
        invalid_archive(message)
    } else {
        invalid_archive("it is not a tar archive, or is damaged")
    }
}

impl Spool {
    /// Reads the whole stream, compressed or not.
    pub fn read(tmp: &Path, stream: &mut dyn Read) -> Result<Spool, ImageError> {
        let mut spool = Spool {
            scratch: TempDir::new(tmp)?,
            members: HashMap::new(),
            links: HashMap::new(),
        };
        let plain =
            decompress(stream).map_err(|error| invalid_archive(innermost_message(&error)))?;
        let limit = HeaderLimit::default();
        let mut archive = tar::Archive::new(limit.reader(plain));
        let mut total = 0;
        let mut entries = archive
            .entries()
            .map_err(|error| invalid_archive(innermost_message(&error)))?;
        while let Some(entry) = limit.next(&mut entries) {
            let mut entry = entry.map_err(|error| invalid_header(&error))?;
            spool.add_member(&mut entry, &mut total)?;
        }
        // Read beyond the end of the tar archive, so that gzip's checksum is verified.
        HashingReader::new(archive.into_inner())
            .drain(SPOOL_BYTES_MAX)
            .map_err(|error| invalid_archive(innermost_message(&error)))?;
        if spool.members.is_empty() {
            return Err(invalid_archive("it is empty or not a tar archive"));
        }
        Ok(spool)
    }

    fn add_member<R: Read>(
        &mut self,
        entry: &mut tar::Entry<'_, R>,
        total: &mut u64,
    ) -> Result<(), ImageError> {
        let target_bytes = entry.link_name_bytes().map_or(0, |target| target.len());
        if entry.path_bytes().len().max(target_bytes) > NAME_BYTES_MAX {
            return Err(invalid_archive(format!(
                "a member's name is longer than {NAME_BYTES_MAX} bytes"
            )));
        }
        let path = entry
            .path()
            .map_err(|error| invalid_archive(innermost_message(&error)))?;
        let Some(name) = member_name(&path) else {
            return Err(invalid_archive(format!(
                "the path of member {} leaves the archive",
                path.display()
            )));
        };
        if self.members.len() + self.links.len() >= MEMBERS_MAX {
            return Err(ImageError::Limit {
                what: "members of the archive".to_owned(),
                value: MEMBERS_MAX as u64 + 1,
                limit: MEMBERS_MAX as u64,
            });
        }
        let kind = entry.header().entry_type();
        if kind.is_symlink() || kind.is_hard_link() {
            let target = entry
                .link_name()
                .map_err(|error| invalid_archive(innermost_message(&error)))?;
            let target = target.unwrap_or_default();
            let base = if kind.is_symlink() {
                Path::new(&name)
                    .parent()
                    .unwrap_or(Path::new(""))
                    .to_owned()
            } else {
                PathBuf::new()
            };
            if let Some(target) = member_name(&base.join(target)) {
                self.links.insert(name, target);
            }
            return Ok(());
        }
        if !kind.is_file() {
            return Ok(());
        }
        *total = total.saturating_add(entry.size());
        if *total > SPOOL_BYTES_MAX {
            return Err(ImageError::Limit {
                what: "bytes of the archive".to_owned(),
                value: *total,
                limit: SPOOL_BYTES_MAX,
            });
        }
        let file = self.scratch.path().join(self.members.len().to_string());
        let mut out =
            File::create_new(&file).map_err(|error| ImageError::io("create", &file, error))?;
        let mut reader = HashingReader::new(entry);
        let mut buffer = vec![0; 64 * 1024];
        loop {
            let count = reader
                .read(&mut buffer)
                .map_err(|error| invalid_archive(innermost_message(&error)))?;
            if count == 0 {
                break;
            }
            #[expect(
                clippy::indexing_slicing,
                reason = "a read returns at most the length of its buffer"
            )]
            let data = &buffer[..count];
            out.write_all(data)
                .map_err(|error| ImageError::io("write", &file, error))?;
        }
        let (digest, bytes) = reader
            .drain(u64::MAX)
            .map_err(|error| invalid_archive(innermost_message(&error)))?;
        self.members.insert(
            name,
            Member {
                file,
                digest,
                bytes,
            },
        );
        Ok(())
    }

    fn find(&self, name: &str) -> Option<&Member> {
        let mut name = member_name(Path::new(name))?;
        for _ in 0..=LINKS_MAX {
            if let Some(member) = self.members.get(&name) {
                return Some(member);
            }
            name.clone_from(self.links.get(&name)?);
        }
        None
    }

    pub fn has(&self, name: &str) -> bool {
        self.find(name).is_some()
    }

    pub fn has_blob(&self, blob: &Descriptor) -> bool {
        Digest::parse(&blob.digest, "a blob").is_ok_and(|digest| self.has(&blob_name(&digest)))
    }

    /// Whether the configuration and all layers are here. `docker save` keeps the whole index of an image, but only the
    /// platforms that were pulled.
    pub fn has_content_of(&self, manifest: &Manifest) -> bool {
        let mut blobs = manifest.config.iter().chain(&manifest.layers);
        blobs.all(|blob| self.has_blob(blob))
    }

    fn require_member(&self, name: &str) -> Result<&Member, ImageError> {
        self.find(name).ok_or_else(|| {
            invalid_archive(format!(
                "{name} is missing; the archive is truncated or incomplete"
            ))
        })
    }

    /// Reads a small member and its digest.
    pub fn read_document(&self, name: &str) -> Result<(Vec<u8>, Digest), ImageError> {
        let member = self.require_member(name)?;
        if member.bytes > DOCUMENT_BYTES_MAX as u64 {
            return Err(ImageError::Limit {
                what: format!("bytes of {name} in the archive"),
                value: member.bytes,
                limit: DOCUMENT_BYTES_MAX as u64,
            });
        }
        let bytes =
            fs::read(&member.file).map_err(|error| ImageError::io("read", &member.file, error))?;
        Ok((bytes, member.digest.clone()))
    }

    /// Reads a blob's small document and verifies its digest.
    pub fn read_blob(&self, digest: &Digest) -> Result<Vec<u8>, ImageError> {
        let name = blob_name(digest);
        let (bytes, found) = self.read_document(&name)?;
        digest.verify(&found, &format!("{name} in the archive"))?;
        Ok(bytes)
    }

    /// Opens a member, with its length and digest.
    pub fn open_member(&self, name: &str) -> Result<(File, u64, Digest), ImageError> {
        let member = self.require_member(name)?;
        let file = File::open(&member.file)
            .map_err(|error| ImageError::io("read", &member.file, error))?;
        Ok((file, member.bytes, member.digest.clone()))
    }
}

/// The path of a blob in an OCI layout.
pub fn blob_name(digest: &Digest) -> String {
    format!("blobs/sha256/{}", digest.hex())
}

/// A member's name without `./` and `..`; `None` if it leaves the archive.
pub(crate) fn member_name(path: &Path) -> Option<String> {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.components() {
        match part {
            Component::Normal(part) => parts.push(part.to_str()?),
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir => {
                parts.pop()?;
            }
            Component::Prefix(_) => return None,
        }
    }
    Some(parts.join("/"))
}

/// The innermost message of a tar error.
fn innermost_message(error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::UnexpectedEof {
        return "it is truncated".to_owned();
    }
    error.to_string()
}

/// An entry of docker's `manifest.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct DockerImage {
    pub config: String,
    pub repo_tags: Option<Vec<String>>,
    pub layers: Vec<String>,
    /// Our exports add the names by digest, and the manifests that prove them.
    #[serde(default)]
    pub coracle_digests: Vec<String>,
    #[serde(default)]
    pub coracle_manifests: Vec<String>,
}

/// The full name in an entry's annotations: containerd's, otherwise the image-spec's if it is more than a tag.
pub fn name_of(entry: &Descriptor) -> Option<String> {
    let annotation = |key: &str| entry.annotations.as_ref().and_then(|all| all.get(key));
    annotation("io.containerd.image.name")
        .or_else(|| {
            annotation("org.opencontainers.image.ref.name").filter(|name| name.contains(['/', ':']))
        })
        .cloned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_names_stay_inside() {
        for (text, name) in [
            ("./blobs/sha256/a", Some("blobs/sha256/a")),
            ("/index.json", Some("index.json")),
            ("a/../b/layer.tar", Some("b/layer.tar")),
            ("../x", None),
        ] {
            assert_eq!(member_name(Path::new(text)).as_deref(), name, "{text}");
        }
    }
}
