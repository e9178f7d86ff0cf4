//! `coracle compose export`: copies data out of the project's claim, as `import` copies it in.

use super::claim_job::{self, MOUNT_PATH, Transfer};
use super::context::{Context, names_in};
use super::deployed::Deployed;
use super::import::{claim_path, ensure_stopped};
use super::options::TranslateArgs;
use super::plan::{Plan, Purpose};
use anyhow::{Context as _, bail, ensure};
use coracle_host::if_found;
use coracle_kubectl::Outcome;
use coracle_kubelet::compose_claim::archive::unpacked;
use coracle_kubelet::compose_claim::import::SEND;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(Debug, clap::Args)]
pub struct ExportArgs {
    /// A volume's name, a bind's source such as `./data`, or `SERVICE:/PATH` for a volume without a name.
    source: String,
    /// A local directory or file, such as `/var/lib/docker/volumes/NAME/_data`.
    target: PathBuf,
    /// If the target has data, move that to `TARGET.replaced-NUMBER`.
    #[arg(long)]
    replace: bool,
}

pub async fn run(args: &ExportArgs, context: &Context) -> Outcome {
    let project = context.load(&[])?;
    let services = names_in(&project, "services");
    let plan = Plan::for_project(
        context,
        project,
        &services,
        &TranslateArgs::default(),
        Purpose::Export,
    )
    .await?;
    let path = claim_path(&plan, &args.source)?;
    ensure!(
        plan.deployed.has_claim().await?,
        "project {} has no claim",
        plan.deployed.name
    );
    ensure_stopped(&plan.deployed).await?;

    let has_data = copy(&plan.deployed, &path, &args.target, args.replace).await?;
    ensure!(has_data, "{path} in the project's claim has no data");
    Ok(ExitCode::SUCCESS)
}

/// Returns `false` and changes nothing if the claim has no data at `path`.
pub async fn copy(
    deployed: &Deployed,
    path: &str,
    target: &Path,
    replaces: bool,
) -> Result<bool, anyhow::Error> {
    let target = Target::prepare(target, replaces)?;
    let step = [SEND, MOUNT_PATH, path];
    claim_job::run_step(
        deployed,
        None,
        &step,
        Transfer::Receive(target.staging.clone()),
    )
    .await?;
    if !target.has_received()? {
        return Ok(false);
    }

    let name = target.path.display();
    match target
        .commit()
        .with_context(|| format!("cannot replace {name}"))?
    {
        Some(kept) => eprintln!(
            "Copied {path} to {name}. Its previous files are in {}.",
            kept.display()
        ),
        None => eprintln!("Copied {path} to {name}."),
    }
    Ok(true)
}

/// A local path that gets all files or none.
struct Target {
    /// Without links, so that the data reaches the disk that a link leads to.
    path: PathBuf,
    /// Beside it. It is removed when this is dropped, and by the next attempt.
    staging: PathBuf,
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

pub fn has_data(path: &Path) -> io::Result<bool> {
    match if_found(path.metadata())? {
        Some(found) if found.is_dir() => Ok(path.read_dir()?.next().is_some()),
        found => Ok(found.is_some()),
    }
}

/// Returns it without links.
pub fn check_target(given: &Path) -> Result<PathBuf, anyhow::Error> {
    let name = given.display();
    let path =
        match if_found(given.canonicalize()).with_context(|| format!("cannot read {name}"))? {
            Some(path) => path,
            None if given.is_symlink() => bail!("{name} is a link to something that is missing"),
            None => coracle_compose::files::clean(&std::path::absolute(given)?),
        };
    let mounts = coracle_host::mounts::read().context("cannot read the mount table")?;
    if let Some(mount) = mounts.iter().find(|mount| mount.point.starts_with(&path)) {
        bail!(
            "{} is a mount point, so {name} cannot be replaced: use a directory in that mount",
            mount.point.display()
        );
    }
    Ok(path)
}

impl Target {
    fn prepare(given: &Path, replaces: bool) -> Result<Target, anyhow::Error> {
        let path = check_target(given)?;
        ensure!(
            replaces || !has_data(&path)?,
            "{} already has data; --replace moves it aside",
            given.display()
        );

        let staging = with_suffix(&path, ".coracle-export");
        coracle_host::remove_if_present(&staging)
            .and_then(|()| fs::create_dir_all(&staging))
            .with_context(|| format!("cannot create {}", staging.display()))?;
        Ok(Target { path, staging })
    }

    fn has_received(&self) -> io::Result<bool> {
        Ok(if_found(unpacked(&self.staging).symlink_metadata())?.is_some())
    }

    /// Returns the new place of the data that it has replaced.
    fn commit(&self) -> io::Result<Option<PathBuf>> {
        let new = unpacked(&self.staging);
        coracle_relocation::tree::sync(&self.staging)?;
        if !has_data(&self.path)? {
            if_found(fs::remove_dir(&self.path))?;
            fs::rename(new, &self.path)?;
            return coracle_relocation::tree::sync(&self.staging).map(|()| None);
        }

        // The old data must never be in the staging directory, which the next attempt removes.
        let mut names =
            (1..=u32::MAX).map(|number| with_suffix(&self.path, &format!(".replaced-{number}")));
        let kept = names
            .find(|name| name.symlink_metadata().is_err())
            .ok_or(io::ErrorKind::AlreadyExists)?;
        fs::rename(new, &kept)?;
        coracle_relocation::exchange(&kept, &self.path)?;
        Ok(Some(kept))
    }
}

impl Drop for Target {
    fn drop(&mut self) {
        let _ = coracle_host::remove_if_present(&self.staging);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(path: &Path, text: &str, replaces: bool) -> Result<Option<PathBuf>, anyhow::Error> {
        let target = Target::prepare(path, replaces)?;
        assert!(!target.has_received().unwrap());
        fs::create_dir(unpacked(&target.staging)).unwrap();
        fs::write(unpacked(&target.staging).join("f"), text).unwrap();
        assert!(target.has_received().unwrap());
        Ok(target.commit()?)
    }

    fn read(directory: &Path) -> String {
        fs::read_to_string(directory.join("f")).unwrap()
    }

    #[test]
    fn existing_data_is_kept() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("new/db");
        assert_eq!(export(&path, "one", false).unwrap(), None);
        assert!(
            export(&path, "two", false)
                .unwrap_err()
                .to_string()
                .contains("--replace")
        );

        let first = export(&path, "two", true).unwrap().unwrap();
        let second = export(&path, "three", true).unwrap().unwrap();
        assert_eq!(
            [&first, &second, &path].map(|place| read(place)),
            ["one", "two", "three"]
        );
        assert_eq!(root.path().join("new").read_dir().unwrap().count(), 3);
    }

    #[test]
    fn a_link_keeps_leading_to_the_data() {
        let root = tempfile::tempdir().unwrap();
        let (link, disk) = (root.path().join("library"), root.path().join("disk"));
        std::os::unix::fs::symlink(&disk, &link).unwrap();
        assert!(
            export(&link, "lost", true)
                .unwrap_err()
                .to_string()
                .contains("missing")
        );

        fs::create_dir(&disk).unwrap();
        assert_eq!(export(&link, "photos", false).unwrap(), None);
        assert!(link.is_symlink());
        assert_eq!(read(&disk), "photos");
    }

    #[test]
    fn an_interrupted_export_leaves_the_target_alone() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("db");
        export(&path, "live", false).unwrap();
        let killed = Target::prepare(&path, true).unwrap();
        fs::write(unpacked(&killed.staging), "half").unwrap();
        std::mem::forget(killed);

        assert_eq!(read(&path), "live");
        assert!(
            !Target::prepare(&path, true)
                .unwrap()
                .has_received()
                .unwrap()
        );
        assert_eq!(root.path().read_dir().unwrap().count(), 1);
    }
}
