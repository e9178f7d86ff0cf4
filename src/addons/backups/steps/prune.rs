//! The last step makes the backup count, reads a part of the repository back, and only then removes older backups.

use super::{DRAFT_TAG, Progress, StepError, read_chain, restic, source, variable};
use crate::chain::{Backup, Chain};
use crate::forks::Source;
use crate::restic::Errors;
use crate::retention::{self, Policy};
use crate::table::table;

const WAIT_FOR_LOCK: &str = "--retry-lock=10m";

/// `options` are restic's `--keep-*` options.
pub fn run(options: &[String]) -> Result<(), StepError> {
    let progress = Progress::read()?;
    let source = Source {
        volume: progress.volume.clone(),
        ..source()
    };
    if !progress.is_shared {
        let tags = progress.final_tags();
        restic(&[
            "tag",
            "--quiet",
            WAIT_FOR_LOCK,
            "--set",
            &tags,
            &progress.snapshot,
        ])?;
    }

    let chain = read_chain()?;
    let is_new = |backup: &&Backup| {
        backup.number == progress.number
            && backup.is_of(&source.volume)
            && backup.cluster == source.cluster
    };
    let new = chain
        .backups()
        .iter()
        .rfind(is_new)
        .ok_or(StepError::NotTagged)?;

    if progress.is_shared {
        println!(
            "Another host holds a lock, so reading back and removing older backups are left to the next backup."
        );
    } else {
        read_back()?;
        if progress.is_empty {
            println!("The claim has no files. This backup is restored only by its ID.");
            forget_all(&retention::older_empty(&chain))?;
        } else {
            apply_retention(&chain, &source, &progress, options)?;
        }
        forget(&["--tag", DRAFT_TAG, "--unsafe-allow-remove-all", "--prune"])?;
    }
    print!("{}", table(std::slice::from_ref(new)));
    Ok(())
}

fn apply_retention(
    chain: &Chain,
    source: &Source,
    progress: &Progress,
    options: &[String],
) -> Result<(), StepError> {
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    if let Some(policy) = Policy::parse(options.iter().copied()) {
        return forget_all(&retention::expired(chain, source, policy));
    }
    if options.is_empty() {
        return Ok(());
    }

    // restic applies a person's own options, by date and only to this volume.
    let tags = format!("consistent,volume={}", source.volume);
    let new = format!("number={}", progress.number);
    forget(&[&["--tag", &tags, "--keep-tag", &new], options.as_slice()].concat())
}

/// Removes the backups that are unwanted even before the next one, which may need their space.
pub fn apply_lowered_retention(chain: &Chain, source: &Source) {
    let options = variable("RETENTION").unwrap_or_default();
    let Some(policy) = Policy::parse(options.split_whitespace()) else {
        return;
    };
    let expired = retention::expired(chain, source, policy);
    if expired.is_empty() {
        return;
    }

    let removed = read_back()
        .and_then(|()| forget_all(&expired))
        .and_then(|()| free_space())
        .and_then(|()| restic(&["prune", "--quiet"]).map(drop));
    // An append-only server refuses it, and the last step reports damage. Neither must stop the backup.
    if let Err(error) = removed {
        eprintln!("Older backups are left for now. {error}");
    }
}

/// Removes drafts and unused files. It rewrites no pack, because that would need space itself.
pub fn free_space() -> Result<(), StepError> {
    forget(&["--tag", DRAFT_TAG, "--unsafe-allow-remove-all"])?;
    restic(&["prune", "--quiet", "--max-repack-size=0"]).map(drop)
}

fn read_back() -> Result<(), StepError> {
    let amount = variable("READ_BACK").unwrap_or_else(|| "32M".to_owned());
    if amount == "0" {
        return Ok(());
    }

    let subset = format!("--read-data-subset={amount}");
    let check = restic::run(
        &["check", "--quiet", WAIT_FOR_LOCK, "--with-cache", &subset],
        Errors::Hidden,
    )?;
    if check.code == 0 {
        return Ok(());
    }
    let said = check.output + &check.errors;
    print!("{said}");
    if said.contains("repository contains errors") {
        return Err(StepError::Damaged);
    }
    Err(StepError::Restic(check.code))
}

fn forget_all(backups: &[&Backup]) -> Result<(), StepError> {
    let ids: Vec<&str> = backups.iter().map(|backup| backup.id.as_str()).collect();
    if ids.is_empty() {
        return Ok(());
    }
    forget(&ids)
}

fn forget(arguments: &[&str]) -> Result<(), StepError> {
    restic(&[&["forget", "--quiet", WAIT_FOR_LOCK], arguments].concat()).map(drop)
}
