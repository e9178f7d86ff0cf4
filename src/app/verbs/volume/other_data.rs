//! The data beside claims that a lost disk could take along, for `coracle volume ls`.

use super::deleted::{self, Listing};
use super::job::if_present;
use super::list::table;
use coracle_client::{Client, object_path};
use coracle_diagnosis::cluster::{
    NoBackup, VolumeState, backup_age, backup_report, read_backup_order,
};
use coracle_diagnosis::gather::fetch;
use coracle_object::json_fields::{boolean, list, text};
use coracle_object::time::human_duration;
use coracle_records::{cluster_backup, imported_images};
use indicatif::HumanBytes;
use serde::Serialize;

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OtherData {
    others: Vec<Item>,
    deleted: Vec<DeletedClaim>,
    /// What could not be read, and why.
    unknown: Vec<String>,
}

#[derive(Debug, Clone, Copy, Serialize)]
#[serde(rename_all = "camelCase")]
enum Kind {
    Objects,
    Image,
    Bind,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Item {
    kind: Kind,
    name: String,
    bytes: Option<u64>,
    /// `None`: they are unknown.
    nodes: Option<Vec<String>>,
    last_backup: Option<String>,
    no_backup: Option<NoBackup>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DeletedClaim {
    namespace: String,
    claim: String,
    /// Tells it from others of the same claim, for `adopt` and `discard`.
    name: String,
    node: String,
    bytes: u64,
    seconds_left: u64,
}

/// What the cluster's repository has, or why there is none.
type Uploads = Result<cluster_backup::Report, NoBackup>;

impl OtherData {
    /// With `only`, it leaves out what belongs to no namespace.
    pub async fn read(client: &Client, only: Option<&str>, states: &[VolumeState]) -> OtherData {
        let mut data = OtherData::default();
        if only.is_none() {
            let uploads = read_uploads(client).await;
            let uploads = data.known("the cluster's backups", uploads);
            let uploads = uploads.unwrap_or(Err(NoBackup::Unknown));

            let servers = data.known("the servers", read_servers(client).await);
            data.others.push(objects(servers, &uploads));
            let record = data.known("imported images", read_images(client).await);
            data.others
                .extend(images(&record.unwrap_or_default(), &uploads));
        }

        for state in states {
            data.add_binds(state);
        }
        if let Some(listing) = data.known("deleted claims", deleted::list(client).await) {
            data.add_deleted(&listing, only);
        }
        data
    }

    fn add_deleted(&mut self, listing: &Listing, only: Option<&str>) {
        if listing.is_forbidden {
            self.unknown
                .push("deleted claims: only administrators can list them".to_owned());
            return;
        }
        for (node, why) in &listing.unanswered {
            self.unknown
                .push(format!("deleted claims: node {node} {why}"));
        }

        let found = listing.claims.iter();
        let found = found.filter(|found| only.is_none_or(|only| only == found.namespace()));
        self.deleted.extend(found.map(|found| DeletedClaim {
            namespace: found.namespace().to_owned(),
            claim: found.name().to_owned(),
            name: found.claim.name.clone(),
            node: found.node.clone(),
            bytes: found.claim.bytes,
            seconds_left: found.claim.seconds_left(),
        }));
    }

    fn known<T>(&mut self, what: &str, read: Result<T, anyhow::Error>) -> Option<T> {
        let note = |error| self.unknown.push(format!("{what}: {error:#}"));
        read.map_err(note).ok()
    }

    /// They are in the backups of their project's claim.
    fn add_binds(&mut self, state: &VolumeState) {
        let what = format!("the direct binds of project {}", state.namespace);
        let record = state.direct_binds().map_err(anyhow::Error::from);
        let record = self.known(&what, record).unwrap_or_default();

        self.others.extend(record.outermost().map(|bind| Item {
            kind: Kind::Bind,
            name: format!("{}:{}", state.namespace, bind.source),
            bytes: None,
            nodes: Some(vec![record.node.clone()]),
            last_backup: state.last_backup.clone(),
            no_backup: state.no_backup,
        }));
    }

    pub fn text(&self, now: i64) -> String {
        let mut parts = Vec::new();
        if !self.others.is_empty() {
            let header = ["OTHER DATA", "SIZE", "COPIES", "LAST BACKUP"];
            parts.push(table(header, self.others.iter().map(|item| item.row(now))));
        }
        if !self.deleted.is_empty() {
            let header = ["DELETED CLAIM", "NAME", "USED", "NODE", "TIME LEFT"];
            parts.push(table(header, self.deleted.iter().map(DeletedClaim::row)));
        }
        parts.extend(self.unknown.iter().map(|what| format!("Unknown: {what}\n")));
        parts
            .into_iter()
            .flat_map(|part| ["\n".to_owned(), part])
            .collect()
    }
}

impl DeletedClaim {
    fn row(&self) -> [String; 5] {
        [
            format!("{}/{}", self.namespace, self.claim),
            self.name.clone(),
            HumanBytes(self.bytes).to_string(),
            self.node.clone(),
            human_duration(i64::try_from(self.seconds_left).unwrap_or(i64::MAX)),
        ]
    }
}

impl Item {
    fn row(&self, now: i64) -> [String; 4] {
        let name = match self.kind {
            Kind::Objects => "the cluster's objects".to_owned(),
            Kind::Image => format!("image {}", self.name),
            Kind::Bind => format!("bind {}", self.name),
        };
        let nodes = match &self.nodes {
            None => "unknown".to_owned(),
            Some(nodes) if nodes.is_empty() => "<none>".to_owned(),
            Some(nodes) => nodes.join(", "),
        };
        let backup = match (&self.last_backup, self.no_backup) {
            (Some(time), _) => backup_age(time, now),
            (None, Some(reason)) => reason.text().to_owned(),
            // An image never changes, so its backup has no age.
            (None, None) => "in the repository".to_owned(),
        };
        let size = self
            .bytes
            .map_or_else(|| "-".to_owned(), |bytes| HumanBytes(bytes).to_string());
        [name, size, nodes, backup]
    }
}

fn why_missing(
    uploads: &Uploads,
    has: impl Fn(&cluster_backup::Report) -> bool,
) -> Option<NoBackup> {
    match uploads {
        Ok(report) => (!has(report)).then_some(NoBackup::NotYet),
        Err(reason) => Some(*reason),
    }
}

fn objects(servers: Option<Vec<String>>, uploads: &Uploads) -> Item {
    let time = uploads
        .as_ref()
        .ok()
        .and_then(|report| report.last_snapshot);
    Item {
        kind: Kind::Objects,
        name: "cluster".to_owned(),
        bytes: None,
        nodes: servers,
        last_backup: time.map(|time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()),
        no_backup: why_missing(uploads, |report| report.last_snapshot.is_some()),
    }
}

fn images(record: &imported_images::Record, uploads: &Uploads) -> Vec<Item> {
    let items = record.images.iter().map(|image| Item {
        kind: Kind::Image,
        name: format!("{} ({})", record.title(image), image.architecture),
        bytes: Some(image.size_bytes),
        nodes: Some(image.holders.clone()),
        last_backup: None,
        no_backup: why_missing(uploads, |report| report.images.contains(&image.id)),
    });
    items.collect()
}

async fn read_uploads(client: &Client) -> Result<Uploads, anyhow::Error> {
    let Some(order) = read_backup_order(client).await? else {
        return Ok(Err(NoBackup::NotOrdered));
    };
    Ok(Ok(backup_report(&order)?))
}

/// The members include agents and witnesses, which have no store.
async fn read_servers(client: &Client) -> Result<Vec<String>, anyhow::Error> {
    let members = fetch(client, "/coracle/members", &[]).await?;
    let servers = list(&members, "/items")
        .iter()
        .filter(|member| {
            matches!(
                text(member, "/role"),
                "leader" | "voter" | "learner" | "standby"
            )
        })
        .filter(|member| !boolean(member, "/witness"));
    Ok(servers
        .map(|server| text(server, "/name").to_owned())
        .collect())
}

async fn read_images(client: &Client) -> Result<imported_images::Record, anyhow::Error> {
    let (namespace, name) = (imported_images::NAMESPACE, imported_images::NAME);
    let path = object_path("", "v1", "configmaps", Some(namespace), Some(name), None);
    let found = if_present(fetch(client, &path, &[]).await)?;
    let config_map = found.map(serde_json::from_value).transpose()?;
    Ok(imported_images::Record::of(config_map.as_ref())?)
}
