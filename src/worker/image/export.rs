//! Writes an image as an archive in Docker's format, from its unpacked layers.
//!
//! The layers are uncompressed, so the image's manifests no longer describe them. `manifest.json` carries those in fields of
//! our own, with which an import restores the names by digest.

use super::Images;
use super::documents::Documents;
use super::tar_record::{RecordedLayer, TarReplay};
use coracle_oci::archive::DockerImage;
use coracle_oci::digest::{Digest, HashingReader};
use coracle_oci::{Image, ImageError};
use std::io::{self, Read, Write};

/// An image that is ready to be written.
pub struct Export {
    entry: DockerImage,
    configuration: String,
    /// Each one once.
    layers: Vec<(Digest, RecordedLayer)>,
}

impl Images {
    /// Prepares the export of `image` with its names. Blocks.
    pub fn export(&self, image: Image) -> Result<Export, ImageError> {
        let impossible = |why| ImageError::NotExportable {
            reference: image.id.clone(),
            why,
        };
        let id = Digest::parse(&image.id, "image")?;
        let mut documents = self.offers.read(&image.id).unwrap_or_default().documents;
        let configuration = Documents::new(documents.clone())
            .get(&id)
            .map(str::to_owned)
            .ok_or_else(|| impossible("this node does not have its configuration"))?;
        documents.retain(|document| *document != configuration);

        let mut members = Vec::new();
        let mut layers: Vec<(Digest, RecordedLayer)> = Vec::new();
        for layer in &image.layers {
            let diff_id = Digest::parse(layer, "layer")?;
            members.push(layer_member(&diff_id));
            if layers.iter().any(|(known, _)| *known == diff_id) {
                continue;
            }
            if !self.layers.is_complete(&diff_id) {
                return Err(impossible("one of its layers is damaged"));
            }
            let recorded = self.layers.recorded(&diff_id);
            let recorded = recorded.ok_or_else(|| impossible("a layer cannot be packed again"))?;
            layers.push((diff_id, recorded));
        }

        let entry = DockerImage {
            config: format!("{}.json", id.hex()),
            repo_tags: Some(image.tags),
            layers: members,
            coracle_digests: image.digests,
            coracle_manifests: documents,
        };
        Ok(Export {
            entry,
            configuration,
            layers,
        })
    }
}

fn layer_member(diff_id: &Digest) -> String {
    format!("{}.tar", diff_id.hex())
}

impl Export {
    /// Blocks. `manifest.json` comes last, so no import accepts the output of a failed export.
    pub fn write(&self, out: impl Write) -> io::Result<()> {
        let mut archive = tar::Builder::new(out);
        for (diff_id, layer) in &self.layers {
            let bytes = length(replay(layer)?)?;
            let mut content = HashingReader::new(replay(layer)?);
            append(&mut archive, &layer_member(diff_id), bytes, &mut content)?;

            let (found, _) = content.drain(bytes)?;
            let verified = diff_id.verify(&found, "a layer on this node");
            verified.map_err(io::Error::other)?;
        }

        let manifest = serde_json::to_vec(&[&self.entry])?;
        for (name, text) in [
            (self.entry.config.as_str(), self.configuration.as_bytes()),
            ("manifest.json", manifest.as_slice()),
        ] {
            append(&mut archive, name, text.len() as u64, text)?;
        }
        archive.into_inner()?.flush()
    }
}

fn replay(layer: &RecordedLayer) -> io::Result<TarReplay> {
    layer.read_from(0, Box::new(|| Ok(())))
}

/// The length of the layer's tar stream. It reads none of its files.
fn length(mut replay: TarReplay) -> io::Result<u64> {
    let mut bytes: u64 = 0;
    while let Some((literal, content)) = replay.take_piece()? {
        let content_bytes = content.map_or(0, |content| content.bytes);
        bytes = bytes
            .saturating_add(literal.len() as u64)
            .saturating_add(content_bytes);
    }
    Ok(bytes)
}

fn append(
    archive: &mut tar::Builder<impl Write>,
    name: &str,
    bytes: u64,
    content: impl Read,
) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes);
    header.set_mode(0o644);
    archive.append_data(&mut header, name, content)
}
