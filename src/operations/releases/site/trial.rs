//! Runs a trial from its stored plan: applies it, awaits the verdict, and keeps or undoes it.

use super::changes::Changes;
use super::choice::Standing;
use super::error::SiteError;
use super::observe::observe;
use super::overlap::{self, Overlap};
use super::plan::Plan;
use super::report::{self, DelayReason};
use super::stage::{INTERVAL, Stage};
use super::state::Verdict;
use super::store::{Stored, read_plan, remove_plans};
use super::{Site, claims, inventory, network_policies, prepare, removal};
use coracle_channel::channel::Release;
use coracle_channel::evidence::Evidence;
use coracle_channel::pod_specs::name_of;
use coracle_channel::requests::Requests;
use coracle_manifests::manifest::{ObjectId, Progress};
use coracle_manifests::objects::ObjectError;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// After so many rounds a rollback gives up on an object, so that it does not block a mended release.
const UNDO_ROUNDS_MAX: u32 = 300;
/// After so many rounds it leaves an object that is still being deleted to a later repair.
const FINALIZER_ROUNDS: u32 = 5;
/// After so many rounds it restores network policies with all other objects, instead of before them.
const POLICY_ROUNDS: u32 = 10;
/// The next trial waits this long for restored workloads, because their faults would count as faults from before.
const SETTLE_MAX: Duration = Duration::from_secs(30);

/// `verdict` ends the trial without a look at the cluster.
pub async fn run(
    site: &Site,
    stored: &mut Stored,
    verdict: Option<Verdict>,
    standing: &watch::Receiver<Standing>,
) -> Result<(), SiteError> {
    let Some(trial) = stored.state().trial.clone() else {
        return Ok(());
    };
    let Some(plan) = read_plan(stored, &trial.plan).await? else {
        return stored
            .update(|state| state.abandon("the record of its trial was deleted"))
            .await;
    };

    let release = &trial.attempt.release;
    let number = release.number;
    let mut runner = Runner {
        site,
        plan: &plan,
        changes: Changes::new(&site.client, &plan),
    };
    let mut evidence = Evidence {
        number,
        ..Evidence::default()
    };
    let verdict = match trial.verdict.or(verdict) {
        Some(verdict) => verdict,
        None => {
            runner
                .judge(stored, release, standing, &mut evidence)
                .await?
        }
    };
    let finished_jobs = runner.changes.finished_jobs().await?;
    stored
        .update(|state| {
            state.keep_evidence(&verdict, evidence);
            state.conclude(verdict.clone(), &finished_jobs);
        })
        .await?;

    if let Verdict::Undo { reason, retry } = &verdict {
        tracing::warn!("undoing release {number}, because {reason}");
        let incomplete =
            |error: ObjectError| format!("{reason}; the rollback is incomplete: {}", error.message);
        match runner.undo(stored).await? {
            Rollback::Complete => runner.settle(stored).await?,
            Rollback::AwaitsFinalizer(error) => {
                stored
                    .update(|state| state.await_finalizer(&incomplete(error), retry.clone()))
                    .await?;
            }
            Rollback::Failed(error) => {
                stored
                    .update(|state| state.abandon(&incomplete(error)))
                    .await?;
            }
        }
    } else {
        runner.changes.keep().await?;
        crate::migration::site::remove_files(&site.data_dir)?;
    }
    stored.update(|state| state.finish(&plan)).await?;

    let requests = Requests::read(&site.client).await?;
    report::update(site, |status| {
        report::describe(status, stored.state(), &requests);
        status.delay = None;
    })
    .await?;
    site.health.request_check();
    if verdict == Verdict::Keep {
        tracing::info!("release {number} is ready");
    }

    // The files of an undone release serve its retry, and the deltas of the mended one.
    remove_plans(stored).await?;
    let kept = stored
        .state()
        .running
        .iter()
        .map(|running| &running.release)
        .chain([release])
        .collect();
    prepare::clean(site, kept).await.map(drop)
}

struct Runner<'a> {
    site: &'a Site,
    plan: &'a Plan,
    changes: Changes<'a>,
}

enum Rollback {
    Complete,
    /// An object can be created again only after its deletion has ended.
    AwaitsFinalizer(ObjectError),
    Failed(ObjectError),
}

impl Runner<'_> {
    async fn judge(
        &self,
        stored: &Stored,
        release: &Release,
        standing: &watch::Receiver<Standing>,
        evidence: &mut Evidence,
    ) -> Result<Verdict, SiteError> {
        let working = DelayReason::working(format!("is still trying release {}", release.number));
        report::update(self.site, |status| working.record(status)).await?;
        self.site.health.request_check();

        for overlap in Overlap::stages(self.plan) {
            let stage = Stage::new(self.site, release, self.plan, overlap, evidence);
            let verdict = Box::pin(stage.run(stored, standing)).await?;
            if verdict != Verdict::Keep {
                return Ok(verdict);
            }
        }
        Ok(Verdict::Keep)
    }

    async fn undo(&mut self, stored: &Stored) -> Result<Rollback, SiteError> {
        let client = &self.site.client;
        // A webhook of the trial may refuse this until the rollback has deleted it.
        for _ in 0..POLICY_ROUNDS {
            stored.confirm().await?;
            match self.changes.hand_back_policies().await {
                Ok(()) => break,
                Err(error) => tracing::warn!("cannot restore the network policies first: {error}"),
            }
            sleep(INTERVAL).await;
        }

        let successors = overlap::successors(self.plan);
        if let Err(error) = removal::in_order(client, stored, &self.plan.created, &successors).await
        {
            tracing::warn!("cannot wait for the deletion of the trial's objects: {error}");
        }

        let mut saved = self.plan.saved.clone();
        let mut rounds = 0;
        let rollback = loop {
            let errors = self.changes.undo(stored, &mut saved).await?;
            rounds += 1;
            if errors.iter().all(|error| error.is_final) || rounds == UNDO_ROUNDS_MAX {
                break errors
                    .into_iter()
                    .next()
                    .map_or(Rollback::Complete, Rollback::Failed);
            }
            if rounds >= FINALIZER_ROUNDS
                && errors.len() == saved.len()
                && let Some(error) = self.changes.held_by_finalizers(&saved).await?
            {
                break Rollback::AwaitsFinalizer(error);
            }

            self.changes.replace_stuck_pods().await?;
            sleep(INTERVAL).await;
        };

        if !saved.iter().any(network_policies::is_policy) {
            network_policies::remove_copies_of_trial(client).await?;
        }
        if let Err(error) = claims::remove_unbound(self.site, self.plan).await {
            tracing::warn!("cannot remove the trial's unbound claims: {error}");
        }
        inventory::write(
            client,
            &self.site.node,
            &self.plan.listed_before,
            Progress::Done,
        )
        .await?;
        Ok(rollback)
    }

    async fn settle(&mut self, stored: &Stored) -> Result<(), SiteError> {
        let mut restored: BTreeSet<_> = self
            .plan
            .saved
            .iter()
            .map(|object| name_of(&ObjectId::of(object)))
            .collect();
        restored.extend(self.plan.listed_before.iter().map(name_of));
        for fault in &self.plan.baseline.faults {
            restored.remove(&fault.object);
        }

        let until = Instant::now() + SETTLE_MAX;
        while Instant::now() < until {
            sleep(INTERVAL).await;
            stored.confirm().await?;
            self.changes.replace_stuck_pods().await?;

            let seen = observe(self.site, &self.plan.saved, &self.plan.baseline).await;
            if seen.is_ok_and(|seen| {
                !seen
                    .faults
                    .iter()
                    .any(|fault| restored.contains(&fault.object))
            }) {
                break;
            }
        }
        Ok(())
    }
}
