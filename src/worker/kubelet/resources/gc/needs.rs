//! What the cluster needs of this node's images, beyond the pods that run here. It is asked only before images are removed.

use crate::resources::imported_images::ImportedImages;
use coracle_client::Client;
use coracle_image::WantedImages;
use coracle_oci::Image;
use coracle_records::imported_images::{Record, WANTED_PATH};
use http::Method;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Evictions wait for the answers.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Need {
    None,
    /// It may go only if a registry still has these references.
    Wanted(Vec<String>),
    /// This node is one of those that keep an imported image, or may have to be.
    Kept,
}

/// What is `None` could not be read.
pub struct Needs {
    record: Option<Arc<Record>>,
    wanted: Option<WantedImages>,
    node: String,
    architecture: String,
}

impl Needs {
    pub async fn ask(client: &Client, imported: &Arc<ImportedImages>) -> Needs {
        let asking = async {
            let asking = client.send_value(Method::GET, WANTED_PATH, None);
            let answer = timeout(ANSWER_TIMEOUT, asking).await.ok()?.ok()?;
            let references: Vec<String> = serde_json::from_value(answer).ok()?;
            Some(WantedImages::new(references.iter().map(String::as_str)))
        };
        let (record, wanted) = tokio::join!(imported.read(ANSWER_TIMEOUT), asking);
        Needs {
            record: record.ok(),
            wanted,
            node: imported.node_name().to_owned(),
            architecture: imported.architecture().to_owned(),
        }
    }

    pub fn of(&self, image: &Image) -> Need {
        let names = [&image.tags[..], &image.digests].concat();
        let (Some(record), Some(wanted)) = (&self.record, &self.wanted) else {
            // Its digests say whether a registry has this very image, whatever has become of its tags.
            let exact = Some(image.digests.clone()).filter(|digests| !digests.is_empty());
            return Need::Wanted(exact.unwrap_or(names));
        };

        if let Some(recorded) = record.image(&image.id, &self.architecture) {
            let is_spare = recorded.shortage.is_none() && !recorded.holders.contains(&self.node);
            return if is_spare { Need::None } else { Need::Kept };
        }
        match wanted.references(&image.id, &names) {
            references if references.is_empty() => Need::None,
            references => Need::Wanted(references),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_oci::ImageConfig;
    use coracle_records::imported_images::{Cause, ImportedImage, Shortage};

    #[test]
    fn only_an_answer_makes_an_image_unneeded() {
        let tag = "r.lan/app:1".to_owned();
        let image = Image {
            id: "i".to_owned(),
            tags: vec![tag.clone()],
            digests: Vec::new(),
            layers: Vec::new(),
            size_bytes: 0,
            config: ImageConfig::default(),
        };
        let recorded = |holders: &[&str]| Record {
            images: vec![ImportedImage {
                id: "i".to_owned(),
                holders: holders.iter().map(|&node| node.to_owned()).collect(),
                shortage: (holders.len() < 2).then_some(Shortage {
                    since: jiff::Timestamp::UNIX_EPOCH,
                    cause: Cause::Metered,
                }),
                ..ImportedImage::default()
            }],
            ..Record::default()
        };
        let empty = || Some(Record::default());
        let wanted = || Need::Wanted(vec![tag.clone()]);

        for (record, reference, expected) in [
            (empty(), Some("other"), Need::None),
            (empty(), Some("r.lan/app:1"), wanted()),
            (empty(), None, wanted()),
            (None, Some("other"), wanted()),
            (Some(recorded(&["a", "b"])), Some("other"), Need::Kept),
            (Some(recorded(&["b"])), Some("other"), Need::Kept),
            (Some(recorded(&["b", "c"])), Some("r.lan/app:1"), Need::None),
        ] {
            let needs = Needs {
                record: record.clone().map(Arc::new),
                wanted: reference.map(|reference| WantedImages::new([reference])),
                node: "a".to_owned(),
                architecture: String::new(),
            };
            assert_eq!(needs.of(&image), expected, "{record:?} {reference:?}");
        }
    }
}
