//! Follows the leader's work on the request.

use anyhow::{Context, ensure};
use coracle_client::informer::{Event, Scope, informer};
use coracle_client::{Client, PatchType, optional};
use coracle_records::cluster_backup::NAMESPACE;
use coracle_records::cluster_restore::{AGAIN, AGAIN_COMMAND, NAME, Progress, State};
use coracle_verbs::backup::counted;
use futures::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use serde_json::json;
use std::collections::BTreeSet;

fn progress_of(record: &ConfigMap) -> Result<Progress, anyhow::Error> {
    Progress::of(&json!(record))
        .with_context(|| format!("the ConfigMap {NAMESPACE}/{NAME} is damaged"))
}

/// Has the failed parts tried again, and follows the restore.
pub async fn resume(client: &Client) -> Result<(), anyhow::Error> {
    let record = optional(client.get::<ConfigMap>(Some(NAMESPACE), NAME).await)?;
    let record = record.context(
        "this cluster is not being restored. To bring one back on a new board, give --repository and --password-file",
    )?;

    if progress_of(&record)?.failures().next().is_some() {
        let again = json!({"data": {AGAIN: ""}});
        client
            .patch::<ConfigMap>(Some(NAMESPACE), NAME, None, PatchType::Merge, &again)
            .await?;
    }
    follow(client).await
}

/// Prints each part's news until all have ended. It fails unless all data is back.
pub async fn follow(client: &Client) -> Result<(), anyhow::Error> {
    let scope = Scope::named_in(NAMESPACE, NAME);
    let mut records = informer::<ConfigMap>(client, scope);

    let mut printed = BTreeSet::new();
    let progress = loop {
        let record = match records.next().await {
            Some(Event::Restarted(mut all)) => all.pop(),
            Some(Event::Applied(record)) => Some(record),
            Some(Event::Deleted(_)) | None => None,
        };
        let progress = progress_of(&record.context("the restore was cancelled")?)?;

        let parts = progress.parts.iter();
        for line in parts
            .filter(|part| part.state != State::Waiting)
            .map(ToString::to_string)
        {
            if printed.insert(line.clone()) {
                println!("{line}");
            }
        }
        if progress.has_ended() {
            break progress;
        }
    };

    let failed = progress.failures().count();
    ensure!(
        failed == 0,
        "{} could not be restored. Mend the causes, and run `{AGAIN_COMMAND}`",
        counted(failed, "part")
    );
    let parts = progress.parts.iter();
    match parts.filter(|part| part.state == State::NoBackup).count() {
        0 => println!("The cluster is restored."),
        count => println!(
            "The cluster is restored, except for {} that had no backup.",
            counted(count, "claim")
        ),
    }
    Ok(())
}
