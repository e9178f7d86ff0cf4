//! The cluster's keys in a node's directory: whoever has them is trusted by the cluster's clients and nodes.

use super::BackupError;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};
use std::io::{self, Read, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;

/// Prefixes of the cluster's files in `pki/`: the current and earlier authorities, and the signing key for service
/// account tokens. The other files belong to one node and are created again.
const CLUSTER_FILES: &[&str] = &["ca.", "ca-", TOKEN_KEYS];
const TOKEN_KEYS: &str = "service-accounts.";
const AUTHORITY: &str = "ca.crt";

const FILES_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 128;
const FILE_BYTES_MAX: usize = 256 * 1024;
/// Number of a fingerprint's hexadecimal digits to show.
const SHOWN_DIGITS: usize = 16;

/// File names and contents.
pub type ClusterFiles = Vec<(String, Vec<u8>)>;

/// Reads the cluster's files in `pki`, sorted by name.
pub fn read(pki: &Path) -> Result<ClusterFiles, BackupError> {
    let mut files = ClusterFiles::new();
    for entry in std::fs::read_dir(pki).map_err(BackupError::file(pki))? {
        let path = entry.map_err(BackupError::file(pki))?.path();
        let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
            continue;
        };
        if is_cluster_file(name) {
            let bytes = std::fs::read(&path).map_err(BackupError::file(&path))?;
            files.push((name.to_owned(), bytes));
        }
    }
    files.sort();
    if !files.iter().any(|(name, _)| name == AUTHORITY) {
        let missing = io::Error::from(io::ErrorKind::NotFound);
        return Err(BackupError::file(&pki.join(AUTHORITY))(missing));
    }
    Ok(files)
}

/// Replaces the snapshot's signing keys for service account tokens with those in `pki`, if that belongs to the same
/// cluster: they are newer, and may have replaced a key known to a removed node.
pub fn with_newer_token_keys(
    mut files: ClusterFiles,
    pki: &Path,
) -> Result<ClusterFiles, BackupError> {
    let is_token_key = |(name, _): &(String, Vec<u8>)| name.starts_with(TOKEN_KEYS);
    let present = match read(pki) {
        Err(BackupError::File { cause, .. }) if cause.kind() == io::ErrorKind::NotFound => {
            return Ok(files);
        }
        present => present?,
    };
    if fingerprint(&present) == fingerprint(&files) && present.iter().any(is_token_key) {
        files.retain(|file| !is_token_key(file));
        files.extend(present.into_iter().filter(is_token_key));
    }
    Ok(files)
}

/// The start of the fingerprint of the authority in `files`.
pub fn fingerprint(files: &ClusterFiles) -> String {
    let authority = files.iter().find(|(name, _)| name == AUTHORITY);
    let digest = Sha256::digest(authority.map_or(&[][..], |(_, bytes)| bytes));
    let mut digits = HEXLOWER.encode(&digest);
    digits.truncate(SHOWN_DIGITS);
    digits
}

/// Whether the name is one of the cluster's files, and so cannot leave the directory.
fn is_cluster_file(name: &str) -> bool {
    let fits = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    fits && name.len() <= NAME_BYTES_MAX
        // Left by a crash during a write.
        && Path::new(name).extension() != Some("new".as_ref())
        && CLUSTER_FILES.iter().any(|start| name.starts_with(start))
}

/// Writes the files to `directory`, durably and readable by their owner only.
pub fn restore(files: &ClusterFiles, directory: &Path) -> Result<(), BackupError> {
    std::fs::DirBuilder::new()
        .mode(0o700)
        .create(directory)
        .map_err(BackupError::file(directory))?;
    for (name, bytes) in files {
        let path = directory.join(name);
        let mut options = std::fs::OpenOptions::new();
        options.write(true).create_new(true).mode(0o600);
        options
            .open(&path)
            .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()))
            .map_err(BackupError::file(&path))?;
    }
    std::fs::File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(BackupError::file(directory))
}

/// Writes the files to a snapshot: their number, then each name and content with its length (u32, little-endian).
pub fn put(files: &ClusterFiles, out: &mut impl Write) -> io::Result<()> {
    out.write_all(&(files.len() as u32).to_le_bytes())?;
    for (name, bytes) in files {
        for part in [name.as_bytes(), bytes] {
            out.write_all(&(part.len() as u32).to_le_bytes())?;
            out.write_all(part)?;
        }
    }
    Ok(())
}

/// Reads the files written by [`put`]; `name` is the snapshot's.
pub fn take(source: &mut impl Read, name: &str) -> Result<ClusterFiles, BackupError> {
    let wrong = |problem: &str| BackupError::damaged(name, problem);
    let count = number(source, name)?;
    if count > FILES_MAX {
        return Err(wrong("it claims to contain more keys than a cluster has"));
    }
    let mut files = ClusterFiles::new();
    for _ in 0..count {
        let file = bytes(source, NAME_BYTES_MAX, name)?;
        let file = String::from_utf8(file).map_err(|_| wrong("a key's name is not UTF-8"))?;
        if !is_cluster_file(&file) || files.iter().any(|(present, _)| *present == file) {
            return Err(wrong(
                "it contains a file that is not one of a cluster's keys",
            ));
        }
        let content = bytes(source, FILE_BYTES_MAX, name)?;
        files.push((file, content));
    }
    if !files.iter().any(|(file, _)| file == AUTHORITY) {
        return Err(wrong("it contains no certificate authority"));
    }
    Ok(files)
}

fn number(source: &mut impl Read, name: &str) -> Result<usize, BackupError> {
    let mut bytes = [0; 4];
    source
        .read_exact(&mut bytes)
        .map_err(|e| super::restore::reading(name, e))?;
    Ok(u32::from_le_bytes(bytes) as usize)
}

fn bytes(source: &mut impl Read, bytes_max: usize, name: &str) -> Result<Vec<u8>, BackupError> {
    let length = number(source, name)?;
    if length > bytes_max {
        return Err(BackupError::damaged(name, "a key is too long"));
    }
    let mut bytes = vec![0; length];
    source
        .read_exact(&mut bytes)
        .map_err(|e| super::restore::reading(name, e))?;
    Ok(bytes)
}
