//! Adds a layer from a stream: unpacks it, records its tar stream, and verifies its digests.

use super::durable::{Durability, make_room};
use super::entry::STREAM_BYTES_MAX;
use super::layers::{ExpectedLayer, IMPLICIT_DIRECTORIES_FILE, Layers, make_root};
use super::neighbours::ArrivingLayer;
use super::pipeline::hash_and_consume;
use super::tar_record::{self, Growth, Phase, RecordedLayer, RecordingReader, TarRecorder};
use super::unpack::{UnpackError, UnpackedLayer, unpack};
use coracle_oci::ImageError;
use coracle_oci::buffers::CountingReader;
use coracle_oci::decompress::decompress;
use coracle_oci::digest::{Digest, HashingReader};
use coracle_oci::media::LAYER_BYTES_MAX;
use std::cell::RefCell;
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;

impl Layers {
    /// Unpacks `stream` as the layer `expected`. Others can read it through `arriving` meanwhile. If it fails, nothing
    /// stays on disk.
    pub fn add(
        &self,
        expected: &ExpectedLayer,
        stream: impl Read,
        arriving: Option<&ArrivingLayer>,
        mut durability: Durability,
    ) -> Result<(), ImageError> {
        self.check_free_space(expected)?;
        if !self.may_stay_unsynced(&expected.diff_id)? {
            durability = Durability::Synced;
        }

        let layer = self.begin()?;
        let scratch = &layer.scratch;
        let root = scratch.path().join("fs");
        make_root(&root)?;
        let recorded = start_record(scratch.path())?;
        if let Some(arriving) = arriving {
            arriving.set_data(Some(recorded.clone()));
        }
        let unpacked = self.unpack_recorded(expected, stream, &root, &recorded, durability);
        if unpacked.is_err()
            && let Some(arriving) = arriving
        {
            arriving.set_data(None);
        }
        let UnpackedLayer {
            bytes,
            implicit_directories: undescribed,
            written,
        } = unpacked?;
        if !undescribed.is_empty() {
            let path = scratch.path().join(IMPLICIT_DIRECTORIES_FILE);
            let names = undescribed.iter().map(|path| path.as_os_str().as_bytes());
            let text = names.flat_map(|name| name.iter().copied().chain([0]));
            fs::write(&path, text.collect::<Vec<u8>>())
                .map_err(|error| ImageError::io("write", &path, error))?;
        }
        self.commit(&expected.diff_id, layer, bytes, written, durability)
    }

    fn unpack_recorded(
        &self,
        expected: &ExpectedLayer,
        stream: impl Read,
        root: &Path,
        recorded: &RecordedLayer,
        durability: Durability,
    ) -> Result<UnpackedLayer, ImageError> {
        let path = root.with_file_name(tar_record::FILE);
        let file = recorded
            .record
            .try_clone()
            .map_err(|error| ImageError::io("write", &path, error))?;
        let mut recorder = RefCell::new(TarRecorder::new(file, Arc::clone(&recorded.growth)));
        let unpacked = self.unpack_verified(expected, stream, root, &mut recorder, durability);
        let mut recorder = recorder.into_inner();
        if unpacked.is_err() {
            recorder.give_up();
        }
        if !recorder.finish() {
            fs::remove_file(&path).map_err(|error| ImageError::io("remove", &path, error))?;
        }
        unpacked
    }

    fn unpack_verified(
        &self,
        expected: &ExpectedLayer,
        stream: impl Read,
        root: &Path,
        recorder: &mut RefCell<TarRecorder>,
        durability: Durability,
    ) -> Result<UnpackedLayer, ImageError> {
        let layer = expected.diff_id.to_string();
        let what = format!("layer {layer}");
        let mut transferred = Transfer::new(stream, expected.transferred.as_ref());
        let outcome = unpack_hashed(transferred.reader(), root, recorder, durability);
        let (diff_id, unpacked) = match outcome {
            Ok(done) => done,
            Err(UnpackError::Disk { path, source }) => {
                return Err(self.write_error(layer, &path, source));
            }
            Err(UnpackError::Source(error)) => {
                // A decoder fails on damaged bytes before the end of the stream. Check the digest first, which shows
                // the cause.
                transferred.verify(&what)?;
                return Err(ImageError::Malformed {
                    what,
                    why: error.to_string(),
                });
            }
            Err(UnpackError::Entry { path, why }) => {
                return Err(ImageError::Layer {
                    layer,
                    path: path.display().to_string(),
                    why,
                });
            }
        };
        transferred.verify(&what)?;
        expected
            .diff_id
            .verify(&diff_id, &format!("{what} (unpacked)"))?;
        Ok(unpacked)
    }

    /// Error for `path` of a layer that could not be written.
    fn write_error(&self, layer: String, path: &Path, source: io::Error) -> ImageError {
        match ImageError::io("write", self.dir(), source) {
            ImageError::Io { source, .. } => ImageError::Layer {
                layer,
                path: path.display().to_string(),
                why: source.to_string(),
            },
            full => full,
        }
    }

    /// Checks the free disk space against the compressed size, because an unpacked layer is rarely smaller.
    fn check_free_space(&self, expected: &ExpectedLayer) -> Result<(), ImageError> {
        let free = make_room(self.dir(), expected.transferred_bytes)?;
        if expected.transferred_bytes <= free {
            return Ok(());
        }
        Err(ImageError::InsufficientDisk {
            what: format!("layer {}", expected.diff_id),
            needed_bytes: expected.transferred_bytes,
            free_bytes: free,
            path: self.dir().to_owned(),
        })
    }
}

/// A layer's stream as it is transferred.
enum Transfer<'a, R> {
    /// A blob, with its expected digest.
    Blob(Box<HashingReader<R>>, &'a Digest),
    /// A stream that only the diff ID verifies, such as another node's.
    WithoutDigest(CountingReader<R>),
}

impl<'a, R: Read> Transfer<'a, R> {
    fn new(stream: R, digest: Option<&'a Digest>) -> Transfer<'a, R> {
        match digest {
            Some(digest) => Transfer::Blob(Box::new(HashingReader::new(stream)), digest),
            None => Transfer::WithoutDigest(CountingReader::new(stream)),
        }
    }

    fn reader(&mut self) -> &mut dyn Read {
        match self {
            Transfer::Blob(reader, _) => reader,
            Transfer::WithoutDigest(reader) => reader,
        }
    }

    /// Reads the rest and verifies the digest.
    fn verify(self, what: &str) -> Result<(), ImageError> {
        let broken = |error: io::Error| ImageError::Malformed {
            what: what.to_owned(),
            why: format!("the transfer broke off: {error}"),
        };
        match self {
            Transfer::Blob(reader, expected) => {
                let (found, _) = reader.drain(LAYER_BYTES_MAX).map_err(broken)?;
                expected.verify(&found, what)
            }
            Transfer::WithoutDigest(reader) => reader.drain(LAYER_BYTES_MAX).map_err(broken),
        }
    }
}

/// Unpacks the layer and returns the digest of the uncompressed tar too.
fn unpack_hashed(
    stream: &mut dyn Read,
    root: &Path,
    recorder: &mut RefCell<TarRecorder>,
    durability: Durability,
) -> Result<(Digest, UnpackedLayer), UnpackError> {
    let tar = decompress(stream).map_err(UnpackError::Source)?;
    let outcome = hash_and_consume(tar, move |inner| {
        let recorder = &*recorder;
        let mut tar = CountingReader::new(RecordingReader { inner, recorder });
        let unpacked = unpack(&mut tar, root, recorder, durability)?;

        // Padding after the archive's end is part of the digest.
        tar.drain(STREAM_BYTES_MAX).map_err(UnpackError::Source)?;
        Ok::<_, UnpackError>(unpacked)
    });

    let (unpacked, diff_id) = outcome.map_err(|source| UnpackError::Disk {
        path: root.to_owned(),
        source,
    })?;
    Ok((diff_id, unpacked?))
}

/// Creates the record of the layer in `directory`, whose root directory exists.
fn start_record(directory: &Path) -> Result<RecordedLayer, ImageError> {
    let path = directory.join(tar_record::FILE);
    let record = File::options()
        .read(true)
        .write(true)
        .create_new(true)
        .open(&path)
        .map_err(|error| ImageError::io("create", &path, error))?;
    let root = directory.join("fs");
    let tree = File::open(&root).map_err(|error| ImageError::io("open", &root, error))?;
    Ok(RecordedLayer {
        tree: Arc::new(tree.into()),
        record: Arc::new(record),
        growth: Arc::new(Growth::new(0, Phase::Growing)),
    })
}
