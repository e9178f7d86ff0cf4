//! Finds the nodes where a repository opens, for backups, lists and restores. A directory may be a disk of one board, or a
//! share that all have mounted, and only a pod can tell.

use crate::objects::{JOB, JobFailed, NODE, Objects, POD, VOLUME, container_statuses, exit_code};
use crate::repository::Repository;
use anyhow::{Context, bail};
use coracle_backup_jobs::binds::BIND_VOLUME_PREFIX;
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_backups::chain::Chain;
use coracle_client::reasons::kubelet::MountFailure;
use coracle_client::{ClientError, ListParams};
use coracle_diagnosis::gather::{fetch, items};
use coracle_object::conditions::condition;
use coracle_object::json_fields::{FieldsMut, list, text};
use coracle_records::node::SERVER_LABEL;
use k8s_openapi::api::core::v1::Node;
use serde_json::{Value, json};
use std::time::Duration;

const POLL: Duration = Duration::from_secs(1);
/// restic's exit code if there is no repository.
const EXIT_NO_REPOSITORY: i64 = 10;
const EXIT_WRONG_PASSWORD: i64 = 12;

/// Why a Job did not get at the repository's directory. Another node may.
#[derive(Debug, thiserror::Error)]
pub enum Miss {
    #[error("there is no directory {directory} on {node}")]
    NoDirectory { node: String, directory: String },
    #[error("{directory} on {node} has no repository of this claim; is its disk mounted?")]
    NoRepository { node: String, directory: String },
    #[error("node {0} cannot pull the image with restic")]
    NoImage(String),
    #[error("node {0} has stopped answering")]
    Silent(String),
}

/// A Job cannot mount a direct bind of a Compose project, and would wait for ever. It has the node's message.
#[derive(Debug, thiserror::Error)]
#[error("a direct bind is missing; is its disk mounted? {0}")]
pub struct MissingBind(String);

#[derive(Debug, thiserror::Error)]
#[error("no ready node can open the repository:\n{}", .failures.iter().map(|error| format!("{error:#}")).collect::<Vec<_>>().join("\n"))]
struct Unopened {
    failures: Vec<anyhow::Error>,
}

/// It has the newest backup of each.
#[derive(Debug, thiserror::Error)]
#[error(
    "the nodes have different repositories in that directory, so choose a backup with --snapshot; their newest are {0}"
)]
pub struct Rivals(String);

/// Whether the place was reached, and has no repository.
pub fn is_missing(error: &anyhow::Error) -> bool {
    if let Some(Unopened { failures }) = error.downcast_ref() {
        let lacks_directory =
            |error: &anyhow::Error| matches!(error.downcast_ref(), Some(Miss::NoDirectory { .. }));
        let mut reached = failures
            .iter()
            .filter(|error| !lacks_directory(error))
            .peekable();
        return reached.peek().is_some() && reached.all(is_missing);
    }
    matches!(error.downcast_ref(), Some(Miss::NoRepository { .. }))
        || has_exited_with(error, EXIT_NO_REPOSITORY)
}

pub fn is_wrong_password(error: &anyhow::Error) -> bool {
    match error.downcast_ref() {
        Some(Unopened { failures }) => failures.iter().any(is_wrong_password),
        None => has_exited_with(error, EXIT_WRONG_PASSWORD),
    }
}

fn has_exited_with(error: &anyhow::Error, code: i64) -> bool {
    let failed = error.downcast_ref::<JobFailed>();
    failed.is_some_and(|failed| failed.exit_code == Some(code))
}

/// Finds restic's list among its warnings.
fn read_chain(output: &str, lineage: &str) -> Result<Chain, anyhow::Error> {
    let mut lines = output.lines().rev();
    let list = lines.find(|line| line.starts_with('[') || *line == "null");
    let list = list.context(
        "restic has printed no list, or one that is longer than a log file of this node",
    )?;
    Ok(Chain::parse(list, lineage)?)
}

fn newest_id(chain: &Chain) -> Option<&str> {
    chain.newest().map(|backup| backup.id.as_str())
}

pub struct Found {
    pub chain: Chain,
    /// The nodes that see these backups. It is empty if the node does not matter.
    pub nodes: Vec<String>,
    /// Other nodes have these different repositories in the same directory.
    rivals: Vec<Found>,
}

impl Found {
    fn on(nodes: Vec<String>, chain: Chain) -> Found {
        Found {
            chain,
            nodes,
            rivals: Vec::new(),
        }
    }

    /// The repository with this backup. Without one, there must be only one repository, because either may have the newer data.
    pub fn choose(mut self, snapshot: Option<&str>) -> Result<Found, anyhow::Error> {
        if self.rivals.is_empty() {
            return Ok(self);
        }
        let mut all = std::mem::take(&mut self.rivals);
        all.insert(0, self);

        let newest = all.iter().filter_map(|found| {
            let backup = found.chain.newest_good()?;
            Some(format!(
                "{} of {:.0} on {}",
                backup.short_id(),
                backup.time,
                found.nodes.join(", ")
            ))
        });
        let newest = newest.collect::<Vec<_>>().join("; ");
        let chosen = all
            .into_iter()
            .find(|found| snapshot.is_some_and(|id| found.chain.find(id).is_some()));
        Ok(chosen.ok_or(Rivals(newest))?)
    }

    pub fn has_backup(&self, id: &str) -> bool {
        self.chain.find(id).is_some() || self.rivals.iter().any(|rival| rival.has_backup(id))
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Extent {
    FirstNode,
    AllNodes,
}

impl Repository {
    /// Tries the nodes in turn. The first repository with backups counts, or else an empty one.
    pub async fn search(
        &self,
        objects: Objects<'_>,
        claim: &str,
        nodes: &[String],
        extent: Extent,
    ) -> Result<Found, anyhow::Error> {
        let name = self.job_name("list-backups", objects.namespace, claim);
        let spec = self.location.list_job(&name);
        let lineage = crate::schedule::lineage(objects, claim).await?;
        let parse = |output: String| {
            read_chain(&output, &lineage).with_context(|| format!("job {name} says: {output:.300}"))
        };
        if self.location.directory.is_none() || nodes.is_empty() {
            let chain = parse(self.run(objects, &name, &spec, None).await?)?;
            return Ok(Found::on(Vec::new(), chain));
        }

        let mut best: Option<Found> = None;
        let mut failures = Vec::new();
        for node in nodes {
            let chain = match self.run(objects, &name, &spec, Some(node)).await {
                Ok(output) => parse(output)?,
                Err(error) if error.is::<ClientError>() => return Err(error),
                Err(error) => {
                    failures.push(error);
                    continue;
                }
            };

            let has_backups = chain.newest().is_some();
            match &mut best {
                Some(best) if newest_id(&best.chain) == newest_id(&chain) => {
                    best.nodes.push(node.clone());
                }
                Some(best) if best.chain.newest().is_some() => {
                    if chain.newest_good().is_some() {
                        best.rivals.push(Found::on(vec![node.clone()], chain));
                    }
                }
                _ => {
                    best = Some(Found::on(vec![node.clone()], chain));
                }
            }
            if has_backups && extent == Extent::FirstNode {
                break;
            }
        }

        let Some(mut found) = best else {
            bail!(Unopened { failures });
        };
        if found.nodes == nodes && extent == Extent::AllNodes {
            found.nodes.clear();
        }
        Ok(found)
    }

    /// As [`Repository::search`], but no agent gets the password.
    pub(crate) async fn search_on_servers(
        &self,
        objects: Objects<'_>,
        claim: &str,
        nodes: &[String],
        extent: Extent,
    ) -> Result<Found, anyhow::Error> {
        let everything = ListParams::default();
        let (all, _) = objects.client.list::<Node>(None, &everything).await?;
        let is_server = |name: &&String| {
            let mut named = all
                .iter()
                .map(|node| &node.metadata)
                .filter(|node| node.name.as_ref() == Some(*name));
            named.any(|node| {
                node.labels
                    .as_ref()
                    .is_some_and(|labels| labels.contains_key(SERVER_LABEL))
            })
        };
        let servers: Vec<String> = nodes.iter().filter(is_server).cloned().collect();
        if servers.is_empty() {
            bail!("no server is ready, and agents must not learn the cluster's password");
        }
        if servers.len() == nodes.len() {
            return self.search(objects, claim, nodes, extent).await;
        }

        (objects.notify)(
            "This is a cluster's password, so backups of the claim's own schedule are searched only on servers.",
        );
        let mut found = self.search(objects, claim, &servers, extent).await?;
        if found.nodes.is_empty() {
            found.nodes = servers;
        }
        Ok(found)
    }

    /// Reads the backups on one node. `None`: that place can be reached, but has no repository of this claim.
    pub async fn probe(
        &self,
        objects: Objects<'_>,
        claim: &str,
        node: Option<&str>,
    ) -> Result<Option<Chain>, anyhow::Error> {
        let name = self.job_name("open-backups", objects.namespace, claim);
        let output = self
            .run(objects, &name, &self.location.probe_job(&name), node)
            .await?;
        if output.lines().any(|line| line == "missing") {
            return Ok(None);
        }

        let lineage = crate::schedule::lineage(objects, claim).await?;
        let chain = read_chain(&output, &lineage);
        chain
            .map(Some)
            .with_context(|| format!("job {name} says: {output:.300}"))
    }

    /// Runs a Job, and returns its output. Its Secret has its name.
    pub async fn run(
        &self,
        objects: Objects<'_>,
        name: &str,
        spec: &Value,
        node: Option<&str>,
    ) -> Result<String, anyhow::Error> {
        let mut spec = spec.clone();
        // In case this command is cut off.
        spec.set("ttlSecondsAfterFinished", 60);
        spec.set(["template", "spec", "nodeName"], json!(node));

        let job = self.job(objects.namespace, name, spec);
        let objects = self.jobs(objects);
        objects.delete(JOB, name).await?;
        let job = objects.create(JOB, &job).await?;
        self.store(objects, &job).await?;

        let output = finish(objects, &job).await;
        if matches!(
            output.as_ref().map_err(anyhow::Error::downcast_ref),
            Err(Some(Miss::Silent(_)))
        ) {
            objects.discard(JOB, name).await?;
        } else {
            objects.delete(JOB, name).await?;
        }
        output
    }
}

/// Waits for a Job that opens a repository. The error is a [`Miss`] if another node may do better.
pub async fn finish(objects: Objects<'_>, job: &Value) -> Result<String, anyhow::Error> {
    tokio::select! {
        output = Box::pin(finish_unless_missed(objects, job)) => output,
        message = await_missing_bind(objects, job) => Err(MissingBind(message?).into()),
    }
}

async fn finish_unless_missed(objects: Objects<'_>, job: &Value) -> Result<String, anyhow::Error> {
    let spec = job.get("spec").unwrap_or(&Value::Null);
    let Some(directory) = coracle_backup_jobs::jobs::Repository::of_job(spec).directory else {
        return objects.finish(job).await;
    };

    let missed = async {
        loop {
            tokio::time::sleep(POLL).await;
            if let Some(miss) = find_miss(objects, job, &directory).await? {
                return Err::<String, anyhow::Error>(miss.into());
            }
        }
    };
    let error = tokio::select! {
        missed = missed => return missed,
        output = objects.finish(job) => match output {
            Ok(output) => return Ok(output),
            Err(error) => error,
        },
    };
    Err(find_miss(objects, job, &directory)
        .await?
        .map_or(error, Into::into))
}

async fn find_miss(
    objects: Objects<'_>,
    job: &Value,
    directory: &str,
) -> Result<Option<Miss>, ClientError> {
    let pod = pod_of(objects, job).await?;
    let node = text(&pod, "/spec/nodeName").to_owned();
    let directory = directory.to_owned();

    let first = container_statuses(&pod).first().copied();
    let first = first.unwrap_or(&Value::Null);
    if exit_code(first) == Some(EXIT_NO_REPOSITORY) {
        return Ok(Some(Miss::NoRepository { node, directory }));
    }

    // Only the search names a node, and its user may read nodes.
    let chosen = text(job, "/spec/template/spec/nodeName");
    if !chosen.is_empty() {
        let found = objects.find(NODE, chosen).await?;
        if found.is_none_or(|found| text(condition(&found, "Ready"), "/status") == "Unknown") {
            return Ok(Some(Miss::Silent(chosen.to_owned())));
        }
        if matches!(
            text(first, "/state/waiting/reason"),
            "ErrImagePull" | "ImagePullBackOff"
        ) {
            return Ok(Some(Miss::NoImage(node)));
        }
    }

    let has_started = !first.is_null() && first.pointer("/state/waiting").is_none();
    if node.is_empty() || has_started {
        return Ok(None);
    }

    let is_missing = mount_failure(objects, &pod, |volume| volume == "repository")
        .await?
        .is_some();
    Ok(is_missing.then_some(Miss::NoDirectory { node, directory }))
}

/// Returns the node's message for a [`MissingBind`].
async fn await_missing_bind(objects: Objects<'_>, job: &Value) -> Result<String, ClientError> {
    let volumes = list(job, "/spec/template/spec/volumes");
    if !volumes
        .iter()
        .any(|volume| text(volume, "/name").starts_with(BIND_VOLUME_PREFIX))
    {
        return std::future::pending().await;
    }
    loop {
        tokio::time::sleep(POLL).await;
        let pod = pod_of(objects, job).await?;
        if let Some(message) = mount_failure(objects, &pod, |volume| {
            volume.starts_with(BIND_VOLUME_PREFIX)
        })
        .await?
        {
            return Ok(message);
        }
    }
}

async fn pod_of(objects: Objects<'_>, job: &Value) -> Result<Value, ClientError> {
    let labels = format!(
        "batch.kubernetes.io/controller-uid={}",
        text(job, "/metadata/uid")
    );
    Ok(objects.list(POD, &labels).await?.pop().unwrap_or_default())
}

/// The claim may fail to mount too, and only the message names the volume.
async fn mount_failure(
    objects: Objects<'_>,
    pod: &Value,
    is_wanted: fn(&str) -> bool,
) -> Result<Option<String>, ClientError> {
    let selector = format!(
        "involvedObject.uid={},reason=FailedMount",
        text(pod, "/metadata/uid")
    );
    let path = coracle_client::object_path("", "v1", "events", Some(objects.namespace), None, None);
    let failures = items(fetch(objects.client, &path, &[("fieldSelector", selector)]).await?);
    let mut messages = failures.iter().map(|event| text(event, "/message"));
    Ok(messages
        .find(|message| MountFailure::volume(message).is_some_and(is_wanted))
        .map(str::to_owned))
}

/// A node selector's requirement for these nodes.
pub fn one_of(nodes: &[String]) -> Value {
    json!({"key": "kubernetes.io/hostname", "operator": "In", "values": nodes})
}

/// The ready nodes. Both lists are empty for a user who may not read nodes and volumes.
#[derive(Default)]
pub struct ReadyNodes {
    pub with_data: Vec<String>,
    pub others: Vec<String>,
    /// The claim's data is tied to nodes, and none of them is ready.
    pub is_data_away: bool,
}

impl ReadyNodes {
    /// The claim's own nodes come first.
    pub fn all(&self) -> Vec<String> {
        [self.with_data.as_slice(), &self.others].concat()
    }

    pub async fn of(objects: Objects<'_>, claim: &Value) -> Result<ReadyNodes, anyhow::Error> {
        let reading = async {
            let everything = ListParams::default();
            let (nodes, _) = objects.client.list::<Node>(None, &everything).await?;
            let volume = match text(claim, "/spec/volumeName") {
                "" => None,
                name => objects.find(VOLUME, name).await?,
            };
            Ok::<_, ClientError>((nodes, volume))
        };
        let (nodes, volume) = match reading.await {
            Err(error) if error.code() == Some(403) => return Ok(ReadyNodes::default()),
            read => read?,
        };

        let is_ready = |node: &Node| text(condition(&json!(node), "Ready"), "/status") == "True";
        let ready = || nodes.iter().filter(|node| is_ready(node));
        let name = |node: &Node| node.metadata.name.clone();
        let mut others: Vec<String> = ready().filter_map(name).collect();
        let holders = match volume {
            Some(volume) => nodes_with_data(&coracle_client::codecs::from_value(&volume)?),
            None => Some(Vec::new()),
        };

        let is_tied = holders.is_some();
        let mut with_data = holders.unwrap_or_default();
        with_data.retain(|node| others.contains(node));
        others.retain(|node| !with_data.contains(node));
        Ok(ReadyNodes {
            is_data_away: is_tied && with_data.is_empty(),
            with_data,
            others,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_person_chooses_between_two_repositories() {
        let choose = |snapshot| {
            let [mut card, stick] = [("card", "aa"), ("stick", "bb")].map(|(node, id)| {
                let list =
                    json!([{"id": id, "time": "2030-01-01T03:00:00Z", "tags": ["consistent"]}]);
                Found::on(
                    vec![node.to_owned()],
                    Chain::parse(&list.to_string(), "").unwrap(),
                )
            });
            card.rivals.push(stick);
            card.choose(snapshot).map(|found| found.nodes)
        };
        assert_eq!(choose(Some("bb")).unwrap(), ["stick"]);
        let refusal = choose(None).unwrap_err().to_string();
        assert!(
            refusal.ends_with("on card; bb of 2030-01-01T03:00:00Z on stick"),
            "{refusal}"
        );
    }
}
