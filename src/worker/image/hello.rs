//! The built-in image `coracle.local/hello`: the node's own binary, so that a first pod needs no network. If the binary
//! is not static, the image also has its shared libraries.

use super::durable::Durability;
use super::layer_checksum::WrittenFiles;
use super::layers::make_root;
use super::{Images, shared_libraries};
use coracle_oci::digest::{Digest, HashingReader};
use coracle_oci::{ImageConfig, ImageError};
use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub(super) const NAME: &str = "coracle.local/hello:latest";

/// Change this if the layer's content changes, so that nodes recreate it.
const LAYER_VERSION: &str = "coracle hello layer 1";

/// File beside the layers. Line 1: the executable and libraries of the present image; line 2: the ID of the previous image.
const STATE_FILE: &str = "hello";

/// Maximum size of a file to hash; ours is below 16 MiB stripped, debug builds have several hundred.
const FILE_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;

const PASSWD: &str = "root:x:0:0:root:/:/coracle\nnobody:x:65534:65534:nobody:/:/coracle\n";
const GROUP: &str = "root:x:0:\nnobody:x:65534:\n";

/// Creates the image, unless it exists and was made from the same `executable`, which is the running program.
pub(super) fn ensure(images: &Images, executable: &Path) -> Result<(), ImageError> {
    let libraries = shared_libraries::loaded();
    let metadata = metadata(executable)?;
    // Compare metadata, because hashing the binary at every start takes seconds on a slow board.
    let mut stamp = format!("{LAYER_VERSION} {}", identify(executable, &metadata));
    for library in &libraries {
        stamp = format!("{stamp} {}", identify(library, &self::metadata(library)?));
    }
    let note = images.layers.read_file(STATE_FILE).unwrap_or_default();
    let (recorded, before) = note.split_once('\n').unwrap_or((&note, ""));
    let current = images.find(NAME)?;
    let is_intact = |image: &coracle_oci::Image| images.damaged_layer(image).is_none();
    if recorded == stamp && current.as_ref().is_some_and(is_intact) {
        return Ok(());
    }

    let (content, mut bytes) = hash(executable)?;
    let mut contents = layer_contents(&content);
    for library in &libraries {
        let (content, library_bytes) = hash(library)?;
        contents = format!("{contents}\n{} {content}", library.display());
        bytes += library_bytes;
    }
    let diff_id = Digest::of(contents.as_bytes());
    let config = config();
    let id = image_id(&diff_id, &config);
    let layers = [diff_id];
    let _pin = images.pin(&layers);
    if !images.layers.is_complete(&layers[0]) {
        let layer = images.layers.begin()?;
        let root = layer.scratch.path().join("fs");
        write_layer(&root, executable, &metadata)?;
        copy_libraries(&root, &libraries)?;
        images.layers.commit(
            &layers[0],
            layer,
            bytes,
            WrittenFiles::default(),
            Durability::Synced,
        )?;
    }
    images.record(&id, &layers, config, &[NAME.to_owned()], Durability::Synced)?;
    // Keep the previous image, because its containers may still run after an upgrade of the node.
    let previous = match current {
        Some(current) if current.id != id => current.id,
        _ => before.to_owned(),
    };
    images
        .layers
        .write_file(STATE_FILE, &format!("{stamp}\n{previous}"))?;
    if before != previous
        && before != id
        && images
            .find(before)
            .ok()
            .flatten()
            .is_some_and(|old| old.tags.is_empty())
    {
        images.state().records.remove_image(before)?;
    }
    Ok(())
}

/// The ID of the image on nodes that run the static binary with this SHA-256 digest, in hexadecimal.
pub fn built_in_image_id(binary: &str) -> Option<String> {
    let layer = layer_contents(&Digest::from_hex(binary)?);
    Some(image_id(&Digest::of(layer.as_bytes()), &config()))
}

/// There is no tar stream to hash, so the diff ID is a hash of the layer's content.
fn layer_contents(binary: &Digest) -> String {
    format!("{LAYER_VERSION}\n{binary}\n{PASSWD}\n{GROUP}")
}

pub(super) fn config() -> ImageConfig {
    ImageConfig {
        entrypoint: vec!["/coracle".to_owned(), "hello".to_owned()],
        env: vec!["PATH=/".to_owned()],
        ..ImageConfig::default()
    }
}

fn image_id(diff_id: &Digest, config: &ImageConfig) -> String {
    let text = format!("{diff_id} {:?} {:?}", config.entrypoint, config.env);
    Digest::of(text.as_bytes()).to_string()
}

fn metadata(file: &Path) -> Result<fs::Metadata, ImageError> {
    fs::metadata(file).map_err(|error| ImageError::io("read", file, error))
}

/// Changes whenever the file does.
fn identify(file: &Path, metadata: &fs::Metadata) -> String {
    format!(
        "{} {} {}.{:09} {} {}",
        metadata.dev(),
        metadata.ino(),
        metadata.mtime(),
        metadata.mtime_nsec(),
        metadata.size(),
        file.display(),
    )
}

/// The file's digest and size.
fn hash(file: &Path) -> Result<(Digest, u64), ImageError> {
    File::open(file)
        .and_then(|content| HashingReader::new(content).drain(FILE_BYTES_MAX))
        .map_err(|error| ImageError::io("read", file, error))
}

/// Copies the libraries to the paths that they have on the host.
fn copy_libraries(root: &Path, libraries: &[PathBuf]) -> Result<(), ImageError> {
    for library in libraries {
        let mut target = root.to_owned();
        for part in library.iter().skip(1) {
            if !target.exists() {
                create_dir(&target, 0o755)?;
            }
            target.push(part);
        }
        // Follows symbolic links: the loader looks for the link's name. The loader itself must be executable.
        fs::copy(library, &target)
            .and_then(|_| fs::set_permissions(&target, fs::Permissions::from_mode(0o755)))
            .map_err(|error| ImageError::io("copy", library, error))?;
    }
    Ok(())
}

/// Creates a directory with this mode, whatever the process's umask is.
fn create_dir(path: &Path, mode: u32) -> Result<(), ImageError> {
    fs::create_dir(path)
        .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(mode)))
        .map_err(|error| ImageError::io("create", path, error))
}

fn write_layer(root: &Path, executable: &Path, metadata: &fs::Metadata) -> Result<(), ImageError> {
    make_root(root)?;
    let target = root.join("coracle");
    // A hard link needs no space, but shares owner and mode with the original.
    let everyone = 0o555;
    let linked =
        metadata.mode() & everyone == everyone && fs::hard_link(executable, &target).is_ok();
    if !linked {
        // `copy` shares extents if the file system supports it.
        fs::copy(executable, &target)
            .and_then(|_| fs::set_permissions(&target, fs::Permissions::from_mode(0o755)))
            .map_err(|error| ImageError::io("copy", &target, error))?;
    }
    for (name, mode) in [("etc", 0o755), ("tmp", 0o1777)] {
        create_dir(&root.join(name), mode)?;
    }
    for (name, text) in [("passwd", PASSWD), ("group", GROUP)] {
        let path = root.join("etc").join(name);
        fs::write(&path, text)
            .and_then(|()| fs::set_permissions(&path, fs::Permissions::from_mode(0o644)))
            .map_err(|error| ImageError::io("write", &path, error))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libraries_keep_the_path_that_the_loader_knows() {
        let (host, layer) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let library = host.path().join("libgcc_s.so.1");
        fs::write(host.path().join("libgcc_s-14.so.1"), "code").unwrap();
        std::os::unix::fs::symlink("libgcc_s-14.so.1", &library).unwrap();
        copy_libraries(layer.path(), std::slice::from_ref(&library)).unwrap();
        let copy = layer.path().join(library.strip_prefix("/").unwrap());
        assert!(!copy.is_symlink());
        assert_eq!(fs::read_to_string(copy).unwrap(), "code");
        assert!(copy_libraries(layer.path(), &[host.path().join("absent")]).is_err());
    }
}
