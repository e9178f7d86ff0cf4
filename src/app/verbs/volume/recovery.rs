//! `coracle volume recover`, `adopt` and `discard`: a person decides between copies, and about deleted claims.

use super::{adoption, change, deleted};
use crate::local_node;
use anyhow::{Context, bail, ensure};
use coracle_client::{Client, ListParams};
use coracle_diagnosis::gather::fetch;
use coracle_kubectl::connect::{ClientArgs, Session};
use coracle_object::json_fields::{Fields, FieldsMut};
use coracle_object::storage::PROVISIONED_BY;
use coracle_records::node::is_ready;
use coracle_replication::{ADOPTS, CLASS, COPIES_DEFAULT, DRIVER, KeptCopy, Record, volume_bytes};
use http::Method;
use k8s_openapi::api::core::v1::{Node, PersistentVolumeClaim};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

const NODE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL: Duration = Duration::from_millis(300);

#[derive(Debug, clap::Args)]
pub struct RecoverArgs {
    /// A claim, or its PersistentVolume.
    #[arg(value_name = "VOLUME")]
    name: String,
    /// The node with that copy. Without it: this node, which needs root and the volume's name, but no quorum.
    #[arg(long)]
    node: Option<String>,
    /// Also if the copy is torn, its node is not ready, or a current copy still works.
    #[arg(long)]
    force: bool,
}

#[derive(Debug, clap::Args)]
pub struct DiscardArgs {
    /// A deleted claim, or a copy's name in `coracle status`.
    #[arg(value_name = "CLAIM|COPY")]
    name: String,
    /// The node that keeps it. A deleted claim is found without it.
    #[arg(long)]
    node: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct AdoptArgs {
    /// A deleted claim, or a copy's name in `coracle status`.
    #[arg(value_name = "CLAIM|COPY", required_unless_present = "all")]
    name: Option<String>,
    /// All deleted claims of the namespace.
    #[arg(long, conflicts_with_all = ["name", "claim", "force"])]
    all: bool,
    /// The node that keeps it. A deleted claim is found without it.
    #[arg(long)]
    node: Option<String>,
    /// The name of the new claim. A deleted claim gets its old one by default.
    #[arg(long)]
    claim: Option<String>,
    /// Also if the deleted claim's name is taken. That claim's pods are restarted, and its present volume is retained.
    #[arg(long)]
    replace: bool,
    /// Also if the copy is torn. The claim then counts as damaged.
    #[arg(long)]
    force: bool,
}

/// A copy that no volume has.
struct KeptArgs {
    name: String,
    node: String,
}

/// Why `recover` would lose more than it has to.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
enum Refusal {
    #[error("the copy on {0} is current, and its node is ready, so nothing has to be recovered")]
    StillServed(String),
    #[error("node {0} is not ready")]
    NotReady(String),
    #[error(
        "the copy on {0} is torn: it was being built or catching up, and mixes old and new data"
    )]
    Torn(String),
}

fn refusal(
    record: &Record,
    node: &str,
    is_torn: bool,
    ready: &BTreeSet<String>,
) -> Option<Refusal> {
    // The chosen copy may be current itself: a person may want it to go on alone.
    let is_served = |other: &&str| ready.contains(*other) && !record.is_current(node);
    if let Some(other) = record.current().find(is_served) {
        return Some(Refusal::StillServed(other.to_owned()));
    }
    if !ready.contains(node) {
        return Some(Refusal::NotReady(node.to_owned()));
    }
    is_torn.then(|| Refusal::Torn(node.to_owned()))
}

pub async fn ready_nodes(client: &Client) -> Result<BTreeSet<String>, anyhow::Error> {
    let (nodes, _) = client.list::<Node>(None, &ListParams::default()).await?;
    let ready = nodes.into_iter().filter(is_ready);
    Ok(ready.filter_map(|node| node.metadata.name).collect())
}

async fn kept_copies(client: &Client, node: &str) -> Result<Vec<KeptCopy>, anyhow::Error> {
    let copies = reported_copies(client, node).await?;
    copies.with_context(|| {
        format!("node {node} cannot list its copies, because it runs no replicated volumes")
    })
}

/// `None`: the node has no replicated volumes.
pub async fn reported_copies(
    client: &Client,
    node: &str,
) -> Result<Option<Vec<KeptCopy>>, anyhow::Error> {
    let path = format!("/api/v1/nodes/{node}/proxy/stats/board");
    let query = [("kept", "true".to_owned())];
    let report = tokio::time::timeout(Duration::from_secs(10), fetch(client, &path, &query))
        .await
        .with_context(|| format!("node {node} does not answer"))?
        .with_context(|| format!("cannot ask node {node} for its copies"))?;

    if let Some(error) = report.field("keptCopiesError").as_str() {
        bail!("node {node} cannot list its copies: {error}");
    }
    Ok(Option::deserialize(report.field("keptCopies"))?)
}

pub async fn recover(args: RecoverArgs, client: ClientArgs) -> Result<(), anyhow::Error> {
    let name = &args.name;
    let Some(node) = &args.node else {
        anyhow::ensure!(
            client.kubeconfig.is_none() && client.context.is_none(),
            "without --node, this acts on this host, so --kubeconfig and --context do not apply"
        );
        let here = local_node::require("volume recover", "name the node with --node")?;
        here.recover_volume(&client.data_dir, name, args.force)?;
        println!("{name} goes on with this node's copy.");
        return Ok(());
    };

    let session = client.connect()?;
    let ready = ready_nodes(&session.client).await?;
    let volume = super::volume_name(&session, name).await?;
    // A listed copy needs no answer.
    let kept = kept_copies(&session.client, node).await;
    let force = |record: &Record| {
        let is_torn = if record.is_held_by(node) {
            record.torn.contains(node)
        } else {
            let mut copies = kept
                .as_ref()
                .map_err(|error| anyhow::anyhow!("{error:#}"))?
                .iter();
            let copy = copies.find(|copy| copy.name == volume).with_context(|| {
                format!("node {node} has no copy of {name}; `coracle volume ls` lists them")
            })?;
            copy.is_torn
        };
        if let Some(refusal) = refusal(record, node, is_torn, &ready).filter(|_| !args.force) {
            bail!("{refusal}; --force goes on with the copy on {node} anyway");
        }

        let mut next = record.forced(node);
        next.has_lost_data |= is_torn;
        Ok(next)
    };
    change(&session, name, force).await?;
    println!("{name} goes on with the copy on {node}.");
    Ok(())
}

async fn find(client: &Client, args: &KeptArgs) -> Result<KeptCopy, anyhow::Error> {
    let KeptArgs { name, node } = args;
    let mut copies = kept_copies(client, node).await?.into_iter();
    copies.find(|copy| copy.name == *name).with_context(|| {
        format!(
            "node {node} keeps no copy named {name}; `coracle status` names those that it keeps"
        )
    })
}

/// A PersistentVolume whose only copy is the kept one. Its node does the rest, also if this command ends.
fn volume_for(copy: &KeptCopy, node: &str, change: impl FnOnce(&mut Record)) -> Value {
    let bytes = i64::try_from(copy.bytes).ok().and_then(volume_bytes);
    let mut record = Record::new(node, bytes.unwrap_or(copy.bytes), COPIES_DEFAULT);
    record.formatted_bytes = match copy.formatted_bytes {
        // Nothing may format it.
        0 => record.bytes,
        bytes => bytes.min(record.bytes),
    };
    record.has_lost_data = copy.is_torn;
    change(&mut record);

    let name = format!(
        "adopted-{:x}",
        coracle_object::clock::now().as_microsecond()
    );
    let mut volume = replicated_volume(&name, &record);
    volume.set(["metadata", "annotations", ADOPTS], copy.name.as_str());
    volume
}

pub fn replicated_volume(name: &str, record: &Record) -> Value {
    let mut volume = record.patch(coracle_object::clock::now());
    volume.set("apiVersion", "v1");
    volume.set("kind", "PersistentVolume");
    volume.set(["metadata", "name"], name);
    volume.set(["metadata", "annotations", PROVISIONED_BY], DRIVER);
    volume.set(
        "spec",
        json!({
            "capacity": {"storage": format!("{}Mi", record.bytes >> 20)},
            "accessModes": ["ReadWriteOnce"],
            "storageClassName": CLASS,
            "persistentVolumeReclaimPolicy": "Delete",
            "csi": {"driver": DRIVER, "volumeHandle": name, "fsType": "ext4"},
        }),
    );
    volume
}

pub async fn create(client: &Client, path: &str, object: &Value) -> Result<Value, anyhow::Error> {
    let content = Some(("application/json", object));
    Ok(client.send_value(Method::POST, path, content).await?)
}

async fn await_taken(client: &Client, args: &KeptArgs) -> Result<(), anyhow::Error> {
    let KeptArgs { name, node } = args;
    let began = Instant::now();
    loop {
        // The answer may fail while the copy is being renamed.
        let copies = kept_copies(client, node).await;
        if copies.is_ok_and(|copies| copies.iter().all(|copy| copy.name != *name)) {
            return Ok(());
        }
        ensure!(
            began.elapsed() < NODE_TIMEOUT,
            "node {node} still keeps {name}, and goes on trying; `coracle status` says why"
        );
        tokio::time::sleep(POLL).await;
    }
}

pub async fn adopt(session: &Session, args: AdoptArgs) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let listing =
        deleted::list_for_command(session, args.name.as_deref(), args.node.as_deref()).await?;
    let options = adoption::Options {
        claim: args.claim,
        replace: args.replace,
    };

    let adoptions = adoption::select(session, &listing, args.name.as_deref(), &options).await?;
    if !adoptions.is_empty() {
        Box::pin(adoption::run(client, &adoptions, &options)).await?;
        ensure!(
            !args.all || listing.is_complete(),
            "some claims may be missing.{}",
            listing.doubt()
        );
        return Ok(());
    }

    match (args.name, args.node) {
        (Some(name), Some(node)) => {
            adopt_copy(session, KeptArgs { name, node }, options, args.force).await
        }
        (Some(name), None) => Err(deleted::not_found(session, &listing, &name)),
        (None, _) => bail!(
            "no node keeps a deleted claim of namespace {}.{}",
            session.namespace,
            listing.doubt()
        ),
    }
}

async fn adopt_copy(
    session: &Session,
    kept: KeptArgs,
    options: adoption::Options,
    is_forced: bool,
) -> Result<(), anyhow::Error> {
    let (client, namespace) = (&session.client, &session.namespace);
    let copy = find(client, &kept).await?;
    let claim = options
        .claim
        .as_ref()
        .context("a kept copy needs --claim with the name of the new claim")?;
    ensure!(!options.replace, "--replace applies only to deleted claims");
    ensure!(copy.bytes > 0, "the copy {} has no data", copy.name);
    if copy.is_torn && !is_forced {
        bail!("{}; --force takes it anyway", Refusal::Torn(kept.node));
    }
    match client
        .get::<PersistentVolumeClaim>(Some(namespace), claim)
        .await
    {
        Ok(_) => bail!("claim {claim} exists; choose another name"),
        Err(error) if error.is_not_found() => {}
        Err(error) => return Err(error.into()),
    }

    let mut volume = volume_for(&copy, &kept.node, |_| {});
    volume.set(
        ["spec", "claimRef"],
        json!({"namespace": namespace, "name": claim}),
    );
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "storageClassName": CLASS,
        "volumeName": volume.field(["metadata", "name"]),
        "resources": {"requests": volume.field(["spec", "capacity"])},
    });
    // The claim comes first, because its name or namespace may be refused.
    let claims = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims");
    create(
        client,
        &claims,
        &json!({"metadata": {"name": claim}, "spec": spec}),
    )
    .await?;
    create(client, "/api/v1/persistentvolumes", &volume).await?;

    await_taken(client, &kept).await?;
    println!("Claim {claim} has the data of {}.", copy.name);
    Ok(())
}

pub async fn discard(session: &Session, args: DiscardArgs) -> Result<(), anyhow::Error> {
    let DiscardArgs { name, node } = args;
    let client = &session.client;
    let listing = deleted::list_for_command(session, Some(&name), node.as_deref()).await?;
    let found = listing.named(&session.namespace, &name);
    deleted::ensure_one(&name, &found)?;

    match (found.first(), node) {
        (Some(found), _) => {
            if found.claim.name != name {
                deleted::ensure_only_meaning(session, &listing, found).await?;
            }
            deleted::discard(client, found).await
        }
        (None, Some(node)) => discard_copy(client, KeptArgs { name, node }).await,
        (None, None) => Err(deleted::not_found(session, &listing, &name)),
    }
}

async fn discard_copy(client: &Client, args: KeptArgs) -> Result<(), anyhow::Error> {
    let copy = find(client, &args).await?;
    let mut volume = volume_for(&copy, &args.node, |record| record.is_deleted = true);
    // No claim may bind to it meanwhile.
    volume.set(["spec", "storageClassName"], "coracle-discarded");
    create(client, "/api/v1/persistentvolumes", &volume).await?;

    await_taken(client, &args).await?;
    println!("The copy {} on {} is deleted.", copy.name, args.node);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use coracle_replication::CopyState;

    #[test]
    fn recover_takes_only_a_whole_copy_on_a_ready_node_and_only_in_need() {
        let mut record = Record::new("a", 16 << 20, 2);
        record.copies.insert("b".to_owned(), CopyState::Stale(1));
        let judge = |node, is_torn, ready: &str| {
            let ready = ready.split(' ').map(str::to_owned).collect();
            refusal(&record, node, is_torn, &ready)
        };
        assert_eq!(judge("b", false, "b"), None);
        assert_eq!(judge("a", false, "a b"), None);
        assert_eq!(judge("b", true, "b"), Some(Refusal::Torn("b".into())));
        assert_eq!(judge("b", false, "c"), Some(Refusal::NotReady("b".into())));
        assert_eq!(
            judge("b", false, "a b"),
            Some(Refusal::StillServed("a".into()))
        );
    }
}
