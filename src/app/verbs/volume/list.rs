//! `coracle volume ls`: every claim with its copies and its last backup, and below them the other data.

use super::other_data::OtherData;
use super::{recovery, usage};
use coracle_client::{Client, ClientError, ListParams};
use coracle_diagnosis::cluster::{ClaimList, VolumeState, volume_states};
use coracle_kubectl::connect::Session;
use coracle_kubectl::print::table::render;
use coracle_kubectl::print::table_args::{OutputArgs, print_json};
use coracle_object::json_fields::FieldsMut;
use coracle_replication::Record;
use indicatif::HumanBytes;
use k8s_openapi::api::core::v1::{Node, PersistentVolume};
use serde_json::json;

const HEADER: [&str; 8] = [
    "CLAIM",
    "VOLUME",
    "SIZE",
    "USED",
    "MOUNTED",
    "CURRENT",
    "COPIES",
    "LAST BACKUP",
];

pub async fn list(session: &Session, output: OutputArgs) -> Result<(), anyhow::Error> {
    let client = &session.client;
    let now = coracle_client::server_time::ask(client).await?.as_second();

    let own = Some(session.namespace.as_str());
    let mut only = own.filter(|_| session.namespace_explicit);
    let ClaimList {
        mut states,
        unreadable,
    } = match volume_states(client, only, now).await {
        Err(error) if error.code() == Some(403) && only.is_none() => {
            only = own;
            let found = volume_states(client, only, now).await?;
            eprintln!(
                "You may not list all claims, so these are of namespace {}.",
                session.namespace
            );
            found
        }
        found => found?,
    };
    if !unreadable.is_empty() {
        eprintln!("You may not read {}.", unreadable.join(" or "));
    }

    if let Err(error) = hide_empty_volumes(client, &mut states).await {
        eprintln!("Warning: volumes without a claim may have no data left: {error}");
    }

    let ready = recovery::ready_nodes(client).await;
    match &ready {
        Ok(ready) => states.iter_mut().for_each(|state| state.count_only(ready)),
        Err(_) if states.iter().all(|state| state.storage.is_none()) => {}
        Err(error) => eprintln!("Warning: copies on nodes that are not ready count too: {error:#}"),
    }
    let ready = ready.unwrap_or_default();
    let (used, others) = tokio::join!(
        usage::used_bytes(client, &ready, &states),
        OtherData::read(client, only, &states),
    );
    for state in &mut states {
        let key = (state.namespace.clone(), state.claim.clone());
        state.used_bytes = used.get(&key).copied();
    }

    if output.is_json() {
        let mut all = json!(others);
        all.set("items", json!(states));
        print_json(&all);
        return Ok(());
    }
    print!(
        "{}",
        table(HEADER, states.iter().map(|state| row(state, now)))
    );
    print!("{}", others.text(now));
    Ok(())
}

/// A restore retains a claim's old volume. If its nodes have left the cluster, there is no data to list.
async fn hide_empty_volumes(
    client: &Client,
    states: &mut Vec<VolumeState>,
) -> Result<(), ClientError> {
    if states.iter().all(|state| !state.claim.is_empty()) {
        return Ok(());
    }
    let all = ListParams::default();
    let (nodes, _) = client.list::<Node>(None, &all).await?;
    let members: Vec<String> = nodes
        .into_iter()
        .filter_map(|node| node.metadata.name)
        .collect();

    let (volumes, _) = client.list::<PersistentVolume>(None, &all).await?;
    for volume in &volumes {
        if matches!(Record::of(volume), Some(Ok(record)) if has_left(&record, &members)) {
            let name = volume.metadata.name.as_ref();
            states.retain(|state| !state.claim.is_empty() || Some(&state.volume) != name);
        }
    }
    Ok(())
}

fn has_left(record: &Record, members: &[String]) -> bool {
    record.copies.keys().all(|node| !members.contains(node))
}

pub fn table<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let lines = std::iter::once(header.map(str::to_owned)).chain(rows);
    render(&lines.map(Vec::from).collect::<Vec<_>>(), &mut Vec::new())
}

fn row(state: &VolumeState, now: i64) -> [String; 8] {
    let or_dash = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
    let claim = match state.claim.as_str() {
        "" => "<none>".to_owned(),
        name if state.is_missing => format!("{}/{name} (deleted)", state.namespace),
        name => format!("{}/{name}", state.namespace),
    };
    let is_replicated = state.wanted_copies > 0;
    let mounted = state.mounted_on.as_deref().unwrap_or("<none>");
    let current = format!("{}/{}", state.current_copies, state.wanted_copies);

    [
        claim,
        or_dash((!state.volume.is_empty()).then(|| state.volume.clone())),
        or_dash((state.bytes > 0).then(|| quantity(state.bytes))),
        or_dash(state.used_bytes.map(|bytes| HumanBytes(bytes).to_string())),
        or_dash(is_replicated.then(|| mounted.to_owned())),
        or_dash(is_replicated.then_some(current)),
        state.places(),
        state.backup_age(now),
    ]
}

/// As in a manifest.
fn quantity(bytes: u64) -> String {
    if bytes.is_multiple_of(1 << 30) {
        format!("{}Gi", bytes >> 30)
    } else {
        format!("{}Mi", bytes.div_ceil(1 << 20))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_data_while_a_member_has_a_copy() {
        let record = Record::new("old", 16 << 20, 2);
        assert!(has_left(&record, &["new".to_owned()]));
        assert!(!has_left(&record, &["new".to_owned(), "old".to_owned()]));
    }
}
