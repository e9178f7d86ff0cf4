//! Reads what the uploader needs from this server's own store, and waits for its changes.

use coracle_object::json_fields::text;
use coracle_object::storage::claim_namespace;
use coracle_records::claim_backup::BACKUP_OF;
use coracle_records::cluster_backup::{
    ACCESS, Access, NAME, NAMESPACE, ORDER, Order, REPORT, Report,
};
use coracle_records::cluster_restore::{self, Progress};
use coracle_records::generation;
use coracle_records::imported_images::{self, Record};
use coracle_records::node::{is_ready, is_server};
use coracle_repository::{Error, FileId, Identity};
use coracle_store::{Key, Revision, Store, Stored};
use futures::FutureExt;
use k8s_openapi::api::core::v1::{ConfigMap, Namespace, Node, Secret};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::collections::BTreeSet;

pub const CRON_JOBS: &str = "cronjobs.batch/";
pub const CLAIMS: &str = "persistentvolumeclaims/";
const PAGE_ROWS: usize = 16;

pub fn config_map_key(name: &str) -> String {
    format!("configmaps/{NAMESPACE}/{name}")
}

pub fn secret_key() -> String {
    format!("secrets/{NAMESPACE}/{NAME}")
}

pub fn node_key(name: &str) -> String {
    format!("nodes/{name}")
}

/// The order, and how far it has been carried out.
#[derive(Clone)]
pub struct Orders {
    pub order: Order,
    pub report: Report,
    /// Of the ConfigMap with both.
    pub revision: u64,
    /// `None`: the Secret is missing or damaged.
    pub access: Option<Access>,
    pub is_restoring: bool,
}

impl Orders {
    /// `None`: no backups are ordered.
    pub fn read(store: &Store) -> Result<Option<Orders>, Error> {
        let key = config_map_key(NAME);
        let Some(stored) = find(store, &key)? else {
            return Ok(None);
        };
        let config_map: ConfigMap = decode(&key, &stored.json)?;
        let data = config_map.data.unwrap_or_default();
        let order: Order = decode(&key, data.get(ORDER).map_or(b"{}", String::as_bytes))?;

        let access = read_access(store, NAME)?;

        let key = config_map_key(cluster_restore::NAME);
        let restore = object::<Value>(store, &key)?.map(|request| Progress::of(&request));
        let restore = restore.transpose().map_err(|cause| damaged(&key, &cause))?;

        Ok(Some(Orders {
            report: report_for(&order, data.get(REPORT)),
            order,
            revision: stored.revision.0,
            access,
            is_restoring: restore.is_some_and(|progress| !progress.has_ended()),
        }))
    }

    pub fn access(&self) -> Result<&Access, Error> {
        let missing = || damaged(&secret_key(), &"give the repository and its password again");
        self.access.as_ref().ok_or_else(missing)
    }

    pub fn is_requested(&self) -> bool {
        self.order.run != self.report.run
    }

    /// A repository that has vanished may be on a disk that is not mounted, so only `coracle backup` creates it again, after it
    /// has asked. A request is no consent: the command may have run on a machine that cannot see the directory.
    pub fn may_create(&self) -> bool {
        self.report.last_snapshot.is_none()
    }
}

/// `None`: this Secret of `kube-system` is missing or damaged.
pub fn read_access(store: &Store, secret: &str) -> Result<Option<Access>, Error> {
    // Serde's errors quote values, so they are dropped here.
    let secret = find(store, &format!("secrets/{NAMESPACE}/{secret}"))?;
    Ok(secret.and_then(|stored| {
        let secret: Secret = serde_json::from_slice(&stored.json).ok()?;
        serde_json::from_slice(&secret.data?.get(ACCESS)?.0).ok()
    }))
}

/// A report about another place, or a damaged one, counts as empty. That only causes an upload.
pub fn report_for(order: &Order, text: Option<&String>) -> Report {
    let stored = text.and_then(|text| serde_json::from_str::<Report>(text).ok());
    let stored = stored.unwrap_or_default();
    if stored.place == order.place {
        return stored;
    }
    Report {
        run: stored.run,
        place: order.place.clone(),
        ..Report::default()
    }
}

/// What a restore must find in the newest snapshot.
pub struct Contents {
    pub identity: Identity,
    /// `None`: the record is damaged.
    pub images: Option<Record>,
    /// Of the generation, the claims that have a schedule with their volumes, and the images with their tags.
    pub digest: String,
}

#[derive(Deserialize)]
struct WithMetadata {
    metadata: ObjectMeta,
}

impl Contents {
    /// It reads all CronJobs, so it must not run on asynchronous threads.
    pub fn read(store: &Store) -> Result<Contents, Error> {
        let key = format!("namespaces/{NAMESPACE}");
        let system = object::<Namespace>(store, &key)?.and_then(|found| found.metadata.uid);
        let system = system.ok_or_else(|| damaged(&key, &"it has no UID"))?;
        let record = object(store, &config_map_key(generation::NAME))?;
        let identity = Identity::new(&system, record.as_ref());

        let mut lines = BTreeSet::from([identity.generation.to_string()]);
        for stored in store.scan(CRON_JOBS, PAGE_ROWS) {
            let stored = stored.map_err(Error::source_of)?;
            let WithMetadata { metadata } = decode(&stored.key.0, &stored.json)?;
            let annotations = metadata.annotations.as_ref();
            let Some(claim) = annotations.and_then(|all| all.get(BACKUP_OF)) else {
                continue;
            };

            let key = format!("{CLAIMS}{}/{claim}", claim_namespace(&metadata));
            let claim = object::<Value>(store, &key)?.unwrap_or_default();
            let volume = text(&claim, "/spec/volumeName");
            lines.insert(format!("{} {volume}", stored.key.0));
        }

        let images = Record::of(object(store, imported_images::STORE_KEY)?.as_ref()).ok();
        if let Some(record) = &images {
            for image in &record.images {
                let tags: BTreeSet<&str> = record.tags(image).collect();
                lines.insert(format!("{} {tags:?}", image.id));
            }
        }

        let text = Vec::from_iter(lines).join("\n");
        Ok(Contents {
            identity,
            images,
            digest: format!("{:.16}", FileId::of(text.as_bytes())),
        })
    }
}

pub fn is_ready_node(store: &Store, name: &str) -> Result<bool, Error> {
    Ok(object(store, &node_key(name))?.is_some_and(|node| is_ready(&node)))
}

pub fn is_ready_server(store: &Store, name: &str) -> Result<bool, Error> {
    Ok(object(store, &node_key(name))?
        .is_some_and(|node: Node| is_ready(&node) && is_server(&node)))
}

/// Waits until a key with one of the prefixes may have changed since `from`.
pub async fn changed(store: &Store, prefixes: &[String], from: Revision) {
    let watches = prefixes.iter().map(|prefix| {
        let watch = store.watch(prefix, from);
        async move {
            // A closed store never changes again.
            if let Ok(mut watch) = watch
                && matches!(watch.next().await, Ok(None))
            {
                std::future::pending::<()>().await;
            }
        }
        .boxed()
    });
    futures::future::select_all(watches).await;
}

fn find(store: &Store, key: &str) -> Result<Option<Stored>, Error> {
    store.get(&Key(key.to_owned())).map_err(Error::source_of)
}

fn object<T: DeserializeOwned>(store: &Store, key: &str) -> Result<Option<T>, Error> {
    let stored = find(store, key)?;
    stored.map(|stored| decode(key, &stored.json)).transpose()
}

fn decode<T: DeserializeOwned>(key: &str, json: &[u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map_err(|cause| damaged(key, &cause))
}

fn damaged(key: &str, cause: &dyn std::fmt::Display) -> Error {
    Error::Object {
        key: key.to_owned(),
        cause: cause.to_string(),
    }
}
