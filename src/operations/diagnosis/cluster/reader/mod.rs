//! Reads the cluster's objects page by page, and collects their problems. A kind that cannot be read is a problem too.

mod custom_kinds;
mod workloads;

use crate::claims::{claim_conditions, replicated_volume};
use crate::cluster::compose::Projects;
use crate::cluster::coverage::Policy;
use crate::cluster::kills::Kills;
use crate::cluster::manifests::Kept;
use crate::cluster::objects::{
    claim_problem, failure, is_ignored, is_temporary, name_of, progress, scale_target,
};
use crate::cluster::resources::{Discovery, Resource};
use crate::cluster::routing::Routing;
use crate::cluster::runs::Runs;
use crate::cluster::unhealthy_pods::PodSurvey;
use crate::cluster::volumes::VolumeStates;
use crate::cluster::{PodCounts, UnhealthyPod, replacements};
use crate::gather::{each, events, fetch};
use crate::objects::object_facts::ObjectFacts;
use crate::problem::{Code, ObjectName, Problem, Severity, controller};
use coracle_client::{Client, ClientError};
use coracle_object::json_fields::{integer, text};
use coracle_object_status::{Context, State, assess_in};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Failed objects of one kind whose events are read.
const EXPLAINED_MAX: usize = 20;
const AUTOSCALERS: [&str; 3] = [
    "autoscaling/v2",
    "horizontalpodautoscalers",
    "HorizontalPodAutoscaler",
];
/// Kinds that need nothing but their assessment.
const OTHERS: [[&str; 3]; 5] = [
    ["apiregistration.k8s.io/v1", "apiservices", "APIService"],
    AUTOSCALERS,
    ["helm.cattle.io/v1", "helmcharts", "HelmChart"],
    ["networking.k8s.io/v1", "servicecidrs", "ServiceCIDR"],
    [
        "storagemigration.k8s.io/v1",
        "storageversionmigrations",
        "StorageVersionMigration",
    ],
];

/// What the objects show.
pub struct Findings {
    pub problems: Vec<Problem>,
    pub volumes: VolumeStates,
    pub pods: PodCounts,
    pub unhealthy_pods: Vec<UnhealthyPod>,
    pub not_judged: Vec<String>,
    pub kills: Kills,
    /// `None` if Services, pods or workloads could not be read.
    pub routing: Option<Routing>,
}

/// Judges all kinds but nodes and routes.
pub async fn read_objects(
    client: &Client,
    nodes: &[Value],
    now: i64,
    uptime_seconds: Option<i64>,
) -> Findings {
    let mut reader = Reader {
        uptime_seconds,
        ..Reader::new(client, None, now)
    };
    let mut volumes = VolumeStates::default();

    let routing = Box::pin(reader.workloads(nodes, &mut volumes)).await;
    let has_schedules = reader.projects.is_some();
    if Box::pin(reader.storage(nodes, &mut volumes)).await {
        Box::pin(reader.coverage(&mut volumes, has_schedules)).await;
    }
    let has_manifests = Box::pin(reader.manifests()).await;
    Box::pin(reader.namespaces()).await;
    for [api_version, plural, kind] in OTHERS {
        reader
            .assess_all(&Resource::new(api_version, plural, kind), &mut |_, _| true)
            .await;
    }
    if let Err(error) = Box::pin(reader.custom_kinds()).await {
        reader
            .problems
            .push(Problem::unknown("custom resources", &error));
    }
    if has_manifests {
        Box::pin(reader.kept_objects()).await;
    }

    reader.into_findings(volumes, routing)
}

/// Judges the workloads and claims of one namespace. It reads neither nodes nor volumes.
pub async fn read_namespace(client: &Client, namespace: &str, now: i64) -> Findings {
    let mut reader = Reader::new(client, Some(namespace), now);
    let mut volumes = VolumeStates::default();

    let routing = Box::pin(reader.workloads(&[], &mut volumes)).await;
    if Box::pin(reader.claims(&mut volumes, &mut |_| {})).await {
        volumes.judge(None, now);
    }
    let [api_version, plural, kind] = AUTOSCALERS;
    reader
        .assess_all(&Resource::new(api_version, plural, kind), &mut |_, _| true)
        .await;
    reader.into_findings(volumes, routing)
}

/// Sees an object, and may add problems. Returns whether the object is to be assessed too.
type Visitor<'v> = &'v mut (dyn FnMut(&Value, &mut Vec<Problem>) -> bool + Send);

struct Reader<'a> {
    client: &'a Client,
    /// `None`: all.
    namespace: Option<&'a str>,
    now: i64,
    uptime_seconds: Option<i64>,
    problems: Vec<Problem>,
    /// `None` until all pods are read.
    pods: Option<PodSurvey>,
    /// `None` until all workloads are read.
    projects: Option<Projects>,
    /// By their owner, without their templates.
    jobs: BTreeMap<ObjectName, Vec<Value>>,
    /// The objects that are not current, by their owner.
    owned: BTreeMap<ObjectName, Vec<ObjectName>>,
    ignored: BTreeSet<ObjectName>,
    not_judged: Vec<String>,
    discovery: Discovery,
    kept: Kept,
}

fn owner_of(object: &Value) -> Option<ObjectName> {
    let owner = controller(object)?;
    Some(ObjectName::new(
        text(owner, "/kind"),
        text(object, "/metadata/namespace"),
        text(owner, "/name"),
    ))
}

impl<'a> Reader<'a> {
    fn new(client: &'a Client, namespace: Option<&'a str>, now: i64) -> Reader<'a> {
        Reader {
            client,
            namespace,
            now,
            uptime_seconds: None,
            problems: Vec::new(),
            pods: None,
            projects: None,
            jobs: BTreeMap::new(),
            owned: BTreeMap::new(),
            ignored: BTreeSet::new(),
            not_judged: Vec::new(),
            discovery: Discovery::default(),
            kept: Kept::default(),
        }
    }

    fn into_findings(mut self, volumes: VolumeStates, routing: Option<Routing>) -> Findings {
        self.problems.retain(|problem| {
            problem
                .object
                .as_ref()
                .is_none_or(|object| !self.ignored.contains(object))
        });

        let mut pods = self.pods.unwrap_or_default();
        pods.kills.ignore(&self.ignored);
        Findings {
            kills: pods.kills,
            problems: self.problems,
            volumes,
            pods: pods.counts,
            unhealthy_pods: pods.listed,
            not_judged: self.not_judged,
            routing,
        }
    }

    /// Returns whether the request has succeeded. A custom kind may not exist.
    fn note(&mut self, what: &str, read: Result<(), ClientError>) -> bool {
        let error = read.err().filter(|error| !error.is_not_found());
        self.problems
            .extend(error.iter().map(|error| Problem::unknown(what, error)));
        error.is_none()
    }

    async fn read(&mut self, path: &str, take: &mut (dyn FnMut(Value) + Send)) -> bool {
        let read = each(self.client, path, take).await;
        let path = path.split('?').next().unwrap_or(path);
        self.note(path.rsplit('/').next().unwrap_or(path), read)
    }

    fn context(&self, name: &ObjectName, object: &Value) -> Context<'_> {
        let jobs = self.jobs.get(name).map_or(&[][..], Vec::as_slice);
        let running = jobs.iter().filter(|job| integer(job, "/status/active") > 0);
        let pods_of = match running.min_by_key(|job| text(job, "/metadata/creationTimestamp")) {
            Some(job) => name_of("Job", job),
            // Its deletion waits for pods that are being stopped.
            None if name.kind == "PersistentVolumeClaim" => {
                ObjectName::new("Namespace", "", &name.namespace)
            }
            None => scale_target(object).unwrap_or_else(|| name.clone()),
        };

        Context {
            pods: self.pods.as_ref().map(|pods| pods.summary(&pods_of)),
            jobs,
            uptime_seconds: self.uptime_seconds,
        }
    }

    /// Assesses each object of a kind. Returns whether all were read.
    async fn assess_all(&mut self, resource: &Resource, visit: Visitor<'_>) -> bool {
        let mut path = resource.collection(self.namespace);
        if resource.api_version == "apps/v1" && resource.kind == "ReplicaSet" {
            // A Deployment stands for its ReplicaSets.
            path.push_str("?labelSelector=%21pod-template-hash");
        }

        let mut suspects = Vec::new();
        let mut runs = Runs::default();
        let read = each(self.client, &path, &mut |object| {
            let name = name_of(&resource.kind, &object);
            let is_assessed = visit(&object, &mut self.problems);
            self.kept.add(&resource.kind, &object);
            if is_ignored(&object) {
                self.ignored.insert(name);
                return;
            }

            runs.add(&resource.kind, &object);
            let assessment = assess_in(
                &resource.kind,
                &object,
                &self.context(&name, &object),
                self.now,
            );
            match assessment.state {
                State::InProgress if is_assessed => {
                    self.add(progress(name.clone(), &assessment), &object);
                }
                State::Failed if is_assessed => suspects.push(name.clone()),
                _ => return,
            }
            if let Some(owner) = owner_of(&object) {
                self.owned.entry(owner).or_default().push(name);
            }
        })
        .await;

        suspects.retain(|name| !runs.is_superseded(name));
        for (count, name) in suspects.into_iter().enumerate() {
            let examined = Box::pin(self.examine(resource, name, count < EXPLAINED_MAX)).await;
            self.note(&resource.plural, examined);
        }
        self.note(&resource.plural, read)
    }

    /// Reads an object again with the times of its last changes, which lists leave out for their size.
    async fn examine(
        &mut self,
        resource: &Resource,
        name: ObjectName,
        reads_events: bool,
    ) -> Result<(), ClientError> {
        let object = fetch(
            &self.client.clone().with_managed_fields(),
            &resource.path(Some(&name)),
            &[],
        )
        .await?;
        let assessment = assess_in(
            &resource.kind,
            &object,
            &self.context(&name, &object),
            self.now,
        );
        if !assessment.has_failed() {
            if !assessment.is_current() {
                self.add(progress(name, &assessment), &object);
            }
            return Ok(());
        }

        let mut facts = ObjectFacts {
            kind_name: resource.kind_name(),
            jobs: self.context(&name, &object).jobs.to_vec(),
            object,
            now: self.now,
            ..ObjectFacts::default()
        };
        if reads_events && !name.namespace.is_empty() {
            let about = format!(
                "involvedObject.uid={}",
                text(&facts.object, "/metadata/uid")
            );
            facts.events = events(self.client, &name.namespace, &about).await;
        }
        self.add(failure(name, &assessment, &facts), &facts.object);
        Ok(())
    }

    /// Adds a problem, with the objects whose outage would explain it.
    fn add(&mut self, mut problem: Problem, object: &Value) {
        if let Some(name) = &problem.object {
            if problem.lacks_quota && self.pods.as_ref().is_some_and(|pods| pods.is_queued(name)) {
                problem.severity = Severity::Watch;
            }

            let needs = &mut problem.depends_on;
            needs.extend(self.owned.get(name).into_iter().flatten().cloned());
            needs.extend(self.pods.as_ref().and_then(|pods| pods.awaited_node(name)));

            needs.extend(scale_target(object));
            let server = object.pointer("/spec/service");
            needs.extend(server.map(|service| {
                ObjectName::new(
                    "Service",
                    text(service, "/namespace"),
                    text(service, "/name"),
                )
            }));
        }
        self.problems.push(problem);
    }

    async fn namespaces(&mut self) {
        let kills = self.pods.as_mut().map(|pods| &mut pods.kills);
        let mut kills = kills.map_or_default(std::mem::take);
        let mut visit = |namespace: &Value, _: &mut Vec<Problem>| {
            kills.add_namespace(namespace);
            true
        };
        self.assess_all(&Resource::new("v1", "namespaces", "Namespace"), &mut visit)
            .await;

        if let Some(pods) = &mut self.pods {
            pods.kills = kills;
        }
    }

    async fn coverage(&mut self, volumes: &mut VolumeStates, has_schedules: bool) {
        let mut policy = None;
        if has_schedules && volumes.needs_policy() {
            let read = Policy::read(self.client, None).await;
            self.note("the cluster's backups", read.map(|read| policy = read));
        }
        self.problems
            .extend(volumes.judge(policy.as_ref(), self.now));
    }

    /// Passes each claim to `take`. Returns whether all were read.
    async fn claims(
        &mut self,
        volumes: &mut VolumeStates,
        take: &mut (dyn FnMut(&Value) + Send),
    ) -> bool {
        let now = self.now;
        let projects = self.projects.take();
        let mut classes = Vec::new();
        let has_classes = self
            .read("/apis/storage.k8s.io/v1/storageclasses", &mut |class| {
                classes.push(class);
            })
            .await;

        let mut visit = |claim: &Value, problems: &mut Vec<Problem>| {
            take(claim);
            volumes.add_claim(claim);
            problems.extend(
                projects
                    .as_ref()
                    .and_then(|projects| projects.abandoned(claim)),
            );
            problems.extend(claim_conditions::problems(claim));

            let unbound = || has_classes.then(|| claim_problem(claim.clone(), &classes, now))?;
            problems.extend(crate::migration::abandoned_problem(claim).or_else(unbound));
            !is_temporary(claim)
        };
        self.assess_all(
            &Resource::new("v1", "persistentvolumeclaims", "PersistentVolumeClaim"),
            &mut visit,
        )
        .await
    }

    /// Returns whether all claims were read.
    async fn storage(&mut self, nodes: &[Value], volumes: &mut VolumeStates) -> bool {
        let now = self.now;
        let mut filled = replacements::FilledClaims::default();
        let has_claims = self.claims(volumes, &mut |claim| filled.add(claim)).await;

        let mut operations = Vec::new();
        let mut take =
            |operation: Value| operations.extend(replacements::operation_problem(&operation, now));
        self.read(&replacements::collection(), &mut take).await;
        // A claim is missing for a moment while it is replaced.
        self.problems.retain(|problem| {
            let is_replaced = |claim| operations.iter().any(|operation| operation.concerns(claim));
            problem.code != Code::ReferenceMissing || !problem.depends_on.iter().any(is_replaced)
        });
        self.problems.extend(operations);

        let mut restores = Vec::new();
        let mut take = |request: Value| restores.extend(crate::cluster::restore::problem(&request));
        self.read(&crate::cluster::restore::collection(), &mut take)
            .await;
        self.problems.extend(restores);

        let mut visit = |volume: &Value, problems: &mut Vec<Problem>| {
            volumes.add_volume(volume, now);
            if !filled.has_replaced(volume)
                && replicated_volume::is_replicated(volume)
                && !is_ignored(volume)
            {
                problems.extend(replicated_volume::problems(volume, nodes, now));
            }
            true
        };
        self.assess_all(
            &Resource::new("v1", "persistentvolumes", "PersistentVolume"),
            &mut visit,
        )
        .await;
        has_claims
    }
}
