//! Translates between the cluster's record and this node's images.

use super::Config;
use coracle_image::{ClusterImage, ClusterImages, ClusterName, LocalImport, NameRule};
use coracle_records::imported_images::{Cause, NameState, NodeReport, Record, ReportedImage};
use serde::{Deserialize, Serialize};
use std::io;
use std::path::Path;

/// The report must fit into an annotation.
const REPORT_BYTES_MAX: usize = 100 << 10;
/// The ID and punctuation of one image in it.
const ENTRY_BYTES: usize = 160;

/// In the images' directory, for `coracle reset`, which also runs without a server.
const COPIES_FILE: &str = "copies.json";

pub fn for_store(record: &Record, architecture: &str) -> ClusterImages {
    let mut view = ClusterImages::default();
    for name in (record.names.iter()).filter(|name| name.architecture == architecture) {
        let rule = match name.state {
            NameState::Binding => NameRule::Binding,
            NameState::FoundOn(_) => NameRule::Fallback,
            NameState::Pulled => NameRule::Untag,
            NameState::Removed => NameRule::Delete,
        };
        let (id, serial) = (name.id.clone(), name.serial);
        view.names
            .insert(name.tag.clone(), ClusterName { id, serial, rule });
    }

    for image in (record.images.iter()).filter(|image| image.architecture == architecture) {
        let cause = image.shortage.as_ref().map(|shortage| &shortage.cause);
        let entry = ClusterImage {
            digests: image.digests.clone(),
            is_available: !matches!(cause, Some(Cause::Unavailable { .. })),
        };
        view.images.insert(image.id.clone(), entry);
    }
    view
}

/// Leaves out what does not concern the record, such as a release's images.
pub fn report(record: &Record, architecture: &str, mut here: Vec<LocalImport>) -> NodeReport {
    let is_recorded = |local: &LocalImport| record.image(&local.image.id, architecture).is_some();
    here.retain(|local| {
        let mut tags = local.image.tags.iter();
        is_recorded(local)
            || tags.any(|tag| local.is_original || record.name(tag, architecture).is_some())
    });
    here.sort_by_key(|local| !is_recorded(local));

    let mut report = NodeReport::default();
    let mut bytes = 0;
    for LocalImport {
        image, is_original, ..
    } in here
    {
        let names = image.tags.iter().chain(&image.digests);
        bytes += ENTRY_BYTES + names.map(String::len).sum::<usize>();
        if bytes > REPORT_BYTES_MAX {
            break;
        }
        report.images.push(ReportedImage {
            id: image.id,
            tags: image.tags,
            digests: image.digests,
            size_bytes: image.size_bytes,
            is_original,
        });
    }
    report
}

/// An imported image that a reset of this node deletes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImageCopy {
    pub name: String,
    pub id: String,
    /// The other nodes that kept it when this one last heard from a server. They may have been reset since.
    pub partners: Vec<String>,
}

impl ImageCopy {
    pub fn read_all(images_dir: &Path) -> io::Result<Vec<ImageCopy>> {
        match coracle_host::if_found(std::fs::read(images_dir.join(COPIES_FILE)))? {
            Some(bytes) => Ok(serde_json::from_slice(&bytes)?),
            None => Ok(Vec::new()),
        }
    }

    /// `None`: the cluster does not keep the image, and no person has imported it here.
    fn of(local: &LocalImport, record: &Record, architecture: &str, own: &str) -> Option<Self> {
        let id = local.image.id.clone();
        let Some(image) = record.image(&id, architecture) else {
            let name = local.image.tags.first().filter(|_| local.is_original)?;
            return Some(ImageCopy {
                name: name.clone(),
                id,
                partners: Vec::new(),
            });
        };

        let others = image.holders.iter().filter(|holder| *holder != own);
        Some(ImageCopy {
            name: record.title(image).to_owned(),
            id,
            partners: others.cloned().collect(),
        })
    }
}

pub fn note_copies(config: &Config, record: Option<&Record>, here: &[LocalImport]) {
    let Some(record) = record else { return };
    // An archive in a folder outlasts the reset.
    let without_archive = here.iter().filter(|local| !local.has_archive);
    let copies: Vec<ImageCopy> = without_archive
        .filter_map(|local| ImageCopy::of(local, record, &config.architecture, &config.node_name))
        .collect();
    if ImageCopy::read_all(&config.images_dir).is_ok_and(|stored| stored == copies) {
        return;
    }

    let path = config.images_dir.join(COPIES_FILE);
    let text = serde_json::json!(copies).to_string();
    if let Err(error) = coracle_host::replace_durably(&path, text.as_bytes()) {
        tracing::warn!("cannot write {}: {error}", path.display());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_oci::{Image, ImageConfig};
    use coracle_records::imported_images::ImportedImage;

    #[test]
    fn a_recorded_second_copy_is_only_a_node_to_ask() {
        let local = LocalImport {
            image: Image {
                id: "i".to_owned(),
                tags: Vec::new(),
                digests: Vec::new(),
                layers: Vec::new(),
                size_bytes: 0,
                config: ImageConfig::default(),
            },
            is_original: false,
            has_archive: false,
        };
        let record = Record {
            images: vec![ImportedImage {
                id: "i".to_owned(),
                holders: vec!["a".to_owned(), "b".to_owned()],
                ..ImportedImage::default()
            }],
            ..Record::default()
        };

        for (own, partners) in [("a", "b"), ("b", "a"), ("spare", "a b")] {
            let copy = ImageCopy::of(&local, &record, "", own).unwrap();
            assert_eq!(copy.partners.join(" "), partners);
        }
        assert_eq!(ImageCopy::of(&local, &Record::default(), "", "a"), None);
    }
}
