//! Reads and writes certificates and keys on disk: readable by their owner only, written atomically.

use super::IdentityError;
use std::fs;
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

/// A certificate and its private key, both PEM.
#[derive(Clone)]
pub struct Credential {
    pub certificate_pem: String,
    pub key_pem: String,
}

impl std::fmt::Debug for Credential {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Credential")
    }
}

pub(super) fn make_private_directory(directory: &Path) -> Result<(), IdentityError> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(directory)
        .map_err(|cause| IdentityError::File {
            path: directory.to_owned(),
            cause,
        })
}

/// `None` if the file does not exist.
pub(super) fn read_text(path: &Path) -> Result<Option<String>, IdentityError> {
    match fs::read(path) {
        // Damage shows when the text is parsed.
        Ok(bytes) => Ok(Some(String::from_utf8_lossy(&bytes).into_owned())),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(cause) => Err(IdentityError::File {
            path: path.to_owned(),
            cause,
        }),
    }
}

/// Reads `name.crt` and `name.key`; `None` unless both exist.
pub(super) fn read(directory: &Path, name: &str) -> Result<Option<Credential>, IdentityError> {
    let part = |ending: &str| read_text(&directory.join(format!("{name}.{ending}")));
    Ok(part("crt")?
        .zip(part("key")?)
        .map(|(certificate_pem, key_pem)| Credential {
            certificate_pem,
            key_pem,
        }))
}

/// Writes the key first, so that a certificate on disk always has its key.
pub(super) fn write(
    directory: &Path,
    name: &str,
    credential: &Credential,
) -> Result<(), IdentityError> {
    write_private(
        &directory.join(format!("{name}.key")),
        credential.key_pem.as_bytes(),
    )?;
    write_private(
        &directory.join(format!("{name}.crt")),
        credential.certificate_pem.as_bytes(),
    )
}

/// Atomically writes a file that only its owner may read, and its second copy.
pub fn write_private(path: &Path, contents: &[u8]) -> Result<(), IdentityError> {
    coracle_host::mirror::write(path, contents).map_err(|cause| IdentityError::File {
        path: path.to_owned(),
        cause,
    })
}
