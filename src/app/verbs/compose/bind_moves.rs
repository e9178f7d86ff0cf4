//! Moves the data of relative binds between the project's directory and its claim. The project must be stopped.
//!
//! Each bind arrives whole or not at all, and whatever it replaces is kept. So an interrupted move can be repeated.

use super::claim_job::{self, Transfer};
use super::deployed::Deployed;
use super::{export, import};
use anyhow::Context;
use coracle_applications::helper_pod::MOUNT_PATH;
use coracle_compose::translate::RelativeBind;
use coracle_host::if_found;
use coracle_records::claim_helper::down::DELETE_VOLUMES;

/// A larger file cannot travel in a Secret.
const COPY_BYTES_MAX: u64 = 1 << 20;

/// Leaves out the binds that lie inside another. `binds` are sorted.
pub fn outermost(binds: impl IntoIterator<Item = RelativeBind>) -> Vec<RelativeBind> {
    let mut outer: Vec<RelativeBind> = Vec::new();
    for bind in binds {
        // `..` has the project's directory in it, but at another path of the claim.
        let contains = |other: &RelativeBind| {
            std::path::Path::new(&bind.claim_path).starts_with(&other.claim_path)
        };
        if !outer.iter().any(contains) {
            outer.push(bind);
        }
    }
    outer
}

/// Whether a bind that leaves the directory must no longer follow its source, which is outdated from then on.
pub fn is_data(bind: &RelativeBind) -> bool {
    let is_small_file = bind
        .source
        .metadata()
        .is_ok_and(|found| found.is_file() && found.len() <= COPY_BYTES_MAX);
    bind.is_writable && !is_small_file
}

pub async fn into_claim(
    deployed: &Deployed,
    node: Option<&str>,
    binds: &[RelativeBind],
) -> Result<(), anyhow::Error> {
    for bind in binds {
        let name = bind.source.display();
        if if_found(bind.source.metadata())
            .with_context(|| format!("cannot read {name}"))?
            .is_some()
        {
            let copied = import::copy(deployed, node, &bind.source, &bind.claim_path, true).await;
            copied.with_context(|| format!("cannot copy {name} into the claim"))?;
        }
    }
    Ok(())
}

/// The claim keeps its data until [`release`].
pub async fn out_of_claim(
    deployed: &Deployed,
    binds: &[RelativeBind],
) -> Result<(), anyhow::Error> {
    for bind in binds {
        export::check_target(&bind.source)?;
    }
    for bind in binds {
        let name = bind.source.display();
        let copied = export::copy(deployed, &bind.claim_path, &bind.source, true).await;
        let has_copied = copied.with_context(|| format!("cannot copy {name} out of the claim"))?;
        if !has_copied && export::has_data(&bind.source)? {
            eprintln!("Warning: the claim has no data for {name}, so its present files stay.");
        }
    }
    Ok(())
}

/// Deletes what [`out_of_claim`] has copied, so that it can never replace newer files.
pub async fn release(deployed: &Deployed, binds: &[RelativeBind]) -> Result<(), anyhow::Error> {
    if binds.is_empty() {
        return Ok(());
    }
    let mut step = vec![DELETE_VOLUMES, MOUNT_PATH];
    step.extend(binds.iter().map(|bind| bind.claim_path.as_str()));
    claim_job::run_step(deployed, None, &step, Transfer::None)
        .await
        .map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn bind(directory: &Path, claim_path: &str, is_writable: bool) -> RelativeBind {
        RelativeBind {
            source: directory.join(claim_path),
            claim_path: claim_path.to_owned(),
            is_writable,
        }
    }

    #[test]
    fn a_bind_moves_with_the_one_around_it() {
        let all = ["parent-1", "project/a", "project/a/b", "project/ab"]
            .map(|path| bind(Path::new("/"), path, true));
        let outer: Vec<String> = outermost(all)
            .into_iter()
            .map(|bind| bind.claim_path)
            .collect();
        assert_eq!(outer, ["parent-1", "project/a", "project/ab"]);
    }

    #[test]
    fn only_settings_go_on_following_their_source() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        std::fs::create_dir(directory.join("db")).unwrap();
        std::fs::write(directory.join("app.conf"), "a").unwrap();
        std::fs::write(directory.join("app.db"), vec![0; 2 << 20]).unwrap();

        for (name, is_writable, expected) in [
            ("db", true, true),
            ("db", false, false),
            ("missing", true, true),
            ("app.conf", true, false),
            ("app.db", true, true),
        ] {
            assert_eq!(
                is_data(&bind(directory, name, is_writable)),
                expected,
                "{name}"
            );
        }
    }
}
