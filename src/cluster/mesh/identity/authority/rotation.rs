//! Rotates the authority without interrupting anyone's trust.
//!
//! The current authority creates the next one and cross-signs its certificate. From then on the next one signs, and
//! presents the cross-signed certificate too, so that clients that trust only the old authority accept it. The old one
//! stays trusted until the operator ends that ([`Authority::without_previous`]), which invalidates all its
//! certificates.

use super::root::make_successor;
use super::{Authority, CROSS_SIGNED, Credential, IdentityError, PREVIOUS, Signing};
use crate::identity::files::{read_text, write_private};
use crate::identity::key_files::{KeyFiles, collect_keys};
use std::path::Path;
use std::sync::Arc;

/// The files of an authority; the last two are optional.
pub const AUTHORITY_FILES: [&str; 4] = [KEY, CERTIFICATE, PREVIOUS, CROSS_SIGNED];
const KEY: &str = "ca.key";
const CERTIFICATE: &str = "ca.crt";
/// All files of an authority in one, so that they change atomically.
const PENDING: &str = "ca.next.json";

impl Authority {
    /// The files of a new authority to replace this one. Changes nothing on disk.
    pub fn successor(&self) -> Result<KeyFiles, IdentityError> {
        let (credential, crossed_pem) = make_successor(&self.signing().issuer)?;
        Ok([
            (KEY, credential.key_pem),
            (CERTIFICATE, credential.certificate_pem),
            (PREVIOUS, self.trusted_pem()),
            (CROSS_SIGNED, crossed_pem),
        ]
        .map(|(name, text)| (name.to_owned(), text.into_bytes()))
        .into())
    }

    /// The files of this authority without the previous ones, whose certificates become invalid.
    pub fn without_previous(&self) -> Result<KeyFiles, IdentityError> {
        collect_keys(&self.directory, &[KEY, CERTIFICATE])
    }

    /// The files of the current authority.
    pub fn files(&self) -> Result<KeyFiles, IdentityError> {
        collect_keys(&self.directory, &AUTHORITY_FILES)
    }

    /// Whether earlier authorities are still trusted.
    pub fn trusts_previous(&self) -> bool {
        !self.signing().previous_pem.is_empty()
    }

    /// Switches to the authority in these files. Returns whether it is a different one. Files that do not match each
    /// other are rejected without a change.
    pub fn install(&self, files: &KeyFiles) -> Result<bool, IdentityError> {
        let text = |name: &str| -> Result<String, IdentityError> {
            let bytes = files.get(name).cloned().unwrap_or_default();
            String::from_utf8(bytes)
                .map_err(|_| IdentityError::Unusable(format!("{name} is not valid UTF-8 text")))
        };
        let credential = Credential {
            certificate_pem: text(CERTIFICATE)?,
            key_pem: text(KEY)?,
        };
        let next = Signing::of(credential, text(PREVIOUS)?, text(CROSS_SIGNED)?)
            .map_err(IdentityError::Unusable)?;
        let now = self.signing();
        if (
            &next.certificate_pem,
            &next.previous_pem,
            &next.cross_signed_pem,
        ) == (
            &now.certificate_pem,
            &now.previous_pem,
            &now.cross_signed_pem,
        ) {
            return Ok(false);
        }
        let key_files: KeyFiles = files
            .iter()
            .filter(|(name, _)| AUTHORITY_FILES.contains(&name.as_str()))
            .map(|(name, contents)| (name.clone(), contents.clone()))
            .collect();
        let json = serde_json::to_vec(&key_files)
            .map_err(|error| IdentityError::Unusable(error.to_string()))?;
        write_private(&self.directory.join(PENDING), &json)?;
        finish_installation(&self.directory)?;
        *self.signing.write() = Arc::new(next);
        self.changes.send_replace(());
        Ok(true)
    }
}

/// Finishes an installation that may have been interrupted by a power cut.
pub(super) fn finish_installation(directory: &Path) -> Result<(), IdentityError> {
    let path = directory.join(PENDING);
    let Some(json) = read_text(&path)? else {
        return Ok(());
    };
    let files: KeyFiles = serde_json::from_str(&json).map_err(|error| IdentityError::Broken {
        path: path.clone(),
        cause: error.to_string(),
    })?;
    for name in AUTHORITY_FILES {
        let file = directory.join(name);
        match files.get(name) {
            Some(contents) => write_private(&file, contents)?,
            None => remove(&file)?,
        }
    }
    remove(&path)
}

fn remove(path: &Path) -> Result<(), IdentityError> {
    coracle_host::mirror::remove(path).map_err(|cause| IdentityError::File {
        path: path.to_owned(),
        cause,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::{NodeIdentity, NodeSubject, is_signed_by};
    use coracle_tls::certificate::certificates;

    #[test]
    fn the_next_one_signs_and_the_last_one_is_trusted_until_it_is_let_go() {
        let directory = tempfile::tempdir().unwrap();
        let pki = directory.path().join("pki");
        let authority = Authority::open(&pki).unwrap();
        let first = authority.certificate_pem();
        let node = NodeIdentity::open(&directory.path().join("node")).unwrap();
        let subject = NodeSubject {
            name: "board".into(),
            server: true,
        };
        let sign = |by: &Authority| {
            by.sign_request(&node.request().unwrap(), &subject, 0)
                .unwrap()
        };
        let old = sign(&authority);
        let mut changes = authority.changes();
        let files = authority.successor().unwrap();
        assert_eq!(authority.certificate_pem(), first);
        assert!(authority.install(&files).unwrap());
        assert!(!authority.install(&files).unwrap());
        assert!(changes.has_changed().unwrap());
        changes.mark_unchanged();

        let second = authority.certificate_pem();
        assert_ne!(second, first);
        assert_eq!(authority.trusted_pem(), format!("{second}{first}"));
        let new = sign(&authority);
        assert!(authority.has_signed(&new) && !authority.has_signed(&old));
        assert!(is_signed_by(&old, &first) && !is_signed_by(&new, &first));
        // Presented with the cross-signed certificate.
        assert_eq!(certificates(&new).unwrap().len(), 2);
        let crossed = new
            .get(new.rfind("-----BEGIN").unwrap()..)
            .unwrap()
            .to_owned();
        assert!(is_signed_by(&crossed, &first));
        node.install(&new, &authority.trusted_pem()).unwrap();

        // As after a power cut between two files.
        let again = Authority::open(&pki).unwrap();
        assert_eq!(again.trusted_pem(), authority.trusted_pem());
        let alone = again.without_previous().unwrap();
        std::fs::write(pki.join(PENDING), serde_json::to_vec(&alone).unwrap()).unwrap();
        let again = Authority::open(&pki).unwrap();
        assert_eq!(again.trusted_pem(), second);
        assert!(!pki.join(PENDING).exists() && !pki.join(PREVIOUS).exists());
        assert_eq!(certificates(&sign(&again)).unwrap().len(), 1);

        // Files that do not match change nothing.
        let mut mixed = again.successor().unwrap();
        mixed.insert(KEY.to_owned(), alone[KEY].clone());
        assert!(again.install(&mixed).is_err());
        assert!(again.install(&KeyFiles::new()).is_err());
        assert_eq!(again.certificate_pem(), second);
        assert!(authority.trusts_previous() && !again.trusts_previous());
    }
}
