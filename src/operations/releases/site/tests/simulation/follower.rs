//! The model of the follower's loop, with the checks at the end of each trial.

use super::{SERVERS, Safeguard, Violation, WEB_NAMES, World, lasting, release};
use crate::site::choice::Situation;
use crate::site::judge::Judge;
use crate::site::overlap::Overlap;
use crate::site::plan::{Plan, Survey, Wanted};
use crate::site::state::{Retry, Verdict};
use coracle_channel::pod_specs;
use coracle_channel::requests::Requests;
use coracle_manifests::manifest::ObjectId;
use serde_json::Value;
use std::time::Duration;

/// Long enough for a failing trial to give way after its first round.
const ROUND: Duration = Duration::from_secs(20);

impl World {
    /// Returns whether the site had something to do.
    pub(super) fn step(&mut self) -> Result<bool, Violation> {
        for server in SERVERS {
            if self.nodes[server] && (server == "s1" || !self.lacks(Safeguard::Takeover)) {
                let follower = self.cluster.state.follower.clone();
                self.cluster.state.elect(server, &self.nodes);
                self.was_interrupted |= follower != self.cluster.state.follower;
            }
        }
        if self.nodes.get(&self.cluster.state.follower) != Some(&true) {
            return Ok(false);
        }

        let state = &mut self.cluster.state;
        match self.without {
            Some(Safeguard::MemoryOfFailures) => state.failures.clear(),
            Some(Safeguard::MemoryOfJobs) => state.finished_jobs.clear(),
            Some(Safeguard::Adoption) => state.adopted.clear(),
            Some(Safeguard::SecondTrials) => state
                .failures
                .iter_mut()
                .for_each(|failure| failure.retry = Retry::Never),
            Some(Safeguard::SavedObjects) => self.cluster.plan.saved.clear(),
            Some(Safeguard::FaultsFromBefore) => self.cluster.plan.baseline.faults.clear(),
            _ => {}
        }

        let verdict = std::mem::take(&mut self.was_interrupted)
            .then(|| state.resume(self.now))
            .flatten();
        let Some(trial) = state.trial.clone() else {
            return Ok(self.begin());
        };
        let plan = std::mem::take(&mut self.cluster.plan);
        let number = trial.attempt.release.number;
        match (trial.verdict, verdict) {
            (Some(Verdict::Keep), _) => self.keep(&plan, number)?,
            (Some(_), _) => self.undo(&plan)?,
            (None, Some(verdict)) => self.conclude(verdict),
            (None, None) => self.try_out(&plan, number)?,
        }
        self.cluster.plan = plan;
        Ok(true)
    }

    fn situation(&self) -> Situation {
        Situation {
            channel: Some(self.channel.clone()),
            requests: Requests::default(),
            nodes: self.nodes.clone(),
            now: self.now,
        }
    }

    fn begin(&mut self) -> bool {
        self.cluster.state.observe(&self.channel);
        let situation = self.situation();
        let Some(attempt) = self.cluster.state.choose(&situation) else {
            return false;
        };

        // The Job's time to live is over.
        self.cluster.objects.remove("migrate");
        let mut live = self.cluster.objects.clone();
        let mut survey = Survey {
            listed: self.cluster.listed.clone(),
            ..Survey::default()
        };
        for object in &self.contents[&attempt.release.number] {
            survey.wanted.push(Wanted {
                object: object.clone(),
                live: live.remove(&ObjectId::of(object).name),
                predicted: Some(object.clone()),
            });
        }
        survey.dropped = survey
            .listed
            .iter()
            .filter_map(|id| live.remove(&id.name))
            .collect();

        let mut plan = Plan::new(&self.cluster.state, &attempt.release, survey);
        let before = self.observe(&plan, 0);
        plan.baseline.record(before);
        self.cluster.plan = plan;
        self.cluster.before_trial = self.cluster.objects.clone();
        self.cluster.state.begin(attempt, Vec::new());
        true
    }

    /// Returns whether the power has lasted.
    fn change(&mut self, removed: &[ObjectId], written: &[Value]) -> Result<bool, Violation> {
        for id in removed {
            if id.kind == "PersistentVolumeClaim" {
                return Err(Violation::ApplicationRemoved);
            }
            self.cluster.objects.remove(&id.name);
        }

        for object in written {
            if self.loses_power() {
                return Ok(false);
            }
            let name = ObjectId::of(object).name;
            let cluster = &mut self.cluster;
            if cluster.objects.get(&name) == Some(object) {
                continue;
            }

            if name == "shop" {
                cluster.loaded_config = cluster
                    .objects
                    .get("shop-config")
                    .map_or(Value::Null, |config| config["data"]["mode"].clone());
            }
            let version = &object["spec"]["template"]["spec"]["hostname"];
            if name == "migrate"
                && version != "crashes"
                && !cluster.completed_jobs.insert(version.to_string())
            {
                return Err(Violation::JobRanTwice);
            }
            cluster.objects.insert(name, object.clone());
        }
        Ok(!self.loses_power())
    }

    fn try_out(&mut self, plan: &Plan, number: u64) -> Result<(), Violation> {
        self.cluster.listed.clone_from(&plan.listed);
        let standing = self.cluster.state.standing(&self.situation());
        let mut release = release(number);
        release.ready_within_seconds *= ROUND.as_secs();
        release.stable_for_seconds *= ROUND.as_secs();

        let mut stages = Overlap::stages(plan);
        match self.without {
            Some(Safeguard::Overlap) => stages = vec![Overlap::default()],
            Some(Safeguard::LastStage) => stages.truncate(1),
            _ => {}
        }

        for overlap in stages {
            if !self.change(&overlap.removed(plan), &plan.objects)? {
                return Ok(());
            }
            self.check_rename(plan)?;

            let mut judge = Judge::new(&release, &plan.baseline).during(&overlap);
            let verdict = (1..20).find_map(|round| {
                let verdict = judge.observe(&self.observe(plan, round), ROUND);
                standing.overrule(verdict, &judge)
            });
            if verdict != Some(Verdict::Keep) {
                self.conclude(verdict.ok_or(Violation::NeverRests)?);
                return Ok(());
            }
        }
        self.conclude(Verdict::Keep);
        Ok(())
    }

    /// With room for both, a Deployment is never deleted for a successor that crashes.
    fn check_rename(&self, plan: &Plan) -> Result<(), Violation> {
        let is_renamed = plan
            .removed
            .iter()
            .any(|id| WEB_NAMES.contains(&id.name.as_str()));
        let mut webs = WEB_NAMES
            .into_iter()
            .filter_map(|name| self.cluster.objects.get(name));
        if is_renamed
            && !self.is_small
            && webs.all(|web| web["spec"]["template"]["spec"]["hostname"] == "crashes")
        {
            return Err(Violation::NeedlessOutage);
        }
        Ok(())
    }

    fn conclude(&mut self, verdict: Verdict) {
        let job = self
            .cluster
            .objects
            .get("migrate")
            .filter(|job| job["spec"]["template"]["spec"]["hostname"] != "crashes");
        let finished = Vec::from_iter(job.and_then(pod_specs::spec_checksum).map(str::to_owned));
        self.cluster.state.conclude(verdict, &finished);
    }

    fn keep(&mut self, plan: &Plan, number: u64) -> Result<(), Violation> {
        let cluster = &mut self.cluster;
        let content = &self.contents[&number];
        let is_bad = |object: &Value| {
            let version = &object["spec"]["template"]["spec"]["hostname"];
            version == "crashes" || version == "restarts" || object["data"]["mode"] == "crashes"
        };
        if content.iter().any(is_bad) || !content.iter().any(|object| object["kind"] == "Secret") {
            return Err(Violation::BadReleaseKept);
        }

        // A release removes an application if it lacks one that the release before it had.
        let previous = cluster
            .state
            .running
            .as_ref()
            .map(|running| running.release.number);
        let has = |number: u64, name: &str| {
            self.contents[&number]
                .iter()
                .any(|object| object["metadata"]["name"] == name)
        };
        for gone in cluster
            .before_trial
            .keys()
            .filter(|name| !cluster.objects.contains_key(*name))
        {
            let was_by_hand = cluster.by_hand.remove(gone);
            if has(number, gone)
                || previous
                    .is_none_or(|previous| !has(previous, gone) || was_by_hand && number < previous)
            {
                return Err(Violation::ApplicationRemoved);
            }
        }
        cluster.state.finish(plan);
        Ok(())
    }

    fn undo(&mut self, plan: &Plan) -> Result<(), Violation> {
        if self.change(&plan.created, &plan.saved)? {
            if !lasting(&self.cluster.objects).eq(lasting(&self.cluster.before_trial)) {
                return Err(Violation::NotRestored);
            }
            self.cluster.listed.clone_from(&plan.listed_before);
            self.cluster.state.finish(plan);
        }
        Ok(())
    }
}
