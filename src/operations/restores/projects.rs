//! Brings a Compose project back with its claim. Its direct binds arrive in the restored claim, and are moved out from there.

use crate::binds::{last_line, placement_job};
use crate::objects::{
    CLAIM, DEPLOYMENT, JOB, NAMESPACE, NODE, Objects, annotation, is_terminating,
};
use anyhow::{Context, ensure};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, FieldsMut, integer, list, text};
use coracle_records::claim_backup::object_name;
use coracle_records::compose::{self, PROJECT, RUNS_COMPOSE, STOPPED_REPLICAS};
use coracle_records::compose_binds::{DIRECT_BINDS, DirectBinds};
use coracle_records::compose_state::{ProjectRecord, RECORD};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// A restore has stopped the project, and its direct binds are still to be copied out of the claim, as JSON.
/// - On: Namespace
/// - Set by: The leader; anybody who may change the object
/// - Section: Names that Coracle sets
pub const RESTORES_BINDS: &str = "coracle.dev/compose-restores-binds";

/// Where a service's Deployment names the project's node.
pub const NODE_TERMS: &str = "/spec/template/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
const COMMAND: &str = "/spec/template/spec/containers/0/command";

/// It has their paths.
#[derive(Debug, thiserror::Error)]
#[error(
    "its claim is restored, but the project stays stopped, because the files in {} may be newer than the backup",
    .0.join(", ")
)]
pub struct BindsHaveFiles(pub Vec<String>);

/// The value of [`RESTORES_BINDS`].
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Pending {
    /// That of the claim before the restore, or the new one once the binds have left it.
    pub volume: String,
    /// The Deployments that ran.
    pub stopped: BTreeSet<String>,
    /// Nobody has said that the restore may replace files.
    #[serde(default)]
    pub needs_consent: bool,
    /// The project has moved to a node without its binds, so it must not start if the restore fails.
    #[serde(default)]
    pub lacks_binds: bool,
}

impl Pending {
    pub fn of(namespace: &Value) -> Result<Option<Pending>, anyhow::Error> {
        let pending = annotation(namespace, RESTORES_BINDS).map(serde_json::from_str);
        pending
            .transpose()
            .with_context(|| format!("the project's annotation {RESTORES_BINDS} is damaged"))
    }

    pub fn stopped(&self) -> Vec<&str> {
        self.stopped.iter().map(String::as_str).collect()
    }
}

/// `object` is the project's claim or its namespace.
pub fn recorded(object: &Value) -> Result<DirectBinds, anyhow::Error> {
    let record = serde_json::from_str(annotation(object, DIRECT_BINDS).unwrap_or("{}"));
    record.with_context(|| format!("the project's annotation {DIRECT_BINDS} is damaged"))
}

/// A project that the leader restores. Each step can be repeated.
pub struct Project<'a> {
    objects: Objects<'a>,
    selector: String,
}

impl<'a> Project<'a> {
    /// `None`: it is not the claim of a project.
    pub fn of(objects: Objects<'a>, claim: &Value) -> Option<Project<'a>> {
        let name = claim.field(["metadata", "labels", PROJECT]).as_str()?;
        (text(claim, "/metadata/name") == compose::CLAIM).then(|| Project::named(objects, name))
    }

    pub fn named(objects: Objects<'a>, name: &str) -> Project<'a> {
        let selector = format!("{PROJECT}={name}");
        Project { objects, selector }
    }

    async fn namespace(&self) -> Result<Value, anyhow::Error> {
        Ok(self.objects.get(NAMESPACE, self.objects.namespace).await?)
    }

    async fn annotate_namespace(
        &self,
        key: &str,
        value: Option<String>,
    ) -> Result<(), anyhow::Error> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        self.objects
            .patch(NAMESPACE, self.objects.namespace, &patch)
            .await?;
        Ok(())
    }

    /// Whether its direct binds are still to be restored.
    pub async fn is_held(&self) -> Result<bool, anyhow::Error> {
        Ok(Pending::of(&self.namespace().await?)?.is_some())
    }

    /// Stops the project if it has direct binds, so that no service starts before they are back. `volume` is the claim's.
    pub async fn hold(&self, volume: &str) -> Result<(), anyhow::Error> {
        let namespace = self.namespace().await?;
        if recorded(&namespace)?.binds.is_empty() {
            return Ok(());
        }

        let mut running = self.objects.list(DEPLOYMENT, &self.selector).await?;
        running.retain(|deployment| integer(deployment, "/spec/replicas") > 0);
        let mut pending = Pending::of(&namespace)?.unwrap_or_else(|| Pending {
            volume: volume.to_owned(),
            needs_consent: true,
            ..Pending::default()
        });
        for deployment in &running {
            pending
                .stopped
                .insert(text(deployment, "/metadata/name").to_owned());
        }
        self.annotate_namespace(RESTORES_BINDS, Some(json!(pending).to_string()))
            .await?;

        for deployment in &running {
            let before = integer(deployment, "/spec/replicas").to_string();
            self.scale(deployment, 0, Some(before)).await?;
        }
        Ok(())
    }

    async fn scale(
        &self,
        deployment: &Value,
        replicas: u16,
        before: Option<String>,
    ) -> Result<(), anyhow::Error> {
        let patch = json!({"metadata": {"annotations": {STOPPED_REPLICAS: before}}, "spec": {"replicas": replicas}});
        self.objects
            .patch(DEPLOYMENT, text(deployment, "/metadata/name"), &patch)
            .await?;
        Ok(())
    }

    /// Gives the project another node if its own has left the cluster: one of `preferred`, if one of them can have it.
    pub async fn leave_lost_node(&self, preferred: &[String]) -> Result<(), anyhow::Error> {
        let nodes = self.objects.list(NODE, "").await?;
        let members: BTreeSet<&str> = nodes
            .iter()
            .map(|node| text(node, "/metadata/name"))
            .collect();
        let is_lost = |name: &str| !name.is_empty() && !members.contains(name);

        let namespace = self.namespace().await?;
        let mut record = ProjectRecord::parse(annotation(&namespace, RECORD))?;
        if record.node.take_if(|node| is_lost(node)).is_some() {
            // The controller learns the new node from the pods.
            let mut patch = record.patch();
            let version = text(&namespace, "/metadata/resourceVersion");
            patch.set(["metadata", "resourceVersion"], version);
            self.objects
                .patch(NAMESPACE, self.objects.namespace, &patch)
                .await?;
        }

        // An interrupted attempt may have chosen it already.
        let mut binds = recorded(&namespace)?;
        let has_binds = !binds.binds.is_empty();
        if !has_binds || is_lost(&binds.node) {
            binds.node = new_node(&nodes, preferred)?;
        }
        if has_binds {
            let value = json!(binds).to_string();
            let patch = json!({"metadata": {"annotations": {DIRECT_BINDS: value}}});
            self.objects
                .patch(NAMESPACE, self.objects.namespace, &patch)
                .await?;
            self.objects.patch(CLAIM, compose::CLAIM, &patch).await?;
        }

        for deployment in self.objects.list(DEPLOYMENT, &self.selector).await? {
            let pinned = list(&deployment, NODE_TERMS)
                .first()
                .unwrap_or(&Value::Null);
            if is_lost(text(pinned, "/matchFields/0/values/0")) {
                let path: Vec<&str> = NODE_TERMS.split('/').skip(1).collect();
                let patch = path
                    .iter()
                    .rfold(terms_for(&binds.node), |inner, key| json!({*key: inner}));
                self.objects
                    .patch(DEPLOYMENT, text(&deployment, "/metadata/name"), &patch)
                    .await?;
            }
        }
        Ok(())
    }

    /// Moves the direct binds out of the claim if that was restored, and starts what [`Self::hold`] has stopped.
    pub async fn release(&self) -> Result<(), anyhow::Error> {
        let namespace = self.namespace().await?;
        let Some(pending) = Pending::of(&namespace)? else {
            return Ok(());
        };

        let claim = self.objects.get(CLAIM, compose::CLAIM).await?;
        let volume = text(&claim, "/spec/volumeName");
        if volume != pending.volume {
            // An editor of the namespace can change the claim, and must not choose where root writes.
            let record = recorded(&namespace)?;
            self.place_binds(&record, &pending, volume, false).await?;
        }

        for deployment in self.objects.list(DEPLOYMENT, &self.selector).await? {
            let before =
                annotation(&deployment, STOPPED_REPLICAS).and_then(|count| count.parse().ok());
            if let Some(replicas) = before
                && pending
                    .stopped
                    .contains(text(&deployment, "/metadata/name"))
            {
                self.scale(&deployment, replicas, None).await?;
            }
        }
        self.annotate_namespace(RESTORES_BINDS, None).await
    }

    /// Moves the binds out of `volume`, the claim's restored one. Without `replaces`, it fails with [`BindsHaveFiles`] if there are any.
    pub async fn place_binds(
        &self,
        record: &DirectBinds,
        pending: &Pending,
        volume: &str,
        replaces: bool,
    ) -> Result<(), anyhow::Error> {
        let (jobs, namespace) = (self.objects.system(), self.objects.namespace);
        let name = object_name("restore-binds", &format!("{namespace}.{volume}"));
        let wanted = placement_job(namespace, &name, record, replaces);

        // Only the Job of an earlier leader can tell where it has put the previous files.
        let is_same =
            |job: &Value| !is_terminating(job) && job.pointer(COMMAND) == wanted.pointer(COMMAND);
        let job = if let Some(earlier) = jobs.find(JOB, &name).await?.filter(is_same) {
            earlier
        } else {
            jobs.delete(JOB, &name).await?;
            jobs.create(JOB, &wanted).await?
        };

        let placed = async {
            let output = jobs.finish(&job).await?;
            let occupied: Vec<String> = last_line(&name, &output)?;
            ensure!(occupied.is_empty(), BindsHaveFiles(occupied));
            let mut sentences = output.lines();
            sentences.next_back();
            sentences.for_each(self.objects.notify);

            let done = Pending {
                volume: volume.to_owned(),
                lacks_binds: false,
                ..pending.clone()
            };
            let value = json!(done).to_string();
            self.annotate_namespace(RESTORES_BINDS, Some(value)).await
        };
        let placed = placed.await;
        jobs.discard(JOB, &name).await?;
        placed
    }
}

/// One of `preferred`, if one of them can have a project.
pub fn new_node(nodes: &[Value], preferred: &[String]) -> Result<String, anyhow::Error> {
    let able = nodes.iter().filter(|node| {
        has_condition(node, "Ready") && node.field(["metadata", "labels", RUNS_COMPOSE]) == "true"
    });
    let names = able.map(|node| text(node, "/metadata/name").to_owned());
    let chosen = names.min_by_key(|name| !preferred.contains(name));
    chosen.context("no ready node runs Compose projects")
}

pub(crate) fn terms_for(node: &str) -> Value {
    json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}])
}
