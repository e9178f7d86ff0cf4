//! Reads Deployments and pods as Docker's services and containers.

use crate::project::{label, name_of};
use anyhow::Context;
use coracle_client::object_path;
use coracle_client::status_texts::PULL_ADVANCES;
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, boolean, integer, list, present, text};
use coracle_object::time::unix_seconds;
use coracle_object_status::compose::{Health, health, paused_containers};
use coracle_records::compose::{POD_OPTIONS, PodOptions, Restart, SERVICE};
use coracle_records::compose_control::{ONE_OFF, STOP, Stop};
use coracle_records::compose_runs::{FINISHED, ONE_SHOT, ROLE, RUN};
use coracle_records::compose_state::{ProjectRecord, Wait};
use coracle_restores::objects::{annotation, is_terminating};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// `coracle compose create` has made the service, and it has not been started since.
/// - On: Deployment
/// - Set by: `coracle compose`; editor
/// - Section: Names that Coracle sets
pub const CREATED: &str = "coracle.dev/compose-created";

/// A Deployment. It has several services if they share a network namespace.
pub struct Workload {
    pub deployment: Value,
    pub options: PodOptions,
    /// Oldest first, with those that are terminating.
    pub pods: Vec<Value>,
    pub containers: Vec<Container>,
    /// The pods that a person has stopped, oldest first. They have ended, and keep their logs.
    pub stopped: Vec<Value>,
}

pub fn stop_of(pod: &Value) -> Option<Stop> {
    serde_json::from_str(annotation(pod, STOP)?).ok()
}

pub fn is_finished(pod: &Value) -> bool {
    matches!(text(pod, "/status/phase"), "Failed" | "Succeeded")
}

fn is_stopping(pod: &Value) -> bool {
    is_terminating(pod) || stop_of(pod).is_some() && !is_finished(pod)
}

impl Workload {
    /// `pods` may have those of other Deployments.
    pub fn new<'a>(
        deployment: Value,
        pods: impl IntoIterator<Item = &'a Value>,
    ) -> Result<Workload, anyhow::Error> {
        let name = name_of(&deployment);
        let options = annotation(deployment.field(["spec", "template"]), POD_OPTIONS);
        let options = PodOptions::parse(options.unwrap_or("{}"))
            .with_context(|| format!("cannot read {POD_OPTIONS} of Deployment {name}"))?;

        // Evicted pods stay for a while beside their successors.
        let own = pods
            .into_iter()
            .filter(|pod| label(pod, SERVICE) == name)
            .cloned();
        let (mut stopped, mut pods): (Vec<Value>, Vec<Value>) = own.partition(is_finished);
        pods.sort_by_key(|pod| unix_seconds(text(pod, "/metadata/creationTimestamp")));
        stopped.retain(|pod| stop_of(pod).is_some() && !is_terminating(pod));
        stopped.sort_by_key(|pod| stop_of(pod).map(|stop| stop.number));

        let mut workload = Workload {
            deployment,
            options,
            pods,
            containers: Vec::new(),
            stopped,
        };
        workload.containers = workload.read_containers();
        Ok(workload)
    }

    /// The pod of `coracle compose run` stands for its own Deployment.
    pub fn of_one_off(pod: Value) -> Result<Workload, anyhow::Error> {
        let deployment =
            json!({"metadata": {"name": name_of(&pod)}, "spec": {"replicas": 1, "template": pod}});
        let mut workload = Workload::new(deployment, &[])?;
        workload.containers = workload.containers_of(std::slice::from_ref(&pod), None);
        workload.pods = vec![pod];
        Ok(workload)
    }

    /// The stopped pods, by stop.
    fn stops(&self) -> impl DoubleEndedIterator<Item = &[Value]> {
        let number = |pod: &Value| stop_of(pod).map(|stop| stop.number);
        self.stopped
            .chunk_by(move |one, other| number(one) == number(other))
    }

    /// The stopped containers that are not among [`Workload::containers`], oldest first.
    pub fn earlier_containers(&self) -> Vec<Container> {
        let all = self
            .stops()
            .flat_map(|pods| self.containers_of(pods, Some(State::Stopped)));
        all.filter(|earlier| {
            self.containers
                .iter()
                .all(|container| name_of(&container.pod) != name_of(&earlier.pod))
        })
        .collect()
    }

    /// Without pods, those of the last stop stand in, or else the template.
    fn read_containers(&self) -> Vec<Container> {
        let template = std::slice::from_ref(self.deployment.field(["spec", "template"]));
        match (
            self.pods.as_slice(),
            self.replicas(),
            self.stops().next_back(),
        ) {
            ([], 0, Some(pods)) => self.containers_of(pods, Some(State::Stopped)),
            ([], 0, None) if annotation(&self.deployment, CREATED).is_some() => {
                self.containers_of(template, Some(State::Created))
            }
            ([], 0, None) => self.containers_of(template, Some(State::Stopped)),
            ([], ..) => self.containers_of(template, None),
            (pods, ..) => self.containers_of(pods, None),
        }
    }

    fn containers_of(&self, pods: &[Value], state: Option<State>) -> Vec<Container> {
        let template = self.deployment.field(["spec", "template"]);
        let mut containers = Vec::new();
        for (index, pod) in (1..).zip(pods) {
            for (name, options) in &self.options.containers {
                let find = |pod: &Value, lists: [&str; 2]| {
                    let mut all = lists.into_iter().flat_map(|pointer| list(pod, pointer));
                    all.find(|entry| text(entry, "/name") == name)
                        .cloned()
                        .unwrap_or_default()
                };
                let status = find(
                    pod,
                    ["/status/containerStatuses", "/status/initContainerStatuses"],
                );
                containers.push(Container {
                    service: options.service.clone(),
                    index,
                    name: name.clone(),
                    pod: pod.clone(),
                    spec: find(template, ["/spec/containers", "/spec/initContainers"]),
                    state: state.unwrap_or_else(|| State::of(pod, &status, options.restart)),
                    status,
                });
            }
        }
        containers
    }

    pub fn name(&self) -> &str {
        name_of(&self.deployment)
    }

    pub fn services(&self) -> impl Iterator<Item = &String> {
        self.options
            .containers
            .values()
            .map(|container| &container.service)
    }

    /// The services, for messages.
    pub fn title(&self) -> String {
        self.services().cloned().collect::<Vec<_>>().join(", ")
    }

    pub fn replicas(&self) -> i64 {
        integer(&self.deployment, "/spec/replicas")
    }

    pub fn is_observed(&self) -> bool {
        integer(&self.deployment, "/status/observedGeneration")
            >= integer(&self.deployment, "/metadata/generation")
    }

    /// Whether it has exactly the pods of its current template.
    pub fn is_rolled_out(&self) -> bool {
        let counts = ["/status/replicas", "/status/updatedReplicas"]
            .map(|pointer| integer(&self.deployment, pointer));
        self.is_observed()
            && counts == [self.replicas(); 2]
            && self.pods.len() as i64 == self.replicas()
            && !self.pods.iter().any(is_stopping)
    }

    /// Without a role, it is one once the leader has recorded its run, which it does only for exit code 0.
    pub(crate) fn is_one_shot(&self, record: &ProjectRecord) -> bool {
        if let Some(role) = annotation(&self.deployment, ROLE) {
            return role == ONE_SHOT;
        }

        let wanted = annotation(&self.deployment, RUN).unwrap_or_default();
        let runs = || {
            let all = record.finished.iter();
            all.filter(|run| run.deployment == self.name() && run.run == wanted)
        };
        let has_finished = |pod: &Value| {
            let set = text(pod, "/metadata/ownerReferences/0/name");
            annotation(pod, FINISHED).is_some() || runs().any(|run| run.replica_set == set)
        };
        let mut current = self
            .pods
            .iter()
            .filter(|pod| !is_terminating(pod))
            .peekable();
        match current.peek() {
            Some(_) => current.all(has_finished),
            None => runs().next().is_some(),
        }
    }

    /// The names of the Deployments that it waits for.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        self.options
            .depends_on
            .iter()
            .map(|dependency| dependency.deployment.as_str())
    }
}

/// Groups workloads in the order of stopping: each comes before its dependencies.
pub fn dependants_first<'a>(
    workloads: impl IntoIterator<Item = &'a Workload>,
) -> Vec<Vec<&'a Workload>> {
    let mut rest: Vec<&Workload> = workloads.into_iter().collect();
    let mut waves = Vec::new();
    while !rest.is_empty() {
        let awaited: BTreeSet<&str> = rest
            .iter()
            .copied()
            .flat_map(Workload::dependencies)
            .collect();
        let (needed, free): (Vec<&Workload>, Vec<&Workload>) = rest
            .iter()
            .partition(|workload| awaited.contains(workload.name()));
        // Services from different versions of a file can form a cycle.
        if free.is_empty() {
            waves.push(needed);
            break;
        }
        waves.push(free);
        rest = needed;
    }
    waves
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// `coracle compose create` has made it, and it has no pod yet.
    Created,
    /// Its pod still has the scheduling gate.
    Waiting,
    Starting,
    /// Its image, its settings or its program keep it from starting.
    Blocked,
    Running,
    Paused,
    /// It was running when its node last reported.
    Unknown,
    Restarting(i64),
    Exited(i64),
    Stopping,
    Stopped,
}

impl State {
    fn of(pod: &Value, status: &Value, restart: Restart) -> State {
        let exit = integer(status, "/state/terminated/exitCode");
        let last_exit = integer(status, "/lastState/terminated/exitCode");
        // For a lost node, the leader changes only the condition Ready.
        let is_lost = has_condition(pod, "ContainersReady") && !has_condition(pod, "Ready");

        let is_paused = paused_containers(pod).any(|name| name == text(status, "/name"));

        match text(status, "/state/waiting/reason") {
            _ if is_stopping(pod) => State::Stopping,
            _ if !list(pod, "/spec/schedulingGates").is_empty() => State::Waiting,
            _ if present(status, "/state/running") && is_lost => State::Unknown,
            _ if present(status, "/state/running") && is_paused => State::Paused,
            _ if present(status, "/state/running") => State::Running,
            _ if text(status, "/state/terminated/reason") == "StartError" => State::Blocked,
            // With the other policies, a container that will run again is reported as waiting.
            _ if present(status, "/state/terminated") && restart == Restart::Always => {
                State::Restarting(exit)
            }
            _ if present(status, "/state/terminated") => State::Exited(exit),
            "" | "ContainerCreating" | "PodInitializing" => State::Starting,
            "CrashLoopBackOff" if text(status, "/lastState/terminated/reason") != "StartError" => {
                State::Restarting(last_exit)
            }
            _ => State::Blocked,
        }
    }

    pub fn has_started(self) -> bool {
        matches!(
            self,
            State::Running | State::Paused | State::Restarting(_) | State::Exited(_)
        )
    }

    /// Only a new pod starts it without delay.
    pub fn is_stuck(self) -> bool {
        matches!(
            self,
            State::Exited(_) | State::Blocked | State::Restarting(_)
        )
    }

    pub fn has_ended(self) -> bool {
        matches!(self, State::Exited(_) | State::Stopped | State::Created)
    }
}

#[derive(Clone)]
pub struct Container {
    pub service: String,
    /// The number of the replica, from 1.
    pub index: usize,
    /// Its name in the pod.
    pub name: String,
    pub pod: Value,
    /// From the template, which has the image as the file names it.
    pub spec: Value,
    pub status: Value,
    pub state: State,
}

impl Container {
    /// Such as `web-1`.
    pub fn title(&self) -> String {
        match label(&self.pod, ONE_OFF) {
            "" => format!("{}-{}", self.service, self.index),
            _ => name_of(&self.pod).to_owned(),
        }
    }

    pub fn pod_path(&self, subresource: &str) -> String {
        let namespace = text(&self.pod, "/metadata/namespace");
        object_path(
            "",
            "v1",
            "pods",
            Some(namespace),
            Some(name_of(&self.pod)),
            Some(subresource),
        )
    }

    pub fn is_ready(&self) -> bool {
        self.state == State::Running && boolean(&self.status, "/ready")
    }

    pub fn restarts(&self) -> i64 {
        integer(&self.status, "/restartCount")
    }

    /// That of its last run. `None`: it has not ended, or the pod that knew it is gone.
    pub fn exit_code(&self) -> Option<i64> {
        match self.state {
            State::Restarting(code) | State::Exited(code) => Some(code),
            State::Stopped => self.status.pointer("/state/terminated/exitCode")?.as_i64(),
            _ => None,
        }
    }

    /// `None`: it does not run, or is not known to have a health check.
    pub fn health(&self, now: i64) -> Option<Health> {
        health(&self.pod, &self.name, now).filter(|_| self.state == State::Running)
    }

    /// The state in words.
    pub fn describe(&self, now: i64) -> String {
        match (self.state, self.health(now)) {
            (State::Waiting, _) => Wait::of(&self.pod)
                .map_or_else(|| "Created".to_owned(), |wait| format!("Created, {wait}")),
            (State::Starting, _)
                if text(&self.status, "/state/waiting/message") == PULL_ADVANCES =>
            {
                "Pulling".to_owned()
            }
            (State::Starting, _) => "Starting".to_owned(),
            (State::Blocked, _) => format!(
                "Cannot start ({})",
                text(&self.status, "/state/waiting/reason")
            ),
            (State::Running, None) => "Up".to_owned(),
            (State::Running, Some(Health::Starting)) => "Up (health: starting)".to_owned(),
            (State::Running, Some(Health::Healthy)) => "Up (healthy)".to_owned(),
            (State::Running, Some(Health::Unhealthy)) => "Up (unhealthy)".to_owned(),
            (State::Paused, _) => "Up (Paused)".to_owned(),
            (State::Restarting(code), _) => format!("Restarting ({code})"),
            (State::Exited(code), _) => format!("Exited ({code})"),
            (State::Unknown, _) => "Unknown (its node is not ready)".to_owned(),
            (State::Stopping, _) => "Stopping".to_owned(),
            (State::Created, _) => "Created".to_owned(),
            (State::Stopped, _) => "Stopped".to_owned(),
        }
    }
}
