//! A binary as an image archive. Every version of Coracle imports such archives on any node, through its API server and
//! the mesh; the node checks the layer's digest.

use coracle_binary::Binary;
use data_encoding::HEXLOWER;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use sha2::{Digest, Sha256};
use std::fs::File;
use std::io::{self, Seek, SeekFrom, Write};
use std::path::Path;

/// The binary's path in the image.
pub const BINARY_PATH: &str = "coracle";
const LAYER: &str = "layer.tar";
const TAR_BLOCK_BYTES: u64 = 512;

pub const IMAGE_PREFIX: &str = "coracle.local/upgrade:";

/// The name of the image.
pub fn image_name(binary: &Binary) -> String {
    format!("{IMAGE_PREFIX}{:.12}", binary.digest)
}

/// Writes the archive to a file in `directory` that disappears when it is closed. It is compressed, because links may be
/// slow, and not kept in memory, because that is scarce.
pub fn write(binary: &Binary, directory: &Path) -> io::Result<File> {
    let path = directory.join("upgrade-image.tar");
    let mut archive = File::options()
        .read(true)
        .write(true)
        .create(true)
        .truncate(true)
        .open(&path)?;
    std::fs::remove_file(&path)?;
    // The layer comes first. Its size is known when it is written, so its header follows then.
    archive.seek(SeekFrom::Start(TAR_BLOCK_BYTES))?;
    let diff_id = write_layer(binary, &mut archive)?;
    let end = archive.stream_position()?;
    let padding = end.next_multiple_of(TAR_BLOCK_BYTES) - end;
    archive.write_all(&vec![0; padding as usize])?;
    let config = json!({
        "architecture": binary.architecture,
        // The oldest one: whether the binary really runs on the board is tried before anything changes.
        "variant": if binary.architecture == "arm" { "v6" } else { "" },
        "os": "linux", "config": {},
        "rootfs": {"type": "layers", "diff_ids": [format!("sha256:{diff_id}")]},
    });
    let config = config.to_string();
    let config_name = format!("{}.json", HEXLOWER.encode(&Sha256::digest(&config)));
    let manifest =
        json!([{"Config": config_name, "RepoTags": [image_name(binary)], "Layers": [LAYER]}]);
    let mut documents = tar::Builder::new(&mut archive);
    for (name, text) in [
        (config_name.as_str(), config),
        ("manifest.json", manifest.to_string()),
    ] {
        let mut header = header(text.len() as u64, 0o644);
        documents.append_data(&mut header, name, text.as_bytes())?;
    }
    documents.finish()?;
    drop(documents);
    archive.rewind()?;
    let mut header = header(end - TAR_BLOCK_BYTES, 0o644);
    header.set_path(LAYER)?;
    header.set_cksum();
    archive.write_all(header.as_bytes())?;
    archive.rewind()?;
    Ok(archive)
}

/// Writes the compressed layer, and returns the digest of the uncompressed one.
fn write_layer(binary: &Binary, archive: &mut File) -> io::Result<String> {
    let compressing = GzEncoder::new(archive, Compression::default());
    let mut layer = tar::Builder::new(HashingWriter {
        inner: compressing,
        hasher: Sha256::new(),
    });
    let mut header = header(binary.bytes, 0o755);
    layer.append_data(&mut header, BINARY_PATH, File::open(&binary.path)?)?;
    let HashingWriter { inner, hasher } = layer.into_inner()?;
    inner.finish()?;
    Ok(HEXLOWER.encode(&hasher.finalize()))
}

/// Owned by root and without a time, so that the same binary always gives the same image.
fn header(bytes: u64, mode: u32) -> tar::Header {
    let mut header = tar::Header::new_gnu();
    header.set_size(bytes);
    header.set_mode(mode);
    header.set_uid(0);
    header.set_gid(0);
    header
}

struct HashingWriter<W> {
    inner: W,
    hasher: Sha256,
}

impl<W: Write> Write for HashingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let written = self.inner.write(bytes)?;
        self.hasher
            .update(bytes.get(..written).ok_or(io::ErrorKind::InvalidData)?);
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner.flush()
    }
}
