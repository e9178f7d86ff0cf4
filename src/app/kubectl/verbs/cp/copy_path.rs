//! Parses the source and destination of a copy.

use anyhow::Context;
use coracle_paths::System;
use std::path::{Path, PathBuf};

#[derive(Debug, PartialEq, Eq)]
pub enum CopyPath {
    Local(PathBuf),
    Remote(ContainerPath),
}

#[derive(Debug, PartialEq, Eq)]
pub struct ContainerPath {
    pub namespace: Option<String>,
    pub pod: String,
    pub path: String,
}

impl CopyPath {
    /// `[NAMESPACE/]POD:PATH` is in a pod, everything else is local; write a local name with a colon as `./a:b`.
    /// On Windows, `c:/a` is local too, so a pod named `c` needs its namespace.
    pub fn parse(text: &str, system: System) -> Result<CopyPath, anyhow::Error> {
        let Some((pod, path)) = text.split_once(':') else {
            anyhow::ensure!(!text.is_empty(), "filepath can not be empty");
            return Ok(CopyPath::Local(text.into()));
        };
        if system.is_explicit_path(text) {
            return Ok(CopyPath::Local(text.into()));
        }
        anyhow::ensure!(!path.is_empty(), "filepath can not be empty: {text:?}");
        let (namespace, pod) = match pod.split_once('/') {
            Some((namespace, pod)) => (Some(namespace.to_owned()), pod),
            None => (None, pod),
        };
        anyhow::ensure!(
            !pod.is_empty() && !pod.contains('/') && namespace.as_deref() != Some(""),
            "{text:?} is not of the form [NAMESPACE/]POD:PATH"
        );
        Ok(CopyPath::Remote(ContainerPath {
            namespace,
            pod: pod.to_owned(),
            path: path.to_owned(),
        }))
    }
}

/// The directory in the container to unpack into, and the name to create there.
pub fn unpack_target(
    source: &Path,
    destination: &str,
    is_directory: bool,
) -> Result<(String, String), anyhow::Error> {
    let trimmed = destination.trim_end_matches('/');
    if is_directory {
        let directory = if trimmed.is_empty() { "/" } else { trimmed };
        let absolute = std::path::absolute(source)?;
        let name = absolute
            .file_name()
            .and_then(|name| name.to_str())
            .with_context(|| format!("{} has no name to copy under", source.display()))?;
        return Ok((directory.to_owned(), name.to_owned()));
    }
    let (directory, name) = match trimmed.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some((directory, name)) => (directory, name),
        None => (".", trimmed),
    };
    anyhow::ensure!(
        !name.is_empty() && name != "." && name != "..",
        "destination {destination:?} has no name"
    );
    Ok((directory.to_owned(), name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places() {
        let remote = |namespace: Option<&str>, pod: &str, path: &str| {
            Some(CopyPath::Remote(ContainerPath {
                namespace: namespace.map(str::to_owned),
                pod: pod.to_owned(),
                path: path.to_owned(),
            }))
        };
        for (text, expected) in [
            ("web:/tmp/x", remote(None, "web", "/tmp/x")),
            ("ns/web:x", remote(Some("ns"), "web", "x")),
            ("./a:b", Some(CopyPath::Local("./a:b".into()))),
            ("dir/file", Some(CopyPath::Local("dir/file".into()))),
            ("web:", None),
            (":x", None),
            ("a/b/c:x", None),
            ("/b:x", Some(CopyPath::Local("/b:x".into()))),
            ("", None),
        ] {
            for system in [System::Linux, System::Windows] {
                assert_eq!(CopyPath::parse(text, system).ok(), expected, "{text}");
            }
        }

        for text in [r"C:\a", "c:/a", r"\\?\C:\a"] {
            let local = Some(CopyPath::Local(text.into()));
            assert_eq!(CopyPath::parse(text, System::Windows).ok(), local);
        }
        for (text, system, namespace) in [
            ("c:/a", System::Linux, None),
            ("ns/c:/a", System::Windows, Some("ns")),
        ] {
            assert_eq!(
                CopyPath::parse(text, system).ok(),
                remote(namespace, "c", "/a")
            );
        }
    }

    #[test]
    fn names_in_the_container() {
        for (destination, is_directory, directory, name) in [
            ("/tmp", true, "/tmp", "file"),
            ("/", true, "/", "file"),
            ("/tmp/new", false, "/tmp", "new"),
            ("/new", false, "/", "new"),
            ("new", false, ".", "new"),
            ("a/new/", false, "a", "new"),
        ] {
            let found = unpack_target(Path::new("some/file"), destination, is_directory).ok();
            assert_eq!(
                found,
                Some((directory.to_owned(), name.to_owned())),
                "{destination}"
            );
        }
        assert!(unpack_target(Path::new("x"), "..", false).is_err());
    }
}
