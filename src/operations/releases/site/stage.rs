//! One stage of a trial: applies the objects, and observes them until there is a verdict.

use super::changes::Changes;
use super::choice::Standing;
use super::error::SiteError;
use super::judge::{Fault, Judge};
use super::observe::observe;
use super::overlap::{self, Overlap};
use super::plan::Plan;
use super::state::Verdict;
use super::store::Stored;
use super::visits::{self, Answered};
use super::{Site, evidence, inventory, removal};
use coracle_channel::channel::Release;
use coracle_channel::evidence::Evidence;
use coracle_manifests::manifest::{ObjectId, Progress};
use coracle_object::json_fields::Fields;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

pub const INTERVAL: Duration = Duration::from_secs(1);
/// A longer round means that the cluster has stalled, which is not the release's time.
const ROUND_MAX: Duration = Duration::from_secs(30);

pub struct Stage<'a> {
    site: &'a Site,
    plan: &'a Plan,
    number: u64,
    /// Empty in the last stage.
    overlap: Overlap<'a>,
    changes: Changes<'a>,
    judge: Judge<'a>,
    evidence: &'a mut Evidence,
    has_removed: bool,
    /// The new pod templates, once all objects are applied.
    applied: Option<BTreeMap<ObjectId, Value>>,
    /// The ports and routes that have failed their last visit.
    unanswered: Answered,
    /// Of a visit that the judge has not heard of.
    unreported: Vec<Fault>,
}

impl<'a> Stage<'a> {
    pub fn new(
        site: &'a Site,
        release: &Release,
        plan: &'a Plan,
        overlap: Overlap<'a>,
        evidence: &'a mut Evidence,
    ) -> Stage<'a> {
        Stage {
            site,
            plan,
            number: release.number,
            changes: Changes::new(&site.client, plan),
            judge: Judge::new(release, &plan.baseline).during(&overlap),
            overlap,
            evidence,
            has_removed: false,
            applied: None,
            unanswered: Answered::new(),
            unreported: Vec::new(),
        }
    }

    /// [`Verdict::Keep`] means that the release has passed this stage.
    pub async fn run(
        mut self,
        stored: &Stored,
        standing: &watch::Receiver<Standing>,
    ) -> Result<Verdict, SiteError> {
        let mut last = Instant::now();
        loop {
            let verdict = match self.round(stored, &mut last).await {
                Ok(verdict) => verdict,
                Err(error) => {
                    let confirmed = stored.confirm().await;
                    let elapsed = lap(&mut last);
                    match confirmed {
                        Ok(()) => self.judge.not_observed(&error.to_string(), elapsed),
                        Err(SiteError::Outdated) => return Err(SiteError::Outdated),
                        // Time without a quorum does not count.
                        Err(_) => None,
                    }
                }
            };

            let verdict = standing.borrow().overrule(verdict, &self.judge);
            if let Some(verdict) = verdict {
                return Ok(verdict);
            }
            // A slow board pauses longer, to leave the processor to the pods.
            sleep(last.elapsed().clamp(INTERVAL, ROUND_MAX / 6)).await;
        }
    }

    /// `last`: the judge knows of the time until then.
    async fn round(
        &mut self,
        stored: &Stored,
        last: &mut Instant,
    ) -> Result<Option<Verdict>, SiteError> {
        stored.confirm().await?;
        if !self.has_removed {
            // If the trial's record is lost, a later release must still know the dropped objects.
            let all = [self.plan.listed.as_slice(), &self.plan.removed].concat();
            self.list(&all, Progress::Applying).await?;

            let removed = self.overlap.removed(self.plan);
            if let Some(error) = self.changes.hand_over_policies(&removed).await? {
                // An overlap would take this for a conflict with a dropped object, and go on.
                if error.is_final {
                    return Ok(Some(Verdict::failed(error.message)));
                }
                return Ok(self.judge.not_applied(error, lap(last)));
            }
            removal::in_order(
                &self.site.client,
                stored,
                &removed,
                &overlap::predecessors(self.plan),
            )
            .await?;
            self.has_removed = true;
            *last = Instant::now();
        }

        if self.applied.is_none() {
            if let Some(error) = self.changes.apply(stored, &self.overlap).await? {
                return Ok(self.judge.not_applied(error, lap(last)));
            }
            self.list(&self.overlap.listed(self.plan), Progress::Done)
                .await?;
            self.applied = Some(self.changes.new_templates().await?);
            tracing::info!(
                retained = self.overlap.retained.len(),
                "release {} is applied",
                self.number
            );
        }
        if let Some(error) = self.changes.switch(&mut self.overlap.switches).await? {
            return Ok(self.judge.not_applied(error, lap(last)));
        }

        let began = Instant::now();
        self.changes.replace_stuck_pods().await?;
        let mut seen = observe(self.site, &self.plan.objects, &self.plan.baseline).await?;
        let expected = self.unanswered.clone();
        seen.faults.append(&mut self.unreported);
        seen.faults.extend(self.visit(&expected).await?);
        evidence::collect(self.evidence, &self.site.client, &seen, &self.plan.baseline).await;
        if self.overlap.retained.is_empty() {
            self.changes.make_room(&seen).await?;
        }

        let elapsed = began - std::mem::replace(last, began);
        let verdict = self.judge.observe(&seen, elapsed.min(ROUND_MAX));

        if verdict == Some(Verdict::Keep)
            && let Some(applied) = &self.applied
            && let Some(id) = overridden(applied, &self.changes.new_templates().await?)
        {
            return Ok(Some(Verdict::failed(format!(
                "somebody has edited {id} or rolled it back during the trial"
            ))));
        }

        // Only now, because some databases ban an address after many empty connections. A node that is off proves nothing.
        let is_complete = self.overlap.retained.is_empty()
            && seen.workloads.values().all(|pods| pods.stranded == 0);
        if verdict == Some(Verdict::Keep) && is_complete {
            self.unreported = self.visit(&self.plan.answered).await?;
            return Ok(verdict.filter(|_| self.unreported.is_empty()));
        }
        Ok(verdict)
    }

    async fn visit(&mut self, expected: &Answered) -> Result<Vec<Fault>, SiteError> {
        let (failing, faults) =
            Box::pin(visits::after(self.site, &self.plan.listed, expected)).await?;
        self.unanswered = failing;
        Ok(faults)
    }

    async fn list(&self, objects: &[ObjectId], progress: Progress) -> Result<(), SiteError> {
        Ok(inventory::write(&self.site.client, &self.site.node, objects, progress).await?)
    }
}

fn lap(last: &mut Instant) -> Duration {
    std::mem::replace(last, Instant::now())
        .elapsed()
        .min(ROUND_MAX)
}

/// A workload whose pods are not the release's any more, as after `rollout undo` or `set image`.
fn overridden<'a>(
    applied: &'a BTreeMap<ObjectId, Value>,
    now: &BTreeMap<ObjectId, Value>,
) -> Option<&'a ObjectId> {
    let is_intact = |id: &ObjectId, template: &Value| {
        now.get(id)
            .is_some_and(|now| contains(now.field("spec"), template.field("spec")))
    };
    applied
        .iter()
        .find(|(id, template)| !is_intact(id, template))
        .map(|(id, _)| id)
}

/// Additions do not count, because operators inject containers and variables.
fn contains(whole: &Value, part: &Value) -> bool {
    match (whole, part) {
        (Value::Object(whole), Value::Object(part)) => part
            .iter()
            .all(|(key, part)| whole.get(key).is_some_and(|whole| contains(whole, part))),
        (Value::Array(whole), Value::Array(part)) => part
            .iter()
            .all(|part| whole.iter().any(|whole| contains(whole, part))),
        _ => whole == part,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn pods_that_somebody_has_replaced_prove_nothing() {
        let templates = |images: &[&str]| {
            let containers: Vec<Value> =
                images.iter().map(|image| json!({"image": image})).collect();
            BTreeMap::from([(
                ObjectId::default(),
                json!({"spec": {"containers": containers}}),
            )])
        };
        let applied = templates(&["shop:2"]);

        assert!(overridden(&applied, &BTreeMap::new()).is_some());
        assert!(overridden(&applied, &templates(&["shop:hotfix"])).is_some());
        assert!(overridden(&applied, &templates(&["sidecar", "shop:2"])).is_none());
    }
}
