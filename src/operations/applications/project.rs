//! A Compose project as the cluster has it.

use crate::workload::Workload;
use anyhow::{Context, bail, ensure};
use coracle_backup_jobs::schedule::nodes_with_data;
use coracle_client::{Client, ClientError};
use coracle_manifests::manifest::RELEASE;
use coracle_manifests::objects::ORIGIN;
use coracle_object::json_fields::{Fields, FieldsMut, list, text};
use coracle_records::compose::{CLAIM, PROJECT};
use coracle_records::compose_control::ONE_OFF;
use coracle_records::compose_state::{ProjectRecord, RECORD};
use coracle_records::replacement::STOPPED_FOR;
use coracle_restores::objects::{
    self, DEPLOYMENT, Kind, NAMESPACE, Objects, POD, SECRET, VOLUME, annotation, is_terminating,
};
use serde_json::{Value, json};
use std::sync::Arc;

pub const SERVICES: Kind = Kind("", "services");
/// The kinds of a project besides its Namespace, claim and Deployments.
pub const SUPPORTING_KINDS: [(&str, Kind); 3] = [
    ("Service", SERVICES),
    ("Secret", SECRET),
    (
        "NetworkPolicy",
        Kind("networking.k8s.io", "networkpolicies"),
    ),
];

/// Takes a container or a service, and its new state.
pub type Reporter = Arc<dyn Fn(&str, &str) + Send + Sync>;

pub struct Project {
    pub name: String,
    pub client: Client,
    pub namespace_name: String,
    /// It may belong to somebody else.
    pub namespace: Option<Value>,
    pub report: Reporter,
    /// See [`Objects::notify`].
    pub notify: fn(&str),
}

impl Project {
    /// Without a `name`, it is that of the namespace's label, which is empty for other applications.
    pub async fn read(
        client: &Client,
        namespace: &str,
        name: Option<&str>,
    ) -> Result<Project, anyhow::Error> {
        // The name becomes part of label selectors.
        let is_allowed = |letter| matches!(letter, 'a'..='z' | '0'..='9' | '-' | '_');
        for name in name.into_iter().chain([namespace]) {
            ensure!(
                !name.is_empty() && name.chars().all(is_allowed),
                "invalid project name {name:?}: use lowercase letters, digits, `-` and `_`"
            );
        }

        let mut project = Project {
            name: String::new(),
            client: client.clone(),
            namespace_name: namespace.to_owned(),
            namespace: None,
            report: Arc::new(|_, _| {}),
            notify: |_| {},
        };
        let found = project.read_namespace().await?;
        let labelled = found.as_ref().map(|namespace| label(namespace, PROJECT));
        project.name = name.or(labelled).unwrap_or_default().to_owned();
        project.namespace = found;
        Ok(project)
    }

    pub fn objects(&self) -> Objects<'_> {
        Objects {
            client: &self.client,
            namespace: &self.namespace_name,
            notify: &self.notify,
        }
    }

    /// A `coracle` command in the project's namespace, for the user to type.
    pub fn command(&self, rest: &str) -> String {
        format!("coracle -n {} {rest}", self.namespace_name)
    }

    pub fn ensure_exists(&self) -> Result<(), anyhow::Error> {
        ensure!(
            self.namespace.is_some(),
            "there is no project {}: see `coracle compose ls`",
            self.name
        );
        Ok(())
    }

    pub async fn has_claim(&self) -> Result<bool, ClientError> {
        Ok(self.objects().find(objects::CLAIM, CLAIM).await?.is_some())
    }

    /// The containers of `coracle compose run`.
    pub async fn one_offs(&self) -> Result<Vec<Workload>, anyhow::Error> {
        let pods = self.list(POD).await?.into_iter();
        pods.filter(|pod| !label(pod, ONE_OFF).is_empty())
            .map(Workload::of_one_off)
            .collect()
    }

    pub fn owns(&self, object: &Value) -> bool {
        label(object, PROJECT) == self.name
    }

    pub fn annotation(&self, key: &str) -> Option<&str> {
        annotation(self.namespace.as_ref()?, key)
    }

    pub fn record(&self) -> Result<ProjectRecord, anyhow::Error> {
        ProjectRecord::parse(self.annotation(RECORD))
            .with_context(|| format!("cannot read {RECORD} of namespace {}", self.namespace_name))
    }

    /// The node on which the project last ran with paths or devices of the host.
    pub fn pinned_node(&self) -> Result<Option<String>, anyhow::Error> {
        Ok(self.record()?.node)
    }

    pub async fn read_namespace(&self) -> Result<Option<Value>, ClientError> {
        self.objects().find(NAMESPACE, &self.namespace_name).await
    }

    pub async fn annotate_namespace(
        &self,
        key: &str,
        value: Option<String>,
    ) -> Result<(), ClientError> {
        let patch = json!({"metadata": {"annotations": {key: value}}});
        let patching = self
            .objects()
            .patch(NAMESPACE, &self.namespace_name, &patch);
        patching.await.map(drop)
    }

    /// The project's objects of a kind.
    pub async fn list(&self, kind: Kind) -> Result<Vec<Value>, ClientError> {
        let selector = format!("{PROJECT}={}", self.name);
        self.objects().list(kind, &selector).await
    }

    pub async fn workloads(&self) -> Result<Vec<Workload>, anyhow::Error> {
        // In this order, the pods are at least as new as the status that counts them.
        let deployments = self.list(DEPLOYMENT).await?;
        let pods = self.list(POD).await?;
        deployments
            .into_iter()
            .map(|deployment| Workload::new(with_kind(deployment, "Deployment", DEPLOYMENT), &pods))
            .collect()
    }

    /// Those of these Deployments that still exist.
    pub async fn named(&self, deployments: &[String]) -> Result<Vec<Workload>, anyhow::Error> {
        let mut workloads = self.workloads().await?;
        workloads.retain(|workload| deployments.iter().any(|name| name == workload.name()));
        Ok(workloads)
    }

    /// Fails for a service that neither the cluster nor the file knows.
    pub fn ensure_known(
        &self,
        workloads: &[Workload],
        services: &[String],
        is_in_file: impl Fn(&str) -> bool,
    ) -> Result<(), anyhow::Error> {
        for service in services {
            let mut deployed = workloads.iter().flat_map(Workload::services);
            ensure!(
                deployed.any(|name| name == service) || is_in_file(service),
                "no such service in project {}: {service}",
                self.name
            );
        }
        Ok(())
    }

    /// The pods that have the claim and have not ended, also foreign ones.
    pub async fn claim_users(&self) -> Result<Vec<Value>, ClientError> {
        let is_claim = |volume: &Value| text(volume, "/persistentVolumeClaim/claimName") == CLAIM;
        let mut pods = self.objects().list(POD, "").await?;
        pods.retain(|pod| {
            list(pod, "/spec/volumes").iter().any(is_claim)
                && !matches!(text(pod, "/status/phase"), "Succeeded" | "Failed")
        });
        Ok(pods)
    }

    /// Refuses a foreign namespace, and a project that something else manages.
    pub async fn ensure_changeable(&self) -> Result<(), anyhow::Error> {
        let Some(namespace) = &self.namespace else {
            return Ok(());
        };
        let name = &self.name;
        ensure!(
            self.owns(namespace),
            "namespace {0} does not belong to project {name}: choose another name with -p, or, if it has the project's data, \
             run `coracle -n {0} label namespace/{0} pvc/{CLAIM} {PROJECT}={name}`",
            name_of(namespace)
        );
        ensure!(
            !is_terminating(namespace),
            "project {name} is being deleted: try again when namespace {} is gone",
            name_of(namespace)
        );

        // Namespace and claim keep their origin after their file is removed, so only the Deployments count.
        for deployment in self.list(DEPLOYMENT).await? {
            ensure_unmanaged(&format!("project {name}"), &deployment)?;
            self.ensure_not_copied(&format!("project {name}"), &deployment)?;
        }
        Ok(())
    }

    pub(crate) fn ensure_not_copied(
        &self,
        title: &str,
        workload: &Value,
    ) -> Result<(), anyhow::Error> {
        match annotation(workload, STOPPED_FOR) {
            None => Ok(()),
            Some(claim) => bail!(
                "the data of {title} is being copied: wait for that, or run `{}`",
                self.command(&format!("volume cancel {claim}"))
            ),
        }
    }

    /// The Services, Secrets and NetworkPolicies, with their kinds.
    pub async fn supporting_objects(&self) -> Result<Vec<(Kind, Value)>, ClientError> {
        let mut all = Vec::new();
        for (name, kind) in SUPPORTING_KINDS {
            let objects = self.list(kind).await?.into_iter();
            all.extend(objects.map(|object| (kind, with_kind(object, name, kind))));
        }
        Ok(all)
    }

    /// Deletes supporting objects.
    pub async fn prune(&self, is_unused: impl Fn(&Value) -> bool) -> Result<(), ClientError> {
        for (kind, object) in self.supporting_objects().await? {
            if is_unused(&object) {
                self.objects().discard(kind, name_of(&object)).await?;
            }
        }
        Ok(())
    }
}

/// The manifests folder or a release would undo a change. `title` names what the workload belongs to.
pub(crate) fn ensure_unmanaged(title: &str, workload: &Value) -> Result<(), anyhow::Error> {
    match annotation(workload, ORIGIN) {
        None => Ok(()),
        Some(RELEASE) => bail!("{title} belongs to a release: publish a new release to change it"),
        Some(entry) => {
            bail!("{title} comes from {entry} in the manifests folder: change or remove it there")
        }
    }
}

/// `None`: this user lacks the right.
pub fn if_allowed<T>(result: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match result {
        Err(error) if error.code() == Some(403) => Ok(None),
        result => result.map(Some),
    }
}

/// The items of a list do not name their kind.
pub(crate) fn with_kind(mut object: Value, name: &str, Kind(group, _): Kind) -> Value {
    let version = format!("{group}/v1");
    object.set("apiVersion", version.trim_start_matches('/'));
    object.set("kind", name);
    object
}

/// The nodes with the data of the project's claim.
pub async fn claim_nodes(objects: Objects<'_>) -> Result<Vec<String>, anyhow::Error> {
    let claim = objects
        .find(objects::CLAIM, CLAIM)
        .await?
        .unwrap_or_default();
    let name = text(&claim, "/spec/volumeName");
    if name.is_empty() {
        return Ok(Vec::new());
    }

    let volume = objects.get(VOLUME, name).await;
    let volume = volume.context("cannot find the node with the project's data")?;
    Ok(nodes_with_data(&coracle_client::codecs::from_value(&volume)?).unwrap_or_default())
}

/// A command that names no services means all.
pub fn is_selected(services: &[String], service: &String) -> bool {
    services.is_empty() || services.contains(service)
}

pub fn name_of(object: &Value) -> &str {
    text(object, "/metadata/name")
}

pub fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    object
        .field(["metadata", "labels", key])
        .as_str()
        .unwrap_or_default()
}
