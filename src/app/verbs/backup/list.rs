//! `coracle backup ls`.

use crate::local_node;
use crate::volume::backup::{ClusterPlace, Place};
use crate::volume::job::{IMAGE, objects};
use coracle_kubectl::connect::ClientArgs;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_repository::{Repository, Snapshot};
use coracle_restores::schedule::cluster_access;
use indicatif::HumanBytes;
use serde_json::{Value, json};

#[derive(Debug, clap::Args)]
#[command(mut_arg("image", |image| image.hide(true)))]
pub struct ListArgs {
    #[command(flatten)]
    place: Place,
    #[command(flatten)]
    output: OutputArgs,
}

pub async fn run(args: &ListArgs, client: &ClientArgs) -> Result<(), anyhow::Error> {
    anyhow::ensure!(
        args.place.image.is_none(),
        "no pod lists these backups, so leave out --image"
    );
    let mut stored = None;
    if !args.place.is_complete() {
        let access = cluster_access(objects(&client.connect()?)).await?;
        stored = access.map(|access| ClusterPlace {
            access,
            image: IMAGE.to_owned(),
        });
    }
    let place = ClusterPlace::new(&args.place, stored.as_ref())?;
    let is_on_a_server = !args.place.names_repository() && place.access.repository.starts_with('/');
    if is_on_a_server {
        let instead = format!("run it on a server that has {}", place.name());
        local_node::require("backup ls", &instead)?;
    }
    let repository = Repository::open(&place.access).await?;

    let snapshots = repository.snapshots();
    if args.output.is_json() {
        let items: Vec<Value> = snapshots.iter().map(as_json).collect();
        print_json(&json!({"items": items}));
    } else {
        let header = ["ID", "NUMBER", "TIME", "NODE", "SIZE", "IMAGES"].map(str::to_owned);
        let lines: Vec<Vec<String>> = std::iter::once(header.to_vec())
            .chain(snapshots.iter().map(as_line))
            .collect();
        print!("{}", render(&lines, &mut Vec::new()));
    }

    let damaged = repository.damaged_files();
    anyhow::ensure!(
        damaged.is_empty(),
        "the list may be incomplete, because these files of the repository are damaged: {}",
        damaged.join(", ")
    );
    Ok(())
}

fn as_line(snapshot: &Snapshot) -> Vec<String> {
    vec![
        snapshot.id.short(),
        snapshot.number.to_string(),
        format!("{:.0}", snapshot.time),
        snapshot.node.clone(),
        HumanBytes(snapshot.bytes()).to_string(),
        snapshot.images.len().to_string(),
    ]
}

fn as_json(snapshot: &Snapshot) -> Value {
    json!({
        "id": snapshot.id.short(),
        "number": snapshot.number,
        "time": format!("{:.0}", snapshot.time),
        "node": snapshot.node,
        "bytes": snapshot.bytes(),
        "images": snapshot.images,
    })
}
