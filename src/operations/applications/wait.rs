//! Shows the progress of services until they reach a goal, or fails with the reason why they will not.

use crate::project::{Project, name_of};
use crate::tracker::Tracker;
use crate::workload::{Container, State, Workload, dependants_first};
use anyhow::anyhow;
use coracle_object::clock;
use coracle_object::conditions::{condition, has_condition};
use coracle_object::json_fields::text;
use coracle_object_status::assess;
use coracle_object_status::compose::Health;
use coracle_records::compose::Condition;
use coracle_records::compose_state::Wait;
use coracle_restores::objects::{POD, POLL};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A new Secret may reach the node after its pod, and a status may be a moment old.
pub const SHORT_GRACE: Duration = Duration::from_secs(3);
/// A new claim needs its volume first.
const SCHEDULING_GRACE: Duration = Duration::from_secs(20);
/// For a step of a controller.
const CONTROLLER_GRACE: Duration = Duration::from_mins(1);
/// Programs often exit until their database is up. The back-offs before this many restarts take 25 s.
const RESTARTS_MAX: i64 = 9;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    Started,
    /// Running and healthy, or exited with code 0.
    Healthy,
    Stopped,
}

struct Failure {
    message: String,
    /// The pod whose diagnosis explains it.
    pod: Option<String>,
    /// It counts only when it has lasted this long.
    grace: Duration,
}

impl Failure {
    fn new(message: String, grace: Duration) -> Failure {
        Failure {
            message,
            pod: None,
            grace,
        }
    }

    fn of(container: &Container, predicate: &str, grace: Duration) -> Failure {
        Failure {
            message: format!("service {} {predicate}", container.service),
            pod: Some(name_of(&container.pod).to_owned()),
            grace,
        }
    }

    fn into_error(self) -> anyhow::Error {
        let Failure { message, pod, .. } = self;
        coracle_orders::Failure { message, pod }.into()
    }
}

/// `names` are those of Deployments.
pub async fn until(project: &Project, names: &[&str], goal: Goal) -> Result<(), anyhow::Error> {
    let mut reported = BTreeMap::new();
    let mut failing_since: BTreeMap<String, Instant> = BTreeMap::new();

    // A start may wait for other services, but a stop does not.
    let mut tracker = Tracker::new(project, if goal == Goal::Stopped { names } else { &[] });
    let names: BTreeSet<&str> = names.iter().copied().collect();
    // Only a list proves success or failure.
    let mut needs_list = true;

    loop {
        let asked = Instant::now();
        if needs_list {
            tracker.list().await?;
        } else {
            tracker.advance().await?;
        }
        // Nothing could improve while the server was away, so that time uses up no grace.
        let outage = asked.elapsed().saturating_sub(SHORT_GRACE);
        for since in failing_since.values_mut() {
            *since += outage;
        }

        let now = clock::now().as_second();
        let all = tracker.workloads();
        let watched = Vec::from_iter(
            all.iter()
                .filter(|workload| names.contains(workload.name())),
        );

        for workload in &watched {
            let is_current = |container: &&Container| {
                workload.is_rolled_out() || container.state == State::Stopping
            };
            for container in workload.containers.iter().filter(is_current) {
                let state = container.describe(now);
                if reported.insert(container.title(), state.clone()).as_ref() != Some(&state) {
                    (project.report)(&container.title(), &state);
                }
            }
        }
        if goal != Goal::Stopped && watched.len() < names.len() {
            let is_gone = |name: &&str| watched.iter().all(|workload| workload.name() != *name);
            let name = names.iter().copied().find(is_gone).unwrap_or_default();
            anyhow::bail!("Deployment {name} was deleted meanwhile");
        }

        let unfinished = unfinished_one_shots(&watched);
        let outcome = if unfinished.is_empty()
            && watched.iter().all(|workload| has_reached(workload, goal))
        {
            Some(Ok(()))
        } else {
            let mut failures = failures(all, &names, goal, now);
            failures.extend(
                unfinished.iter().filter_map(|container| {
                    container_failure(container, Condition::Completed, now)
                }),
            );
            first_overdue(failures, &mut failing_since).map(|failure| Err(failure.into_error()))
        };
        match outcome {
            Some(outcome) if tracker.is_listed() => return outcome,
            outcome => needs_list = outcome.is_some(),
        }
    }
}

/// The first failure that has outlasted its grace. `failing_since` has the beginning of each, by its message.
fn first_overdue(
    failures: Vec<Failure>,
    failing_since: &mut BTreeMap<String, Instant>,
) -> Option<Failure> {
    let earlier = std::mem::take(failing_since);
    for Failure { message, .. } in &failures {
        let since = earlier.get(message).copied().unwrap_or_else(Instant::now);
        failing_since.insert(message.clone(), since);
    }

    failures.into_iter().find(|failure| {
        (failing_since.get(&failure.message)).is_some_and(|since| since.elapsed() >= failure.grace)
    })
}

/// Returns the container of `coracle compose run`.
pub async fn until_one_off_starts(
    project: &Project,
    name: &str,
) -> Result<Container, anyhow::Error> {
    let mut failing_since = None;
    loop {
        let one_off = Workload::of_one_off(project.objects().get(POD, name).await?)?;
        let container = one_off
            .containers
            .first()
            .ok_or_else(|| anyhow!("pod {name} has no container"))?;
        let now = clock::now().as_second();
        let failure = match container.state {
            state if state.has_started() => return Ok(container.clone()),
            State::Waiting => gate_failure(container, &project.workloads().await?, now),
            _ => container_failure(container, Condition::Started, now),
        };

        failing_since = failure
            .as_ref()
            .map(|_| failing_since.unwrap_or_else(Instant::now));
        if let Some((failure, since)) = failure.zip(failing_since)
            && since.elapsed() >= failure.grace
        {
            return Err(failure.into_error());
        }
        tokio::time::sleep(POLL).await;
    }
}

fn has_reached(workload: &Workload, goal: Goal) -> bool {
    let is_done = |container: &Container| match goal {
        _ if matches!(container.state, State::Stopped | State::Created) => true,
        Goal::Started => meets(container, Condition::Started),
        Goal::Healthy => container.is_ready() || container.state == State::Exited(0),
        Goal::Stopped => false,
    };
    workload.is_rolled_out() && workload.containers.iter().all(is_done)
}

/// Those that another of the workloads awaits. One that keeps its pod has no gate that would show their failure.
fn unfinished_one_shots<'a>(workloads: &[&'a Workload]) -> Vec<&'a Container> {
    let started = || workloads.iter().copied().filter(|one| one.replicas() > 0);
    let awaited: BTreeSet<(&str, &str)> = started()
        .flat_map(|dependant| &dependant.options.depends_on)
        .filter(|dependency| {
            dependency.condition == Condition::Completed && !dependency.is_optional
        })
        .map(|dependency| {
            (
                dependency.deployment.as_str(),
                dependency.container.as_str(),
            )
        })
        .collect();

    let mut unfinished = Vec::new();
    for workload in started().filter(|one| one.is_rolled_out()) {
        unfinished.extend(workload.containers.iter().filter(|container| {
            awaited.contains(&(workload.name(), container.name.as_str()))
                && !meets(container, Condition::Completed)
        }));
    }
    unfinished
}

/// Also those of dependencies that wait themselves, which `--no-deps` leaves out of `names`.
fn failures(all: &[Workload], names: &BTreeSet<&str>, goal: Goal, now: i64) -> Vec<Failure> {
    let mut awaited = BTreeSet::new();
    let mut failures = Vec::new();
    for workload in dependants_first(all).into_iter().flatten() {
        let waits = workload
            .containers
            .iter()
            .any(|container| container.state == State::Waiting);
        if names.contains(workload.name()) || waits && awaited.contains(workload.name()) {
            failures.extend(failure(workload, all, goal, now));
            if waits && goal != Goal::Stopped {
                awaited.extend(workload.dependencies());
            }
        }
    }
    // The nearest cause comes first.
    failures.reverse();
    failures
}

fn failure(workload: &Workload, all: &[Workload], goal: Goal, now: i64) -> Option<Failure> {
    if goal == Goal::Stopped && workload.replicas() > 0 {
        return Some(Failure::new(
            format!("service {} was started again meanwhile", workload.title()),
            SHORT_GRACE,
        ));
    }
    if !workload.is_rolled_out() {
        return rollout_failure(workload, now);
    }

    workload
        .containers
        .iter()
        .find_map(|container| match container.state {
            State::Waiting => gate_failure(container, all, now),
            State::Exited(0) => None,
            _ if goal == Goal::Healthy => container_failure(container, Condition::Healthy, now),
            _ => container_failure(container, Condition::Started, now),
        })
}

fn rollout_failure(workload: &Workload, now: i64) -> Option<Failure> {
    if let Some(old) = workload
        .containers
        .iter()
        .find(|container| container.state == State::Stopping)
    {
        return assess("Pod", &old.pod, now)
            .has_failed()
            .then(|| Failure::of(old, "does not stop", SHORT_GRACE));
    }

    let title = workload.title();
    Some(if has_condition(&workload.deployment, "ReplicaFailure") {
        let reason = text(
            condition(&workload.deployment, "ReplicaFailure"),
            "/message",
        );
        Failure::new(
            format!("service {title} gets no pod: {reason}"),
            SHORT_GRACE,
        )
    } else {
        Failure::new(
            format!("the cluster does not update service {title}: see `coracle status`"),
            CONTROLLER_GRACE,
        )
    })
}

fn gate_failure(gated: &Container, all: &[Workload], now: i64) -> Option<Failure> {
    let Some(wait) = Wait::of(&gated.pod) else {
        return Some(Failure::of(
            gated,
            "keeps its scheduling gate; the servers may need an upgrade",
            CONTROLLER_GRACE,
        ));
    };
    let Wait::Dependency {
        deployment,
        container: name,
        condition,
    } = &wait
    else {
        return Some(Failure::of(gated, &wait.to_string(), SCHEDULING_GRACE));
    };

    let needed = all.iter().find(|workload| workload.name() == deployment)?;
    let mut failure = if needed.is_rolled_out() {
        let mut containers = needed
            .containers
            .iter()
            .filter(|container| container.name == *name);
        containers.find_map(|container| container_failure(container, *condition, now))?
    } else {
        rollout_failure(needed, now)?
    };
    failure.message = format!(
        "a dependency of {} has failed: {}",
        gated.service, failure.message
    );
    Some(failure)
}

fn meets(container: &Container, wanted: Condition) -> bool {
    match wanted {
        Condition::Started => container.state.has_started() && container.state != State::Paused,
        Condition::Healthy => container.is_ready(),
        Condition::Completed => container.state == State::Exited(0),
    }
}

/// Why the container will not meet the condition.
fn container_failure(container: &Container, wanted: Condition, now: i64) -> Option<Failure> {
    let fail = |predicate: &str, grace| Some(Failure::of(container, predicate, grace));
    let is_unschedulable =
        text(condition(&container.pod, "PodScheduled"), "/reason") == "Unschedulable";

    match container.state {
        _ if meets(container, wanted) => None,
        State::Unknown => fail("is on a node that is not ready", SCHEDULING_GRACE),
        State::Paused => fail("is paused", SHORT_GRACE),
        State::Blocked => fail("cannot start", SHORT_GRACE),
        State::Starting if is_unschedulable => fail("fits on no node", SCHEDULING_GRACE),
        State::Starting if assess("Pod", &container.pod, now).has_failed() => {
            fail("does not start", SCHEDULING_GRACE)
        }
        State::Exited(code) => fail(&format!("exited with code {code}"), SHORT_GRACE),
        State::Restarting(_) if container.restarts() >= RESTARTS_MAX => {
            fail("keeps exiting", SHORT_GRACE)
        }
        State::Running
            if wanted == Condition::Healthy && container.health(now) == Some(Health::Unhealthy) =>
        {
            fail("is unhealthy", SHORT_GRACE)
        }
        _ => None,
    }
}
