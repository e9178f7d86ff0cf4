//! Pulls an application's images again, and replaces the pods whose image has changed. No pod changes unless all pulls succeed.

use crate::images::{Present, has_other_image, project_node, pullable_containers, tagged};
use crate::node_images::{self, Purpose};
use crate::project::{Project, name_of};
use crate::rollouts::{self, Target};
use crate::wait::{self, Goal};
use crate::workload::{Workload, is_finished};
use crate::{Task, lifecycle};
use anyhow::{Context, ensure};
use coracle_object::conditions::has_condition;
use coracle_object::json_fields::{Fields, text};
use coracle_object::selector::LabelSelector;
use coracle_oci::{Image, Reference};
use coracle_orders::progress::Progress;
use coracle_restores::objects::{NODE, POD, is_terminating};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeSet;

const CHANGES: &str = "changes";
const IS_REPLACED: &str = "replaced";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Update {
    /// A project's, with their dependencies first.
    pub deployments: Vec<String>,
    pub others: Vec<Target>,
}

/// What the pulls have made necessary.
#[derive(Default, Serialize, Deserialize)]
struct Changes {
    images: Present,
    /// The outdated pods of each of the project's Deployments.
    pods: Vec<(String, Vec<String>)>,
    others: Vec<Target>,
}

/// A workload with its pods that have a node and have not ended.
struct Running {
    object: Value,
    pods: Vec<Value>,
}

impl Running {
    fn new(object: Value, all: &[Value]) -> Result<Running, anyhow::Error> {
        let selector = LabelSelector::from_json(object.field(["spec", "selector"]));
        let selector = selector.map_err(anyhow::Error::msg)?;
        let is_selected = |pod: &&Value| selector.matches_object(pod);
        let is_active = |pod: &&Value| {
            !is_finished(pod) && !is_terminating(pod) && !text(pod, "/spec/nodeName").is_empty()
        };
        let pods = all
            .iter()
            .filter(is_selected)
            .filter(is_active)
            .cloned()
            .collect();
        Ok(Running { object, pods })
    }

    fn pods_on<'a>(&'a self, node: &'a str) -> impl Iterator<Item = &'a Value> {
        (self.pods.iter()).filter(move |pod| text(pod, "/spec/nodeName") == node)
    }
}

/// A migration must not run without its database, nor its dependant be updated without it.
pub fn ensure_started(workload: &Workload) -> Result<(), anyhow::Error> {
    ensure!(
        workload.replicas() > 0,
        "{} is stopped; start it first",
        workload.title()
    );
    Ok(())
}

impl Update {
    pub async fn run(
        &self,
        project: &Project,
        progress: &Progress,
        task: &Task,
    ) -> Result<(), anyhow::Error> {
        let changes = if let Some(changes) = progress.recall(CHANGES)? {
            changes
        } else {
            let changes = Box::pin(self.pull(project)).await?;
            progress.remember(CHANGES, &changes).await;
            changes
        };
        let mut names: Vec<&str> = changes.pods.iter().map(|(name, _)| &**name).collect();

        // No new image may be recorded without its migration.
        if progress.recall::<bool>(IS_REPLACED)?.is_none() {
            progress.set_shielded(true).await;
            changes.apply(project, task).await?;
            progress.remember(IS_REPLACED, true).await;
        }
        let services = names.len();
        names.extend(changes.others.iter().map(|target| &*target.name));
        progress.say(match names.as_slice() {
            [] => "No running service has a newer image.".to_owned(),
            names => format!("Newer images for: {}.", names.join(", ")),
        });
        progress.set_shielded(false).await;

        names.truncate(services);
        wait::until(project, &names, Goal::Started).await?;
        rollouts::settle(project, &changes.others).await
    }

    async fn pull(&self, project: &Project) -> Result<Changes, anyhow::Error> {
        let objects = project.objects();
        let pods = objects.list(POD, "").await?;
        let services = project.named(&self.deployments).await?;
        let deployments: Vec<Value> = services.into_iter().map(|one| one.deployment).collect();
        let mut all = Vec::new();
        for target in &self.others {
            all.push(Running::new(target.read(project).await?, &pods)?);
        }
        for deployment in &deployments {
            all.push(Running::new(deployment.clone(), &pods)?);
        }

        let home = match deployments.as_slice() {
            [] => None,
            _ => {
                Some(project_node(objects, &deployments, project.pinned_node()?.as_deref()).await?)
            }
        };
        let mut changes = Changes::default();
        for node in ready_nodes(project, &all).await? {
            let is_home = home.as_ref() == Some(&node);
            let images = pull_on(&node, project, &all, is_home.then_some(&deployments)).await?;
            for (target, running) in self.others.iter().zip(&all) {
                if is_outdated(running, &node, &images)? && !changes.others.contains(target) {
                    changes.others.push(target.clone());
                }
            }
        }

        if let Some(node) = home {
            // The pulls may have taken long.
            let current = project.named(&self.deployments).await?;
            current.iter().try_for_each(ensure_started)?;
            let templates: Vec<Value> = current.iter().map(|one| one.deployment.clone()).collect();
            changes.images = Present::on(&node, project, &templates).await?;

            for name in &self.deployments {
                let workload = current.iter().find(|workload| workload.name() == name);
                if let Some(workload) = workload.filter(|_| changes.images.outdated.contains(name))
                {
                    let pods = workload.pods.iter().map(|pod| name_of(pod).to_owned());
                    changes.pods.push((name.clone(), pods.collect()));
                }
            }
        }
        Ok(changes)
    }
}

impl Changes {
    /// As with `up --pull always`, a service's template stays, and a one-shot runs again with its new image.
    async fn apply(&self, project: &Project, task: &Task) -> Result<(), anyhow::Error> {
        if !self.pods.is_empty() {
            self.images.record(project.objects()).await?;
        }
        for (name, pods) in &self.pods {
            for workload in project.named(std::slice::from_ref(name)).await? {
                lifecycle::ask_for_run(project, &workload, &task.run).await?;
            }
            for pod in pods {
                project.objects().discard(POD, pod).await?;
            }
        }

        for target in &self.others {
            target.restart(project, task.time).await?;
        }
        Ok(())
    }
}

/// Fails if a pod is on another node.
async fn ready_nodes(project: &Project, all: &[Running]) -> Result<Vec<String>, anyhow::Error> {
    let nodes = project.objects().list(NODE, "").await?;
    let ready = nodes.iter().filter(|node| has_condition(node, "Ready"));
    let ready: Vec<String> = ready.map(|node| name_of(node).to_owned()).collect();

    for pod in all.iter().flat_map(|running| &running.pods) {
        let node = text(pod, "/spec/nodeName");
        ensure!(
            ready.iter().any(|name| name == node),
            "node {node} is not ready"
        );
    }
    Ok(ready)
}

/// A node also pulls a tag that it merely has, because the next pod may start there. Returns its images afterwards.
async fn pull_on(
    node: &str,
    project: &Project,
    all: &[Running],
    at_home: Option<&Vec<Value>>,
) -> Result<Vec<Image>, anyhow::Error> {
    let (client, path) = (&project.client, node_images::path(node));
    let before = node_images::list(client, &path).await?;

    let mut references = BTreeSet::new();
    for running in all {
        let runs_here = running.pods_on(node).next().is_some()
            || at_home.is_some_and(|deployments| deployments.contains(&running.object));
        for container in pullable_containers(&running.object) {
            let reference = text(container, "/image");
            let tag = Reference::parse(reference)?.store_key();
            if runs_here || before.iter().any(|image| image.tags.contains(&tag)) {
                references.insert(reference);
            }
        }
    }

    for reference in references {
        (project.report)(reference, &format!("Pulling on {node}"));
        let pulling = async {
            let lines = node_images::start_pull(client, &path, reference, Purpose::Update, None);
            node_images::read_progress(lines.await?, drop).await
        };
        (pulling.await).with_context(|| format!("node {node} cannot pull {reference}"))?;
        (project.report)(reference, "Pulled");
    }
    Ok(node_images::list(client, &path).await?)
}

fn is_outdated(running: &Running, node: &str, images: &[Image]) -> Result<bool, anyhow::Error> {
    for pod in running.pods_on(node) {
        for container in pullable_containers(&running.object) {
            let image = tagged(images, text(container, "/image"), node)?;
            if has_other_image(pod, text(container, "/name"), image) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}
