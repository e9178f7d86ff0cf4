//! Reads the node's registry and credential files, once per pull.

use super::{Endpoint, Keyring, Registries};
use coracle_object::text::{self, TextError};
use coracle_oci::ImageError;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of one file; real ones have a few KiB.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

/// Paths of this node's registry and credential files.
#[derive(Debug, Clone, Default)]
pub struct ConfigFiles {
    /// The first existing file is used.
    pub registries: Vec<PathBuf>,
    /// The first existing file is used, as in upstream's kubelet.
    pub docker: Vec<PathBuf>,
}

/// The parsed files.
#[derive(Debug, Default)]
pub struct RegistryConfig {
    pub registries: Registries,
    pub keyring: Keyring,
    /// The file that `keyring` was read from.
    keyring_path: PathBuf,
}

impl RegistryConfig {
    /// Removes this node's own credentials, for a pull on behalf of another one.
    pub fn remove_credentials(&mut self) {
        self.keyring = Keyring::default();
        for config in self.registries.configs.values_mut() {
            config.auth = None;
        }
    }

    /// Fails if only a docker credential helper has the credentials for an endpoint. That is the cause if the endpoint
    /// then denies access.
    pub fn check_credential_helpers(&self, endpoints: &[Endpoint]) -> Result<(), ImageError> {
        for endpoint in endpoints.iter().filter(|e| e.credentials.is_empty()) {
            if let Some(helper) = self.keyring.helper(&endpoint.host, &endpoint.repository) {
                return Err(ImageError::CredentialHelper {
                    path: self.keyring_path.clone(),
                    registry: endpoint.host.clone(),
                    helper: helper.to_owned(),
                });
            }
        }
        Ok(())
    }
}

impl ConfigFiles {
    /// The usual paths: the data directory, `/etc/coracle`, and for docker's file those of upstream's kubelet.
    pub fn for_node(data_dir: &Path) -> ConfigFiles {
        // systemd sets no HOME for a system service.
        let of_user = || {
            Some(
                nix::unistd::User::from_uid(nix::unistd::geteuid())
                    .ok()??
                    .dir,
            )
        };
        let home = std::env::var_os("HOME").map(PathBuf::from).or_else(of_user);
        ConfigFiles {
            registries: vec![
                data_dir.join("registries.yaml"),
                "/etc/coracle/registries.yaml".into(),
            ],
            docker: [
                Some(data_dir.join("config.json")),
                home.map(|home| home.join(".docker/config.json")),
                Some("/.docker/config.json".into()),
            ]
            .into_iter()
            .flatten()
            .collect(),
        }
    }

    /// Reads the files. An invalid `registries.yaml` is an error, because a pull must not ignore configured mirrors.
    pub fn read(&self) -> Result<RegistryConfig, ImageError> {
        let mut sources = RegistryConfig::default();
        if let Some((path, text)) = read_first_existing(&self.registries)? {
            sources.registries =
                Registries::parse(&text).map_err(|why| ImageError::InvalidConfig {
                    path: path.clone(),
                    why,
                })?;
        }
        if let Some((path, text)) = read_first_existing(&self.docker)? {
            sources.keyring_path.clone_from(path);
            if let Err(error) = sources.keyring.add_docker_config(text.as_bytes()) {
                tracing::warn!(path = %path.display(), %error, "some of the node's registry credentials could not be read");
            }
        }
        Ok(sources)
    }
}

fn read_first_existing(paths: &[PathBuf]) -> Result<Option<(&PathBuf, String)>, ImageError> {
    for path in paths {
        let mut bytes = Vec::new();
        let read =
            File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        match read {
            Ok(bytes) if bytes as u64 > FILE_BYTES_MAX => {
                return Err(ImageError::InvalidConfig {
                    path: path.clone(),
                    why: format!("it is larger than {FILE_BYTES_MAX} bytes"),
                });
            }
            Ok(_) => {
                let invalid = |why: TextError| ImageError::InvalidConfig {
                    path: path.clone(),
                    why: why.to_string(),
                };
                return Ok(Some((path, text::decode(bytes).map_err(invalid)?)));
            }
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
            // A path below `$HOME` may not be a directory.
            Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {}
            Err(error) => return Err(ImageError::io("read", path, error)),
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::super::endpoints;
    use super::*;
    use crate::{Credentials, Keyring};
    use coracle_oci::Reference;

    #[test]
    fn credential_helpers_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        std::fs::write(&path, r#"{"credHelpers": {"ecr.example": "ecr-login"}}"#).unwrap();
        let files = ConfigFiles {
            registries: Vec::new(),
            docker: vec![dir.path().join("absent.json"), path.clone()],
        };
        let sources = files.read().unwrap();
        let ask = |image: &str, pod: &Keyring| {
            let name = Reference::parse(image).unwrap();
            let found = endpoints(&name, &sources.registries, pod, &sources.keyring).unwrap();
            sources
                .check_credential_helpers(&found)
                .map_err(|e| e.to_string())
        };
        let none = Keyring::default();
        assert_eq!(ask("busybox", &none), Ok(()));
        let error = ask("ecr.example/team/app:1", &none).unwrap_err();
        assert_eq!(
            error,
            format!(
                "{} names the credential helper docker-credential-ecr-login for ecr.example, but nodes do not run credential helpers; write an `auth` entry for the registry into config.json in the data directory, or give the pod an image pull secret",
                path.display()
            )
        );
        // A pod with its own credentials needs no helper.
        let own = Keyring::for_every_registry(Credentials::Bearer {
            token: "t".to_owned(),
        });
        assert_eq!(ask("ecr.example/team/app:1", &own), Ok(()));
    }
}
