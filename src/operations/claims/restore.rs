//! Chooses a claim's backup, and asks for a new volume with its files.

use crate::claim::{Claim, Phase};
use crate::project;
use anyhow::Context;
use coracle_orders::volume::{Outcome, Restore, RestoreAll};
use coracle_restores::order::{NewVolume, Start, start};
use coracle_restores::origin::{Candidates, Origin, Wish};
use coracle_restores::verdict::{Scheduled, Verdict};
use coracle_restores::{place, schedule_changes};

pub async fn begin_one(claim: &mut Claim<'_>, order: &Restore) -> Result<(), anyhow::Error> {
    claim.report("Searching the backups");
    let objects = claim.objects();
    let wish = Wish {
        claim: &order.claim,
        of: order.of.as_deref(),
        snapshot: order.snapshot.as_deref(),
    };
    let candidates = place::candidates(objects, &order.place, wish.claim, wish.of).await?;
    let origin = Origin::find(objects, wish, candidates).await?;

    if claim.checkpoint.phase == Phase::New && order.replace {
        let project = project::with_binds(objects, &order.claim).await?;
        if project.is_some() {
            project::survey(claim, origin.nodes(), true).await?;
        }
        claim.checkpoint.project = project;
        claim.checkpoint.has_consent = true;
    }

    // The next leader may find the CronJob without its Secret.
    claim.checkpoint.resumes_schedule |= origin.resumes_schedule;
    let new = NewVolume {
        size: order.new.size.as_deref(),
        class: order.new.class.as_deref(),
    };
    let started = order_volume(claim, &origin, new, order.replace).await?;

    if claim.checkpoint.resumes_schedule
        && let Some(found) = &origin.found
    {
        let (objects, repository) = (claim.objects(), &origin.repository);
        let resumed = schedule_changes::resume(objects, &order.claim, repository, found).await;
        claim.note_error(resumed.context("the claim's schedule of backups was not restored"));
    }
    claim.await_controller(started).await;
    Ok(())
}

async fn order_volume(
    claim: &mut Claim<'_>,
    origin: &Origin<'_>,
    new: NewVolume<'_>,
    may_replace: bool,
) -> Result<Start, anyhow::Error> {
    claim.begin().await?;
    if let Some(name) = &claim.checkpoint.project {
        project::hold(claim, name, origin.nodes()).await?;
    }

    if origin.skips_empty {
        claim.say("The newest backup is empty, so an earlier one is restored.");
    }
    let order = origin.order(&claim.id.namespace, new, may_replace);
    start(claim.objects(), &order).await
}

/// What is to happen to one of all claims.
pub enum Decision<'a> {
    End(Outcome),
    /// Somebody else has ordered its new volume.
    Attach,
    Restore(Box<Origin<'a>>),
}

/// Changes no object.
pub async fn decide<'a>(
    claim: &mut Claim<'a>,
    order: &RestoreAll,
) -> Result<Decision<'a>, anyhow::Error> {
    claim.report("Looking at its volume");
    let (objects, id) = (claim.objects(), claim.id);
    let scheduled = Scheduled::find(objects, &id.name).await?;
    let scheduled = scheduled.context("its schedule of backups was deleted")?;
    let find_origin = || {
        let candidates = Candidates::stored(scheduled.repository.clone());
        Origin::find(objects, Wish::latest(&id.name), candidates)
    };
    // An earlier leader has decided.
    if claim.checkpoint.phase == Phase::Begun {
        if claim.checkpoint.attaches {
            return Ok(Decision::Attach);
        }
        return Ok(Decision::Restore(Box::new(find_origin().await?)));
    }

    let keep = |reason: &dyn std::fmt::Display| {
        claim.say(&format!("Left as it is, because {reason}."));
        Ok(Decision::End(Outcome::Kept))
    };
    let lost = match scheduled.judge(order.replace).await {
        Ok(Verdict::Attach) => None,
        Ok(Verdict::Restore(reason)) => Some((reason, false)),
        Ok(Verdict::Unknown) => Some(("its volume is not the one that was backed up", true)),
        Ok(Verdict::Keep(reason)) => return keep(&reason),
        Ok(Verdict::NoBackup) => return keep(&"it has no backup with files"),
        Err(error) if scheduled.means_no_backup(&error) => return keep(&"it has no backup yet"),
        Err(error) => return Err(error),
    };

    let has_consent = order.replace || order.consented.contains(&id.to_string());
    let project = project::with_binds(objects, &id.name).await?;
    let mut decision = Decision::Attach;
    if let Some((reason, has_files)) = lost {
        let origin = match find_origin().await {
            Err(error) if scheduled.means_no_backup(&error) => {
                return keep(&"it has no backup yet");
            }
            found => found?,
        };

        let mut places = match project {
            Some(_) => {
                project::survey(claim, origin.nodes(), order.replace)
                    .await?
                    .with_files
            }
            None => Vec::new(),
        };
        if places.is_empty() && has_files {
            places.push("its present volume".to_owned());
        }
        if !has_consent && !places.is_empty() {
            return Ok(Decision::End(Outcome::NeedsConsent(format!(
                "Claim {id} has lost the volume that was backed up, but the files in {} may be newer than the backup that would replace them.",
                places.join(", ")
            ))));
        }

        claim.say(&format!("Restoring, because {reason}."));
        decision = Decision::Restore(Box::new(origin));
    }

    claim.checkpoint.project = project;
    claim.checkpoint.has_consent = has_consent;
    Ok(decision)
}

pub async fn begin_decided(
    claim: &mut Claim<'_>,
    decision: Decision<'_>,
    order: &RestoreAll,
) -> Result<(), anyhow::Error> {
    match decision {
        Decision::End(outcome) => claim.enter(Phase::Ended(outcome)).await,
        Decision::Attach => {
            if claim.checkpoint.phase == Phase::New && claim.checkpoint.project.is_some() {
                project::survey(claim, &[], order.replace).await?;
            }
            claim.checkpoint.attaches = true;
            claim.begin().await?;
            if let Some(name) = &claim.checkpoint.project {
                project::hold(claim, name, &[]).await?;
            }
            claim.await_controller(Start::Running).await;
        }
        Decision::Restore(origin) => {
            let new = NewVolume {
                size: None,
                class: order.class.as_deref(),
            };
            let started = order_volume(claim, &origin, new, true).await?;
            claim.await_controller(started).await;
        }
    }
    Ok(())
}
