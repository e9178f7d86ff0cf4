//! A binary to upgrade nodes to, and the proof that a server of this cluster chose it.

use crate::node::candidate::{CheckError, printed_version};
use crate::node::guard::RUNNING_BINARY;
use crate::stamp::own_version;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_binary::file::digest;
use coracle_binary::{Binary, ReadError};
use coracle_mesh::identity::{Authority, IdentityError, NodeIdentity, is_signed_message, pki_dir};
use serde::{Deserialize, Serialize};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;

/// The purpose of the signature.
const PURPOSE: &str = "upgrade";

#[derive(Debug, thiserror::Error)]
pub enum BinaryError {
    #[error(transparent)]
    File(#[from] ReadError),
    #[error("this node has not joined a cluster")]
    NotJoined,
    #[error(
        "the binary is refused: its signature is not from this cluster's certificate authority"
    )]
    ForeignSignature,
    #[error("the binary is refused: it is not the one that was signed")]
    WrongDigest,
    #[error("cannot read the binary: {0}")]
    Read(io::Error),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Check(#[from] CheckError),
}

impl BinaryError {
    /// Whether the file's content is the cause, so that another try would fail too.
    pub fn is_permanent(&self) -> bool {
        match self {
            Self::File(cause) => cause.is_permanent(),
            Self::ForeignSignature | Self::WrongDigest => true,
            // The kernel kills processes when memory is short.
            Self::Check(CheckError::NotCoracle { status, .. }) => {
                status.signal() != Some(libc::SIGKILL)
            }
            // ENOENT: its dynamic loader is missing.
            Self::Check(CheckError::Execute(cause)) => {
                matches!(cause.raw_os_error(), Some(libc::ENOEXEC | libc::ENOENT))
            }
            Self::Check(CheckError::TimedOut)
            | Self::Read(_)
            | Self::NotJoined
            | Self::Identity(_) => false,
        }
    }
}

/// Finds out early whether this node would refuse the file. If it is a newer binary for this processor, it is made executable and prints its
/// version, so it must come from a trusted source.
pub async fn check_binary(path: &Path) -> Result<(), BinaryError> {
    let binary = Binary::load(path).await?;
    let is_native = File::open(RUNNING_BINARY)
        .and_then(|own| binary.runs_like(&own))
        .map_err(BinaryError::Read)?;
    if !is_native || binary.version <= own_version() {
        return Ok(());
    }

    fs::set_permissions(path, Permissions::from_mode(0o700)).map_err(|cause| ReadError::File {
        path: binary.path,
        cause,
    })?;
    match printed_version(path).await {
        // The disk is mounted `noexec`. The upgrade repeats this check next to the installed binary.
        Err(CheckError::Execute(cause)) if cause.kind() == io::ErrorKind::PermissionDenied => {
            Ok(())
        }
        result => Ok(result.map(drop)?),
    }
}

fn message(digest: &str, bytes: u64) -> String {
    format!("sha256:{digest} {bytes}")
}

/// The digest and size of a binary, signed by the cluster's authority.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedDigest {
    pub digest: String,
    pub bytes: u64,
    /// In base64.
    signature: String,
}

impl SignedDigest {
    /// Signs the binary with the cluster's authority, whose key is on this server.
    pub fn of(binary: &Binary, data_dir: &Path) -> Result<SignedDigest, BinaryError> {
        let authority = Authority::open(&pki_dir(data_dir))?;
        let signature = authority.sign_message(PURPOSE, &message(&binary.digest, binary.bytes))?;
        Ok(SignedDigest {
            digest: binary.digest.clone(),
            bytes: binary.bytes,
            signature: STANDARD.encode(signature),
        })
    }

    /// Checks the file against the digest, and the signature against the authorities that this node trusts.
    pub fn verify(&self, file: &File, data_dir: &Path) -> Result<(), BinaryError> {
        let trusted = NodeIdentity::open(&data_dir.join("identity"))?.credential()?;
        let (_, trusted) = trusted.ok_or(BinaryError::NotJoined)?;
        let signature = STANDARD.decode(&self.signature).unwrap_or_default();
        let message = message(&self.digest, self.bytes);
        if !is_signed_message(&trusted, PURPOSE, &message, &signature) {
            return Err(BinaryError::ForeignSignature);
        }

        let bytes = file.metadata().map_err(BinaryError::Read)?.len();
        if bytes != self.bytes || digest(file).map_err(BinaryError::Read)? != self.digest {
            return Err(BinaryError::WrongDigest);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_mesh::identity::NodeSubject;

    #[test]
    fn this_program_is_a_coracle() {
        let own = Binary::read(&std::env::current_exe().unwrap()).unwrap();
        assert_eq!(own.version, own_version());
        assert_eq!(own.architecture, coracle_api::architecture());
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("file");
        let program = std::fs::read(std::env::current_exe().unwrap()).unwrap();
        let nothing = [
            b"\x7fELF\x02\x01\x01\0\0\0\0\0\0\0\0\0\x02\0\x3e\0",
            &[0; 100][..],
        ]
        .concat();
        for (content, expected) in [
            (&b""[..], "not a program"),
            (b"#!/bin/sh\necho Client Version: v9.0.0", "not a program"),
            (&program[..program.len() - 1], "incomplete"),
            (&nothing, "not a coracle"),
        ] {
            std::fs::write(&file, content).unwrap();
            let error = format!("{:#}", Binary::read(&file).unwrap_err());
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }

    #[test]
    fn only_binaries_signed_by_the_cluster_are_accepted() {
        let dir = tempfile::tempdir().unwrap();
        let cluster = |name: &str| {
            let data_dir = dir.path().join(name);
            std::fs::create_dir(&data_dir).unwrap();
            let authority = Authority::open(&pki_dir(&data_dir)).unwrap();
            let node = NodeIdentity::open(&data_dir.join("identity")).unwrap();
            let subject = NodeSubject {
                name: name.to_owned(),
                server: true,
            };
            let request = node.request().unwrap();
            let certificate = authority.sign_request(&request, &subject, 0).unwrap();
            node.install(&certificate, &authority.trusted_pem())
                .unwrap();
            data_dir
        };
        let (own, other) = (cluster("own"), cluster("other"));
        let path = dir.path().join("binary");
        std::fs::write(&path, "new").unwrap();
        let binary = Binary {
            path: path.clone(),
            architecture: "arm",
            is_armv6: false,
            version: own_version(),
            digest: digest(&b"new"[..]).unwrap(),
            bytes: 3,
        };
        let signed = SignedDigest::of(&binary, &own).unwrap();
        let verify = |signed: &SignedDigest, data_dir: &Path| {
            let result = signed.verify(&File::open(&path).unwrap(), data_dir);
            result.map_err(|error| error.to_string())
        };
        assert_eq!(verify(&signed, &own), Ok(()));
        let foreign = verify(&signed, &other).unwrap_err();
        assert!(foreign.contains("its signature"), "{foreign}");
        let forged = SignedDigest {
            digest: digest(&b"bad"[..]).unwrap(),
            ..signed.clone()
        };
        std::fs::write(&path, "bad").unwrap();
        assert!(verify(&forged, &own).unwrap_err().contains("its signature"));
        assert!(verify(&signed, &own).unwrap_err().contains("not the one"));
    }
}
