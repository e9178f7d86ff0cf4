//! The place of a claim's backups, and what opens it.

use crate::objects::{CONFIG_MAP, IMAGE, Objects, SECRET, owned_by};
use crate::schedule::{
    JOB_SPEC, cluster_access, cluster_order, cluster_schedule, no_schedule, own_schedule,
    schedule_of,
};
use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use coracle_backup_jobs::jobs;
use coracle_object::json_fields::{Fields, FieldsMut, list, map, present, text};
use coracle_object::storage::CLAIM_NAMESPACE;
use coracle_records::backup_coverage;
use coracle_records::claim_backup::object_name;
use coracle_records::cluster_backup::{self, ACCESS, Access, Key, Route, access_secret};
use coracle_records::node::SERVER_LABEL;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

pub const LOCATION: &str = "RESTIC_REPOSITORY";

/// What a pod needs to open the repository of one claim.
#[derive(Clone)]
pub struct Repository {
    pub location: jobs::Repository,
    /// It is a part of a whole cluster's repository.
    pub is_of_cluster: bool,
    /// Its Jobs and their Secrets are in `kube-system`, because the claim's namespace must not learn the credentials.
    pub(crate) is_in_system: bool,
    /// restic's variables, as the `data` of a Secret.
    secret: Map<String, Value>,
    /// `Some`: `secret` has the credentials of a cluster's repository, so pods get a token for the relay in its place.
    relayed: Option<Relayed>,
    /// That of the cluster's password, if this was opened with it.
    pub(crate) key: Option<Key>,
}

#[derive(Clone)]
struct Relayed {
    access: Access,
    namespace: String,
    claim: String,
}

impl Default for Repository {
    fn default() -> Repository {
        Repository {
            location: jobs::Repository {
                image: IMAGE.to_owned(),
                directory: None,
            },
            is_of_cluster: false,
            is_in_system: false,
            secret: Map::new(),
            relayed: None,
            key: None,
        }
    }
}

impl Repository {
    /// That of the claim's own schedule, or else the cluster's. The claim and its namespace may be gone.
    pub async fn of_claim(objects: Objects<'_>, claim: &str) -> Result<Repository, anyhow::Error> {
        if let Some(cron_job) = own_schedule(objects, claim).await? {
            return Repository::of_cron_job(objects, &cron_job).await;
        }

        match cluster_schedule(objects, claim).await {
            Ok(Some(cron_job)) => return Repository::of_cron_job(objects, &cron_job).await,
            Ok(None) => {}
            Err(error) if error.code() == Some(403) => bail!(
                "claim {claim} has no schedule of backups of its own, and only a user with rights in {} may use the cluster's \
                 backups; ask an administrator, or give --repository and --password-file",
                cluster_backup::NAMESPACE
            ),
            Err(error) => return Err(error.into()),
        }

        let access = cluster_access(objects)
            .await?
            .with_context(|| no_schedule(claim))?;
        let order = cluster_order(objects).await?;
        let image = order.as_ref().map_or(IMAGE, |order| &order.image);
        Ok(Repository::of_access(
            &access,
            image,
            objects.namespace,
            claim,
        ))
    }

    pub async fn of_schedule(
        objects: Objects<'_>,
        claim: &str,
    ) -> Result<Repository, anyhow::Error> {
        Repository::of_cron_job(objects, &schedule_of(objects, claim).await?).await
    }

    /// If the Secret is gone, the options must take its place.
    pub async fn of_cron_job(
        objects: Objects<'_>,
        cron_job: &Value,
    ) -> Result<Repository, anyhow::Error> {
        let is_of_cluster = is_cluster_schedule(cron_job);
        let mut repository = Repository {
            location: jobs::Repository::of_job(cron_job.field(JOB_SPEC)),
            is_of_cluster,
            is_in_system: is_of_cluster,
            secret: Map::new(),
            relayed: None,
            key: None,
        };

        let name = text(cron_job, "/metadata/name");
        let secret = repository.jobs(objects).find(SECRET, name).await?;
        repository
            .secret
            .clone_from(map(&secret.unwrap_or_default(), "/data"));
        Ok(repository)
    }

    /// The claim's part of a cluster's repository.
    pub fn of_access(access: &Access, image: &str, namespace: &str, claim: &str) -> Repository {
        let is_directory = access.is_directory();
        let mut repository = Repository {
            location: jobs::Repository {
                image: image.to_owned(),
                directory: is_directory.then(|| access.repository.clone()),
            },
            is_of_cluster: true,
            is_in_system: true,
            secret: Map::new(),
            key: Some(access.key.clone()),
            relayed: (!is_directory).then(|| Relayed {
                access: access.clone(),
                namespace: namespace.to_owned(),
                claim: claim.to_owned(),
            }),
        };
        for (name, value) in access.direct_variables(namespace, claim) {
            repository.set(&name, &value);
        }
        repository
    }

    pub fn variables(&self) -> BTreeMap<String, String> {
        let names = self.secret.keys();
        names
            .filter_map(|name| Some((name.clone(), self.get(name)?)))
            .collect()
    }

    pub fn get(&self, name: &str) -> Option<String> {
        let bytes = STANDARD.decode(self.secret.get(name)?.as_str()?).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// An empty value removes the variable.
    pub fn set(&mut self, name: &str, value: &str) {
        if value.is_empty() {
            self.secret.remove(name);
        } else {
            self.secret
                .insert(name.to_owned(), STANDARD.encode(value).into());
        }
    }

    /// The directory in its normal form, or the URL without its credentials.
    pub fn place(&self) -> Option<String> {
        match &self.location.directory {
            Some(directory) => {
                let normal: PathBuf = Path::new(directory).components().collect();
                Some(normal.display().to_string())
            }
            None => self.get(LOCATION).as_deref().map(without_credentials),
        }
    }

    /// Where the Jobs are for a claim among these objects.
    pub(crate) fn jobs<'a>(&self, objects: Objects<'a>) -> Objects<'a> {
        if self.is_in_system {
            objects.system()
        } else {
            objects
        }
    }

    pub(crate) fn job_name(&self, purpose: &str, namespace: &str, claim: &str) -> String {
        if !self.is_in_system {
            return object_name(purpose, claim);
        }
        let owner = if self.is_of_cluster { "cluster" } else { "own" };
        object_name(
            &format!("{owner}-{purpose}"),
            &format!("{namespace}.{claim}"),
        )
    }

    /// A Job whose claims are in `namespace`.
    pub(crate) fn job(&self, namespace: &str, name: &str, mut spec: Value) -> Value {
        // A Job without claims can also run on a node of an earlier release.
        let mut volumes = list(&spec, "/template/spec/volumes").iter();
        if self.is_in_system && volumes.any(|volume| present(volume, "/persistentVolumeClaim")) {
            return system_job(namespace, name, spec);
        }

        // No agent may learn what opens the backups of a claim that it does not mount.
        if self.is_in_system && self.location.directory.is_none() {
            let server = json!({"matchExpressions": [{"key": SERVER_LABEL, "operator": "Exists"}]});
            let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [server]}});
            spec.set(["template", "spec", "affinity", "nodeAffinity"], required);

            // A server may be closed to applications with one of these.
            let taints = [SERVER_LABEL, "CriticalAddonsOnly"];
            let mut tolerations = list(&spec, "/template/spec/tolerations").to_vec();
            tolerations.extend(taints.map(|key| json!({"key": key, "operator": "Exists"})));
            spec.set(["template", "spec", "tolerations"], tolerations);
        }
        json!({"metadata": {"name": name}, "spec": spec})
    }

    /// Stores the Secret under the name of its owner.
    pub async fn store(&self, objects: Objects<'_>, owner: &Value) -> Result<(), anyhow::Error> {
        let name = text(owner, "/metadata/name");
        let secret = |name: &str, field: &str, data: Value| json!({"metadata": {"name": name, "ownerReferences": owned_by(owner)}, field: data});
        let Some(relayed) = &self.relayed else {
            let secret = secret(name, "data", json!(self.secret));
            objects.put(SECRET, &secret).await?;
            return Ok(());
        };

        // The relay's Secret comes first, because the pod starts as soon as it has its own.
        let route = Route {
            secret: &access_secret(name),
            namespace: &relayed.namespace,
            claim: &relayed.claim,
        };
        let authority = objects.get(CONFIG_MAP, "kube-root-ca.crt").await?;
        let authority = text(authority.field(["data", "ca.crt"]), "");
        let for_relay = json!({ACCESS: json!(relayed.access).to_string()});
        let for_pod = json!(relayed.access.pod_variables(route, authority));
        for (name, data) in [(route.secret, for_relay), (name, for_pod)] {
            let secret = secret(name, "stringData", data);
            objects.put(SECRET, &secret).await?;
        }
        Ok(())
    }
}

/// A Job for `kube-system` whose claims are in `namespace`.
pub(crate) fn system_job(namespace: &str, name: &str, mut spec: Value) -> Value {
    spec.set(
        ["template", "metadata", "annotations", CLAIM_NAMESPACE],
        namespace,
    );
    json!({"metadata": {"name": name, "annotations": {CLAIM_NAMESPACE: namespace}}, "spec": spec})
}

fn is_cluster_schedule(cron_job: &Value) -> bool {
    let [namespace, name] = ["/metadata/namespace", "/metadata/name"].map(|at| text(cron_job, at));
    backup_coverage::is_cluster_schedule(namespace, name)
}

pub fn without_credentials(url: &str) -> String {
    let Some((start, rest)) = url.rsplit_once('@').filter(|_| !url.starts_with('/')) else {
        return url.to_owned();
    };
    match start.split_once("://") {
        Some((scheme, _)) => format!("{scheme}://{rest}"),
        None => rest.to_owned(),
    }
}
