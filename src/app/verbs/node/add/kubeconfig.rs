//! Finds the user's kubeconfig, or the place for that of a new cluster.
//!
//! Only the absence of any kubeconfig means a new cluster. One that cannot be read is an error.

use anyhow::{Context, ensure};
use coracle_client::kubeconfig::KubeconfigError;
use coracle_kubectl::connect::ClientArgs;
use std::ffi::OsStr;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

pub const NEW_CLUSTER_HINT: &str =
    "To start a new cluster instead, add `--new-cluster --kubeconfig FILE` with a new file";

pub enum Kubeconfig {
    Existing {
        server: String,
        /// In PEM; empty if it names none.
        authorities: String,
    },
    Absent(NewFile),
}

#[derive(Debug, PartialEq, Eq)]
pub struct NewFile {
    pub path: PathBuf,
    pub origin: Origin,
}

/// Who has chosen a file's path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    Flag,
    Environment,
    Default,
}

pub fn find(client: &ClientArgs) -> Result<Kubeconfig, anyhow::Error> {
    let is_named_file_absent = client.kubeconfig.as_deref().map(is_absent).transpose()?;
    match client.endpoint() {
        Ok(endpoint) => {
            let authorities = endpoint.certificate_authority.unwrap_or_default();
            return Ok(Kubeconfig::Existing {
                server: endpoint.server,
                authorities: String::from_utf8_lossy(&authorities).into_owned(),
            });
        }
        Err(KubeconfigError::None(_)) => {}
        Err(_) if is_named_file_absent == Some(true) => {}
        Err(error) => anyhow::bail!("{error}. {NEW_CLUSTER_HINT}"),
    }

    let file = NewFile::choose(
        client.kubeconfig.as_deref(),
        std::env::var_os("KUBECONFIG").as_deref(),
        coracle_host::home_directory().as_deref(),
    )
    .context("there is no home directory; name a file with --kubeconfig")?;
    file.check_absent()?;
    ensure!(
        client.context.is_none(),
        "--context needs a kubeconfig, and {} does not exist",
        file.path.display()
    );
    Ok(Kubeconfig::Absent(file))
}

impl NewFile {
    /// The file that the next command with the same flags and environment will read.
    fn choose(flag: Option<&Path>, list: Option<&OsStr>, home: Option<&Path>) -> Option<NewFile> {
        let mut listed = std::env::split_paths(list.unwrap_or_default());
        let (path, origin) = match (flag, listed.find(|path| !path.as_os_str().is_empty())) {
            (Some(path), _) => (path.to_owned(), Origin::Flag),
            (None, Some(path)) => (path, Origin::Environment),
            (None, None) => (home?.join(".kube").join("config"), Origin::Default),
        };
        Some(NewFile { path, origin })
    }

    fn check_absent(&self) -> Result<(), anyhow::Error> {
        ensure!(
            is_absent(&self.path)?,
            "{} exists; name a new file with --kubeconfig",
            self.path.display()
        );
        Ok(())
    }

    /// Fails now if [`NewFile::save`] would.
    pub fn prepare(&self) -> Result<(), anyhow::Error> {
        let path = std::path::absolute(&self.path)?;
        let directory = path.parent().unwrap_or(&path);
        std::fs::create_dir_all(directory)
            .and_then(|()| tempfile::tempfile_in(directory))
            .map(drop)
            .with_context(|| format!("cannot write to {}", directory.display()))
    }

    pub fn save(&self, text: &str) -> Result<(), anyhow::Error> {
        // Minutes have passed since the last look.
        self.check_absent()?;
        coracle_host::replace_private(&std::path::absolute(&self.path)?, text.as_bytes())
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// A link to nothing is not absent: its disk may be.
pub fn is_absent(path: &Path) -> Result<bool, anyhow::Error> {
    match path.symlink_metadata() {
        Ok(_) => Ok(false),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        Err(error) => Err(error).with_context(|| format!("cannot read {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_new_file_is_where_later_commands_look() {
        let list = std::env::join_paths(["", "a", "b"]).unwrap();
        let (flag, home) = (Some(Path::new("flag")), Some(Path::new("home")));
        let empty = OsStr::new("");

        for (flag, list, path, origin) in [
            (flag, Some(&*list), "flag", Origin::Flag),
            (None, Some(&*list), "a", Origin::Environment),
            (None, Some(empty), "home/.kube/config", Origin::Default),
        ] {
            let path = path.into();
            assert_eq!(
                NewFile::choose(flag, list, home),
                Some(NewFile { path, origin })
            );
        }
    }

    #[test]
    fn an_existing_file_is_never_replaced() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new").join("config");
        let client = ClientArgs {
            kubeconfig: Some(path.clone()),
            ..ClientArgs::default()
        };

        let Ok(Kubeconfig::Absent(file)) = find(&client) else {
            panic!("the file is absent");
        };
        file.prepare().unwrap();
        file.save("kind: Config\n").unwrap();

        assert!(find(&client).is_err(), "it has no context");
        assert!(file.save("other").is_err());
        assert_eq!(std::fs::read_to_string(path).unwrap(), "kind: Config\n");
    }
}
