//! The built-in AppArmor profiles. The host's `apparmor_parser` compiles each when the first container needs it.

use std::path::{Path, PathBuf};
use std::process::{Output, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::sync::Mutex;

const PERMISSIVE_SUFFIX: &str = "-no-host-profiles";
/// By default, newer parsers deny what a profile does not name, such as user namespaces. Older ones know neither those rules
/// nor this file. With its list of features, the kernel checks only what the permissive profile allows.
const ABI_FILE: &str = "/etc/apparmor.d/abi/3.0";
const LOADED_PROFILES: &str = "/sys/kernel/security/apparmor/profiles";
const REMOVE_PROFILE: &str = "/sys/kernel/security/apparmor/.remove";
const PARSER_DIRECTORIES: [&str; 4] = ["usr/sbin", "sbin", "usr/local/sbin", "usr/bin"];
const PARSER_TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    #[error(
        "the AppArmor profile RuntimeDefault needs apparmor_parser: install the package apparmor on the node"
    )]
    NoParser,
    #[error("cannot load the built-in AppArmor profile: {0}")]
    Io(#[from] io::Error),
    #[error("apparmor_parser did not load the built-in profile: {0}")]
    Refused(String),
}

/// Whether the kernel of the host at `root` enforces AppArmor.
pub fn is_enabled(root: &Path) -> bool {
    fs::read_to_string(root.join("sys/module/apparmor/parameters/enabled"))
        .is_ok_and(|text| text.starts_with('Y'))
}

pub fn find_parser(root: &Path) -> Option<PathBuf> {
    PARSER_DIRECTORIES
        .iter()
        .map(|directory| root.join(directory).join("apparmor_parser"))
        .find(|path| path.exists())
}

pub fn is_loaded(name: &str) -> io::Result<bool> {
    match fs::read_to_string(LOADED_PROFILES) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        profiles => Ok(lists(&profiles?, name)),
    }
}

/// Whether this is the permissive profile, and somebody has removed it. Its containers go on without it, and so must their
/// probes.
pub(crate) fn is_removed_permissive(name: &str) -> bool {
    name.ends_with(PERMISSIVE_SUFFIX) && is_loaded(name).is_ok_and(|is_loaded| !is_loaded)
}

/// Each line is `name (mode)`.
fn lists(profiles: &str, name: &str) -> bool {
    profiles
        .lines()
        .filter_map(|line| line.rsplit_once(" ("))
        .any(|(listed, _)| listed == name)
}

/// Each node of a host has its own copy, so that a reset of one leaves the others' containers confined.
#[derive(Debug, Clone)]
pub struct BuiltInProfile {
    name: String,
    template: &'static str,
    /// Whether this process has loaded it. The kernel may still have the rules of another version.
    is_current: Arc<Mutex<bool>>,
}

impl BuiltInProfile {
    /// The profile for `RuntimeDefault`. `instance` is a name that no other node of this host has.
    pub fn new(instance: &str) -> BuiltInProfile {
        BuiltInProfile::named(
            instance,
            "-runtime-default",
            include_str!("runtime_default.profile"),
        )
    }

    /// The profile that only keeps the host's profiles away.
    pub fn permissive(instance: &str) -> BuiltInProfile {
        BuiltInProfile::named(
            instance,
            PERMISSIVE_SUFFIX,
            include_str!("permissive.profile"),
        )
    }

    fn named(instance: &str, suffix: &str, template: &'static str) -> BuiltInProfile {
        let instance = instance.replace(|c: char| !c.is_ascii_alphanumeric() && c != '-', "_");
        BuiltInProfile {
            name: format!("{instance}{suffix}"),
            template,
            is_current: Arc::default(),
        }
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Loads the profile unless the kernel has it. Tools such as `aa-remove-unknown` can remove it at any time.
    pub async fn ensure_loaded(&self) -> Result<(), LoadError> {
        let mut is_current = self.is_current.lock().await;
        if *is_current && is_loaded(&self.name)? {
            return Ok(());
        }

        let parser = find_parser(Path::new("/")).ok_or(LoadError::NoParser)?;
        let output = tokio::time::timeout(PARSER_TIMEOUT, self.run_parser(&parser))
            .await
            .map_err(io::Error::from)??;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(LoadError::Refused(format!(
                "{} ({})",
                message.trim(),
                output.status
            )));
        }

        *is_current = true;
        Ok(())
    }

    async fn run_parser(&self, parser: &Path) -> io::Result<Output> {
        let mut child = Command::new(parser)
            .args(["--replace", "--skip-cache"])
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;

        if let Some(mut input) = child.stdin.take() {
            let mut text = self.template.replace("PROFILE_NAME", &self.name);
            if self.name.ends_with(PERMISSIVE_SUFFIX) && Path::new(ABI_FILE).exists() {
                text.insert_str(0, "abi <abi/3.0>,\n");
            }
            // This fails only if the parser has ended, and its own message says more.
            let _ = input.write_all(text.as_bytes()).await;
        }
        child.wait_with_output().await
    }

    /// Returns whether the profile was loaded. Processes that still use it become unconfined.
    pub fn unload(&self) -> io::Result<bool> {
        let was_loaded = is_loaded(&self.name)?;
        if was_loaded {
            fs::write(REMOVE_PROFILE, &self.name)?;
        }
        Ok(was_loaded)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn profiles_are_found_by_their_whole_name() {
        let profiles = "/usr/sbin/x (complain)\na_b-runtime-default (enforce)\n";
        assert!(lists(profiles, BuiltInProfile::new("a/b").name()));
        assert!(!lists(profiles, BuiltInProfile::new("b").name()));
    }
}
